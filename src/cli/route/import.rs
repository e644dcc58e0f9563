//! `swarm route import`: certificates that a Traefik has ordered.

use std::collections::BTreeSet;

use anyhow::{Context, bail};
use clap::Args;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cli::os;
use crate::cli::shell::Shell;
use crate::client::ApiPath;
use crate::client::reply;
use crate::domain::certificate::{BY_ACME, CERTIFICATE, check_pem};
use crate::domain::{Timestamp, base64};
use crate::manifest::text_of_any_size;

/// The largest file that is read, in bytes.
const FILE_MAX: usize = 64 << 20;
/// The most characters of a host in a secret's name, whose limit is 64.
const HOST_MAX: usize = 43;

/// `swarm route import`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm route import acme.json
  docker exec traefik cat /letsencrypt/acme.json | swarm route import -

Import before Traefik stops, and https goes on without a gap. The swarm renews the certificates from
then on; `swarm secret ls --filter label=swarm.certificate` lists them.")]
pub(crate) struct RouteImport {
    /// The file in which Traefik keeps its certificates; - for standard input
    #[arg(value_name = "acme.json|-")]
    file: String,
}

/// What Traefik keeps for each of its resolvers.
#[derive(Debug, Deserialize)]
struct TraefikResolver {
    #[serde(rename = "Certificates")]
    certificates: Option<Vec<TraefikCertificate>>,
}

/// A certificate in Traefik's file; the texts are PEM in base 64.
#[derive(Debug, Deserialize)]
struct TraefikCertificate {
    #[serde(alias = "Certificate")]
    certificate: String,
    #[serde(alias = "Key")]
    key: String,
}

/// A certificate as it is taken over.
#[derive(Debug, PartialEq, Eq)]
struct ImportedCertificate {
    /// The name of its secret, the same at each import.
    secret: String,
    hosts: String,
    until: Timestamp,
    pem: Vec<u8>,
}

impl RouteImport {
    /// Makes each certificate of the file a secret that the front doors use.
    pub(crate) async fn run(self, shell: &mut Shell) -> anyhow::Result<()> {
        let file = &self.file;
        let bytes =
            os::read_input(file, FILE_MAX).with_context(|| format!("cannot read {file}"))?;
        let found = read(&bytes).with_context(|| format!("{file} cannot be imported"))?;
        let secrets: Vec<reply::ApiPayload> = shell.client.get(&ApiPath::new(["secrets"])).await?;
        let known: BTreeSet<_> = secrets.into_iter().map(|secret| secret.spec.name).collect();
        let now = os::now();
        for certificate in found {
            let ImportedCertificate { secret, hosts, until, pem } = certificate;
            let day = until.brief().chars().take(10).collect::<String>();
            if until <= now {
                shell.out.note(format_args!("{hosts}: left out, it ended on {day}"))?;
                continue;
            }
            if known.contains(&secret) {
                shell.out.note(format_args!("{hosts}: imported before"))?;
                continue;
            }
            let body = json!({
                "Name": secret,
                "Labels": { CERTIFICATE: BY_ACME },
                "Data": base64::encode(&pem),
            });
            let route = ApiPath::new(["secrets", "create"]);
            let created = shell.client.post_for::<_, reply::Created>(&route, &body, None).await;
            created.with_context(|| format!("the certificate for {hosts}"))?;
            shell.out.line(format_args!("{hosts}: until {day}"))?;
        }
        Ok(())
    }
}

/// The certificates in Traefik's file.
fn read(file: &[u8]) -> anyhow::Result<Vec<ImportedCertificate>> {
    let about = "it is not the acme.json of a Traefik";
    let text = text_of_any_size(file).map_err(anyhow::Error::msg).context(about)?;
    let value: Value = serde_json::from_str(&text).context(about)?;
    let Value::Object(members) = value else { bail!("{about}: an object is expected") };
    // Traefik 1 knew one resolver only, and kept its members at the top.
    let resolvers = match members.contains_key("Certificates") {
        true => vec![("acme".to_owned(), Value::Object(members))],
        false => members.into_iter().collect(),
    };
    let mut found = Vec::new();
    for (name, resolver) in resolvers {
        let resolver: TraefikResolver =
            serde_json::from_value(resolver).with_context(|| format!("{about}: member {name}"))?;
        for (index, kept) in resolver.certificates.into_iter().flatten().enumerate() {
            let place = || format!("{name}.Certificates[{index}]");
            found.push(take(&kept).map_err(anyhow::Error::msg).with_context(place)?);
        }
    }
    if found.is_empty() {
        bail!("there is no certificate in it");
    }
    Ok(found)
}

fn take(kept: &TraefikCertificate) -> Result<ImportedCertificate, String> {
    let mut pem =
        base64::decode(&kept.certificate).map_err(|error| format!("certificate: {error}"))?;
    pem.push(b'\n');
    pem.extend(base64::decode(&kept.key).map_err(|error| format!("key: {error}"))?);
    let (names, until) = check_pem(&pem)?;
    let first = names.first().map(|name| name.replace('*', "wildcard")).unwrap_or_default();
    let host: String = first.replace(':', "-").chars().take(HOST_MAX).collect();
    let day: String = until.brief().chars().take(10).filter(|it| *it != '-').collect();
    let secret = format!("certificate-{host}-{day}");
    Ok(ImportedCertificate { secret, hosts: names.join(", "), until, pem })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEM: &str = include_str!("../../transport/tests/webhook.pem");

    #[test]
    fn a_traefiks_certificates_are_found() {
        let (chain, key) = PEM.split_at(PEM.find("-----BEGIN PRIVATE KEY").unwrap());
        let kept = json!({
            "domain": { "main": "127.0.0.1" },
            "certificate": base64::encode(chain.as_bytes()),
            "key": base64::encode(key.as_bytes()),
            "Store": "default",
        });
        let file = json!({
            "letsencrypt": { "Account": { "Email": "" }, "Certificates": [kept] },
            "unused": { "Account": null, "Certificates": null },
        });
        let found = read(file.to_string().as_bytes()).unwrap();
        let units = format!("\u{feff}{file}\r\n").encode_utf16().collect::<Vec<_>>();
        let saved: Vec<u8> = units.into_iter().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read(&saved).unwrap(), found, "as PowerShell saves what a command prints");
        let [only] = &found[..] else { panic!("{found:?}") };
        assert_eq!(only.hosts, "127.0.0.1");
        assert!(only.secret.starts_with("certificate-127.0.0.1-2"), "{}", only.secret);
        assert_eq!(check_pem(&only.pem).unwrap().1, only.until);
    }

    #[test]
    fn wrong_files_are_told_from_empty_ones() {
        let refused = |text: &str| format!("{:#}", read(text.as_bytes()).unwrap_err());
        for text in ["", "[]", "-----BEGIN", r#"{"http": {"routers": {}}, "x": 1}"#] {
            assert!(refused(text).contains("not the acme.json of a Traefik"), "{text}");
        }
        assert!(refused(r#"{"le": {"Certificates": null}}"#).contains("no certificate in it"));
        let damaged = r#"{"le": {"Certificates": [{"certificate": "AAAA", "key": "AAAA"}]}}"#;
        assert!(refused(damaged).starts_with("le.Certificates[0]: there is no private key"));
    }
}
