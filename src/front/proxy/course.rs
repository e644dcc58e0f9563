//! A request from its head to the end of its answer: what must be given back and written down then.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use http::HeaderValue;

use super::access::AccessEntry;
use super::body::Cargo;
use super::connect::SingleLine;
use super::desk::Desk;
use super::middleware::Seat;
use super::pools::Exchange;
use super::usage::Book;
use super::visit::Visit;
use crate::env::Instant;

/// A request that is being answered.
#[derive(Debug)]
pub(super) struct Course {
    pub(super) desk: Arc<Desk>,
    pub(super) visit: Arc<Visit>,
    /// The visitor, be it behind a proxy whose word counts.
    pub(super) client: IpAddr,
    /// When it came.
    pub(super) begun: Instant,
    /// Where it is counted, once it has a route.
    pub(super) book: Option<Arc<Book>>,
    /// Whether it can do no harm twice.
    pub(super) is_repeatable: bool,
    /// Its body, if it has one.
    pub(super) cargo: Option<Arc<Cargo>>,
    /// The task that answers.
    pub(super) exchange: Option<Exchange>,
    /// The connection to it, if the next request can use it.
    pub(super) line: Option<SingleLine>,
    /// Whether that connection is for this visitor alone.
    pub(super) is_alone: bool,
    /// Whether the task's answer has come to its end.
    pub(super) is_whole: bool,
    /// Bytes of the answer's body.
    pub(super) bytes: u64,
    /// Bytes from the visitor, and to it, after a change of protocol.
    upgraded: (u64, u64),
    /// Places that limits have given it.
    pub(super) seats: Vec<Seat>,
    /// The site whose script asks, where that matters.
    pub(super) origin: Option<HeaderValue>,
    /// Cookies that the visitor gets beside those of the task.
    pub(super) cookies: Vec<HeaderValue>,
    /// What the access log will tell.
    pub(super) access: Option<Box<AccessEntry>>,
}

impl Course {
    /// A request that has just come.
    pub(super) fn new(desk: Arc<Desk>, visit: Arc<Visit>) -> Self {
        let begun = desk.clock.instant();
        visit.begins(begun);
        Self {
            desk,
            client: visit.client,
            visit,
            begun,
            book: None,
            is_repeatable: false,
            cargo: None,
            exchange: None,
            line: None,
            is_alone: false,
            is_whole: false,
            bytes: 0,
            upgraded: (0, 0),
            seats: Vec::new(),
            origin: None,
            cookies: Vec::new(),
            access: None,
        }
    }

    /// A request without a body that is made on this one's behalf.
    pub(super) fn errand(&self) -> Self {
        let mut errand = Self::new(Arc::clone(&self.desk), Arc::clone(&self.visit));
        errand.client = self.client;
        errand.is_repeatable = true;
        errand
    }

    /// What goes on after the answer's head, when the protocol changes.
    pub(super) fn hand_over(&mut self) -> Self {
        let mut rest = Self::new(Arc::clone(&self.desk), Arc::clone(&self.visit));
        rest.begun = self.begun;
        rest.book.clone_from(&self.book);
        rest.exchange = self.exchange.take();
        rest.access = self.access.take();
        rest.seats = std::mem::take(&mut self.seats);
        self.line = None;
        rest
    }

    /// Lets another task answer instead, which has begun to.
    pub(super) fn change_over(&mut self, mut other: Self) {
        other.begun = self.begun;
        other.book.clone_from(&self.book);
        other.access = self.access.take();
        other.seats = std::mem::take(&mut self.seats);
        other.origin = self.origin.take();
        *self = other;
    }

    /// Counts the answer, whose body follows.
    pub(super) fn answers(&mut self, status: u16) {
        let took = self.desk.clock.instant().since(self.begun);
        self.book().answered(self.desk.thread, self.service(), status, took);
        if let Some(access) = &mut self.access {
            access.status = status;
        }
    }

    /// Notes bytes from the visitor, and to it, after a change of protocol.
    pub(super) const fn moved(&mut self, bytes: (u64, u64)) {
        self.upgraded = bytes;
    }

    fn book(&self) -> &Book {
        self.book.as_ref().unwrap_or(&self.desk.hall.elsewhere)
    }

    fn service(&self) -> &str {
        self.exchange.as_ref().map_or("", |it| it.backend().service.as_str())
    }
}

impl Drop for Course {
    fn drop(&mut self) {
        let now = self.desk.clock.instant();
        self.visit.ends(now);
        let received = self.cargo.as_ref().map_or(0, |it| it.bytes.load(Ordering::Relaxed));
        let bytes = (received + self.upgraded.0, self.bytes + self.upgraded.1);
        self.book().moved(self.desk.thread, self.service(), bytes);
        if let Some(access) = self.access.take() {
            let task = self.exchange.as_ref().map(|it| &**it.backend());
            self.desk.hall.tell(access.finish(task, bytes, now.since(self.begun)));
        }
        if let (Some(line), Some(exchange), true) =
            (self.line.take(), &self.exchange, self.is_whole)
            && !exchange.backend().is_gone()
            && !self.is_alone
        {
            exchange.backend().idle[self.desk.thread].keep(line, now);
        }
    }
}
