//! Deployment hooks: services that a deployment runs before or after the others, such as Helm's `pre-upgrade` Jobs.

/// The settings of a deployment hook (as in Helm or Argo CD): whether it runs on a stack's first deployment or on later
/// ones, in which phase, and in which order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeployHook {
    /// The hook's phase in the stack's first deployment; `None` if the hook does not run then.
    pub install: Option<DeployHookPhase>,
    /// The hook's phase in later deployments; `None` if the hook does not run then.
    pub upgrade: Option<DeployHookPhase>,
    /// The position among the hooks of one phase: lower weights run first.
    pub weight: i64,
    /// Whether the deployment hook is a Kubernetes Job or Pod, whose completion the stack deployment waits for. A hook of
    /// any other workload kind becomes an ordinary service, and being a hook only determines when that service is
    /// deployed.
    pub runs_to_completion: bool,
}

/// The point in a deployment at which a hook runs. The variants are in that order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeployHookPhase {
    /// The hook runs before any other service is created or updated.
    Pre,
    /// The hook runs as soon as the other services have been created or updated (Argo CD's `Sync`).
    Sync,
    /// The hook runs when the other services are ready, or after a limited wait for them.
    Post,
    /// The hook runs only when the other services are ready (Argo CD's `PostSync`).
    PostHealthy,
}
