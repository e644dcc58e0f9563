//! What the engine, runc and Linux require of a container's process: command, environment, user, capabilities and limits.

use super::mounts::path_syntax;
use super::sample_task::SampleTask;
use crate::ServiceSpec;
use crate::container::security::{check_non_root, requires_non_root, seccomp_profile};
use crate::container::{ContainerSpec, Ulimit};
use crate::text::spelling::nearest;
use crate::validate::{ValidationResult, ensure, wrong};

/// The longest host name in Linux, in bytes.
const MAX_HOSTNAME: usize = 64;
/// The capabilities of Linux, without `CAP_`.
const CAPABILITIES: &str = "AUDIT_CONTROL AUDIT_READ AUDIT_WRITE BLOCK_SUSPEND BPF CHECKPOINT_RESTORE CHOWN DAC_OVERRIDE \
    DAC_READ_SEARCH FOWNER FSETID IPC_LOCK IPC_OWNER KILL LEASE LINUX_IMMUTABLE MAC_ADMIN MAC_OVERRIDE MKNOD NET_ADMIN \
    NET_BIND_SERVICE NET_BROADCAST NET_RAW PERFMON SETFCAP SETGID SETPCAP SETUID SYSLOG SYS_ADMIN SYS_BOOT SYS_CHROOT \
    SYS_MODULE SYS_NICE SYS_PACCT SYS_PTRACE SYS_RAWIO SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG WAKE_ALARM";
const ULIMITS: &str = "as, core, cpu, data, fsize, locks, memlock, msgqueue, nice, nofile, nproc, rss, rtprio, rttime, sigpending, stack";
/// The groups of sysctls that belong to a namespace, and the others that do, without `kernel.`.
const NAMESPACED_SYSCTL_PREFIXES: [&str; 3] = ["net.", "fs.mqueue.", "user."];
const NAMESPACED_KERNEL_SYSCTLS: &str =
    "domainname msgmax msgmnb msgmni sem shm_rmid_forced shmall shmmax shmmni";

pub(super) fn check(it: &ContainerSpec, sample: &SampleTask) -> Vec<ValidationResult> {
    let mut results = vec![command(it), working_directory(&it.dir)];
    results.extend(it.env.iter().map(|line| variable(line, sample)));
    results.extend(it.user.split(':').take(2).map(|id| user_or_group("User", id)));
    results.extend(it.groups.iter().map(|id| user_or_group("Groups", id)));
    if requires_non_root(it) && !it.user.is_empty() {
        results.push(
            check_non_root("the container", &it.user).map_err(|reason| wrong("User", reason)),
        );
    }
    results.extend(it.capability_add.iter().map(|name| capability("CapabilityAdd", name)));
    results.extend(it.capability_drop.iter().map(|name| capability("CapabilityDrop", name)));
    results.push(
        seccomp_profile(it).map(drop).map_err(|reason| wrong("Privileges.Seccomp.Profile", reason)),
    );
    results.extend(it.ulimits.iter().map(ulimit));
    results
        .extend(it.hosts.iter().flat_map(|line| line.split_whitespace().skip(1)).map(extra_host));
    results
}

fn command(it: &ContainerSpec) -> ValidationResult {
    for (field, words) in [("Command", &it.command), ("Args", &it.args)] {
        ensure!(
            !words.iter().any(|it| it.contains('\0')),
            field,
            "an argument has a NUL character: remove it"
        );
    }
    // A single empty word only removes the image's entrypoint.
    let lacks_program = matches!(it.command.as_slice(), [first, _, ..] if first.is_empty());
    ensure!(!lacks_program, "Command", "its first word is empty: begin with the program");
    Ok(())
}

fn working_directory(path: &str) -> ValidationResult {
    let reason = format!("the working directory {path:?} is not absolute: begin it with /");
    ensure!(path.is_empty() || path.starts_with('/'), "Dir", reason);
    path_syntax("Dir", path)
}

fn variable(line: &str, sample: &SampleTask) -> ValidationResult {
    let name = line.split('=').next().unwrap_or_default();
    let Some(line) = sample.expand_confidential("Env", name, line)? else { return Ok(()) };
    let is_valid = !line.is_empty() && !line.starts_with('=') && !line.contains('\0');
    ensure!(is_valid, "Env", format!("{name:?} must expand to NAME=value, without NUL characters"));
    Ok(())
}

pub(super) fn hostname(name: &str) -> ValidationResult {
    let length = name.len();
    ensure!(
        length <= MAX_HOSTNAME,
        "Hostname",
        format!("a task's host name would have {length} bytes: use at most {MAX_HOSTNAME}")
    );
    Ok(())
}

fn user_or_group(field: &str, id: &str) -> ValidationResult {
    let is_out_of_range =
        id.parse::<i64>().is_ok_and(|it| !(0..=i64::from(i32::MAX)).contains(&it));
    ensure!(
        !is_out_of_range,
        field,
        format!("{id} is out of range: use a name, or an ID from 0 to {}", i32::MAX)
    );
    Ok(())
}

fn capability(field: &str, given: &str) -> ValidationResult {
    let upper = given.to_ascii_uppercase();
    let name = upper.strip_prefix("CAP_").unwrap_or(&upper);
    if upper == "ALL" || CAPABILITIES.split(' ').any(|it| it == name) {
        return Ok(());
    }
    let known = CAPABILITIES.to_ascii_lowercase();
    let example = nearest(known.split(' '), name).unwrap_or("chown").to_ascii_uppercase();
    Err(wrong(
        field,
        format!("unknown capability {given:?}: give one name per entry, such as {example}, or ALL"),
    ))
}

fn ulimit(Ulimit { name, hard, .. }: &Ulimit) -> ValidationResult {
    let is_known = ULIMITS.split(", ").any(|it| it.eq_ignore_ascii_case(name));
    ensure!(is_known, "Ulimits.Name", format!("unknown ulimit {name:?}: use one of {ULIMITS}"));
    let is_possible =
        !name.eq_ignore_ascii_case("nofile") || (0..i64::from(i32::MAX)).contains(hard);
    ensure!(
        is_possible,
        "Ulimits",
        format!("Linux does not allow nofile={hard}: use a limit such as 1048576")
    );
    Ok(())
}

fn extra_host(name: &str) -> ValidationResult {
    ensure!(
        !name.contains(':'),
        "Hosts",
        format!("{name:?} is not a host name: remove the colon and the port")
    );
    Ok(())
}

pub(super) fn sysctl(given: &str, spec: &ServiceSpec) -> ValidationResult {
    let name = given.replace('/', ".");
    let is_namespaced = NAMESPACED_SYSCTL_PREFIXES.iter().any(|it| name.starts_with(it))
        || NAMESPACED_KERNEL_SYSCTLS.split(' ').any(|it| name.strip_prefix("kernel.") == Some(it));
    ensure!(name != "kernel.hostname", "Sysctls", "kernel.hostname cannot be set: use Hostname");
    let advice = "remove it, and set it on the nodes";
    ensure!(
        is_namespaced,
        "Sysctls",
        format!("{given:?} cannot be set for a single container: {advice}")
    );
    let is_of_host = name.starts_with("net.")
        && spec.task_template.networks.iter().any(|it| it.target == "host");
    ensure!(
        !is_of_host,
        "Sysctls",
        format!("{given:?} cannot be set in the host's network: {advice}")
    );
    Ok(())
}
