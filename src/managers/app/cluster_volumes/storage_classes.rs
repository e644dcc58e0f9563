//! The use cases for storage classes. Changing or removing a class does not affect the volumes that were created with it.

use swarm_domain::cluster_volume::plugin_name;
use swarm_domain::cluster_volume::spec::ClusterVolumeSpec;
use swarm_domain::cluster_volume::storage_class::StorageClass;
use swarm_domain::collections::DynSort as _;
use swarm_state::State;

use super::{check_driver, hide, resolve_secrets, wait_for_driver};
use crate::admission_webhooks::edit_cluster;
use crate::{App, Caller, ChangeOrigin, Error, RequestStateSnapshot};

/// The maximum number of storage classes, which are all stored in the cluster object.
const MAX_STORAGE_CLASSES: usize = 32;

/// Lists the storage classes. Only admins see the values of their plugin settings.
pub fn list(state: &State, caller: &Caller) -> Vec<StorageClass> {
    let mut classes = state.storage_classes().to_vec();
    for class in classes.iter_mut().filter(|_| !caller.is_admin()) {
        hide(class.driver_opts.values_mut().chain(&mut class.mount_volume.mount_flags));
    }
    classes
}

/// Defines a storage class, or replaces the one with the same name.
pub async fn set(app: &App, by: &ChangeOrigin, class: &StorageClass) -> Result<(), Error> {
    class.validate().map_err(Error::invalid)?;
    wait_for_driver(app, &class.driver).await;
    let decide = |read: &RequestStateSnapshot| {
        let driver = plugin_name::normalize(&class.driver).to_owned();
        check_driver(&read.view, &driver)?;
        let mut class = StorageClass { driver, ..class.clone() };
        resolve_secrets(&read.view, &by.caller, &mut class.secrets)?;
        edit_cluster(&read.view, |spec| {
            let all = &mut spec.storage_classes;
            all.retain(|it| it.name != class.name);
            if all.len() >= MAX_STORAGE_CLASSES {
                return Err(Error::conflict(format!(
                    "the cluster has {MAX_STORAGE_CLASSES} storage classes, the maximum: remove one first"
                )));
            }
            all.push(class);
            all.dyn_sort_by(|a, b| a.name.cmp(&b.name));
            Ok(())
        })
    };
    app.change(by, decide).await
}

pub async fn remove(app: &App, by: &ChangeOrigin, name: &str) -> Result<(), Error> {
    let decide = |read: &RequestStateSnapshot| {
        read.view.storage_class(name).ok_or_else(|| Error::not_found("storage class", name))?;
        edit_cluster(&read.view, |spec| {
            spec.storage_classes.retain(|it| it.name != name);
            Ok(())
        })
    };
    app.change(by, decide).await
}

/// Gives a new volume the settings of the storage class that it names.
pub(super) fn apply(state: &State, spec: &mut ClusterVolumeSpec) -> Result<(), Error> {
    let name = &spec.storage_class;
    if name.is_empty() {
        return Ok(());
    }
    if !spec.driver.is_empty() || spec.has_plugin_settings() {
        return Err(Error::invalid(
            "StorageClass: the class sets the driver, its options and its secrets: omit them",
        ));
    }
    let class = state.storage_class(name).ok_or_else(|| {
        Error::invalid(format!(
            "storage class {name} not found: `swarm volume class ls` lists the classes"
        ))
    })?;
    class.apply_to(spec);
    Ok(())
}
