//! `POST /x/v1/volumes/{name}/backup`, `/snapshot` and `/restore`.

use axum::extract::{Path, State};
use axum::response::Response;
use bytes::Bytes;
use http::HeaderMap;

use super::steps;
use crate::api::ask::Ask;
use crate::api::context::Ctx;
use crate::api::error::Error;
use crate::api::recovery::PASSPHRASE;
use crate::app::volumes::backups::{self, BackupSource, VolumeReturn};
use crate::dispatcher::BackupWish;
use crate::domain::base64;

/// `POST /x/v1/volumes/{name}/backup`.
pub(in crate::api) async fn back_up(
    State(ctx): State<Ctx>,
    Path(name): Path<String>,
    ask: Ask,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let (view, caller) = (ctx.read(&ask).await?.view, &ask.by.caller);
    let node = backups::place(&view, &name, ask.params.given("node"))?;
    let text = |key: &str| ask.params.get(key).unwrap_or_default().to_owned();
    let wish = BackupWish {
        volume: name,
        directory: text("directory"),
        command: text("command"),
        dump: text("dump"),
        before: text("pre"),
        after: text("post"),
        passphrase: passphrase(&headers)?,
        keep: text("keep"),
        credentials: backups::credentials(caller, &view, ask.params.given("credentials"))?,
    };
    Ok(steps::answer(backups::back_up(&ctx.app, caller, &view, node, wish)?))
}

/// `POST /x/v1/volumes/{name}/snapshot`.
pub(in crate::api) async fn snapshot(
    State(ctx): State<Ctx>,
    Path(name): Path<String>,
    ask: Ask,
) -> Result<Response, Error> {
    let (view, caller) = (ctx.read(&ask).await?.view, &ask.by.caller);
    let node = backups::place(&view, &name, ask.params.given("node"))?;
    let copy = ask.params.get("as").unwrap_or_default().to_owned();
    Ok(steps::answer(backups::snapshot(&ctx.app, caller, node, name, copy)?))
}

/// `POST /x/v1/volumes/{name}/restore`.
pub(in crate::api) async fn restore(
    State(ctx): State<Ctx>,
    Path(name): Path<String>,
    ask: Ask,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let (view, caller) = (ctx.read(&ask).await?.view, &ask.by.caller);
    let node = backups::place(&view, &name, ask.params.given("node"))?;
    let wish = VolumeReturn {
        volume: name,
        node,
        source: BackupSource::new(&view, ask.params.get("file").unwrap_or_default())?,
        passphrase: passphrase(&headers)?,
        credentials: backups::credentials(caller, &view, ask.params.given("credentials"))?,
    };
    Ok(steps::answer(backups::restore(&ctx.app, caller, wish)?))
}

/// The passphrase in the header; empty if there is none.
fn passphrase(headers: &HeaderMap) -> Result<Bytes, Error> {
    let text = headers.get(PASSPHRASE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    base64::decode(text).map(Bytes::from).map_err(Error::bad_request)
}
