//! Tests of the evaluation and syntax of network policy rules.

use super::*;

fn rules(text: &str) -> Vec<NetworkRule> {
    rules_from_labels(&[(LABEL_RULES.to_owned(), text.to_owned())].into()).unwrap()
}

fn guarded() -> ProtectedDestinations {
    ProtectedDestinations {
        addresses: vec!["198.51.100.0/24".parse().unwrap()],
        addresses6: Vec::new(),
        ports: vec![(Protocol::Tcp, 2376)],
    }
}

fn tcp(port: u16) -> Option<RulePort> {
    Some((Protocol::Tcp, port))
}

#[test]
fn the_destinations_rules_decide() {
    let asks = |text: &str, from: &str, port| {
        let ends = (ConnectionPeer::Service(from), ConnectionPeer::Service("db"));
        decide(&rules(text), ends, port, &guarded()).permits()
    };
    assert!(asks("", "web", tcp(5432)), "open as ever");
    let one = "allow web --to db:5432";
    assert!(asks(one, "web", tcp(5432)) && !asks(one, "web", tcp(22)) && !asks(one, "web", None));
    assert!(!asks(one, "shop", tcp(5432)) && asks(one, "db", tcp(5432)), "but for its own tasks");
    let one = "deny web --to db";
    assert!(!asks(one, "web", tcp(5432)) && asks(one, "shop", tcp(5432)));
    // The more specific rule decides, regardless of order.
    for both in ["deny any --to db, allow web --to db", "allow web --to db, deny any --to db"] {
        assert!(asks(both, "web", tcp(1)) && !asks(both, "shop", tcp(1)) && asks(both, "db", None));
    }
    let both = "allow web --to db, deny web --to db:22";
    assert!(asks(both, "web", tcp(5432)) && !asks(both, "web", tcp(22)));
    assert!(!asks("allow web --to db, deny web --to db", "web", None), "among equals, no");
    assert!(asks("allow db --to outside:443", "web", None), "what it may call closes it to nobody");
}

#[test]
fn external_clients_are_allowed_until_a_rule_applies_to_them() {
    let asks = |text: &str, from: [u8; 4]| {
        let ends = (ConnectionPeer::Outside(from.into()), ConnectionPeer::Service("web"));
        decide(&rules(text), ends, tcp(80), &guarded()).permits()
    };
    let (one, other) = ([192, 0, 2, 7], [203, 0, 113, 7]);
    assert!(asks("allow api --to web", one), "a published port is open to clients");
    assert!(!asks("deny outside --to web", one) && !asks("deny outside --to web:80", one));
    let office = "allow 192.0.2.0/24 --to web";
    assert!(asks(office, one) && !asks(office, other));
    assert!(!asks(&format!("{office}, deny 192.0.2.7 --to web"), one));
}

#[test]
fn protected_destinations_need_an_explicit_rule() {
    let asks = |text: &str, to, port| {
        let (rules, ends) = (rules(text), (ConnectionPeer::Service("web"), to));
        decide(&rules, ends, port, &guarded()).permits()
    };
    let outside = ConnectionPeer::Outside([192, 0, 2, 7].into());
    let metadata = ConnectionPeer::Outside([198, 51, 100, 4].into());
    let host = ConnectionPeer::Host([10, 99, 0, 2].into());
    assert!(asks("", outside, tcp(443)) && asks("", host, tcp(22)));
    for wide in ["", "allow web --to outside", "allow web --to 0.0.0.0/0", "allow web --to hosts"] {
        assert!(!asks(wide, metadata, tcp(80)) && !asks(wide, host, tcp(2376)), "{wide}");
    }
    // A rule for a protected destination restricts nothing else.
    let exact = "allow web --to 198.51.100.4, allow web --to hosts:2376";
    assert!(asks(exact, metadata, tcp(80)) && asks(exact, host, tcp(2376)));
    assert!(asks(exact, outside, tcp(443)) && asks(exact, host, tcp(22)));
    let only = "allow web --to outside:443";
    assert!(asks(only, outside, tcp(443)) && !asks(only, outside, tcp(80)));
    assert!(asks(only, host, tcp(22)), "hosts are another matter");
    assert!(!asks("deny web --to hosts", host, tcp(22)));
}

#[test]
fn rules_are_written_as_commands() {
    for text in [
        "allow web --to db:5432",
        "deny any --to db",
        "deny outside --to web:53/udp",
        "allow web --to 192.0.2.0/24:443",
        "allow 192.0.2.7 --to web",
    ] {
        let rule: NetworkRule = text.parse().unwrap();
        assert_eq!(rule.to_string(), text);
    }
    for (wrong, part) in [
        ("web db", "is not a rule"),
        ("allow web --to db:0", "from 1 to 65535"),
        ("allow web --to db:99999", "from 1 to 65535"),
        ("allow web --to db:80/http", "from 1 to 65535"),
        ("allow web --to :80", "source or destination is missing"),
        ("allow any --to outside", "name of a service"),
        ("allow hosts --to db", "always reach"),
        ("allow web --to any", "name the destination service"),
        ("allow web --to 10.0.0.1/8", "did you mean 10.0.0.0/8?"),
        ("allow we$b --to db", "neither a service"),
    ] {
        let error = wrong.parse::<NetworkRule>().unwrap_err();
        assert!(error.contains(part), "{wrong}: {error}");
    }
    let home = |text: &str| text.parse::<NetworkRule>().unwrap().owning_service().to_owned();
    assert_eq!(
        (home("allow web --to db"), home("deny web --to hosts")),
        ("db".into(), "web".into())
    );
}
