//! `swarm volume class`: manages storage classes.

use clap::{Args, Subcommand};
use swarm_domain::cluster_volume::spec::FileSystemOptions;
use swarm_domain::cluster_volume::storage_class::StorageClass;
use swarm_values::env::pairs;

use super::flags::secrets;
use crate::command_context::CommandContext;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::rows::{OutputRow, TableLayout};

const CLASS_LIST: ListDefinition = ListDefinition {
    table: TableLayout {
        template: "{{.Name}}\t{{.Driver}}\t{{.Options}}",
        headings: &[("Name", "CLASS"), ("Driver", "DRIVER"), ("Options", "OPTIONS")],
    },
    identifier: "{{.Name}}",
    filters: &[("driver", FilterMatch::Exact("Driver"))],
};

/// The subcommands of `swarm volume class`.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum StorageClassCommand {
    /// Define a storage class, or replace its settings for new volumes
    #[command(after_help = "Examples:
  swarm volume class set fast --driver ceph --opt pool=ssd --secret userKey=ceph-key
  swarm volume create --class fast --required-bytes 10G db-data")]
    Set(StorageClassArgs),
    /// List the storage classes
    #[command(
        visible_alias = "list",
        after_help = "Examples:
  swarm volume class ls"
    )]
    Ls(ListArgs),
    /// Remove a storage class; its volumes are kept
    #[command(
        visible_alias = "remove",
        after_help = "Examples:
  swarm volume class rm fast"
    )]
    Rm {
        /// Storage class
        #[arg(value_name = "CLASS")]
        name: String,
    },
}

/// The arguments of `swarm volume class set`.
#[derive(Args, Clone, Debug)]
pub(crate) struct StorageClassArgs {
    /// Name of the class, as in a manifest's storageClassName
    #[arg(value_name = "CLASS")]
    name: String,
    /// CSI plugin
    #[arg(short, long, value_name = "DRIVER")]
    driver: String,
    /// Set driver specific options
    #[arg(short, long = "opt", value_name = "KEY=VALUE")]
    options: Vec<String>,
    /// Secret that the plugin gets under the given key
    #[arg(long = "secret", value_name = "KEY=SECRET")]
    secrets: Vec<String>,
    /// File system of the volumes [default: the plugin's]
    #[arg(long, value_name = "TYPE")]
    fs_type: Option<String>,
    /// Mount option, such as noatime
    #[arg(long = "mount-flag", value_name = "FLAG")]
    mount_flags: Vec<String>,
}

fn row(class: &StorageClass) -> OutputRow {
    let options: Vec<_> =
        class.driver_opts.iter().map(|(key, value)| format!("{key}={value}")).collect();
    OutputRow::default()
        .with("Name", class.name.as_str())
        .with("Driver", class.driver.as_str())
        .with("Options", options.join(", "))
}

impl StorageClassCommand {
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        match self {
            Self::Set(args) => {
                let class = StorageClass {
                    name: args.name,
                    driver: args.driver,
                    driver_opts: pairs(&args.options),
                    secrets: secrets(&args.secrets),
                    mount_volume: FileSystemOptions {
                        fs_type: args.fs_type.unwrap_or_default(),
                        mount_flags: args.mount_flags,
                    },
                };
                ctx.client.set_storage_class(&class).await?;
                Ok(ctx
                    .out
                    .changed(&class.name, format_args!("Saved storage class {}", class.name))?)
            }
            Self::Ls(args) => {
                let query = args.query(CLASS_LIST)?;
                let classes = ctx.client.list_storage_classes().await?;
                query.print(&mut ctx.out, classes.iter().map(row))
            }
            Self::Rm { name } => {
                ctx.client.remove_storage_class(&name).await?;
                Ok(ctx.out.changed(&name, format_args!("Removed storage class {name}"))?)
            }
        }
    }
}
