//! A volume goes to another node, as a copy or with its service.
//!
//! ```text
//!   passes while the service runs ─▶ its constraint changes, so its task stops ─▶ last pass ─▶ it starts there
//! ```
//!
//! Who stops reading the steps ends a copy, but not a move whose tasks have been told to stop: that is carried to an end,
//! here or there.

use std::time::Duration;

use super::standby;
use super::steps::{self, Steps, ToldSteps, WorkStep};
use super::switches::{await_end, is_switching};
use super::users::{check, holder, images, owners};
use crate::app::{App, Caller, Error, lookup};
use crate::dispatcher::{
    CopyFate, LineError, NodeLines, PassKind, PassProgress, VolumeFerry, VolumeRoute,
};
use crate::domain::access::Right;
use crate::domain::volume::Standby;
use crate::domain::{Labels, Node};
use crate::health::name_of;
use crate::state::View;

/// The most passes while containers write.
const LIVE_PASSES: u32 = 5;
/// A pass that takes less time is short enough to stop a service for the next one.
const SHORT: Duration = Duration::from_millis(1_500);
/// How often a copy goes on after a connection broke off, and the pause before.
const TRIES: u32 = 20;
const PAUSE: Duration = Duration::from_secs(3);

/// What becomes of the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// It stays a copy, beside the original.
    Copy,
    /// The service goes on with it.
    Move,
}

/// The copy or move that a user wants, in the user's words.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TransferWish<'a> {
    pub(crate) volume: &'a str,
    pub(crate) purpose: Purpose,
    /// The node that has the data, if several have such a volume.
    pub(crate) from: Option<&'a str>,
    pub(crate) to: Option<&'a str>,
    /// The most bytes per second.
    pub(crate) limit: Option<&'a str>,
    /// The seconds after which a copy is brought up to date, again and again.
    pub(crate) every: Option<&'a str>,
}

/// A volume on its way.
#[derive(Debug)]
pub(super) struct Transfer {
    pub(super) app: App,
    pub(super) route: VolumeRoute,
    pub(super) purpose: Purpose,
    /// The most bytes per second; 0 is no limit.
    pub(super) rate: u64,
    pub(super) steps: Steps,
}

/// Begins a copy or a move. A move that is on its way already is waited for.
pub(crate) async fn begin(
    app: &App,
    caller: &Caller,
    view: &View,
    wish: TransferWish<'_>,
) -> Result<ToldSteps, Error> {
    caller.has(Right::Admin)?;
    let TransferWish { volume: name, purpose, from, to, limit, every } = wish;
    let to = to.ok_or_else(|| Error::invalid("to: name the node that gets the volume"))?;
    let to = lookup::node(view, to)?;
    let is_plain = purpose == Purpose::Move && from.is_none();
    if is_plain && is_switching(view, name, to.id) {
        let (own, volume, to) = (app.clone(), name.to_owned(), to.id);
        return Ok(steps::begin(app, |_| async move { await_end(&own, &volume, to).await }));
    }
    if is_plain && is_moved(app, view, name, to).await {
        return Ok(steps::begin(app, |_| async { Ok(()) }));
    }
    let from = match from {
        Some(from) => lookup::node(view, from)?.id,
        None => holder(view, name, Some(to.id))?,
    };
    if from == to.id {
        return Err(Error::invalid(format!("{name} is on {} already", name_of(to))));
    }
    if is_switching(view, name, from) {
        return Err(Error::invalid(format!(
            "{name} is still on its way, and its service waits for it: try again when that runs"
        )));
    }
    if purpose == Purpose::Move {
        check(view, name, from)?;
    }
    let rate = limit.unwrap_or("0").parse();
    let rate = rate.map_err(|_| Error::invalid("limit: expected a number of bytes per second"))?;
    let images = match purpose {
        Purpose::Copy => Vec::new(),
        Purpose::Move => images(view, name, from),
    };
    let (volume, labels) = (name.to_owned(), Labels::new());
    let route = VolumeRoute { volume, from, to: to.id, labels, images };
    let every = standby::interval(every)?.filter(|_| purpose == Purpose::Copy);
    let copied = app.env.clock.now();
    let wish =
        every.map(|every| Standby { node: to.id, every, rate, copied, error: String::new() });
    let own = app.clone();
    Ok(steps::begin(app, |steps| async move {
        // Who wants no further copies needs none now.
        if every != Some(0) {
            let transfer =
                Transfer { app: own.clone(), route: route.clone(), purpose, rate, steps };
            transfer.carry().await?;
        }
        match wish {
            Some(wish) => standby::keep(&own, (&route.volume, route.from), &wish).await,
            None => Ok(()),
        }
    }))
}

/// Whether a volume's services return to a node already, and its data there is whole: a command may
/// be repeated.
async fn is_moved(app: &App, view: &View, name: &str, to: &Node) -> bool {
    let owners = owners(view, name);
    let Ok(lines) = app.lines() else { return false };
    !owners.is_empty()
        && owners.iter().all(|(_, home)| *home == to.id)
        && lines.adopt(to.id, name, CopyFate::Spare).await.is_ok()
}

/// Brings a copy up to date while nobody waits for it.
pub(super) async fn renew(app: &App, route: VolumeRoute, rate: u64) -> Result<(), Error> {
    let (steps, mut told) = Steps::new();
    let (app, purpose) = (app.clone(), Purpose::Copy);
    let transfer = Transfer { app, route, purpose, rate, steps };
    let reading = async {
        while told.recv().await.is_some() {}
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        carried = transfer.carry() => carried,
        () = reading => Ok(()),
    }
}

impl Transfer {
    async fn carry(&self) -> Result<(), Error> {
        let mut ferry = self.bring_over().await?;
        match self.purpose {
            Purpose::Copy => {
                self.pass(&mut ferry, PassKind::Frozen).await?;
                Ok(ferry.end(CopyFate::Spare).await?)
            }
            Purpose::Move => self.switch(ferry).await,
        }
    }

    /// Copies while containers write, until little is left. Goes on after a broken connection.
    async fn bring_over(&self) -> Result<VolumeFerry, Error> {
        let mut tries = 0;
        loop {
            let error = match self.live_passes().await {
                Ok(ferry) => return Ok(ferry),
                Err(error) => error,
            };
            tries += 1;
            let is_passing = matches!(error, LineError::Broken(_) | LineError::Away(_));
            if !is_passing || tries >= TRIES || self.steps.0.is_closed() {
                return Err(error.into());
            }
            self.steps.tell(WorkStep::Interrupted(error.into()));
            self.app.env.clock.sleep(PAUSE).await;
        }
    }

    async fn live_passes(&self) -> Result<VolumeFerry, LineError> {
        let clock = &self.app.env.clock;
        let mut ferry = self.lines()?.ferry(&self.route).await?;
        let mut before = Duration::MAX;
        for _ in 0..LIVE_PASSES {
            let began = clock.instant();
            let passed = tokio::select! {
                biased;
                () = self.steps.0.closed() => {
                    return Err(LineError::Refused("nobody waits for the copy any more".to_owned()));
                }
                passed = self.pass(&mut ferry, PassKind::Live) => passed?,
            };
            let took = clock.instant().since(began);
            if passed.damaged.is_none() && is_little_left(before, took) {
                break;
            }
            before = took;
        }
        Ok(ferry)
    }

    pub(super) fn lines(&self) -> Result<NodeLines, LineError> {
        let broken = |error: Error| LineError::Broken(error.message);
        self.app.lines().map_err(broken)
    }

    /// Makes a pass. The last one is repeated if the target's disk gives back something else.
    pub(super) async fn pass(
        &self,
        ferry: &mut VolumeFerry,
        kind: PassKind,
    ) -> Result<PassProgress, LineError> {
        let tell = |progress| self.steps.tell(WorkStep::Passing(kind, progress));
        for _ in 0..3 {
            let passed = ferry.pass(kind, self.rate, tell).await?;
            tell(passed.clone());
            match &passed.damaged {
                Some(path) if kind != PassKind::Live => {
                    tracing::warn!(path, "a file on the copy differs from what was sent");
                }
                _ => return Ok(passed),
            }
        }
        let text = "the node's disk does not give back what was written to it: check the disk";
        Err(LineError::Refused(text.to_owned()))
    }
}

/// Whether the next pass may be the last, by the times that the last two took: a service stands still
/// for about as long as the last one, and a further pass makes that shorter only while passes get
/// shorter.
fn is_little_left(before: Duration, took: Duration) -> bool {
    took < SHORT || took > before / 5 * 3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passes_go_on_while_that_shortens_the_standstill() {
        let seconds = Duration::from_secs;
        assert!(is_little_left(Duration::MAX, seconds(1)), "a small volume");
        assert!(!is_little_left(Duration::MAX, seconds(60)));
        assert!(!is_little_left(seconds(60), seconds(8)));
        assert!(
            is_little_left(seconds(8), seconds(7)),
            "the service writes as fast as it is copied"
        );
    }
}
