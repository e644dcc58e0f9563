//! Whatever handles users' text takes time in proportion to it. Each function gets its worst texts, as long as its limit allows.
//!
//! Nothing is timed. At these sizes, quadratic work takes from minutes to days, so the stage's time limit ends the test, and
//! `--nocapture` shows the text that it was at.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::path::Path;

use swarm_client::log_frames::FrameDecoder;
use swarm_domain::cluster::alert_address::AlertAddress;
use swarm_domain::labels::LabelFamily;
use swarm_domain::route::RouteTable;
use swarm_domain::secret::masking::{mask_url_passwords, masked_label};
use swarm_domain::stack::variables::VariableMask;
use swarm_domain::stack::{DeployFile, MAX_DEPLOY_FILES_BYTES};
use swarm_domain::task::check_output::excerpt;
use swarm_domain::task::error_line::{error_line, last_line};
use swarm_domain::task::log_lines::MAX_LINE_BYTES;
use swarm_domain::text::pattern::SearchPattern;
use swarm_domain::text::printable::printable_line;
use swarm_domain::text::{shell, spelling, url};
use swarm_domain::{ServiceSpec, TaskStatus};
use swarm_manifest::without_folder::{self, DeployedStack};
use swarm_manifest::{ClientEnvironment, Diagnostics, StackLoadOptions};

/// The limit of a stack file or env file.
const FILE_BYTES: usize = 4 << 20;
/// The limit of a stored change, and so of a spec.
const SPEC_BYTES: usize = 2 << 20;
/// The limit of a stack's stored variables.
const VARIABLES_BYTES: usize = 64 << 10;
/// The kernel's limit for one argument or variable of a command.
const ARGUMENT_BYTES: usize = 128 << 10;

/// Expands a shape such as `start«unit»end` to a length, by repeating the unit. In it, `№` counts up.
fn text(shape: &str, bytes: usize) -> String {
    println!("{bytes} bytes of {shape:?}");
    let (start, rest) = shape.split_once('«').unwrap();
    let (unit, end) = rest.split_once('»').unwrap();
    let room = bytes - start.len() - end.len();
    let Some((before, after)) = unit.split_once('№') else {
        return [start, &unit.repeat(room / unit.len()), end].concat();
    };
    let units =
        (0..room / (before.len() + 6 + after.len())).map(|it| format!("{before}{it:06}{after}"));
    [start, &units.collect::<String>(), end].concat()
}

#[test]
fn lines_of_output() {
    let search: SearchPattern = "(a+)+b|(.*x){20}".parse().unwrap();
    let address = AlertAddress::parse("ntfy+https://*:*@a.test/aaaa/aaaaaaab").unwrap();
    for shape in ["«a»", "«\x1b[»", "«\r»x", "«é'`\n»", "«://»", "x://«@»", "data: «a=,»", "«*%+»"]
    {
        let line = text(shape, MAX_LINE_BYTES);
        black_box([
            printable_line(line.as_bytes(), 300),
            excerpt(line.as_bytes()),
            mask_url_passwords(&line),
            address.redact(&line),
            shell::quote(&line),
            url::unescape(&url::escape(&line)),
        ]);
        let output = std::slice::from_ref(&line);
        black_box([error_line(output), last_line(output)]);
        black_box((search.is_match(line.as_bytes()), spelling::is_misspelling("name", &line)));
        TaskStatus { error: line.clone(), ..TaskStatus::default() }.mask_credentials(None);
        let mut decoder = FrameDecoder::default();
        for chunk in line.as_bytes().chunks(16) {
            decoder.add(chunk);
            while decoder.next_line().is_some() {}
        }
    }
}

#[test]
fn masks() {
    let named = |values: Vec<String>| {
        VariableMask(
            values.into_iter().enumerate().map(|(at, it)| (format!("V{at}"), it)).collect(),
        )
    };
    let masks = [
        named(Vec::new()),
        named(vec!["aaaa".to_owned(), text("«a»b", VARIABLES_BYTES - 8)]),
        named((4..350).map(|length| "a".repeat(length)).collect()),
        named(vec![text("«aaaa№\n»", VARIABLES_BYTES - 2)]),
    ];
    for shape in ["«a»", "«aaaaaaaaaaaaaaa…»"] {
        let line = text(shape, MAX_LINE_BYTES);
        let has_values = masks.iter().map(|mask| mask.apply(&line).contains("aaaa"));
        assert_eq!(Vec::from_iter(has_values), [true, false, false, true]);
    }
    // A quadratic search through a line of the usual limit would still end within the time limit.
    let line = text("«a»", 10 * MAX_LINE_BYTES);
    assert!(masks[0].apply(&line) == line && !masks[1].apply(&line).contains("aaaa"));
    // This credential is a part of the placeholder.
    let mut spec = ServiceSpec::default();
    spec.task_template.container_spec.env = vec!["KEY=hidde".to_owned(); SPEC_BYTES / 12];
    let mut status = TaskStatus { error: "a hidde b".to_owned(), ..TaskStatus::default() };
    status.mask_credentials(Some(&spec));
    assert_eq!(status.error, "a (hidden) b");
}

fn check_label(key: &str, value: &str) {
    let labels =
        [("swarm.route", "a.test"), (key, value)].map(|it| (it.0.to_owned(), it.1.to_owned()));
    let mut spec =
        ServiceSpec { name: "a".to_owned(), labels: labels.into(), ..ServiceSpec::default() };
    spec.task_template.container_spec.image = "a".to_owned();
    drop(black_box((spec.validate(), spec.label_warnings(), masked_label(key, value))));
    black_box(RouteTable::of([("a", &spec.labels, vec![80])], true));
}

#[test]
fn labels() {
    for shape in ["«1»", "«a№.test,»a"] {
        let value = text(shape, SPEC_BYTES);
        for label in LabelFamily::all().flat_map(LabelFamily::labels) {
            println!("in {}", label.key);
            check_label(label.key, &value);
        }
    }
    for shape in ["«Host(`a№.test`)||»Path(`/`)", "«(»", "Path(`/«{»`)"] {
        check_label("traefik.http.routers.a.rule", &text(shape, SPEC_BYTES));
    }
}

#[test]
fn templates() {
    for shape in
        ["«{{»", "«{{.Node.ID}}»", "«{{$a№ := 1}}»{{$a000000}}", "{{1«|print»}}", "{{«.a»}}"]
    {
        swarm_runtime::fuzz::template(&text(shape, SPEC_BYTES));
    }
}

#[test]
fn flags() {
    for shape in ["«a=b,»", "«\"»", "«1s»", "«1:»", "«\\ »"] {
        swarm_cli::fuzz::values(&text(shape, ARGUMENT_BYTES));
    }
}

/// Converts `stack.yml` beside another file. Returns the errors.
fn convert(stack: &str, (name, content): (&str, &str)) -> String {
    let files = BTreeMap::from([("stack.yml", stack), (name, content)]);
    let read = |path: &Path, _: usize| {
        let text = files.get(path.file_name().unwrap().to_str().unwrap());
        text.map(|it| it.as_bytes().to_vec()).ok_or_else(|| std::io::ErrorKind::NotFound.into())
    };
    let big = "x".repeat(ARGUMENT_BYTES);
    let variable = |name: &str| (name == "BIG").then(|| big.clone());
    let outside = ClientEnvironment { read: &read, variable: &variable, dir: Path::new("/app") };
    let files = files.keys().filter(|it| it.contains(".yml")).map(Into::into).collect();
    let (options, log) =
        (StackLoadOptions { files, ..StackLoadOptions::default() }, Diagnostics::default());
    black_box(swarm_manifest::load(&options, &outside, &log).stack("t", &outside, &log));
    log.finish().err().map(|it| it.to_string()).unwrap_or_default()
}

/// Checks that there are errors exactly if a part of one is expected.
fn check_errors(errors: &str, expected: &str) {
    assert!(errors.contains(expected) && errors.is_empty() == expected.is_empty(), "{errors:.500}");
}

#[test]
fn compose_files() {
    let unclosed = "${A:-${A:-}".repeat(14);
    for (field, error) in [
        ("user: '«${A№}»'", ""),
        ("user: '«${BIG:+}»'", "exceed 32 MiB"),
        (&format!("user: '«{unclosed}»'"), "nested deeper"),
        ("user: «[»", "stack.yml"),
        ("labels: {? «a» : b}", "a key must not exceed"),
    ] {
        let stack = text(&format!("services:\n  a:\n    image: a\n    {field}"), FILE_BYTES);
        check_errors(&convert(&stack, ("other", "")), error);
    }
    let stack =
        text(&format!("services: {{a: {{image: a, user: '{unclosed}«$A»'}}}}"), ARGUMENT_BYTES);
    check_errors(&convert(&stack, ("other", "")), "not closed");
    // A file has at most 100,000 values.
    let list = text("services: {a: {image: a, dns_search: [«a№,»]}}", 8 * 90_000);
    check_errors(&convert(&list, ("override.yml", &list)), "");
}

#[test]
fn env_files() {
    for (shape, error) in
        [("«A№=a\n»", ""), ("«A=${BIG:+}\n»", "exceed 8 MiB"), ("A=«${BIG:+}»", "exceed 8 MiB")]
    {
        let file = text(shape, FILE_BYTES);
        check_errors(&convert("services: {a: {image: a}}", (".env", &file)), error);
        check_errors(&convert("services: {a: {image: a, env_file: e}}", ("e", &file)), error);
    }
}

#[test]
fn kubernetes_variables() {
    let deployment = |env: &str| {
        format!(
            "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: a}}\nspec: {{selector: {{matchLabels: {{a: b}}}}, template: \
             {{metadata: {{labels: {{a: b}}}}, spec: {{containers: [{{name: a, image: a, env: [{env}]}}]}}}}}}"
        )
    };
    check_errors(
        &convert(&text(&deployment("{name: A, value: '«$(»'}"), FILE_BYTES), ("other", "")),
        "",
    );
    let doubling = "{name: A, value: '$(A)$(A)'},".repeat(64);
    check_errors(&convert(&deployment(&doubling), ("other", "")), "exceed 8 MiB");
}

#[test]
fn files_that_are_edited_in_the_browser() {
    for (field, is_refused) in [
        ("environment: [«'A=${A№:-}',»]", false),
        ("build: {args: [«$A,»]}", false),
        ("user: '«${A№:-}»'", true),
    ] {
        let text = text(&format!("services: {{a: {{image: a, {field}}}}}"), MAX_DEPLOY_FILES_BYTES);
        let files = [DeployFile { name: "stack.yml".to_owned(), text }];
        let (snapshot, variables) = Default::default();
        let deployed =
            DeployedStack { name: "t", files: &files, snapshot: &snapshot, variables: &variables };
        let errors = without_folder::convert(deployed, &files, &BTreeMap::new()).errors;
        let has_too_many = errors.iter().any(|it| it.text.contains("too many variables"));
        assert_eq!(has_too_many, is_refused, "{field}");
    }
}
