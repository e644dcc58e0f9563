//! Accounts for every kind of alarm: it advises no command, a case pastes its command, or it is a listed exception.

use swarm_health::AlarmName;

use super::folder;
use super::printed_commands::files;

const WITHOUT_CASE: [AlarmName; 2] = [
    // `cluster_volumes::managed_plugin` pastes its command.
    AlarmName::CsiPluginDown,
    // Its command needs the nftables backend of Engine 29.
    AlarmName::VisitorsDropped,
];

/// Whether a message of an alarm can have a command that changes something.
const fn advises_command(name: AlarmName) -> bool {
    use AlarmName as A;
    match name {
        A::NodeBroken
        | A::ManagerLocked
        | A::NoQuorum
        | A::DiskFull
        | A::IdentityTwice
        | A::StateOutdated
        | A::ReplacementsHeld
        | A::DataAway
        | A::DataMissing
        | A::DataBlocked
        | A::ImageMissing
        | A::IngressDown
        | A::CertificateExpiring
        | A::ManagerUnreachable
        | A::ManagerWithoutVote
        | A::NodeDown
        | A::DataDrained
        | A::DataUnmounted
        | A::ClusterVolumeStuck
        | A::CsiPluginDown
        | A::EngineSwarmMode
        | A::VisitorsDropped
        | A::NetworkClosed
        | A::NoSession
        | A::AlertUndelivered
        | A::DiskLow
        | A::LogLarge
        | A::JobFailed
        | A::GitDeployFailed
        | A::GitUnreachable
        | A::GitSuspended
        | A::CopyOld
        | A::RegistryRefuses
        | A::RegistryClosed
        | A::AccessSuspended
        | A::NodeReturned
        | A::RotationStuck => true,
        A::OverlayBlocked
        | A::ProxyDown
        | A::NodeDegraded
        | A::RouteUnreachable
        | A::RouteFailing
        | A::LeaderUnfit
        | A::ImageVolume
        | A::ImageSingleCopy
        | A::PortTaken
        | A::SocketStale
        | A::RouteConflict
        | A::Alert
        | A::EvenManagers
        | A::ClockStepped
        | A::BackupOverdue
        | A::VolumeBackup
        | A::FailedOver
        | A::FailoverUnready
        | A::CertificateMissing => false,
    }
}

/// Whether a case expects an alarm's name in an output, and pastes from that output.
fn is_pasted(cases: &str, name: &str) -> bool {
    let mut is_shown = false;
    cases.lines().any(|line| {
        let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
        match verb {
            ">" | "until" => is_shown |= rest.contains(name),
            "$" | "!" | "?" | "=" | "+" => is_shown = false,
            _ => {}
        }
        is_shown && verb == "paste"
    })
}

#[test]
fn every_alarm_that_advises_a_command_has_a_case_or_is_listed() {
    let paths = files(&folder().join("../.."), "cases");
    let cases: String = paths.iter().map(|it| std::fs::read_to_string(it).unwrap()).collect();
    let advising = AlarmName::ALL.iter().copied().filter(|it| advises_command(*it));
    assert_eq!(Vec::from_iter(advising.filter(|it| !is_pasted(&cases, it.as_str()))), WITHOUT_CASE);
}
