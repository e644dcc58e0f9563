//! Solves ACME challenges: DNS-01 with TXT records, or HTTP-01 through the reverse proxies on port 80.
//!
//! For HTTP-01, the leader waits until the nodes confirm that they have the responses before it asks the CA to validate.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use instant_acme::{AuthorizationStatus, ChallengeStatus, ChallengeType, KeyAuthorization, Order};
use swarm_dns::{DnsRecordChange, PublicZoneClient, TxtRecord};
use swarm_domain::SecretId;
use swarm_domain::certificate::{ACME, ACME_RECORDS, StoredAcmeRecordKind};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::secret::Sensitive;

use super::acme_client::{AcmeClient, AcmeError, is_transient, put};
use super::cleanup;
use super::records::DnsRecordWriter;

/// How long the nodes may take to receive the HTTP-01 challenge responses.
const DISTRIBUTION_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the leader checks whether all nodes have received the challenge responses.
const DISTRIBUTION_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long to wait for the CA to validate one domain name before writing the next challenge record that has the same DNS
/// name.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(60);
const VALIDATION_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The challenge of an authorization that the CA has not validated yet.
struct PendingChallenge {
    /// The domain name to validate, as it appears in the ACME order.
    name: String,
    token: String,
    key_authorization: KeyAuthorization,
    /// Whether a previous leader has already asked the CA to validate the challenge.
    is_submitted: bool,
}

impl AcmeClient {
    /// Solves the challenges of an order and asks the CA to validate them. Returns the reason why DNS-01 failed, if a
    /// name fell back to HTTP-01.
    pub(super) async fn solve_challenges(
        &self,
        order: &mut Order,
        order_secret: SecretId,
    ) -> Result<Option<String>, AcmeError> {
        let (done, dns_error) = match self.acme.dns.as_str() {
            "" => (BTreeSet::new(), None),
            _ => self.solve_dns01(order, order_secret).await?,
        };
        self.solve_http01(order, &done).await?;
        Ok(dns_error)
    }

    /// Publishes the DNS-01 records and asks the CA to validate them. Returns the names for which this succeeded and, if
    /// it failed for any name, the reason.
    async fn solve_dns01(
        &self,
        order: &mut Order,
        order_secret: SecretId,
    ) -> Result<(BTreeSet<String>, Option<String>), AcmeError> {
        let (mut done, mut dns_error) = (BTreeSet::new(), None);
        let mut pending = Vec::new();
        for it in pending_challenges(order, ChallengeType::Dns01).await? {
            if it.is_submitted {
                done.insert(it.name);
            } else {
                pending.push((it.name, it.key_authorization.dns_value()));
            }
        }
        if pending.is_empty() {
            return Ok((done, dns_error));
        }
        let writer = match self.writer().await {
            Ok(writer) => writer,
            Err(reason) if pending.iter().any(|(name, _)| name.starts_with("*.")) => {
                return Err(reason.into());
            }
            Err(reason) => return Ok((done, Some(reason))),
        };
        let mut left = Vec::new();
        for (name, value) in pending {
            let record = writer.record(&name, value).await;
            left.push((name, record));
        }
        while !left.is_empty() {
            let mut taken = BTreeSet::new();
            let is_now = |(_, record): &(String, TxtRecord)| {
                taken.insert(record.name.clone()) || !writer.is_one_record_per_name()
            };
            let (round, later): (Vec<_>, Vec<_>) = left.into_iter().partition(is_now);
            left = later;
            self.store_pending_records(order_secret, round.iter().map(|(_, record)| record))
                .await?;
            let mut fails = |name: &str, reason: String| {
                if name.starts_with("*.") {
                    return Err(AcmeError::from(reason));
                }
                dns_error = Some(reason);
                Ok(())
            };
            let (mut placed, mut written) = (Vec::new(), BTreeSet::new());
            for (name, record) in &round {
                match ensure_record(&writer, record).await {
                    Ok(()) => placed.push((name, record)),
                    Err(reason) => fails(name, reason)?,
                }
            }
            for (name, record) in placed {
                match writer.wait_for_propagation(record).await {
                    Ok(()) => {
                        written.insert(name.clone());
                    }
                    Err(reason) => fails(name, reason)?,
                }
            }
            request_validation(order, ChallengeType::Dns01, |name| written.contains(name)).await?;
            if !left.is_empty() {
                self.wait_for_validation(order, &written).await?;
                self.clean_up_records(order_secret).await;
            }
            done.append(&mut written);
        }
        Ok((done, dns_error))
    }

    /// Distributes the HTTP-01 responses to the reverse proxies, waits until they have them, and asks the CA to validate.
    async fn solve_http01(
        &self,
        order: &mut Order,
        done: &BTreeSet<String>,
    ) -> Result<(), AcmeError> {
        let pending = pending_challenges(order, ChallengeType::Http01).await?;
        let pending = pending.into_iter().filter(|it| !done.contains(&it.name));
        let responses: BTreeMap<String, String> =
            pending.map(|it| (it.token, it.key_authorization.as_str().to_owned())).collect_map();
        if responses.is_empty() {
            return Ok(());
        }
        let data = serde_json::to_vec(&responses).map_err(|error| error.to_string())?;
        let labels = [(ACME, StoredAcmeRecordKind::Challenge.as_str().to_owned())];
        let mut changes = self.garbage(StoredAcmeRecordKind::Challenge);
        let secret = self.new_secret("acme-challenge", "", labels, Sensitive::new(&data));
        changes.push(put(&Arc::new(secret)));
        let revision = self.write(changes).await?;
        let distributed = async {
            while (self.applied_revision)() < revision {
                self.env.clock.sleep(DISTRIBUTION_POLL_INTERVAL).await;
            }
        };
        if self.env.clock.timeout(DISTRIBUTION_TIMEOUT, distributed).await.is_err() {
            tracing::debug!("not all nodes have received the ACME challenge responses yet");
        }
        request_validation(order, ChallengeType::Http01, |name| !done.contains(name)).await
    }

    /// Stores the DNS-01 challenge records in the secret that tracks the ACME order before they are written to DNS, so
    /// that any later leader can remove them.
    async fn store_pending_records(
        &self,
        order_secret: SecretId,
        records: impl Iterator<Item = &TxtRecord>,
    ) -> Result<(), AcmeError> {
        let view = self.store.view();
        let labels = view.secrets.get(&order_secret).map(|order_secret| &order_secret.spec.labels);
        let stored_records = labels.and_then(|labels| labels.get(ACME_RECORDS)).map(String::as_str);
        let mut texts: BTreeSet<String> =
            stored_records.into_iter().flat_map(|it| it.split(',')).map(str::to_owned).collect();
        texts.extend(records.map(cleanup::encode_record));
        let texts: Vec<String> = texts.into_iter().collect();
        let change = self.relabelled(order_secret, [(ACME_RECORDS, Some(texts.join(",")))])?;
        self.write(vec![change]).await?;
        Ok(())
    }

    pub(super) async fn writer(&self) -> Result<DnsRecordWriter, String> {
        let client = PublicZoneClient::new(&self.env, self.resolvers.clone());
        DnsRecordWriter::open(&self.env, &self.acme, &self.store.view(), client).await
    }

    /// Waits until the ACME CA has validated or rejected the challenges of the given domain names.
    async fn wait_for_validation(
        &self,
        order: &mut Order,
        names: &BTreeSet<String>,
    ) -> Result<(), AcmeError> {
        let started_at = self.env.clock.instant();
        loop {
            let mut is_pending = false;
            let mut authorizations = order.authorizations();
            while let Some(authorization) = authorizations.next().await {
                let mut authorization = authorization?;
                if names.contains(&authorization.identifier().to_string()) {
                    let now = authorization.refresh().await?.status;
                    is_pending |= now == AuthorizationStatus::Pending;
                }
            }
            if !is_pending || self.env.clock.instant().since(started_at) > VALIDATION_TIMEOUT {
                return Ok(());
            }
            self.env.clock.sleep(VALIDATION_POLL_INTERVAL).await;
        }
    }
}

/// Writes a DNS-01 challenge record, unless a previous leader has already done so.
async fn ensure_record(writer: &DnsRecordWriter, record: &TxtRecord) -> Result<(), String> {
    if writer.is_propagated(record).await {
        return Ok(());
    }
    writer.write(record, DnsRecordChange::Add).await
}

/// Returns the challenges of one type for all pending authorizations of an order.
async fn pending_challenges(
    order: &mut Order,
    kind: ChallengeType,
) -> Result<Vec<PendingChallenge>, AcmeError> {
    let mut pending = Vec::new();
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }
        let name = authorization.identifier().to_string();
        if let Some(challenge) = authorization.challenge(kind.clone()) {
            let (token, key_authorization) =
                (challenge.token.clone(), challenge.key_authorization());
            let is_submitted = challenge.status != ChallengeStatus::Pending;
            pending.push(PendingChallenge { name, token, key_authorization, is_submitted });
        } else if kind == ChallengeType::Http01 && !name.starts_with("*.") {
            return Err("the CA does not offer the HTTP-01 challenge".to_owned().into());
        }
    }
    Ok(pending)
}

/// Asks the CA to validate the challenges of the selected names.
async fn request_validation(
    order: &mut Order,
    kind: ChallengeType,
    is_selected: impl Fn(&str) -> bool,
) -> Result<(), AcmeError> {
    let mut refused = BTreeMap::new();
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        let name = authorization.identifier().to_string();
        if authorization.status != AuthorizationStatus::Pending || !is_selected(&name) {
            continue;
        }
        let challenge = authorization.challenge(kind.clone());
        if let Some(mut challenge) = challenge.filter(|it| it.status == ChallengeStatus::Pending) {
            match challenge.set_ready().await {
                Err(instant_acme::Error::Api(problem)) if !is_transient(&problem) => {
                    refused.insert(name, problem);
                }
                result => result?,
            }
        }
    }
    // A CA may refuse a second request, and that of the previous leader can take effect after the challenge's status was read.
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        let Some(problem) = refused.remove(&authorization.identifier().to_string()) else {
            continue;
        };
        let challenges = &authorization.refresh().await?.challenges;
        if !challenges
            .iter()
            .any(|it| matches!(it.status, ChallengeStatus::Processing | ChallengeStatus::Valid))
        {
            return Err(instant_acme::Error::Api(problem).into());
        }
    }
    Ok(())
}
