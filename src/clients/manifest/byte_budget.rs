//! Limits the work of variables, with which a short text can copy a long value any number of times.

use std::cell::Cell;

/// How many bytes may still be copied or read.
#[derive(Debug)]
pub(crate) struct ByteBudget(Cell<Option<usize>>);

impl ByteBudget {
    pub(crate) const fn of_bytes(bytes: usize) -> Self {
        Self(Cell::new(Some(bytes)))
    }

    pub(crate) const fn is_exceeded(&self) -> bool {
        self.0.get().is_none()
    }

    pub(crate) fn spend(&self, bytes: usize) {
        self.0.set(self.0.get().and_then(|left| left.checked_sub(bytes)));
    }

    /// Looks a value up. Once the budget is exceeded, every value is empty, and the caller must fail.
    pub(crate) fn look_up(&self, lookup: impl FnOnce() -> Option<String>) -> Option<String> {
        let value = if self.is_exceeded() { String::new() } else { lookup()? };
        self.spend(value.len());
        Some(value)
    }
}
