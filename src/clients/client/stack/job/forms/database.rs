//! The form that adds a database of `docs/examples` to a stack, and connects services to it.
//!
//! A client that already has one of the database's variables keeps its own, and gets the password as the file
//! `/run/secrets/NAME-password`.

use std::collections::BTreeSet;

use anyhow::ensure;
use serde_json::json;
use swarm_api_types::stacks::stack_jobs::stack_forms::DatabaseEngine;
use swarm_domain::labels::extensions::{ALLOW, DEPENDS_ON, ENV, GENERATE};

use super::{StackForm, entries};

/// A database and the settings of its clients. `NAME` stands for the name of its service.
struct DatabaseTemplate {
    service: &'static str,
    port: u16,
    url: &'static str,
    url_variable: &'static str,
    other_variables: &'static [(&'static str, &'static str)],
    /// The variable in which clients get the generated password, if the database has one.
    password_variable: Option<&'static str>,
}

const POSTGRES: DatabaseTemplate = DatabaseTemplate {
    service: include_str!("postgres.yaml"),
    port: 5432,
    url: "postgres://app@NAME:5432/app?sslmode=disable",
    url_variable: "DATABASE_URL",
    other_variables: &[("PGHOST", "NAME"), ("PGUSER", "app"), ("PGDATABASE", "app")],
    password_variable: Some("PGPASSWORD"),
};

const REDIS: DatabaseTemplate = DatabaseTemplate {
    service: include_str!("redis.yaml"),
    port: 6379,
    url: "redis://NAME:6379",
    url_variable: "REDIS_URL",
    other_variables: &[],
    password_variable: None,
};

impl StackForm<'_> {
    /// Adds a database, and returns how each client reaches it.
    pub(super) fn add_database(
        &mut self,
        engine: DatabaseEngine,
        name: &str,
        clients: &[String],
    ) -> anyhow::Result<Vec<String>> {
        let template = match engine {
            DatabaseEngine::Postgres => &POSTGRES,
            DatabaseEngine::Redis => &REDIS,
        };
        self.check_database_name(name)?;
        ensure!(
            !clients.is_empty(),
            "Used by: choose at least one service, since the database refuses all others"
        );
        let mut networks = BTreeSet::new();
        for client in clients {
            networks.insert(self.network_of(client)?);
        }
        self.editor.extend(&["services"], &template.service.replace("NAME", name))?;
        if networks.iter().any(|it| it != "default") {
            self.editor.extend(&["services", name, "networks"], &json!(networks).to_string())?;
        }
        self.declare_volumes()?;
        if template.password_variable.is_some() {
            self.editor.extend(
                &["secrets"],
                &format!("{name}-password: {{external: true, {GENERATE}: true}}"),
            )?;
        }
        clients.iter().map(|client| self.connect(template, name, client)).collect()
    }

    fn check_database_name(&self, name: &str) -> anyhow::Result<()> {
        let is_host_name = name.starts_with(|c: char| c.is_ascii_lowercase())
            && !name.ends_with('-')
            && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
        ensure!(
            is_host_name,
            "Name: use lower-case letters, digits and hyphens, beginning with a letter, such as db"
        );
        ensure!(
            !["any", "hosts", "outside"].contains(&name),
            "Name: {name} is a keyword of network rules: choose another name"
        );
        let has = |section: &str, key: &str| self.editor.get(&[section]).get(key).is_some();
        let (volume, secret) = (format!("{name}-data"), format!("{name}-password"));
        for (kind, key, is_taken) in [
            ("service", name, has("services", name) || self.running(name).is_some()),
            (
                "volume",
                &volume,
                has("volumes", &volume) || self.volumes().iter().any(|it| it.name == volume),
            ),
            ("secret", &secret, has("secrets", &secret)),
        ] {
            ensure!(!is_taken, "Name: the stack has a {kind} {key} already: choose another name");
        }
        Ok(())
    }

    /// Returns the network on which a service reaches a new database: if possible, one that other stacks do not have.
    fn network_of(&self, client: &str) -> anyhow::Result<String> {
        let names = entries(&self.service(client)?["networks"]).map(|(name, _)| name.as_str());
        let rank = |name: &&str| {
            (!self.editor.get(&["networks", name, "external"]).is_null(), *name != "default")
        };
        Ok(names.min_by_key(rank).unwrap_or("default").to_owned())
    }

    fn connect(
        &mut self,
        template: &DatabaseTemplate,
        name: &str,
        client: &str,
    ) -> anyhow::Result<String> {
        let DatabaseTemplate { port, url_variable, password_variable, .. } = *template;
        self.editor
            .extend(&[ALLOW], &json!([format!("{client} --to {name}:{port}")]).to_string())?;
        self.editor.extend(
            &["services", client, DEPENDS_ON],
            &format!("'{name}': {{condition: service_healthy}}"),
        )?;
        let variables = [&[(url_variable, template.url)], template.other_variables].concat();
        let (url, secrets) = (template.url.replace("NAME", name), ["services", client, "secrets"]);
        // Some of the variables would give a client of another database a wrong user or password.
        let taken = variables
            .iter()
            .map(|it| it.0)
            .chain(password_variable)
            .find(|it| self.has_environment(client, it));
        if let Some(taken) = taken {
            let note = format!(
                "{client} has `{taken}` already, so its variables stay as they are. It can connect to `{url}`"
            );
            if password_variable.is_none() {
                return Ok(format!("{note}."));
            }
            self.editor.extend(&secrets, &format!("[{name}-password]"))?;
            return Ok(format!(
                "{note}, with the password in the file `/run/secrets/{name}-password`."
            ));
        }
        for (key, value) in variables {
            self.editor.set(
                &["services", client, "environment"],
                key,
                &value.replace("NAME", name),
            )?;
        }
        let note = format!("{client} gets `{url_variable}={url}`");
        let Some(variable) = password_variable else { return Ok(format!("{note}.")) };
        self.editor
            .extend(&secrets, &format!("[{{source: {name}-password, {ENV}: {variable}}}]"))?;
        Ok(format!("{note}, and a generated password in `{variable}`."))
    }

    /// Whether a service has a variable: in the files, from a secret, or from an env file.
    fn has_environment(&self, service: &str, variable: &str) -> bool {
        let definition = self.editor.get(&["services", service]);
        let mut running =
            self.running(service).into_iter().flat_map(|it| &it.task_template.container_spec.env);
        definition["environment"].get(variable).is_some()
            || definition["secrets"].as_array().into_iter().flatten().any(|it| it[ENV] == variable)
            || running.any(|it| it.split('=').next() == Some(variable))
    }
}
