//! Tells users what a task is waiting for when creating or starting its container takes long.

use std::time::Duration;

use futures::future::join_all;
use swarm_domain::container::MountKind;
use swarm_runtime::{ContainerCreationInput, spec};

use super::{TaskRunner, TaskRunnerContext};

/// The time after which the status of a task names what it is waiting for.
pub(super) const SLOW_THRESHOLD: Duration = Duration::from_secs(10);
/// The time in which a file system that works responds.
const PATH_TIMEOUT: Duration = Duration::from_secs(2);

impl TaskRunner {
    /// Awaits an operation on the task's container, and reports the cause if it takes longer than [`SLOW_THRESHOLD`].
    pub(super) async fn report_if_slow<T>(
        &mut self,
        plan: Option<&ContainerCreationInput>,
        operation: impl Future<Output = T>,
    ) -> T {
        let mut operation = std::pin::pin!(operation);
        let context = &self.context;
        let cause = tokio::select! {
            biased;
            done = &mut operation => return done,
            cause = async {
                context.env.clock.sleep(SLOW_THRESHOLD).await;
                cause_of_delay(context, plan).await
            } => cause,
        };
        self.report_error(cause).await;
        operation.await
    }
}

async fn cause_of_delay(
    context: &TaskRunnerContext,
    plan: Option<&ContainerCreationInput>,
) -> String {
    let seconds = SLOW_THRESHOLD.as_secs();
    let sources = plan.and_then(|it| spec::bind_sources(it).ok()).unwrap_or_default();
    let hangs = sources.into_iter().map(|source| async move {
        let path = source.path.clone();
        // The kernel may have a file's attributes in its cache, but asks the server for the free space.
        let asked = context.scope.blocking(move || nix::sys::statfs::statfs(path.as_str()));
        context.env.clock.timeout(PATH_TIMEOUT, asked).await.is_err().then_some(source.path)
    });
    if let Some(path) = join_all(hangs).await.into_iter().flatten().next() {
        return format!(
            "the host path {path} has not responded for {seconds} s: check its file server or disk"
        );
    }
    let engine = format!("the container engine has not responded for {seconds} s");
    // The engine itself mounts the volumes that have a driver or its options.
    let mut mounts =
        plan.iter().flat_map(|it| it.spec.task_template.containers()).flat_map(|it| &it.mounts);
    let shared = mounts.find(|mount| {
        let driver = mount.extra.get("VolumeOptions").and_then(|it| it.get("DriverConfig"));
        mount.kind == MountKind::Volume
            && driver.is_some_and(|it| {
                it.pointer("/Options/device").is_some()
                    || it["Name"].as_str().is_some_and(|it| !matches!(it, "" | "local"))
            })
    });
    match shared {
        Some(mount) => {
            format!("{engine}: check the file server or driver of the volume {}", mount.source)
        }
        None => engine,
    }
}
