//! The exceptions to the oracles, and the manual's times. Both come from the lists in `tests/failures`, which the fault campaign
//! reads too, and checks against the manual. An ID that a list lacks is a compile error.

use std::time::Duration;

/// The ID of an exception in `limits.txt`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limit(&'static str);

macro_rules! limits {
    ($($name:ident,)*) => {
        impl Limit {
            $(pub(super) const $name: Self = {
                after_id(include_bytes!("../../../failures/limits.txt"), stringify!($name));
                Self(stringify!($name))
            };)*
        }
    };
}

limits! {
    DRAIN,
    EVICTION_IS_FINAL,
    HOLD,
    REPLACED,
    SHARE_IS_FENCED,
    STALE_ROUTING,
    STOPPED_DAEMON,
    STOP_FIRST,
    UNKNOWN_TASK,
    UNNOTICED_FAULT,
    UNSEEN_DEPENDENCY,
    WRITER_WAITS_FOR_ENGINE,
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

/// Returns a time of `times.txt`, which must be a whole number of seconds.
pub(super) const fn manual_time(id: &str) -> Duration {
    let table = include_bytes!("../../../failures/times.txt");
    let (mut at, mut seconds) = (after_id(table, id) + " | ".len(), 0);
    while table[at].is_ascii_digit() {
        seconds = seconds * 10 + (table[at] - b'0') as u64;
        at += 1;
    }
    assert!(table[at] != b'.', "the time is no whole number");
    Duration::from_secs(seconds)
}

/// Returns the position after the ID with which a line of the table begins.
const fn after_id(table: &[u8], id: &str) -> usize {
    let (id, mut at) = (id.as_bytes(), 1);
    while at + id.len() < table.len() {
        let mut length = 0;
        while length < id.len() && table[at + length] == id[length] {
            length += 1;
        }
        if table[at - 1] == b'\n' && length == id.len() && table[at + length] == b' ' {
            return at + length;
        }
        at += 1;
    }
    panic!("the list in tests/failures lacks this ID")
}
