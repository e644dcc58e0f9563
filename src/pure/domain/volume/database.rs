//! The major version of the database that keeps its files in a volume, and which servers can open those files.
//!
//! The version comes from the tag of an image named `postgres`, `postgis`, `pgvector`, `timescaledb`, `mysql`, `mariadb` or
//! `redis`. A restore also checks the `PG_VERSION` files in a backup or snapshot, while the service has a task on that host.

use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::ServiceSpec;
use crate::backup::preset::DatabasePreset;
use crate::container::{ContainerSpec, Mount};
use crate::service::image::ImageReference;

/// The manual's page on a change of the major version.
pub const UPGRADE_MANUAL: &str = "docs/storage/database-upgrades.md";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum DatabaseProduct {
    Postgres,
    Mysql,
    Mariadb,
    Redis,
}

/// A major version of a database, such as PostgreSQL 17 or MariaDB 10.11.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DatabaseVersion {
    product: DatabaseProduct,
    major: u32,
    /// The second number, where it is a part of the major version and is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    series: Option<u32>,
}

/// What a server does with the files of another major version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionMismatch {
    /// It converts them, and the earlier version cannot open them afterwards.
    Converts,
    CannotOpen,
}

impl DatabaseVersion {
    /// Reads the version from the tag of a well-known image; `None` for a tag such as `latest`.
    pub fn of_image(image: &str) -> Option<Self> {
        let ImageReference { name, tag: Some(tag), .. } = ImageReference::parse(image) else {
            return None;
        };
        let (product, number) = match name {
            "postgres" | "postgis" => (DatabaseProduct::Postgres, tag),
            // These begin with the version of the extension, as in `2.17.2-pg16`.
            "pgvector" | "timescaledb" => {
                (DatabaseProduct::Postgres, tag.split('-').find_map(|it| it.strip_prefix("pg"))?)
            }
            "mysql" => (DatabaseProduct::Mysql, tag),
            "mariadb" => (DatabaseProduct::Mariadb, tag),
            "redis" => (DatabaseProduct::Redis, tag),
            _ => return None,
        };
        Self::parse(product, number)
    }

    /// Parses the content of the file `PG_VERSION` in a data directory.
    pub fn of_postgres_files(content: &str) -> Option<Self> {
        Self::parse(DatabaseProduct::Postgres, content)
    }

    fn parse(product: DatabaseProduct, text: &str) -> Option<Self> {
        let number = text.split(|it: char| !it.is_ascii_digit() && it != '.').next()?;
        let mut parts = number.split('.').map(|it| it.parse().ok());
        // The tag of a user's own image may be a date.
        let major = parts.next()?.filter(|it| *it < 100)?;
        let has_series = match product {
            DatabaseProduct::Postgres => major < 10,
            DatabaseProduct::Mysql | DatabaseProduct::Mariadb => true,
            DatabaseProduct::Redis => false,
        };
        Some(Self { product, major, series: parts.next().flatten().filter(|_| has_series) })
    }

    /// Returns what this server does with the files of a version; `None` if it is its own, or that of another product.
    pub fn mismatch(self, files: Self) -> Option<VersionMismatch> {
        let (series, of_files) = self.series.zip(files.series).unwrap_or_default();
        let order = (self.major, series).cmp(&(files.major, of_files));
        if self.product != files.product || order.is_eq() {
            None
        } else if order.is_gt() && self.product != DatabaseProduct::Postgres {
            Some(VersionMismatch::Converts)
        } else {
            Some(VersionMismatch::CannotOpen)
        }
    }
}

impl fmt::Display for DatabaseVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let product = match self.product {
            DatabaseProduct::Postgres => "PostgreSQL",
            DatabaseProduct::Mysql => "MySQL",
            DatabaseProduct::Mariadb => "MariaDB",
            DatabaseProduct::Redis => "Redis",
        };
        write!(f, "{product} {}", self.major)?;
        self.series.map_or(Ok(()), |series| write!(f, ".{series}"))
    }
}

/// Checks that one of the `servers` on a volume can open one of the data directories that a restore would put there.
pub fn check_restored_files(
    source: &str,
    files: &[DatabaseVersion],
    servers: &[DatabaseVersion],
) -> Result<(), String> {
    let opens = |server: &DatabaseVersion| {
        files.iter().any(|it| server.mismatch(*it) != Some(VersionMismatch::CannotOpen))
    };
    match (files.first(), servers.first()) {
        (Some(files), Some(server)) if !servers.iter().any(opens) => Err(format!(
            "{source} has the files of {files}, which the service's {server} cannot open: restore a dump \
             that {files} has made, or deploy that version first ({UPGRADE_MANUAL})"
        )),
        _ => Ok(()),
    }
}

/// Whether a container runs a well-known database that has its data directory in a mount.
fn has_data_directory(container: &ContainerSpec, mount: &Mount) -> bool {
    let usual = match DatabasePreset::of_image(&container.image) {
        None => return false,
        Some(DatabasePreset::Postgres) => "/var/lib/postgresql",
        Some(DatabasePreset::Mysql) => "/var/lib/mysql",
        Some(DatabasePreset::Redis) => "/data",
    };
    let named = container.env.iter().find_map(|it| it.strip_prefix("PGDATA="));
    let target = Path::new(&mount.target);
    let overlaps = |path: &str| target.starts_with(path) || Path::new(path).starts_with(target);
    !mount.read_only && [named.unwrap_or(usual), "/bitnami"].into_iter().any(overlaps)
}

#[doc(hidden)]
impl ServiceSpec {
    /// Returns the mounts with the data directory of a well-known database, each with the version that its image names.
    pub fn database_mounts(&self) -> impl Iterator<Item = (&Mount, Option<DatabaseVersion>)> {
        self.task_template.containers().flat_map(|container| {
            let mounts = container.mounts.iter().filter(|it| has_data_directory(container, it));
            mounts.map(|it| (it, DatabaseVersion::of_image(&container.image)))
        })
    }

    /// Returns the version of the database that has its data directory in the volume with this name or template.
    pub fn database_in(&self, source: &str) -> Option<DatabaseVersion> {
        self.database_mounts().find(|(mount, _)| mount.source == source)?.1
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::VersionMismatch::{CannotOpen, Converts};
    use super::*;

    #[test]
    fn the_major_version_is_read_from_the_tag() {
        for (image, expected) in [
            ("postgres:17", "PostgreSQL 17"),
            ("host:5000/library/postgres:15.4-alpine3.20@sha256:00", "PostgreSQL 15"),
            ("postgres:9.6.24", "PostgreSQL 9.6"),
            ("postgres:18beta1", "PostgreSQL 18"),
            ("postgis/postgis:16-3.4", "PostgreSQL 16"),
            ("pgvector/pgvector:pg17", "PostgreSQL 17"),
            ("timescale/timescaledb:2.17.2-pg16-oss", "PostgreSQL 16"),
            ("mariadb:10.11.6", "MariaDB 10.11"),
            ("mysql:8-oracle", "MySQL 8"),
            ("redis:7.4", "Redis 7"),
            ("postgres:latest", ""),
            ("team/postgres:2027-01", ""),
            ("postgres:alpine3.20", ""),
            ("host:5000/postgres@sha256:00", ""),
            ("postgres-exporter:15", ""),
        ] {
            let version = DatabaseVersion::of_image(image);
            assert_eq!(version.map(|it| it.to_string()).unwrap_or_default(), expected, "{image}");
        }
    }

    #[test]
    fn only_postgres_refuses_older_files_and_no_server_opens_newer_ones() {
        for (files, server, expected) in [
            ("postgres:15.1", "postgres:15.8", None),
            ("postgres:15", "postgis:17-3.5", Some(CannotOpen)),
            ("postgres:17", "postgres:15", Some(CannotOpen)),
            ("mariadb:10.6", "mariadb:10.11", Some(Converts)),
            ("mysql:8.4", "mysql:8.0", Some(CannotOpen)),
            ("mysql:8.4", "mysql:8", None),
            ("mariadb:11.4", "mysql:8.4", None),
        ] {
            let [files, server] = [files, server].map(|it| DatabaseVersion::of_image(it).unwrap());
            assert_eq!(server.mismatch(files), expected, "{files} in {server}");
            let checked = check_restored_files("old", &[files], &[server]);
            assert_eq!(checked.is_err(), expected == Some(CannotOpen));
            assert!(check_restored_files("old", &[files, server], &[server]).is_ok());
        }
    }

    #[test]
    fn only_the_volume_with_the_data_directory_has_a_version() {
        for (target, variable, is_data) in [
            ("/var/lib/postgresql/data", "A=b", true),
            ("/var/lib/postgresql", "A=b", true),
            ("/backups", "A=b", false),
            ("/srv", "PGDATA=/srv/db", true),
            ("/var/lib/postgresql/data", "PGDATA=/srv/db", false),
        ] {
            let mount = json!({"Type": "volume", "Source": "db", "Target": target});
            let container = json!({"Image": "postgres:17", "Env": [variable], "Mounts": [mount]});
            let spec: ServiceSpec =
                serde_json::from_value(json!({"TaskTemplate": {"ContainerSpec": container}}))
                    .unwrap();
            assert_eq!(spec.database_in("db").is_some(), is_data, "{target} {variable}");
        }
    }
}
