//! Turns the values of a dashboard form into edited stack files, and plans their deployment. It changes nothing.
//!
//! A form keeps the file's comments, order and style. A setting that services share through a YAML anchor is copied, so that
//! only the chosen service changes. External volumes, and routes that services share through `extends`, need the editor.
//!
//! `manifest/without_folder/editor` finds the file in which each setting takes effect, and `yaml/rewrite` changes its text. The
//! browser applies the result like any edited file.

mod backup;
mod database;
mod domains;
#[cfg(test)]
mod tests;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use swarm_api_types::stacks::stack_history::StackHistoryResponse;
use swarm_api_types::stacks::stack_jobs::StackChange;
use swarm_api_types::stacks::stack_jobs::stack_forms::{
    StackFormEdit, StackFormRequest, StackFormResponse, StackFormService,
};
use swarm_domain::ServiceSpec;
use swarm_domain::backup::preset::DatabasePreset;
use swarm_domain::labels::{ROUTE, ROUTE_PASSWORD, ROUTE_PORT, ROUTE_REDIRECT};
use swarm_domain::stack::StackSnapshot;
use swarm_manifest::without_folder::ComposeEditor;

use crate::Client;

struct StackForm<'a> {
    stack: &'a str,
    current: &'a StackSnapshot,
    editor: ComposeEditor,
}

/// Reads a stack's files, and applies and plans the request's edit. `salt` is for the hash of a password.
pub(super) async fn respond(
    client: &Client,
    stack: &str,
    request: StackFormRequest,
    salt: [u8; 16],
) -> anyhow::Result<StackFormResponse> {
    let history = client.stack_history_with_files(stack).await?;
    if history.files_of.is_none() {
        check_idle(stack, &history)?;
    }
    let files_of = history.files_of.with_context(|| {
        format!("stack {stack} has no stored file that a form could change: deploy its file first, for example on its tab File")
    })?;
    let (files, current) =
        (client.deploy_files(stack, files_of).await?, client.current_snapshot(stack).await?);
    let mut form =
        StackForm { stack, current: &current, editor: ComposeEditor::open(files.clone())? };
    let mut response = StackFormResponse {
        files_of,
        is_followed: client.has_git_source(stack).await?,
        is_reformatted: form.editor.is_reformatted(),
        services: form.services(),
        volumes: form.volumes(),
        ..StackFormResponse::default()
    };
    let Some(edit) = &request.edit else { return Ok(response) };
    let replaced = || {
        format!(
            "the file of stack {stack} has changed since this form was opened: close the form, and open it again"
        )
    };
    if let Some(shown) = request.files_of.filter(|it| *it != files_of) {
        ensure!(client.deploy_files(stack, shown).await.is_ok_and(|it| it == files), replaced());
    }
    response.notes = form.apply(edit, salt)?;
    (response.files_before, response.files) = (files, form.editor.files().to_vec());
    let change = StackChange::Deploy {
        files: response.files.clone(),
        store_variables: !request.variables.is_empty(),
        variables: request.variables,
        prune: false,
        keep_image_tags: request.keep_image_tags,
        refresh_images: false,
    };
    let mut plan = Box::pin(super::plan(client, stack, &change)).await.0;
    if let StackFormEdit::Backup { volume, .. } = edit
        && let Some(before) = response.volumes.iter().find(|it| it.name == *volume)
    {
        // Commits are deployed with the rights of a deployer.
        if response.is_followed || !client.is_admin().await? {
            let cluster = client.inspect_swarm().await?.spec;
            form.check_removable(before, &cluster.limits_or_default(stack))?;
        }
        plan.cautions.extend(form.retention_caution(before));
    }
    response.plan = Some(plan);
    // The plan's fingerprint detects only the deployments that begin after it.
    let history = client.stack_history_with_files(stack).await?;
    check_idle(stack, &history)?;
    ensure!(history.files_of == Some(files_of), replaced());
    Ok(response)
}

fn check_idle(stack: &str, history: &StackHistoryResponse) -> anyhow::Result<()> {
    let is_idle = history.deploys.iter().all(|it| !it.is_applying);
    ensure!(is_idle, "a deployment is changing stack {stack}: try again when it has finished");
    Ok(())
}

impl StackForm<'_> {
    /// Changes the files, and returns notes for the user.
    fn apply(&mut self, edit: &StackFormEdit, salt: [u8; 16]) -> anyhow::Result<Vec<String>> {
        let before = self.editor.clone();
        match edit {
            StackFormEdit::Domains { service, domains, port, redirect, password } => {
                self.set_domains(service, domains, port, redirect)?;
                self.set_password(service, password, salt)?;
                self.check_others_unchanged(&before, service)?;
            }
            StackFormEdit::RemoveDomains { service } => {
                self.remove_domains(service)?;
                self.check_others_unchanged(&before, service)?;
            }
            StackFormEdit::Backup { volume, settings } => self.set_backup(volume, settings)?,
            StackFormEdit::Database { engine, name, clients } => {
                return self.add_database(*engine, name, clients);
            }
            StackFormEdit::Image { service, image, everywhere } => {
                let (old, new) = self.checked_image(service, image)?;
                if *everywhere {
                    self.editor.replace_image(&old, &new);
                }
                self.editor.set(&["services", service], "image", &new)?;
                if !everywhere {
                    self.check_others_unchanged(&before, service)?;
                }
            }
        }
        Ok(Vec::new())
    }

    /// Returns a service's old and new image, as the file has them.
    fn checked_image(&self, service: &str, image: &str) -> anyhow::Result<(String, String)> {
        let definition = self.service(service)?;
        ensure!(
            definition["build"].is_null(),
            "the image of {service} is built from its source: deploy the new source instead"
        );
        let old = text(&definition["image"]);
        let new = escaped(image.trim(), old);
        let is_valid =
            !new.is_empty() && (has_variable(&new) || !new.contains(char::is_whitespace));
        ensure!(is_valid, "Image: enter a name with its tag, such as nginx:1.29");
        Ok((old.to_owned(), new))
    }

    fn service(&self, name: &str) -> anyhow::Result<&Value> {
        let definition = self.editor.get(&["services"]).get(name);
        definition.with_context(|| format!("Service: the stack's file has no service {name:?}: choose another one, or add it to the file"))
    }

    fn running(&self, name: &str) -> Option<&ServiceSpec> {
        self.current.services.get(&format!("{}_{name}", self.stack)).map(|it| &it.spec)
    }

    fn services(&self) -> Vec<StackFormService> {
        let running = entries(self.editor.get(&["services"]))
            .filter(|(name, _)| self.running(name).is_some());
        let describe = |(name, definition): (&String, &Value)| {
            let label = |key: &str| text(&definition["deploy"]["labels"][key]).trim();
            let users =
                label(ROUTE_PASSWORD).split(',').filter_map(|it| it.trim().split(':').next());
            let image = text(&definition["image"]);
            StackFormService {
                name: name.clone(),
                image: image.to_owned(),
                is_database: DatabasePreset::of_image(image).is_some(),
                domains: label(ROUTE).replace('\n', " "),
                port: label(ROUTE_PORT).to_owned(),
                redirect: label(ROUTE_REDIRECT).replace('\n', " "),
                users: users.filter(|it| !it.is_empty()).map(str::to_owned).collect(),
            }
        };
        running.map(describe).collect()
    }

    /// Sets a label to a user's text, or removes it if that is empty. Returns the new value if it has no variables.
    fn set_label(
        &mut self,
        path: &[&str],
        key: &str,
        value: &str,
    ) -> anyhow::Result<Option<String>> {
        let old = text(&self.editor.get(path)[key]).trim();
        let new = escaped(value.trim(), old);
        if new.is_empty() {
            self.editor.remove(path, key)?;
        } else if new != old.replace('\n', " ") {
            self.editor.set(path, key, &new)?;
        }
        Ok((!has_variable(&new)).then(|| new.replace("$$", "$")))
    }

    /// Refuses an edit whose image or labels another service would inherit.
    fn check_others_unchanged(&self, before: &ComposeEditor, service: &str) -> anyhow::Result<()> {
        for (name, old) in entries(before.get(&["services"])).filter(|(name, _)| *name != service) {
            let new = self.service(name)?;
            ensure!(
                old["image"] == new["image"]
                    && entries(&old["deploy"]["labels"]).eq(entries(&new["deploy"]["labels"])),
                "the service {name} extends {service}, and would change too: edit the stack's file"
            );
        }
        Ok(())
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn has_variable(text: &str) -> bool {
    text.replace("$$", "").contains('$')
}

/// Splits a text into `$$`, `$NAME`, `${…}` and single characters.
fn interpolation_tokens(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let mut depth = 0;
        let closes = |c: char| {
            depth += i32::from(c == '{') - i32::from(c == '}');
            c == '}' && depth == 0
        };
        let length = match rest.as_bytes() {
            [b'$', b'$', ..] => 2,
            [b'$', b'{', ..] => rest.find(closes).map_or(rest.len(), |end| end + 1),
            [b'$', name @ ..] => {
                1 + name.iter().take_while(|it| it.is_ascii_alphanumeric() || **it == b'_').count()
            }
            _ => rest.chars().next()?.len_utf8(),
        };
        let token;
        (token, rest) = rest.split_at(length);
        Some(token)
    })
}

/// Escapes each `$` of a user's text, except in what the form has shown of the old value.
fn escaped(new: &str, old: &str) -> String {
    let shown: Vec<_> = interpolation_tokens(old).filter(|it| it.starts_with('$')).collect();
    interpolation_tokens(new)
        .map(|it| if shown.contains(&it) { it.to_owned() } else { it.replace('$', "$$") })
        .collect()
}
