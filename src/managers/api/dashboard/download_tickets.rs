//! The downloads of backups that wait for their clients.
//!
//! A browser saves a file without holding it in memory only if it follows a link, and a link cannot send the page secret. So the
//! page starts the download with its whole session, and gets a random ticket for the link. The ticket replaces only the page
//! secret, and only once: the link's request still needs the cookie of the same session, and is authorized like any other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use http::request::Parts;
use parking_lot::{Mutex, MutexGuard};
use swarm_api_types::accounts::browser::{PAGE_SECRET_HEADER, download_ticket};
use swarm_app::App;
use swarm_app::volumes::steps::ProgressEvent;
use swarm_domain::text::base64;
use tokio::sync::mpsc;

/// How long a ticket stays valid once its backup is verified. A tab in the background may run its timers only once a minute.
const TICKET_TTL: Duration = Duration::from_secs(120);
/// How often a download is checked for whether its backup is verified.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A download that no client reads yet.
#[derive(Debug)]
pub(crate) struct PendingDownload {
    pub(crate) account: String,
    pub(crate) volume: String,
    pub(crate) file_name: String,
    /// The page secret of the browser's session that has started the download.
    pub(crate) page_secret: Option<HeaderValue>,
    pub(crate) events: mpsc::Receiver<ProgressEvent>,
}

/// The pending downloads by their tickets. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct DownloadTickets(Arc<Mutex<BTreeMap<String, PendingDownload>>>);

impl DownloadTickets {
    fn pending(&self) -> MutexGuard<'_, BTreeMap<String, PendingDownload>> {
        self.0.lock()
    }

    /// Returns a ticket for a download, which is cancelled if the ticket expires.
    pub(crate) fn issue(&self, app: &App, download: PendingDownload) -> String {
        let ticket = base64::encode_url(&app.env.entropy.key()).trim_end_matches('=').to_owned();
        self.pending().insert(ticket.clone(), download);
        let (tickets, key, clock) = (self.clone(), ticket.clone(), Arc::clone(&app.env.clock));
        app.scope.spawn("download ticket", async move {
            while tickets.is_verifying(&key) {
                clock.sleep(POLL_INTERVAL).await;
            }
            clock.sleep(TICKET_TTL).await;
            tickets.pending().remove(&key);
        });
        ticket
    }

    fn is_verifying(&self, ticket: &str) -> bool {
        self.pending().get(ticket).is_some_and(|it| it.events.is_empty() && !it.events.is_closed())
    }

    /// Gives a request with a valid ticket the page secret that the ticket stands for.
    pub(crate) fn add_page_secret(&self, request: &mut Parts) {
        let ticket = download_ticket(&request.method, request.uri.path());
        if let Some(secret) = ticket.and_then(|it| self.pending().get(&it)?.page_secret.clone()) {
            request.headers.insert(PAGE_SECRET_HEADER, secret);
        }
    }

    /// Uses up a ticket, if it was issued to this account for this volume.
    pub(crate) fn redeem(
        &self,
        ticket: &str,
        account: &str,
        volume: &str,
    ) -> Option<PendingDownload> {
        let mut pending = self.pending();
        pending.get(ticket).filter(|it| it.account == account && it.volume == volume)?;
        pending.remove(ticket)
    }
}
