//! The address of an alert, which selects the format of its messages.
//!
//! An address is a credential. No error of this module quotes any part of it, and neither does `Debug`.
//!
//! Teams hosts are those of workflows, and `webhook.office.com` for the connectors that Microsoft is retiring.

use http::Uri;

use crate::text::search::replace_words;
use crate::text::url;

/// What the API shows instead of an address, before the name of its format.
const HIDDEN_PREFIX: &str = "hidden:";
/// The shortest part of a path or query that is removed from errors. Shorter ones are also parts of ordinary words.
const MIN_REDACTED_BYTES: usize = 4;

/// The body that an HTTP server expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WebhookFormat {
    /// The JSON of Prometheus Alertmanager.
    Json,
    Slack,
    Discord,
    Teams,
    Telegram,
    Ntfy,
}

impl WebhookFormat {
    const ALL: [Self; 6] =
        [Self::Json, Self::Slack, Self::Discord, Self::Teams, Self::Telegram, Self::Ntfy];

    const fn as_str(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Slack => "slack",
            Self::Discord => "discord",
            Self::Teams => "teams",
            Self::Telegram => "telegram",
            Self::Ntfy => "ntfy",
        }
    }

    fn detect(uri: &Uri) -> Self {
        let host = format!(".{}", uri.host().unwrap_or_default().to_ascii_lowercase());
        let is_in = |domains: &[&str]| domains.iter().any(|it| host.ends_with(it));
        if is_in(&[".hooks.slack.com", ".hooks.slack-gov.com"])
            && uri.path().starts_with("/services/")
        {
            Self::Slack
        } else if is_in(&[".discord.com", ".discordapp.com"]) {
            Self::Discord
        } else if is_in(&[".api.powerplatform.com", ".logic.azure.com", ".webhook.office.com"]) {
            Self::Teams
        } else if is_in(&[".api.telegram.org"]) {
            Self::Telegram
        } else if host.starts_with(".ntfy.") {
            Self::Ntfy
        } else {
            Self::Json
        }
    }
}

/// How the connection to a mail server is encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MailEncryption {
    /// TLS from the first byte.
    Tls,
    /// The server must offer STARTTLS.
    StartTls,
    /// Plain text, which is only for servers that need no password.
    Off,
}

/// How messages reach an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlertProtocol {
    Webhook(WebhookFormat),
    Mail(MailEncryption),
}

#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("AlertAddress({protocol:?})")]
pub struct AlertAddress {
    pub protocol: AlertProtocol,
    /// The URL without the format's prefix and the login.
    pub uri: Uri,
    /// The decoded user name and password.
    pub login: Option<(String, String)>,
}

impl AlertAddress {
    /// Parses an address. It accepts every webhook URL that earlier releases have stored.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        const MALFORMED: &str = "expected a URL such as https://example.com/alerts, with special characters percent-encoded";
        const SCHEMES: &str = "it must begin with http://, https://, smtp:// or smtps://, or with a format \
            (json, slack, discord, teams, telegram or ntfy) as in ntfy+https://";
        let (scheme, rest) = text.split_once("://").ok_or(MALFORMED)?;
        let scheme = scheme.to_ascii_lowercase();
        let (chosen, scheme) = match scheme.split_once('+') {
            Some((name, scheme)) => {
                let format = WebhookFormat::ALL.into_iter().find(|it| it.as_str() == name);
                (Some(format.ok_or(SCHEMES)?), scheme)
            }
            None => (None, scheme.as_str()),
        };
        let (authority, tail) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let (login, server) = authority
            .rsplit_once('@')
            .map_or((None, authority), |(login, server)| (Some(login), server));
        let login = login.map(|it| it.split_once(':').unwrap_or((it, "")));
        let login = login.map(|(user, password)| (decode(user), decode(password)));
        let slash = if tail.starts_with('/') { "" } else { "/" };
        let uri: Uri =
            format!("{scheme}://{server}{slash}{tail}").parse().map_err(|_| MALFORMED)?;
        if uri.host().is_none_or(str::is_empty) {
            return Err("it has no host");
        }
        let protocol = match (scheme, chosen) {
            ("http" | "https", _) => {
                AlertProtocol::Webhook(chosen.unwrap_or_else(|| WebhookFormat::detect(&uri)))
            }
            ("smtps", None) => AlertProtocol::Mail(MailEncryption::Tls),
            ("smtp", None) if query(&uri).any(|it| it == ("tls", "off")) => {
                AlertProtocol::Mail(MailEncryption::Off)
            }
            ("smtp", None) => AlertProtocol::Mail(MailEncryption::StartTls),
            _ => return Err(SCHEMES),
        };
        if login.is_some()
            && matches!(protocol, AlertProtocol::Webhook(it) if it != WebhookFormat::Ntfy)
        {
            return Err(
                "user names and passwords are not supported; put a token into the path or query",
            );
        }
        Ok(Self { protocol, uri, login })
    }

    /// Checks that the address has all that its format needs.
    pub fn check_complete(&self) -> Result<(), &'static str> {
        if self.uri.authority().is_some_and(|it| it.port().is_none() && it.as_str() != it.host()) {
            return Err(
                "its port is not a number up to 65535; in a password, write / ? # as %2F %3F %23",
            );
        }
        match self.protocol {
            AlertProtocol::Webhook(WebhookFormat::Telegram)
                if !self.uri.path().ends_with("/sendMessage")
                    || self.parameter("chat_id").is_none() =>
            {
                Err("for Telegram, it must end with /botTOKEN/sendMessage?chat_id=CHAT")
            }
            AlertProtocol::Webhook(WebhookFormat::Ntfy) if self.uri.path().ends_with('/') => {
                Err("for ntfy, its path must end with the topic")
            }
            AlertProtocol::Webhook(_) => Ok(()),
            AlertProtocol::Mail(encryption) => self.check_mail(encryption),
        }
    }

    fn check_mail(&self, encryption: MailEncryption) -> Result<(), &'static str> {
        let is_plain = encryption == MailEncryption::Off;
        let is_known =
            |(name, _): (&str, &str)| matches!(name, "from" | "to") || is_plain && name == "tls";
        let recipients = self.recipients();
        if self.uri.path() != "/" || !query(&self.uri).all(is_known) {
            Err(
                "after the mail server, only ?from=SENDER&to=RECIPIENT may follow, and for smtp:// also &tls=off",
            )
        } else if recipients.is_empty() || !recipients.iter().all(|it| is_mailbox(it)) {
            Err("name the recipients, as in ?to=a@example.com,b@example.com")
        } else if !is_mailbox(&self.sender()) {
            Err("name the sender, as in &from=swarm@example.com")
        } else if is_plain && self.login.is_some() {
            Err("a password is never sent without TLS: omit tls=off, or the user and password")
        } else {
            Ok(())
        }
    }

    /// The decoded value of a query parameter, unless it is empty.
    pub fn parameter(&self, name: &str) -> Option<String> {
        query(&self.uri).find(|it| it.0 == name && !it.1.is_empty()).map(|it| decode(it.1))
    }

    /// The host, without the brackets of an IPv6 address.
    pub fn host(&self) -> &str {
        self.uri.host().unwrap_or_default().trim_matches(['[', ']'])
    }

    /// The sender of mail; by default, the user name.
    pub fn sender(&self) -> String {
        self.parameter("from").or_else(|| Some(self.login.as_ref()?.0.clone())).unwrap_or_default()
    }

    pub fn recipients(&self) -> Vec<String> {
        let lists = query(&self.uri).filter(|it| it.0 == "to").map(|it| decode(it.1));
        lists.flat_map(|list| Vec::from_iter(list.split(',').map(str::to_owned))).collect()
    }

    /// Removes the parts of this address from an error, which may quote a server's response.
    pub fn redact(&self, error: &str) -> String {
        let raw = self.uri.path().split(['/', ':']).chain(query(&self.uri).map(|it| it.1));
        let raw = raw.filter(|it| it.len() >= MIN_REDACTED_BYTES);
        let mut parts: Vec<String> = raw.flat_map(|it| [it.to_owned(), decode(it)]).collect();
        parts.extend(
            self.login.iter().flat_map(|(user, password)| [user.clone(), password.clone()]),
        );
        parts.extend(self.recipients());
        parts.push(self.host().to_owned());
        replace_words(error, &parts, "***")
    }
}

/// The name of the format of an address or of its placeholder; empty if it is neither.
pub fn format_name(address: &str) -> &str {
    match AlertAddress::parse(address).map(|it| it.protocol) {
        Ok(AlertProtocol::Webhook(format)) => format.as_str(),
        Ok(AlertProtocol::Mail(_)) => "mail",
        Err(_) => address.strip_prefix(HIDDEN_PREFIX).unwrap_or_default(),
    }
}

/// What is shown instead of an address, such as `hidden:slack`; empty if there is no address.
pub fn placeholder(address: &str) -> String {
    if address.is_empty() {
        String::new()
    } else {
        format!("{HIDDEN_PREFIX}{}", format_name(address))
    }
}

fn query(uri: &Uri) -> impl Iterator<Item = (&str, &str)> {
    let pairs = uri.query().unwrap_or_default().split('&').filter(|it| !it.is_empty());
    pairs.map(|pair| pair.split_once('=').unwrap_or(("", pair)))
}

/// Decodes `%XX`. A `+` stays, since passwords and mail addresses have it.
fn decode(text: &str) -> String {
    url::unescape(&text.replace('+', "%2B"))
}

fn is_mailbox(text: &str) -> bool {
    let is_special =
        |it: char| it.is_control() || it.is_whitespace() || "@<>(),;:\\\"".contains(it);
    let is_part = |part: &str| !part.is_empty() && !part.contains(is_special);
    text.split_once('@').is_some_and(|(user, domain)| is_part(user) && is_part(domain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_selects_the_format() {
        for (address, format) in [
            ("https://hooks.slack.com/services/T/B/x", "slack"),
            ("https://hooks.slack.com/triggers/T/1/x", "json"),
            ("https://PTB.Discord.com/api/webhooks/1/x", "discord"),
            ("https://notdiscord.com/api/webhooks/1/x", "json"),
            ("https://a.b.environment.api.powerplatform.com:443/x?sig=y", "teams"),
            ("json+https://a.westeurope.logic.azure.com/x", "json"),
            ("https://api.telegram.org/bot1:x/sendMessage?chat_id=-1", "telegram"),
            ("https://ntfy.sh/topic", "ntfy"),
            ("ntfy+http://:token@[::1]:81/topic", "ntfy"),
            ("smtps://me@example.com:a+b@mail.test?to=a@example.com", "mail"),
        ] {
            assert_eq!(AlertAddress::parse(address).unwrap().check_complete(), Ok(()), "{address}");
            assert_eq!([format_name(address), format_name(&placeholder(address))], [format; 2]);
        }
    }

    #[test]
    fn an_incomplete_address_is_rejected_with_advice() {
        for (address, advice) in [
            ("irc+https://chat.test/x", "must begin with"),
            ("telegram+https://chat.test/bot1:x/sendMessage", "chat_id=CHAT"),
            ("https://ntfy.test", "topic"),
            ("smtp://mail.test?from=a@b", "recipients"),
            ("smtp://mail.test?from=a@b&to=c@d%0D%0ABcc:e", "recipients"),
            ("smtp://me:x@mail.test?to=a@b", "sender"),
            ("smtp://me:x/y@mail.test?to=a@b", "%2F"),
            ("smtps://mail.test?to=a@b&from=a@b&tls=off", "may follow"),
            ("smtp://a@b:x@mail.test?to=a@b&tls=off", "never sent without TLS"),
        ] {
            let error =
                AlertAddress::parse(address).and_then(|it| it.check_complete()).unwrap_err();
            assert!(error.contains(advice), "{address}: {error}");
        }
    }

    #[test]
    fn errors_lose_every_part_of_the_address() {
        let mail = AlertAddress::parse("smtp://me%40b:p+%2F@mail.test?to=a+x@b,c@d").unwrap();
        assert_eq!(mail.redact("me@b p+/ mail.test <a+x@b> c@d no"), "*** *** *** <***> *** no");
        let hook = AlertAddress::parse("https://chat.test/bot12:token?sig=a%2Fb&bare").unwrap();
        assert_eq!(hook.redact("/bot12%3Atoken a/b a%2Fb bare"), "/***%3A*** *** *** ***");
    }
}
