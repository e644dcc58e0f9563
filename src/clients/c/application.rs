//! The C functions that deploy, change and remove applications (stacks).

use std::collections::BTreeSet;
use std::ffi::{c_char, c_int};
use std::sync::atomic::{AtomicBool, Ordering};

use swarm_client::{Error, StackDeploy, StackInfo, follow, service_actions};
use swarm_domain::container::MountKind;

use super::allocations::{FfiAllocationArena, count, free};
use super::runtime::{client, ffi_call, null_argument, required_text, run, write_out};
use super::types::{containerv_application, containerv_service};
use super::{convert, monitor};

/// Whether deployments use image tags as they are, without resolving them to digests.
static KEEP_TAGS: AtomicBool = AtomicBool::new(false);

fn to_c_application(found: &StackInfo) -> *mut containerv_application {
    let StackInfo { name, deploys, services, networks, secrets, .. } = found;
    let mut memory = FfiAllocationArena::default();
    let all: Vec<containerv_service> =
        services.iter().map(|service| convert::service(&mut memory, name, service)).collect();
    let mounts = services.iter().flat_map(|it| &it.spec.task_template.container_spec.mounts);
    let volumes =
        mounts.filter(|mount| mount.kind == MountKind::Volume && !mount.source.is_empty());
    let volumes: BTreeSet<&str> = volumes.map(|mount| mount.source.as_str()).collect();
    let short = |it: &str| convert::short_name(name, it).to_owned();
    let (volumes, volume_count) = memory.texts(volumes.into_iter().map(short));
    let own = |all: &[String]| all.iter().map(|it| short(it)).collect::<Vec<_>>();
    let (networks, network_count) = memory.texts(own(networks));
    let (secrets, secret_count) = memory.texts(own(secrets));
    let application = containerv_application {
        name: memory.text(name),
        version: memory.text(&deploys.to_string()),
        service_count: count(all.len()),
        services: memory.array(all),
        networks,
        network_count,
        volumes,
        volume_count,
        secrets,
        secret_count,
    };
    let address = memory.array(vec![application]);
    memory.register(address)
}

/// Returns the stack name from a `containerv_application` struct that the C caller passed.
///
/// # Safety
/// `app` must be NULL or point to a valid application.
pub(super) unsafe fn name(app: *const containerv_application) -> Result<String, Error> {
    // SAFETY: guaranteed by this function's safety contract.
    let app = unsafe { app.as_ref() }.ok_or_else(|| null_argument("app"))?;
    // SAFETY: as above.
    unsafe { required_text(app.name, "the application's name") }.map(ToOwned::to_owned)
}

/// Sets whether later deployments resolve image tags to digests in the registry, so that all nodes run the same image.
/// Otherwise each node uses the image that it has. Enabled by default.
#[unsafe(no_mangle)]
pub extern "C" fn containerv_ask_registries(ask: bool) -> c_int {
    ffi_call(|| {
        KEEP_TAGS.store(!ask, Ordering::Relaxed);
        Ok(())
    })
}

/// Creates or updates an application from its Compose file, and waits until its services are running. The application's
/// name is the one in the file, else the name of the file's directory. Free the result with
/// `containerv_free_application`.
///
/// # Safety
/// `app_config_file` must be a NUL-terminated string, and `app` must be valid for writes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn containerv_deploy_application(
    app_config_file: *const c_char,
    app: *mut *mut containerv_application,
) -> c_int {
    ffi_call(|| {
        // SAFETY: guaranteed by this function's safety contract.
        let file = unsafe { required_text(app_config_file, "app_config_file") }?;
        if app.is_null() {
            return Err(null_argument("app"));
        }
        let keep_tags = KEEP_TAGS.load(Ordering::Relaxed);
        let stack = StackDeploy { files: vec![file.into()], keep_tags, ..StackDeploy::default() };
        let client = client()?;
        let found = run(async move {
            let deployed = client.deploy(&stack).await?;
            client.stack(&deployed.name).await
        })?;
        // SAFETY: guaranteed by this function's safety contract.
        unsafe { write_out(app, to_c_application(&found)) };
        Ok(())
    })
}

/// Looks up a deployed application by name. Free the result with `containerv_free_application`.
///
/// # Safety
/// `name` must be a NUL-terminated string, and `app` must be valid for writes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn containerv_find_application(
    name: *const c_char,
    app: *mut *mut containerv_application,
) -> c_int {
    ffi_call(|| {
        // SAFETY: guaranteed by this function's safety contract.
        let name = unsafe { required_text(name, "name") }?.to_owned();
        if app.is_null() {
            return Err(null_argument("app"));
        }
        let client = client()?;
        let found = run(async move { client.stack(&name).await })?;
        // SAFETY: guaranteed by this function's safety contract.
        unsafe { write_out(app, to_c_application(&found)) };
        Ok(())
    })
}

/// Sets the replica count of a service, and waits until its tasks are running.
///
/// # Safety
/// `app` must point to a valid application, and `service_name` must be a NUL-terminated string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn containerv_scale_service(
    app: *mut containerv_application,
    service_name: *const c_char,
    replicas: c_int,
) -> c_int {
    ffi_call(|| {
        // SAFETY: guaranteed by this function's safety contract.
        let (app, service) = unsafe { (name(app)?, required_text(service_name, "service_name")?) };
        let wrong = |_| Error::Invalid(format!("invalid replica count {replicas}"));
        let replicas = u64::try_from(replicas).map_err(wrong)?;
        let (client, service) = (client()?, convert::full_name(&app, service));
        run(async move {
            let version = service_actions::scale(&client, &service, replicas).await?;
            Ok(follow::wait_until_converged(&client, version).await?)
        })
    })
}

/// Updates a service, and waits until the rolling update has finished. Fields of `new_config` that are NULL or 0 are left
/// unchanged.
///
/// # Safety
/// `app` must point to a valid application, `service_name` must be a NUL-terminated string, and `new_config` must point
/// to a valid service.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn containerv_update_service(
    app: *mut containerv_application,
    service_name: *const c_char,
    new_config: *const containerv_service,
) -> c_int {
    ffi_call(|| {
        // SAFETY: guaranteed by this function's safety contract.
        let (app, service) = unsafe { (name(app)?, required_text(service_name, "service_name")?) };
        // SAFETY: guaranteed by this function's safety contract.
        let config = unsafe { new_config.as_ref() }.ok_or_else(|| null_argument("new_config"))?;
        // SAFETY: guaranteed by this function's safety contract.
        let members = unsafe { convert::to_compose_fields(config) }?;
        let (client, service) = (client()?, convert::full_name(&app, service));
        run(async move {
            let change = |spec: &mut _| convert::change(spec, &app, members);
            let version = service_actions::update(&client, &service, change).await?;
            Ok(follow::wait_until_converged(&client, version).await?)
        })
    })
}

/// Stops the containers of an application, dependent services before their dependencies. Nothing is removed; deploy the
/// application again to start them.
///
/// # Safety
/// `app` must point to a valid application.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn containerv_stop_application(app: *mut containerv_application) -> c_int {
    ffi_call(|| {
        // SAFETY: guaranteed by this function's safety contract.
        let name = unsafe { name(app) }?;
        let client = client()?;
        run(async move { client.stop_stack(&name).await })
    })
}

/// Removes an application. Its volumes are kept. The caller must still free `app`.
///
/// # Safety
/// `app` must point to a valid application.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn containerv_destroy_application(app: *mut containerv_application) -> c_int {
    ffi_call(|| {
        // SAFETY: guaranteed by this function's safety contract.
        let name = unsafe { name(app) }?;
        let client = client()?;
        run(async move { client.remove_stack(&name).await })
    })
}

/// Frees an application's struct and stops its monitoring. The deployed application keeps running.
///
/// # Safety
/// `app` must be NULL or point to a valid application, and must not be used afterwards.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn containerv_free_application(app: *mut containerv_application) {
    ffi_call(|| {
        if !app.is_null() {
            // SAFETY: guaranteed by this function's safety contract.
            monitor::stop(&unsafe { name(app) }?);
            free(app);
        }
        Ok(())
    });
}
