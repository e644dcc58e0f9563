//! Tests that an exported file describes the stack that it came from.

use super::*;
use crate::field_tests::{convert, samples};

/// Returns the spec of a service as the cluster would store it, but with networks by name.
fn deployed(service: &crate::StackService) -> ServiceSpec {
    let of = |name: &str, all: &[swarm_values::files::SecretOrConfigRef]| {
        all.iter().filter(|it| it.auxiliary == name).cloned().collect::<Vec<_>>()
    };
    let container = |name: &str| {
        let (secrets, configs) = (of(name, &service.secrets), of(name, &service.configs));
        spec_patch::whole_spec(&crate::StackService { secrets, configs, ..service.clone() })
    };
    let mut spec = container("");
    for auxiliary in &mut spec.task_template.companions {
        let found = container(&auxiliary.name).task_template.container_spec;
        (auxiliary.container_spec.secrets, auxiliary.container_spec.configs) =
            (found.secrets, found.configs);
    }
    spec
}

fn running(spec: &Value) -> RunningStack {
    let mut whole = json!({"Name": "shop_web", "Labels": {crate::NAMESPACE: "shop", crate::IMAGE: "web:1"}, "TaskTemplate": {
        "ContainerSpec": {"Image": "web:1", "Labels": {crate::NAMESPACE: "shop"}},
        "Networks": [{"Target": "shop_default", "Aliases": ["web"]}],
    }});
    spec_patch::merge(&mut whole, spec);
    RunningStack {
        name: "shop".to_owned(),
        services: vec![(spec_patch::from_json(whole).unwrap(), None)],
        networks: vec![json!({"Name": "shop_default", "Labels": {crate::NAMESPACE: "shop"}})],
        configs: Vec::new(),
    }
}

/// Exports a stack, checks that the file has the same services, and returns the file.
fn assert_round_trip(stack: &RunningStack) -> String {
    let file = stack.to_compose().unwrap();
    let read = read_back(&stack.name, &file).unwrap();
    assert_eq!(read.services.len(), stack.services.len(), "{file}");
    for (spec, autoscale) in &stack.services {
        let service = read.services.values().find(|it| it.spec.name == spec.name).unwrap();
        assert_eq!(changes(spec, &deployed(service), &BTreeMap::new()), [], "{file}");
        assert_eq!(service.autoscale, *autoscale, "{file}");
    }
    file
}

#[test]
fn every_sample_stack_is_exported_without_a_change() {
    let mut count = 0;
    for (_, project) in samples("compose").into_iter().chain(samples("kubernetes")) {
        let (stack, log) = convert(&project);
        let deployable = stack.services.values().filter(|it| it.builds.is_empty());
        let services: Vec<_> = deployable.map(|it| (deployed(it), it.autoscale.clone())).collect();
        if log.finish().is_ok() && !services.is_empty() {
            count += services.len();
            assert_round_trip(&RunningStack {
                name: stack.name,
                services,
                ..RunningStack::default()
            });
        }
    }
    assert!(count > 30, "{count}");
}

#[test]
fn service_of_docker_swarm_needs_only_compose_keys() {
    let digest = format!("web:1@sha256:{}", "0".repeat(64));
    let file = json!({"Name": "key", "UID": "0", "GID": "0", "Mode": 0o444});
    let stack = running(
        &json!({"TaskTemplate": {"Runtime": "container", "Resources": {}, "ContainerSpec": {
            "Image": digest, "Isolation": "default", "Privileges": {"NoNewPrivileges": false}, "Args": ["", "$HOME"],
            "Env": ["EMPTY=", "PORT=80", "TEXT=a: b\n#c\n"], "Secrets": [{"SecretName": "shop_key", "File": file}],
        }}}),
    );
    let file = assert_round_trip(&stack);
    assert!(!file.contains(extensions::SPEC) && file.contains(&digest), "{file}");
    assert!(file.contains("secrets:\n  key:\n    external: true\n    name: shop_key\n"), "{file}");
}

#[test]
fn only_what_compose_cannot_express_becomes_a_patch() {
    let stack = running(
        &json!({"Name": "web", "TaskTemplate": {"Networks": null, "ContainerSpec": {"Env": ["UNSET"]}}}),
    );
    let file = assert_round_trip(&stack);
    let patch = "x-spec:\n      Name: web\n      TaskTemplate:\n        ContainerSpec:\n          Env:\n            - UNSET\n        Networks:\n";
    assert!(file.ends_with(patch), "{file}");
    assert!(read_back("shop", &file).unwrap().networks.is_empty());
}

#[test]
fn config_keeps_its_content_under_the_name_of_its_first_version() {
    for content in ["a {\n\tb $uri;\n\n}\n", " x\n\n", "a\r\nb\r\n", "a\n \nb\n", "${X}"] {
        let file = json!({"Name": "/a", "UID": "0", "GID": "0", "Mode": 0o444});
        let mut stack = running(
            &json!({"TaskTemplate": {"ContainerSpec": {"Configs": [{"ConfigName": "shop_page-2", "File": file}]}}}),
        );
        let labels = json!({swarm_domain::stack::labels::LABEL_VERSION_OF: "shop_page"});
        let data = swarm_domain::text::base64::encode(content.as_bytes());
        stack.configs = serde_json::from_value(
            json!([{"Name": "shop_page-2", "Labels": labels, "Data": data}]),
        )
        .unwrap();
        let read = read_back("shop", &stack.to_compose().unwrap()).unwrap();
        assert_eq!(read.configs["shop_page"].as_ref().unwrap().data, content.as_bytes());
    }
}

#[test]
fn wrong_patch_is_refused_with_its_key() {
    for (patch, expected) in [
        ("{Labels: null}", "keeps the service in its stack"),
        ("{Mode: 1}", "invalid type"),
        ("[]", "x-spec"),
    ] {
        let error =
            read_back("shop", &format!("services: {{web: {{image: web, x-spec: {patch}}}}}"))
                .unwrap_err();
        let error = format!("{error:#}");
        assert!(error.contains("services.web.x-spec") && error.contains(expected), "{error}");
    }
}
