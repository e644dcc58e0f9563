//! Text formats that several subjects share: durations, sizes, URLs, Base64, hex, media types, search patterns, shell
//! words, the hosts of advised commands and spelling suggestions.

pub mod advice;
pub mod base64;
pub mod duration;
pub mod from_json;
pub mod hex;
pub mod media_type;
pub mod pattern;
pub mod printable;
pub mod search;
pub mod shell;
pub mod spelling;
pub mod units;
pub mod url;
