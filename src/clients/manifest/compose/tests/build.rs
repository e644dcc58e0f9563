//! Tests of `build` sections.

use super::world;
use crate::{BuildContext, DockerfileSource};

fn directory(path: &str) -> BuildContext {
    BuildContext::Directory(path.into())
}

#[test]
fn contexts_are_relative_to_the_file_that_sets_them() {
    let main = "include: [api/compose.yml]
services:
  web: {build: ./web}
  plain: {build: {dockerfile: other}}
  job: {extends: {file: base/base.yml, service: base}}
  remote: {build: 'https://example.com/a.git#main'}";
    let world = world([
        ("/app/stack.yml", main),
        ("/app/more.yml", "services: {web: {build: {target: prod, args: [MODE, A=1, UNSET]}}}"),
        ("/app/.env", "MODE=fast"),
        ("/app/api/compose.yml", "services: {api: {build: {target: api}}}"),
        ("/app/base/base.yml", "services: {base: {build: {context: src, ssh: [default, a=key]}}}"),
    ]);
    let (stack, notes) = world.stack(&["stack.yml", "more.yml"]).unwrap();
    assert_eq!(notes, [""; 0]);
    let build = |name: &str| &stack.services[name].builds[name];
    assert_eq!(build("web").context, directory("/app/web"));
    assert_eq!(build("web").target.as_deref(), Some("prod"));
    assert_eq!(format!("{:?}", build("web").args), r#"{"A": "1", "MODE": "fast"}"#);
    assert_eq!(build("plain").context, directory("/app"));
    assert_eq!(build("plain").dockerfile, DockerfileSource::File("other".to_owned()));
    assert_eq!(build("api").context, directory("/app/api"));
    assert_eq!(build("job").context, directory("/app/base/src"));
    assert_eq!(
        format!("{:?}", build("job").ssh),
        r#"{"a": Some("/app/base/key"), "default": None}"#
    );
    assert_eq!(build("remote").context, BuildContext::Url("https://example.com/a.git#main".into()));
}

#[test]
fn a_secret_that_only_builds_use_stays_out_of_the_cluster() {
    let text = "services:
  web: {build: {secrets: [npm, {source: db, target: password}]}, secrets: [db]}
secrets: {npm: {file: npm.txt}, db: {environment: SHELL}}";
    let world = world([("/app/stack.yml", text), ("/app/npm.txt", "token")]);
    let (stack, _) = world.stack(&["stack.yml"]).unwrap();
    assert_eq!(stack.secrets.keys().collect::<Vec<_>>(), ["t_db"]);
    let secrets = &stack.services["web"].builds["web"].secrets;
    assert_eq!(secrets["npm"].file.as_deref(), Some("/app/npm.txt".as_ref()));
    assert_eq!((&secrets["password"].data[..], &secrets["password"].file), (&b"sh"[..], &None));
}

#[test]
fn a_build_that_cannot_run_does_not_make_a_file_with_an_image_invalid() {
    let text = "services:
  web:
    image: example/web
    build: {secrets: [npm], platforms: [amd64], additional_contexts: [a=service:b], cache_to: [x]}
secrets: {npm: {external: true}}";
    let (stack, notes) = world([("/app/stack.yml", text)]).stack(&["stack.yml"]).unwrap();
    assert_eq!(notes, ["ignored, since it has no effect in a swarm: build.cache_to"]);
    assert_eq!(stack.services["web"].builds["web"].obstacles.len(), 3);
}
