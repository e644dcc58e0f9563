//! The record of a secret or config whose value a user has set.
//!
//! The value is replaced in place, so no earlier version of a service can name the old one. Only a stack's file can have it.

use std::fmt;

use crate::text::shell;

/// The SHA-256 digest of a value.
pub type ValueDigest = [u8; 32];

/// The number of replaced values that are remembered.
const MAX_REPLACED_VALUES: usize = 64;

/// The contents of a stack's file over which a set value takes precedence.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SetValue {
    /// The digests of the replaced values, oldest first. They would allow guessing a password, so the API never returns them.
    pub replaced: Vec<ValueDigest>,
    /// Whether no file of the stack has defined the object yet. The first content that one offers counts as replaced.
    pub precedes_file: bool,
}

impl SetValue {
    /// Whether a deployment that offers this content keeps the set value.
    pub fn overrides(&self, content: &ValueDigest) -> bool {
        self.precedes_file || self.replaced.contains(content)
    }

    /// Records a replaced value. The first one is never forgotten, since it is the one that a file has.
    pub fn record_replaced(&mut self, value: ValueDigest) {
        if !self.replaced.contains(&value) {
            self.replaced.push(value);
        }
        if self.replaced.len() > MAX_REPLACED_VALUES {
            self.replaced.remove(1);
        }
    }

    /// Records the content that a deployment offers, if it is the first.
    pub fn record_file(&mut self, content: ValueDigest) {
        if std::mem::take(&mut self.precedes_file) {
            self.replaced.insert(0, content);
        }
    }
}

impl fmt::Debug for SetValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SetValue({} replaced)", self.replaced.len())
    }
}

/// The name in the cluster of a stack's own secret or config.
pub fn name_in_stack(stack: &str, name: &str) -> String {
    format!("{stack}_{name}")
}

/// The inverse of [`name_in_stack`].
pub fn name_in_file<'a>(stack: &str, name: &'a str) -> Option<&'a str> {
    name.strip_prefix(stack)?.strip_prefix('_')
}

pub fn missing_value_advice(kind: &str, stack: &str, name: &str) -> String {
    let (stack, name) = (shell::quote(stack), shell::quote(name));
    format!("give it a value with `swarm {kind} set --stack {stack} {name} FILE`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_content_of_the_file_is_remembered_after_any_number_of_rotations() {
        let mut value = SetValue { precedes_file: true, ..SetValue::default() };
        value.record_replaced([1; 32]);
        value.record_file([0; 32]);
        (2..200).for_each(|it| value.record_replaced([it; 32]));
        assert!(value.overrides(&[0; 32]) && value.overrides(&[199; 32]));
        assert!(!value.overrides(&[200; 32]));
        assert_eq!(value.replaced.len(), MAX_REPLACED_VALUES);
    }
}
