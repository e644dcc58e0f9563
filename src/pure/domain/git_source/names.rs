//! Validated repository URLs, branch names and commit IDs. None of them can be mistaken for an option of `git` or `ssh`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The maximum length of a repository URL or a branch name, in bytes.
const MAX_NAME_BYTES: usize = 512;

macro_rules! validated_text {
    ($($(#[$doc:meta])* $name:ident, $check:path;)+) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(try_from = "String")]
        pub struct $name(String);

        impl $name {
            /// Returns the validated text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl TryFrom<String> for $name {
            type Error = String;

            fn try_from(text: String) -> Result<Self, String> {
                $check(&text)?;
                Ok(Self(text))
            }
        }

        impl FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                text.to_owned().try_into()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }
    )+};
}

validated_text! {
    /// The URL of a remote git repository, without credentials.
    GitUrl, check_url;
    /// The name of a git branch, without `refs/heads/`.
    GitBranch, check_branch;
    /// The full ID of a git commit, in hexadecimal.
    GitCommit, check_commit;
}

/// The protocol with which a git repository is fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GitTransport {
    Https,
    /// SSH, written as `ssh://USER@HOST/PATH` or `USER@HOST:PATH`.
    Ssh,
    /// HTTP without encryption or authentication of the server.
    Http,
    /// Git's own protocol, without encryption or authentication.
    Git,
}

impl GitTransport {
    /// Returns the URL scheme, which is also git's name of the protocol.
    pub const fn scheme(self) -> &'static str {
        match self {
            Self::Https => "https",
            Self::Ssh => "ssh",
            Self::Http => "http",
            Self::Git => "git",
        }
    }
}

impl GitUrl {
    pub fn transport(&self) -> GitTransport {
        split_url(&self.0).map_or(GitTransport::Ssh, |(transport, ..)| transport)
    }

    /// Whether this URL equals `parent`, or names a repository in a directory below it on the same server.
    pub fn is_within(&self, parent: &Self) -> bool {
        let parent = parent.0.trim_end_matches('/');
        let is_below = |rest: &str| rest.starts_with('/') || parent.ends_with(':');
        self.0.strip_prefix(parent).is_some_and(|rest| rest.is_empty() || is_below(rest))
    }
}

impl GitCommit {
    /// Returns the first 12 digits of the commit ID.
    pub fn short(&self) -> &str {
        &self.0[..12]
    }
}

/// Splits a URL into its protocol, its user, host and port, and its path.
fn split_url(text: &str) -> Option<(GitTransport, &str, &str)> {
    let Some((scheme, rest)) = text.split_once("://") else {
        let (authority, path) = text.split_once(':')?;
        return authority.contains('@').then_some((GitTransport::Ssh, authority, path));
    };
    let all = [GitTransport::Https, GitTransport::Ssh, GitTransport::Http, GitTransport::Git];
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    Some((all.into_iter().find(|it| it.scheme() == scheme)?, authority, path))
}

fn consists_of(text: &str, punctuation: &str) -> bool {
    !text.starts_with('-')
        && text.chars().all(|it| it.is_ascii_alphanumeric() || punctuation.contains(it))
}

/// Validates a repository URL. No message repeats the URL, since it may contain a password.
fn check_url(text: &str) -> Result<(), &'static str> {
    let (transport, authority, path) = split_url(text).ok_or(
        "the repository URL must have the form https://HOST/PATH, ssh://USER@HOST/PATH or USER@HOST:PATH",
    )?;
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    if user.contains(':') || (transport != GitTransport::Ssh && authority.contains('@')) {
        return Err(
            "the repository URL must not contain credentials: store them in a secret, and name it with --credentials",
        );
    }
    if host.is_empty() || !consists_of(host, ".-_:[]") || !consists_of(user, ".-_") {
        return Err("the host or the user of the repository URL is invalid");
    }
    // An escaped space is common in Azure DevOps. Other escapes could hide `..`.
    let is_plain = consists_of(&path.replace("%20", "_"), "./-_~+");
    if !is_plain || path.split('/').any(|it| it == "..") || text.len() > MAX_NAME_BYTES {
        return Err(
            "the path of the repository URL may contain only letters, digits, %20 and . / - _ ~ +, without `..`, up to 512 bytes",
        );
    }
    Ok(())
}

fn check_branch(text: &str) -> Result<(), String> {
    let is_allowed = |it: char| it.is_alphanumeric() || "./-_+@#".contains(it);
    let is_component = |it: &str| !it.is_empty() && !it.starts_with(['.', '-']);
    let is_valid = text.len() <= MAX_NAME_BYTES
        && text.chars().all(is_allowed)
        && text.split('/').all(is_component)
        && !text.contains("..");
    let error = "the branch name is invalid: use letters, digits and . / - _ + @ #, such as main or release/1.2";
    if is_valid { Ok(()) } else { Err(error.to_owned()) }
}

fn check_commit(text: &str) -> Result<(), &'static str> {
    let is_hexadecimal = text.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'));
    let is_valid = is_hexadecimal && matches!(text.len(), 40 | 64);
    if is_valid { Ok(()) } else { Err("a commit ID must have 40 or 64 hexadecimal digits") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_network_urls_without_credentials_or_options_are_accepted() {
        for (text, transport) in [
            ("https://git.example.com/team/My%20Shop.git", GitTransport::Https),
            ("ssh://git@[2001:db8::1]:2222/shop.git", GitTransport::Ssh),
            ("git@git.example.com:team/shop.git", GitTransport::Ssh),
            ("git://git.example.com/shop", GitTransport::Git),
        ] {
            assert_eq!(text.parse::<GitUrl>().unwrap().transport(), transport);
        }
        for text in [
            "/srv/hunter2",
            "file:///srv/hunter2",
            "ext::sh -c hunter2",
            "a@b::hunter2",
            "--upload-pack=hunter2@a:b",
            "ssh://-oProxyCommand=hunter2/shop",
            "ssh://git@-hunter2/shop",
            "git@example.com:--hunter2",
            "https://anna:hunter2@example.com/shop",
            "https://hunter2@example.com/shop",
            "https://example.com/shop?token=hunter2",
            "https://example.com/team/../hunter2",
            "https://example.com/team/%2e%2e/hunter2",
            "https://example.com/shop\nhunter2",
        ] {
            assert!(!text.parse::<GitUrl>().unwrap_err().contains("hunter2"), "{text}");
        }
    }

    #[test]
    fn a_url_is_within_its_server_and_its_directories_only() {
        let is_within = |url: &str, parent: &str| {
            url.parse::<GitUrl>().unwrap().is_within(&parent.parse().unwrap())
        };
        assert!(is_within("https://a.test/team/shop.git", "https://a.test/team/"));
        assert!(is_within("https://a.test/shop.git", "https://a.test/shop.git"));
        assert!(is_within("git@a.test:team/shop.git", "git@a.test:"));
        assert!(!is_within("https://a.test/team2/shop.git", "https://a.test/team"));
        assert!(!is_within("https://a.test.b.test/shop.git", "https://a.test"));
        assert!(!is_within("https://a.test:8443/shop.git", "https://a.test"));
    }

    #[test]
    fn a_branch_is_neither_an_option_nor_a_pattern_nor_a_refspec() {
        assert!("release/1.2".parse::<GitBranch>().is_ok());
        for text in ["", "-f", "a*", "a:b", "a..b", "a b", "a/"] {
            assert!(text.parse::<GitBranch>().is_err(), "{text}");
        }
    }
}
