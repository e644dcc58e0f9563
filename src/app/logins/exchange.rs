//! A token for an hour in exchange for a provider's, some of which end after five minutes. It is what the provider has said,
//! under the managers' seal.

use std::time::Duration;

use super::{opened, present, sealed};
use crate::app::{App, Error, Fault};
use crate::domain::access::{AccessSpec, Credential, Stranger};
use crate::domain::{Timestamp, base64};

/// The beginning of such tokens.
pub(crate) const TOKEN: &str = "sws_";
const LIFE: Duration = Duration::from_secs(3_600);

/// Exchanges a provider's token. Returns the new one, and its end.
pub(crate) async fn exchange(app: &App, token: &str) -> Result<(String, Timestamp), Error> {
    let (access, now) = present(app).await?;
    let login = app.identify(&access, token, now).await;
    let login = login.map_err(|error| Error::new(Fault::Unauthorised, error.to_string()))?;
    let until = now.after(LIFE);
    let sealed = sealed(&access, &*app.env.entropy, &login.until(until));
    let sealed = sealed.ok_or_else(|| Error::new(Fault::Internal, "the token cannot be sealed"))?;
    Ok((format!("{TOKEN}{}", base64::encode_url(&sealed).trim_end_matches('=')), until))
}

/// Whom such a token stands for.
pub(crate) fn open(access: &AccessSpec, text: &str) -> Result<Credential, Stranger> {
    let login = || opened(access, &base64::decode_url(text.strip_prefix(TOKEN)?)?);
    login().map(Credential::Provided).ok_or(Stranger::Unknown("token"))
}
