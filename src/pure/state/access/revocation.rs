//! Recognises the changes by which accounts lose access.

use swarm_domain::cluster::ClusterSpec;
use swarm_domain::{Cluster, Labels, ServiceId};

use crate::{Change, Object, State};

impl State {
    /// Whether these changes only take access away from accounts or identity providers, and record that in the audit log.
    pub fn only_revokes_access(&self, changes: &[Change]) -> bool {
        let mut writes = changes.iter().filter(|change| !matches!(change, Change::Note { .. }));
        let (Some(Change::Put { object: Object::Cluster(new), .. }), None, Some(old)) =
            (writes.next(), writes.next(), &self.cluster)
        else {
            return false;
        };
        let spec = ClusterSpec { access: old.spec.access.clone(), ..new.spec.clone() };
        let rest = Cluster {
            spec,
            meta: old.meta,
            firing: old.firing.clone(),
            notifications: old.notifications.clone(),
            volume_restores: old.volume_restores.clone(),
            ..(**new).clone()
        };
        let access = new.spec.access.as_ref().zip(old.spec.access.as_ref());
        rest == **old && access.is_some_and(|(after, before)| after.only_revokes(before))
    }

    /// Returns the services whose labels have changed since an earlier state, each with its earlier and current labels.
    /// The labels of a service, which include its stack, decide which grants cover it.
    pub fn relabelled_services<'a>(
        &'a self,
        earlier: &'a Self,
    ) -> impl Iterator<Item = (ServiceId, &'a Labels, &'a Labels)> {
        let changed = self.services.differences(&earlier.services).into_iter().copied();
        changed
            .filter(move |id| self.service(*id).is_some() && earlier.service(*id).is_some())
            .map(move |id| (id, earlier.labels_of_service(id), self.labels_of_service(id)))
            .filter(|(_, before, after)| before != after)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use swarm_domain::access::{AccessSpec, Account};

    use super::*;
    use crate::Precondition;
    use crate::fixtures::{cluster, node, put, small};

    #[test]
    fn revocation_may_carry_audit_records_but_no_other_change() {
        let with_anna = |disabled| {
            let anna = Account { name: "anna".to_owned(), disabled, ..Account::default() };
            let mut cluster = cluster();
            cluster.spec.access =
                Some(AccessSpec { accounts: vec![anna], ..AccessSpec::default() });
            cluster
        };
        let mut state = small();
        state.cluster = Some(Arc::new(with_anna(false)));
        let disable = put(with_anna(true), Precondition::Any);
        let record = Change::Note { text: String::new() };
        assert!(state.only_revokes_access(&[disable.clone(), record.clone()]));
        assert!(!state.only_revokes_access(&[record]));
        assert!(!state.only_revokes_access(&[disable, put(node(9), Precondition::Any)]));
        let rotated = Cluster { worker_token: 99, ..with_anna(true) };
        assert!(!state.only_revokes_access(&[put(rotated, Precondition::Any)]));
    }
}
