//! The labels in which deployments keep their bookkeeping on the objects of a stack.

/// The service label that stores the stack file's replica count at the last deployment. A replica count that was set by
/// other means, such as `swarm service scale`, is kept until the count in the file changes.
pub const LABEL_FILE_REPLICAS: &str = "com.docker.stack.replicas";
/// The service label that holds the sequence number of the stack deployment that last changed the service.
pub const LABEL_LAST_DEPLOY: &str = "com.docker.stack.deploy";
/// The service label that holds the sequence number of the stack deployment that created the service.
pub const LABEL_FIRST_DEPLOY: &str = "com.docker.stack.since";
/// The label that marks a service as a deployment hook: a job that runs when its stack is installed or upgraded, like a
/// Helm hook. The label's value is the event for which the hook last ran, `install` or `upgrade`.
pub const LABEL_HOOK: &str = "com.docker.stack.hook";
/// The service label that stores the autoscaling policy that the stack file specified at the last deployment.
pub const LABEL_AUTOSCALE: &str = "com.docker.stack.autoscale";
/// The service label that stores the autoscaling policy from before a stack deployment changed it, for use in a rollback.
/// An empty value means that there was no policy.
pub const LABEL_PREVIOUS_AUTOSCALE: &str = "com.docker.stack.autoscale-before";
/// The service label that holds the condition of each entry of `depends_on`, such as `shop_db=service_healthy`, so that
/// a rollback, which has no files, waits as a deployment does.
pub const LABEL_DEPENDENCY_CONDITIONS: &str = "com.docker.stack.depends-on-conditions";
/// The label on a secret or config that a deployment has created because the content changed, such as `app_page-2`. It
/// holds the name of the original object, such as `app_page`.
pub const LABEL_VERSION_OF: &str = "com.docker.stack.version-of";

/// The service labels that do not count when two specs of a service are compared.
pub const BOOKKEEPING_LABELS: [&str; 6] = [
    LABEL_FILE_REPLICAS,
    LABEL_LAST_DEPLOY,
    LABEL_FIRST_DEPLOY,
    LABEL_HOOK,
    LABEL_AUTOSCALE,
    LABEL_PREVIOUS_AUTOSCALE,
];
