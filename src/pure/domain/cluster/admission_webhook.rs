//! Admission webhooks: HTTPS endpoints that may refuse or change the spec of a service before it is stored.

use serde::{Deserialize, Serialize};

use super::ClusterSpec;
use crate::access::{check_name, hidden, stack_of};
use crate::certificate::check_ca_bundle;
use crate::collections::DynSort as _;
use crate::secret::Sensitive;
use crate::stack::labels::BOOKKEEPING_LABELS;
use crate::text::units;
use crate::{Extra, Nanos, ServiceSpec};

const MAX_WEBHOOKS: usize = 10;
const MAX_URL_BYTES: usize = 2_048;
pub const MAX_CA_BYTES: usize = 16 << 10;
/// The minimum length of the key with which requests to an admission webhook are signed, in bytes.
const MIN_SECRET_BYTES: usize = 16;
/// The maximum length of the key with which requests to an admission webhook are signed, in bytes.
pub const MAX_SECRET_BYTES: usize = 1_024;

/// An HTTPS endpoint that reviews each new spec of a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AdmissionWebhook {
    /// The name of the webhook, which also decides the order in which mutating webhooks are called.
    pub name: String,
    /// The `https` URL to which reviews are posted.
    #[serde(rename = "URL")]
    pub url: String,
    /// Whether the webhook may change specs.
    pub kind: AdmissionWebhookKind,
    /// How long one call of the webhook may take, from the name lookup to the end of the response.
    pub timeout: Nanos,
    /// What happens to a spec if the webhook gives no valid response.
    pub failure_policy: WebhookFailurePolicy,
    /// The root certificates that the endpoint's certificate is verified against, in PEM; empty for those of the host.
    #[serde(rename = "CA", skip_serializing_if = "String::is_empty")]
    pub ca: String,
    /// The key with which the cluster signs its requests to the webhook; empty if they are not signed.
    #[serde(with = "hidden")]
    pub secret: Sensitive,
    /// The stack that admins may change without a review, usually the one that runs the webhook; empty for none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub exempt_stack: String,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

/// Whether an admission webhook may change specs, or only refuse them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AdmissionWebhookKind {
    /// The webhook gets a spec as it will be stored, and may refuse it.
    #[default]
    Validating,
    /// The webhook gets a spec before the cluster checks it, and may change or refuse it.
    Mutating,
}

/// What happens to a spec if an admission webhook gives no valid response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WebhookFailurePolicy {
    /// The spec is refused.
    #[default]
    Fail,
    /// The spec is handled as if the webhook did not exist, with a warning.
    Ignore,
}

impl AdmissionWebhookKind {
    /// Returns the word for the kind of webhook in the API and on the command line.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Validating => "validating",
            Self::Mutating => "mutating",
        }
    }
}

impl WebhookFailurePolicy {
    /// Returns the word for the failure policy in the API and on the command line.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Fail => "fail",
            Self::Ignore => "ignore",
        }
    }
}

impl Default for AdmissionWebhook {
    fn default() -> Self {
        Self {
            name: String::new(),
            url: String::new(),
            kind: AdmissionWebhookKind::default(),
            timeout: Self::DEFAULT_TIMEOUT,
            failure_policy: WebhookFailurePolicy::default(),
            ca: String::new(),
            secret: Sensitive::default(),
            exempt_stack: String::new(),
            extra: Extra::new(),
        }
    }
}

impl AdmissionWebhook {
    /// The timeout of a webhook for which the admin has set none.
    pub const DEFAULT_TIMEOUT: Nanos = Nanos::from_secs(10);

    /// Validates the settings of the webhook.
    fn check(&self) -> Result<(), String> {
        check_name("Name", &self.name)?;
        check_url(&self.url).map_err(|reason| format!("URL: {reason}"))?;
        if !(Nanos::from_secs(1).0..=Nanos::from_secs(30).0).contains(&self.timeout.0) {
            let timeout = units::go_duration(self.timeout.0);
            return Err(format!("Timeout: {timeout} is out of range: use 1s to 30s"));
        }
        if self.ca.len() > MAX_CA_BYTES {
            return Err(format!(
                "CA: the bundle is larger than {MAX_CA_BYTES} bytes: give only the issuer of the webhook's certificate"
            ));
        }
        if !self.ca.is_empty() {
            check_ca_bundle(&self.ca).map_err(|reason| format!("CA: {reason}"))?;
        }
        let length = self.secret.expose().len();
        if length != 0 && !(MIN_SECRET_BYTES..=MAX_SECRET_BYTES).contains(&length) {
            return Err(format!(
                "Secret: the key must have {MIN_SECRET_BYTES} to {MAX_SECRET_BYTES} bytes: create one with `openssl rand -hex 32`"
            ));
        }
        if self.exempt_stack.is_empty() {
            return Ok(());
        }
        check_name("ExemptStack", &self.exempt_stack)
    }

    /// Whether a spec belongs to the stack that admins may change without a review by this webhook.
    pub fn exempts(&self, spec: &ServiceSpec) -> bool {
        !self.exempt_stack.is_empty() && stack_of(&spec.labels) == self.exempt_stack
    }
}

/// Validates the URL of a webhook. The messages omit the URL, which may contain a token.
fn check_url(url: &str) -> Result<(), &'static str> {
    let uri = url.parse::<http::Uri>().ok().filter(|_| url.len() <= MAX_URL_BYTES);
    let uri = uri.filter(|it| it.scheme_str() == Some("https"));
    let authority = uri.as_ref().and_then(http::Uri::authority).filter(|it| !it.host().is_empty());
    let Some(authority) = authority else {
        return Err("expected an https URL, such as https://policy.example.com/review");
    };
    if authority.as_str().contains('@') {
        return Err("user names and passwords are not supported: sign the requests with a secret");
    }
    if authority.as_str() != authority.host() && authority.port_u16().is_none_or(|it| it == 0) {
        return Err("the port is invalid: use a number from 1 to 65535");
    }
    Ok(())
}

/// Checks that a mutating webhook has kept the identity of a service, and the fields in which the cluster and its clients
/// keep their records.
pub fn check_mutation(sent: &ServiceSpec, returned: &ServiceSpec) -> Result<(), String> {
    let fields = [
        ("the name", sent.name == returned.name),
        ("the stack", stack_of(&sent.labels) == stack_of(&returned.labels)),
        ("the mode", std::mem::discriminant(&sent.mode) == std::mem::discriminant(&returned.mode)),
        ("the canary label", sent.canary() == returned.canary()),
        ("ForceUpdate", sent.task_template.force_update == returned.task_template.force_update),
    ];
    let labels =
        BOOKKEEPING_LABELS.map(|key| (key, sent.labels.get(key) == returned.labels.get(key)));
    match fields.into_iter().chain(labels).find(|(_, is_same)| !is_same) {
        Some((field, _)) => Err(format!("a webhook must not change {field} of a service")),
        None => Ok(()),
    }
}

impl ClusterSpec {
    /// Adds an admission webhook, or replaces the one with the same name. The webhooks stay sorted by name.
    pub fn set_admission_webhook(&mut self, webhook: AdmissionWebhook) -> Result<(), String> {
        webhook.check()?;
        let all = &mut self.admission_webhooks;
        all.retain(|it| it.name != webhook.name);
        if all.len() >= MAX_WEBHOOKS {
            return Err(format!(
                "a cluster can have at most {MAX_WEBHOOKS} admission webhooks: remove one with `swarm admission rm NAME`"
            ));
        }
        all.push(webhook);
        all.dyn_sort_by(|one, other| one.name.cmp(&other.name));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::STACK;
    use crate::service::Mode;
    use crate::stack::labels::LABEL_LAST_DEPLOY;

    fn webhook(name: &str) -> AdmissionWebhook {
        let (name, url) = (name.to_owned(), "https://policy.example.com/review".to_owned());
        AdmissionWebhook { name, url, ..AdmissionWebhook::default() }
    }

    #[test]
    fn invalid_settings_are_refused_by_field() {
        let at = |url: &str| AdmissionWebhook { url: url.to_owned(), ..webhook("a") };
        let with_ca = |ca: &str| AdmissionWebhook { ca: ca.to_owned(), ..webhook("a") };
        for url in ["https://[::1]:8443", "https://[::1]", "https://10.0.0.1/a?token=b"] {
            assert_eq!(at(url).check(), Ok(()), "{url}");
        }
        for (invalid, expected) in [
            (webhook("a b"), "Name: "),
            (at("http://policy.example.com"), "URL: expected an https URL"),
            (at("policy.example.com"), "URL: expected an https URL"),
            (at("https://me:pw@policy.example.com"), "URL: user names"),
            (at("https://policy.example.com:99999"), "URL: "),
            (AdmissionWebhook { timeout: Nanos::from_secs(31), ..webhook("a") }, "Timeout: 31s"),
            (AdmissionWebhook { timeout: Nanos(0), ..webhook("a") }, "Timeout: "),
            (with_ca("text"), "CA: "),
            (with_ca(include_str!("../../../base/transport/tests/webhook.pem")), "CA: "),
            (AdmissionWebhook { secret: Sensitive::new(b"short"), ..webhook("a") }, "Secret: "),
            (AdmissionWebhook { exempt_stack: "a/b".to_owned(), ..webhook("a") }, "ExemptStack: "),
        ] {
            let message = invalid.check().unwrap_err();
            assert!(message.starts_with(expected), "{message}");
        }
    }

    #[test]
    fn webhooks_are_sorted_and_limited() {
        let mut spec = ClusterSpec::default();
        for number in (0..MAX_WEBHOOKS).rev().chain([3]) {
            spec.set_admission_webhook(webhook(&number.to_string())).unwrap();
        }
        let names: String = spec.admission_webhooks.iter().map(|it| it.name.as_str()).collect();
        assert_eq!(names, "0123456789");
        assert!(spec.set_admission_webhook(webhook("more")).unwrap_err().contains("at most 10"));
    }

    #[test]
    fn a_mutation_keeps_the_identity_of_the_service() {
        let sent = ServiceSpec { name: "web".to_owned(), ..ServiceSpec::default() };
        let labelled =
            |key: &str| ServiceSpec { labels: [(key.into(), "1".into())].into(), ..sent.clone() };
        assert_eq!(check_mutation(&sent, &labelled("team")), Ok(()));
        let job = Mode::ReplicatedJob { max_concurrent: None, total_completions: None };
        for (returned, field) in [
            (ServiceSpec { name: "db".to_owned(), ..sent.clone() }, "the name"),
            (ServiceSpec { mode: job, ..sent.clone() }, "the mode"),
            (labelled(STACK), "the stack"),
            (labelled(LABEL_LAST_DEPLOY), LABEL_LAST_DEPLOY),
        ] {
            assert!(check_mutation(&sent, &returned).unwrap_err().contains(field), "{field}");
        }
    }
}
