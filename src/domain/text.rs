//! Text formats that several subjects share: durations, URLs, Base64, media types and spelling suggestions.

pub mod base64;
pub mod duration;
pub mod media_type;
pub mod spelling;
pub mod url;
