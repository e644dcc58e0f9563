//! Tells the admin which accounts and identity providers to review after a restore or recovery.

use swarm_api_types::accounts::{AccountResponse, IdentityProviderResponse};

use crate::command_context::CommandContext;

/// Prints the accounts and identity providers that an admin must review after a restore or recovery, because recent
/// revocations of their access may have been lost.
pub(super) async fn print_access_review(ctx: &mut CommandContext) -> anyhow::Result<()> {
    let accounts = ctx.client.list_accounts().await?;
    let providers = ctx.client.list_providers().await?;
    let lines = access_review(&accounts, &providers);
    Ok(lines.iter().try_for_each(|line| ctx.out.note(line))?)
}

fn access_review(
    accounts: &[AccountResponse],
    providers: &[IdentityProviderResponse],
) -> Vec<String> {
    let accounts: Vec<_> = accounts.iter().filter(|it| it.suspended || !it.disabled).collect();
    if accounts.is_empty() && providers.is_empty() {
        return Vec::new();
    }
    let is_suspended =
        accounts.iter().any(|it| it.suspended) || providers.iter().any(|it| it.suspended);
    let state = if is_suspended { "are suspended" } else { "work again" };
    let mut lines = vec![format!(
        "WARNING: the swarm cannot know which access was revoked in the changes that were lost. \
         These accounts and identity providers {state}:"
    )];
    lines.extend(accounts.iter().map(|account| {
        let keys = account.keys.iter().filter(|key| !key.ended).map(|key| &key.id);
        format!(
            "  account {}: roles: {}; keys: {}",
            account.name,
            list(&account.grants),
            list(keys)
        )
    }));
    lines
        .extend(providers.iter().map(|it| format!("  provider {}: {}", it.name, list(&it.grants))));
    lines.push(
        "Repeat those revocations: `swarm user rm`, `swarm revoke`, `swarm token rm`, `swarm provider rm`."
            .to_owned(),
    );
    if is_suspended {
        lines.push(
            "Then enable the others: `swarm user enable NAME...`, `swarm provider enable NAME...`."
                .to_owned(),
        );
    }
    lines
}

fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    let texts: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
    if texts.is_empty() { "none".to_owned() } else { texts.join(", ") }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn review_lists_revived_access_and_says_whether_it_is_suspended() {
        let review = |disabled: bool, suspended: bool| {
            let anna = json!({
                "Name": "anna", "Program": false, "Disabled": disabled, "Suspended": suspended,
                "Grants": [{"Role": "admin"}], "Keys": [],
            });
            access_review(&[serde_json::from_value(anna).unwrap()], &[]).join("\n")
        };
        let (suspended, kept) = (review(true, true), review(false, false));
        assert!(suspended.contains("are suspended:\n  account anna: roles: admin; keys: none"));
        assert!(suspended.contains("swarm user enable") && !kept.contains("swarm user enable"));
        assert!(kept.contains("work again:\n  account anna"));
        assert_eq!(review(true, false), "");
    }
}
