//! Second copies of volumes that are kept up to date: a claim has the wish, and the leading manager copies what has changed,
//! again and again.

use std::sync::Arc;
use std::time::Duration;

use super::transfers::renew;
use crate::app::{App, Error, Read, Requester};
use crate::dispatcher::VolumeRoute;
use crate::domain::volume::Standby;
use crate::domain::{Claim, Labels, NodeId, Timestamp};
use crate::state::{Change, Expect, Object};

/// How often it is looked which copies are due.
const LOOK: Duration = Duration::from_secs(20);
/// The pause after a copy that failed, in seconds.
const RETRY: u64 = 60;
/// The shortest time between two copies, in seconds: each pauses containers for moments.
const EVERY_MIN: u64 = 60;

/// Reads the wished time between two copies; `None` if the copy is made once.
pub(super) fn interval(text: Option<&str>) -> Result<Option<u64>, Error> {
    let Some(text) = text else { return Ok(None) };
    match text.parse() {
        Ok(every) if every == 0 || every >= EVERY_MIN => Ok(Some(every)),
        _ => Err(Error::invalid(format!(
            "every: expected at least {EVERY_MIN} seconds, or 0 to copy no more"
        ))),
    }
}

/// Notes that a copy is kept up to date from now on, or with an interval of 0 no longer.
pub(super) async fn keep(
    app: &App,
    (volume, from): (&str, NodeId),
    wish: &Standby,
) -> Result<(), Error> {
    let standby = (wish.every > 0).then_some(wish);
    app.change(&Requester::daemon(), |read| {
        let changes: Vec<_> = noted(read, volume, from, standby).collect();
        if changes.is_empty() {
            let text = format!(
                "no service has its data in volume {volume}: only such a volume has a copy that is kept up to date"
            );
            return Err(Error::conflict(text));
        }
        Ok(changes)
    })
    .await
}

fn noted<'a>(
    read: &'a Read,
    volume: &'a str,
    from: NodeId,
    standby: Option<&'a Standby>,
) -> impl Iterator<Item = Change> + use<'a> {
    read.view.claims_on(from, volume).map(move |claim| Change::Put {
        object: Object::Claim(Arc::new(Claim { standby: standby.cloned(), ..(**claim).clone() })),
        expect: Expect::At(claim.meta.revision),
    })
}

/// Makes copies when they are due, while this manager leads.
pub(crate) async fn run(app: App) {
    let clock = &app.env.clock;
    let mut failed: Vec<(String, Timestamp)> = Vec::new();
    loop {
        clock.sleep(LOOK).await;
        let store = app.store.borrow().clone();
        let Some(store) = store.filter(|it| it.leadership().borrow().is_self) else { continue };
        let now = clock.now();
        failed.retain(|(_, at)| now.since(*at).as_secs() < RETRY);
        let view = store.view();
        let due = view.claims.values().filter(|claim| {
            let waits = failed.iter().any(|(volume, _)| *volume == claim.volume);
            !claim.detached && !waits && claim.standby.as_ref().is_some_and(|it| it.is_due(now))
        });
        // Several tasks of a node may share a volume.
        let mut due: Vec<_> =
            due.map(|it| (it.volume.clone(), it.node, it.standby.clone())).collect();
        due.dedup_by(|a, b| (&a.0, a.1) == (&b.0, b.1));
        for (volume, from, standby) in due {
            let Some(standby) = standby else { continue };
            let begun = clock.now();
            let route = VolumeRoute {
                volume: volume.clone(),
                from,
                to: standby.node,
                labels: Labels::new(),
                images: Vec::new(),
            };
            let (copied, error) = match renew(&app, route, standby.rate).await {
                Ok(()) => (begun, String::new()),
                Err(error) => {
                    tracing::warn!(volume, %error, "the second copy of a volume gets older");
                    failed.push((volume.clone(), clock.now()));
                    (standby.copied, error.message)
                }
            };
            if error.is_empty() || error != standby.error {
                let told = Standby { copied, error, ..standby.clone() };
                // The user may have changed the wish meanwhile.
                let changes = |read: &Read| {
                    let is_same = |it: &Arc<Claim>| it.standby.as_ref() == Some(&standby);
                    let same = read.view.claims_on(from, &volume).any(is_same);
                    Ok(noted(read, &volume, from, Some(&told)).filter(|_| same).collect())
                };
                let noted = app.change(&Requester::daemon(), changes).await;
                if let Err(error) = noted {
                    tracing::warn!(volume, %error, "the age of a second copy is not noted");
                }
            }
        }
    }
}
