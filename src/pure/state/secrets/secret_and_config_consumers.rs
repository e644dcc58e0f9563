//! Finds the users of a secret or config, through any reference in a spec, a label or the cluster's settings.
//!
//! `apply` only enforces references by ID, which managers of all releases must evaluate alike. The application layer
//! checks the other references with this module.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use swarm_domain::certificate::{
    ACME_SERVER, AcmeSecretKind, CERTIFICATE, ProxyCertificateInfo, StoredAcmeRecordKind,
};
use swarm_domain::secret::reference::SecretOrConfigReference;
use swarm_domain::{Config, Secret, Timestamp};

use crate::{ObjectKey, State};

/// A consumer of a secret or config, such as a service's containers or backups, which would stop working if it were
/// removed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SecretOrConfigConsumer {
    /// The containers of the named service use the secret or config.
    Containers(String),
    /// The scheduled backups of a volume use the secret.
    Backups {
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
    /// The secret holds the credentials of the git repository that the named stack follows.
    GitSource(String),
    /// The CSI plugin of the named cluster volume gets the secret.
    ClusterVolume(String),
    /// The secret holds one of several valid TLS certificates for this host name of a route.
    RedundantCertificate(String),
    /// Only the previous version of the named service uses the secret or config, so a rollback needs it.
    PreviousVersion(String),
    /// A recorded deployment of the named stack uses the secret or config, so a rollback may need it.
    StackHistory(String),
}

impl SecretOrConfigConsumer {
    /// Whether this consumer of a secret can switch to another secret without being reconfigured.
    pub const fn takes_any_replacement(&self) -> bool {
        matches!(self, Self::Certificate(_))
    }

    /// Whether this consumer would stop working at once without the secret or config.
    pub const fn is_current(&self) -> bool {
        !matches!(
            self,
            Self::RedundantCertificate(_) | Self::PreviousVersion(_) | Self::StackHistory(_)
        )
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
                f.write_str("the default error page of routes (`swarm update --front-page CONFIG`)")
            }
            Self::Certificate(host) => {
                write!(f, "the route for {host} (it has no other valid certificate)")
            }
            Self::AcmeDns => {
                f.write_str("ACME certificate orders (`swarm update --acme-dns-secret SECRET`)")
            }
            Self::AcmeBinding => {
                f.write_str("ACME certificate orders (`swarm update --acme-eab-secret SECRET`)")
            }
            Self::GitSource(stack) => {
                write!(f, "the git repository of stack {stack} (`swarm stack unfollow {stack}`)")
            }
            Self::ClusterVolume(name) => {
                write!(
                    f,
                    "cluster volume {name} (`swarm volume rm {name}` deletes it with its data)"
                )
            }
            Self::RedundantCertificate(host) => {
                write!(f, "the route for {host} (it has another valid certificate)")
            }
            Self::PreviousVersion(service) => {
                write!(f, "the previous version of service {service} (a rollback needs it)")
            }
            Self::StackHistory(stack) => {
                write!(f, "the history of stack {stack} (a rollback may need it)")
            }
            Self::AcmeAccount => {
                f.write_str("the renewal of certificates (it holds the ACME account)")
            }
        }
    }
}

type SecretOrConfigUse = (ObjectKey, SecretOrConfigConsumer);

/// Returns the consumers that currently depend on one secret or config, sorted and without duplicates.
fn current_consumers(key: ObjectKey, uses: Vec<SecretOrConfigUse>) -> Vec<SecretOrConfigConsumer> {
    let own = uses.into_iter().filter(|(used, consumer)| *used == key && consumer.is_current());
    own.map(|(_, consumer)| consumer).collect::<BTreeSet<_>>().into_iter().collect()
}

impl State {
    /// Returns everything that currently depends on a secret, such as services, backups and routes.
    pub fn users_of_secret(&self, secret: &Secret, now: Timestamp) -> Vec<SecretOrConfigConsumer> {
        let mut uses = self.uses_by_services();
        uses.extend(self.uses_by_settings());
        if secret.spec.labels.contains_key(CERTIFICATE) {
            uses.extend(self.uses_by_routes(now));
        }
        current_consumers(ObjectKey::Secret(secret.id), uses)
    }

    /// Returns everything that currently depends on a config, such as services and error pages.
    pub fn users_of_config(&self, config: &Config) -> Vec<SecretOrConfigConsumer> {
        let mut uses = self.uses_by_services();
        uses.extend(self.uses_by_settings());
        current_consumers(ObjectKey::Config(config.id), uses)
    }

    /// Returns the consumers of all secrets and configs, including those that only a rollback would have.
    pub fn secret_or_config_consumers(
        &self,
        now: Timestamp,
    ) -> BTreeMap<ObjectKey, BTreeSet<SecretOrConfigConsumer>> {
        let all = [
            self.uses_by_services(),
            self.uses_by_settings(),
            self.uses_by_routes(now),
            self.uses_by_previous_versions(),
            self.uses_by_histories(),
        ];
        let mut consumers: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (key, consumer) in all.into_iter().flatten() {
            consumers.entry(key).or_default().insert(consumer);
        }
        consumers
    }

    /// Returns the key of the secret or config that a reference in a spec means; `None` if no object has that name.
    pub(crate) fn referenced_secret_or_config(
        &self,
        reference: &SecretOrConfigReference,
    ) -> Option<ObjectKey> {
        match reference {
            SecretOrConfigReference::ContainerSecret(id) => Some(ObjectKey::Secret(*id)),
            SecretOrConfigReference::ContainerConfig(id) => Some(ObjectKey::Config(*id)),
            SecretOrConfigReference::BackupCredentials { secret, .. } => self.secret_key(secret),
            SecretOrConfigReference::ErrorPage(names) => {
                names.iter().find_map(|name| self.config_key(name))
            }
        }
    }

    fn secret_key(&self, name: &str) -> Option<ObjectKey> {
        self.secrets_named(name).map(|it| ObjectKey::Secret(it.id))
    }

    fn config_key(&self, name: &str) -> Option<ObjectKey> {
        self.configs_named(name).map(|it| ObjectKey::Config(it.id))
    }

    /// Returns the uses of secrets and configs in the current service specs. Services that are being removed are ignored,
    /// so that a stack can be removed in one step.
    fn uses_by_services(&self) -> Vec<SecretOrConfigUse> {
        let mut uses = Vec::new();
        for service in self.services.values().filter(|service| !service.removing) {
            // A one-off task keeps its files, and is never created again.
            let spec = self.current_spec(service).filter(|it| !it.is_one_off());
            let Some(spec) = spec else { continue };
            uses.extend(spec.secret_and_config_references().filter_map(|reference| {
                let (key, service) =
                    (self.referenced_secret_or_config(&reference)?, service.name.clone());
                let consumer = match reference {
                    SecretOrConfigReference::ContainerSecret(_)
                    | SecretOrConfigReference::ContainerConfig(_) => {
                        SecretOrConfigConsumer::Containers(service)
                    }
                    SecretOrConfigReference::BackupCredentials { volume, .. } => {
                        SecretOrConfigConsumer::Backups { service, volume }
                    }
                    SecretOrConfigReference::ErrorPage(_) => {
                        SecretOrConfigConsumer::ErrorPage(service)
                    }
                };
                Some((key, consumer))
            }));
        }
        uses
    }

    /// Returns the uses of secrets and configs that the previous version of a service has, and its current one has not.
    fn uses_by_previous_versions(&self) -> Vec<SecretOrConfigUse> {
        let mut uses = Vec::new();
        for service in self.user_services() {
            let previous = service.previous.and_then(|number| self.spec(service.id, number));
            let before = self.named_secrets_and_configs(previous.into_iter().map(|it| &*it.spec));
            let current = self
                .named_secrets_and_configs(self.current_spec(service).into_iter().map(|it| &**it));
            let consumer = || SecretOrConfigConsumer::PreviousVersion(service.name.clone());
            uses.extend(before.difference(&current).map(|key| (*key, consumer())));
        }
        uses
    }

    /// Returns the uses of secrets and configs by the cluster's settings, git sources and cluster volumes.
    fn uses_by_settings(&self) -> Vec<SecretOrConfigUse> {
        let mut uses = Vec::new();
        let acme = self.cluster.as_ref().and_then(|it| it.spec.acme.clone()).unwrap_or_default();
        for (name, kind) in acme.secrets() {
            let consumer = match kind {
                AcmeSecretKind::UpdateKey | AcmeSecretKind::Variables => {
                    SecretOrConfigConsumer::AcmeDns
                }
                AcmeSecretKind::AccountKey => SecretOrConfigConsumer::AcmeBinding,
            };
            uses.extend(self.secret_key(name).map(|key| (key, consumer)));
        }
        let accounts = self.secrets.values().filter(|secret| {
            !acme.off
                && StoredAcmeRecordKind::of(secret) == Some(StoredAcmeRecordKind::Account)
                && secret.spec.labels.get(ACME_SERVER).is_some_and(|it| it == acme.directory())
        });
        uses.extend(
            accounts.map(|it| (ObjectKey::Secret(it.id), SecretOrConfigConsumer::AcmeAccount)),
        );
        let front = self.cluster.as_ref().and_then(|it| it.spec.front.as_ref());
        let page = front.and_then(|it| self.config_key(&it.page));
        uses.extend(page.map(|key| (key, SecretOrConfigConsumer::DefaultErrorPage)));
        uses.extend(self.git_sources.values().filter_map(|source| {
            let key = self.secret_key(source.spec.credentials.as_deref()?)?;
            Some((key, SecretOrConfigConsumer::GitSource(source.stack.clone())))
        }));
        for spec in self.cluster_volumes.values().map(|it| &it.spec) {
            let keys = spec.options.secrets.iter().filter_map(|it| self.secret_key(&it.secret));
            uses.extend(
                keys.map(|key| (key, SecretOrConfigConsumer::ClusterVolume(spec.name.clone()))),
            );
        }
        uses
    }

    /// Returns the uses of the secrets that hold a valid TLS certificate for a host name of a route.
    fn uses_by_routes(&self, now: Timestamp) -> Vec<SecretOrConfigUse> {
        let all = self.secrets.values().filter_map(|it| ProxyCertificateInfo::of(it));
        let valid: Vec<_> = all.filter(|it| it.is_valid(now)).collect();
        if valid.is_empty() {
            return Vec::new();
        }
        let mut uses = Vec::new();
        for host in self.routes().routes.into_iter().flat_map(|route| route.names) {
            let covering: Vec<_> = valid.iter().filter(|it| it.covers(&host)).collect();
            let consumer = match covering.len() {
                1 => SecretOrConfigConsumer::Certificate(host),
                _ => SecretOrConfigConsumer::RedundantCertificate(host),
            };
            uses.extend(covering.iter().map(|it| (ObjectKey::Secret(it.secret), consumer.clone())));
        }
        uses
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_domain::certificate::CERTIFICATE;
    use swarm_domain::secret::Sensitive;

    use super::*;
    use crate::Precondition;
    use crate::fixtures::{commit, create, put, secret, service, small, version};

    #[test]
    fn a_certificate_is_in_use_while_a_route_has_no_other_valid_one() {
        let certificate = |number| {
            let mut secret = secret(number);
            secret.spec.labels.insert(CERTIFICATE.to_owned(), "own".to_owned());
            secret.data = Sensitive::new(include_bytes!("../../domain/certificate/shop.pem"));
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
        let all = state.secret_or_config_consumers(site.from);
        let redundant = SecretOrConfigConsumer::RedundantCertificate(site.names[0].clone());
        assert_eq!(all[&ObjectKey::Secret(certificate(1).id)], [redundant].into());
    }
}
