//! Generates docs/reference/labels.md from the tables, and checks that the file is current.

use super::{LabelFamily, LabelPermission, LabelTarget, TaskReplacementOnLabelChange, extensions};

const INTRODUCTION: &str = "\
# Labels and stack file extensions

<!-- Generated from src/pure/domain/labels. To update: UPDATE_EXPECT=1 cargo test -p swarm-domain reference_page -->

Labels that begin with `swarm.` configure features that Docker's API has no field for, so every Docker client can set them.
Set a service's labels with `--label`, or below `deploy.labels` in a stack file. A misspelled `swarm.*` label on a service, its
containers or its volumes causes a warning; a misspelled option of a probe, hook, route, schedule or placement is an error. Labels of other
tools, such as `swarm.cronjob.enable`, are kept without one.

**Role** is the least role that may set the label. Only admins change the cluster's labels, and only admins may set an unknown
`swarm.*` label on a service. `KIND` is `startup`, `readiness` or `liveness`.

A duration is a number of seconds, or numbers with the units `ms`, `s`, `m`, `h` and `d`, such as `90`, `1h30m` or `2d`.
";

/// The sections of the label reference page: each heading, and the kinds of objects whose labels it lists.
const SECTIONS: [(&str, &[LabelTarget]); 6] = [
    ("Service labels", &[LabelTarget::Service]),
    ("Container labels", &[LabelTarget::Container]),
    ("Volume labels", &[LabelTarget::Volume]),
    ("Node labels", &[LabelTarget::Node]),
    ("Cluster labels", &[LabelTarget::Cluster]),
    (
        "Network, secret and config labels",
        &[LabelTarget::Network, LabelTarget::Secret, LabelTarget::Config],
    ),
];

fn section(heading: &str, columns: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let rows: String = rows.map(|cells| format!("| {} |\n", cells.join(" | "))).collect();
    let (header, rule) = (columns.join(" | "), "---|".repeat(columns.len()));
    format!("\n## {heading}\n\n| {header} |\n|{rule}\n{rows}")
}

/// Builds a row of the label reference page for each label in a group: its key, its description, and further cells.
fn rows(family: LabelFamily, cells: &[&str]) -> Vec<Vec<String>> {
    let rows = family.labels().iter().map(|label| {
        let first = [format!("`{}`", label.key), label.description.to_owned()];
        first.into_iter().chain(cells.iter().map(ToString::to_string)).collect()
    });
    rows.collect()
}

fn user_labels(heading: &str, targets: &[LabelTarget]) -> String {
    let column_count = if targets == [LabelTarget::Service] { 2 } else { 1 };
    let families =
        LabelFamily::all().filter(|it| it.targets().iter().any(|it| targets.contains(it)));
    let rows = families.flat_map(|family| {
        let role = match family.permission() {
            LabelPermission::System => return Vec::new(),
            _ if targets == [LabelTarget::Cluster] => "admin",
            LabelPermission::Deployer => "deployer",
            LabelPermission::Operator => "operator",
            LabelPermission::Admin => "admin",
        };
        let replaces_tasks = match family.task_replacement() {
            TaskReplacementOnLabelChange::Never => "no",
            TaskReplacementOnLabelChange::IfDifferent(_)
            | TaskReplacementOnLabelChange::ForcedOnUpdate(_) => "yes",
        };
        rows(family, &[role, replaces_tasks][..column_count])
    });
    let columns = ["Label", "Description", "Role", "A change replaces tasks"];
    section(heading, &columns[..2 + column_count], rows)
}

#[test]
fn the_reference_page_is_current() {
    let mut page = INTRODUCTION.to_owned();
    page.extend(SECTIONS.map(|(heading, targets)| user_labels(heading, targets)));
    let system = LabelFamily::all().filter(|it| it.permission() == LabelPermission::System);
    let system = system.flat_map(|family| rows(family, &[family.targets()[0].as_str()]));
    page += &section("Labels that the cluster sets", &["Label", "Description", "Object"], system);
    let keys = extensions::ALL.iter().map(|[key, location, description]| {
        vec![format!("`{key}`"), description.to_string(), location.to_string()]
    });
    page += &section("Stack file extensions", &["Key", "Description", "Location"], keys);
    for label in LabelFamily::all().flat_map(LabelFamily::labels) {
        assert!(page.contains(&format!("| `{}` |", label.key)), "{} is in no section", label.key);
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/labels.md");
    expect_test::expect_file![path].assert_eq(&page);
}
