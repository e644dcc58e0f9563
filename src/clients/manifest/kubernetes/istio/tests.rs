//! Tests of the labels and warnings that Istio's resources result in.

use super::super::tests::convert;

/// Three versions of `reviews` behind one Service, followed by a `DestinationRule` and a `VirtualService` with these routes.
fn reviews(port: &str, traffic_policy: &str, http: &str) -> String {
    let versions = [("v1", 1), ("v2", 3), ("v3", 1)].map(|(version, replicas)| {
        format!(
            "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: {version}}}\nspec:\n  replicas: {replicas}\n  \
             template:\n    metadata: {{labels: {{app: reviews, version: {version}}}}}\n    \
             spec: {{containers: [{{name: app, image: reviews}}]}}\n---\n"
        )
    });
    versions.concat()
        + &format!(
            "apiVersion: v1
kind: Service
metadata: {{name: reviews}}
spec: {{selector: {{app: reviews}}, ports: [{port}]}}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {{name: reviews}}
spec:
  host: reviews.default.svc.cluster.local
  trafficPolicy: {{{traffic_policy}}}
  subsets: [{{name: old, labels: {{version: v1}}}}, {{name: new, labels: {{version: v2}}}}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{name: reviews}}
spec: {{hosts: [reviews], http: [{http}]}}
"
        )
}

/// Returns the traffic labels, which must be the same for all versions, and the warnings.
fn traffic_labels(manifests: &str) -> (String, String) {
    let (stack, warnings) = convert(manifests).unwrap();
    let of_each = stack.services.values().map(|service| {
        let labels = service.spec.labels.iter();
        let own = labels
            .filter_map(|(key, it)| Some(format!("{}={it}", key.strip_prefix("swarm.traffic.")?)));
        own.collect::<Vec<_>>().join("; ")
    });
    let mut all: Vec<String> = of_each.collect();
    all.dedup();
    assert_eq!(all.len(), 1, "{all:?}");
    (all.remove(0), warnings.join("\n"))
}

const HTTP_PORT: &str = "{name: http-web, port: 80, targetPort: 9080}";
const TO_OLD_AND_NEW: &str = "route: [{destination: {host: reviews, subset: old}, weight: 75}, \
                              {destination: {host: reviews, subset: new}, weight: 25}]";

#[test]
fn subsets_weights_timeout_retries_and_outlier_detection_become_labels() {
    let route = format!(
        "{{{TO_OLD_AND_NEW}, timeout: 10s, retries: {{attempts: 3, perTryTimeout: 0.5s}}}}"
    );
    let manifests = reviews(HTTP_PORT, "outlierDetection: {consecutive5xxErrors: 7}", &route);
    let expected = "ejection-time=30s; http=80; max-failures=7; max-requests=1000000; retries=3; split=t_v1=75 t_v2=25; timeout=500ms";
    assert_eq!(traffic_labels(&manifests), (expected.to_owned(), String::new()));
}

#[test]
fn a_destination_without_a_subset_is_divided_by_replicas() {
    let manifests = reviews("{port: 9080}", "", "{route: [{destination: {host: reviews}}]}");
    let expected = "http=9080; max-failures=0; max-requests=1000000; split=t_v1=20 t_v2=60 t_v3=20; timeout=86400s";
    assert_eq!(traffic_labels(&manifests), (expected.to_owned(), String::new()));
}

#[test]
fn a_match_on_the_root_prefix_alone_takes_all_requests() {
    let labels = |conditions: &str| {
        traffic_labels(&reviews(
            HTTP_PORT,
            "",
            &format!("{{match: [{conditions}], {TO_OLD_AND_NEW}}}"),
        ))
    };
    for conditions in ["{uri: {prefix: /}}", "{uri: {exact: /a}}, {name: all, uri: {prefix: /}}"] {
        let (labels, warnings) = labels(conditions);
        assert!(
            labels.contains("split=t_v1=75 t_v2=25") && warnings.is_empty(),
            "{conditions}: {labels} {warnings}"
        );
    }
    for conditions in ["{uri: {exact: /}}", "{uri: {prefix: /}, method: {exact: GET}}"] {
        assert!(labels(conditions).1.contains("match is not supported"), "{conditions}");
    }
}

#[test]
fn what_has_no_effect_is_named() {
    let by_header =
        "{match: [{headers: {user: {exact: a}}}], route: [{destination: {host: reviews}}]}";
    let routes =
        format!("{by_header}, {{{TO_OLD_AND_NEW}, fault: {{abort: {{httpStatus: 500}}}}}}");
    let (labels, warnings) =
        traffic_labels(&reviews(HTTP_PORT, "tls: {mode: ISTIO_MUTUAL}", &routes));
    assert!(labels.contains("split=t_v1=75 t_v2=25"), "{labels}");
    for name in ["match is not supported", "fault", "tls.mode"] {
        assert!(warnings.contains(name), "{name} is not in {warnings}");
    }
    let to_unknown = "{route: [{destination: {host: reviews, subset: next}}]}";
    let (labels, warnings) = traffic_labels(&reviews(HTTP_PORT, "", to_unknown));
    assert!(!labels.contains("split") && warnings.contains("the subset next"), "{warnings}");
    let database = reviews("{name: tcp-db, port: 5432}", "", &format!("{{{TO_OLD_AND_NEW}}}"));
    let (labels, warnings) = traffic_labels(&database);
    assert!(labels.is_empty() && warnings.contains("has no HTTP port"), "{warnings}");
}
