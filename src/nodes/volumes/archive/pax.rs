//! The records of a PAX extended header: `LENGTH KEY=VALUE\n`. A value may have any bytes, line feeds too, so only the
//! length says where a record ends; the `tar` crate splits at line feeds.

use std::io;

const XATTR_KEY_PREFIX: &[u8] = b"SCHILY.xattr.";

/// The key and the value of a record in a tar archive's PAX extended header.
pub(crate) type PaxRecord = (Vec<u8>, Vec<u8>);

pub(crate) fn encode_record(key: &[u8], value: &[u8]) -> Vec<u8> {
    let rest = key.len() + value.len() + " =\n".len();
    // The length counts its own digits.
    let length = rest + (rest + rest.to_string().len()).to_string().len();
    [format!("{length} ").as_bytes(), key, b"=", value, b"\n"].concat()
}

/// Decodes the content of an extended header.
pub(crate) fn decode_records(mut data: &[u8]) -> io::Result<Vec<PaxRecord>> {
    let mut records = Vec::new();
    // Some writers pad with zeros.
    while data.first().is_some_and(|byte| *byte != 0) {
        let (record, rest) =
            first_record(data).ok_or_else(|| io::Error::other("malformed PAX record"))?;
        records.push(record);
        data = rest;
    }
    Ok(records)
}

fn first_record(data: &[u8]) -> Option<(PaxRecord, &[u8])> {
    let space = data.iter().position(|byte| *byte == b' ')?;
    let length = std::str::from_utf8(&data[..space]).ok()?.parse().ok()?;
    let (record, rest) = data.split_at_checked(length)?;
    let pair = record.get(space + 1..)?.strip_suffix(b"\n")?;
    let equals = pair.iter().position(|byte| *byte == b'=')?;
    Some(((pair[..equals].to_vec(), pair[equals + 1..].to_vec()), rest))
}

/// Returns the PAX record key for an extended attribute. A key must not contain `=`, so that character is escaped as in
/// GNU tar.
pub(crate) fn attribute_key(name: &[u8]) -> Vec<u8> {
    let mut key = XATTR_KEY_PREFIX.to_vec();
    for byte in name {
        match byte {
            b'%' => key.extend_from_slice(b"%25"),
            b'=' => key.extend_from_slice(b"%3D"),
            _ => key.push(*byte),
        }
    }
    key
}

pub(crate) fn attribute_name(key: &[u8]) -> Option<Vec<u8>> {
    let (mut rest, mut name) = (key.strip_prefix(XATTR_KEY_PREFIX)?, Vec::new());
    loop {
        let (byte, tail) = match rest {
            [] => return Some(name),
            [b'%', b'2', b'5', tail @ ..] => (b'%', tail),
            [b'%', b'3', b'D', tail @ ..] => (b'=', tail),
            [byte, tail @ ..] => (*byte, tail),
        };
        name.push(byte);
        rest = tail;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_attribute_round_trips(name: Vec<u8>, value: Vec<u8>) {
            let record = encode_record(&attribute_key(&name), &value);
            let records = decode_records(&record.repeat(2)).unwrap();
            prop_assert_eq!(records.len(), 2);
            prop_assert_eq!((attribute_name(&records[1].0), &records[1].1), (Some(name), &value));
        }
    }

    #[test]
    fn a_length_counts_its_own_digits_and_a_wrong_one_is_refused() {
        assert_eq!(encode_record(b"a", b"1234"), b"9 a=1234\n");
        assert_eq!(encode_record(b"a", b"12345"), b"11 a=12345\n");
        for wrong in ["8 a=1234\n", "11 a=1234\n", "0 a=b\n", "x a=b\n", "4 a\n"] {
            assert!(decode_records(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }
}
