//! Runs the lifecycle hooks of a task (`domain/container/hook`).

use std::net::IpAddr;
use std::time::Duration;

use swarm_domain::container::hook::HookAction;
use swarm_domain::task::check_output::CheckFailure;
use swarm_env::Env;
use swarm_runtime::{Error, Runtime};

use super::probe::probe_once;

/// The part of a container's stop grace period that is reserved for stopping the container, however long its pre-stop
/// hooks take.
const RESERVED_STOP_TIME: Duration = Duration::from_secs(2);

/// The container in which a task's post-start or pre-stop hooks run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LifecycleHookContainer<'a> {
    pub(crate) id: &'a str,
    /// The task's IP address; `None` without a network.
    pub(crate) addr: Option<IpAddr>,
}

/// Runs lifecycle hooks in order until one fails, with `limit` as their total timeout. The inner `Result` says why a hook
/// failed.
pub(crate) async fn run(
    env: &Env,
    runtime: &dyn Runtime,
    container: LifecycleHookContainer<'_>,
    hooks: &[HookAction],
    limit: Duration,
) -> Result<Result<(), CheckFailure>, Error> {
    let begun = env.clock.instant();
    for hook in hooks {
        let left = limit.saturating_sub(env.clock.instant().since(begun));
        let done = match hook {
            HookAction::Command(command) => runtime.run_hook(container.id, command, left).await?,
            HookAction::Sleep(time) => {
                env.clock.sleep((*time).min(left)).await;
                Ok(())
            }
            HookAction::Request(probe) => match container.addr {
                Some(addr) => {
                    let asked = env.clock.timeout(left, probe_once(addr, probe)).await;
                    match asked {
                        Ok(response) => response.map_err(|error| error.to_string().into()),
                        Err(_) => Err(format!("no response within {left:?}").into()),
                    }
                }
                None => {
                    Err("the hook needs a network, but the task has none: use a command hook or \
                     attach the service to a network"
                        .to_owned()
                        .into())
                }
            },
        };
        if done.is_err() {
            return Ok(done);
        }
    }
    Ok(Ok(()))
}

/// Runs the pre-stop hooks, and returns what is left of the grace period. A failed hook does not prevent the stop.
pub(crate) async fn run_pre_stop(
    env: &Env,
    runtime: &dyn Runtime,
    container: LifecycleHookContainer<'_>,
    hooks: &[HookAction],
    grace: Duration,
) -> Duration {
    if hooks.is_empty() || grace.is_zero() {
        return grace;
    }
    let begun = env.clock.instant();
    let limit = grace.saturating_sub(RESERVED_STOP_TIME).max(grace / 2);
    // An unresponsive engine must not delay the stop.
    let most = limit + grace.saturating_sub(limit) / 2;
    match env.clock.timeout(most, run(env, runtime, container, hooks, limit)).await {
        Ok(Ok(Ok(()))) => {}
        Ok(Ok(Err(CheckFailure { reason, output }))) => {
            tracing::warn!(container.id, reason, output, "pre-stop hook failed")
        }
        Ok(Err(error)) => {
            tracing::warn!(container.id, %error, "cannot run the pre-stop hook")
        }
        Err(_) => tracing::warn!(container.id, "pre-stop hook timed out"),
    }
    grace.saturating_sub(env.clock.instant().since(begun))
}
