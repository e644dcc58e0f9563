//! Reads and writes what a stack stores beside its history: variables and paused host names.

use std::sync::Arc;

use swarm_domain::stack::Stack;
use swarm_domain::stack::variables::VariableMask;

use crate::{Change, Object, ObjectKey, Precondition, State};

impl State {
    /// Returns a copy of a stack, which is empty if the state has none with this name.
    pub fn stack_or_new(&self, name: &str) -> Stack {
        self.stack_named(name).map_or_else(|| Stack::new(name), |it| Stack::clone(it))
    }

    /// Returns the change that stores an edited stack, or removes an empty one; `None` if it is unchanged.
    pub fn stack_change(&self, stack: Stack) -> Option<Change> {
        let stored = self.stacks.get(&stack.id);
        if stored.map_or_else(|| stack.is_empty(), |it| **it == stack) {
            return None;
        }
        let expect = stored.map_or(Precondition::Absent, |it| Precondition::At(it.meta.revision));
        Some(if stack.is_empty() {
            Change::Delete { key: ObjectKey::Stack(stack.id), expect }
        } else {
            Change::Put { object: Object::Stack(Arc::new(stack)), expect }
        })
    }

    pub fn variable_mask(&self, stack: &str) -> VariableMask {
        let stored = self.stack_named(stack).into_iter().flat_map(|it| &it.variables.0);
        let of_git = self.git_source(stack).into_iter().flat_map(|it| &it.spec.variables);
        // Readers know the stack's name, and the commands in a message need it.
        let hidden = stored.chain(of_git).filter(|(_, value)| !stack.contains(value.as_str()));
        VariableMask(hidden.map(|(name, value)| (name.clone(), value.clone())).collect())
    }

    /// Whether a host name was paused or resumed since an earlier state.
    pub(crate) fn has_other_pauses_than(&self, before: &Self) -> bool {
        self.stacks.differences(&before.stacks).into_iter().any(|id| {
            let [now, earlier] = [self, before].map(|state| {
                state.stacks.get(id).map(|it| &it.paused_hosts).filter(|it| !it.is_empty())
            });
            now != earlier
        })
    }
}
