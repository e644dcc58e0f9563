//! Delivers the messages and heartbeats of alerts, in the format that their address selects.

mod formats;
mod mail;
mod text;
mod webhook;

use std::time::Duration;

use swarm_domain::cluster::alert_address::{AlertAddress, AlertProtocol};
use swarm_domain::cluster::notification::AlertPayload;
use swarm_domain::text::printable::printable_line;
use swarm_env::Env;

use swarm_transport::TrustedRoots;

/// The timeout of a whole request, from the name lookup to the response.
const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(10);
/// Mail takes more round trips, and some servers delay their greeting.
const MAIL_TIMEOUT: Duration = Duration::from_secs(25);
const MAX_ERROR_CHARS: usize = 300;

/// Why a receiver has not accepted a message or a heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DeliveryError {
    /// The reason for users, without any part of the address.
    pub message: String,
    pub kind: DeliveryErrorKind,
    /// For how long the receiver wants no further request (`Retry-After`).
    pub retry_after: Option<Duration>,
}

/// What a failed delivery says about the next ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DeliveryErrorKind {
    /// The receiver works, but gets too many requests.
    Throttled,
    /// The receiver does not know the address.
    NotFound,
    /// Another message may be accepted.
    #[default]
    Other,
}

impl From<String> for DeliveryError {
    fn from(message: String) -> Self {
        Self { message, ..Self::default() }
    }
}

/// Like `attempt_delivery`, for a caller that does not retry.
pub async fn deliver_alert(env: &Env, address: &str, payload: &AlertPayload) -> Result<(), String> {
    attempt_delivery(env, address, payload).await.map_err(|error| error.message)
}

/// Makes one attempt to deliver a message or a heartbeat.
pub(crate) async fn attempt_delivery(
    env: &Env,
    address: &str,
    payload: &AlertPayload,
) -> Result<(), DeliveryError> {
    let address = AlertAddress::parse(address).map_err(str::to_owned)?;
    let limit = match address.protocol {
        AlertProtocol::Webhook(_) => WEBHOOK_TIMEOUT,
        AlertProtocol::Mail(_) => MAIL_TIMEOUT,
    };
    let sent = env.clock.timeout(limit, Box::pin(send(env, &address, payload))).await;
    let sent = sent.map_err(|_| format!("no response within {} s", limit.as_secs()))?;
    // In an alarm, backticks would make a server's text look like a command that the program advises.
    let shown = |error: &str| address.redact(error).replace(['\r', '\n'], " ").replace('`', "'");
    sent.map_err(|error| DeliveryError {
        message: printable_line(shown(&error.message).as_bytes(), MAX_ERROR_CHARS),
        ..error
    })
}

async fn send(
    env: &Env,
    address: &AlertAddress,
    payload: &AlertPayload,
) -> Result<(), DeliveryError> {
    match (address.protocol, payload) {
        (AlertProtocol::Webhook(format), _) => {
            let request =
                formats::request(address, format, payload).map_err(|it| it.to_string())?;
            webhook::send(env, request, format, TrustedRoots::SYSTEM).await
        }
        (AlertProtocol::Mail(encryption), AlertPayload::Message(message)) => {
            Ok(mail::send(env, address, encryption, message).await?)
        }
        (AlertProtocol::Mail(_), AlertPayload::Heartbeat) => {
            Err("a heartbeat cannot be sent by mail".to_owned().into())
        }
    }
}

#[cfg(test)]
mod tests;
