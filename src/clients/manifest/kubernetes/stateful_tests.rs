//! Tests of StatefulSets, disruption budgets and the scheduling rules that refer to other pods.

use swarm_domain::ServiceSpec;
use swarm_domain::labels::{
    DISRUPTION_MAX_UNAVAILABLE, DISRUPTION_MIN_AVAILABLE, DISRUPTION_UNREADY,
    DNS_PUBLISH_NOT_READY, SPREAD, STATEFUL,
};

use super::tests::{convert, deployment};

const DATABASE: &str = r#"
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 3
  template:
    metadata: {labels: {app: db}}
    spec:
      containers:
      - name: db
        image: etcd
        command: [sh, -c, 'exec etcd "$@"', sh, --name=$(POD)]
        env:
        - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: PEER, value: $(POD).peers}
        - name: INDEX
          valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
        - name: LABEL
          valueFrom:
            fieldRef: {fieldPath: "metadata.labels['statefulset.kubernetes.io/pod-name']"}
"#;

fn object(kind: &str, name: &str, spec: &str) -> String {
    format!("\n---\napiVersion: v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n")
}

/// Converts manifests, and returns the spec of one service and the warnings.
fn service(text: &str, name: &str) -> (ServiceSpec, Vec<String>) {
    let (stack, warnings) = convert(text).unwrap();
    (stack.services[name].spec.clone(), warnings)
}

#[test]
fn pods_of_a_statefulset_know_their_stable_name() {
    let (db, warnings) = service(DATABASE, "db");
    assert_eq!(warnings, [""; 0]);
    let container = &db.task_template.container_spec;
    assert_eq!(container.hostname, "db-{{.Task.Ordinal}}");
    assert_eq!(
        container.env,
        [
            "INDEX={{.Task.Ordinal}}",
            "LABEL=db-{{.Task.Ordinal}}",
            "PEER=db-{{.Task.Ordinal}}.peers",
            "POD=db-{{.Task.Ordinal}}",
        ]
    );
    assert!(container.command[2].ends_with(r#"'--name='"${POD}""#), "{:?}", container.command);
    let (db, _) = service(&DATABASE.replace("StatefulSet", "Deployment"), "db");
    assert!(db.task_template.container_spec.env.contains(&"POD={{.Task.Name}}".to_owned()));
    assert!(!db.labels.contains_key(STATEFUL));
}

#[test]
fn pod_management_policy_is_ordered_by_default() {
    let with = |policy| DATABASE.replace("replicas: 3", &format!("podManagementPolicy: {policy}"));
    assert_eq!(service(DATABASE, "db").0.labels[STATEFUL], "ordered");
    assert_eq!(service(&with("Parallel"), "db").0.labels[STATEFUL], "parallel");
    assert!(convert(&with("Serial")).unwrap_err().to_string().contains("OrderedReady or Parallel"));
}

#[test]
fn only_the_service_that_asks_for_it_publishes_pods_that_are_not_ready() {
    let spec = "selector: {app: db}, publishNotReadyAddresses: true";
    let text = [
        DATABASE,
        &object("Service", "peers", &format!("{spec}, clusterIP: None")),
        &object("Service", "db", "selector: {app: db}"),
        &object("Service", "mapped", &format!("{spec}, ports: [{{port: 80, targetPort: 81}}]")),
    ];
    let (db, warnings) = service(&text.concat(), "db");
    assert_eq!(
        db.labels[DNS_PUBLISH_NOT_READY],
        "peers,peers.default,peers.default.svc,peers.default.svc.cluster.local"
    );
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(warnings[0].starts_with("Service mapped: publishNotReadyAddresses has no effect"));
}

#[test]
fn only_a_headless_service_may_name_a_port_that_no_container_has() {
    let spec = "selector: {app: db}, ports: [{port: 7001, targetPort: tls}]";
    let headless = object("Service", "peers", &format!("{spec}, clusterIP: None"));
    let (_, warnings) = service(&[DATABASE, &headless].concat(), "db");
    let expected = r#"Service peers: no container has a port "tls", so that port is ignored"#;
    assert_eq!(warnings, [expected]);
    let error = convert(&[DATABASE, &object("Service", "db", spec)].concat()).unwrap_err();
    assert!(error.to_string().contains(r#"no container has a port "tls""#), "{error}");
}

#[test]
fn a_disruption_budget_goes_to_the_workloads_that_it_selects() {
    let with =
        |spec: &str| deployment("", "") + DATABASE + &object("PodDisruptionBudget", "b", spec);
    let selector = "selector: {matchExpressions: [{key: app, operator: NotIn, values: [web]}]}";
    let text =
        with(&format!("{selector}, minAvailable: 2, unhealthyPodEvictionPolicy: AlwaysAllow"));
    let (db, warnings) = service(&text, "db");
    assert_eq!(warnings, [""; 0]);
    assert_eq!(db.labels[DISRUPTION_MIN_AVAILABLE], "2");
    assert_eq!(db.labels[DISRUPTION_UNREADY], "always");
    assert!(!service(&text, "web").0.labels.contains_key(DISRUPTION_MIN_AVAILABLE));
    let (web, warnings) = service(&with("selector: {}, maxUnavailable: 25%"), "web");
    assert_eq!(web.labels[DISRUPTION_MAX_UNAVAILABLE], "25%");
    assert!(warnings[0].contains("applies to each of web, db separately"), "{warnings:?}");
    assert!(service(&with("minAvailable: 1"), "db").1[0].contains("selects no Deployment"));
    for (spec, words) in
        [("minAvailable: 1, maxUnavailable: 1", "remove one"), ("minAvailable: half", "percentage")]
    {
        assert!(convert(&with(spec)).unwrap_err().to_string().contains(words), "{spec}");
    }
}

#[test]
fn do_not_schedule_becomes_a_spread_constraint() {
    let pod = "
topologySpreadConstraints:
- {maxSkew: 1, topologyKey: a.io/zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: web}}}
- {maxSkew: 2, topologyKey: kubernetes.io/hostname, labelSelector: {}, minDomains: 3}
- {maxSkew: 1, topologyKey: rack, whenUnsatisfiable: ScheduleAnyway}";
    let (web, warnings) = service(&(deployment("", pod) + DATABASE), "web");
    assert_eq!(web.labels[SPREAD], "node.labels.a.io.zone:max-skew=1,node.hostname:max-skew=2");
    assert_eq!(web.task_template.placement.unwrap().preferences.len(), 2);
    assert!(warnings[0].ends_with("does not count the pods of other workloads: t_db"));
    assert!(warnings[1].ends_with("minDomains"), "{warnings:?}");
}

#[test]
fn required_pod_affinity_is_converted_or_named() {
    let with = |kind: &str, key: &str, apps: &str| {
        let selector =
            format!("{{matchExpressions: [{{key: app, operator: In, values: [{apps}]}}]}}");
        let pod = format!(
            "affinity:\n  {kind}:\n    requiredDuringSchedulingIgnoredDuringExecution:\n    \
             - {{topologyKey: {key}, namespaces: [default], labelSelector: {selector}}}"
        );
        let (web, warnings) = service(&(deployment("", &pod) + DATABASE), "web");
        let placement = web.task_template.placement.unwrap_or_default();
        let spread = web.labels.get(SPREAD).cloned().unwrap_or_default();
        (placement.max_replicas, placement.constraints.concat() + &spread, warnings.len())
    };
    let host = "kubernetes.io/hostname";
    for ((kind, key, apps), (per_node, rules, warnings)) in [
        (("podAntiAffinity", host, "web"), (1, "", 0)),
        (("podAntiAffinity", host, "db"), (0, "service!=t_db", 0)),
        (("podAntiAffinity", host, "web, db"), (1, "service!=t_db", 0)),
        (("podAntiAffinity", host, "cache"), (0, "", 1)),
        (("podAntiAffinity", "zone", "web"), (0, "node.labels.zone:max-replicas=1", 0)),
        (("podAntiAffinity", "zone", "db"), (0, "", 1)),
        (("podAffinity", host, "db"), (0, "service==t_db", 0)),
        (("podAffinity", "zone", "db"), (0, "", 1)),
    ] {
        let expected = (per_node, rules.to_owned(), warnings);
        assert_eq!(with(kind, key, apps), expected, "{kind} {key} {apps}");
    }
}
