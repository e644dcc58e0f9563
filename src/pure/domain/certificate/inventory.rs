//! The cluster's certificates and ACME orders, and the leader's next step to obtain the certificates that routes need.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{
    ACME_CHALLENGE_SETTINGS, ACME_ERROR, ACME_FAILURES, ACME_NAMES, ACME_SERVER, ACME_URL,
    AcmeSpec, ProxyCertificateInfo, StoredAcmeRecordKind,
};
use crate::collections::DynSort as _;
use crate::{Secret, SecretId, Timestamp};

/// The retry delays after the first failures of an order, in minutes. Later retries wait a day.
const RETRY_DELAY_MINUTES: [u64; 3] = [1, 10, 100];
const MAX_BACKOFF: Duration = Duration::from_secs(24 * 3600);
/// The lower bound for an ACME order's retry delay, which shrinks as the certificate nears its expiry. Let's Encrypt
/// allows five failed validations per hour.
const MIN_DELAY_NEAR_EXPIRY: Duration = Duration::from_secs(15 * 60);
/// How long an expired certificate that no route uses is kept, in case the service returns.
const UNUSED_CERTIFICATE_TTL: Duration = Duration::from_secs(7 * 24 * 3600);
/// The maximum number of names per certificate (Let's Encrypt's limit).
const MAX_NAMES: usize = 100;

/// The state of an ACME order, as stored in its secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcmeOrderRecord {
    /// The secret that stores the order.
    pub secret: SecretId,
    /// The domain names of the ordered certificate, sorted.
    pub names: Vec<String>,
    /// The CA's ACME directory URL.
    pub server: String,
    /// The order's URL, once the CA has created the order.
    pub url: Option<String>,
    /// The number of failed attempts.
    pub failures: usize,
    /// The error of the last attempt; cleared when the order is retried.
    pub error: Option<String>,
    /// A summary of the DNS provider and external account binding settings under which the ACME order failed. The order
    /// is retried immediately when these settings change.
    pub challenge_settings: String,
    /// When the record was last updated.
    pub at: Timestamp,
}

impl AcmeOrderRecord {
    /// Reads the order from a secret; `None` if the secret holds no order.
    pub fn of(secret: &Secret) -> Option<Self> {
        if StoredAcmeRecordKind::of(secret) != Some(StoredAcmeRecordKind::Order) {
            return None;
        }
        let label = |name: &str| secret.spec.labels.get(name).cloned();
        Some(Self {
            secret: secret.id,
            names: label(ACME_NAMES)?.split(',').map(str::to_owned).collect(),
            server: label(ACME_SERVER)?,
            url: label(ACME_URL),
            failures: label(ACME_FAILURES).and_then(|it| it.parse().ok()).unwrap_or_default(),
            error: label(ACME_ERROR),
            challenge_settings: label(ACME_CHALLENGE_SETTINGS).unwrap_or_default(),
            at: secret.meta.updated_at,
        })
    }

    /// When the order is next attempted: immediately, unless it has failed.
    pub fn next_try(&self) -> Timestamp {
        if self.error.is_none() {
            return Timestamp::default();
        }
        let pause = RETRY_DELAY_MINUTES.get(self.failures.saturating_sub(1));
        self.at.after(pause.map_or(MAX_BACKOFF, |minutes| Duration::from_secs(minutes * 60)))
    }
}

/// The leader's next action in certificate management.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AcmeStep {
    /// Order a certificate, or continue an existing order.
    Order {
        /// The certificate's names, sorted.
        names: Vec<String>,
        replaces: Option<SecretId>,
    },
    Remove(Vec<SecretId>),
}

/// The next certificate management step, and when to plan again if nothing changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextAcmeStep {
    pub step: Option<AcmeStep>,
    /// When the next certificate management step may be due; `None` if only a change of the cluster state can make a step
    /// necessary.
    pub again: Option<Timestamp>,
}

/// The certificate status of a route's host names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateState {
    pub names: Vec<String>,
    /// The earliest expiry of the names' certificates; `None` if a name has no certificate.
    pub until: Option<Timestamp>,
    pub progress: CertificateProgress,
}

/// The progress of issuing or renewing a certificate, ordered from best to worst.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CertificateProgress {
    /// No new certificate is needed yet.
    Done,
    Ordering,
    /// The certificate cannot be ordered, for the given reason.
    Declined(String),
    /// The CA did not issue the certificate.
    Failed {
        /// The CA's error message, or the reason why the request failed.
        error: String,
        /// When the order is retried.
        again: Timestamp,
    },
}

#[derive(Clone, Debug, Default)]
pub struct CertificateInventory {
    acme: AcmeSpec,
    /// The reason why HTTP-01 challenges cannot currently succeed, if any.
    obstacle: Option<String>,
    sites: Vec<ProxyCertificateInfo>,
    orders: Vec<AcmeOrderRecord>,
    challenges: Vec<SecretId>,
    /// The renewal times that CAs have suggested (ACME Renewal Information).
    hints: BTreeMap<SecretId, Timestamp>,
}

impl CertificateInventory {
    /// Builds the inventory from a cluster's secrets. `obstacle` is the reason why HTTP-01 challenges cannot succeed,
    /// such as a service that publishes port 80.
    pub fn read<'a>(
        acme: AcmeSpec,
        obstacle: Option<String>,
        secrets: impl Iterator<Item = &'a Secret>,
    ) -> Self {
        let mut inventory = Self { acme, obstacle, ..Self::default() };
        for secret in secrets {
            inventory.sites.extend(ProxyCertificateInfo::of(secret));
            inventory.orders.extend(AcmeOrderRecord::of(secret));
            if StoredAcmeRecordKind::of(secret) == Some(StoredAcmeRecordKind::Challenge) {
                inventory.challenges.push(secret.id);
            }
        }
        inventory
    }

    /// Adds the renewal times that CAs have suggested (RFC 9773).
    #[must_use]
    pub fn with_hints(mut self, hints: BTreeMap<SecretId, Timestamp>) -> Self {
        self.hints = hints;
        self
    }

    /// The certificates that the cluster manages through ACME.
    pub fn managed(&self) -> impl Iterator<Item = &ProxyCertificateInfo> {
        self.sites.iter().filter(|site| site.by_acme)
    }

    /// Finds the ACME order for exactly these domain names, which must be sorted.
    pub fn order(&self, names: &[String]) -> Option<&AcmeOrderRecord> {
        self.orders.iter().find(|it| it.names == names && it.server == self.acme.directory())
    }

    /// Plans the next step for the host names that routes need. `wanted` has one list per route.
    pub fn plan(&self, wanted: &[Vec<String>], now: Timestamp) -> NextAcmeStep {
        let sets = self.name_groups(wanted, now);
        let mut again = Vec::new();
        let garbage = self.garbage(wanted, &sets, now, &mut again);
        if !garbage.is_empty() {
            return NextAcmeStep { step: Some(AcmeStep::Remove(garbage)), again: None };
        }
        let mut due = Vec::new();
        for names in sets {
            let note = self.order(&names);
            let next = note.map_or_else(Timestamp::default, |note| self.next_try(note));
            let next = next.max(self.renewal(&names));
            if next <= now {
                due.push((note.map_or(0, |note| note.failures), next, names));
            } else {
                again.push(next);
            }
        }
        // Orders that have failed go after those that have not.
        let step = due.into_iter().min().map(|(_, _, names)| {
            let replaces = names.iter().find_map(|name| self.best(name)).map(|site| site.secret);
            AcmeStep::Order { names, replaces }
        });
        NextAcmeStep { step, again: again.into_iter().min() }
    }

    /// The certificate status of a route's host names.
    pub fn state(&self, names: &[String], now: Timestamp) -> CertificateState {
        let each: Vec<_> = names.iter().map(|name| self.state_of(name, now)).collect();
        let until = each.iter().map(|(until, _)| *until).min().flatten();
        let progress = each.into_iter().map(|(_, progress)| progress).max();
        let progress = progress.unwrap_or(CertificateProgress::Done);
        CertificateState { names: names.to_vec(), until, progress }
    }

    /// When the last of the certificates for a host name expires or has expired; `None` if there is none.
    pub fn last_expiry(&self, name: &str) -> Option<Timestamp> {
        self.sites.iter().filter(|site| site.covers(name)).map(|site| site.until).max()
    }

    fn state_of(&self, name: &str, now: Timestamp) -> (Option<Timestamp>, CertificateProgress) {
        if let Some(own) = self.user_supplied(name, now) {
            return (Some(own.until), CertificateProgress::Done);
        }
        let best = self.best(name).filter(|site| site.is_valid(now));
        let until = best.map(|site| site.until);
        let is_of = |order: &&AcmeOrderRecord| order.names.iter().any(|it| it == name);
        let progress = if let Some(reason) = self.unorderable_reason(name) {
            match best {
                Some(site) if now < site.last_third() => CertificateProgress::Done,
                _ => CertificateProgress::Declined(reason),
            }
        } else if let Some(order) = self.orders.iter().find(is_of) {
            match order.error.clone().filter(|_| order.challenge_settings == self.acme.way()) {
                Some(error) => CertificateProgress::Failed { error, again: self.next_try(order) },
                None => CertificateProgress::Ordering,
            }
        } else if best.is_some_and(|site| now < self.renewal_of(site)) {
            CertificateProgress::Done
        } else {
            CertificateProgress::Ordering
        };
        (until, progress)
    }

    /// When a failed ACME order is retried: immediately if the ACME settings changed, since that may have fixed the
    /// failure. If the order replaces a certificate, the delay is at most a quarter of the time between now and that
    /// certificate's expiry.
    fn next_try(&self, order: &AcmeOrderRecord) -> Timestamp {
        if order.challenge_settings != self.acme.way() {
            return Timestamp::default();
        }
        let replaced = order.names.iter().filter_map(|name| self.best(name));
        let limits = replaced.map(|site| {
            let distance = site.until.max(order.at).since(site.until.min(order.at));
            order.at.after((distance / 4).max(MIN_DELAY_NEAR_EXPIRY))
        });
        limits.fold(order.next_try(), Timestamp::min)
    }

    /// The reason why no certificate can be ordered for a name.
    fn unorderable_reason(&self, name: &str) -> Option<String> {
        let obstacle = || self.obstacle.clone().filter(|_| self.acme.dns.is_empty());
        self.acme.refusal(name).or_else(obstacle)
    }

    /// The user-supplied certificate for a host name. The certificate is ignored on its last day of validity, so that an
    /// ACME certificate is ordered before it expires.
    fn user_supplied(&self, name: &str, now: Timestamp) -> Option<&ProxyCertificateInfo> {
        let own = self.sites.iter().filter(|site| !site.by_acme && site.covers(name));
        own.filter(|site| site.from <= now && now < site.last_day()).max_by_key(|site| site.until)
    }

    /// Groups host names into ACME orders: one certificate per route, without names that another order already has. A
    /// name is left out if a wildcard in the same order covers it, because Let's Encrypt refuses an order with both.
    fn name_groups(&self, wanted: &[Vec<String>], now: Timestamp) -> Vec<Vec<String>> {
        let is_ours = |name: &&String| {
            self.unorderable_reason(name).is_none() && self.user_supplied(name, now).is_none()
        };
        let mut sets: Vec<BTreeSet<&String>> =
            wanted.iter().map(|names| names.iter().filter(is_ours).collect()).collect();
        sets.dyn_sort_by(|one, other| other.len().cmp(&one.len()).then_with(|| one.cmp(other)));
        let mut taken = BTreeSet::new();
        let mut split = Vec::new();
        for set in sets {
            let is_covered = |name: &String| {
                let wildcard = name.split_once('.').map(|(_, parent)| format!("*.{parent}"));
                wildcard.is_some_and(|it| it != *name && set.contains(&it))
            };
            let needed = set.iter().copied().filter(|it| !is_covered(it));
            let names: Vec<String> = needed.filter(|it| taken.insert(*it)).cloned().collect();
            split.extend(names.chunks(MAX_NAMES).map(<[String]>::to_vec));
        }
        split
    }

    /// Ranks certificates for the same name: those from the configured CA first, then by latest expiry.
    fn rank(&self, site: &ProxyCertificateInfo) -> (bool, Timestamp, SecretId) {
        (self.is_current(site), site.until, site.secret)
    }

    /// Whether a certificate comes from the configured CA. Imported certificates, whose CA is unknown, are assumed to.
    fn is_current(&self, site: &ProxyCertificateInfo) -> bool {
        site.server.as_deref().is_none_or(|server| server == self.acme.directory())
    }

    fn best(&self, name: &str) -> Option<&ProxyCertificateInfo> {
        self.managed().filter(|site| site.covers(name)).max_by_key(|site| self.rank(site))
    }

    fn is_best(&self, site: &ProxyCertificateInfo, name: &str) -> bool {
        self.best(name).is_some_and(|best| best.secret == site.secret)
    }

    /// The earliest time at which one of the names needs a new certificate.
    fn renewal(&self, names: &[String]) -> Timestamp {
        let of = |name: &String| self.best(name).map(|site| self.renewal_of(site));
        names.iter().map(|name| of(name).unwrap_or_default()).min().unwrap_or_default()
    }

    fn renewal_of(&self, site: &ProxyCertificateInfo) -> Timestamp {
        if !self.is_current(site) {
            return Timestamp::default();
        }
        // Clamp the CA's suggestion, to avoid renewal loops and to leave time for retries.
        let lifetime = site.until.since(site.from);
        let [first, last] = [lifetime / 60, lifetime / 6 * 5].map(|after| site.from.after(after));
        let hint = self.hints.get(&site.secret);
        hint.map_or_else(|| site.last_third(), |hint| (*hint).clamp(first, last))
    }

    /// Lists the certificate and ACME secrets that are no longer needed. Adds to `again` the times at which further
    /// secrets can be removed.
    fn garbage(
        &self,
        wanted: &[Vec<String>],
        sets: &[Vec<String>],
        now: Timestamp,
        again: &mut Vec<Timestamp>,
    ) -> Vec<SecretId> {
        let mut garbage = Vec::new();
        let is_wanted = |order: &&AcmeOrderRecord| {
            let first = self.order(&order.names).map(|first| first.secret);
            first == Some(order.secret) && sets.contains(&order.names)
        };
        let kept = self.orders.iter().filter(is_wanted).count();
        garbage.extend(self.orders.iter().filter(|it| !is_wanted(it)).map(|it| it.secret));
        if kept == 0 {
            garbage.extend(&self.challenges);
        }
        for site in self.managed() {
            let mut names = wanted.iter().flatten().filter(|name| site.covers(name)).peekable();
            if names.peek().is_none() {
                let end = site.until.after(UNUSED_CERTIFICATE_TTL);
                if end <= now { garbage.push(site.secret) } else { again.push(end) }
            } else if names
                .all(|name| self.user_supplied(name, now).is_some() || !self.is_best(site, name))
            {
                garbage.push(site.secret);
            }
        }
        garbage
    }
}

#[cfg(test)]
mod tests;
