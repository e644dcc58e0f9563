//! The errors of an ACME order, and their messages.

use instant_acme::{Order, Problem};
use swarm_raft::ProposeError;

/// The reason why an order produced no certificate.
pub(crate) enum AcmeError {
    /// The ACME client could not commit a cluster state change: another manager leads, or there is no quorum. The leader
    /// resumes the ACME order later.
    State(ProposeError),
    /// The CA rejected the request or is unreachable.
    Ca {
        /// The error message, in the CA's own wording where there is one.
        message: String,
        /// Whether the CA no longer has our account.
        is_account_unknown: bool,
        /// Whether the order has failed for good, so that the next attempt needs a new one.
        is_order_invalid: bool,
    },
}

impl From<ProposeError> for AcmeError {
    fn from(error: ProposeError) -> Self {
        Self::State(error)
    }
}

impl From<instant_acme::Error> for AcmeError {
    fn from(error: instant_acme::Error) -> Self {
        match error {
            instant_acme::Error::Api(problem) => {
                let is = |kind: &str| problem.r#type.as_ref().is_some_and(|it| it.ends_with(kind));
                let hint = if is(":externalAccountRequired") {
                    " (swarm update --acme-eab-kid)"
                } else {
                    ""
                };
                let message = format!("{}{hint}", describe_problem(&problem));
                Self::Ca {
                    message,
                    is_account_unknown: is(":accountDoesNotExist"),
                    is_order_invalid: false,
                }
            }
            other => Self::from(other.to_string()),
        }
    }
}

impl From<String> for AcmeError {
    fn from(message: String) -> Self {
        Self::Ca { message, is_account_unknown: false, is_order_invalid: false }
    }
}

/// Formats an ACME problem document and its subproblems as plain text.
pub(super) fn describe_problem(problem: &Problem) -> String {
    let describe = |detail: &Option<String>, kind: &Option<String>| {
        detail.clone().or_else(|| kind.clone()).unwrap_or_else(|| "no reason given".to_owned())
    };
    let parts = problem.subproblems.iter().map(|part| describe(&part.detail, &part.r#type));
    std::iter::once(describe(&problem.detail, &problem.r#type))
        .chain(parts)
        .collect::<Vec<_>>()
        .join("; ")
}

/// Whether an ACME error is transient, so that the same request may succeed later.
pub(crate) fn is_transient(problem: &Problem) -> bool {
    let kind = problem.r#type.as_deref().and_then(|it| it.rsplit(':').next());
    matches!(kind, Some("badNonce" | "rateLimited" | "serverInternal"))
}

/// Collects the reasons why the CA rejected an order, for each host. `dns_error` is the reason why DNS-01 failed and
/// HTTP-01 was used instead.
pub(super) async fn order_failure(
    order: &mut Order,
    problem: Option<Problem>,
    dns_error: Option<String>,
) -> AcmeError {
    let mut found = Vec::new();
    let mut authorizations = order.authorizations();
    while let Some(Ok(mut authorization)) = authorizations.next().await {
        let Ok(state) = authorization.refresh().await else { continue };
        let problems = state.challenges.iter().filter_map(|challenge| challenge.error.as_ref());
        let host = state.identifier().to_string();
        found.extend(problems.map(|problem| format!("{host}: {}", describe_problem(problem))));
    }
    if found.is_empty() {
        let problem = problem.or_else(|| order.state().error.clone());
        found.extend(problem.as_ref().map(describe_problem));
    }
    if found.is_empty() {
        found.push("the CA rejected the order without giving a reason".to_owned());
    }
    found.extend(
        dns_error
            .map(|reason| format!("the DNS challenge record could not be published: {reason}")),
    );
    AcmeError::Ca { message: found.join("; "), is_account_unknown: false, is_order_invalid: true }
}
