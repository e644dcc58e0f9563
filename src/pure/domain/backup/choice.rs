//! Selects the backup to restore when the user names only a directory or bucket: the newest backup, unless it may hold
//! different data than the user intends.

use super::name::{BackupKind, BackupName};
use crate::collections::DynSort as _;
use crate::text::shell;
use crate::volume::data_set::{VolumeDataOrigin, VolumeDataSetId};

/// The error when no backup can be selected automatically, with the candidates that the user can choose from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSelectionError {
    /// The reason why no backup could be selected automatically.
    pub reason: NewestBackupSelectionError,
    /// The backups that the user can choose from, newest first: the newest file backup and the newest dump of each
    /// independent version of the volume's data.
    pub candidates: Vec<BackupName>,
}

/// The reason why the newest backup cannot be selected automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewestBackupSelectionError {
    /// There is no backup of the requested kind.
    Missing,
    /// A backup of the volume's files was requested, but a backup made by a dump command is newer.
    NewerDump,
    /// The newest backup was made from a volume that had been recreated empty, for example after `volume detach`, so the
    /// older backups hold different data.
    BeganEmpty,
    /// Another volume of the same name, with different data, was in use at the same time, as with replicas.
    Concurrent,
    /// The backup location holds backups of several volumes with this name, and there is no evidence that the newest
    /// backup's data replaced the data of the others.
    Unrelated,
}

/// Chooses the backup to restore among the backups of one volume. `other_slots` identifies the data that the volumes of
/// the service's other replicas hold now.
pub fn backup_to_restore(
    backups: &[BackupName],
    kind: BackupKind,
    other_slots: &[VolumeDataSetId],
) -> Result<BackupName, BackupSelectionError> {
    let refusal = |reason| BackupSelectionError { reason, candidates: candidates(backups) };
    let newest = backups.iter().filter(|it| it.kind == kind).max();
    let newest = newest.ok_or_else(|| refusal(NewestBackupSelectionError::Missing))?;
    match ambiguity(newest, backups, other_slots) {
        Some(reason) => Err(refusal(reason)),
        None => Ok(newest.clone()),
    }
}

fn ambiguity(
    newest: &BackupName,
    backups: &[BackupName],
    other_slots: &[VolumeDataSetId],
) -> Option<NewestBackupSelectionError> {
    let (own, others): (Vec<_>, Vec<_>) = backups.iter().partition(|it| it.has_same_data(newest));
    let first = own.iter().map(|it| it.time).min().unwrap_or(newest.time);
    let is_concurrent = others.iter().any(|it| it.time >= first)
        || newest.data_set.is_some_and(|it| other_slots.contains(&it));
    if is_concurrent {
        return Some(NewestBackupSelectionError::Concurrent);
    }
    match newest.data_set.map(|it| it.origin) {
        Some(VolumeDataOrigin::Empty) if !others.is_empty() => {
            Some(NewestBackupSelectionError::BeganEmpty)
        }
        // Backups that name no node were made before an upgrade. An upgrade keeps the data, so they cause no ambiguity.
        Some(VolumeDataOrigin::Existing) | None if others.iter().any(|it| it.node.is_some()) => {
            Some(NewestBackupSelectionError::Unrelated)
        }
        _ if newest.kind == BackupKind::Files && own.iter().any(|it| it.time > newest.time) => {
            Some(NewestBackupSelectionError::NewerDump)
        }
        _ => None,
    }
}

fn candidates(backups: &[BackupName]) -> Vec<BackupName> {
    let mut sorted: Vec<_> = backups.iter().collect();
    sorted.dyn_sort_by(|a, b| b.cmp(a));
    let mut newest: Vec<BackupName> = Vec::new();
    for backup in sorted {
        if !newest.iter().any(|it| it.kind == backup.kind && it.has_same_data(backup)) {
            newest.push(backup.clone());
        }
    }
    newest
}

impl BackupSelectionError {
    /// Formats the error, with a restore command for each candidate. `target` is the volume as the user named it, and
    /// `flags` returns the command's trailing flags for a backup kind.
    pub fn message(
        &self,
        target: &str,
        location: &str,
        flags: impl Fn(BackupKind) -> String,
    ) -> String {
        let reason = match (self.reason, self.candidates.first().map(|it| it.kind)) {
            (_, None) => return format!("{location} has no backup of {target}"),
            (NewestBackupSelectionError::Missing, Some(BackupKind::Files)) => {
                "there are only file backups, no dumps"
            }
            (NewestBackupSelectionError::Missing, Some(BackupKind::Dump)) => "there are only dumps",
            (NewestBackupSelectionError::NewerDump, _) => "the newest one is a dump",
            (NewestBackupSelectionError::BeganEmpty, _) => {
                "the newest one comes from a volume that began empty, and older ones hold other \
                 data"
            }
            (NewestBackupSelectionError::Concurrent, _) => {
                "the backups come from several volumes that were in use at the same time"
            }
            (NewestBackupSelectionError::Unrelated, _) => {
                "the backups may come from different volumes with the same name"
            }
        };
        let mut text = format!("choose one of the backups of {target} in {location}: {reason}");
        let directory = location.trim_end_matches('/');
        for backup in &self.candidates {
            let (flags, from) =
                (flags(backup.kind), shell::quote(&format!("{directory}/{backup}")));
            text += &format!("\n  swarm volume restore {target} --from {from}{flags}");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Backups from words such as `3_a_new-00000001.tar`, which begin with the hour.
    fn backups(words: &str) -> Vec<BackupName> {
        let name = |word: &str| format!("db-2026-12-21T0{}0000Z{}.zst", &word[..1], &word[1..]);
        words.split(' ').map(|word| BackupName::parse("db", &name(word)).unwrap()).collect()
    }

    fn chosen(words: &str, kind: BackupKind) -> Result<usize, NewestBackupSelectionError> {
        let all = backups(words);
        let chosen = backup_to_restore(&all, kind, &[]).map_err(|it| it.reason)?;
        Ok(all.iter().position(|it| *it == chosen).unwrap())
    }

    #[test]
    fn the_newest_backup_of_one_history_is_chosen() {
        for (words, expected) in [
            ("1.tar 2.tar", 1),
            ("2_b_new-00000001.tar 1_a_new-00000001.tar", 0),
            ("1.tar 2_a.tar", 1),
            ("1.tar 2_a_existing-00000001.tar", 1),
            ("1_a_new-00000001.tar 2_b_new-00000002.tar 3_b_restored-00000003.tar", 2),
            ("1_a_new-00000001.tar 2_b_copy-00000002.tar", 1),
            ("1_a_new-00000001.dump 2_a_new-00000001.tar", 1),
        ] {
            assert_eq!(chosen(words, BackupKind::Files), Ok(expected), "{words}");
        }
        assert_eq!(chosen("1.dump 2.dump 3.tar", BackupKind::Dump), Ok(1));
    }

    #[test]
    fn an_ambiguous_backup_is_not_chosen() {
        use NewestBackupSelectionError::{BeganEmpty, Concurrent, Missing, NewerDump, Unrelated};
        for (words, expected) in [
            ("1_a_new-00000001.tar 2_b_new-00000002.tar", BeganEmpty),
            ("1.tar 2_b_new-00000002.tar", BeganEmpty),
            ("1_a_new-00000001.dump 2_b_new-00000002.tar", BeganEmpty),
            ("1_a_copy-00000001.tar 2_b_new-00000002.tar 3_a_copy-00000001.tar", Concurrent),
            ("1_a_existing-00000001.tar 2_b_existing-00000002.tar", Unrelated),
            ("1_a.tar 2_b.tar", Unrelated),
            ("1_a_new-00000001.tar 2.tar", Unrelated),
            ("1.tar 2.dump", NewerDump),
            ("1.dump", Missing),
        ] {
            assert_eq!(chosen(words, BackupKind::Files), Err(expected), "{words}");
        }
    }

    #[test]
    fn a_replica_does_not_get_the_backup_of_another_one() {
        let all = backups("1_a_new-00000001.tar 2_b_restored-00000002.tar");
        let refused = backup_to_restore(&all, BackupKind::Files, &[all[1].data_set.unwrap()]);
        assert_eq!(refused.unwrap_err().reason, NewestBackupSelectionError::Concurrent);
    }

    #[test]
    fn a_refusal_has_a_command_for_the_newest_backup_of_each_data_set() {
        let all = backups("1_a_new-00000001.tar 2_a_new-00000001.tar 3_b_new-00000002.tar");
        let refused = backup_to_restore(&all, BackupKind::Files, &[]).unwrap_err();
        let message = refused.message("b/db", "/backup/", |_| " --credentials keys".to_owned());
        let command =
            |it| format!("  swarm volume restore b/db --from /backup/{it} --credentials keys");
        assert_eq!(message.lines().skip(1).collect::<Vec<_>>(), [&all[2], &all[1]].map(command));
        let none = backup_to_restore(&[], BackupKind::Files, &[]).unwrap_err();
        assert_eq!(none.message("db", "/backup", |_| String::new()), "/backup has no backup of db");
    }
}
