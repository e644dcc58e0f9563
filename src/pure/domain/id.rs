//! Typed identifiers: 25 base-36 characters as text, like Docker's.
//!
//! A new ID has 128 bits, and is stored as 16 bytes. Docker Swarm uses all 25 characters, which need 130 bits. The kinds of
//! object that a migration imports can therefore have a *wide* ID, which is stored as 17 bytes.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The length of an ID in text form. Small numbers are padded with leading zeros.
pub const TEXT_LEN: usize = 25;

const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not an id: {TEXT_LEN} characters of 0-9 and a-z are expected")]
pub struct InvalidId {
    /// The string that could not be parsed as an object ID.
    pub text: String,
}

/// The bits of an ID above the low 128. As an enum, it lets an `Option` of an ID take no further space.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
enum HighBits {
    #[default]
    Zero,
    One,
    Two,
}

/// A number below 36^25. It is packed, since alignment would pad it to 32 bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[repr(C, packed)]
struct Wide {
    high: HighBits,
    low: u128,
}

/// A number of 128 bits. It is packed, so that keys with IDs of both widths have no padding.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[repr(C, packed)]
struct Narrow {
    low: u128,
}

impl Wide {
    const MAX: Self = Self { high: HighBits::Two, low: 0x6015_4fc3_6cbf_4277_8f23_ffff_ffff_ffff };

    const fn from_low(low: u128) -> Self {
        Self { high: HighBits::Zero, low }
    }

    fn from_parts(high: u8, low: u128) -> Option<Self> {
        let high = *[HighBits::Zero, HighBits::One, HighBits::Two].get(usize::from(high))?;
        Some(Self { high, low }).filter(|number| *number <= Self::MAX)
    }

    const fn parts(self) -> (u8, u128) {
        (self.high as u8, self.low)
    }
}

impl Narrow {
    const MAX: Self = Self { low: u128::MAX };

    const fn from_low(low: u128) -> Self {
        Self { low }
    }

    fn from_parts(high: u8, low: u128) -> Option<Self> {
        (high == 0).then_some(Self { low })
    }

    const fn parts(self) -> (u8, u128) {
        (0, self.low)
    }
}

fn to_text((high, low): (u8, u128)) -> [u8; TEXT_LEN] {
    // A quarter of the number fits into 128 bits, and 36 = 4 * 9.
    let quarter = u128::from(high) << 126 | low >> 2;
    let (rest, last) = (quarter / 9, quarter % 9 * 4 + low % 4);
    let mut text = [DIGITS[usize::try_from(last).unwrap_or_default()]; TEXT_LEN];
    // Twelve digits fit into 64 bits, which divide much faster.
    let base = 36_u128.pow(12);
    for (characters, half) in
        text.as_chunks_mut::<12>().0.iter_mut().zip([rest / base, rest % base])
    {
        let mut half = u64::try_from(half).unwrap_or_default();
        for character in characters.iter_mut().rev() {
            *character = DIGITS[usize::try_from(half % 36).unwrap_or_default()];
            half /= 36;
        }
    }
    text
}

fn parse_text(text: &str) -> Option<(u8, u128)> {
    let digit = |byte: u8| match byte {
        b'0'..=b'9' => Some(u128::from(byte - b'0')),
        b'a'..=b'z' => Some(u128::from(byte - b'a' + 10)),
        _ => None,
    };
    let [first @ .., last] = <[u8; TEXT_LEN]>::try_from(text.as_bytes()).ok()?;
    let first = first.into_iter().try_fold(0u128, |value, byte| Some(value * 36 + digit(byte)?))?;
    let last = digit(last)?;
    let quarter = first * 9 + last / 4;
    Some((u8::try_from(quarter >> 126).ok()?, (quarter << 2) | (last % 4)))
}

fn encode((high, low): (u8, u128)) -> Bytes {
    let mut bytes = [high; 17];
    bytes[1..].copy_from_slice(&low.to_be_bytes());
    Bytes::copy_from_slice(&bytes[usize::from(high == 0)..])
}

fn decode(bytes: &[u8]) -> Option<(u8, u128)> {
    match bytes.split_last_chunk()? {
        ([], low) => Some((0, u128::from_be_bytes(*low))),
        (&[high], low) if high != 0 => Some((high, u128::from_be_bytes(*low))),
        _ => None,
    }
}

macro_rules! ids {
    ($number:ident, #[$to_bytes:meta]; $($(#[$doc:meta])* $name:ident;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name($number);

        impl $name {
            /// The first possible ID.
            pub const MIN: Self = Self($number::from_low(0));
            /// The last possible ID.
            pub const MAX: Self = Self($number::MAX);

            /// The id made of 16 bytes (big-endian, so byte order is id order).
            pub const fn from_bytes(bytes: [u8; 16]) -> Self {
                Self($number::from_low(u128::from_be_bytes(bytes)))
            }

            /// The inverse of [`Self::from_bytes`].
            #[$to_bytes]
            pub const fn to_bytes(self) -> [u8; 16] {
                self.low_bytes()
            }

            /// The last 16 bytes of the ID, as a hash of it.
            pub const fn low_bytes(self) -> [u8; 16] {
                self.0.parts().1.to_be_bytes()
            }

            /// Whether the ID needs more than 16 bytes.
            pub const fn is_wide(self) -> bool {
                self.0.parts().0 != 0
            }

            /// The ID as it is stored and sent: 16 bytes, or 17 if it is wide.
            pub fn encode(self) -> Bytes {
                encode(self.0.parts())
            }

            /// Reads the result of [`Self::encode`]; `None` for anything else.
            pub fn from_slice(bytes: &[u8]) -> Option<Self> {
                decode(bytes).and_then(Self::from_parts)
            }

            fn from_parts((high, low): (u8, u128)) -> Option<Self> {
                $number::from_parts(high, low).map(Self)
            }

            /// The first 12 characters, as Docker's tables show ids.
            pub fn short(self) -> String {
                self.to_string().chars().take(12).collect()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(std::str::from_utf8(&to_text(self.0.parts())).unwrap_or_default())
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
                let id = parse_text(text).and_then(Self::from_parts);
                id.ok_or_else(|| InvalidId { text: text.to_owned() })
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
    Wide, #[deprecated(note = "truncates an ID that was imported from Docker Swarm: use `encode`")];
    /// The ID of a cluster. It never changes.
    ClusterId;
    ClusterVolumeId;
    ConfigId;
    NetworkId;
    /// The ID of a node. It is not a Raft ID, and a machine that leaves and joins again gets a new one.
    NodeId;
    SecretId;
    ServiceId;
}

ids! {
    Narrow, #[inline];
    /// The ID of a volume claim, which records the node that holds a service's volume data.
    ClaimId;
    /// The ID of the record of a cluster image. It is derived from the image's repository and digest.
    ClusterImageId;
    /// The ID of a git source. It is derived from the name of the stack that follows the repository.
    GitSourceId;
    /// The ID of a client's request, by which the cluster recognises a retry.
    RequestId;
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
    fn any_id_of_docker_swarm_keeps_its_text_and_order() {
        let mut previous = None;
        let characters = || DIGITS.iter().map(|it| char::from(*it));
        for (first, middle) in characters().flat_map(|a| characters().map(move |b| (a, b))) {
            for last in characters() {
                let text = format!("{first}{}{last}", middle.to_string().repeat(23));
                let id: NodeId = text.parse().unwrap();
                assert_eq!(id.to_string(), text);
                assert_eq!(NodeId::from_slice(&id.encode()), Some(id));
                match u128::from_str_radix(&text, 36) {
                    Ok(number) => assert_eq!(id.encode()[..], number.to_be_bytes()),
                    Err(_) => assert!(id.is_wide() && text.parse::<TaskId>().is_err()),
                }
                assert!(previous.replace(id) < Some(id));
            }
        }
        assert_eq!(previous, Some(NodeId::MAX));
    }

    #[test]
    fn an_id_has_one_encoding() {
        let above_max = [[2].as_slice(), &[0xff; 16]].concat();
        for bytes in [[0; 17].as_slice(), &[3; 17], &[1; 15], &[1; 18], &above_max] {
            assert_eq!(NodeId::from_slice(bytes), None, "{bytes:?}");
        }
        assert_eq!(TaskId::from_slice(&[1; 17]), None);
    }

    #[test]
    fn ids_have_no_padding() {
        assert_eq!((size_of::<Option<NodeId>>(), size_of::<(ServiceId, TaskId)>()), (17, 33));
    }

    #[test]
    fn order_of_text_is_order_of_ids() {
        let small = TaskId::from_bytes([1; 16]);
        let large = TaskId::from_bytes([2; 16]);
        assert!(small < large && small.to_string() < large.to_string());
    }

    #[test]
    fn wrong_text_is_refused() {
        for text in ["", "abc", "ABCDEFGHIJKLMNOPQRSTUVWXY", "zzzzzzzzzzzzzzzzzzzzzzzzzz"] {
            assert!(text.parse::<NodeId>().is_err(), "{text}");
        }
    }
}
