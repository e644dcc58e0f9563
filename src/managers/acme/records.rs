//! The TXT records of DNS-01 challenges: writes them, waits for their propagation, and removes them.

use std::os::unix::fs::MetadataExt as _;
use std::process::{Output, Stdio};
use std::time::Duration;

use swarm_dns::{DnsPropagationStatus, DnsRecordChange, PublicZoneClient, TxtRecord};
use swarm_domain::certificate::{AcmeSpec, TsigKey, parse_env_vars};
use swarm_domain::collections::DynSort as _;
use swarm_env::{Env, ExponentialBackoff, SubprocessLimits, run_program};
use swarm_state::View;

/// How long a DNS provider program may take for one record.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a record may take to reach all name servers of its zone.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(180);
/// How long to wait for propagation if no name server can be queried from this host.
const UNVERIFIED_PROPAGATION_DELAY: Duration = Duration::from_secs(60);
/// The initial and the maximum interval between two propagation checks.
const PROPAGATION_POLL_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(250), Duration::from_secs(5));
/// The maximum number of bytes that are read from the output of a DNS provider program.
const MAX_OUTPUT_BYTES: u64 = 64 * 1024;

/// Writes challenge records through the DNS provider in the cluster's settings.
pub(super) struct DnsRecordWriter {
    env: Env,
    client: PublicZoneClient,
    provider: DnsProvider,
}

enum DnsProvider {
    /// A name server that accepts dynamic updates (RFC 2136), optionally signed with TSIG.
    Server(Option<TsigKey>),
    /// A DNS provider that is an external program, with the environment variables to run it with.
    Program(String, Vec<(String, String)>),
}

impl DnsRecordWriter {
    /// Creates a writer from the cluster's ACME settings.
    pub(super) async fn open(
        env: &Env,
        acme: &AcmeSpec,
        view: &View,
        client: PublicZoneClient,
    ) -> Result<Self, String> {
        let name = &acme.dns_secret;
        let secret = match view.secrets_named(name) {
            _ if name.is_empty() => None,
            None => {
                return Err(format!(
                    "there is no secret {name} with the DNS provider's credentials (swarm \
                     update --acme-dns-secret)"
                ));
            }
            found => found,
        };
        let wrong = |reason: String| format!("secret {name}: {reason}");
        let data = secret.map(|secret| secret.data.expose());
        let (client, provider) = match (acme.dns_server(), acme.dns_program()) {
            (Some((host, port)), _) => {
                let key = data.map(TsigKey::read).transpose().map_err(wrong)?;
                (client.with_server(host, port).await?, DnsProvider::Server(key))
            }
            (None, Some(program)) => {
                let variables = data.map(parse_env_vars).transpose().map_err(wrong)?;
                (client, DnsProvider::Program(program.to_owned(), variables.unwrap_or_default()))
            }
            (None, None) => {
                return Err("no DNS provider is configured (swarm update --acme-dns)".to_owned());
            }
        };
        Ok(Self { env: env.clone(), client, provider })
    }

    /// Whether the DNS provider may support only one TXT record per name at a time. This is assumed of external programs,
    /// which may overwrite the previous record.
    pub(super) const fn is_one_record_per_name(&self) -> bool {
        matches!(self.provider, DnsProvider::Program(..))
    }

    /// Returns the challenge record that the CA looks up for a host.
    pub(super) async fn record(&self, host: &str, value: String) -> TxtRecord {
        let host = host.strip_prefix("*.").unwrap_or(host);
        TxtRecord {
            name: self.client.resolve_cname(&format!("_acme-challenge.{host}")).await,
            value,
        }
    }

    /// Adds or removes a DNS-01 challenge record through the DNS provider.
    pub(super) async fn write(
        &self,
        record: &TxtRecord,
        change: DnsRecordChange,
    ) -> Result<(), String> {
        match &self.provider {
            DnsProvider::Server(key) => self.client.change(record, change, key.as_ref()).await,
            DnsProvider::Program(program, variables) => {
                let result = run(&self.env, program, variables, record, change).await;
                result.map_err(|reason| format!("{program}: {reason}"))
            }
        }
    }

    /// Whether all name servers of the zone already serve a record.
    pub(super) async fn is_propagated(&self, record: &TxtRecord) -> bool {
        let DnsPropagationStatus { has, lacks } = self.client.propagation(record).await;
        !has.is_empty() && lacks.is_empty()
    }

    /// Waits until all name servers of the zone serve a record.
    pub(super) async fn wait_for_propagation(&self, record: &TxtRecord) -> Result<(), String> {
        let clock = &self.env.clock;
        let (started_at, mut back_off) = (clock.instant(), PROPAGATION_POLL_BACKOFF);
        loop {
            let DnsPropagationStatus { has, lacks } = self.client.propagation(record).await;
            let waited = clock.instant().since(started_at);
            let is_unverifiable = has.is_empty() && lacks.is_empty();
            if lacks.is_empty() && (!is_unverifiable || waited >= UNVERIFIED_PROPAGATION_DELAY) {
                return Ok(());
            }
            if waited >= PROPAGATION_TIMEOUT {
                let (lacks, minutes) = (lacks.join(", "), PROPAGATION_TIMEOUT.as_secs() / 60);
                return Err(format!(
                    "{lacks} did not serve the DNS challenge record {} within {minutes} minutes",
                    record.name
                ));
            }
            clock.sleep(back_off.advance()).await;
        }
    }
}

/// Runs the DNS provider program with the arguments that the `exec` provider of the ACME client lego uses: `present NAME.
/// VALUE` to add a record, and `cleanup NAME. VALUE` to remove it.
async fn run(
    env: &Env,
    program: &str,
    variables: &[(String, String)],
    record: &TxtRecord,
    change: DnsRecordChange,
) -> Result<(), String> {
    let found = std::fs::metadata(program).map_err(|error| format!("{error} (on the leader)"))?;
    let is_ours = [0, nix::unistd::geteuid().as_raw()].contains(&found.uid());
    if !is_ours || found.mode() & 0o022 != 0 {
        return Err(
            "the file is writable by users other than root (chown root, chmod go-w)".to_owned()
        );
    }
    let word = match change {
        DnsRecordChange::Add => "present",
        DnsRecordChange::Remove => "cleanup",
    };
    let proxy_variables = env.forward_proxy.variables();
    // The shell merges standard error into standard output, so that both are read in order.
    let mut command = tokio::process::Command::new("/bin/sh");
    command
        .args(["-c", "exec \"$0\" \"$@\" 2>&1", program])
        .args([word, &format!("{}.", record.name), &record.value])
        .env_clear()
        .env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
        .env("HOME", "/root")
        .envs(proxy_variables.clone())
        .envs(variables.iter().map(|(name, value)| (name, value)))
        .current_dir("/")
        .stdout(Stdio::piped());
    let limits = SubprocessLimits {
        timeout: PROGRAM_TIMEOUT,
        max_output_bytes: Some(MAX_OUTPUT_BYTES),
        kills_process_group: true,
    };
    let Output { status, stdout, .. } =
        run_program(env, &mut command, None, limits).await.map_err(|error| error.to_string())?;
    if status.success() {
        return Ok(());
    }
    // A proxy's URL may contain a password.
    let secrets = [variables, &proxy_variables].concat();
    let line = redacted_last_line(&String::from_utf8_lossy(&stdout), &secrets);
    Err(if line.is_empty() { status.to_string() } else { format!("{line} ({status})") })
}

/// Returns the last line of a program's output, with the secret values of its environment variables redacted.
fn redacted_last_line(output: &str, variables: &[(String, String)]) -> String {
    const MAX: usize = 200;
    let mut text = output.to_owned();
    let mut hidden: Vec<&str> = variables.iter().map(|(_, value)| value.as_str()).collect();
    // The longest first: one may be a part of another.
    hidden.dyn_sort_by_key(|value| std::cmp::Reverse(value.len()));
    for value in hidden.into_iter().filter(|value| value.len() > 3) {
        text = text.replace(value, "***");
    }
    let line = text.lines().map(str::trim).rfind(|line| !line.is_empty()).unwrap_or_default();
    line.chars().filter(|it| !it.is_control()).take(MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_output_is_reported_with_secrets_redacted() {
        let variables = [("A", "token"), ("B", "token-2"), ("C", "1")];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let said = "+ curl -H token-2\nHTTP 401 for token and token-2\n\n";
        assert_eq!(redacted_last_line(said, &variables), "HTTP 401 for *** and ***");
        assert_eq!(redacted_last_line("", &variables), "");
    }

    #[tokio::test]
    async fn programs_are_called_like_lego_exec_providers() {
        use std::os::unix::fs::PermissionsExt as _;
        let folder = tempfile::tempdir().unwrap();
        let (program, said) = (folder.path().join("dns.sh"), folder.path().join("said"));
        let text = "#!/bin/sh\necho \"$TOKEN $*\" >\"$OUT\"\n[ \"$1\" = present ] || { echo no zone >&2; exit 3; }\n";
        std::fs::write(&program, text).unwrap();
        let allow =
            |mode| std::fs::set_permissions(&program, std::fs::Permissions::from_mode(mode));
        allow(0o700).unwrap();
        let variables = [("TOKEN", "abcd"), ("OUT", said.to_str().unwrap())];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let record =
            TxtRecord { name: "_acme-challenge.a.test".to_owned(), value: "-x".to_owned() };
        let path = program.to_str().unwrap();
        assert_eq!(
            run(&Env::system(), path, &variables, &record, DnsRecordChange::Add).await,
            Ok(())
        );
        let heard = std::fs::read_to_string(&said).unwrap();
        assert_eq!(heard, "abcd present _acme-challenge.a.test. -x\n");
        let ended = run(&Env::system(), path, &variables, &record, DnsRecordChange::Remove).await;
        assert_eq!(ended, Err("no zone (exit status: 3)".to_owned()));
        allow(0o722).unwrap();
        let refused = run(&Env::system(), path, &variables, &record, DnsRecordChange::Add).await;
        assert!(refused.unwrap_err().contains("chmod"));
    }
}
