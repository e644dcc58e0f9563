//! Tests of the places that read a variable, and of where its value comes from.

use super::*;
use crate::VariableSource;

const READERS: &str = "
services:
  web:
    image: a:${TAG}
    build: {args: [TAG], secrets: [key]}
    environment: [TAG, SHELL, NONE, EMPTY=]
    env_file: web.env
    secrets: [key]
    configs: [page]
  tool: {image: a, profiles: [debug]}
secrets: {key: {environment: KEY}}
configs: {page: {environment: SHELL}}
";

fn environment(stack: &Stack, service: &str) -> Vec<String> {
    stack.services[service].spec.task_template.container_spec.env.clone()
}

/// Returns the value of `A` in a project with these files and shell variables.
fn value_of_a<const N: usize>(
    files: [(&'static str, &str); N],
    shell: &[(&'static str, &'static str)],
    request: StackLoadOptions,
) -> String {
    let mut world = world(files);
    world
        .files
        .insert("/app/sub/stack.yml", "services: {web: {image: a, environment: [A]}}".into());
    world.variables.extend(shell.iter().copied());
    match world.convert(&StackLoadOptions { files: vec!["sub/stack.yml".into()], ..request }) {
        Ok((stack, _)) => environment(&stack, "web").concat(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn dotenv_counts_wherever_a_variable_is_read_and_the_shell_comes_first() {
    let world = world([
        ("/app/stack.yml", READERS),
        ("/app/.env", "TAG=7\nKEY=k\nSHELL=file\nEMPTY=x\nCOMPOSE_PROFILES=debug"),
        ("/app/web.env", "KEY\nURL=db://${KEY}@$TAG"),
    ]);
    let (stack, notes) = world.stack(&["stack.yml"]).unwrap();
    assert_eq!(notes, [""; 0]);
    let expected = ["EMPTY=", "KEY=k", "NONE", "SHELL=sh", "TAG=7", "URL=db://k@7"];
    assert_eq!(environment(&stack, "web"), expected);
    let web = &stack.services["web"];
    assert_eq!(web.spec.task_template.container_spec.image, "a:7");
    assert_eq!(web.builds["web"].args["TAG"], "7");
    assert_eq!(web.builds["web"].secrets["key"].data, b"k");
    assert_eq!(stack.secrets["t_key"].as_ref().unwrap().data, b"k");
    assert_eq!(stack.configs["t_page"].as_ref().unwrap().data, b"sh");
    assert!(stack.services.contains_key("tool"));

    let request = StackLoadOptions { files: vec!["stack.yml".into()], ..Default::default() };
    let merged = world.with(|it| load(&request, it, &Diagnostics::default()).to_json(it));
    let expected = json!({"EMPTY": "", "NONE": null, "SHELL": "sh", "TAG": "7"});
    assert_eq!(merged["services"]["web"]["environment"], expected);
}

#[test]
fn an_included_project_adds_only_the_variables_that_the_including_one_lacks() {
    let world = world([
        (
            "/app/stack.yml",
            "include: [db/db.yml]\nservices: {web: {extends: {file: db/base.yml, service: base}}}",
        ),
        ("/app/.env", "A=outer"),
        (
            "/app/db/db.yml",
            "services: {db: {image: 'a:$A', environment: [A, B], secrets: [key]}}\nsecrets: {key: {environment: B}}",
        ),
        ("/app/db/base.yml", "services: {base: {image: a, environment: [A, B]}}"),
        ("/app/db/.env", "A=inner\nB=$A-b"),
    ]);
    let (stack, _) = world.stack(&["stack.yml"]).unwrap();
    assert_eq!(environment(&stack, "db"), ["A=outer", "B=outer-b"]);
    assert_eq!(stack.services["db"].spec.task_template.container_spec.image, "a:outer");
    assert_eq!(stack.secrets["t_key"].as_ref().unwrap().data, b"outer-b");
    assert_eq!(environment(&stack, "web"), ["A=outer", "B"]);
}

#[test]
fn flags_and_the_shell_choose_the_env_files() {
    let files = [
        ("/app/.env", "A=working"),
        ("/app/sub/.env", "A=project"),
        ("/app/one", "A=one\nB=1"),
        ("/app/two", "B=2\nA=two$B"),
    ];
    let plain = StackLoadOptions::default;
    let listed = [("COMPOSE_ENV_FILES", "one,two")];
    assert_eq!(value_of_a(files, &[], plain()), "A=project");
    let found = StackLoadOptions { has_default_files: true, ..plain() };
    assert_eq!(value_of_a(files, &[], found), "A=working");
    assert_eq!(value_of_a(files, &listed, plain()), "A=two2");
    let named = StackLoadOptions { env_files: vec!["one".into()], ..plain() };
    assert_eq!(value_of_a(files, &listed, named), "A=one");
    let disabled = |value| value_of_a(files, &[("COMPOSE_DISABLE_ENV_FILE", value)], plain());
    assert_eq!([disabled("1"), disabled("false")], ["A", "A=project"]);
    assert!(disabled("yes").contains("COMPOSE_DISABLE_ENV_FILE: use true or false"));
    let missing = value_of_a(files, &[("COMPOSE_ENV_FILES", "three")], plain());
    assert!(missing.contains("cannot read /app/three"), "{missing}");
}

#[test]
fn dotenv_gives_the_same_value_however_it_was_saved() {
    for text in [
        "A=\"x\ny\"",
        "\u{feff}A=\"x\ny\"\n",
        "# note\r\n\r\nA=\"x\r\ny\"\r\n",
        "# note\rA='x\ry'\r",
        "export A='x\ny' # note",
        "  export\tA = \"x\\ny\"  \n",
    ] {
        let value = value_of_a([("/app/sub/.env", text)], &[], StackLoadOptions::default());
        assert_eq!(value, "A=x\ny", "{text:?}");
    }
}

#[test]
fn an_env_file_keeps_what_is_not_clearly_a_variable() {
    let read = |item: &str, text: &str| {
        let file =
            format!("services: {{web: {{image: a, environment: [Z=z], env_file: [{item}]}}}}");
        let world = world([("/app/stack.yml", &file), ("/app/.env", "A=a"), ("/app/f", text)]);
        world.stack(&["stack.yml"]).map(|(stack, _)| environment(&stack, "web").remove(0))
    };
    for (value, expected) in [
        ("$A ${A} ${SHELL} $Z ${X}", "a a sh z x"),
        ("${NONE:-${A}}-${A:+set}", "a-set"),
        ("\"$A\"", "\"a\""),
    ] {
        assert_eq!(
            read("f", &format!("X=x\r\nexport V={value}")).unwrap(),
            format!("V={expected}")
        );
    }
    for kept in ["'$A'", "pa$$A$", "$2y$05$SHELL", "${NONE} ${A:b} ${A", "\\$A", "${}$é"] {
        assert_eq!(read("f", &format!("V={kept}")).unwrap(), format!("V={kept}"));
    }
    assert_eq!(read("{path: f, format: raw}", "V=${A}").unwrap(), "V=${A}");
    let doubling = format!("V=x\n{}", "V=$V$V\n".repeat(10_000));
    assert!(read("f", &doubling).unwrap_err().to_string().contains("exceed 8 MiB"));
}

fn with_stored(variables: &[(&str, &str)]) -> StackLoadOptions {
    let mut request = StackLoadOptions { files: vec!["stack.yml".into()], ..Default::default() };
    request
        .stored_variables
        .0
        .extend(variables.iter().map(|it| (it.0.to_owned(), it.1.to_owned())));
    request
}

#[test]
fn every_reader_takes_the_first_of_shell_stored_and_dotenv_and_names_it() {
    let sources = [
        ("shell", VariableSource::Shell),
        ("stored", VariableSource::Stored),
        ("file", VariableSource::File(".env".into())),
    ];
    for reader in ["environment: [A]", "environment: {A: '${A}'}", "env_file: web.env"] {
        for present in 1..8_u8 {
            let text = format!("services: {{web: {{image: a, {reader}}}}}");
            let dotenv = if present & 4 == 0 { "" } else { "A=file" };
            let mut world =
                world([("/app/stack.yml", &text), ("/app/.env", dotenv), ("/app/web.env", "A")]);
            world.variables.extend((present & 1 != 0).then_some(("A", "shell")));
            let stored = (present & 2 != 0).then_some(("A", "stored"));
            let (stack, _) = world.convert(&with_stored(stored.as_slice())).unwrap();
            let (value, source) = sources[present.trailing_zeros() as usize].clone();
            assert_eq!(environment(&stack, "web"), [format!("A={value}")], "{reader}");
            assert_eq!(
                stack.variables,
                BTreeMap::from([(source, ["A".to_owned()].into())]),
                "{reader}"
            );
        }
    }
}

#[test]
fn stored_variables_are_the_literal_last_lines_of_the_projects_dotenv_only() {
    let text = "services:
  web: {image: a, env_file: .env, environment: {B: written}}
  db: {image: a, env_file: [{path: db/.env, required: false}]}";
    let request = with_stored(&[("A", "'${HOME}'\n#"), ("B", "stored")]);
    let mut world = world([("/app/stack.yml", text)]);
    assert!(world.error_message().contains("cannot read /app/.env"));
    let (stack, _) = world.convert(&request).unwrap();
    assert_eq!(environment(&stack, "web"), ["A='${HOME}'\n#", "B=written"]);
    assert!(environment(&stack, "db").is_empty());
    world.files.insert("/app/.env", "A=file\nC=${B}".into());
    let (stack, _) = world.convert(&request).unwrap();
    assert_eq!(environment(&stack, "web"), ["A='${HOME}'\n#", "B=written", "C=stored"]);
}
