//! The bodies of the routes below `/x/v1/images`.

use serde::{Deserialize, Serialize};

/// The response to `GET /x/v1/images`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ImageList {
    pub images: Vec<ListedImage>,
    pub silent: Vec<UnreachableNode>,
}

/// An image on one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ListedImage {
    /// The ID of the node that stores the image.
    pub node: String,
    pub hostname: String,
    pub id: String,
    pub names: Vec<String>,
    pub size: u64,
    /// The reason why the image is still needed, such as `service` if a service uses it; `None` if it can be pruned.
    pub need: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct UnreachableNode {
    pub hostname: String,
    pub error: String,
}

/// The body of `POST /x/v1/images/remove`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RemoveImageRequest {
    pub node: String,
    pub image: String,
}
