//! Progress reporting for operations that take several requests.

use std::fmt::Arguments;
use std::io;
use std::time::Duration;

use futures::future::{BoxFuture, pending};

use super::Client;

/// Receives the output and progress of a long-running operation. An error from any method aborts the operation.
pub trait Observer: Send {
    /// Reports a change that the operation has made, such as creating a service, as one line of output.
    fn line(&mut self, what: Arguments<'_>) -> io::Result<()>;

    /// Reports a warning or other information.
    fn note(&mut self, text: Arguments<'_>) -> io::Result<()>;

    /// Reports the progress of the services that the operation is waiting for, as pairs of service name and status text.
    fn progress(&mut self, _services: &[(String, String)]) -> io::Result<()> {
        Ok(())
    }

    /// Reports that the operation has stopped waiting for services to converge.
    fn wait_finished(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// Reports the step that a build has reached, or `None` when the build has ended.
    fn build_step(&mut self, _step: Option<&str>) -> io::Result<()> {
        Ok(())
    }

    /// Reports how far a transfer has come. The observer decides how often it shows that.
    fn transfer(&mut self, _progress: ByteProgress<'_>) -> io::Result<()> {
        Ok(())
    }

    /// Reports that a transfer has ended, or is paused for other output.
    fn transfer_finished(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// Returns a future that completes when the caller cancels the wait for services, for example with Ctrl-C.
    fn interrupted(&self) -> BoxFuture<'static, ()> {
        Box::pin(pending())
    }
}

#[derive(Clone, Copy, Debug)]
pub struct ByteProgress<'a> {
    /// What is being done, such as `Uploading shop/web`.
    pub label: &'a str,
    pub done: u64,
    /// The size of the transfer, as far as it is known; it may grow.
    pub total: u64,
}

/// A client together with the observer that receives an operation's output.
#[expect(missing_debug_implementations, reason = "an observer has nothing to show")]
pub struct ClientWithOutputObserver<'a> {
    pub client: &'a Client,
    pub out: &'a mut dyn Observer,
}

/// After this time, a command says what a request or a step is waiting for.
pub const SLOW_STEP: Duration = Duration::from_secs(5);

/// Runs a step of a command, and calls `note` once if the step takes long, so that no command waits in silence.
pub async fn note_if_slow<T>(
    step: impl Future<Output = anyhow::Result<T>>,
    note: impl FnOnce() -> io::Result<()>,
) -> anyhow::Result<T> {
    let mut step = std::pin::pin!(step);
    if let Some(result) = crate::os::timeout(SLOW_STEP, &mut step).await {
        return result;
    }
    note()?;
    step.await
}

/// Returns the note for a request to create a service that takes long.
pub fn slow_creation_note(service: &str) -> String {
    format!(
        "Waiting for the managers to create {service}; the tasks of a removed service with that name must stop first..."
    )
}
