//! The last part of a move, while the service stands still. The state says who brings the data over, so
//! that another manager goes on if that one is lost.
//!
//! ```text
//!   claims change node, with a note ─▶ tasks stop ─▶ last pass ─▶ the copy counts ─▶ the note goes
//! ```
//!
//! Only one copy is written into a volume at a time: two managers that go on with one move do no harm.
//! A service returns only if its new node says that no container can have started there.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::steps::{Steps, WorkStep};
use super::transfers::{Purpose, Transfer};
use super::users::{Carrier, LedService, lead, lead_back};
use crate::app::{App, Error, Read, Requester};
use crate::dispatcher::{CopyFate, LineError, PassKind, VolumeFerry, VolumeRoute};
use crate::domain::node::{Reachability, Role};
use crate::domain::volume::VolumeSwitch;
use crate::domain::{Claim, Labels, NodeId};
use crate::state::{Change, Expect, Object, State, View};

/// How long a service may take to stop, and the last pass: longer than any usual grace period.
const STOP_LIMIT: Duration = Duration::from_secs(15 * 60);
/// How long containers that nobody stops may keep a volume.
const IDLE_LIMIT: Duration = Duration::from_secs(10);
/// How often the last pass is begun again, and the pause before: agents find another manager within
/// seconds.
const TRIES: u32 = 12;
const PAUSE: Duration = Duration::from_millis(700);
/// How often it is looked for moves that nobody works at.
const LOOK: Duration = Duration::from_secs(1);
/// The pause after one that could not be brought to an end.
const REST: Duration = Duration::from_secs(5);

/// The moves that this manager works at: volumes, with their new nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct SwitchesInHand(Arc<Mutex<BTreeSet<(String, NodeId)>>>);

/// A move that this manager works at until this value is dropped.
#[derive(Debug)]
struct SwitchInHand {
    all: SwitchesInHand,
    which: (String, NodeId),
}

impl SwitchesInHand {
    /// Takes a move in hand; nothing if it is.
    fn take(&self, volume: &str, to: NodeId) -> Option<SwitchInHand> {
        let which = (volume.to_owned(), to);
        let is_new = self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(which.clone());
        is_new.then(|| SwitchInHand { all: self.clone(), which })
    }
}

impl Drop for SwitchInHand {
    fn drop(&mut self) {
        self.all.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.which);
    }
}

/// What a node has of a volume that comes to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CopyArrival {
    /// All of it: containers may have started.
    Whole,
    /// A part, on which no container starts.
    Partial,
    /// The node does not say.
    Unknown,
}

impl Transfer {
    /// Lets the service stop, brings the rest over, and lets the service start there.
    pub(super) async fn switch(&self, ferry: VolumeFerry) -> Result<(), Error> {
        let VolumeRoute { volume, from, to, .. } = &self.route;
        let clock = &self.app.env.clock;
        let began = clock.instant();
        let in_hand = self.app.switches.take(volume, *to);
        let switched = async {
            let services = lead(&self.app, volume, (*from, *to), Some(self.carrier()?)).await?;
            let names = services.iter().map(|it| it.name.clone()).collect();
            self.steps.tell(WorkStep::Switching(names));
            self.finish(Some(ferry), &services).await
        };
        let switched = switched.await;
        drop(in_hand);
        if let Err(error) = switched {
            // Perhaps the leader was lost: then a manager goes on by itself.
            let view = self.app.store()?.view();
            if switch_of(&view, volume, *to).is_none() {
                return Err(error);
            }
            self.steps.tell(WorkStep::Interrupted(error));
            await_end(&self.app, volume, *to).await?;
        }
        self.steps.tell(WorkStep::Moved(clock.instant().since(began)));
        Ok(())
    }

    fn carrier(&self) -> Result<Carrier, Error> {
        let by = self.app.control.state().node.ok_or_else(Error::no_leader)?;
        Ok(Carrier { by, rate: self.rate })
    }

    /// Brings the last changes over, also if connections break off meanwhile.
    async fn finish(
        &self,
        ferry: Option<VolumeFerry>,
        services: &[LedService],
    ) -> Result<(), Error> {
        let VolumeRoute { volume, from, to, .. } = &self.route;
        let clock = &self.app.env.clock;
        let limit = if services.is_empty() { IDLE_LIMIT } else { STOP_LIMIT };
        let (mut ferry, mut tries) = (ferry, 0);
        let error = loop {
            let error = match clock.timeout(limit, self.last_pass(ferry.take())).await {
                Ok(Ok(())) => break None,
                Ok(Err(error)) => error,
                Err(_) => LineError::Refused(
                    "containers still use the volume: stop them first".to_owned(),
                ),
            };
            tries += 1;
            let is_passing = matches!(error, LineError::Broken(_) | LineError::Away(_));
            if !is_passing || tries > TRIES {
                break Some(error);
            }
            tracing::debug!(volume, %error, "the last part of a move begins again");
            clock.sleep(PAUSE).await;
            if self.arrival().await == CopyArrival::Whole {
                break None;
            }
        };
        let Some(error) = error else {
            self.forget().await;
            return Ok(());
        };
        match self.arrival().await {
            CopyArrival::Whole => {
                self.forget().await;
                Ok(())
            }
            CopyArrival::Partial => {
                let way = (*from, *to);
                lead_back(&self.app, services, volume, way, self.carrier()?).await?;
                let text =
                    format!("{error}; the data stays where it was, and the copy can go on later");
                Err(Error::unavailable(text))
            }
            CopyArrival::Unknown => {
                let text = format!("{error}; the move goes on when its nodes answer");
                Err(Error::unavailable(text))
            }
        }
    }

    async fn last_pass(&self, ferry: Option<VolumeFerry>) -> Result<(), LineError> {
        let mut ferry = match ferry {
            Some(ferry) => ferry,
            None => self.lines()?.ferry(&self.route).await?,
        };
        self.pass(&mut ferry, PassKind::Last).await?;
        ferry.end(CopyFate::Used).await
    }

    async fn arrival(&self) -> CopyArrival {
        let VolumeRoute { volume, to, .. } = &self.route;
        let (Ok(lines), Ok(store)) = (self.lines(), self.app.store()) else {
            return CopyArrival::Unknown;
        };
        match lines.adopt(*to, volume, CopyFate::Spare).await {
            // Without a volume there is nothing that is not whole.
            Ok(()) if has_volume(&store.view(), volume, *to) => CopyArrival::Whole,
            Err(LineError::Refused(_)) => CopyArrival::Partial,
            Ok(()) | Err(_) => CopyArrival::Unknown,
        }
    }

    /// Removes the note about the move, which is at its end.
    async fn forget(&self) {
        let VolumeRoute { volume, to, .. } = &self.route;
        let done = note(&self.app, volume, *to, |_| None).await;
        // The service runs again. Who finds the note will see that nothing is left to do.
        if let Err(error) = done {
            tracing::debug!(volume, %error, "the note about a move stays for now");
        }
    }
}

fn has_volume(view: &View, volume: &str, node: NodeId) -> bool {
    let held = view.node(node).map(|it| it.volumes()).unwrap_or_default();
    held.iter().any(|it| it.name == volume && !it.missing)
}

/// The note about a move of a volume to a node, if its service stands still.
fn switch_of<'a>(view: &'a View, volume: &'a str, to: NodeId) -> Option<&'a VolumeSwitch> {
    view.claims_on(to, volume).find_map(|it| it.switch.as_ref())
}

/// Changes the notes about a move.
async fn note(
    app: &App,
    volume: &str,
    to: NodeId,
    change: impl Fn(&VolumeSwitch) -> Option<VolumeSwitch> + Send + Sync,
) -> Result<(), Error> {
    let changes = |read: &Read| {
        let claims = read.view.claims_on(to, volume).filter(|it| it.switch.is_some());
        let changed = claims.map(|claim| Change::Put {
            object: Object::Claim(Arc::new(Claim {
                switch: claim.switch.as_ref().and_then(&change),
                ..(**claim).clone()
            })),
            expect: Expect::At(claim.meta.revision),
        });
        Ok(changed.collect())
    };
    app.change(&Requester::daemon(), changes).await
}

/// Whether a service stands still since its volume moves to a node.
pub(super) fn is_switching(view: &View, volume: &str, to: NodeId) -> bool {
    switch_of(view, volume, to).is_some()
}

/// Waits until a move that another manager works at is at its end.
pub(super) async fn await_end(app: &App, volume: &str, to: NodeId) -> Result<(), Error> {
    let clock = &app.env.clock;
    let ended = async {
        loop {
            clock.sleep(PAUSE).await;
            let Ok(store) = app.store() else { continue };
            let view = store.view();
            if !is_switching(&view, volume, to) {
                return view.claims_on(to, volume).next().is_some();
            }
        }
    };
    match clock.timeout(STOP_LIMIT, ended).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(Error::unavailable(
            "the move was given up, and the data stays where it was: `swarm status` says more",
        )),
        Err(_) => Err(Error::unavailable(
            "the move goes on when its nodes answer: `swarm node ls` shows them",
        )),
    }
}

/// Whether a manager is to go on with a move: with its own one after a restart, and as the leader with
/// those of managers that are lost.
fn falls_to(view: &State, switch: &VolumeSwitch, (own, leads): (NodeId, bool)) -> bool {
    let carries = |by: NodeId| {
        view.node(by).is_some_and(|node| {
            node.spec.role == Role::Manager && node.status.reachability != Reachability::Unreachable
        })
    };
    switch.by == own || leads && !carries(switch.by)
}

/// Brings moves to an end at which nobody works any more.
pub(crate) async fn run(app: App) {
    let clock = &app.env.clock;
    loop {
        clock.sleep(LOOK).await;
        let (Some(store), Some(own)) = (app.store.borrow().clone(), app.control.state().node)
        else {
            continue;
        };
        let (view, leads) = (store.view(), store.leadership().borrow().is_self);
        for claim in view.claims.values() {
            let switch = claim.switch.as_ref();
            if !switch.is_some_and(|it| falls_to(&view, it, (own, leads))) {
                continue;
            }
            let Some(in_hand) = app.switches.take(&claim.volume, claim.node) else { continue };
            // Each by itself: one whose nodes do not answer must not let the other services wait.
            app.scope.spawn("switch", go_on(app.clone(), Arc::clone(claim), own, in_hand));
        }
    }
}

/// Brings one move to an end, or leaves it to the next look.
async fn go_on(app: App, claim: Arc<Claim>, own: NodeId, in_hand: SwitchInHand) {
    let Some(switch) = &claim.switch else { return };
    tracing::info!(volume = claim.volume, host = claim.host, "a move goes on");
    if let Err(error) = resume(&app, &claim, switch, own).await {
        tracing::warn!(volume = claim.volume, %error, "a move is not at its end");
        app.env.clock.sleep(REST).await;
    }
    drop(in_hand);
}

async fn resume(app: &App, claim: &Claim, switch: &VolumeSwitch, own: NodeId) -> Result<(), Error> {
    let (volume, to) = (&claim.volume, claim.node);
    let VolumeSwitch { from, by, rate, .. } = *switch;
    // Whoever was lost may return, and then finds that it is not his any more.
    let taken = |it: &VolumeSwitch| {
        Some(VolumeSwitch { by: if it.by == by { own } else { it.by }, ..it.clone() })
    };
    note(app, volume, to, taken).await?;
    let view = app.read_to_change().await?.view;
    if switch_of(&view, volume, to).is_none_or(|it| it.by != own) {
        return Ok(());
    }
    let (labels, images) = (Labels::new(), Vec::new());
    let route = VolumeRoute { volume: volume.clone(), from, to, labels, images };
    // Nobody reads the steps.
    let (steps, _unread) = Steps::new();
    let (app, purpose) = (app.clone(), Purpose::Move);
    let transfer = Transfer { app, route, purpose, rate, steps };
    if transfer.arrival().await == CopyArrival::Whole {
        transfer.forget().await;
        return Ok(());
    }
    // Services that share the volume may not have been told yet.
    lead(&transfer.app, volume, (from, to), Some(transfer.carrier()?)).await?;
    let led = view.claims_on(to, volume).filter_map(|it| {
        let before = it.switch.as_ref()?.constraints.clone();
        Some(LedService { name: it.service.clone(), before })
    });
    let mut led: Vec<_> = led.collect();
    led.dedup_by(|a, b| a.name == b.name);
    transfer.finish(None, &led).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::Node;
    use crate::state::fixtures::{commit, create, node, node_id};

    #[test]
    fn a_move_falls_to_its_own_manager_and_to_the_leader_if_that_is_lost() {
        let mut state = State::default();
        let manager = |number, reachability| {
            let mut node: Node = node(number);
            node.spec.role = Role::Manager;
            node.status.reachability = reachability;
            create(node)
        };
        let nodes = vec![
            manager(1, Reachability::Reachable),
            manager(2, Reachability::Unreachable),
            create(node(3)),
        ];
        commit(&mut state, nodes).0.unwrap();
        let by = |number| VolumeSwitch {
            from: node_id(8),
            by: node_id(number),
            rate: 0,
            constraints: Vec::new(),
        };
        let falls = |number, own, leads| falls_to(&state, &by(number), (node_id(own), leads));
        assert!(falls(1, 1, false), "after a restart");
        assert!(!falls(1, 4, true), "the manager lives");
        assert!(falls(2, 4, true) && !falls(2, 4, false), "a lost one's");
        assert!(falls(3, 4, true), "a worker's, which was a manager");
        assert!(falls(9, 4, true), "a removed one's");
    }

    #[test]
    fn a_move_is_in_one_hand() {
        let all = SwitchesInHand::default();
        let first = all.take("db", node_id(1));
        assert!(first.is_some() && all.take("db", node_id(1)).is_none());
        assert!(all.take("db", node_id(2)).is_some());
        drop(first);
        assert!(all.take("db", node_id(1)).is_some());
    }
}
