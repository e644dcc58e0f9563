//! Removes the DNS-01 records of orders. Records that cannot be removed, for example while the name server is down, are
//! tracked in a separate secret that outlives the order and its leader.

use std::sync::Arc;
use std::time::Duration;

use swarm_dns::{DnsRecordChange, TxtRecord};
use swarm_domain::certificate::{ACME, ACME_RECORDS, StoredAcmeRecordKind};
use swarm_domain::secret::Sensitive;
use swarm_domain::{Secret, SecretId, Timestamp};
use swarm_raft::ProposeError;

use super::acme_client::{AcmeClient, put, remove};

/// The interval between attempts to remove leftover DNS-01 challenge records.
const CLEANUP_RETRY_INTERVAL: Duration = Duration::from_secs(3600);
/// How long the removal of leftover DNS challenge records is retried. It is then given up, because the records are
/// harmless and the zone may have a new owner.
const LEFTOVER_TTL: Duration = Duration::from_secs(7 * 24 * 3600);

/// Formats a DNS-01 challenge record as it is stored in a label of the ACME order's secret.
pub(super) fn encode_record(record: &TxtRecord) -> String {
    format!("{} {}", record.name, record.value)
}

impl AcmeClient {
    /// Removes the DNS-01 challenge records that were written to DNS for an ACME order.
    pub(super) async fn clean_up_records(&self, order: SecretId) {
        let view = self.store.view();
        let labels = view.secrets.get(&order).map(|tracking_secret| &tracking_secret.spec.labels);
        let Some(stored_records) = labels.and_then(|labels| labels.get(ACME_RECORDS)) else {
            return;
        };
        let leftover = self.remove_records(stored_records).await.err().map(|(records, reason)| {
            tracing::warn!(
                records,
                reason,
                "cannot remove ACME challenge records from DNS; retrying later"
            );
            let labels = [
                (ACME, StoredAcmeRecordKind::Leftover.as_str().to_owned()),
                (ACME_RECORDS, records),
            ];
            let why = Sensitive::new(reason.as_bytes());
            put(&Arc::new(self.new_secret("acme-leftover", "", labels, why)))
        });
        // If this write fails, the records are merely removed a second time.
        if let Ok(change) = self.relabelled(order, [(ACME_RECORDS, None)]) {
            self.write([change].into_iter().chain(leftover).collect()).await.ok();
        }
    }

    /// Retries the removal of leftover DNS-01 challenge records if an attempt is due. `next` is the time of the next
    /// attempt, and `None` while there are no leftovers.
    pub(super) async fn retry_leftovers(
        &self,
        next: &mut Option<Timestamp>,
    ) -> Result<(), ProposeError> {
        let (view, now) = (self.store.view(), self.env.clock.now());
        if next.is_some_and(|next| now < next) {
            return Ok(());
        }
        *next = None;
        let is_leftover = |it: &&Arc<Secret>| {
            StoredAcmeRecordKind::of(it) == Some(StoredAcmeRecordKind::Leftover)
        };
        for tracking_secret in view.secrets.values().filter(is_leftover) {
            let stored_records =
                tracking_secret.spec.labels.get(ACME_RECORDS).map_or("", String::as_str);
            match self.remove_records(stored_records).await {
                Ok(()) => {}
                Err(_) if now.since(tracking_secret.meta.created_at) < LEFTOVER_TTL => {
                    *next = Some(now.after(CLEANUP_RETRY_INTERVAL));
                    continue;
                }
                Err((records, reason)) => {
                    tracing::warn!(
                        records,
                        reason,
                        "giving up on removing ACME challenge records from DNS: remove them \
                         manually"
                    );
                }
            }
            self.write(vec![remove(tracking_secret.id)]).await?;
        }
        Ok(())
    }

    /// Removes the listed DNS challenge records. The error contains the records that could not be removed, and the
    /// reason.
    async fn remove_records(&self, stored_records: &str) -> Result<(), (String, String)> {
        let writer = self.writer().await.map_err(|reason| (stored_records.to_owned(), reason))?;
        let (mut left, mut why) = (Vec::new(), None);
        for (name, value) in stored_records.split(',').filter_map(|text| text.split_once(' ')) {
            let record = TxtRecord { name: name.to_owned(), value: value.to_owned() };
            if let Err(reason) = writer.write(&record, DnsRecordChange::Remove).await {
                left.push(encode_record(&record));
                why = Some(reason);
            }
        }
        why.map_or(Ok(()), |reason| Err((left.join(","), reason)))
    }
}
