//! Relays an upgraded connection (exec, attach) between a client and an engine.

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::docker::exec_sessions::ExecStreamGuard;

const BUFFER_SIZE: usize = 32 << 10;

/// Relays an attach or exec stream in both directions, until the container's output has ended and the client has closed
/// its side. The outcome of an exec session is recorded before the client sees the end of the stream, because the client
/// requests the exit code next.
pub(crate) async fn relay(client: OnUpgrade, engine: OnUpgrade, exec: Option<ExecStreamGuard>) {
    let (client, engine) = match tokio::try_join!(client, engine) {
        Ok(both) => both,
        Err(error) => return tracing::debug!(%error, "a connection could not be upgraded"),
    };
    let (mut from_client, mut to_client) = tokio::io::split(TokioIo::new(client));
    let (mut from_engine, mut to_engine) = tokio::io::split(TokioIo::new(engine));
    let input = async {
        // A command need not read its input; its output must still be relayed.
        tokio::io::copy(&mut from_client, &mut to_engine).await.ok();
        to_engine.shutdown().await.ok();
        Ok(())
    };
    let output = async {
        let mut chunk = vec![0; BUFFER_SIZE];
        let delivered = loop {
            let length = from_engine.read(&mut chunk).await?;
            let written = async {
                to_client.write_all(&chunk[..length]).await?;
                to_client.flush().await
            };
            let written = written.await;
            if length == 0 || written.is_err() {
                break written;
            }
        };
        // A client that disconnects early is aware that it has not read everything, and may still query the exit code.
        if let Some(exec) = exec {
            exec.close();
        }
        delivered?;
        to_client.shutdown().await
    };
    if let Err(error) = tokio::try_join!(output, input) {
        tracing::debug!(%error, "an upgraded connection ended early");
    }
}
