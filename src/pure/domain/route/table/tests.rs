//! Tests of the route table that labels produce. Each test writes its labels as in a stack file.

use super::*;
use crate::route::{BackendScheme, Middleware, Route, RouteDiagnostic};

fn labels(lines: &str) -> Labels {
    let lines = lines.lines().map(str::trim).filter(|line| !line.is_empty());
    lines
        .map(|line| line.split_once('=').unwrap())
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

fn table(services: &[(&str, &str)]) -> RouteTable {
    let services: Vec<_> = services.iter().map(|(name, lines)| (*name, labels(lines))).collect();
    let forth = RouteTable::of(services.iter().map(|(name, it)| (*name, it, vec![8000])), true);
    let back =
        RouteTable::of(services.iter().rev().map(|(name, it)| (*name, it, vec![8000])), true);
    assert_eq!(forth, back, "the order of services must not matter");
    forth
}

/// A route in one line: name, rule, ports, names for certificates, middlewares, pool.
fn line(route: &Route) -> String {
    let ports = match (route.http, route.https) {
        (true, true) => "80+443",
        (true, false) => "80",
        (false, true) => "443",
        (false, false) => "none",
    };
    let Route { name, rule, names, middlewares, pool, .. } = route;
    format!("{name} {rule:?} {ports} {names:?} {middlewares:?} {pool}")
}

fn lines(table: &RouteTable) -> Vec<String> {
    table.routes.iter().map(line).collect()
}

fn dropped(table: &RouteTable) -> Vec<(&str, &str, &str)> {
    let notes = table.notes.iter().filter(|note| note.drops_route);
    notes
        .map(|RouteDiagnostic { service, label, text, .. }| (&**service, &**label, &**text))
        .collect()
}

#[test]
fn native_labels_route_hosts_and_paths() {
    let table = table(&[
        ("shop", "swarm.route=shop.example.com http://shop.example.com/old, *.example.com"),
        (
            "api",
            "swarm.route=shop.example.com/api
             swarm.route.port=3000
             swarm.route.strip=true
             swarm.route.sticky=true
             swarm.route.allow=10.0.0.0/8 fd00::/8",
        ),
    ]);
    assert_eq!(table.notes, []);
    assert_eq!(
        lines(&table),
        [
            r#"http://shop.example.com/old All([Host("shop.example.com"), PathBelow("/old")]) 80 [] [] shop"#,
            r#"shop.example.com/api All([Host("shop.example.com"), PathBelow("/api")]) 443 ["shop.example.com"] [IpAllowList(["10.0.0.0/8", "fd00::/8"]), StripPrefix(["/api"])] api"#,
            r#"shop.example.com Host("shop.example.com") 443 ["shop.example.com"] [] shop"#,
            r#"*.example.com Host("*.example.com") 443 ["*.example.com"] [] shop"#,
        ]
    );
    let api = &table.pools["api"];
    assert_eq!((api.members[0].port, api.sticky.is_some()), (Some(3000), true));
    assert_eq!(table.pools["shop"].members[0].port, Some(8000));
}

#[test]
fn more_specific_routes_go_first() {
    let routes = "* */x *.test http://*.test *.test/x/y *.test/x a.test http://a.test a.test/x";
    let table = table(&[("web", &format!("swarm.route={routes}"))]);
    let names: Vec<_> = table.routes.iter().map(|route| &*route.name).collect();
    let expected = "a.test/x http://a.test a.test *.test/x/y *.test/x http://*.test *.test */x *";
    assert_eq!(names.join(" "), expected);
}

#[test]
fn an_address_has_one_owner_and_invalid_access_control_drops_the_route() {
    let table = table(&[
        ("b", "swarm.route=a.test b.test"),
        ("a", "swarm.route=a.test a..test"),
        ("c", "swarm.route=c.test\n swarm.route.password=eve"),
        ("d", "swarm.route=d.test\n swarm.route.allow=lan"),
        ("e", "swarm.route=e.test\n swarm.route.colour=red"),
        ("f", "swarm.route.port=1"),
    ]);
    let served: Vec<_> = table.routes.iter().map(|it| (&*it.name, &*it.service)).collect();
    assert_eq!(served, [("a.test", "a"), ("b.test", "b"), ("e.test", "e")]);
    let dropped: Vec<_> =
        dropped(&table).into_iter().map(|(service, label, _)| (service, label)).collect();
    let expected = [
        ("a", "swarm.route"),
        ("b", "swarm.route"),
        ("c", "swarm.route.password"),
        ("d", "swarm.route.allow"),
    ];
    assert_eq!(dropped, expected);
    assert_eq!(table.notes.len(), expected.len() + 2, "{:?}", table.notes);
}

#[test]
fn traefiks_usual_labels_work() {
    let table = table(&[
        (
            "shop_web",
            "traefik.enable=true
             traefik.docker.network=public
             traefik.http.routers.web.rule=Host(`shop.test`)
             traefik.http.routers.web.entrypoints=web
             traefik.http.routers.web.middlewares=https-redirect
             traefik.http.routers.web-tls.rule=Host(`shop.test`) && PathPrefix(`/x`)
             Traefik.HTTP.Routers.web-tls.EntryPoints=websecure
             traefik.http.routers.web-tls.tls.certresolver=le
             traefik.http.routers.web-tls.middlewares=who@docker, strip
             traefik.http.services.web.loadbalancer.server.port=3000
             traefik.http.services.web.loadbalancer.healthcheck.path=/up
             traefik.http.middlewares.strip.stripprefix.prefixes=/x
             traefik.http.middlewares.who.basicauth.users=eve:$apr1$a$b,bob:$2y$05$c",
        ),
        (
            "proxy_traefik",
            "traefik.enable=true
             traefik.http.middlewares.https-redirect.redirectscheme.scheme=https
             traefik.http.middlewares.https-redirect.redirectscheme.permanent=true",
        ),
    ]);
    assert_eq!(table.notes, []);
    assert_eq!(
        lines(&table),
        [
            r#"web-tls@traefik All([Host("shop.test"), PathPrefix("/x")]) 443 ["shop.test"] [BasicAuth { users: ["eve:$apr1$a$b", "bob:$2y$05$c"], realm: "traefik", remove_header: false }, StripPrefix(["/x"])] web@traefik"#,
            r#"web@traefik Host("shop.test") 80 [] [RedirectScheme { scheme: "https", port: None, permanent: true }] web@traefik"#,
        ]
    );
    let pool = &table.pools["web@traefik"];
    assert_eq!(pool.members[0].port, Some(3000));
    assert_eq!(pool.check.as_ref().map(|it| (&*it.path, it.interval)), Some(("/up", 30)));
}

#[test]
fn services_share_pools_and_equal_routers() {
    let labels = "traefik.http.routers.a.rule=Host(`a.test`)
                  traefik.http.services.a.loadbalancer.server.port=";
    let (blue, green) = (format!("{labels}80"), format!("{labels}81"));
    let table = table(&[("blue", &blue), ("green", &green)]);
    assert_eq!((table.routes.len(), &*table.notes), (1, &[][..]));
    let members = table.pools["a@traefik"].members.iter().map(|it| (&*it.service, it.port));
    assert_eq!(members.collect::<Vec<_>>(), [("blue", Some(80)), ("green", Some(81))]);
}

#[test]
fn only_conflicting_definitions_are_dropped() {
    let table = table(&[
        ("a", "traefik.http.routers.x.rule=Host(`a.test`)\n swarm.route=ours.test"),
        (
            "b",
            "traefik.http.routers.x.rule=Host(`b.test`)\n traefik.http.routers.y.rule=Host(`y.test`)",
        ),
        ("c", "traefik.http.routers.z.rule=Host(`z.test`)\n traefik.http.routers.z.middlewares=m"),
        ("d", "traefik.http.middlewares.m.addprefix.prefix=/d"),
        ("e", "traefik.http.middlewares.m.addprefix.prefix=/e"),
        (
            "f",
            "traefik.http.routers.f.rule=Host(`f.test`)\n traefik.http.routers.f.middlewares=auth@file",
        ),
        (
            "g",
            "traefik.http.routers.g.rule=Host(`g.test`)\n traefik.http.routers.g.service=api@internal",
        ),
        ("h", "traefik.tcp.routers.h.rule=HostSNI(`*`)"),
        ("i", "traefik.enable=false\n traefik.http.routers.i.rule=Host(`i.test`)"),
    ]);
    let served: Vec<_> = table.routes.iter().map(|it| &*it.name).collect();
    assert_eq!(served, ["ours.test", "y@traefik"]);
    for ((service, _, text), (expected, word)) in dropped(&table).into_iter().zip([
        ("a", "a and b define it differently"),
        ("b", "a and b define it differently"),
        ("c", "d and e define it differently"),
        ("f", "a Traefik file"),
        ("g", "swarm dashboard"),
        ("h", "publish the port"),
    ]) {
        assert!(service == expected && text.contains(word), "{service}: {text}");
    }
}

#[test]
fn omitted_settings_get_traefiks_defaults() {
    let table = table(&[
        ("shop_a", "traefik.http.services.a.loadbalancer.server.port=80"),
        ("shop_b", "traefik.http.routers.b.rule=Host(`b.test`)\n traefik.http.routers.b.tls=true"),
        (
            "shop_c",
            "traefik.http.routers.c.rule=Host(`c.test`)
             traefik.http.services.c1.loadbalancer.server.port=80
             traefik.http.services.c2.loadbalancer.server.port=81",
        ),
        (
            "shop_d",
            "traefik.http.routers.d.rule=Host(`d.test`)\n traefik.http.routers.d.service=shop-b",
        ),
    ]);
    assert_eq!(
        lines(&table),
        [
            r#"b@traefik Host("b.test") 443 ["b.test"] [] shop-b@traefik"#,
            r#"d@traefik Host("d.test") 80+443 ["d.test"] [] shop-b@traefik"#,
            r#"shop-a@traefik Host("shop-a") 80+443 [] [] a@traefik"#,
        ]
    );
    assert_eq!(dropped(&table).len(), 1, "{:?}", table.notes);
}

#[test]
fn undefined_references_are_inferred_only_from_unambiguous_names() {
    let router = |name: &str, setting: &str| {
        format!(
            "traefik.http.routers.{name}.rule=Host(`{name}.test`)
             traefik.http.routers.{name}.{setting}\n"
        )
    };
    let settings = [
        ("a", "middlewares=redirect-to-https@file"),
        ("b", "middlewares=httpsRedirect"),
        ("c", "middlewares=login-redirect-https"),
        ("d", "entrypoints=web-secure"),
        ("e", "entrypoints=https-internal"),
        ("f", "tls.options=clients@file"),
    ];
    let lines: String = settings.iter().map(|(name, setting)| router(name, setting)).collect();
    let table = table(&[("web", &lines)]);
    let names: Vec<_> = table.routes.iter().map(|route| &*route.name).collect();
    assert_eq!(names, ["a@traefik", "b@traefik", "d@traefik"]);
    assert_eq!(dropped(&table).len(), 3);
}

#[test]
fn invalid_settings_do_not_drop_the_route() {
    let table = table(&[(
        "web",
        "traefik.http.routers.a.rule=Host(`a.test`)
         traefik.http.routers.a.middlewares=h,p,s
         traefik.http.middlewares.h.headers.customresponseheaders.X-A=b
         traefik.http.middlewares.h.headers.customresponseheaders.X A=b
         traefik.http.middlewares.h.headers.contentsecuritypolicy=é
         traefik.http.middlewares.h.headers.stsseconds=60
         traefik.http.middlewares.p.addprefix.prefix=x
         traefik.http.middlewares.s.stripprefixregex.regex=/[a-z]+,/b",
    )]);
    assert_eq!(
        format!("{:?}", table.routes[0].middlewares),
        r#"[Headers { request: {}, response: {"x-a": "b"}, secure: {"strict-transport-security": "max-age=60"} }, AddPrefix("/x"), StripPrefixRegex("^(?:/[a-z]+|/b)")]"#
    );
    assert_eq!((table.notes.len(), dropped(&table).len()), (2, 0), "{:?}", table.notes);
}

#[test]
fn middleware_chains_are_bounded() {
    let ten = |name: &str| [name; 10].join(",");
    let mut lines = "traefik.http.routers.a.rule=Host(`a.test`)
                     traefik.http.routers.a.middlewares=good
                     traefik.http.middlewares.good.chain.middlewares=one,one
                     traefik.http.middlewares.one.addprefix.prefix=/x
                     traefik.http.routers.b.rule=Host(`b.test`)
                     traefik.http.routers.b.middlewares=itself
                     traefik.http.routers.c.rule=Host(`c.test`)
                     traefik.http.routers.c.middlewares=m7\n"
        .to_owned();
    let mut chain = |name: &str, parts: &str| {
        lines += &format!("traefik.http.middlewares.{name}.chain.middlewares={parts}\n");
    };
    chain("itself", &ten("itself"));
    chain("m0", &ten("one"));
    (1..8).for_each(|it| chain(&format!("m{it}"), &ten(&format!("m{}", it - 1))));
    let table = table(&[("web", &lines)]);
    let made: Vec<_> = table.routes.iter().map(|it| (&*it.name, it.middlewares.len())).collect();
    assert_eq!(made, [("a@traefik", 2)]);
    let texts: Vec<_> = dropped(&table).into_iter().map(|(.., text)| text).collect();
    assert_eq!(
        texts,
        ["itself: its chain includes itself", "m7: its chain has too many middlewares"]
    );
}

#[test]
fn traefik_v1_labels_work() {
    let table = table(&[(
        "web",
        "traefik.port=3000
         traefik.protocol=h2c
         traefik.backend=site
         traefik.frontend.rule=Host:a.test,b.test;PathPrefixStrip:/x
         traefik.frontend.auth.basic=eve:$apr1$a$b",
    )]);
    assert_eq!(table.notes, []);
    let route = &table.routes[0];
    assert_eq!(
        format!("{:?}", route.rule),
        r#"All([Any([Host("a.test"), Host("b.test")]), PathPrefix("/x")])"#
    );
    assert!(matches!(
        &*route.middlewares,
        [Middleware::BasicAuth { .. }, Middleware::StripPrefix(_)]
    ));
    let pool = &table.pools["site@traefik"];
    assert_eq!((pool.members[0].port, pool.scheme), (Some(3000), BackendScheme::H2c));
}

#[test]
fn services_without_routing_labels_are_ignored() {
    for (lines, expected) in [
        ("", false),
        ("swarm.balance=source\n com.example.traefik=x", false),
        ("traefik.enable=false", false),
        ("traefik.enable=false\n traefik.http.routers.a.rule=Host(`a`)", false),
        ("traefik.enable=false\n swarm.route=a.test", true),
        ("TRAEFIK.http.routers.a.rule=Host(`a`)", true),
    ] {
        assert_eq!(has_routing_labels(&labels(lines)), expected, "{lines}");
    }
}

#[test]
fn forward_auth_resolves_its_service() {
    let auth = "traefik.http.middlewares.sso.forwardauth.address=http://authelia:9091/api/verify?rd=https://sso.test
                traefik.http.middlewares.sso.forwardauth.authresponseheaders=Remote-User, Remote-Groups
                traefik.http.routers.sso.rule=Host(`sso.test`)
                traefik.http.services.sso.loadbalancer.server.port=9091";
    let guarded = |host: &str, middleware: &str| {
        format!(
            "traefik.http.routers.{host}.rule=Host(`{host}.test`)
             traefik.http.routers.{host}.middlewares={middleware}"
        )
    };
    let by_address = |name: &str, address: &str| {
        let label = format!("traefik.http.middlewares.{name}.forwardauth.address={address}");
        format!("{}\n{label}", guarded(name, name))
    };
    let table = table(&[
        ("sso_authelia", auth),
        ("shop_web", &guarded("shop", "sso@docker")),
        ("a_web", &by_address("typo", "http://authelai:9091/")),
        ("b_web", &by_address("host", "https://sso.test/api/verify")),
        ("c_web", &by_address("away", "https://sso.example.com/api/verify")),
        ("d_web", &by_address("other", "http://sso_authelia:22/")),
        ("e_web", "swarm.route=e.test\n swarm.route.auth=http://authelia:9091/x"),
        ("f_web", "swarm.route=f.test\n swarm.route.auth=authelia"),
    ]);
    let served: Vec<_> = table.routes.iter().map(|it| &*it.name).collect();
    assert_eq!(served, ["host@traefik", "shop@traefik", "sso@traefik", "e.test"]);
    let auth = table.routes.iter().find_map(|it| match &*it.middlewares {
        [Middleware::ForwardAuth(auth)] if it.name == "shop@traefik" => Some(auth),
        _ => None,
    });
    let auth = auth.unwrap();
    let pool = &table.pools[&auth.pool().unwrap()];
    assert_eq!((&*pool.members[0].service, pool.members[0].port), ("sso_authelia", Some(9091)));
    assert_eq!((&*auth.host, &*auth.path), ("authelia:9091", "/api/verify?rd=https://sso.test"));
    assert_eq!(auth.answer_fields, ["remote-user", "remote-groups"]);
    for ((service, _, text), (expected, word)) in dropped(&table).into_iter().zip([
        ("a_web", "cannot find the service authelai"),
        ("c_web", "neither a service nor"),
        ("d_web", "port 22 of sso_authelia"),
        ("f_web", "such as http://authelia:9091"),
    ]) {
        assert!(service == expected && text.contains(word), "{service}: {text}");
    }
}

#[test]
fn file_provider_middlewares_are_scoped_to_their_service() {
    let router = "traefik.http.routers.NAME.rule=Host(`NAME.test`)
                  traefik.http.routers.NAME.middlewares=lan@file
                  traefik.http.routers.NAME.tls.options=hard@file\n";
    let range = "traefik.http.middlewares.lan@file.ipallowlist.sourcerange=";
    let options = "traefik.tls.options.hard@file.";
    let of = |name: &str, rest: &str| router.replace("NAME", name) + rest;
    let table = table(&[
        ("a", &of("a", &format!("{range}10.0.0.0/8\n{options}minversion=VersionTLS12"))),
        ("b", &of("b", &format!("{range}192.0.2.0/24"))),
        ("c", &of("c", "")),
    ]);
    let ranges = table.routes.iter().map(|it| format!("{} {:?}", it.name, it.middlewares));
    assert_eq!(
        ranges.collect::<Vec<_>>(),
        [
            "a@traefik [IpAllowList([\"10.0.0.0/8\"])]",
            "b@traefik [IpAllowList([\"192.0.2.0/24\"])]"
        ]
    );
    assert!(dropped(&table)[0].2.contains("a and b define it differently"), "{:?}", table.notes);
}

#[test]
fn native_labels_configure_middlewares() {
    let table = table(&[
        (
            "shop",
            "swarm.route=shop.test
             swarm.route.redirect=www.shop.test http://old.test/x
             swarm.route.limit=20/m
             swarm.route.header.X-Frame-Options=DENY
             swarm.route.header.Strict-Transport-Security=max-age=60
             swarm.route.request-header.X-Team=red
             swarm.route.proxy-protocol=2
             swarm.route.page=sorry",
        ),
        ("a", "swarm.route=a.test\n swarm.route.limit=many"),
        ("b", "swarm.route=b.test\n swarm.route.proxy-protocol=3"),
        ("c", "swarm.route=*.test\n swarm.route.redirect=c.test"),
    ]);
    assert_eq!(table.pools["shop"].proxy_protocol, Some(crate::route::ProxyProtocolVersion::V2));
    let made: Vec<_> =
        table.routes.iter().map(|it| format!("{} {:?}", it.name, it.middlewares)).collect();
    let to = r#"[RedirectRegex { regex: "^([a-z]+)://[^/]+(.*)$", replacement: "${1}://shop.test${2}", permanent: true }]"#;
    assert_eq!(
        made,
        [
            format!("http://old.test/x {to}"),
            format!("www.shop.test {to}"),
            r#"shop.test [RateLimit { average: 20, period_ms: 60000, burst: 20 }, Headers { request: {"x-team": "red"}, response: {"x-frame-options": "DENY"}, secure: {"strict-transport-security": "max-age=60"} }]"#.to_owned(),
            "*.test []".to_owned(),
        ]
    );
    assert_eq!(table.routes[0].page.as_deref(), Some("sorry"));
    assert_eq!(dropped(&table).len(), 3, "{:?}", table.notes);
}

#[test]
fn forward_auth_service_needs_no_route() {
    let guard = "traefik.http.middlewares.g.forwardauth.address=http://bouncer:8080/x
                 traefik.http.routers.a.rule=Host(`a.test`)
                 traefik.http.routers.a.middlewares=g";
    let [guarded, none] = [labels(guard), Labels::new()];
    let services = [("s_web", &guarded), ("s_bouncer", &none), ("s_db", &none)];
    let found = crate::route::unrouted_auth_services(&services);
    assert_eq!(found, [("s_bouncer".to_owned(), 8080)]);
    let table = table(&[("s_web", guard), ("s_bouncer", "swarm.route.port=8080")]);
    assert_eq!((table.routes.len(), &*table.notes), (1, &[][..]));
    assert!(table.pools.contains_key("http://s_bouncer:8080"));
}

#[test]
fn raw_paths_apply_to_native_and_traefik_routes() {
    for route in [("swarm.route", "s3.test"), ("traefik.http.routers.a.rule", "Host(`s3.test`)")] {
        let labels = |value| -> Labels {
            [route, ("swarm.route.raw-path", value)]
                .map(|(key, it)| (key.to_owned(), it.to_owned()))
                .into()
        };
        for (value, is_raw) in [("true", true), ("false", false)] {
            let table = RouteTable::of([("s3", &labels(value), vec![80])], true);
            assert_eq!((table.routes[0].raw_path, table.notes), (is_raw, Vec::new()));
        }
        let error = crate::route::check_route_labels(&labels("please"), None).unwrap_err();
        assert!(error.contains("swarm.route.raw-path"), "{error}");
    }
}
