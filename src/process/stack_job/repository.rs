//! Runs the system's `git` without root, with only the configuration that is written here.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, fchown};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use swarm_domain::git_source::{GitCommit, GitTransport};
use swarm_domain::text::base64;
use swarm_env::helper_process::NOBODY;

use super::protocol::GitJobRequest;
use super::sandbox::{CHECKOUT, GIT_HOME};

/// The number of bytes of git's output that are kept. The server controls how much there is.
const MAX_OUTPUT_BYTES: u64 = 16 << 10;
/// The user name that is sent with a token that has none. GitHub, GitLab, Gitea and Forgejo accept it.
const TOKEN_USER: &str = "x-access-token";

/// The settings of every job. Redirects are refused, because they could lead to a server that no admin has allowed.
const GIT_CONFIG: &str = "\
[core]
hooksPath = /dev/null
protectNTFS = true
[protocol]
version = 2
[gc]
auto = 0
[maintenance]
auto = false
[fetch]
unpackLimit = 1
[pack]
threads = 1
[http]
followRedirects = false
lowSpeedLimit = 1
lowSpeedTime = 20
";

pub(super) struct GitRepository<'a> {
    request: &'a GitJobRequest,
}

impl<'a> GitRepository<'a> {
    /// Writes git's configuration and the credentials to files, so that they appear in no argument or variable.
    pub(super) fn configure(request: &'a GitJobRequest) -> io::Result<Self> {
        let (spec, mut config) = (&request.spec, GIT_CONFIG.to_owned());
        match (spec.url.transport(), request.credentials.as_deref().map(str::trim)) {
            (GitTransport::Ssh, Some(key)) => write_private("key", &format!("{key}\n"))?,
            (GitTransport::Https | GitTransport::Http, Some(token)) => {
                config +=
                    &format!("extraHeader = Authorization: Basic {}\n", basic_credentials(token));
            }
            (GitTransport::Git, _) | (_, None) => {}
        }
        if let Some(certificates) = &spec.ca_certificates {
            write_private("ca.pem", certificates)?;
            config += &format!("sslCAInfo = {GIT_HOME}/ca.pem\n");
        }
        write_private("known_hosts", spec.known_hosts.as_deref().unwrap_or_default())?;
        write_private(".gitconfig", &config)?;
        Ok(Self { request })
    }

    pub(super) fn tip(&self) -> Result<GitCommit, String> {
        let reference = self.reference();
        let listed = self.git(&["ls-remote", "--", self.request.spec.url.as_str(), &reference])?;
        let mut references = listed.lines().filter_map(|line| line.split_once('\t'));
        match (references.find(|(_, name)| *name == reference), &self.request.spec.branch) {
            (Some((commit, _)), _) => commit.parse(),
            (None, Some(branch)) => Err(format!("the repository has no branch {branch}")),
            (None, None) => {
                Err("the repository has no default branch: push a commit, or use --branch"
                    .to_owned())
            }
        }
    }

    /// Fetches a commit without its history. If the server does not offer that commit, the tip of the branch is fetched.
    /// Returns the fetched commit.
    pub(super) fn fetch(&self, commit: &GitCommit) -> Result<GitCommit, String> {
        let mut init = vec!["init", "--quiet", "--bare", "--template="];
        init.extend((commit.as_str().len() == 64).then_some("--object-format=sha256"));
        self.git(&init)?;
        let url = self.request.spec.url.as_str();
        let fetch = |what: &str| {
            self.git(&[
                "fetch",
                "--quiet",
                "--depth=1",
                "--no-tags",
                "--no-recurse-submodules",
                "--",
                url,
                what,
            ])
        };
        fetch(commit.as_str()).or_else(|error| {
            if super::sandbox::is_full() { Err(error) } else { fetch(&self.reference()) }
        })?;
        self.git(&["rev-parse", "--verify", "FETCH_HEAD^{commit}"])?.trim().parse()
    }

    /// Writes the files of a fetched commit to the checkout directory. Submodules become empty directories.
    pub(super) fn check_out(&self, commit: &GitCommit) -> Result<(), String> {
        self.git(&["--work-tree", CHECKOUT, "read-tree", "--reset", "-u", commit.as_str()])
            .map(drop)
    }

    /// Returns a warning for each kind of file that the checkout of a commit lacks.
    pub(super) fn omissions(&self, commit: &GitCommit) -> String {
        let finds = |pattern, path| {
            self.git(&["grep", "--quiet", "-E", "-e", pattern, commit.as_str(), "--", path]).is_ok()
        };
        let omitted = [
            (finds("^\\[submodule ", ".gitmodules"), "submodules, whose directories stay empty"),
            (
                finds("^[^#]*filter=lfs", "*.gitattributes"),
                "Git LFS files, of which only the pointers are checked out",
            ),
        ];
        let warning = |(_, what): (bool, &str)| {
            format!("WARNING: the repository has {what}: commit the files that the stack needs\n")
        };
        omitted.into_iter().filter(|(is_found, _)| *is_found).map(warning).collect()
    }

    fn reference(&self) -> String {
        let branch = self.request.spec.branch.as_ref();
        branch.map_or_else(|| "HEAD".to_owned(), |branch| format!("refs/heads/{branch}"))
    }

    /// Runs git, and returns what it has printed to both of its output streams.
    fn git(&self, arguments: &[&str]) -> Result<String, String> {
        match self.run(arguments) {
            Ok(Ok(output)) => Ok(output),
            Ok(Err(output)) => Err(explain(&output, self.request.credentials.as_deref())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err("git is not installed on the leader: install git on every manager".to_owned())
            }
            Err(error) => Err(format!("cannot run git on the leader: {error}")),
        }
    }

    /// Runs git, and returns its output as a success or as a failure.
    fn run(&self, arguments: &[&str]) -> io::Result<Result<String, String>> {
        let ssh = format!(
            "ssh -F /dev/null -i {GIT_HOME}/key -o IdentitiesOnly=yes -o IdentityAgent=none -o BatchMode=yes \
             -o StrictHostKeyChecking=yes -o UserKnownHostsFile={GIT_HOME}/known_hosts -o GlobalKnownHostsFile=/dev/null \
             -o UpdateHostKeys=no -o ConnectTimeout=20 -o ServerAliveInterval=10"
        );
        let (mut reader, writer) = io::pipe()?;
        let mut child = Command::new("git")
            .args(arguments)
            .env_clear()
            .envs(self.request.environment.iter().cloned())
            .envs([("HOME", GIT_HOME), ("LC_ALL", "C"), ("GIT_TERMINAL_PROMPT", "0")])
            .envs([("GIT_CONFIG_NOSYSTEM", "1"), ("GIT_ATTR_NOSYSTEM", "1")])
            .envs([("GIT_SSH_COMMAND", ssh.as_str()), ("GIT_SSH_VARIANT", "ssh")])
            .env("GIT_DIR", format!("{GIT_HOME}/repository.git"))
            .env("GIT_ALLOW_PROTOCOL", self.request.spec.url.transport().scheme())
            .current_dir(GIT_HOME)
            .uid(NOBODY)
            .gid(NOBODY)
            .stdin(Stdio::null())
            .stdout(writer.try_clone()?)
            .stderr(writer)
            .spawn()?;
        let mut output = Vec::new();
        (&mut reader).take(MAX_OUTPUT_BYTES).read_to_end(&mut output)?;
        io::copy(&mut reader, &mut io::sink())?;
        let (status, output) = (child.wait()?, String::from_utf8_lossy(&output).into_owned());
        Ok(match status.success() {
            true => Ok(output),
            false if output.is_empty() => Err(format!("git has ended with {status}")),
            false => Err(output),
        })
    }
}

/// Encodes `TOKEN` or `USER:TOKEN` for HTTP basic authentication.
fn basic_credentials(token: &str) -> String {
    let pair = if token.contains(':') { token.to_owned() } else { format!("{TOKEN_USER}:{token}") };
    base64::encode(pair.as_bytes())
}

/// Rewords git's least helpful errors, and removes the credentials, which a server may repeat in its response.
fn explain(output: &str, credentials: Option<&str>) -> String {
    if output.contains("could not read Username") || output.contains("Authentication failed") {
        return "the server wants other credentials, or has no such repository: name a secret with a valid token with --credentials".to_owned();
    }
    if output.contains("Host key verification failed") {
        return "the server's SSH host key is not among the pinned keys: verify the server's key, and name a file with it with --known-hosts".to_owned();
    }
    // GnuTLS and OpenSSL word this differently.
    if output.contains("certificate verification failed")
        || output.contains("SSL certificate problem")
    {
        return "the server's TLS certificate is not trusted or has expired: if it comes from a private CA, name that CA's certificate with --ca-file".to_owned();
    }
    if output.contains("returned error: 30") {
        return "the server responds with a redirect, which is not followed: use the repository's current URL, which may end in .git".to_owned();
    }
    let output = output
        .split("fatal: Could not read from remote")
        .find(|it| !it.trim().is_empty())
        .unwrap_or(output);
    let Some(credentials) = credentials.map(str::trim) else { return output.to_owned() };
    let token = credentials.split_once(':').map_or(credentials, |(_, token)| token);
    let output = output.replace(&basic_credentials(credentials), "***");
    if token.is_empty() { output } else { output.replace(token, "***") }
}

/// Writes a file to git's home directory that only git's user can read.
fn write_private(name: &str, content: &str) -> io::Result<()> {
    let path = format!("{GIT_HOME}/{name}");
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    fchown(&file, Some(NOBODY), Some(NOBODY))?;
    file.write_all(content.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_untrusted_certificate_names_the_flag_for_a_private_ca() {
        let output = "fatal: unable to access 'https://git/': server certificate verification failed. CAfile: none";
        assert!(explain(output, None).ends_with("--ca-file"));
    }

    #[test]
    fn credentials_that_a_server_repeats_are_removed() {
        let output = format!("remote: hunter2 in {}", basic_credentials("anna:hunter2"));
        assert_eq!(explain(&output, Some("anna:hunter2\n")), "remote: *** in ***");
    }
}
