//! The ACME settings: the CA from which the reverse proxy's certificates are ordered.

use serde::{Deserialize, Serialize};

use super::TsigKey;
use crate::Extra;
use crate::text::base64;

/// Domain suffixes for which public CAs issue no certificates.
const PRIVATE_SUFFIXES: [&str; 13] = [
    "local",
    "localdomain",
    "internal",
    "localhost",
    "test",
    "example",
    "invalid",
    "lan",
    "home.arpa",
    "onion",
    "example.com",
    "example.net",
    "example.org",
];

/// The settings for ordering the reverse proxy's certificates through ACME (RFC 8555).
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AcmeSpec {
    /// The CA's ACME directory URL; Let's Encrypt if empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub server: String,
    /// The optional contact email address for the ACME account.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub email: String,
    /// Whether ordering certificates is disabled.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub off: bool,
    /// The DNS provider for DNS-01 challenges: a name server that accepts dynamic updates, or the absolute path of a
    /// program on the managers. Empty if there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub dns: String,
    /// The secret with the TSIG key for dynamic updates, or with environment variables for the program; may be empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub dns_secret: String,
    /// The key ID for external account binding (RFC 8555 §7.3.4); empty if the CA does not require it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub eab_kid: String,
    /// The secret with the external account binding's HMAC key.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub eab_secret: String,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

impl AcmeSpec {
    pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
    /// The directory of Let's Encrypt's staging environment, whose certificates browsers do not trust.
    pub const STAGING: &str = "https://acme-staging-v02.api.letsencrypt.org/directory";

    pub fn directory(&self) -> &str {
        if self.server.is_empty() { Self::LETS_ENCRYPT } else { &self.server }
    }

    /// Fills the empty fields of these ACME settings from the existing settings (`kept`).
    #[must_use]
    pub fn or(mut self, kept: &Self) -> Self {
        let members = [
            (&mut self.server, &kept.server),
            (&mut self.email, &kept.email),
            (&mut self.dns, &kept.dns),
            (&mut self.dns_secret, &kept.dns_secret),
            (&mut self.eab_kid, &kept.eab_kid),
            (&mut self.eab_secret, &kept.eab_secret),
        ];
        for (member, kept) in members.into_iter().filter(|(member, _)| member.is_empty()) {
            member.clone_from(kept);
        }
        self
    }

    /// Validates the settings.
    pub fn check(&self) -> Result<(), (&'static str, String)> {
        let server = &self.server;
        let host = server.strip_prefix("https://").map(host_of);
        if !server.is_empty() && host.is_none_or(str::is_empty) {
            let reason = "the URL of an ACME directory must begin with https://";
            return Err(("Acme.Server", format!("{server:?}: {reason}")));
        }
        let parts = self.email.split_once('@');
        let is_plain = !self.email.contains(|c: char| c.is_whitespace() || ",;<>?".contains(c));
        let is_mail = parts.is_some_and(|(user, host)| !user.is_empty() && !host.is_empty());
        if !(self.email.is_empty() || is_mail && is_plain) {
            return Err(("Acme.Email", format!("{:?} is not an email address", self.email)));
        }
        let is_server = name_server(&self.dns).is_some();
        if !(self.dns.is_empty() || is_server || self.dns_program().is_some()) {
            let reason = "neither a name server (ns1.example.com, 192.0.2.1:5353) nor the absolute path \
                 of a program";
            return Err(("Acme.Dns", format!("{:?} is {reason}", self.dns)));
        }
        if self.dns.is_empty() && !self.dns_secret.is_empty() {
            let reason =
                "a DNS secret requires a name server or a program (swarm update --acme-dns)";
            return Err(("Acme.DnsSecret", reason.to_owned()));
        }
        if self.eab_kid.is_empty() != self.eab_secret.is_empty() {
            let reason = "external account binding requires both a key ID and a secret (swarm update \
                 --acme-eab-kid ID --acme-eab-secret SECRET)";
            return Err(("Acme.EabSecret", reason.to_owned()));
        }
        Ok(())
    }

    /// The program that creates DNS-01 records, if one is configured.
    pub fn dns_program(&self) -> Option<&str> {
        let is_path = self.dns.starts_with('/') && !self.dns.ends_with('/');
        Some(self.dns.as_str()).filter(|it| is_path && !it.contains(char::is_control))
    }

    /// The host and port of the name server for dynamic updates, if one is configured.
    pub fn dns_server(&self) -> Option<(&str, u16)> {
        name_server(&self.dns)
    }

    /// The secrets that the settings refer to, each with its expected content.
    pub fn secrets(&self) -> impl Iterator<Item = (&str, AcmeSecretKind)> {
        let is_key = self.dns_server().is_some();
        let dns = if is_key { AcmeSecretKind::UpdateKey } else { AcmeSecretKind::Variables };
        let all = [(&self.dns_secret, dns), (&self.eab_secret, AcmeSecretKind::AccountKey)];
        all.into_iter().filter(|(name, _)| !name.is_empty()).map(|(name, it)| (name.as_str(), it))
    }

    /// A summary of the DNS provider and external account binding settings. A failed ACME order is retried immediately
    /// when the summary changes.
    pub fn way(&self) -> String {
        let all = [&self.dns, &self.dns_secret, &self.eab_kid, &self.eab_secret];
        all.map(String::as_str).join(" ").trim_end().to_owned()
    }

    /// The reason why no certificate can be ordered for a name, or `None` if one can.
    pub fn refusal(&self, name: &str) -> Option<String> {
        let own =
            "supply your own certificate (swarm secret create -l swarm.certificate=own NAME FILE)";
        if self.off {
            let text = "ACME is switched off (swarm update --acme-server letsencrypt)";
            return Some(text.to_owned());
        }
        let host = name.strip_prefix("*.").unwrap_or(name);
        if host != name && self.dns.is_empty() {
            let advice =
                "configure a DNS provider for the DNS-01 challenge (swarm update --acme-dns)";
            return Some(format!("{name} is a wildcard: {advice}, or {own}"));
        }
        let is_name = |c: char| c.is_ascii_alphanumeric() || "-_.:".contains(c);
        if host.is_empty() || !host.chars().all(is_name) {
            return Some(format!("{name:?} is not a valid host name"));
        }
        (self.is_public() && is_private_host_name(host)).then(|| {
            let another = "or use a private ACME CA (swarm update --acme-server URL)";
            format!("public CAs do not issue certificates for {name}: {own}, {another}")
        })
    }

    /// Whether the CA is Let's Encrypt, which only issues certificates for public names.
    fn is_public(&self) -> bool {
        let host = self.directory().strip_prefix("https://").map(host_of).unwrap_or_default();
        is_below(&host.to_ascii_lowercase(), "letsencrypt.org")
    }
}

/// The expected content of a secret that the ACME settings refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcmeSecretKind {
    /// A TSIG key that signs dynamic DNS updates; see [`TsigKey`].
    UpdateKey,
    /// Environment variables, one per line, such as `TOKEN=abc`.
    Variables,
    /// The HMAC key for external account binding, in Base64 as CAs issue it.
    AccountKey,
}

impl AcmeSecretKind {
    /// Validates a secret's content.
    pub fn check(self, data: &[u8]) -> Result<(), String> {
        match self {
            Self::UpdateKey => TsigKey::read(data).map(|_| ()),
            Self::Variables => parse_env_vars(data).map(|_| ()),
            Self::AccountKey => parse_eab_key(data).map(|_| ()),
        }
    }
}

/// Parses environment variables, one per line. Comments, empty lines and `export` prefixes are allowed.
pub fn parse_env_vars(data: &[u8]) -> Result<Vec<(String, String)>, String> {
    let text = std::str::from_utf8(data).map_err(|_| "it is not UTF-8 text".to_owned())?;
    let is_said = |line: &(usize, &str)| !(line.1.is_empty() || line.1.starts_with('#'));
    let lines = text.lines().map(str::trim).enumerate().filter(is_said);
    let read = |line: &str| {
        let (name, value) = line.trim_start_matches("export ").split_once('=')?;
        let is_name =
            !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        let bare = ['"', '\''].into_iter().find_map(|it| value.strip_prefix(it)?.strip_suffix(it));
        let value = bare.unwrap_or(value).to_owned();
        (is_name && !value.contains('\0')).then(|| (name.to_owned(), value))
    };
    let wrong =
        |at: usize| format!("its line {} is not a variable assignment (NAME=VALUE)", at + 1);
    lines.map(|(at, line)| read(line).ok_or_else(|| wrong(at))).collect()
}

/// Parses the HMAC key for external account binding.
pub fn parse_eab_key(data: &[u8]) -> Result<Vec<u8>, String> {
    let text = String::from_utf8_lossy(data).trim().replace('+', "-").replace('/', "_");
    let key = base64::decode_url(text.trim_end_matches('=')).filter(|key| !key.is_empty());
    key.ok_or_else(|| "it is not a Base64 key as issued by the CA".to_owned())
}

/// Parses the host and port of a name server.
fn name_server(text: &str) -> Option<(&str, u16)> {
    const PORT: u16 = 53;
    if text.parse::<std::net::Ipv6Addr>().is_ok() {
        return Some((text, PORT));
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port != 0)?),
        None => (text, PORT),
    };
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    if let Some(bare) = bare {
        return bare.parse::<std::net::Ipv6Addr>().is_ok().then_some((bare, port));
    }
    let is_name = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    (!host.is_empty() && host.chars().all(is_name)).then_some((host, port))
}

/// The host of a URL whose scheme has been removed.
fn host_of(rest: &str) -> &str {
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    authority.split(':').next().unwrap_or_default()
}

/// Whether a name is only meaningful inside a private network.
pub fn is_private_host_name(name: &str) -> bool {
    let is_address = name.parse::<std::net::IpAddr>().is_ok();
    is_address
        || !name.contains('.')
        || PRIVATE_SUFFIXES.iter().any(|ending| is_below(name, ending))
}

/// Whether a name equals a domain or is a subdomain of it.
fn is_below(name: &str, domain: &str) -> bool {
    name.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_public_ca_is_used_for_public_names_only() {
        let public = AcmeSpec::default();
        let staging = AcmeSpec { server: AcmeSpec::STAGING.to_owned(), ..AcmeSpec::default() };
        let own = AcmeSpec { server: "https://ca.internal/dir".to_owned(), ..AcmeSpec::default() };
        for name in ["10.0.0.1", "::1", "shop", "a.test", "www.example.com", "example.org", "b.lan"]
        {
            assert!(public.refusal(name).is_some(), "{name}");
            assert!(staging.refusal(name).is_some(), "{name}");
            assert_eq!(own.refusal(name), None, "{name}");
        }
        assert_eq!(public.refusal("shop.myexample.com"), None);
        assert!(own.refusal("*.a.test").is_some());
        let dns = AcmeSpec { dns: "ns.a.test".to_owned(), ..own.clone() };
        assert_eq!(dns.refusal("*.a.test"), None);
        assert!(dns.refusal("*.").is_some() && dns.refusal("*.*.a.test").is_some());
        assert!(own.refusal("a b").is_some());
        assert!(AcmeSpec { off: true, ..own }.refusal("a.test").is_some());
    }

    #[test]
    fn errors_name_the_invalid_setting() {
        let with = |server: &str, email: &str| {
            let (server, email) = (server.to_owned(), email.to_owned());
            AcmeSpec { server, email, ..AcmeSpec::default() }.check().map_err(|(field, _)| field)
        };
        assert_eq!(with("", ""), Ok(()));
        assert_eq!(with("https://ca.test:9000/acme/directory", "me@a.test"), Ok(()));
        for server in ["http://ca.test", "ca.test", "https://", "https://:80/"] {
            assert_eq!(with(server, ""), Err("Acme.Server"), "{server}");
        }
        for email in ["me", "@a.test", "me@", "a@b.test,c@d.test"] {
            assert_eq!(with("", email), Err("Acme.Email"), "{email}");
        }
    }

    #[test]
    fn records_are_written_by_a_name_server_or_a_program() {
        let spec = |dns: &str| AcmeSpec { dns: dns.to_owned(), ..AcmeSpec::default() };
        for (text, server) in [
            ("ns1.a.test", ("ns1.a.test", 53)),
            ("192.0.2.1:5353", ("192.0.2.1", 5353)),
            ("2001:db8::1", ("2001:db8::1", 53)),
            ("[2001:db8::1]:54", ("2001:db8::1", 54)),
        ] {
            let spec = spec(text);
            assert_eq!((spec.check(), spec.dns_server()), (Ok(()), Some(server)));
            assert_eq!(spec.dns_program(), None);
        }
        let program = spec("/usr/local/bin/dns");
        assert_eq!((program.check(), program.dns_server()), (Ok(()), None));
        assert_eq!(program.dns_program(), Some("/usr/local/bin/dns"));
        for wrong in ["/", "/bin/", "dns.sh x", "a:0", "a:99999", ":53", "[a]:53", "https://a.test"]
        {
            assert_eq!(spec(wrong).check().map_err(|(field, _)| field), Err("Acme.Dns"), "{wrong}");
        }
        let alone = AcmeSpec { dns_secret: "key".to_owned(), ..AcmeSpec::default() };
        assert_eq!(alone.check().unwrap_err().0, "Acme.DnsSecret");
        let half = AcmeSpec { eab_kid: "id".to_owned(), ..AcmeSpec::default() };
        assert_eq!(half.check().unwrap_err().0, "Acme.EabSecret");
    }

    #[test]
    fn secret_content_is_validated_and_never_quoted() {
        let text = b"# Hetzner\nexport TOKEN='a b'\n\nZONE=a.test\n";
        let read = [("TOKEN", "a b"), ("ZONE", "a.test")];
        let read = read.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(parse_env_vars(text), Ok(read.to_vec()));
        let error = parse_env_vars(b"A=1\nhidden").unwrap_err();
        assert!(error.contains("line 2") && !error.contains("hidden"), "{error}");
        for key in ["c2VjcmV0Pz8_", "c2VjcmV0Pz8/\n"] {
            assert_eq!(parse_eab_key(key.as_bytes()), Ok(b"secret???".to_vec()));
        }
        assert!(parse_eab_key(b"").is_err() && parse_eab_key(b"no key").is_err());
    }
}
