//! `swarm user ls` and `swarm token ls`.

use anyhow::bail;
use clap::Args;
use swarm_api_types::accounts::AccountResponse;

use crate::command_context::CommandContext;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::rows::{OutputRow, TableLayout};

/// The arguments of `swarm user ls`, which lists the accounts and their roles.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm user ls
  swarm user ls --format '{{.Name}} {{.Grants}}'")]
pub(crate) struct ListUsersArgs {
    #[command(flatten)]
    list: ListArgs,
}

/// The arguments of `swarm token ls`, which lists the API tokens and client certificates of accounts.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm token ls
  swarm token ls ci")]
pub(crate) struct ListAccountCredentialsArgs {
    /// Only list the keys of this account
    name: Option<String>,
    #[command(flatten)]
    list: ListArgs,
}

const ACCOUNT_TABLE: TableLayout = TableLayout {
    template: "{{.Name}}\t{{.Kind}}\t{{.Status}}\t{{.Grants}}\t{{.Keys}}",
    headings: &[
        ("Name", "NAME"),
        ("Kind", "KIND"),
        ("Status", "STATUS"),
        ("Grants", "GRANTS"),
        ("Keys", "KEYS"),
    ],
};

const ACCOUNT_LIST: ListDefinition = ListDefinition {
    table: ACCOUNT_TABLE,
    identifier: "{{.Name}}",
    filters: &[
        ("grant", FilterMatch::Substring("Grants")),
        ("kind", FilterMatch::OneOf("Kind", &["person", "program"])),
        ("name", FilterMatch::Prefix("Name")),
        ("status", FilterMatch::OneOf("Status", &["enabled", "disabled", "suspended"])),
    ],
};

const KEYS: TableLayout = TableLayout {
    template: "{{.ID}}\t{{.Account}}\t{{.Kind}}\t{{.Until}}\t{{.Status}}",
    headings: &[
        ("ID", "ID"),
        ("Account", "ACCOUNT"),
        ("Kind", "KIND"),
        ("Until", "UNTIL"),
        ("Status", "STATUS"),
    ],
};

const KEY_LIST: ListDefinition = ListDefinition {
    table: KEYS,
    identifier: "{{.ID}}",
    filters: &[
        ("account", FilterMatch::Exact("Account")),
        ("id", FilterMatch::Prefix("ID")),
        ("kind", FilterMatch::Exact("Kind")),
        ("status", FilterMatch::OneOf("Status", &["valid", "ended"])),
    ],
};

impl ListUsersArgs {
    pub(super) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let query = self.list.query(ACCOUNT_LIST)?;
        let accounts = ctx.client.list_accounts().await?;
        let rows = accounts.iter().map(|account| {
            let grants: Vec<_> = account.grants.iter().map(ToString::to_string).collect();
            let status = match (account.suspended, account.disabled) {
                (true, _) => "suspended",
                (false, true) => "disabled",
                (false, false) => "enabled",
            };
            OutputRow::default()
                .with("Name", account.name.as_str())
                .with("Kind", if account.program { "program" } else { "person" })
                .with("Status", status)
                .with("Grants", grants.join(", "))
                .with("Keys", account.keys.iter().filter(|key| !key.ended).count())
        });
        query.print(&mut ctx.out, rows)
    }
}

impl ListAccountCredentialsArgs {
    pub(super) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let query = self.list.query(KEY_LIST)?;
        let accounts = ctx.client.list_accounts().await?;
        let is_wanted =
            |it: &&AccountResponse| self.name.as_ref().is_none_or(|name| *name == it.name);
        let wanted: Vec<_> = accounts.iter().filter(is_wanted).collect();
        if let (Some(name), []) = (&self.name, &wanted[..]) {
            bail!("no such account: {name}; see `swarm user ls`");
        }
        let keys = wanted.iter().flat_map(|it| it.keys.iter().map(|key| (&it.name, key)));
        let rows = keys.clone().map(|(account, key)| {
            OutputRow::default()
                .with("ID", key.id.as_str())
                .with("Account", account.as_str())
                .with("Kind", key.kind.as_str())
                .with("Until", key.until.split('.').next().unwrap_or_default())
                .with("Status", if key.ended { "ended" } else { "valid" })
        });
        query.print(&mut ctx.out, rows)?;
        for (account, key) in keys.filter(|(_, key)| key.expires_soon) {
            let until = key.until.split(['.', 'Z']).next().unwrap_or_default();
            let warning = key.kind.expiry_warning(account, &key.id, &format!("{until}Z"));
            ctx.out.note(format_args!("WARNING: {account}: {warning}"))?;
        }
        Ok(())
    }
}
