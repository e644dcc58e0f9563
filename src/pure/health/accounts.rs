//! The alarm for suspended access, and warnings about keys that expire soon.

use swarm_domain::Timestamp;
use swarm_domain::access::{AccessSpec, Account};
use swarm_state::State;

use super::alarm::{Alarm, AlarmName};

fn access(state: &State) -> Option<&AccessSpec> {
    state.cluster.as_ref()?.spec.access.as_ref()
}

/// Returns the alarm for the accounts and identity providers that a restore or recovery has suspended.
pub(super) fn suspension_alarm(state: &State) -> Option<Alarm> {
    let access = access(state)?;
    let accounts = access.accounts.iter().filter(|account| account.is_suspended()).count();
    let providers = access.providers.iter().filter(|provider| provider.suspended).count();
    (accounts + providers > 0).then(|| Alarm {
        name: AlarmName::AccessSuspended,
        subject: String::new(),
        text: format!(
            "remote access is suspended since a restore or recovery, which may have undone \
             revocations (accounts: {accounts}, identity providers: {providers}): review `swarm \
             user ls`, `swarm token ls` and `swarm provider ls`, then remove each or run `swarm \
             user enable NAME` or `swarm provider enable NAME`"
        ),
    })
}

/// Returns the subject and the text of a warning for each enabled account with a key that expires soon. The text names
/// the key that expires first.
pub(super) fn expiry_warnings(
    state: &State,
    now: Timestamp,
) -> impl Iterator<Item = (String, String)> {
    let warning = move |account: &Account| {
        let expiring = account.keys.iter().filter(|key| key.expires_soon(now));
        let key = expiring.min_by_key(|key| key.until)?;
        let text = key.kind.expiry_warning(&account.name, key.id(), &key.until.brief());
        Some((format!("account {}", account.name), text))
    };
    let accounts = access(state).into_iter().flat_map(|access| &access.accounts);
    accounts.filter(|account| !account.disabled).filter_map(warning)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use swarm_domain::access::{AccessKey, KeyKind};
    use swarm_state::fixtures::{cluster, small};

    use super::*;

    const DAY: u64 = 24 * 3_600 * 1_000_000_000;

    /// Returns a state with the account ci, whose token expires on day 90.
    fn state(edit: fn(&mut AccessSpec)) -> State {
        let (digest, until) = ("5f0c".to_owned(), Timestamp(90 * DAY));
        let keys = vec![AccessKey { kind: KeyKind::Token, digest, from: Timestamp(0), until }];
        let accounts = vec![Account { name: "ci".to_owned(), keys, ..Account::default() }];
        let (mut state, mut cluster) = (small(), cluster());
        edit(cluster.spec.access.insert(AccessSpec { accounts, ..AccessSpec::default() }));
        state.cluster = Some(Arc::new(cluster));
        state
    }

    #[test]
    fn keys_of_enabled_accounts_are_reported_in_their_last_two_weeks() {
        let on = |state: &State, day: u64| expiry_warnings(state, Timestamp(day * DAY)).next();
        let enabled = state(|_| {});
        assert_eq!((on(&enabled, 75), on(&enabled, 91)), (None, None));
        let (subject, text) = on(&enabled, 76).unwrap();
        assert_eq!(subject, "account ci");
        assert!(text.starts_with("the token 5f0c expires at 1970-04-01"), "{text}");
        assert!(text.contains("`swarm token create ci`"), "{text}");
        assert_eq!(on(&state(|it| it.accounts[0].set_disabled(true)), 88), None);
    }

    #[test]
    fn suspended_access_raises_an_alarm_until_it_is_reviewed() {
        let alarm = suspension_alarm(&state(AccessSpec::suspend)).unwrap();
        assert!(alarm.text.contains("accounts: 1, identity providers: 0"), "{alarm:?}");
        let reviewed = state(|access| {
            access.suspend();
            access.accounts[0].set_disabled(true);
        });
        assert_eq!(suspension_alarm(&reviewed), None);
    }
}
