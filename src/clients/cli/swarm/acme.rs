//! The ACME flags of `swarm init` and `swarm update`, which configure automatic HTTPS certificates.

use clap::Args;
use swarm_domain::certificate::AcmeSpec;
use swarm_domain::cluster::ClusterSpec;

/// The flags that configure the swarm's ACME client.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct AcmeFlags {
    /// ACME server that issues HTTPS certificates: a directory URL, letsencrypt, staging or off (default letsencrypt)
    #[arg(long, value_name = "URL|WORD", value_parser = acme_server)]
    acme_server: Option<AcmeSpec>,
    /// Contact email address of the ACME account; empty for none
    #[arg(long, value_name = "ADDRESS", value_parser = acme_email)]
    acme_email: Option<String>,
    /// Use the DNS-01 challenge, which wildcards require: a name server that accepts dynamic updates, or the absolute
    /// path of a program on the managers; empty to use HTTP-01 on port 80
    #[arg(long, value_name = "SERVER|PATH", value_parser = acme_dns)]
    acme_dns: Option<String>,
    /// Secret with the TSIG key for dynamic DNS updates, or with environment variables for the DNS program
    #[arg(long, value_name = "SECRET")]
    acme_dns_secret: Option<String>,
    /// Key ID for ACME external account binding (EAB)
    #[arg(long, value_name = "ID")]
    acme_eab_kid: Option<String>,
    /// Secret with the key for ACME external account binding (EAB)
    #[arg(long, value_name = "SECRET")]
    acme_eab_secret: Option<String>,
}

impl AcmeFlags {
    /// Writes the ACME flags that the user gave into the cluster's spec.
    pub(super) fn apply(&self, spec: &mut ClusterSpec) {
        if self.is_empty() {
            return;
        }
        let acme = spec.acme.get_or_insert_default();
        if let Some(AcmeSpec { server, off, .. }) = self.acme_server.clone() {
            (acme.server, acme.off) = (server, off);
        }
        if self.acme_dns.as_deref() == Some("") {
            acme.dns_secret.clear();
        }
        for (given, member) in [
            (&self.acme_email, &mut acme.email),
            (&self.acme_dns, &mut acme.dns),
            (&self.acme_dns_secret, &mut acme.dns_secret),
            (&self.acme_eab_kid, &mut acme.eab_kid),
            (&self.acme_eab_secret, &mut acme.eab_secret),
        ] {
            if let Some(given) = given {
                member.clone_from(given);
            }
        }
    }

    /// Whether no ACME flag was given.
    pub(super) const fn is_empty(&self) -> bool {
        self.acme_server.is_none()
            && self.acme_email.is_none()
            && self.acme_dns.is_none()
            && self.acme_dns_secret.is_none()
            && self.acme_eab_kid.is_none()
            && self.acme_eab_secret.is_none()
    }
}

/// Parses the value of `--acme-server`.
fn acme_server(text: &str) -> Result<AcmeSpec, String> {
    let server = match text {
        "letsencrypt" | "off" => "",
        "staging" => AcmeSpec::STAGING,
        url => url,
    };
    let acme = AcmeSpec { server: server.to_owned(), off: text == "off", ..AcmeSpec::default() };
    let words = "or use letsencrypt, staging or off";
    acme.check().map_err(|(_, reason)| format!("{reason}; {words}"))?;
    Ok(acme)
}

/// Parses an email address, which may be empty.
fn acme_email(text: &str) -> Result<String, String> {
    let acme = AcmeSpec { email: text.to_owned(), ..AcmeSpec::default() };
    acme.check().map_err(|(_, reason)| reason)?;
    Ok(acme.email)
}

/// Parses the value of `--acme-dns`, which may be empty.
fn acme_dns(text: &str) -> Result<String, String> {
    let acme = AcmeSpec { dns: text.to_owned(), ..AcmeSpec::default() };
    acme.check().map_err(|(_, reason)| reason)?;
    Ok(acme.dns)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acme_server_is_a_url_or_a_keyword() {
        let mut spec = ClusterSpec::default();
        let mut set = |server: &str| {
            let acme_server = Some(acme_server(server).unwrap());
            AcmeFlags { acme_server, ..AcmeFlags::default() }.apply(&mut spec);
            let acme = spec.acme.clone().unwrap();
            (acme.directory().to_owned(), acme.off)
        };
        let own = "https://ca.internal/acme/directory";
        assert_eq!(set(own), (own.to_owned(), false));
        assert_eq!(set("off"), (AcmeSpec::LETS_ENCRYPT.to_owned(), true));
        assert_eq!(set("staging"), (AcmeSpec::STAGING.to_owned(), false));
        assert_eq!(set("letsencrypt"), (AcmeSpec::LETS_ENCRYPT.to_owned(), false));
        assert!(acme_server("ca.internal").unwrap_err().contains("letsencrypt, staging or off"));
        assert!(acme_email("me").is_err());
    }

    #[test]
    fn clearing_the_dns_provider_clears_its_secret() {
        let mut spec = ClusterSpec::default();
        let text = |text: &str| Some(text.to_owned());
        let flags = AcmeFlags {
            acme_dns: text("ns1.a.test"),
            acme_dns_secret: text("key"),
            ..AcmeFlags::default()
        };
        flags.apply(&mut spec);
        let is = |spec: &ClusterSpec, dns: &str, secret: &str| {
            let acme = spec.acme.clone().unwrap();
            assert_eq!((acme.dns.as_str(), acme.dns_secret.as_str()), (dns, secret));
        };
        is(&spec, "ns1.a.test", "key");
        AcmeFlags { acme_dns: text(""), ..AcmeFlags::default() }.apply(&mut spec);
        is(&spec, "", "");
        assert!(acme_dns("no server").is_err());
    }
}
