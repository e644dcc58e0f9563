//! The title and the body of a message as plain text, within a receiver's size limit.
//!
//! A longer message loses whole lines; of a log, the oldest.

use swarm_domain::cluster::notification::{Notification, NotificationItem};
use swarm_domain::text::printable::printable_line;

const MAX_SUMMARY_CHARS: usize = 140;
const MAX_CLUSTER_CHARS: usize = 64;
/// The longest line that stands for one of several incidents.
const MAX_LISTED_CHARS: usize = 240;
/// The line that stands for those that did not fit.
const OMISSION: &str = "…";

pub(super) fn status(message: &Notification) -> &'static str {
    if message.items.iter().any(|it| it.ended.is_some()) { "resolved" } else { "firing" }
}

pub(super) fn headline(item: &NotificationItem) -> String {
    item.object
        .as_ref()
        .map_or_else(|| item.summary.clone(), |it| format!("{it}: {}", item.summary))
}

/// Returns one line without control characters.
pub(super) fn title(message: &Notification) -> String {
    let what = match message.items.as_slice() {
        [only] => headline(only),
        several => format!("{} problems", several.len()),
    };
    // A cluster is named after a host, which would read as the subject if it came first.
    let cluster = one_line(&message.cluster_name, MAX_CLUSTER_CHARS);
    let what = one_line(&format!("[{}] {what}", status(message)), MAX_SUMMARY_CHARS);
    format!("{what} (cluster {cluster})")
}

fn one_line(text: &str, max_chars: usize) -> String {
    printable_line(text.replace(['\r', '\n'], " ").as_bytes(), max_chars)
}

/// Lines below a heading, the most important first.
struct Section {
    heading: Option<String>,
    lines: Vec<String>,
    kept: usize,
}

/// Returns the body, with as many whole lines as fit into `limit`. `size` measures a line as the receiver will.
pub(super) fn body(message: &Notification, limit: usize, size: fn(&str) -> usize) -> String {
    let (mut sections, footer) = (sections(message), footer(message));
    let frame = |it: &Section| it.heading.as_deref().map_or(0, size) + size(OMISSION) + 3;
    let mut left = limit.saturating_sub(size(&footer) + sections.iter().map(frame).sum::<usize>());
    // The sections take turns, so that a long one displaces no other.
    for turn in 0..sections.iter().map(|it| it.lines.len()).max().unwrap_or_default() {
        for section in sections.iter_mut().filter(|it| it.kept == turn) {
            if let Some(rest) =
                section.lines.get(turn).and_then(|it| left.checked_sub(size(it) + 1))
            {
                (left, section.kept) = (rest, turn + 1);
            }
        }
    }
    for section in sections.iter_mut().filter(|it| it.kept < it.lines.len()) {
        section.lines.truncate(section.kept);
        section.lines.push(OMISSION.to_owned());
    }
    let [.., output] = &mut sections;
    output.lines.reverse();
    let filled = sections.into_iter().filter(|it| !it.lines.is_empty());
    let paragraphs =
        filled.map(|it| Vec::from_iter(it.heading.into_iter().chain(it.lines)).join("\n"));
    Vec::from_iter(paragraphs.chain([footer])).join("\n\n")
}

/// Returns the findings, the remedies, and the task's output from its last line backwards.
fn sections(message: &Notification) -> [Section; 3] {
    let (findings, remedies, task, output) = match message.items.as_slice() {
        // The title may have been shortened.
        [only] if only.object.is_some() => {
            (vec![one_line(&only.summary, 900)], Vec::new(), "", &[][..])
        }
        [only] => (
            only.findings.clone(),
            only.remedies.clone(),
            only.task.as_str(),
            only.output.as_slice(),
        ),
        several => {
            let line = |it: &NotificationItem| {
                let finding = it.findings.first().map(|it| format!(": {it}")).unwrap_or_default();
                one_line(&format!("- {}{finding}", it.summary), MAX_LISTED_CHARS)
            };
            let advice = several
                .iter()
                .any(|it| it.ended.is_none())
                .then(|| "see `swarm status`".to_owned());
            (several.iter().map(line).collect(), Vec::from_iter(advice), "", &[][..])
        }
    };
    [
        (None, findings),
        (Some("What to do:".to_owned()), remedies.iter().map(|it| format!("- {it}")).collect()),
        // The prefix keeps a task from imitating the rest of the message.
        (
            Some(format!("Last output of {task}:")),
            output.iter().rev().map(|it| format!("| {it}")).collect(),
        ),
    ]
    .map(|(heading, lines)| Section { heading, lines, kept: 0 })
}

fn footer(message: &Notification) -> String {
    let since = message.items.iter().map(|it| it.since).min().unwrap_or_default().brief();
    let time = match message.items.iter().filter_map(|it| it.ended).max() {
        Some(ended) => format!("This is over. It lasted from {since} to {}.", ended.brief()),
        None => format!("Since {since}."),
    };
    format!("{time} Alert {} of the cluster {}.", message.alert, message.cluster_id)
}
