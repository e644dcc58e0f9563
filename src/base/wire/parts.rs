//! The conversions that all messages share: ids, addresses, JSON, enum numbers.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::str::FromStr;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use swarm_domain::{Meta, Position, Revision, Timestamp};

use super::{DecodeError, types};

pub fn invalid_field(field: &'static str, reason: impl Into<String>) -> DecodeError {
    DecodeError { field, reason: reason.into() }
}

/// Decodes an id; `from` is the `from_slice` of the id's type.
pub fn id<T>(
    field: &'static str,
    bytes: &[u8],
    from: fn(&[u8]) -> Option<T>,
) -> Result<T, DecodeError> {
    from(bytes).ok_or_else(|| {
        invalid_field(field, format!("an ID must have 16 bytes, not {}", bytes.len()))
    })
}

/// Decodes an id that may be absent (empty).
pub(crate) fn id_opt<T>(
    field: &'static str,
    bytes: &[u8],
    from: fn(&[u8]) -> Option<T>,
) -> Result<Option<T>, DecodeError> {
    if bytes.is_empty() { Ok(None) } else { id(field, bytes, from).map(Some) }
}

/// Encodes an IP address as 4 or 16 bytes.
pub fn encode_ip(addr: IpAddr) -> Bytes {
    match addr {
        IpAddr::V4(addr) => Bytes::copy_from_slice(&addr.octets()),
        IpAddr::V6(addr) => Bytes::copy_from_slice(&addr.octets()),
    }
}

/// Decodes an IP address of 4 or 16 bytes.
pub fn ip(field: &'static str, bytes: &[u8]) -> Result<IpAddr, DecodeError> {
    if let Ok(octets) = <[u8; 4]>::try_from(bytes) {
        return Ok(IpAddr::from(octets));
    }
    let octets = <[u8; 16]>::try_from(bytes);
    octets.map(IpAddr::from).map_err(|_| {
        invalid_field(field, format!("an IP address must have 4 or 16 bytes, not {}", bytes.len()))
    })
}

/// Decodes an IP address that may be absent (empty).
pub(crate) fn ip_opt(field: &'static str, bytes: &[u8]) -> Result<Option<IpAddr>, DecodeError> {
    if bytes.is_empty() { Ok(None) } else { ip(field, bytes).map(Some) }
}

/// Decodes an IPv4 address that may be absent (empty).
pub(crate) fn ipv4_opt(field: &'static str, bytes: &[u8]) -> Result<Option<Ipv4Addr>, DecodeError> {
    if bytes.is_empty() { Ok(None) } else { ipv4(field, bytes).map(Some) }
}

/// Decodes an IPv4 address.
pub(crate) fn ipv4(field: &'static str, bytes: &[u8]) -> Result<Ipv4Addr, DecodeError> {
    match ip(field, bytes)? {
        IpAddr::V4(addr) => Ok(addr),
        IpAddr::V6(_) => Err(invalid_field(field, "an IPv4 address is expected")),
    }
}

/// Parses an address with a port.
pub fn socket(field: &'static str, text: &str) -> Result<SocketAddr, DecodeError> {
    text.parse()
        .map_err(|_| invalid_field(field, format!("{text:?} is not an address with a port")))
}

/// Parses an IPv4 address with a port.
pub(crate) fn socket_v4(field: &'static str, text: &str) -> Result<SocketAddrV4, DecodeError> {
    text.parse()
        .map_err(|_| invalid_field(field, format!("{text:?} is not an IPv4 address with a port")))
}

/// Parses a list of values, such as network policy rules, from their text form.
pub(crate) fn parse_all<T: FromStr<Err = String>>(
    field: &'static str,
    all: &[String],
) -> Result<Vec<T>, DecodeError> {
    all.iter()
        .map(|text| text.parse().map_err(|error: String| invalid_field(field, error)))
        .collect()
}

/// Encodes a spec as JSON. That cannot fail: all map keys of specs are strings.
pub fn encode_json<T: Serialize>(value: &T) -> Bytes {
    serde_json::to_vec(value).map(Bytes::from).unwrap_or_default()
}

pub fn json<T: DeserializeOwned>(field: &'static str, bytes: &[u8]) -> Result<T, DecodeError> {
    in_field(field, serde_json::from_slice(bytes))
}

/// Encodes a value as JSON, and its default as no bytes, as releases without the field do.
pub(crate) fn encode_json_unless_default<T: Serialize + Default + PartialEq>(value: &T) -> Bytes {
    if *value == T::default() { Bytes::new() } else { encode_json(value) }
}

pub(crate) fn json_or_default<T: DeserializeOwned + Default>(
    field: &'static str,
    bytes: &[u8],
) -> Result<T, DecodeError> {
    if bytes.is_empty() { Ok(T::default()) } else { json(field, bytes) }
}

/// Names the field of a message in the error of a JSON parser.
pub(crate) fn in_field<T>(
    field: &'static str,
    parsed: serde_json::Result<T>,
) -> Result<T, DecodeError> {
    parsed.map_err(|error| invalid_field(field, error.to_string()))
}

/// Converts a number to a smaller type, if the number fits.
pub(crate) fn narrow<T: TryFrom<u32>>(field: &'static str, number: u32) -> Result<T, DecodeError> {
    T::try_from(number).map_err(|_| invalid_field(field, format!("{number} is too large")))
}

/// Decodes the length of an IPv4 prefix.
pub(crate) fn prefix(field: &'static str, number: u32) -> Result<u8, DecodeError> {
    match narrow(field, number)? {
        prefix @ 0..=32 => Ok(prefix),
        _ => Err(invalid_field(
            field,
            format!("an IPv4 prefix length must be at most 32, not {number}"),
        )),
    }
}

/// A field's value, or an error if the field is missing.
pub fn required<T>(field: &'static str, part: Option<T>) -> Result<T, DecodeError> {
    part.ok_or_else(|| invalid_field(field, "it is missing"))
}

/// Decodes a time; zero stands for none.
pub(crate) fn time_opt(nanos: u64) -> Option<Timestamp> {
    (nanos != 0).then_some(Timestamp(nanos))
}

/// An enum whose variants have fixed numbers in messages and files.
pub(crate) trait ProtobufEnum: Sized {
    /// Returns the number that represents this enum variant in protobuf messages and files. The number never changes.
    fn number(self) -> u32;
    /// Returns the enum variant that the given number represents in protobuf messages and files.
    fn numbered(field: &'static str, number: u32) -> Result<Self, DecodeError>;
}

/// Assigns fixed numbers to the variants of an enum.
macro_rules! numbered {
    ($kind:ty { $($variant:ident = $number:literal),* $(,)? }) => {
        impl $crate::parts::ProtobufEnum for $kind {
            fn number(self) -> u32 {
                match self {
                    $(Self::$variant => $number,)*
                }
            }

            fn numbered(
                field: &'static str,
                number: u32,
            ) -> Result<Self, $crate::DecodeError> {
                match number {
                    $($number => Ok(Self::$variant),)*
                    _ => Err($crate::parts::invalid_field(
                        field,
                        format!("this release does not support the enum value {number}"),
                    )),
                }
            }
        }
    };
}

pub(super) use numbered;

impl From<Meta> for types::Meta {
    fn from(it: Meta) -> Self {
        Self {
            created_at: it.created_at.0,
            updated_at: it.updated_at.0,
            revision: it.revision.0,
            spec_revision: it.spec_revision.0,
        }
    }
}

impl From<types::Meta> for Meta {
    fn from(it: types::Meta) -> Self {
        Self {
            created_at: Timestamp(it.created_at),
            updated_at: Timestamp(it.updated_at),
            revision: Revision(it.revision),
            spec_revision: Revision(it.spec_revision),
        }
    }
}

/// Decodes an object's timestamps and revisions. All are zero if the field is absent, as in a proposed change, where they
/// have no meaning yet.
pub(crate) fn meta(it: Option<types::Meta>) -> Meta {
    it.unwrap_or_default().into()
}

impl From<Position> for types::Position {
    fn from(it: Position) -> Self {
        Self { term: it.term, index: it.index }
    }
}

impl From<types::Position> for Position {
    fn from(it: types::Position) -> Self {
        Self { term: it.term, index: it.index }
    }
}
