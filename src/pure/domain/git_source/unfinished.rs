//! What the deployments from git that were superseded or interrupted have left for the next one to finish or undo.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::GitCommit;
use crate::stack::{DeployNumber, DeployOutcome, DeployRecord, DeploySource};

/// The changes of the deployments that have neither succeeded nor been rolled back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfinishedDeploys {
    /// The services that they have created or updated.
    pub changed_services: BTreeSet<String>,
    /// The services that they have created.
    pub created_services: BTreeSet<String>,
    /// The deployment to which the stack returns if the next one fails. It is set if another commit has changed the stack
    /// since, because the previous specs of the services may then be that commit's.
    pub restore_to: Option<DeployNumber>,
}

impl UnfinishedDeploys {
    /// Reads the interrupted deployments of `author` at the end of a stack's history, before `next` is deployed.
    pub fn from_history(history: &[DeployRecord], author: &str, next: &GitCommit) -> Self {
        let is_unfinished =
            |it: &&DeployRecord| it.author == author && it.outcome == DeployOutcome::Interrupted;
        let count = history.iter().rev().take_while(is_unfinished).count();
        let (earlier, unfinished) = history.split_at(history.len() - count);
        let is_next = |it: &DeployRecord| matches!(&it.source, DeploySource::Git { commit, .. } if commit == next.as_str());
        let restore_to = match unfinished.first().map(|it| &it.source) {
            Some(DeploySource::Rollback { to }) => *to,
            _ if unfinished.iter().all(is_next) => None,
            _ => earlier
                .iter()
                .rfind(|it| it.outcome != DeployOutcome::RolledBack)
                .map(|it| it.number),
        };
        let changes = || unfinished.iter().map(|it| &it.changes);
        let created_services: BTreeSet<_> = changes().flat_map(|it| it.created.clone()).collect();
        let updated = changes().flat_map(|it| it.updated.clone()).collect();
        Self { changed_services: &created_services | &updated, created_services, restore_to }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Timestamp;
    use DeployOutcome::{Failed, Interrupted, RolledBack, Succeeded};

    fn git(digit: &str) -> DeploySource {
        DeploySource::Git { url: String::new(), commit: digit.repeat(40) }
    }

    /// Returns what commit `f` finds after these deployments, each of which has created a service named like its number.
    fn found(deploys: &[(DeploySource, DeployOutcome)]) -> (Option<DeployNumber>, String) {
        let record =
            |((source, outcome), number): (&(DeploySource, DeployOutcome), DeployNumber)| {
                let mut record = DeployRecord::new(number, source.clone(), Timestamp(0));
                record.changes.created.push(number.to_string());
                let author = if *source == DeploySource::CommandLine { "anna" } else { "git:shop" };
                DeployRecord { author: author.to_owned(), outcome: *outcome, ..record }
            };
        let history: Vec<_> = deploys.iter().zip(1..).map(record).collect();
        let found =
            UnfinishedDeploys::from_history(&history, "git:shop", &"f".repeat(40).parse().unwrap());
        (found.restore_to, found.created_services.into_iter().collect())
    }

    #[test]
    fn a_failure_returns_to_the_deployment_before_the_superseded_commits() {
        let good = (git("a"), Succeeded);
        let superseded = [
            good.clone(),
            (git("b"), RolledBack),
            (git("c"), Interrupted),
            (git("f"), Interrupted),
        ];
        assert_eq!(found(&superseded), (Some(1), "34".to_owned()));
        let returning = (DeploySource::Rollback { to: Some(1) }, Interrupted);
        assert_eq!(found(&[good.clone(), (git("b"), Failed), returning]).0, Some(1));
        assert_eq!(found(&[(git("b"), Interrupted)]), (None, "1".to_owned()));
        assert_eq!(found(&[good.clone(), (git("f"), Interrupted)]), (None, "2".to_owned()));
        assert_eq!(found(&[good, (DeploySource::CommandLine, Interrupted)]), (None, String::new()));
    }
}
