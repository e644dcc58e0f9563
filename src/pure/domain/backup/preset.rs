//! The databases that can be dumped and loaded without a user's command. The agent has their scripts.

use crate::service::image::ImageReference;

/// A database whose name can stand in place of a dump command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatabasePreset {
    /// The server of the image `postgres`.
    Postgres,
    /// The server of the image `mysql` or `mariadb`.
    Mysql,
    /// The server of the image `redis` or `valkey`.
    Redis,
}

impl DatabasePreset {
    /// Parses the value of `swarm.backup.dump` or `--dump`; `None` for a user's own command.
    pub fn named(dump: &str) -> Option<Self> {
        match dump.trim() {
            "postgres" => Some(Self::Postgres),
            "mysql" | "mariadb" => Some(Self::Mysql),
            "redis" | "valkey" => Some(Self::Redis),
            _ => None,
        }
    }

    /// Returns the database that a well-known image runs, from any registry.
    pub fn of_image(image: &str) -> Option<Self> {
        match ImageReference::parse(image).name {
            "postgis" | "pgvector" | "timescaledb" => Some(Self::Postgres),
            name => Self::named(name),
        }
    }

    pub const fn name(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::Mysql => "mysql",
            Self::Redis => "redis",
        }
    }
}

/// Whether a dump setting is a shell command that a user has written, which amounts to `exec` in the container.
pub fn is_own_command(dump: &str) -> bool {
    !dump.is_empty() && DatabasePreset::named(dump).is_none()
}

#[cfg(test)]
mod tests {
    use super::DatabasePreset;

    #[test]
    fn an_image_is_recognized_by_the_last_part_of_its_name() {
        for prefix in ["", "library/", "redis:5000/mysql/"] {
            for suffix in ["", ":17", ":redis@sha256:00", "@sha256:00"] {
                let preset =
                    |name: &str| DatabasePreset::of_image(&format!("{prefix}{name}{suffix}"));
                assert_eq!(preset("postgres"), Some(DatabasePreset::Postgres));
                assert_eq!(preset("mariadb"), Some(DatabasePreset::Mysql));
                assert_eq!(preset("postgres-exporter"), None);
            }
        }
    }
}
