//! `swarm route import`: imports the TLS certificates that Traefik obtained through ACME.

use std::collections::BTreeSet;

use anyhow::{Context, bail};
use clap::Args;
use serde::Deserialize;
use serde_json::{Value, json};
use swarm_client::engine_api::secrets_and_configs::SecretOrConfigKind;
use swarm_client::filters::FilterArgs;
use swarm_domain::Timestamp;
use swarm_domain::certificate::{BY_ACME, CERTIFICATE, check_pem};
use swarm_domain::text::base64;
use swarm_manifest::text_of_any_size;

use crate::command_context::CommandContext;
use crate::os;

/// The maximum size of the Traefik `acme.json` file that `swarm route import` reads, in bytes.
const MAX_FILE_BYTES: usize = 64 << 20;
/// The maximum number of hostname characters in the name of the secret that stores an imported certificate. A whole
/// secret name is limited to 64 characters.
const MAX_HOST_CHARS: usize = 43;

/// The arguments of `swarm route import`, which imports TLS certificates from Traefik's `acme.json`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm route import acme.json
  docker exec traefik cat /letsencrypt/acme.json | swarm route import -

Import before you stop Traefik to avoid HTTPS downtime. The swarm renews the certificates from
then on; `swarm secret ls --filter label=swarm.certificate` lists them.")]
pub(crate) struct RouteImportArgs {
    /// Traefik's certificate store, or "-" for standard input
    #[arg(value_name = "acme.json|-")]
    file: String,
}

/// The entry of one certificate resolver in Traefik's `acme.json`.
#[derive(Debug, Deserialize)]
struct TraefikResolver {
    #[serde(rename = "Certificates")]
    certificates: Option<Vec<TraefikCertificate>>,
}

/// A certificate in Traefik's `acme.json`. Both fields are base64-encoded PEM.
#[derive(Debug, Deserialize)]
struct TraefikCertificate {
    #[serde(alias = "Certificate")]
    certificate: String,
    #[serde(alias = "Key")]
    key: String,
}

/// A validated certificate that is ready to be stored as a secret.
#[derive(Debug, PartialEq, Eq)]
struct ImportedCertificate {
    /// The name of the certificate's secret. It is deterministic, so a repeated import is detected.
    secret: String,
    hosts: String,
    until: Timestamp,
    pem: Vec<u8>,
}

impl RouteImportArgs {
    /// Stores each certificate in Traefik's `acme.json` as a secret for the reverse proxy.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let file = &self.file;
        let bytes =
            os::read_input(file, MAX_FILE_BYTES).with_context(|| format!("cannot read {file}"))?;
        let found = parse_acme_json(&bytes).with_context(|| format!("cannot import {file}"))?;
        let secrets =
            ctx.client.list_payloads(SecretOrConfigKind::Secret, &FilterArgs::default()).await?;
        let known: BTreeSet<_> = secrets.into_iter().map(|secret| secret.spec.name).collect();
        let now = os::now();
        for certificate in found {
            let ImportedCertificate { secret, hosts, until, pem } = certificate;
            let day = until.brief().chars().take(10).collect::<String>();
            if until <= now {
                ctx.out.note(format_args!("{hosts}: skipped, the certificate expired on {day}"))?;
                continue;
            }
            if known.contains(&secret) {
                ctx.out.note(format_args!("{hosts}: already imported"))?;
                continue;
            }
            let body = json!({
                "Name": secret,
                "Labels": { CERTIFICATE: BY_ACME },
                "Data": base64::encode(&pem),
            });
            let created = ctx.client.create_payload(SecretOrConfigKind::Secret, &body).await;
            created.with_context(|| format!("cannot store the certificate for {hosts}"))?;
            ctx.out.line(format_args!("{hosts}: valid until {day}"))?;
        }
        Ok(())
    }
}

/// Parses the certificates in Traefik's `acme.json`.
fn parse_acme_json(file: &[u8]) -> anyhow::Result<Vec<ImportedCertificate>> {
    let about = "not a Traefik acme.json file";
    let text = text_of_any_size(file).map_err(anyhow::Error::msg).context(about)?;
    let value: Value = serde_json::from_str(&text).context(about)?;
    let Value::Object(members) = value else { bail!("{about}: expected a JSON object") };
    // Traefik 1 has a single resolver, whose fields are at the top level.
    let resolvers = match members.contains_key("Certificates") {
        true => vec![("acme".to_owned(), Value::Object(members))],
        false => members.into_iter().collect(),
    };
    let mut found = Vec::new();
    for (name, resolver) in resolvers {
        let resolver: TraefikResolver = serde_json::from_value(resolver)
            .with_context(|| format!("{about}: invalid resolver {name}"))?;
        for (index, kept) in resolver.certificates.into_iter().flatten().enumerate() {
            let position = || format!("{name}.Certificates[{index}]");
            found.push(
                convert_certificate(&kept).map_err(anyhow::Error::msg).with_context(position)?,
            );
        }
    }
    if found.is_empty() {
        bail!("the file contains no certificates");
    }
    Ok(found)
}

fn convert_certificate(kept: &TraefikCertificate) -> Result<ImportedCertificate, String> {
    let mut pem =
        base64::decode(&kept.certificate).map_err(|error| format!("certificate: {error}"))?;
    pem.push(b'\n');
    pem.extend(base64::decode(&kept.key).map_err(|error| format!("key: {error}"))?);
    let (names, until) = check_pem(&pem)?;
    let first = names.first().map(|name| name.replace('*', "wildcard")).unwrap_or_default();
    let host: String = first.replace(':', "-").chars().take(MAX_HOST_CHARS).collect();
    let day: String = until.brief().chars().take(10).filter(|it| *it != '-').collect();
    let secret = format!("certificate-{host}-{day}");
    Ok(ImportedCertificate { secret, hosts: names.join(", "), until, pem })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEM: &str = include_str!("../../../base/transport/tests/webhook.pem");

    #[test]
    fn certificates_are_parsed_from_acme_json() {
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
        let found = parse_acme_json(file.to_string().as_bytes()).unwrap();
        let units = format!("\u{feff}{file}\r\n").encode_utf16().collect::<Vec<_>>();
        let saved: Vec<u8> = units.into_iter().flat_map(u16::to_le_bytes).collect();
        assert_eq!(
            parse_acme_json(&saved).unwrap(),
            found,
            "as PowerShell saves what a command prints"
        );
        let [only] = &found[..] else { panic!("{found:?}") };
        assert_eq!(only.hosts, "127.0.0.1");
        assert!(only.secret.starts_with("certificate-127.0.0.1-2"), "{}", only.secret);
        assert_eq!(check_pem(&only.pem).unwrap().1, only.until);
    }

    #[test]
    fn invalid_and_empty_files_give_different_errors() {
        let refused = |text: &str| format!("{:#}", parse_acme_json(text.as_bytes()).unwrap_err());
        for text in ["", "[]", "-----BEGIN", r#"{"http": {"routers": {}}, "x": 1}"#] {
            assert!(refused(text).contains("not a Traefik acme.json file"), "{text}");
        }
        assert!(refused(r#"{"le": {"Certificates": null}}"#).contains("contains no certificates"));
        let damaged = r#"{"le": {"Certificates": [{"certificate": "AAAA", "key": "AAAA"}]}}"#;
        assert!(refused(damaged).starts_with("le.Certificates[0]: there is no private key"));
    }
}
