//! The unlock key, which decrypts the data of locked managers, and the rules for changing it. The
//! daemon does the encryption.

use std::str::FromStr;

use super::EncryptionSpec;
use crate::text::advice::CommandHost::UnlockedManager;
use crate::text::base64;

const PREFIX: &str = "SWMKEY-1-";

/// The autolock key, which protects the data on the managers' disks. `Debug` does not show the key.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("UnlockKey(hidden)")]
pub struct UnlockKey([u8; 32]);

/// The error for a string that is not an unlock key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "an unlock key must have the form {PREFIX}<43 characters>: run `swarm unlock-key` \
     {UnlockedManager} to show it"
)]
pub struct InvalidUnlockKey;

impl UnlockKey {
    /// A key of 32 secret bytes.
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// A key from a slice; `None` unless the slice has 32 bytes.
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    /// Returns the secret bytes of the unlock key, for use in encryption.
    pub const fn expose(&self) -> &[u8; 32] {
        &self.0
    }

    /// The key as text for users (Docker's form: base 64 without padding).
    pub fn text(&self) -> String {
        format!("{PREFIX}{}", base64::encode(&self.0).trim_end_matches('='))
    }
}

impl FromStr for UnlockKey {
    type Err = InvalidUnlockKey;

    fn from_str(text: &str) -> Result<Self, InvalidUnlockKey> {
        let digits = text.trim().strip_prefix(PREFIX).ok_or(InvalidUnlockKey)?;
        let bytes = base64::decode(&format!("{digits}=")).map_err(|_| InvalidUnlockKey)?;
        Self::from_slice(&bytes).ok_or(InvalidUnlockKey)
    }
}

/// The cluster's autolock state: whether managers need an unlock key after a restart, and the key.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Autolock {
    /// A counter that increases with each change of the unlock key, so that no manager reverts to an older key.
    pub generation: u64,
    /// The unlock key; `None` while autolock is disabled.
    pub key: Option<UnlockKey>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnlockKeyRotation {
    /// The existing key stays.
    Keep,
    /// A new key replaces the existing one.
    Rotate,
}

impl Autolock {
    /// The autolock state after a user changes the settings. `fresh` is an unused key in case a new one is needed.
    /// Rotating without an existing key changes nothing.
    #[must_use]
    pub fn with_spec(
        &self,
        spec: &EncryptionSpec,
        rotation: UnlockKeyRotation,
        fresh: UnlockKey,
    ) -> Self {
        let next = |key| Self { generation: self.generation + 1, key };
        match (spec.auto_lock_managers, &self.key, rotation) {
            (true, None, _) | (true, Some(_), UnlockKeyRotation::Rotate) => next(Some(fresh)),
            (false, Some(_), _) => next(None),
            (true, Some(_), UnlockKeyRotation::Keep) | (false, None, _) => self.clone(),
        }
    }

    /// Reconciles this autolock state, which may have been computed from outdated data, with the `current` one. A newer
    /// unlock key is never reverted, and a key exists only while the cluster's `spec` enables autolock.
    #[must_use]
    pub fn rebased_on(&self, current: &Self, spec: &EncryptionSpec) -> Self {
        let next = |key: &Option<UnlockKey>| Self {
            generation: self.generation.max(current.generation + 1),
            key: key.clone(),
        };
        match (spec.auto_lock_managers, &self.key) {
            (false, _) if current.key.is_some() => next(&None),
            (true, Some(_)) if self.generation >= current.generation && self != current => {
                next(&self.key)
            }
            (true | false, _) => current.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ON: &EncryptionSpec = &EncryptionSpec { auto_lock_managers: true };
    const OFF: &EncryptionSpec = &EncryptionSpec { auto_lock_managers: false };

    #[test]
    fn a_key_round_trips_through_text() {
        let key = UnlockKey::new([0xfb; 32]);
        let text = key.text();
        assert_eq!(text.len(), PREFIX.len() + 43);
        assert!(text.starts_with("SWMKEY-1-+/v7"), "{text}");
        assert_eq!(text.parse(), Ok(key.clone()));
        assert_eq!(format!(" {text}\n").parse(), Ok(key.clone()));
        for wrong in ["", "SWMKEY-1-", "SWMTKN-1-abc", &text[1..], &format!("{text}A"), &text[..50]]
        {
            assert_eq!(wrong.parse::<UnlockKey>(), Err(InvalidUnlockKey), "{wrong}");
        }
        assert!(!format!("{key:?}").contains("251"));
    }

    #[test]
    fn concurrent_changes_end_in_one_key_or_none() {
        let [first, second, third] = [1, 2, 3].map(|byte| UnlockKey::new([byte; 32]));
        let on = Autolock { generation: 4, key: Some(first) };
        let rotated = on.with_spec(ON, UnlockKeyRotation::Rotate, second);
        assert_eq!(rotated.rebased_on(&on, ON), rotated);
        assert_eq!(on.rebased_on(&rotated, ON), rotated, "another setting undoes no rotation");
        let again =
            on.with_spec(ON, UnlockKeyRotation::Rotate, third.clone()).rebased_on(&rotated, ON);
        assert_eq!(again, Autolock { generation: 6, key: Some(third.clone()) });
        let off = on.with_spec(OFF, UnlockKeyRotation::Keep, third);
        assert_eq!(off.rebased_on(&rotated, OFF), Autolock { generation: 6, key: None });
        assert_eq!(off.rebased_on(&off, OFF), off);
    }

    #[test]
    fn the_generation_counts_key_changes() {
        let [first, second] = [1, 2].map(|byte| UnlockKey::new([byte; 32]));
        let off = Autolock::default();
        assert_eq!(off.with_spec(OFF, UnlockKeyRotation::Rotate, first.clone()), off);
        let on = off.with_spec(ON, UnlockKeyRotation::Keep, first.clone());
        assert_eq!(on, Autolock { generation: 1, key: Some(first.clone()) });
        assert_eq!(on.with_spec(ON, UnlockKeyRotation::Keep, second.clone()), on);
        let rotated = on.with_spec(ON, UnlockKeyRotation::Rotate, second.clone());
        assert_eq!(rotated, Autolock { generation: 2, key: Some(second) });
        assert_eq!(
            rotated.with_spec(OFF, UnlockKeyRotation::Rotate, first),
            Autolock { generation: 3, key: None }
        );
    }
}
