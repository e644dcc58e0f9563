//! The form for the routes of a service, with their redirects and their password.
//!
//! The port, the redirects and the password apply to all domains of the service. The file gets the password's bcrypt hash.

use anyhow::{anyhow, ensure};
use swarm_api_types::stacks::stack_jobs::stack_forms::RoutePasswordEdit;
use swarm_domain::labels::{
    ROUTE, ROUTE_CANARY, ROUTE_PAGE, ROUTE_PASSWORD, ROUTE_PORT, ROUTE_PREFIX, ROUTE_RAW_PATH,
    ROUTE_REDIRECT, ROUTE_SHARE, ROUTE_TIMEOUT,
};
use swarm_domain::route::RouteAddress;

use super::{StackForm, entries};

/// The cost of a password's hash. The proxy checks one password at a time, so a higher one would delay logins.
const BCRYPT_COST: u32 = 10;
/// The length after which bcrypt ignores a password.
const MAX_PASSWORD_BYTES: usize = 72;
/// The route labels that have an effect without a native route, such as on Traefik's routes.
const INDEPENDENT_LABELS: [&str; 5] =
    [ROUTE_CANARY, ROUTE_PAGE, ROUTE_RAW_PATH, ROUTE_SHARE, ROUTE_TIMEOUT];

const fn labels_of(service: &str) -> [&str; 4] {
    ["services", service, "deploy", "labels"]
}

impl StackForm<'_> {
    pub(super) fn set_domains(
        &mut self,
        service: &str,
        domains: &str,
        port: &str,
        redirect: &str,
    ) -> anyhow::Result<()> {
        self.service(service)?;
        ensure!(!domains.trim().is_empty(), "Domain: enter a host name, such as shop.example.com");
        let path = labels_of(service);
        let domains = self.set_label(&path, ROUTE, domains)?;
        let port = self.set_label(&path, ROUTE_PORT, port)?;
        let redirect = self.set_label(&path, ROUTE_REDIRECT, redirect)?;
        let is_port =
            port.is_none_or(|it| it.is_empty() || it.parse::<u16>().is_ok_and(|it| it > 0));
        ensure!(is_port, "Port: enter the port on which the container listens, from 1 to 65535");
        let mut known = Vec::new();
        for (field, list) in [("Domain", domains), ("Redirect from", redirect)] {
            for text in list.unwrap_or_default().replace(',', " ").split_whitespace() {
                let address = RouteAddress::parse(text)
                    .map_err(|error| anyhow!("{field}: {text}: {error}"))?;
                ensure!(
                    !known.contains(&address),
                    "{field}: {service} has {text} already: enter another name"
                );
                known.push(address);
            }
        }
        Ok(())
    }

    pub(super) fn set_password(
        &mut self,
        service: &str,
        edit: &RoutePasswordEdit,
        salt: [u8; 16],
    ) -> anyhow::Result<()> {
        let (user, password) = match edit {
            RoutePasswordEdit::Keep => return Ok(()),
            RoutePasswordEdit::Remove => {
                return self.editor.remove(&labels_of(service), ROUTE_PASSWORD);
            }
            RoutePasswordEdit::Set { user, password } => (user.trim(), password),
        };
        let is_separator = |c: char| c.is_whitespace() || c.is_control() || [':', ','].contains(&c);
        ensure!(
            !user.is_empty() && !user.contains(is_separator),
            "User: enter a name without spaces, colons and commas"
        );
        ensure!(
            (1..=MAX_PASSWORD_BYTES).contains(&password.len()),
            "Password: enter 1 to {MAX_PASSWORD_BYTES} bytes"
        );
        let hash = bcrypt::hash_with_salt(password, BCRYPT_COST, salt)?
            .format_for_version(bcrypt::Version::TwoY);
        self.editor.set(
            &labels_of(service),
            ROUTE_PASSWORD,
            &format!("{user}:{hash}").replace('$', "$$"),
        )
    }

    pub(super) fn remove_domains(&mut self, service: &str) -> anyhow::Result<()> {
        let keys = entries(&self.service(service)?["deploy"]["labels"]).map(|(key, _)| key.clone());
        let is_removed = |key: &String| {
            key == ROUTE
                || (key.starts_with(ROUTE_PREFIX) && !INDEPENDENT_LABELS.contains(&key.as_str()))
        };
        let keys: Vec<_> = keys.filter(is_removed).collect();
        keys.iter().try_for_each(|key| self.editor.remove(&labels_of(service), key))
    }
}
