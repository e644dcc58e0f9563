//! Text formats that several subjects share: durations, URLs, Base64, hex, media types, search patterns and spelling suggestions.

pub mod base64;
pub mod duration;
pub mod hex;
pub mod media_type;
pub mod pattern;
pub mod spelling;
pub mod url;
