//! Recognises the layers in the `docker save` format of engines before 25, without reading them.
//!
//! That format stores a layer as `ID/layer.tar`, after its metadata `ID/json`, and lists the layers only at its end. For
//! all but the top layer, the ID is a digest of the metadata and the layer's chain ID. Trying the chain IDs of the wanted
//! images therefore identifies the layer. A layer that is not recognised is hashed instead.

use serde::Deserialize;
use swarm_domain::cluster_image::ContentDigest;

/// The fields of the file `ID/json` that the ID is computed from, apart from `container_config`.
#[derive(Deserialize)]
struct LegacyLayerMetadata {
    id: String,
    created: String,
    parent: Option<String>,
}

/// Returns the diff ID of the layer that `metadata` describes, if it is one of an image's layers.
pub(super) fn identify(metadata: &[u8], diff_ids: &[ContentDigest]) -> Option<ContentDigest> {
    let LegacyLayerMetadata { id, created, parent } = serde_json::from_slice(metadata).ok()?;
    // The digest covers the engine's own order of the keys in this object.
    let (_, rest) = std::str::from_utf8(metadata).ok()?.split_once(r#""container_config":"#)?;
    let container_config = rest.split_inclusive('}').next()?;
    let parent = parent.map(|id| format!(r#","parent":"sha256:{id}""#)).unwrap_or_default();
    let mut below: Option<ContentDigest> = None;
    diff_ids.iter().copied().find(|diff_id| {
        let chain_id =
            below.map_or(*diff_id, |it| ContentDigest::of(format!("{it} {diff_id}").as_bytes()));
        below = Some(chain_id);
        let hashed = format!(
            r#"{{"container_config":{container_config},"created":"{created}","layer_id":"{chain_id}"{parent}}}"#
        );
        ContentDigest::of(hashed.as_bytes()).hex() == id
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_layer_saved_by_engine_20_10_is_identified_from_its_metadata() {
        let metadata = br#"{"id":"85ac9c98891cad1c2564a5d21519b6e3cc91a10aea3116c358e0b21dcfce57d6","parent":"5377337340353191c03ae5dee95837b7d72f100e709dd779957d52815388f56a","created":"1970-01-01T00:00:00Z","container_config":{"Hostname":"","Domainname":"","User":"","AttachStdin":false,"AttachStdout":false,"AttachStderr":false,"Tty":false,"OpenStdin":false,"StdinOnce":false,"Env":null,"Cmd":null,"Image":"","Volumes":null,"WorkingDir":"","Entrypoint":null,"OnBuild":null,"Labels":null},"os":"linux"}"#;
        let diff_ids = [
            "add679509f616416f438d9d778d93c0879c947b9d00e7001065131a88eca21e4",
            "ed32efe71008dc6a909a4f989f5612b22f30d5140a0a4531229f8571dfbd5e82",
            "869d1bfabec60aef8856da82b6d478e0f3d7c99d834778a41346e3eb81c113e4",
        ]
        .map(|hex| ContentDigest::from_hex(hex).unwrap());
        assert_eq!(identify(metadata, &diff_ids), Some(diff_ids[1]));
        assert_eq!(identify(metadata, &diff_ids[1..]), None);
    }
}
