//! Updates standby copies atomically, with or without failover.
//!
//! ```text
//!   passes into staging directories ─▶ last pass, with all containers paused ─▶ installation
//! ```
//!
//! Until the installation, the standby node keeps the previous version of every volume.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use swarm_dispatcher::{
    ContainerResumption, StandbyVersion, TransferRequest, VolumeCopyPassKind, VolumeTransfer,
};
use swarm_domain::volume::claim::StandbyCopy;
use swarm_domain::volume::fault::NumberedStandbyVersion;
use swarm_domain::{Format, NodeId, Timestamp, VolumeClaim};
use swarm_state::State;
use swarm_state::volumes::copies::CurrentVolumeCopy;
use swarm_state::volumes::failover::FailoverGroup;

use super::put_claims;
use super::steps::ProgressEvent;
use super::transfers::NodeToNodeVolumeTransfer;
use crate::{App, ChangeOrigin, Error};

/// Writes a new version of standby copies into their staging directories, and returns its point in time. No container resumes
/// before all volumes are read, so the copies are as of one moment.
pub async fn stage(
    app: &App,
    transfers: &[NodeToNodeVolumeTransfer],
    previous: Timestamp,
) -> Result<Timestamp, Error> {
    let live_passes: Vec<_> = transfers.iter().map(NodeToNodeVolumeTransfer::live_passes).collect();
    let mut sessions = try_join_all(live_passes).await?;
    let as_of = version_time(app.cluster_time(), previous);
    let resumption = match transfers {
        [_] => ContainerResumption::AfterReading,
        _ => ContainerResumption::OnRequest,
    };
    let mut passes = Vec::new();
    for (session, NodeToNodeVolumeTransfer { steps, .. }) in sessions.iter_mut().zip(transfers) {
        let report = |it| steps.report(ProgressEvent::Passing(VolumeCopyPassKind::Paused, it));
        passes.push(session.paused_pass(resumption, report));
    }
    try_join_all(passes).await?;
    if resumption == ContainerResumption::OnRequest {
        let checks: Vec<_> = sessions.iter_mut().map(VolumeTransfer::verify_unchanged).collect();
        try_join_all(checks).await?;
        for session in &mut sessions {
            session.resume_containers().await?;
        }
    }
    for session in sessions {
        session.end_staged(as_of).await?;
    }
    Ok(as_of)
}

/// Has the node `to` install the version of the given time of its standby copies, unless it has done so already.
pub async fn install(
    app: &App,
    copies: &[CurrentVolumeCopy],
    to: NodeId,
    as_of: Timestamp,
) -> Result<(), Error> {
    let tunnels = app.tunnels()?;
    for copy in copies {
        let version = StandbyVersion { as_of, data_set: copy.data_set() };
        tunnels.install_standby(to, copy.volume(), version).await?;
    }
    Ok(())
}

/// The serial for the next version of a standby copy; 0 if the source would not store it. It follows the time, so that an
/// update that has failed does not share it with its retry.
pub(super) fn next_serial(app: &App, copy: &CurrentVolumeCopy) -> u64 {
    let is_stored = app.store().map(|it| it.view()).is_ok_and(|view| {
        let source = view.node(copy.node());
        view.format().has(Format::VOLUME_FAULTS)
            && source.is_some_and(|it| it.agent_supports(Format::VOLUME_FAULTS))
    });
    if is_stored { app.env.clock.now().0.max(copy.serial().saturating_add(1)) } else { 0 }
}

/// The latest version that the node `to` is known to have, if it keeps a volume's standby copy.
pub(super) fn recorded_version(
    state: &State,
    copy: &CurrentVolumeCopy,
    to: NodeId,
) -> Option<NumberedStandbyVersion> {
    let standby = copy.standby().filter(|it| it.node == to)?;
    let as_of = copy.standby_recorded_as_of(standby);
    let version = NumberedStandbyVersion { as_of, serial: standby.serial };
    state.format().has(Format::VOLUME_FAULTS).then_some(version)
}

/// Records a version of a standby copy that the managers did not know, as after the only one was put back to a snapshot. If the
/// source was put back too, the next update finds that it lacks the version's serial.
pub(super) async fn record_version(
    app: &App,
    request: &TransferRequest,
    version: NumberedStandbyVersion,
) -> Result<(), Error> {
    let TransferRequest { volume, from, to, .. } = request;
    let NumberedStandbyVersion { as_of, serial } = version;
    app.change(&ChangeOrigin::daemon(), |read| {
        let view = &read.view;
        let copy = view.data().claimed_copy(*from, volume);
        let copy = copy.filter(|it| recorded_version(view, it, *to) == request.recorded);
        let copy = copy.ok_or_else(changed_meanwhile)?;
        // The volumes of a failover group are updated together, except for those that have joined it since.
        let group = FailoverGroup::of(view, *from, volume)
            .filter(|_| copy.standby().is_some_and(|it| it.is_for_failover));
        let copies =
            group.as_ref().map_or_else(|| std::slice::from_ref(&copy), FailoverGroup::copies);
        let copies = copies.iter().filter(|copy| {
            recorded_version(view, copy, *to).is_some_and(|known| version.is_later_than(known))
                && (copy.volume() == volume || view.data().reported(*to, copy.volume()).is_some())
        });
        let recorded = |claim: &Arc<VolumeClaim>| {
            let standby = claim.standby.clone().filter(|it| it.node == *to)?;
            let standby = Some(StandbyCopy { copied: as_of, serial, after_stop: None, ..standby });
            Some(VolumeClaim { standby, ..VolumeClaim::clone(claim) })
        };
        Ok(put_claims(copies.flat_map(CurrentVolumeCopy::claims).filter_map(recorded)))
    })
    .await
}

pub fn changed_meanwhile() -> Error {
    Error::conflict("another command has changed the volume or its standby copy meanwhile")
}

/// The time that identifies a new version of a standby copy. It is in whole seconds, as in the copy's marker file, and
/// differs from that of the previous version.
fn version_time(now: Timestamp, previous: Timestamp) -> Timestamp {
    let whole =
        Timestamp::default().after(Duration::from_secs(now.since(Timestamp::default()).as_secs()));
    if whole == previous { whole.after(Duration::from_secs(1)) } else { whole }
}
