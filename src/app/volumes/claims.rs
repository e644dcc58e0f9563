//! To which volume a service returns: users give its data up, or let it go on with a copy.

use std::sync::Arc;

use crate::app::{App, Error, Read, Requester};
use crate::dispatcher::CopyFate;
use crate::domain::access::Right;
use crate::domain::{Claim, Format};
use crate::health::volumes::{VolumeRow, VolumeState, find, volumes};
use crate::state::{Change, Expect, Object};

/// The volume that a user names, as `NAME` or `NODE/NAME`.
pub(crate) fn named<'a>(rows: &'a [VolumeRow], text: &str) -> Result<&'a VolumeRow, Error> {
    find(rows, text).map_err(Error::missing)
}

/// Lets the service begin with an empty volume on another node.
pub(crate) async fn detach(app: &App, by: &Requester, volume: &str) -> Result<(), Error> {
    app.change(by, |read| {
        let (row, claims) = claimed(read, volume)?;
        if claims.is_empty() {
            let text = format!("no service has its data in volume {} of {}", row.name, row.host);
            return Err(Error::conflict(text));
        }
        let since = read.view.clock;
        let detached = |claim: &Arc<Claim>| Change::Put {
            object: Object::Claim(Arc::new(Claim { detached: true, since, ..(**claim).clone() })),
            expect: Expect::At(claim.meta.revision),
        };
        Ok(claims.iter().filter(|it| !it.detached).map(detached).collect())
    })
    .await
}

/// Lets the service go on with the copy of its data on another node.
pub(crate) async fn adopt(
    app: &App,
    by: &Requester,
    read: &Read,
    volume: &str,
) -> Result<(), Error> {
    by.caller.has(Right::Admin)?;
    let (row, _) = claimed(read, volume)?;
    let lines = app.lines().ok();
    if let Some(lines) = &lines {
        lines.adopt(row.node, &row.name, CopyFate::Spare).await?;
    }
    app.change(by, |read| {
        let (row, claims) = claimed(read, volume)?;
        let refused = |text| Err(Error::conflict(text));
        if claims.iter().any(|it| !it.detached) {
            return Ok(Vec::new());
        }
        if matches!(row.state, VolumeState::Empty | VolumeState::Missing | VolumeState::Removed) {
            let (host, state) = (&row.host, row.state.as_str());
            return refused(format!("volume {} of {host} is {state}: no data is there", row.name));
        }
        let mut from = read.view.claims.values().filter(|it| it.volume == row.name);
        let Some(first) = from.next() else {
            return refused(format!("no service has its data in a volume {}", row.name));
        };
        if let Some(other) = from.find(|it| it.node != first.node) {
            return refused(format!(
                "volume {} has data of several tasks, on {} and {}: they cannot share one copy",
                row.name, first.host, other.host
            ));
        }
        let node = read.view.node(row.node).ok_or_else(|| Error::not_found("node", &row.host))?;
        Ok(read.view.move_claims(&row.name, first.node, node, |_| None))
    })
    .await?;
    if let Some(lines) = &lines {
        lines.adopt(row.node, &row.name, CopyFate::Used).await?;
    }
    Ok(())
}

/// The volume that a user names, and the claims on it.
fn claimed(read: &Read, text: &str) -> Result<(VolumeRow, Vec<Arc<Claim>>), Error> {
    if !read.view.format().has(Format::CLAIMS) {
        let text = "all managers must be upgraded first: `swarm status` says which are not";
        return Err(Error::conflict(text));
    }
    let rows = volumes(&read.view);
    let row = named(&rows, text)?.clone();
    let claims = read.view.claims_on(row.node, &row.name).map(Arc::clone).collect();
    Ok((row, claims))
}
