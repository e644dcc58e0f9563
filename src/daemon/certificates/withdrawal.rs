//! Takes the records of orders out of DNS again. Those that stay, as when the name server is away, get a note of their own,
//! which outlives the order and its leader.

use std::sync::Arc;
use std::time::Duration;

use super::clerk::{Clerk, put, remove};
use crate::dns::{RecordChange, TxtRecord};
use crate::domain::certificate::{ACME, ACME_RECORDS, AcmeNote};
use crate::domain::secret::Sensitive;
use crate::domain::{Secret, SecretId, Timestamp};
use crate::raft::ProposeError;

/// The pause between two tries to remove records that have stayed.
const PAUSE: Duration = Duration::from_secs(3600);
/// When they are given up: they do no harm, and the zone may have moved to other hands.
const PATIENCE: Duration = Duration::from_secs(7 * 24 * 3600);

/// A record as notes have it.
pub(super) fn text(record: &TxtRecord) -> String {
    format!("{} {}", record.name, record.value)
}

impl Clerk {
    /// Removes the records that an order has written into DNS.
    pub(super) async fn withdraw(&self, order: SecretId) {
        let view = self.store.view();
        let labels = view.secrets.get(&order).map(|note| &note.spec.labels);
        let Some(noted) = labels.and_then(|labels| labels.get(ACME_RECORDS)) else { return };
        let leftover = self.remove_records(noted).await.err().map(|(records, reason)| {
            tracing::warn!(records, reason, "records stay in DNS for now");
            let labels = [(ACME, AcmeNote::Leftover.as_str().to_owned()), (ACME_RECORDS, records)];
            let why = Sensitive::new(reason.as_bytes());
            put(&Arc::new(self.secret("acme-leftover", "", labels, why)))
        });
        // Without this they would only be removed again.
        if let Ok(change) = self.relabelled(order, [(ACME_RECORDS, None)]) {
            self.write([change].into_iter().chain(leftover).collect()).await.ok();
        }
    }

    /// Tries again to remove records that have stayed, unless that was done a short while ago: `next` says when it is time,
    /// and is absent while there are none.
    ///
    /// # Errors
    /// When the state takes no changes.
    pub(super) async fn sweep(&self, next: &mut Option<Timestamp>) -> Result<(), ProposeError> {
        let (view, now) = (self.store.view(), self.env.clock.now());
        if next.is_some_and(|next| now < next) {
            return Ok(());
        }
        *next = None;
        let is_leftover = |it: &&Arc<Secret>| AcmeNote::of(it) == Some(AcmeNote::Leftover);
        for note in view.secrets.values().filter(is_leftover) {
            let noted = note.spec.labels.get(ACME_RECORDS).map_or("", String::as_str);
            match self.remove_records(noted).await {
                Ok(()) => {}
                Err(_) if now.since(note.meta.created_at) < PATIENCE => {
                    *next = Some(now.after(PAUSE));
                    continue;
                }
                Err((records, reason)) => {
                    tracing::warn!(records, reason, "records stay in DNS: remove them by hand");
                }
            }
            self.write(vec![remove(note.id)]).await?;
        }
        Ok(())
    }

    /// Removes the records of a note. An error has those that stay, and why.
    async fn remove_records(&self, noted: &str) -> Result<(), (String, String)> {
        let writer = self.writer().await.map_err(|reason| (noted.to_owned(), reason))?;
        let (mut left, mut why) = (Vec::new(), None);
        for (name, value) in noted.split(',').filter_map(|text| text.split_once(' ')) {
            let record = TxtRecord { name: name.to_owned(), value: value.to_owned() };
            if let Err(reason) = writer.write(&record, RecordChange::Remove).await {
                left.push(text(&record));
                why = Some(reason);
            }
        }
        why.map_or(Ok(()), |reason| Err((left.join(","), reason)))
    }
}
