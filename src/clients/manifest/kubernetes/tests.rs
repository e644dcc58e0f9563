//! Tests of typical manifests and the specs that result.

use std::io;
use std::path::Path;

use serde_json::{Value as Json, json};

use crate::{ClientEnvironment, Diagnostics, Stack, StackLoadOptions, load};

/// The stack `t` of a manifest, and the warnings about it.
pub(super) fn convert(text: &str) -> anyhow::Result<(Stack, Vec<String>)> {
    let read = |path: &Path, _: usize| -> io::Result<Vec<u8>> {
        let is_there = path == Path::new("-");
        is_there.then(|| text.as_bytes().to_vec()).ok_or_else(|| io::ErrorKind::NotFound.into())
    };
    let outside = ClientEnvironment { read: &read, variable: &|_| None, dir: Path::new("/app") };
    let log = Diagnostics::default();
    let request = StackLoadOptions { files: vec!["-".into()], ..StackLoadOptions::default() };
    let stack = load(&request, &outside, &log).stack("t", &outside, &log);
    let notes = log.finish()?;
    for service in stack.services.values() {
        service.spec.validate().unwrap();
    }
    Ok((stack, notes))
}

fn error_message(text: &str) -> String {
    convert(text).map(drop).unwrap_err().to_string()
}

/// A Deployment `web` with more lines in its container and in its pod.
pub(super) fn deployment(container: &str, pod: &str) -> String {
    let indented = |lines: &str, blanks: usize| -> String {
        lines.lines().map(|line| format!("{}{line}\n", " ".repeat(blanks))).collect()
    };
    format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: web}}\nspec:\n  template:\n    metadata: {{labels: {{app: web}}}}\n    \
         spec:\n      containers:\n      - name: web\n        image: nginx\n{}{}",
        indented(container, 8),
        indented(pod, 6)
    )
}

const SECRET: &str = "
---
apiVersion: v1
kind: Secret
metadata: {name: db}
data: {password: aHVudGVyMg==}
stringData: {user: me, empty: ''}
";

const CONFIG: &str = "
---
apiVersion: v1
kind: ConfigMap
metadata: {name: app}
data: {LEVEL: info, app.conf: 'listen 80'}
";

/// The spec of the service `web` as JSON of Docker's API.
fn spec(text: &str) -> Json {
    json!(convert(text).unwrap().0.services["web"].spec)
}

#[test]
fn service_provides_dns_names_and_ports() {
    let service = "
---
apiVersion: v1
kind: Service
metadata: {name: front}
spec:
  type: LoadBalancer
  selector: {app: web}
  ports: [{port: 80, targetPort: http}, {port: 9090}]
";
    let text = deployment("ports: [{name: http, containerPort: 8080}]", "") + service;
    let spec = spec(&text);
    assert_eq!(spec["Labels"]["swarm.ports"], "80:8080");
    let names = ["front", "front.default", "front.default.svc", "front.default.svc.cluster.local"];
    assert_eq!(
        spec["TaskTemplate"]["Networks"],
        json!([{"Target": "t_default", "Aliases": names}])
    );
    let port = |target: u16, published: u16| json!({"Protocol": "tcp", "TargetPort": target, "PublishedPort": published, "PublishMode": "ingress"});
    assert_eq!(spec["EndpointSpec"]["Ports"], json!([port(8080, 80), port(9090, 9090)]));
}

#[test]
fn each_protocol_has_its_own_port_mapping() {
    let ports =
        ["TCP", "SCTP", "UDP"].map(|it| format!("{{port: 53, targetPort: 5353, protocol: {it}}}"));
    let service = format!(
        "---\napiVersion: v1\nkind: Service\nmetadata: {{name: dns}}\nspec: {{selector: {{app: web}}, ports: [{}]}}",
        ports.join(", ")
    );
    let labels = &spec(&(deployment("", "") + &service))["Labels"];
    assert_eq!(labels["swarm.ports"], "53:5353 53:5353/sctp 53:5353/udp");
}

#[test]
fn secrets_stay_out_of_specs() {
    let container = "
command: [serve, --as, $(WHO), --for=$(URL)]
env:
- {name: PASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}
- {name: WHO, value: me}
- {name: URL, value: 'db://$(WHO):$(PASSWORD)@db/$(NONE)$$(WHO)'}
- {name: EMPTY, valueFrom: {secretKeyRef: {name: db, key: empty}}}
- {name: BRACES, value: '{{x}}'}
";
    let text = deployment(container, "") + SECRET;
    let (stack, _) = convert(&text).unwrap();
    let service = &stack.services["web"];
    let container = &service.spec.task_template.container_spec;
    assert_eq!(container.env, ["BRACES={{\"{{\"}}x}}", "EMPTY=", "WHO=me"]);
    assert_eq!(container.command[2], "exec 'serve' '--as' 'me' '--for='\"${URL}\"");
    let variables: Vec<_> =
        service.secrets.iter().map(|it| (it.env.as_deref().unwrap(), it.source.as_str())).collect();
    assert_eq!(variables, [("PASSWORD", "t_db.password"), ("URL", "t_web.URL")]);
    let content = |name: &str| stack.secrets[name].as_ref().unwrap().data.clone();
    assert_eq!(content("t_web.URL"), b"db://me:hunter2@db/$(NONE)$(WHO)");
    let spec = json!(service.spec).to_string();
    assert!(!spec.contains("hunter2") && !spec.contains("aHVu"), "{spec}");
}

#[test]
fn secrets_stay_out_of_errors() {
    for wrong in
        ["data: {a: hunter2!}", "data: hunter2", "stringData: {a: [hunter2]}", "data: {a: hunter2"]
    {
        let text = deployment("", "")
            + "\n---\napiVersion: v1\nkind: Secret\nmetadata: {name: db}\n"
            + wrong;
        let refusal = error_message(&text);
        assert!(refusal.contains(":16:") || refusal.contains(":17:"), "{refusal}");
        assert!(!refusal.contains("hunter2"), "{refusal}");
    }
}

#[test]
fn files_come_from_config_maps_and_secrets() {
    let mounts = "volumeMounts: [{name: conf, mountPath: /etc/app}, {name: one, mountPath: /x/key, subPath: key}]";
    let volumes = "volumes:\n- {name: conf, configMap: {name: app, defaultMode: 0440}}\n\
                   - {name: one, secret: {secretName: db, items: [{key: password, path: key}]}}";
    let (stack, _) = convert(&(deployment(mounts, volumes) + SECRET + CONFIG)).unwrap();
    let service = &stack.services["web"];
    let files: Vec<_> = service.configs.iter().chain(&service.secrets).collect();
    let shown: Vec<_> =
        files.iter().map(|it| (it.source.as_str(), it.file.name.as_str(), it.file.mode)).collect();
    assert_eq!(
        shown,
        [
            ("t_app.LEVEL", "/etc/app/LEVEL", 0o440),
            ("t_app.app.conf", "/etc/app/app.conf", 0o440),
            ("t_db.password", "/x/key", 0o644),
        ]
    );
    let mounts = &service.spec.task_template.container_spec.mounts;
    assert_eq!(mounts.len(), 1, "the directory hides what the image has there");
}

#[test]
fn missing_secrets_and_config_maps_are_external() {
    let wanted = "env: [{name: P, valueFrom: {secretKeyRef: {name: db, key: password}}}]";
    let (stack, _) = convert(&deployment(wanted, "")).unwrap();
    assert_eq!(stack.secrets["db.password"], None);
    let wanted = "envFrom: [{configMapRef: {name: app}}]";
    let (stack, notes) = convert(&deployment(wanted, "")).unwrap();
    assert!(stack.secrets.contains_key("app.*") && notes[0].contains("needs the ConfigMap app"));
}

#[test]
fn unknown_fields_are_reported_with_a_suggestion() {
    let told = error_message(&deployment("imagePullpolicy: Always\nprots: []", ""));
    assert!(told.contains("12:9: prots: there is no such field: did you mean ports?"), "{told}");
    assert!(
        told.contains(
            "11:9: imagePullpolicy: there is no such field: did you mean imagePullPolicy?"
        ),
        "{told}"
    );
    let told = error_message(&deployment("securityContext: {privileged: true}", "hostPID: yes"));
    assert!(
        told.contains("add capabilities instead") && told.contains("host's processes"),
        "{told}"
    );
}

#[test]
fn ignored_fields_are_reported() {
    let policy = "\n---\napiVersion: node.k8s.io/v1\nkind: RuntimeClass\nmetadata: {name: vm}\n";
    let (_, notes) = convert(&(deployment("", "shareProcessNamespace: true") + policy)).unwrap();
    assert!(notes[0].starts_with("RuntimeClass vm has no effect"), "{notes:?}");
    assert!(notes[1].contains("shareProcessNamespace"), "{notes:?}");
}

#[test]
fn network_policy_becomes_ingress_rules() {
    let policy = |spec: &str| {
        let head = "\n---\napiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: web}\nspec: ";
        let (stack, notes) = convert(&(deployment("", "") + head + spec + "\n")).unwrap();
        (stack.services["web"].spec.labels.get("swarm.network.rules").cloned(), notes)
    };
    let (rules, notes) = policy("{podSelector: {}}");
    let name = "t_web";
    assert_eq!(rules.unwrap(), format!("deny any --to {name}, deny outside --to {name}"));
    assert_eq!(notes, Vec::<String>::new());
    let spec = "{podSelector: {matchLabels: {app: web}}, policyTypes: [Ingress], ingress: [{from: [{podSelector: {}}, {ipBlock: {cidr: 0.0.0.0/0}}], ports: [{port: 80}]}]}";
    let rules = policy(spec).0.unwrap();
    for part in [format!("allow {name} --to {name}:80"), format!("allow outside --to {name}:80")] {
        assert!(rules.contains(&part), "{rules}");
    }
    assert_eq!(policy("{podSelector: {matchLabels: {app: other}}}").0, None);
    let by_expression = |operator: &str| {
        policy(&format!(
            "{{podSelector: {{matchExpressions: [{{key: app, operator: {operator}}}]}}}}"
        ))
    };
    assert_eq!(by_expression("Exists"), policy("{podSelector: {}}"));
    assert_eq!(by_expression("DoesNotExist").0, None);
    let rules =
        policy("{podSelector: {}, policyTypes: [Egress], egress: [{ports: [{port: 443}]}]}").0;
    assert_eq!(rules.unwrap(), format!("deny {name} --to outside, allow {name} --to outside:443"));
}

#[test]
fn an_ingress_and_an_autoscaler_find_their_workload() {
    let container =
        "ports: [{containerPort: 8080}]\nresources: {requests: {cpu: 250m}, limits: {cpu: 500m}}";
    let others = "
---
apiVersion: v1
kind: Namespace
metadata: {name: web}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{name: http, port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: web
spec:
  tls: [{hosts: [shop.example.com]}]
  rules:
  - host: shop.example.com
    http:
      paths:
      - {path: /api/*, pathType: ImplementationSpecific, backend: {service: {name: web, port: {name: http}}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 5
  metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 80}}}]
";
    let (stack, notes) = convert(&(deployment(container, "") + others)).unwrap();
    assert_eq!(notes, Vec::<String>::new());
    let service = &stack.services["web"];
    let label = |name: &str| service.spec.labels[name].as_str();
    assert_eq!(label("swarm.route"), "shop.example.com/api");
    assert_eq!(label("swarm.route.port"), "8080");
    let policy = service.autoscale.as_ref().unwrap();
    assert_eq!((policy.max, policy.cpu), (5, Some(40)), "of the limit, not of the request");
}

#[test]
fn cron_job_becomes_a_scheduled_job() {
    let text = "
apiVersion: batch/v1
kind: CronJob
metadata: {name: web}
spec:
  schedule: '0 3 * * *'
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 600
      template: {spec: {restartPolicy: Never, containers: [{name: web, image: nginx}]}}
";
    let spec = spec(text);
    assert_eq!(spec["Labels"]["swarm.schedule"], "0 3 * * *");
    assert_eq!(spec["Labels"]["swarm.schedule.overlap"], "skip");
    assert_eq!(spec["Labels"]["swarm.timeout"], "600s");
    assert_eq!(spec["TaskTemplate"]["RestartPolicy"]["MaxAttempts"], 2);
}

#[test]
fn lists_and_json_are_manifests_too() {
    let item = r#"{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": {"containers": [{"name": "a", "image": "b"}]}}"#;
    let list = format!(r#"{{"apiVersion": "v1", "kind": "List", "items": [{item}]}}"#);
    assert_eq!(spec(&list), spec(item));
}

#[test]
fn manifests_in_flow_style_are_told_from_compose_files() {
    let pod = "{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {containers: [{name: a, image: b}]}}";
    let is_manifest =
        |text: String| super::are_manifests(&[("a.yml".into(), Ok(text.into_bytes()))]);
    for text in [pod.to_owned(), format!("--- {pod}"), format!("# a\n---\n[{pod}]")] {
        assert!(is_manifest(text.clone()), "{text}");
        assert_eq!(spec(&text)["TaskTemplate"]["ContainerSpec"]["Image"], "b");
    }
    assert!(!is_manifest(r#"{"services": {"a": {"labels": {"apiVersion": "1"}}}}"#.to_owned()));
}

#[test]
fn lifecycle_hooks_and_registry_credentials_are_converted() {
    let container = "ports: [{name: http, containerPort: 8080}]
lifecycle:
  postStart: {httpGet: {path: /warm, port: http}}
  preStop: {exec: {command: [nginx, -s, quit]}}";
    let pull = "
---
apiVersion: v1
kind: Secret
metadata: {name: pull}
type: kubernetes.io/dockerconfigjson
stringData: {.dockerconfigjson: '{\"auths\": {\"https://index.docker.io/v1/\": {\"username\": \"me\", \"password\": \"pw\"}}}'}
";
    let text = deployment(container, "imagePullSecrets: [{name: pull}]") + pull;
    let (stack, notes) = convert(&text).unwrap();
    assert_eq!(notes, Vec::<String>::new());
    let service = &stack.services["web"];
    let label = |name: &str| service.spec.labels[name].as_str();
    assert_eq!(label("swarm.hook.pre-stop"), r#"["nginx","-s","quit"]"#);
    assert_eq!(label("swarm.hook.post-start"), r#"[{"http":"http://:8080/warm"}]"#);
    assert!(service.registry_auth.is_some() && stack.secrets.is_empty());
    let (_, notes) = convert(&deployment("", "imagePullSecrets: [{name: pull}]")).unwrap();
    assert!(notes[0].contains("--with-registry-auth"), "{notes:?}");
}

#[test]
fn host_sysctls_are_left_to_the_operator() {
    let map = "initContainers: [{name: map, image: busybox, securityContext: {privileged: true}, command: [sysctl, -w, vm.max_map_count=262144]}]";
    let (stack, notes) = convert(&deployment("", map)).unwrap();
    assert!(notes[0].contains("run `sysctl -w vm.max_map_count=262144` on each node"), "{notes:?}");
    assert!(stack.services["web"].spec.task_template.companions.is_empty());
    let host = "hostPID: true\nvolumes: [{name: root, hostPath: {path: /}}]";
    assert!(convert(&deployment("", host)).is_ok(), "it sees the host's processes in /proc");
}

#[test]
fn egress_needs_the_permission_of_both_ends() {
    let other = deployment("", "").replace("name: web", "name: db").replace("app: web", "app: db");
    let policies = "
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec:
  podSelector: {matchLabels: {app: web}}
  egress:
  - to: [{podSelector: {matchLabels: {app: db}}}]
    ports: [{port: 5432}]
  - to: [{ipBlock: {cidr: 0.0.0.0/0, except: [10.0.0.0/8]}}]
  policyTypes: [Egress]
";
    let (stack, notes) =
        convert(&format!("{}\n---\n{other}{policies}", deployment("", ""))).unwrap();
    assert_eq!(notes, Vec::<String>::new());
    let rules = |name: &str| stack.services[name].spec.labels["swarm.network.rules"].clone();
    assert_eq!(rules("web"), "deny t_web --to 10.0.0.0/8");
    assert_eq!(
        rules("db"),
        "deny t_web --to t_db, allow t_web --to t_db:5432, allow any --to t_db"
    );
}

#[test]
fn service_without_a_selector_becomes_host_entries() {
    let outside = "
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {ports: [{port: 5432}]}
---
apiVersion: v1
kind: Endpoints
metadata: {name: db}
subsets: [{addresses: [{ip: 192.0.2.5}], ports: [{port: 5432}]}]
";
    let (stack, notes) = convert(&(deployment("", "") + outside)).unwrap();
    assert_eq!(notes, Vec::<String>::new());
    let hosts = &stack.services["web"].spec.task_template.container_spec.hosts;
    assert!(hosts.contains(&"192.0.2.5 db".to_owned()), "{hosts:?}");
}

#[test]
fn unrendered_templates_are_reported_with_a_hint() {
    let plain = deployment("", "");
    for (text, next) in [
        (plain.replace("nginx", "{{ .Values.image }}"), "10:16: this is a Helm template; render it first: `helm template"),
        (plain.replace("nginx", "'{{ .Values.image }}'"), "this is a Helm template"),
        (format!("{{{{- if .Values.on }}}}\n{plain}{{{{- end }}}}\n"), "1:1: this is a Helm template"),
        (plain.replace("nginx", "{{NAME}}/app"), "this is a template: render"),
        (plain.replace("  template:", "\ttemplate:"), "indent with spaces"),
        ("apiVersion: kustomize.config.k8s.io/v1beta1\nkind: Kustomization\nresources: [a.yaml]\n".to_owned(), "pass its directory"),
    ] {
        let told = error_message(&text);
        assert!(told.contains(next), "{told}");
    }
    let twice = format!("{plain}\n---\n{}", plain.replace("nginx", "httpd"));
    let (stack, notes) = convert(&twice).unwrap();
    assert_eq!(stack.services["web"].spec.task_template.container_spec.image, "httpd");
    assert!(
        notes[0].contains("using standard input:13 and ignoring standard input:1"),
        "{notes:?}"
    );
    let windows = format!("\u{feff}{}", plain.replace('\n', "\r\n"));
    assert_eq!(spec(&windows), spec(&plain));
    let encrypted = format!("{SECRET}sops: {{version: 3.9.0}}\n")
        .replace("aHVudGVyMg==", "'ENC[AES256_GCM,data:x]'");
    let wanted = "env: [{name: P, valueFrom: {secretKeyRef: {name: db, key: password}}}]";
    let (stack, notes) = convert(&(deployment(wanted, "") + &encrypted)).unwrap();
    assert!(
        stack.secrets.contains_key("db.password") && notes[0].contains("`sops decrypt`"),
        "{notes:?}"
    );
}
