//! `swarm context`: manages named daemon addresses, like `docker context`.

mod import;

use std::collections::BTreeMap;

use anyhow::bail;
use clap::{Args, Subcommand};
use serde_json::json;
use swarm_client::address::Address;
use swarm_client::context::{
    ContextStore, DEFAULT_CONTEXT, DaemonSelection, StoredContext, StoredContexts,
};

use self::import::ContextImportArgs;
use super::command_context::OutputStreams;
use super::inspect::InspectResults;
use super::text::list::{FilterMatch, ListArgs, ListDefinition};
use super::text::report::ReportArgs;
use super::text::rows::{OutputRow, TableLayout};

/// The subcommands of `swarm context`, which manage contexts (named daemon addresses).
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// Create a context (a named daemon address)
    #[command(after_help = "Examples:
  swarm context create prod --docker host=ssh://root@host-1
  swarm context create lab --description 'old laptops' --docker host=unix:///run/lab/swarm.sock")]
    Create(ContextCreateArgs),
    /// Create a context from the file that `swarm user add` writes
    #[command(after_help = "Examples:
  swarm context import prod anna.dockercontext && swarm context use prod

Contexts that `docker context import` has created can be used without importing them again.")]
    Import(ContextImportArgs),
    /// Display detailed information on one or more contexts
    #[command(after_help = "Examples:
  swarm context inspect
  swarm context inspect prod --format '{{.Endpoints.docker.Host}}'")]
    Inspect {
        /// Context names [default: the current context]
        #[arg(value_name = "CONTEXT")]
        names: Vec<String>,
        /// Output format: 'json', or a Go template such as '{{.Name}}'
        #[arg(short, long, value_name = "FORMAT")]
        format: Option<String>,
    },
    /// List contexts
    #[command(visible_alias = "list", after_help = "Examples:\n  swarm context ls")]
    Ls(ListArgs),
    /// Remove one or more contexts
    #[command(visible_alias = "remove", after_help = "Examples:\n  swarm context rm lab")]
    Rm(RemoveArgs),
    /// Print the name of the current context
    #[command(after_help = "Examples:\n  swarm context show")]
    Show(ReportArgs),
    /// Set the current context
    #[command(after_help = "Examples:
  swarm context use prod       send all following commands to prod
  swarm context use default    switch back to the local daemon
  swarm --context prod status  use prod for a single command")]
    Use {
        /// Context name
        #[arg(value_name = "CONTEXT")]
        name: String,
    },
}

#[derive(Clone, Debug, clap::Args)]
pub(super) struct RemoveArgs {
    /// Context names
    #[arg(value_name = "CONTEXT", required = true)]
    names: Vec<String>,
    /// Force the removal of a context in use
    #[arg(short, long)]
    force: bool,
}

/// The arguments of `swarm context create`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ContextCreateArgs {
    /// Context name
    #[arg(value_name = "CONTEXT", value_parser = parse_context_name)]
    name: String,
    /// Description of the context
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    description: String,
    /// Daemon address: unix://PATH, ssh://USER@HOST:PORT or tcp://HOST:PORT[,HOST:PORT...]
    #[arg(long, value_name = "host=ADDRESS", value_parser = endpoint)]
    docker: String,
}

const CONTEXTS: TableLayout = TableLayout {
    template: "{{.Name}}{{if .Current}} *{{end}}\t{{.Description}}\t{{.DockerEndpoint}}",
    headings: &[
        ("Current", ""),
        ("Description", "DESCRIPTION"),
        ("DockerEndpoint", "DOCKER ENDPOINT"),
        ("Name", "NAME"),
    ],
};

const CONTEXT_LIST: ListDefinition = ListDefinition {
    table: CONTEXTS,
    identifier: "{{.Name}}",
    filters: &[
        ("current", FilterMatch::OneOf("Current", &["true", "false"])),
        ("endpoint", FilterMatch::Substring("DockerEndpoint")),
        ("name", FilterMatch::Prefix("Name")),
    ],
};

/// Validates the name of a new context.
fn parse_context_name(name: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_.+-".contains(c);
    if name == DEFAULT_CONTEXT {
        return Err(format!("{name:?} is a reserved context name"));
    }
    if !name.starts_with(|c: char| c.is_ascii_alphanumeric()) || !name.chars().all(is_plain) {
        return Err(
            "a context name must start with a letter or digit and contain only letters, digits \
             and _ . + -"
                .to_owned(),
        );
    }
    Ok(name.to_owned())
}

/// Parses the value of `--docker`, which is a daemon address such as `host=ssh://root@host-1`.
fn endpoint(text: &str) -> Result<String, String> {
    match text.split_once('=') {
        Some(("host", address)) => Address::validate(address)
            .map(|()| address.to_owned())
            .map_err(|error| format!("{error}")),
        _ => Err("only host=ADDRESS is supported, such as host=ssh://root@host-1".to_owned()),
    }
}

impl ContextCommand {
    /// Reads or changes the stored contexts, without a request to a daemon.
    pub(crate) fn run(
        self,
        out: &mut OutputStreams,
        choice: &DaemonSelection,
        store: &ContextStore,
    ) -> anyhow::Result<()> {
        match self {
            Self::Create(create) => create.run(out, store),
            Self::Import(import) => import.run(out, store),
            Self::Inspect { names, format } => {
                inspect(out, choice, store, names, format.as_deref())
            }
            Self::Ls(list) => {
                list.query(CONTEXT_LIST)?.print(out, rows(&store.read()?, choice, store))?;
                warn_if_overridden(out, choice, None)
            }
            Self::Rm(args) => remove(out, store, &args),
            Self::Show(report) => {
                let known = store.read()?;
                let name = choice.context(&known);
                report.print(out, &json!({ "Name": name }), || format!("{name}\n"))
            }
            Self::Use { name } => {
                store.change(|known| {
                    known.current = None;
                    if name != DEFAULT_CONTEXT {
                        known.entry(&name)?;
                        known.current = Some(name.clone());
                    }
                    Ok(())
                })?;
                out.line(&name)?;
                out.note(format_args!("Current context is now {name:?}"))?;
                let known = store.read()?;
                if known.current() != name {
                    out.note(format_args!(
                        "Warning: this machine is not a node, so Docker's current context {:?} applies.",
                        known.current()
                    ))?;
                }
                warn_if_overridden(out, choice, Some(&name))
            }
        }
    }
}

impl ContextCreateArgs {
    fn run(self, out: &mut OutputStreams, store: &ContextStore) -> anyhow::Result<()> {
        let Self { name, description, docker } = self;
        store.change(|known| {
            if known.contexts.contains_key(&name) {
                bail!("context {name:?} already exists");
            }
            store.remove_tls_files(&name)?;
            known.contexts.insert(name.clone(), StoredContext::new(docker, description));
            Ok(())
        })?;
        out.line(&name)?;
        Ok(out.note(format_args!("Successfully created context {name:?}"))?)
    }
}

/// Returns all contexts by name, including the default context.
fn all(
    known: &StoredContexts,
    choice: &DaemonSelection,
    store: &ContextStore,
) -> BTreeMap<String, StoredContext> {
    let description = "Current SWARM_HOST based configuration".to_owned();
    let mut all = known.docker_contexts.clone();
    all.extend(known.contexts.clone());
    all.insert(
        DEFAULT_CONTEXT.to_owned(),
        StoredContext::new(choice.default_address(store), description),
    );
    all
}

fn rows(known: &StoredContexts, choice: &DaemonSelection, store: &ContextStore) -> Vec<OutputRow> {
    let current = choice.context(known);
    let row = |(name, entry): (String, StoredContext)| {
        OutputRow::default()
            .with("Current", name == current)
            .with("Description", entry.description)
            .with("DockerEndpoint", entry.host)
            .with("Name", name)
    };
    all(known, choice, store).into_iter().map(row).collect()
}

fn inspect(
    out: &mut OutputStreams,
    choice: &DaemonSelection,
    store: &ContextStore,
    mut names: Vec<String>,
    format: Option<&str>,
) -> anyhow::Result<()> {
    let known = store.read()?;
    if names.is_empty() {
        names.push(choice.context(&known).to_owned());
    }
    let all = all(&known, choice, store);
    let (mut found, mut missing) = (InspectResults::default(), Vec::new());
    for name in names {
        let Some(entry) = all.get(&name) else {
            missing.push(format!("context {name:?} does not exist"));
            continue;
        };
        let object = json!({
            "Name": name,
            "Metadata": { "Description": entry.description },
            "Endpoints": { "docker": { "Host": entry.host, "SkipTLSVerify": false } },
            "TLSMaterial": {},
            "Storage": { "MetadataPath": store.file().ok() },
        });
        found.objects.push(object.to_string());
    }
    found.print(out, format)?;
    super::combine_failures(&missing)
}

/// Removes all the contexts that `swarm context rm` was given, or none if one of them cannot be removed.
fn remove(
    out: &mut OutputStreams,
    store: &ContextStore,
    RemoveArgs { names, force }: &RemoveArgs,
) -> anyhow::Result<()> {
    store.change(|known| {
        for name in names {
            if name == DEFAULT_CONTEXT {
                bail!("context {name:?} cannot be removed");
            }
            if known.docker_contexts.contains_key(name) && !known.contexts.contains_key(name) {
                bail!(
                    "context {name:?} belongs to Docker: remove it with `docker context rm {name}`"
                );
            }
            if !force {
                known.entry(name)?;
            }
            if known.current() == name {
                if !force {
                    bail!("context {name:?} is in use, set -f flag to force remove");
                }
                known.current = None;
            }
            known.contexts.remove(name);
        }
        Ok(())
    })?;
    names.iter().try_for_each(|name| store.remove_tls_files(name))?;
    Ok(out.line(names.join("\n"))?)
}

/// Warns if an environment variable overrides the current context.
fn warn_if_overridden(
    out: &mut OutputStreams,
    choice: &DaemonSelection,
    wanted: Option<&str>,
) -> anyhow::Result<()> {
    let variable = match (&choice.host, &choice.socket) {
        (Some(_), _) => "SWARM_HOST",
        (None, Some(_)) => "SWARM_SOCKET",
        (None, None) => return Ok(()),
    };
    let wanted = wanted.map_or_else(|| "a context".to_owned(), |name| format!("{name:?}"));
    Ok(out.note(format_args!(
        "Warning: {variable} overrides the active context. To use {wanted}, either set the global --context \
         flag, or unset {variable}."
    ))?)
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use std::io::Write;
    use std::sync::Arc;

    use swarm_client::docker_config::DockerConfig;

    use super::*;

    #[derive(clap::Parser)]
    struct ContextProgram {
        #[command(subcommand)]
        command: ContextCommand,
    }

    #[derive(Clone, Default)]
    struct OutputBuffer(Arc<Mutex<Vec<u8>>>);

    impl Write for OutputBuffer {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    /// A test fixture with a temporary context store that captures command output.
    struct Fixture {
        store: ContextStore,
        choice: DaemonSelection,
        home: tempfile::TempDir,
    }

    impl Fixture {
        fn new() -> Self {
            let home = tempfile::tempdir().unwrap();
            let directory = home.path().join("docker").display().to_string();
            let docker = DockerConfig::from_variables(|name| {
                (name == "DOCKER_CONFIG").then(|| directory.clone())
            });
            let store = ContextStore::at(home.path().join("new/contexts.toml"), docker);
            Self { store, choice: DaemonSelection::default(), home }
        }

        /// Runs a command and returns its output or its error.
        fn run(&self, words: &str) -> String {
            let words = std::iter::once("context").chain(words.split(' '));
            let command = <ContextProgram as clap::Parser>::try_parse_from(words).unwrap().command;
            let page = OutputBuffer::default();
            let mut out = OutputStreams::to(Box::new(page.clone()), Box::new(std::io::sink()));
            if let Err(error) = command.run(&mut out, &self.choice, &self.store) {
                return format!("{error:#}");
            }
            String::from_utf8(page.0.lock().clone()).unwrap()
        }

        fn address(&self, choice: &DaemonSelection) -> String {
            match choice.address(&self.store) {
                Ok(address) => address.unwrap_or_default().to_string(),
                Err(error) => format!("{error:#}"),
            }
        }
    }

    #[test]
    fn commands_use_the_address_of_the_current_context() {
        let user = Fixture::new();
        assert_eq!(user.address(&user.choice), "unix:///run/swarm/swarm.sock");
        assert_eq!(user.run("create prod --docker host=ssh://root@far"), "prod\n");
        assert_eq!(user.address(&user.choice), "unix:///run/swarm/swarm.sock");
        assert_eq!(user.run("use prod"), "prod\n");
        assert_eq!(user.address(&user.choice), "ssh://root@far");
        assert_eq!(
            user.run("ls"),
            "NAME      DESCRIPTION                              DOCKER ENDPOINT\n\
             default   Current SWARM_HOST based configuration   unix:///run/swarm/swarm.sock\n\
             prod *                                             ssh://root@far\n"
        );
        assert_eq!(user.run("inspect -f {{.Endpoints.docker.Host}}"), "ssh://root@far\n");

        // Options of a single command take precedence over the current context.
        let socket = DaemonSelection { socket: Some("/a".into()), ..DaemonSelection::default() };
        assert_eq!(user.address(&socket), "unix:///a");
        let host = DaemonSelection { host: Some("ssh://b".to_owned()), ..socket };
        assert_eq!(user.address(&host), "ssh://b");
        let context = |name: &str| DaemonSelection {
            context: Some(name.to_owned()),
            ..DaemonSelection::default()
        };
        assert_eq!(user.address(&context("default")), "unix:///run/swarm/swarm.sock");
        assert!(user.address(&context("nosuch")).contains("context \"nosuch\" does not exist"));
    }

    #[test]
    fn context_in_use_is_not_removed_and_failed_command_changes_nothing() {
        let user = Fixture::new();
        user.run("create a --docker host=unix:///a");
        user.run("create b --docker host=unix:///b");
        user.run("use b");
        assert!(user.run("create a --docker host=unix:///c").contains("already exists"));
        assert!(user.run("rm a b").contains("\"b\" is in use, set -f flag"));
        assert!(user.run("rm a default").contains("\"default\" cannot be removed"));
        assert!(user.run("use nosuch").contains("does not exist"));
        assert_eq!(user.run("ls -q"), "a\nb\ndefault\n");
        assert_eq!(user.run("show"), "b\n");
        assert_eq!(user.run("rm -f b nosuch"), "b\nnosuch\n");
        assert_eq!(user.run("show"), "default\n");
    }

    #[test]
    fn docker_contexts_with_tls_are_used_with_all_their_managers() {
        let mut user = Fixture::new();
        let write = |path: &str, text: &str| {
            let path = user.home.path().join("docker").join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        let meta = json!({
            "Name": "prod", "Metadata": {"SwarmManagers": ["b:2376"]},
            "Endpoints": {"docker": {"Host": "tcp://a:2376"}},
        });
        write("contexts/meta/1f/meta.json", &meta.to_string());
        write(
            "contexts/tls/1f/docker/ca.pem",
            include_str!("../../managers/api/tests/next-root.pem"),
        );
        write(
            "config.json",
            r#"{"currentContext": "prod", "HttpHeaders": {"Authorization": "x"}}"#,
        );
        assert_eq!(user.address(&user.choice), "tcp://a:2376,b:2376");
        assert!(user.run("rm prod").contains("`docker context rm prod`"));
        user.store.follows_docker = false;
        assert_eq!(user.address(&user.choice), "unix:///run/swarm/swarm.sock");
        assert_eq!(user.run("use prod"), "prod\n");
        assert_eq!(user.address(&user.choice), "tcp://a:2376,b:2376");
    }

    #[test]
    fn import_of_another_file_changes_nothing() {
        let user = Fixture::new();
        let file = user.home.path().join("notes.txt");
        std::fs::write(&file, "not an archive").unwrap();
        let error = user.run(&format!("import prod {}", file.display()));
        assert!(error.contains("is not a context file"), "{error}");
        assert_eq!(user.run("ls -q"), "default\n");
    }

    #[test]
    fn error_names_the_malformed_contexts_file() {
        let user = Fixture::new();
        user.run("create a --docker host=unix:///a");
        let file = user.store.file().unwrap();
        std::fs::write(file, "current = 1").unwrap();
        let said = user.address(&user.choice);
        assert!(said.contains("contexts.toml; fix or remove it"), "{said}");
        let host =
            DaemonSelection { host: Some("unix:///a".to_owned()), ..DaemonSelection::default() };
        assert_eq!(user.address(&host), "unix:///a", "who says where needs no file");
    }

    #[test]
    fn names_and_addresses_are_validated_when_parsed() {
        let refused = |words: &str| {
            let words = ["context", "create"].into_iter().chain(words.split(' '));
            <ContextProgram as clap::Parser>::try_parse_from(words).err().unwrap().to_string()
        };
        assert!(refused("default --docker host=ssh://a").contains("reserved context name"));
        assert!(refused("a/b --docker host=ssh://a").contains("must start with a letter or digit"));
        assert!(refused("a --docker host=http://a").contains("only unix://"));
        assert!(refused("a --docker host=tcp://a:b").contains("expected tcp://HOST:PORT"));
        assert!(refused("a --docker ca=x").contains("only host=ADDRESS"));
        assert!(refused("a").contains("--docker"));
    }
}
