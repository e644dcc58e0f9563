//! The exceptions to the oracles. Each one quotes the manual, so that none exists of which users are not told.

/// Words from the manual's page on failures.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limit(&'static str);

macro_rules! limits {
    ($($name:ident: $quote:literal,)*) => {
        impl Limit {
            $(pub(super) const $name: Self = Self($quote);)*
            const ALL: &[Self] = &[$(Self::$name),*];
        }
    };
}

limits! {
    NO_NEWS_WITHOUT_LEADER: "A node that reaches no manager does not learn of tasks",
    ROUTES_NEED_DAEMON: "A node whose own daemon hangs or has exited keeps sending traffic to the tasks that it chose last",
    UNKNOWN_DEPENDENCY: "even if a broken link between two nodes keeps it from its database",
    FENCING: "it is stopped after 20 s",
    STOPPED_DAEMON: "no successor starts until the node is back or removed",
    STOP_FIRST: "An update that stops each task before it starts the new one (the default)",
    WRITER_WAITS_FOR_ENGINE: "a `swarm.once` task that the engine was already asked to start, since it may be running",
    REPLACED: "each keeps its traffic until a replacement serves",
    UNNOTICED_FAULT: "An update, a drain or a scale-down takes no account of a fault before the node is `Down` or degraded",
    DRAIN: "A drain stops a task even if no other node can start its successor",
    EVICTION_IS_FINAL: "A task that was told to stop while no node reached its host is not used again",
    HOLD: "So the managers wait before they replace these tasks",
}

impl Limit {
    /// Returns the condition, and logs the exception for `--log sim=trace`.
    pub(super) fn applies_if(self, condition: bool) -> bool {
        if condition {
            tracing::trace!(limit = self.0, "an exception applies");
        }
        condition
    }
}

#[test]
fn every_exception_is_in_the_manual() {
    let page = std::fs::read_to_string("docs/operating/failures.md").unwrap();
    let page = page.split_whitespace().collect::<Vec<_>>().join(" ");
    let missing: Vec<_> = Limit::ALL.iter().filter(|it| !page.contains(it.0)).collect();
    assert!(missing.is_empty(), "the manual lacks {missing:#?}");
}
