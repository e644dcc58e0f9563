//! The versions of Docker's API, and the version prefix of a request's path.

use std::str::FromStr;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{major}.{minor}")]
pub(crate) struct ApiVersion {
    major: u32,
    minor: u32,
}

/// The Docker API version that this daemon announces unless its engine has a newer one. Clients of Docker 29.0 to 29.2 reject
/// any older version.
pub(crate) const BASE_VERSION: ApiVersion = ApiVersion::new(1, 44);
/// The newest version that the cluster's routes accept with any engine. A client keeps the version that it has negotiated,
/// also when the engine is down or its requests reach another manager.
pub(crate) const CLUSTER_VERSION: ApiVersion = ApiVersion::new(1, 56);
/// The oldest Docker API version that this daemon accepts as the version prefix of a request path.
pub(crate) const VERSION_MIN: ApiVersion = ApiVersion::new(1, 24);

impl ApiVersion {
    pub(crate) const fn new(major: u32, minor: u32) -> Self {
        Self { major, minor }
    }

    /// Returns Docker's message for a client of this version at a server whose newest one is older.
    pub(crate) fn too_new_for(self, newest: Self) -> String {
        format!("client version {self} is too new. Maximum supported API version is {newest}")
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (major, minor) = text.split_once('.')?;
        Some(Self { major: number(major)?, minor: number(minor)? })
    }
}

fn number(text: &str) -> Option<u32> {
    u32::from_str(text).ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))
}

/// The Docker API version in the prefix of the request's path, such as `/v1.44`; `None` if the path has no version
/// prefix.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestedVersion(pub(crate) Option<ApiVersion>);

/// The extractor by which handlers get the requested version.
pub(crate) type VersionPrefix = axum::Extension<RequestedVersion>;

/// The version that a path begins with, and the rest of the path.
pub(crate) fn split_prefix(path: &str) -> Option<(ApiVersion, &str)> {
    let after = path.strip_prefix("/v")?;
    let end = after.find('/')?;
    let (version, rest) = after.split_at(end);
    Some((ApiVersion::parse(version)?, rest))
}
