//! Accounts for every kind of alarm: it advises no command, a case pastes its command, or `alarms_without_case.txt` lists it.

use swarm_health::AlarmName;

use super::folder;
use super::printed_commands::files;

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
        | A::NodeDown
        | A::DataDrained
        | A::DataUnmounted
        | A::ClusterVolumeStuck
        | A::CsiPluginDown
        | A::NodeDegraded
        | A::EngineSwarmMode
        | A::VisitorsDropped
        | A::NetworkClosed
        | A::NoSession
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
        | A::RouteUnreachable
        | A::LeaderUnfit
        | A::ImageVolume
        | A::ImageSingleCopy
        | A::PortTaken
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
    let names = AlarmName::ALL.iter().filter(|it| advises_command(**it)).map(|it| it.as_str());
    let others: String =
        names.filter(|it| !is_pasted(&cases, it)).flat_map(|it| [it, "\n"]).collect();
    expect_test::expect_file![folder().join("alarms_without_case.txt")].assert_eq(&others);
}
