//! Finds the users of a secret or config, through any reference in a spec, a label or the cluster's settings.
//!
//! `apply` only enforces references by ID, which managers of all releases must evaluate alike. The application layer
//! checks the other references with this module.

use std::fmt;

use super::State;
use crate::domain::certificate::{
    ACME_SERVER, AcmeSecretKind, ProxyCertificateInfo, StoredAcmeRecordKind,
};
use crate::domain::secret::reference::SecretOrConfigReference;
use crate::domain::{Config, Secret, Timestamp};

/// A consumer of a secret or config, such as a service's containers or backups, which would stop working if it were
/// removed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SecretOrConfigConsumer {
    /// The containers of the named service use the secret or config.
    Containers(String),
    /// The scheduled backups of a volume use the secret.
    Backups {
        /// The service that mounts the volume.
        service: String,
        /// The name of the volume whose scheduled backups use the secret.
        volume: String,
    },
    /// The routes of the named service, which use the config as their error page.
    ErrorPage(String),
    /// All routes, which use the config as their default error page.
    DefaultErrorPage,
    /// The secret holds the only valid TLS certificate for this host name of a route.
    Certificate(String),
    /// The secret is used for the DNS-01 challenges of ACME certificate orders.
    AcmeDns,
    /// The secret is used for the external account binding (EAB) at the ACME certificate authority.
    AcmeBinding,
    /// The secret is used for the cluster's account at the ACME certificate authority.
    AcmeAccount,
    /// A recorded deployment of the named stack uses the secret or config, so a rollback may need it.
    StackHistory(String),
}

impl SecretOrConfigConsumer {
    /// Whether this consumer of a secret can switch to another secret without being reconfigured.
    #[must_use]
    pub const fn takes_any_replacement(&self) -> bool {
        matches!(self, Self::Certificate(_))
    }
}

/// Describes the consumer of a secret or config, and how to remove its reference.
impl fmt::Display for SecretOrConfigConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Containers(service) => write!(f, "service {service} (`swarm service update`)"),
            Self::Backups { service, volume } => write!(
                f,
                "the backups of volume {volume} of service {service} (label swarm.backup.credentials)"
            ),
            Self::ErrorPage(service) => {
                write!(f, "the error page of service {service} (label swarm.route.page)")
            }
            Self::DefaultErrorPage => {
                f.write_str("the default error page of routes (`swarm update --front-page`)")
            }
            Self::Certificate(host) => {
                write!(f, "the route for {host} (it has no other valid certificate)")
            }
            Self::AcmeDns => {
                f.write_str("ACME certificate orders (`swarm update --acme-dns-secret`)")
            }
            Self::AcmeBinding => {
                f.write_str("ACME certificate orders (`swarm update --acme-eab-secret`)")
            }
            Self::StackHistory(stack) => {
                write!(f, "the history of stack {stack} (`swarm stack rollback --to`)")
            }
            Self::AcmeAccount => {
                f.write_str("the renewal of certificates (it holds the ACME account)")
            }
        }
    }
}

impl State {
    /// Returns everything that currently depends on a secret, such as services, backups and routes.
    #[must_use]
    pub fn users_of_secret(&self, secret: &Secret, now: Timestamp) -> Vec<SecretOrConfigConsumer> {
        let is_named = |name: &str| self.secrets_named(name).is_some_and(|it| it.id == secret.id);
        let mut users = self.service_users(|service, reference| match reference {
            SecretOrConfigReference::ContainerSecret(id) => {
                (id == secret.id).then(|| SecretOrConfigConsumer::Containers(service.to_owned()))
            }
            SecretOrConfigReference::BackupCredentials { volume, secret } => is_named(&secret)
                .then(|| SecretOrConfigConsumer::Backups { service: service.to_owned(), volume }),
            SecretOrConfigReference::ContainerConfig(_) | SecretOrConfigReference::ErrorPage(_) => {
                None
            }
        });
        let acme = self.cluster.as_ref().and_then(|it| it.spec.acme.clone()).unwrap_or_default();
        users.extend(acme.secrets().filter(|(name, _)| is_named(name)).map(
            |(_, kind)| match kind {
                AcmeSecretKind::UpdateKey | AcmeSecretKind::Variables => {
                    SecretOrConfigConsumer::AcmeDns
                }
                AcmeSecretKind::AccountKey => SecretOrConfigConsumer::AcmeBinding,
            },
        ));
        let is_account = StoredAcmeRecordKind::of(secret) == Some(StoredAcmeRecordKind::Account)
            && secret.spec.labels.get(ACME_SERVER).is_some_and(|it| it == acme.directory());
        users.extend((is_account && !acme.off).then_some(SecretOrConfigConsumer::AcmeAccount));
        users.extend(
            self.hosts_depending_on(secret, now)
                .into_iter()
                .map(SecretOrConfigConsumer::Certificate),
        );
        users.sort();
        users.dedup();
        users
    }

    /// Returns everything that currently depends on a config, such as services and error pages.
    #[must_use]
    pub fn users_of_config(&self, config: &Config) -> Vec<SecretOrConfigConsumer> {
        let is_first_of = |names: &[String]| {
            let first = names.iter().find_map(|name| self.configs_named(name));
            first.is_some_and(|it| it.id == config.id)
        };
        let mut users =
            self.service_users(|service, reference| match reference {
                SecretOrConfigReference::ContainerConfig(id) => (id == config.id)
                    .then(|| SecretOrConfigConsumer::Containers(service.to_owned())),
                SecretOrConfigReference::ErrorPage(names) => is_first_of(&names)
                    .then(|| SecretOrConfigConsumer::ErrorPage(service.to_owned())),
                SecretOrConfigReference::ContainerSecret(_)
                | SecretOrConfigReference::BackupCredentials { .. } => None,
            });
        let front = self.cluster.as_ref().and_then(|it| it.spec.front.as_ref());
        let is_default = front.is_some_and(|it| is_first_of(std::slice::from_ref(&it.page)));
        users.extend(is_default.then_some(SecretOrConfigConsumer::DefaultErrorPage));
        users.sort();
        users.dedup();
        users
    }

    /// The consumers of a secret or config among the current service specs. Services that are being removed are ignored,
    /// so that a stack can be removed in one step.
    fn service_users(
        &self,
        user: impl Fn(&str, SecretOrConfigReference) -> Option<SecretOrConfigConsumer>,
    ) -> Vec<SecretOrConfigConsumer> {
        let mut users = Vec::new();
        for service in self.services.values().filter(|service| !service.removing) {
            // A one-off task keeps its files, and is never created again.
            let spec = self.current_spec(service).filter(|it| !it.is_one_off());
            let Some(spec) = spec else { continue };
            users.extend(spec.payload_references().filter_map(|it| user(&service.name, it)));
        }
        users
    }

    /// Returns the host names of routes for which a secret holds the only valid TLS certificate.
    fn hosts_depending_on(&self, secret: &Secret, now: Timestamp) -> Vec<String> {
        let valid =
            |secret: &Secret| ProxyCertificateInfo::of(secret).filter(|it| it.is_valid(now));
        let Some(own) = valid(secret) else { return Vec::new() };
        let others = self.secrets.values().filter(|it| it.id != secret.id);
        let others: Vec<_> = others.filter_map(|it| valid(it)).collect();
        let hosts = self.routes().routes.into_iter().flat_map(|route| route.names);
        hosts.filter(|host| own.covers(host) && !others.iter().any(|it| it.covers(host))).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::domain::certificate::CERTIFICATE;
    use crate::domain::secret::Sensitive;
    use crate::state::Precondition;
    use crate::state::fixtures::{commit, create, put, secret, service, small, version};

    #[test]
    fn a_certificate_is_in_use_while_a_route_has_no_other_valid_one() {
        let certificate = |number| {
            let mut secret = secret(number);
            secret.spec.labels.insert(CERTIFICATE.to_owned(), "own".to_owned());
            secret.data = Sensitive::new(include_bytes!("../domain/certificate/shop.pem"));
            secret
        };
        let site = ProxyCertificateInfo::of(&certificate(1)).unwrap();
        let host = site.names[0].clone();
        let mut state = small();
        commit(&mut state, vec![create(certificate(1))]).0.unwrap();
        assert_eq!(state.users_of_secret(&certificate(1), site.from), []);
        let spec = json!({"Name": "web1", "Labels": {"swarm.route": format!("https://{host}")}});
        let routed = version(1, 2, serde_json::from_value(spec).unwrap());
        commit(&mut state, vec![put(service(1, 2), Precondition::Any), create(routed)]).0.unwrap();
        let users = state.users_of_secret(&certificate(1), site.from);
        assert_eq!(users, [SecretOrConfigConsumer::Certificate(host)]);
        assert_eq!(state.users_of_secret(&certificate(1), site.until), [], "it has expired");
        commit(&mut state, vec![create(certificate(2))]).0.unwrap();
        assert_eq!(state.users_of_secret(&certificate(1), site.from), []);
    }
}
