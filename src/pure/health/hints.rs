//! Hints: advice about a service that does not make the swarm unhealthy. A service can have several.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::service::UpdateState;
use swarm_domain::service::update_cause::RollbackOrigin;
use swarm_domain::{Service, ServiceId};
use swarm_state::State;

use super::images::LocalImageIndex;
use super::routes::backends;

/// The category of a hint (advice in the health report). The report limits the number of hints per category, so that a
/// frequent one does not hide the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StatusHintKind {
    PausedHost,
    Route,
    FailingBackends,
    RolledBack,
    NewerImage,
    DifferentImages,
    StoppedSlots,
    WaitingDrain,
    Uneven,
}

/// Finds the hints about services. It reads the reports of the nodes once for all services.
pub(super) struct ServiceHints<'a> {
    state: &'a State,
    images: LocalImageIndex<'a>,
    with_backend_failure: BTreeSet<ServiceId>,
    waiting_drains: BTreeMap<ServiceId, String>,
}

impl<'a> ServiceHints<'a> {
    pub(super) fn new(state: &'a State) -> Self {
        let with_backend_failure = backends::with_lasting_failure(state);
        let waiting_drains = super::services::drains::budget_hints(state);
        Self { state, images: LocalImageIndex::new(state), with_backend_failure, waiting_drains }
    }

    /// Returns all hints about the tasks of a service.
    pub(super) fn of(&self, service: &Service) -> Vec<(StatusHintKind, String)> {
        let failing = self.with_backend_failure.get(&service.id);
        let hints = [
            (
                StatusHintKind::FailingBackends,
                failing.and_then(|_| backends::hint(self.state, service)),
            ),
            (StatusHintKind::RolledBack, rolled_back(service)),
            (StatusHintKind::NewerImage, self.images.newer_image_hint(service)),
            (StatusHintKind::DifferentImages, self.images.different_images(service)),
            (StatusHintKind::StoppedSlots, stopped_slots(service)),
            (StatusHintKind::WaitingDrain, self.waiting_drains.get(&service.id).cloned()),
            (StatusHintKind::Uneven, super::services::balance::uneven(self.state, service)),
        ];
        hints.into_iter().filter_map(|(kind, text)| Some((kind, text?))).collect()
    }
}

fn rolled_back(service: &Service) -> Option<String> {
    let update = service.update.as_ref().filter(|it| it.state == UpdateState::RollbackCompleted)?;
    (update.rollback_origin() == Some(RollbackOrigin::UpdatePolicy)).then(|| {
        format!("{}: fix it with `swarm service update`", update.message_before_completion())
    })
}

fn stopped_slots(service: &Service) -> Option<String> {
    let slots: Vec<_> =
        service.stopped_slots().map(|it| format!("{}.{it}", service.name)).collect();
    let verb = if slots.len() == 1 { "was" } else { "were" };
    slots.first()?;
    Some(format!(
        "{} {verb} stopped manually: `swarm service start {}`",
        slots.join(", "),
        slots.join(" ")
    ))
}

#[cfg(test)]
mod tests {
    use swarm_domain::node::LocalImage;
    use swarm_domain::service::Mode;
    use swarm_domain::{ServiceSpec, TaskState};
    use swarm_state::Precondition;
    use swarm_state::fixtures::{commit, node, placed, put, service, small, version};

    use super::*;

    #[test]
    fn differing_images_do_not_hide_uneven_tasks() {
        let mode = Mode::Replicated { replicas: Some(2) };
        let mut changes = vec![
            put(version(1, 2, ServiceSpec { mode, ..ServiceSpec::default() }), Precondition::Any),
            put(service(1, 2), Precondition::Any),
        ];
        for number in [1, 2] {
            let image = LocalImage {
                id: format!("sha256:{number}"),
                is_outdated: number == 1,
                outdated_until: None,
            };
            let mut node = node(number);
            node.description.as_mut().unwrap().local_images.insert("web1".to_owned(), image);
            changes.push(put(node, Precondition::Any));
            changes.push(put(placed(number, 1, 1, TaskState::Running), Precondition::Any));
        }
        let mut state = small();
        commit(&mut state, changes).0.unwrap();
        let hints = ServiceHints::new(&state).of(state.service_named("web1").unwrap());
        let kinds: Vec<_> = hints.into_iter().map(|(kind, _)| kind).collect();
        assert_eq!(
            kinds,
            [StatusHintKind::NewerImage, StatusHintKind::DifferentImages, StatusHintKind::Uneven]
        );
    }
}
