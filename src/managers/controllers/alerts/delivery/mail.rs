//! Sends a message as plain-text mail over SMTP.
//!
//! The login is PLAIN or LOGIN, and `from` defaults to the user name. Mail does not use the daemon's HTTP proxy.

use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp::SMTP_PORT;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::extension::ClientId;
use lettre::{Address, AsyncSmtpTransport, AsyncTransport as _, Message, Tokio1Executor};
use swarm_domain::cluster::alert_address::{AlertAddress, MailEncryption};
use swarm_domain::cluster::notification::Notification;
use swarm_domain::text::hex;
use swarm_env::Env;

use super::text::{body, title};

const MAX_BODY_BYTES: usize = 64 << 10;

type Transport = AsyncSmtpTransport<Tokio1Executor>;

pub(super) async fn send(
    env: &Env,
    address: &AlertAddress,
    encryption: MailEncryption,
    message: &Notification,
) -> Result<(), String> {
    let sender: Address =
        address.sender().parse().map_err(|error| format!("the sender: {error}"))?;
    let server = match encryption {
        MailEncryption::Tls => Transport::relay(address.host()),
        MailEncryption::StartTls => Transport::starttls_relay(address.host()),
        MailEncryption::Off => Ok(Transport::builder_dangerous(address.host()).port(SMTP_PORT)),
    };
    // Some relays refuse a client that calls itself 127.0.0.1.
    let mut server = server
        .map_err(|error| error.to_string())?
        .hello_name(ClientId::Domain(sender.domain().to_owned()));
    if let Some(port) = address.uri.port_u16() {
        server = server.port(port);
    }
    if let Some((user, password)) =
        address.login.clone().filter(|_| encryption != MailEncryption::Off)
    {
        server = server.credentials(Credentials::new(user, password));
    }
    let mail = compose(env, sender, address, message)?;
    let sent = server.build::<Tokio1Executor>().send(mail).await;
    sent.map(|_| ()).map_err(|error| format!("SMTP: {error}"))
}

fn compose(
    env: &Env,
    sender: Address,
    address: &AlertAddress,
    message: &Notification,
) -> Result<Message, String> {
    // RFC 3834: no out-of-office replies.
    let automatic = HeaderValue::new(
        HeaderName::new_from_ascii_str("Auto-Submitted"),
        "auto-generated".to_owned(),
    );
    let mut mail = Message::builder()
        .message_id(Some(format!("<{}@{}>", hex::encode(&env.entropy.id()), sender.domain())))
        .from(Mailbox::new(None, sender))
        .subject(title(message))
        .raw_header(automatic)
        .header(lettre::message::header::MIME_VERSION_1_0)
        .header(ContentType::TEXT_PLAIN);
    for recipient in address.recipients() {
        mail = mail.to(Mailbox::new(
            None,
            recipient.parse().map_err(|error| format!("a recipient: {error}"))?,
        ));
    }
    mail.body(body(message, MAX_BODY_BYTES, str::len)).map_err(|error| error.to_string())
}
