//! Authorization of automatic rollbacks. The planner knows no accounts, so each update records whether its author may deploy
//! the version that its failure would restore.

use std::sync::Arc;

use swarm_domain::access::{Account, ChangeAuthorRole};
use swarm_domain::admission::{VolumeHostPathLimit, volume_limits};
use swarm_domain::service::VersionNumber;
use swarm_domain::service::versions::is_one_version;
use swarm_domain::{Service, SpecPolicy, SpecVersion};

use super::Authorizer;
use crate::{Change, Object, State};

impl State {
    /// Sets [`Service::denied_rollback`] in the services that get a new version. `author` is `None` for root and the daemon.
    pub fn record_denied_rollbacks(&self, author: Option<&Account>, changes: &mut [Change]) {
        let versions = changes.iter().filter_map(|change| match change {
            Change::Put { object: Object::SpecVersion(it), .. } => Some(Arc::clone(it)),
            _ => None,
        });
        let versions: Vec<_> = versions.collect();
        for change in changes {
            let Change::Put { object: Object::Service(service), .. } = change else { continue };
            let Some(new) = versions.iter().find(|it| it.service == service.id) else { continue };
            Arc::make_mut(service).denied_rollback = self.denied_rollback(author, service, new);
        }
    }

    fn denied_rollback(
        &self,
        author: Option<&Account>,
        service: &Service,
        new: &SpecVersion,
    ) -> Option<VersionNumber> {
        let current = self.current_version(service.id)?;
        // A return to the version that the update replaces gives its author nothing new.
        let number = service.previous.filter(|it| *it != current.number)?;
        let previous = self.spec(service.id, number)?;
        // Whoever only scales or restarts a version does not become its author.
        let stays_denied =
            service.denied_rollback == Some(number) && is_one_version(&current.spec, &new.spec);
        let is_denied = author.filter(|it| !it.is_admin()).is_some_and(|account| {
            !Authorizer { state: self, account, changes: &[] }
                .may_restore(service, previous, current)
        });
        (stays_denied || is_denied).then_some(number)
    }
}

impl Authorizer<'_> {
    /// Whether the account may deploy an earlier version as it is. Network rules do not count, since the rollback keeps the
    /// current ones.
    fn may_restore(
        &self,
        service: &Service,
        previous: &SpecVersion,
        current: &SpecVersion,
    ) -> bool {
        let limits = volume_limits(
            previous,
            Some(current),
            ChangeAuthorRole::Deployer,
            &SpecPolicy::default(),
        );
        let mut confined = limits.iter().filter(|(_, it)| **it == VolumeHostPathLimit::NoHostPaths);
        confined.all(|(volume, limit)| previous.volume_limits.get(volume) == Some(limit))
            && self.spec(&previous.spec, Some(&current.spec)).is_ok()
            && self.canary(service, &previous.spec).is_ok()
            && self.routes(previous).is_ok()
    }
}
