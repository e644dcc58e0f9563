//! Tests of network policy checks between the services of a small cluster.

use swarm_domain::ServiceSpec;
use swarm_domain::network::rule::{ProtectedDestinations, parse_destination};
use swarm_domain::service::{EndpointSpec, PortConfig, PublishMode};

use crate::State;
use crate::fixtures::{commit, create, service, small, version};

/// Services `web1`, which publishes its port 80 as 8080, and `web2` with rules in its labels.
fn state(rules: &str, labels: &str) -> State {
    let mut state = small();
    let port = PortConfig {
        target_port: 80,
        published_port: 8080,
        publish_mode: PublishMode::Host,
        ..PortConfig::default()
    };
    let endpoint = EndpointSpec { ports: vec![port], ..EndpointSpec::default() };
    let open = ServiceSpec { endpoint_spec: Some(endpoint), ..ServiceSpec::default() };
    let label = ("swarm.network.rules".to_owned(), labels.to_owned());
    let ruled = ServiceSpec { labels: [label].into(), ..ServiceSpec::default() };
    let mut two = service(2, 1);
    two.rules = rules.split(',').filter_map(|rule| rule.parse().ok()).collect();
    let changes = vec![
        create(two),
        create(version(2, 1, ruled)),
        create(service(3, 1)),
        create(version(3, 1, open)),
    ];
    commit(&mut state, changes).0.unwrap();
    state
}

fn check(state: &State, from: &str, to: &str) -> Result<(bool, String), String> {
    let (to, port) = parse_destination(to)?;
    let answer =
        state.check_connection(&from.parse()?, &to, port, &ProtectedDestinations::default())?;
    Ok((answer.is_permitted, answer.reason))
}

#[test]
fn the_result_names_the_deciding_rule() {
    let state = state("deny web3 --to web2:22", "allow web1 --to web2:80, allow web3 --to web2");
    let rules = state.rules_of(state.service_named("web2").unwrap());
    assert_eq!(rules.len(), 3, "{rules:?}");
    let says = |from, to| check(&state, from, to).unwrap();
    assert_eq!(says("web1", "web2:80"), (true, "allow web1 --to web2:80".into()));
    assert_eq!(says("web3", "web2:22"), (false, "deny web3 --to web2:22".into()));
    assert!(says("web1", "web2:81").1.starts_with("not matched by any allow rule"));
    assert!(says("web2", "web3").0 && says("web2", "192.0.2.99:443").0);
}

#[test]
fn the_result_accounts_for_networks_ports_and_unknown_names() {
    let state = state("", "");
    let says = |from, to| check(&state, from, to).unwrap();
    assert!(says("outside", "web3:80").0);
    assert!(says("outside", "web3:8080").1.contains("the container's port: web3:80"));
    assert_eq!(says("outside", "web2"), (false, "web2 publishes no port".into()));
    for (from, to, part) in [
        ("weeb1", "web3", "did you mean web1?"),
        ("nobody", "web3", "there is no service nobody"),
        ("web1", "10.1.0.7", "name the service"),
        ("any", "web1", "name a service"),
        ("outside", "hosts", "must be a service"),
    ] {
        let error = check(&state, from, to).unwrap_err();
        assert!(error.contains(part), "{from} {to}: {error}");
    }
}
