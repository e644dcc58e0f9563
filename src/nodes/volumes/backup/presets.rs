//! The scripts that dump and load databases in their containers.
//!
//! A script loads the whole dump beside the live data and only then switches to it, so it may be killed, or lose its input, at
//! any time. A dump's first bytes tell which preset loads it. Later releases must load the dumps that these scripts write.
//!
//! The next load removes the temporary databases (`swarm_new_…`, `swarm_old_…`) of an interrupted one. The dump's main database
//! gets the target's name for it, unless the dump has a database of that name too. Besides the password, the scripts read the
//! images' variables for the user and the database, and `REDISCLI_AUTH` or `VALKEYCLI_AUTH`.
//!
//! The preset `postgres` creates missing roles with the passwords from the dump. It loads with `public` on the search path,
//! because constraints and indexes often use functions that rely on that. It does not dump `ALTER SYSTEM`, `ALTER ROLE ALL` or
//! `GRANT … ON PARAMETER`. The preset `mysql` fails on a line break in a database's name. The dump of `redis` passes through the
//! container's `/tmp`, or `/dev/shm` if that is read-only. During its switch, the server refuses writes, and briefly reads.
//!
//! The empty search path of `pg_dump` would not keep a database's users from running code during a PostgreSQL load: the functions
//! of their constraints run as the loading superuser.

use swarm_domain::backup::preset::DatabasePreset;

const COMMON: &str = include_str!("presets/common.sh");

#[derive(Clone, Copy, Debug)]
pub(crate) enum PresetFunction {
    Dump,
    /// Replaces the server's data with the dump on its input.
    Load,
    /// Waits until the server has started and accepts the login.
    Ready,
    /// Loads the dump on its input, checks that its content is there, and prints a summary.
    Verify,
}

/// The arguments of `sh` that call a function of a preset's script. The script is also an argument, to start itself again.
pub(crate) fn arguments(preset: DatabasePreset, function: PresetFunction) -> Vec<String> {
    let function = match function {
        PresetFunction::Dump => "dump",
        PresetFunction::Load => "load",
        PresetFunction::Ready => "ready",
        PresetFunction::Verify => "verify",
    };
    let own = match preset {
        DatabasePreset::Postgres => include_str!("presets/postgres.sh"),
        DatabasePreset::Mysql => include_str!("presets/mysql.sh"),
        DatabasePreset::Redis => include_str!("presets/redis.sh"),
    };
    let script = [COMMON, own].concat();
    ["-c", r#"eval "$1"; "$2""#, "sh", &script, function].map(str::to_owned).to_vec()
}

/// Returns the preset that loads a dump with this beginning.
pub(crate) fn of_dump(beginning: &[u8]) -> Option<DatabasePreset> {
    let signatures = [
        ("-- swarm preset postgres 1\n", DatabasePreset::Postgres),
        ("-- swarm preset mysql 1\n", DatabasePreset::Mysql),
        ("REDIS0", DatabasePreset::Redis),
        ("VALKEY0", DatabasePreset::Redis),
    ];
    let found = signatures.into_iter().find(|(text, _)| beginning.starts_with(text.as_bytes()));
    found.map(|(_, preset)| preset)
}
