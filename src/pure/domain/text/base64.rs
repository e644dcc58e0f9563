//! Base 64 in the form of Go's JSON encoder (standard alphabet, padded), with Go's error text.
//! Unlock keys use the same encoding.

use base64::DecodeError;
use base64::alphabet::STANDARD;
use base64::engine::general_purpose::{self, GeneralPurpose, GeneralPurposeConfig};
use base64::engine::{DecodePaddingMode, Engine as _};

/// A decoder that ignores the unused bits of the last digit, as Go does.
const DECODER: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::RequireCanonical),
);

pub fn encode(bytes: &[u8]) -> String {
    general_purpose::STANDARD.encode(bytes)
}

/// Encodes bytes in the URL-safe alphabet, for HTTP headers.
pub fn encode_url(bytes: &[u8]) -> String {
    general_purpose::URL_SAFE.encode(bytes)
}

/// Decodes a text; line breaks are skipped.
pub fn decode(text: &str) -> Result<Vec<u8>, String> {
    let is_broken = text.contains(['\r', '\n']);
    let whole = if is_broken {
        text.replace(['\r', '\n'], "").into()
    } else {
        std::borrow::Cow::from(text)
    };
    DECODER.decode(whole.as_bytes()).map_err(|error| {
        let at = match error {
            DecodeError::InvalidByte(at, _) | DecodeError::InvalidLastSymbol { offset: at, .. } => {
                at
            }
            DecodeError::InvalidLength(_) | DecodeError::InvalidPadding => whole.len(),
        };
        format!("illegal base64 data at input byte {at}")
    })
}

/// Decodes unpadded URL-safe Base64, as used in JWTs.
pub fn decode_url(text: &str) -> Option<Vec<u8>> {
    general_purpose::URL_SAFE_NO_PAD.decode(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_breaks_are_skipped_and_spare_bits_ignored() {
        assert_eq!(decode("Zm9v\r\nYmFy\n"), Ok(b"foobar".to_vec()));
        assert_eq!(decode("Zh=="), Ok(b"f".to_vec()));
        assert_eq!(encode_url(&[0xff, 0xfe]), "__4=");
        assert_eq!(decode_url("__4"), Some(vec![0xff, 0xfe]));
        assert!(decode_url("__4=").is_none() && decode_url("//4").is_none());
    }

    #[test]
    fn error_reports_the_offset_of_invalid_input() {
        assert_eq!(decode("Zm9*"), Err("illegal base64 data at input byte 3".to_owned()));
        for wrong in ["Z", "Zg", "Zg=", "Zg==Z", "====", "Z===", "Zm9v="] {
            assert!(decode(wrong).is_err(), "{wrong}");
        }
    }
}
