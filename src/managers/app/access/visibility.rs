//! The objects that a caller may see in cluster-wide reports, such as the status, events, routes and resource usage.

use swarm_domain::access::{Account, NO_LABELS, Permission};
use swarm_domain::{Labels, ServiceId};
use swarm_state::{SecretOrConfigConsumer, State};

use crate::{Caller, Error};

impl Caller {
    /// Whether the caller may see the objects of all stacks.
    pub fn sees_everything(&self) -> bool {
        self.sees(NO_LABELS)
    }

    pub fn has_permission(&self, permission: Permission) -> bool {
        self.authorize(permission).is_ok()
    }

    pub fn sees(&self, labels: &Labels) -> bool {
        match self {
            Self::Anonymous => false,
            Self::Root => true,
            Self::Account(account) => account.may(Permission::Read, Some(labels), None).is_ok(),
        }
    }

    pub fn sees_service(&self, state: &State, service: ServiceId) -> bool {
        self.sees(state.labels_of_service(service))
    }

    /// Whether the caller may see the service with this name. An unknown name is treated like a service outside any
    /// stack.
    pub fn sees_service_named(&self, state: &State, name: &str) -> bool {
        self.sees(state.service_named(name).map_or(NO_LABELS, |it| state.labels_of_service(it.id)))
    }

    /// Whether the caller may deploy a stack, and so see the values in the specs of all its services.
    pub fn deploys_stack(&self, stack: &str) -> bool {
        match self {
            Self::Anonymous => false,
            Self::Root => true,
            Self::Account(account) => account.deploys_stack(stack),
        }
    }

    pub fn sees_volume(&self, state: &State, volume: &str) -> bool {
        match self {
            Self::Anonymous => false,
            Self::Root => true,
            Self::Account(account) => state.is_volume_visible(account, volume),
        }
    }

    /// Whether the caller may learn that this consumer uses a secret or config.
    pub fn sees_consumer(&self, state: &State, consumer: &SecretOrConfigConsumer) -> bool {
        match consumer {
            SecretOrConfigConsumer::Containers(service)
            | SecretOrConfigConsumer::Backups { service, .. }
            | SecretOrConfigConsumer::ErrorPage(service)
            | SecretOrConfigConsumer::PreviousVersion(service) => {
                self.sees_service_named(state, service)
            }
            SecretOrConfigConsumer::GitSource(stack)
            | SecretOrConfigConsumer::StackHistory(stack) => {
                let in_stack = |account: &Account| {
                    account.may_in_stack(Permission::Read, stack).map_err(|it| it.to_string())
                };
                self.authorize_account(in_stack).is_ok()
            }
            SecretOrConfigConsumer::ClusterVolume(name) => {
                state.cluster_volume_named(name).is_some_and(|it| self.sees(&it.spec.labels))
            }
            SecretOrConfigConsumer::DefaultErrorPage
            | SecretOrConfigConsumer::Certificate(_)
            | SecretOrConfigConsumer::RedundantCertificate(_)
            | SecretOrConfigConsumer::AcmeDns
            | SecretOrConfigConsumer::AcmeBinding
            | SecretOrConfigConsumer::AcmeAccount => self.sees_everything(),
        }
    }

    /// Checks that the caller may see a service that a request names.
    pub fn authorize_read(&self, state: &State, service: ServiceId) -> Result<(), Error> {
        self.authorize_account(|account| {
            let labels = state.labels_of_service(service);
            account.may(Permission::Read, Some(labels), None).map_err(|denied| denied.to_string())
        })
    }
}
