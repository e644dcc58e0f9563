//! Reads the last lines of a failed task for a message, and for the reason of a failed deployment or restore.

use std::collections::VecDeque;
use std::time::Duration;

use swarm_dispatcher::{LogBroker, TaskLogSelection};
use swarm_domain::TaskId;
use swarm_domain::text::printable::printable_line;
use swarm_domain::text::units::ellipsis;
use swarm_env::Env;
use swarm_state::View;

const MAX_LINES: usize = 15;
const MAX_LINE_CHARS: usize = 300;
/// How much of a line is masked. It is more than is shown, so that a value at the end of the shown part is still whole.
const MAX_UNMASKED_CHARS: usize = 4_096;
/// How long a message waits for the output, whose node may be unresponsive.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The values of the stack's stored variables are replaced by their names.
pub async fn last_lines(env: &Env, view: &View, logs: &LogBroker, task: TaskId) -> Vec<String> {
    let Some(service) = view.task(task).map(|it| it.service) else { return Vec::new() };
    let mask = view.variable_mask(view.stack_of_service(service));
    let mut selection = TaskLogSelection { tasks: vec![task], ..TaskLogSelection::default() };
    (selection.options.tail_set, selection.options.tail) = (true, MAX_LINES as u64);
    let (mut items, mut lines) = (logs.subscribe(selection), VecDeque::new());
    let read = async {
        while let Some(item) = items.recv().await {
            let received = String::from_utf8_lossy(&item.message.data);
            let last = Vec::from_iter(received.lines().rev().take(MAX_LINES));
            lines.extend(
                last.iter().rev().map(|it| printable_line(it.as_bytes(), MAX_UNMASKED_CHARS)),
            );
            lines.drain(..lines.len().saturating_sub(MAX_LINES));
        }
    };
    env.clock.timeout(READ_TIMEOUT, read).await.ok();
    let masked = mask.apply(&Vec::from(lines).join("\n"));
    masked.lines().map(|it| ellipsis(it, MAX_LINE_CHARS)).collect()
}
