//! Text formats that several subjects share: durations, sizes, URLs, Base64, hex, media types, search patterns, shell
//! words and spelling suggestions.

pub mod base64;
pub mod duration;
pub mod hex;
pub mod media_type;
pub mod pattern;
pub mod shell;
pub mod spelling;
pub mod units;
pub mod url;
