//! Checks what the compiler cannot: the homes of dependencies within a member, purity, sizes, banned words and links.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Within these members, the only folders or files that may name a dependency.
const HOMES: &[(&str, &[&str])] = &[
    ("sled", &["raft/storage/sled_log.rs"]),
    (
        "ring",
        &[
            "env/crypto",
            "domain/access/audit.rs",
            "domain/cluster_image/digest.rs",
            "wire/assignment/shards.rs",
        ],
    ),
    ("getrandom", &["env/entropy", "console/os.rs"]),
    ("rcgen", &["reverse_proxy/server"]),
    (
        "x509_parser",
        &["domain/certificate", "api/docker/convert/cluster.rs", "reverse_proxy/server"],
    ),
    ("instant_acme", &["transport/acme.rs"]),
    (
        "rustls",
        &[
            "env/crypto.rs",
            "env/crypto/site_key.rs",
            "env/crypto/task_tls.rs",
            "reverse_proxy/server",
            "client/address/tls.rs",
        ],
    ),
    ("tokio_rustls", &["reverse_proxy/server", "client/address/tls.rs"]),
    ("bcrypt", &["reverse_proxy/server", "client/stack/job/forms"]),
    (
        "flate2",
        &[
            "agent/blobs",
            "agent/mounts/image_mounts",
            "hosts/program.rs",
            "client/push",
            "reverse_proxy/server",
        ],
    ),
    ("md5", &["reverse_proxy/server", "volumes/backup/storage/bucket"]),
    ("regex_automata", &["domain/route", "domain/text/pattern.rs", "reverse_proxy/server"]),
    ("boringtun", &["overlay/underlay"]),
    ("netlink_packet_core", &["overlay/underlay"]),
    ("netlink_packet_generic", &["overlay/underlay"]),
    ("netlink_packet_wireguard", &["overlay/underlay"]),
    ("percent_encoding", &["domain/text/url.rs"]),
    ("tokio_tungstenite", &["api/protocol/websocket.rs"]),
    ("chrono", &["domain/service/cron.rs", "domain/service/time_zone.rs"]),
    ("xattr", &["volumes"]),
    ("ruzstd", &["volumes", "client/push/zstd.rs"]),
    ("rusty_s3", &["volumes/backup/storage/bucket"]),
    ("chrono_tz", &["domain/service/time_zone.rs"]),
    ("jiff", &["env/time_zones.rs"]),
    (
        "tar",
        &[
            "agent/mounts/image_mounts",
            "client/stack/relative_paths",
            "volumes",
            "api/extensions/git_builds",
            "cli/access/bundle.rs",
            "cli/container/copy",
            "hosts/program.rs",
            "client/push",
            "client/stack/build/cluster_builder",
            "runtime/docker/cluster_volume",
            "runtime/pause.rs",
        ],
    ),
    ("imbl", &["domain/collections/table.rs"]),
    ("clap", &["daemon/settings.rs"]),
    ("tracing_subscriber", &["daemon/telemetry.rs"]),
    ("saphyr_parser", &["yaml/parse.rs", "yaml/rewrite/spans.rs"]),
];

/// Files and functions of the library that only other programs use, or tests of other members.
const FOR_OTHERS: &[&str] = &[
    "client/calls",
    "domain/released/names.rs",
    "env/faults.rs",
    "raft/memory.rs",
    "runtime/model.rs",
    "wire/gen/",
    "raft/object.rs",
    "configs_named",
    "list_engine_containers",
    "permissive",
    "scratch",
];

/// The only file that may spell a `swarm.*` label.
const LABEL_TABLE: &str = "domain/labels/table.rs";
/// Strings that begin like a label: the systemd unit, the registry of cluster images, the socket, and a comment in tar archives.
const NOT_LABELS: &[&str] =
    &["swarm.service\"", "swarm.invalid\"", "swarm.sock\"", "swarm.disk-usage=\""];

/// The members that may not use async, the clock, randomness or I/O.
const PURE_LAYER: &str = "src/pure";
const IMPURE_WORDS: &[&str] =
    &["async ", "SystemTime", "Instant", "std::fs", "std::net::Tcp", "std::process"];

/// Parts of tokio that need `--cfg tokio_unstable`. This checkout's `.cargo/config.toml` sets the
/// flag for the simulation, but `cargo install --git` builds without it.
const UNSTABLE_WORDS: &[&str] = &[
    "tokio_unstable",
    "rng_seed",
    "unhandled_panic",
    "disable_lifo_slot",
    "enable_alt_timer",
    "enable_eager_driver_handoff",
    "task::Builder",
    "build_task",
    "_task_poll",
    "on_task_",
    "LocalRuntime",
    "RuntimeMetrics",
];

/// The most lines of a file, tests apart: more are hard to keep in mind.
const MAX_LINES: usize = 500;
/// The most modules at the top of a member.
const MAX_MODULES: usize = 25;
/// The most columns of a comment line; rustfmt limits the code.
const MAX_COLUMNS: usize = 130;
/// The most end-to-end tests of the short tier; each takes about a minute of processor time.
const MAX_SHORT_TIER_TESTS: usize = 22;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The files below a folder, without generated code and installed packages.
fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if !path.is_dir() {
            found.push(path);
        } else if !["gen", "node_modules", "__pycache__"].iter().any(|it| path.ends_with(it)) {
            found.extend(files(&path));
        }
    }
    found.sort();
    found
}

fn sources(dir: &Path) -> Vec<PathBuf> {
    files(dir).into_iter().filter(|path| path.extension().is_some_and(|it| it == "rs")).collect()
}

/// The source files of the library: each file's path below its layer, and its text.
fn library() -> Vec<(String, String)> {
    let src = root().join("src");
    sources(&src)
        .into_iter()
        .map(|path| {
            let name = path.strip_prefix(&src).unwrap().to_str().unwrap();
            let name = name.split_once('/').map_or(name, |(_layer, rest)| rest).to_owned();
            (name, std::fs::read_to_string(&path).unwrap())
        })
        .collect()
}

fn folder(name: &str) -> &str {
    name.split_once('/').map_or_else(|| name.trim_end_matches(".rs"), |(folder, _)| folder)
}

/// A line without its comment.
fn code(line: &str) -> &str {
    line.split_once("//").map_or(line, |(code, _)| code)
}

/// Whether a line limits the next item to tests: to the member's own, or also to those of others.
fn is_test_attribute(line: &str) -> bool {
    ["#[cfg(test)]", r#"#[cfg(any(test, feature = "test-util"))]"#].contains(&line.trim())
}

/// The numbered lines of a file, without comments and without the items that only tests have.
/// It relies on rustfmt: an item ends on its first line, or at a closing bracket with the same
/// indentation.
fn production(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let indentation = |line: &str| line.len() - line.trim_start().len();
    let ends_item = |line: &str| line.trim_end().ends_with([';', ',', '}']);
    let mut lines = text.lines().enumerate().map(|(number, line)| (number + 1, code(line)));
    let mut kept = Vec::new();
    while let Some((number, line)) = lines.next() {
        if !is_test_attribute(line) {
            kept.push((number, line));
            continue;
        }
        let is_item = |line: &str| line.trim_start().starts_with(char::is_alphabetic);
        let rest = lines.by_ref().map(|(_, line)| line);
        let mut siblings = rest.filter(|it| indentation(it) == indentation(line));
        match siblings.find(|it| is_item(it)) {
            // Clippy keeps the test module last, and its raw strings may have any indentation.
            None | Some("mod tests {") => break,
            Some(first) if ends_item(first) => {}
            Some(_) => {
                siblings.find(|it| it.trim_start().starts_with(['}', ')', ']']) && ends_item(it));
            }
        }
    }
    kept.into_iter()
}

#[test]
fn production_code_after_a_test_item_is_checked() {
    let text = "#[cfg(test)]\nmod fuzz;\nuse a;\nimpl A {\n    #[cfg(test)]\n    #[must_use]\n    \
                fn b(\n        c: C,\n    ) {\n        d();\n    }\n}\n#[cfg(test)]\nmod tests {\n}\n";
    let lines: Vec<_> = production(text).collect();
    assert_eq!(lines, [(3, "use a;"), (4, "impl A {"), (12, "}")]);
}

/// Whether a file holds only tests (`foo/tests.rs`, `foo/tests/…`).
fn is_tests(name: &str) -> bool {
    name.ends_with("tests.rs")
        || name.ends_with("fuzz.rs")
        || name.ends_with("fixtures.rs")
        || name.contains("/tests/")
}

fn report(problems: &[String]) {
    assert!(problems.is_empty(), "\n{}\n", problems.join("\n"));
}

/// The folders of `api` that only group modules.
const API_GROUPS: [&str; 8] =
    ["dashboard", "docker", "extensions", "logs", "monitoring", "outbound", "protocol", "server"];

/// The module of `api` or of one of its groups that a file belongs to, and how deep the file lies in it, counted from 1.
fn api_module(name: &str) -> Option<(&str, usize)> {
    let path = name.strip_prefix("api/")?.trim_end_matches(".rs");
    let parts: Vec<_> = path.split('/').collect();
    let own = parts.get(..1 + usize::from(API_GROUPS.contains(&parts[0])))?;
    (path != "lib").then(|| (&path[..own.join("/").len()], parts.len() - own.len() + 1))
}

/// The first segments of the paths that follow `prefix` in a text: `a` and `d` for `super::{a::{b, c}, d}`.
fn names_after<'a>(text: &'a str, prefix: &str) -> Vec<&'a str> {
    let first_word = |text: &'a str| text.trim_start().split(is_no_word).next().unwrap();
    let mut names = Vec::new();
    for (at, _) in text.match_indices(prefix) {
        let rest = &text[at + prefix.len()..];
        if !rest.starts_with('{') {
            names.push(first_word(rest));
            continue;
        }
        let mut depth = 0;
        for (at, char) in rest.char_indices() {
            depth += i32::from(char == '{') - i32::from(char == '}');
            match (depth, char) {
                (0, _) => break,
                (1, '{' | ',') => names.push(first_word(&rest[at + 1..])),
                _ => {}
            }
        }
    }
    names
}

/// One cycle in a graph of imports, from a module back to itself.
fn import_cycle<'a>(mut imports: BTreeMap<&'a str, BTreeSet<String>>) -> Option<Vec<&'a str>> {
    let next = |imports: &BTreeMap<&'a str, BTreeSet<String>>, module: &str| {
        imports.keys().copied().find(|other| *other != module && imports[module].contains(*other))
    };
    // A module that imports none of the remaining modules is not part of a cycle.
    while let Some(leaf) = imports.keys().copied().find(|it| next(&imports, it).is_none()) {
        imports.remove(leaf);
    }
    let mut path = vec![*imports.keys().next()?];
    loop {
        let module = next(&imports, path.last()?)?;
        let start = path.iter().position(|it| *it == module);
        path.push(module);
        if let Some(start) = start {
            return Some(path.split_off(start));
        }
    }
}

/// The imports between the modules of `api`. A module's children count as that module.
fn api_imports(files: &[(String, String)]) -> BTreeMap<&str, BTreeSet<String>> {
    let mut imports = BTreeMap::<_, BTreeSet<_>>::new();
    for (name, text) in files.iter().filter(|(name, _)| !is_tests(name)) {
        let Some((module, depth)) = api_module(name) else { continue };
        let text = production(text).map(|(_, line)| line).collect::<Vec<_>>().join("\n");
        let own_group = module.find('/').map_or("", |at| &module[..=at]);
        let groups = API_GROUPS.map(|it| (format!("{it}::"), format!("{it}/")));
        let others = [
            ("crate::".to_owned(), String::new()),
            ("super::".repeat(depth), own_group.to_owned()),
        ];
        for (prefix, group) in groups.into_iter().chain(others) {
            let names = names_after(&text, &prefix).into_iter().map(|it| format!("{group}{it}"));
            imports.entry(module).or_default().extend(names);
        }
    }
    imports
}

#[test]
fn api_modules_have_no_import_cycle() {
    if let Some(cycle) = import_cycle(api_imports(&library())) {
        panic!(
            "import cycle in src/managers/api: {}; move the shared item down",
            cycle.join(" -> ")
        );
    }
}

#[test]
fn import_cycle_is_found_through_children_and_groups() {
    let files = [
        ("api/a.rs", "use super::{\n    leaf::{x, y}, docker::b,\n};"),
        ("api/docker/b.rs", "use crate::leaf;"),
        ("api/docker/b/child.rs", "use super::a;\nuse super::super::c::C;"),
        ("api/leaf.rs", "#[cfg(test)]\nuse super::a;"),
        ("api/docker/c.rs", "fn c() { crate::a::run() }"),
    ]
    .map(|(name, text)| (name.to_owned(), text.to_owned()));
    assert_eq!(import_cycle(api_imports(&files)), Some(vec!["a", "docker/b", "docker/c", "a"]));
    assert_eq!(import_cycle(api_imports(&files[..4])), None);
}

#[test]
fn a_dependency_is_named_in_its_home_only() {
    let mut problems = Vec::new();
    for (name, text) in library().into_iter().filter(|(name, _)| !is_tests(name)) {
        let applies = |homes: &[&str]| homes.iter().any(|home| folder(home) == folder(&name));
        let rules: Vec<_> = HOMES.iter().filter(|(_, homes)| applies(homes)).collect();
        for (number, line) in production(&text) {
            for (dependency, homes) in &rules {
                let named = line.match_indices(&format!("{dependency}::")).any(|(at, _)| {
                    !line[..at]
                        .chars()
                        .next_back()
                        .is_some_and(|c| c.is_alphanumeric() || c == '_' || c == ':')
                });
                if named && !homes.iter().any(|home| name.starts_with(home)) {
                    problems.push(format!("{name}:{number}: {dependency} lives in {homes:?}"));
                }
            }
        }
    }
    report(&problems);
}

/// Each route has a method of `Client`, so that its path and its types are written in one place.
#[test]
fn api_paths_are_built_only_in_the_client() {
    let mut problems = Vec::new();
    for (name, text) in library().into_iter().filter(|(name, _)| !name.starts_with("client/")) {
        for (number, _) in production(&text).filter(|(_, line)| line.contains("ApiPath::new")) {
            problems.push(format!("{name}:{number}: add a method to `Client` for this route"));
        }
    }
    report(&problems);
}

/// Finds dead public code: rustc reports none, because other crates could use a library's public
/// items.
#[test]
fn what_is_public_is_used() {
    let library: Vec<_> = library().into_iter().filter(|(name, _)| !is_tests(name)).collect();
    // Only the text before the file's test module counts; single test functions may stand before
    // it.
    let shipped = |text: &str| {
        let ends = ["mod tests {", "pub(super) mod tests {", "pub(crate) mod tests {", "impl "]
            .map(|it| text.find(&format!("\n#[cfg(test)]\n{it}")));
        ends.into_iter().flatten().min().unwrap_or(text.len())
    };
    let mut uses = BTreeMap::<&str, usize>::new();
    for (_, text) in &library {
        for line in text[..shipped(text)].lines() {
            code(line).split(is_no_word).for_each(|word| *uses.entry(word).or_default() += 1);
        }
    }
    let mut problems = Vec::new();
    for (name, text) in &library {
        let mut before = "";
        for line in text[..shipped(text)].lines() {
            let item = public_item(code(line)).filter(|item| uses.get(item) == Some(&1));
            let is_for_others = |item| {
                is_test_attribute(before)
                    || before.trim_start().starts_with("#[deprecated")
                    || FOR_OTHERS.iter().any(|it| *it == item || name.starts_with(it))
            };
            if item.is_some_and(|item| !is_for_others(item)) {
                problems.push(format!("{name}: nothing uses this:{line}"));
            }
            before = line;
        }
    }
    report(&problems);
}

/// A label that is spelled outside of the table escapes the table's rules.
#[test]
fn labels_are_spelled_in_the_label_table_only() {
    let mut problems = Vec::new();
    for (name, text) in library() {
        if is_tests(&name) || name == LABEL_TABLE {
            continue;
        }
        for (number, line) in production(&text) {
            let mut literals = line.match_indices("\"swarm.").map(|(at, _)| &line[at + 1..]);
            if literals.any(|it| !NOT_LABELS.iter().any(|other| it.starts_with(other))) {
                problems.push(format!("{name}:{number}: use a constant of {LABEL_TABLE}"));
            }
        }
    }
    report(&problems);
}

fn is_no_word(c: char) -> bool {
    !c.is_alphanumeric() && c != '_'
}

/// The name of the public item that a line defines: `name` of `pub fn name(`, `pub(crate) const
/// name:`.
fn public_item(line: &str) -> Option<&str> {
    let (_, item) = line.trim_start().strip_prefix("pub")?.split_once(' ')?;
    let kinds = ["const ", "async ", "fn ", "static ", "struct ", "enum ", "trait ", "type "];
    kinds.iter().fold(item, |item, kind| item.trim_start_matches(kind)).split(is_no_word).next()
}

#[test]
fn pure_members_stay_pure() {
    let (pure, mut problems) = (entries(&root().join(PURE_LAYER)), Vec::new());
    for (name, text) in library() {
        if !pure.contains(folder(&name)) || is_tests(&name) {
            continue;
        }
        for (number, line) in production(&text) {
            for word in IMPURE_WORDS {
                if line.contains(word) {
                    problems.push(format!("{name}:{number}: {word:?} in a pure member"));
                }
            }
        }
    }
    report(&problems);
}

/// The compiler's `forbid` cannot be lifted in one place, so the lint only denies.
#[test]
fn code_is_safe_outside_of_the_library_for_c_and_the_allocator_setting() {
    let mut problems = Vec::new();
    let is_exempt = |name: &str| name.starts_with("c/") || name == "daemon/allocator.rs";
    for (name, text) in library().iter().filter(|(name, _)| !is_exempt(name)) {
        for (number, line) in text.lines().enumerate() {
            // The keywords of a Content Security Policy have a hyphen.
            if code(line).replace("unsafe-", "").contains("unsafe") {
                problems.push(format!("{name}:{}: `unsafe` belongs in src/clients/c", number + 1));
            }
        }
    }
    report(&problems);
}

#[test]
fn the_program_builds_without_this_checkouts_flags() {
    let mut problems = Vec::new();
    for (name, text) in library().iter().filter(|(name, _)| !is_tests(name)) {
        for (number, line) in production(text) {
            for word in UNSTABLE_WORDS.iter().filter(|word| line.contains(**word)) {
                problems.push(format!("{name}:{number}: {word:?} needs `--cfg tokio_unstable`"));
            }
        }
    }
    report(&problems);
}

#[test]
fn files_are_short_and_say_what_they_are() {
    let mut problems = Vec::new();
    for (name, text) in library() {
        if !text.starts_with("//!") {
            problems.push(format!("{name}: does not open with a `//!` sentence"));
        }
        let lines = production(&text).count();
        if lines > MAX_LINES && !is_tests(&name) {
            problems.push(format!("{name}: {lines} lines; split it by what it is about"));
        }
        let is_long =
            |line: &&str| line.trim_start().starts_with("//") && line.chars().count() > MAX_COLUMNS;
        for line in text.lines().filter(is_long) {
            problems.push(format!("{name}: a comment of more than {MAX_COLUMNS} columns: {line}"));
        }
    }
    report(&problems);
}

/// The names in a folder, where `foo.rs` and `foo/` count as one.
fn entries(dir: &Path) -> BTreeSet<String> {
    let paths = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| path.file_stem().unwrap().to_str().unwrap().to_owned()).collect()
}

#[test]
fn src_has_only_layers_whose_members_are_small() {
    let src = root().join("src");
    let layers = ["base", "clients", "managers", "nodes", "process", "pure"];
    let expected = layers.into_iter().chain(["lib", "main"]).map(str::to_owned);
    assert_eq!(entries(&src), expected.collect());
    let mut problems = Vec::new();
    for layer in layers {
        for member in entries(&src.join(layer)) {
            let mut modules = entries(&src.join(layer).join(&member));
            modules.retain(|it| it != "Cargo" && it != "lib");
            if modules.len() > MAX_MODULES {
                problems.push(format!("{member}: {} modules; group them", modules.len()));
            }
        }
    }
    report(&problems);
}

#[test]
fn no_work_is_left_in_comments() {
    let words: BTreeSet<_> = [["TO", "DO"], ["FIX", "ME"], ["XX", "X"]].map(|w| w.concat()).into();
    let mut problems = Vec::new();
    for (name, text) in library() {
        for (number, line) in text.lines().enumerate() {
            let left = line.split(|c: char| !c.is_alphanumeric()).any(|word| words.contains(word));
            if left {
                problems.push(format!("{name}:{}: unfinished work in a comment", number + 1));
            }
        }
    }
    report(&problems);
}

/// Continuous integration forbids skipping, which works only if all tests skip by `tests/support/skip.rs`.
#[test]
fn tests_skip_in_one_way() {
    let mark = ["\"skip", "ped"].concat();
    let mut problems = Vec::new();
    for path in [sources(&root().join("src")), sources(&root().join("tests"))].concat() {
        let text = std::fs::read_to_string(&path).unwrap().to_lowercase();
        if text.contains(&format!("{mark}:")) && !path.ends_with("support/skip.rs") {
            problems.push(format!("{}: call `skip::skip` instead of printing", path.display()));
        }
    }
    report(&problems);
}

#[test]
fn the_short_tier_stays_short() {
    let list = std::fs::read_to_string(root().join("tests/e2e/short.txt")).unwrap();
    let tests = list.lines().filter(|line| line.starts_with(char::is_lowercase)).count();
    assert!(tests <= MAX_SHORT_TIER_TESTS, "tests/e2e/short.txt has {tests} tests: take one out");
}

#[test]
fn no_merge_is_left_half_done() {
    let marks = ["<".repeat(7), ">".repeat(7)].map(|mark| mark + " ");
    let mut problems = Vec::new();
    let mut folders = vec![root().to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            if path.is_dir() && !name.starts_with('.') && name != "target" {
                folders.push(path);
            } else if let Ok(text) = std::fs::read_to_string(&path) {
                let left = |line: &str| marks.iter().any(|mark| line.starts_with(mark.as_str()));
                if let Some(number) = text.lines().position(left) {
                    problems.push(format!("{}:{}: a conflict", path.display(), number + 1));
                }
            }
        }
    }
    report(&problems);
}

/// A busy test with a high priority starves the whole machine. Scripts may only lower theirs, to 5 or 19.
#[test]
fn nothing_raises_its_own_priority() {
    let calls =
        [["re", "nice"], ["nice ", "-"], ["set", "priority"], ["ch", "rt "], ["os.", "nice"]];
    let scripts = files(&root().join("scripts")).into_iter();
    let mut problems = Vec::new();
    for path in scripts.chain(sources(&root().join("tests"))) {
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let text = text.replace("nice -n 5 ", "").replace("nice -n 19 ", "");
        for call in calls.map(|it| it.concat()).iter().filter(|it| text.contains(*it)) {
            problems.push(format!("{}: `{call}` may raise a priority", path.display()));
        }
    }
    report(&problems);
}

/// With `pipefail`, a reader that ends at its first line fails the pipeline whenever the writer has more to write.
#[test]
fn scripts_read_their_pipes_to_the_end() {
    let readers = ["grep -q", "grep --quiet", "grep -m", "head -1", "head -n"];
    let mut problems = Vec::new();
    for path in files(&root().join("scripts")) {
        let Ok(text) = std::fs::read_to_string(&path) else { continue };
        for (number, line) in text.lines().enumerate() {
            if let Some(reader) = readers.iter().find(|it| line.contains(&format!(" | {it}"))) {
                let place = format!("{}:{}", path.display(), number + 1);
                problems.push(format!("{place}: `{reader}` ends early: use <<< or `sed -n 1p`"));
            }
        }
    }
    report(&problems);
}

/// The anchors of a document's headings, as links write them.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut is_code = false;
    let mut found = BTreeSet::new();
    for line in text.lines() {
        is_code ^= line.trim_start().starts_with("```");
        if let Some(heading) = line.strip_prefix('#').filter(|_| !is_code) {
            let heading = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
            found.insert(
                heading.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect(),
            );
        }
    }
    found
}

/// The names that follow `mark` in a text, each up to the first character that no name contains.
fn named<'a>(text: &'a str, mark: &'a str) -> impl Iterator<Item = &'a str> {
    text.match_indices(mark).map(|(at, _)| {
        let rest = &text[at + mark.len()..];
        rest.split(|c: char| !c.is_alphanumeric() && !"-_./#:".contains(c))
            .next()
            .unwrap_or_default()
    })
}

/// The pages of the manual, the README and the pages for contributors.
fn pages() -> Vec<PathBuf> {
    let all = [files(&root().join("docs")), files(&root().join(".github"))].concat();
    let pages = all.into_iter().filter(|path| path.extension().is_some_and(|it| it == "md"));
    pages.chain([root().join("README.md")]).collect()
}

/// Whether a link, relative to a folder, names an existing file or folder, and one of its headings if it has an anchor.
fn resolves(folder: &Path, link: &str) -> bool {
    match link.split_once('#') {
        Some((page, anchor)) => std::fs::read_to_string(folder.join(page))
            .is_ok_and(|text| anchors(&text).contains(anchor)),
        None => folder.join(link).exists(),
    }
}

#[test]
fn links_to_the_documentation_lead_somewhere() {
    let read = |path: &Path| std::fs::read_to_string(path).unwrap_or_default();
    let mut problems = Vec::new();
    for page in pages() {
        let name = page.file_name().unwrap().to_str().unwrap();
        for link in named(&read(&page), "](").filter(|link| !link.contains(':')) {
            let own = if link.starts_with('#') { name } else { "" };
            if !resolves(page.parent().unwrap(), &format!("{own}{link}")) {
                problems.push(format!("{}: {link} leads nowhere", page.display()));
            }
        }
    }
    let citing = ["scripts", "proto", "src", "tests"].map(|folder| files(&root().join(folder)));
    for path in citing.concat().into_iter().chain([root().join("Cargo.toml")]) {
        for link in named(&read(&path), "docs/").filter(|link| link.contains(".md")) {
            if !resolves(&root().join("docs"), link.trim_end_matches(['.', ':'])) {
                problems.push(format!("{}: docs/{link} is not there", path.display()));
            }
        }
    }
    report(&problems);
}

/// Packages contain only `docs`, and name each man page after its file.
#[test]
fn the_manual_is_indexed_and_self_contained() {
    let docs = root().join("docs").canonicalize().unwrap();
    let index = std::fs::read_to_string(docs.join("README.md")).unwrap();
    let mut names = BTreeSet::new();
    let mut problems = Vec::new();
    for page in files(&docs).iter().filter(|path| path.extension().is_some_and(|it| it == "md")) {
        let path = page.strip_prefix(&docs).unwrap().to_str().unwrap();
        if path != "README.md" && !named(&index, "](").any(|link| link == path) {
            problems.push(format!("docs/README.md does not list {path}"));
        }
        if !path.ends_with("README.md") && !names.insert(page.file_name().unwrap().to_owned()) {
            problems.push(format!("docs/{path}: another page has the same name"));
        }
        if path == "architecture.md" || path.starts_with("contributing/") {
            continue;
        }
        for link in named(&std::fs::read_to_string(page).unwrap(), "](") {
            let target = page.with_file_name(link.split('#').next().unwrap()).canonicalize();
            if target.is_ok_and(|it| !it.starts_with(&docs)) {
                problems.push(format!("docs/{path}: packages do not contain {link}"));
            }
        }
    }
    report(&problems);
}

#[test]
fn the_top_level_is_what_it_should_be() {
    let expected: BTreeSet<&str> = [
        "Cargo.lock",
        "Cargo.toml",
        "LICENSE",
        "README.md",
        "docker-compose.test.yml",
        "docs",
        "proto",
        "scripts",
        "src",
        "target",
        "tests",
    ]
    .into();
    let found: Vec<String> = std::fs::read_dir(root())
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .filter(|name| !name.starts_with('.') && !expected.contains(name.as_str()))
        .collect();
    assert!(found.is_empty(), "what is {found:?} doing at the top level?");
}
