//! Typed identifiers: 16 bytes in memory, 25 base-36 characters as text, like Docker's.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The length of an ID in text form. Since 36^25 > 2^128, every ID fits; shorter ones are padded with leading zeros.
pub const TEXT_LEN: usize = 25;

const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

/// The error for a string that is not a valid object ID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not an id: {TEXT_LEN} characters of 0-9 and a-z are expected")]
pub struct InvalidId {
    /// The string that could not be parsed as an object ID.
    pub text: String,
}

fn encode(value: u128) -> [u8; TEXT_LEN] {
    let mut text = [b'0'; TEXT_LEN];
    let mut rest = value;
    for character in text.iter_mut().rev() {
        let digit = usize::try_from(rest % 36).unwrap_or_default();
        *character = DIGITS[digit];
        rest /= 36;
    }
    text
}

fn decode(text: &str) -> Option<u128> {
    if text.len() != TEXT_LEN {
        return None;
    }
    text.bytes().try_fold(0u128, |value, byte| {
        let digit = match byte {
            b'0'..=b'9' => byte - b'0',
            b'a'..=b'z' => byte - b'a' + 10,
            _ => return None,
        };
        value.checked_mul(36)?.checked_add(u128::from(digit))
    })
}

macro_rules! ids {
    ($($(#[$doc:meta])* $name:ident;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name(u128);

        impl $name {
            /// The id made of 16 bytes (big-endian, so byte order is id order).
            #[must_use]
            pub const fn from_bytes(bytes: [u8; 16]) -> Self {
                Self(u128::from_be_bytes(bytes))
            }

            /// The 16 bytes of the id.
            #[must_use]
            pub const fn to_bytes(self) -> [u8; 16] {
                self.0.to_be_bytes()
            }

            /// Reads the 16 bytes of a wire field; `None` for any other length.
            #[must_use]
            pub fn from_slice(bytes: &[u8]) -> Option<Self> {
                bytes.try_into().ok().map(Self::from_bytes)
            }

            /// The first 12 characters, as Docker's tables show ids.
            #[must_use]
            pub fn short(self) -> String {
                self.to_string().chars().take(12).collect()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(std::str::from_utf8(&encode(self.0)).unwrap_or_default())
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({})", stringify!($name), self)
            }
        }

        impl FromStr for $name {
            type Err = InvalidId;

            fn from_str(text: &str) -> Result<Self, InvalidId> {
                decode(text).map(Self).ok_or_else(|| InvalidId { text: text.to_owned() })
            }
        }

        impl Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
                out.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                let text = String::deserialize(from)?;
                text.parse().map_err(serde::de::Error::custom)
            }
        }
    )*};
}

ids! {
    /// The ID of a volume claim, which records the node that holds a service's volume data.
    ClaimId;
    /// The ID of a cluster. It never changes.
    ClusterId;
    /// The ID of the record of a cluster image. It is derived from the image's repository and digest.
    ClusterImageId;
    /// The ID of a cluster volume.
    ClusterVolumeId;
    /// The ID of a config.
    ConfigId;
    /// The ID of a git source. It is derived from the name of the stack that follows the repository.
    GitSourceId;
    /// The ID of a cluster network.
    NetworkId;
    /// The ID of a node. It is not a Raft ID, and a machine that leaves and joins again gets a new one.
    NodeId;
    /// The ID of a client's request, by which the cluster recognises a retry.
    RequestId;
    /// The ID of a secret.
    SecretId;
    /// The ID of a service.
    ServiceId;
    /// The ID of a session between an agent and a manager.
    SessionId;
    /// The ID of an immutable part of a stack's history, which is derived from its content.
    StackContentId;
    /// The ID of a stack, which is derived from its name.
    StackId;
    /// The ID of a task, which is one attempt to run a container.
    TaskId;
}

/// The ID of a member of the Raft group. The first manager has ID 1. Every later ID is the Raft log index of the
/// committed join, so that no ID is used twice (openraft, "dynamic membership").
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct RaftId(pub u64);

impl fmt::Display for RaftId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_bytes_are_one_to_one() {
        for value in [0u128, 1, 35, 36, u128::MAX, 0x0123_4567_89ab_cdef] {
            let id = NodeId::from_bytes(value.to_be_bytes());
            assert_eq!(id.to_string().len(), TEXT_LEN);
            assert_eq!(id.to_string().parse::<NodeId>(), Ok(id));
        }
    }

    #[test]
    fn order_of_text_is_order_of_ids() {
        let small = TaskId::from_bytes([1; 16]);
        let large = TaskId::from_bytes([2; 16]);
        assert!(small < large && small.to_string() < large.to_string());
    }

    #[test]
    fn wrong_text_is_refused() {
        for text in ["", "abc", "ABCDEFGHIJKLMNOPQRSTUVWXY", "zzzzzzzzzzzzzzzzzzzzzzzzz"] {
            assert!(text.parse::<NodeId>().is_err(), "{text}");
        }
    }
}
