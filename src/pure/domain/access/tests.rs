//! Tests of authorization and authentication.

use serde_json::json;

use super::*;
use crate::ServiceSpec;

const DAY: u64 = 24 * 3_600 * 1_000_000_000;

fn account(grants: &[(AccessRole, Option<&str>)]) -> Account {
    let mut account = Account { name: "anna".to_owned(), ..Account::default() };
    for (role, stack) in grants {
        let stack = stack.map(str::to_owned);
        account.grant(RoleGrant { stack, ..RoleGrant::of(*role) }).unwrap();
    }
    account
}

fn of(stack: &str) -> Labels {
    Labels::from([(STACK.to_owned(), stack.to_owned())])
}

fn key(digest: &str, until: u64) -> AccessKey {
    let (kind, digest) = (KeyKind::Token, digest.to_owned());
    AccessKey { kind, digest, from: Timestamp(DAY), until: Timestamp(until) }
}

#[test]
fn a_new_account_may_do_nothing_and_grants_add_up() {
    let nobody = account(&[]);
    assert!(nobody.may(Permission::Anonymous, None, None).is_ok());
    assert!(nobody.may(Permission::Authenticated, None, None).is_err());
    let both = account(&[(AccessRole::Viewer, None), (AccessRole::Deployer, Some("shop"))]);
    assert!(both.may(Permission::Read, None, None).is_ok());
    assert!(both.may(Permission::Deploy, Some(&of("shop")), Some(&of("shop"))).is_ok());
    assert!(both.may(Permission::Deploy, None, None).is_err());
    assert!(account(&[(AccessRole::Admin, None)]).may(Permission::Root, None, None).is_err());
}

#[test]
fn both_current_and_requested_labels_are_authorized() {
    let anna = account(&[(AccessRole::Deployer, Some("shop"))]);
    let may = |before: Option<&str>, after: Option<&str>| {
        let (before, after) = (before.map(of), after.map(of));
        anna.may(Permission::Deploy, before.as_ref(), after.as_ref()).map_err(|it| it.to_string())
    };
    assert_eq!(may(None, Some("shop")), Ok(()));
    let lacks = "anna may not do this in the stack blog: it requires `swarm grant anna deployer --stack \
         blog`";
    assert_eq!(may(Some("blog"), Some("shop")), Err(lacks.to_owned()));
    assert_eq!(may(Some("shop"), Some("blog")), Err(lacks.to_owned()));
    // A stack name must match exactly, not as a prefix.
    assert!(may(Some("shop2"), None).is_err() && may(Some("sho"), None).is_err());
    assert!(may(Some(""), None).unwrap_err().ends_with("`swarm grant anna deployer`"));
}

#[test]
fn cluster_wide_roles_cannot_be_scoped_to_a_stack() {
    let grant = RoleGrant { stack: Some("shop".to_owned()), ..RoleGrant::of(AccessRole::Admin) };
    let error = account(&[]).grant(grant).unwrap_err();
    assert!(error.starts_with("stack: admin"), "{error}");
}

#[test]
fn a_label_scoped_role_covers_objects_with_that_label() {
    let by = |role, label: &str| RoleGrant { label: Some(label.to_owned()), ..RoleGrant::of(role) };
    let mut anna = account(&[]);
    anna.grant(by(AccessRole::Deployer, "team=a=b")).unwrap();
    let team = |value: &str| Labels::from([("team".to_owned(), value.to_owned())]);
    assert_eq!(anna.may(Permission::Deploy, Some(&team("a=b")), Some(&team("a=b"))), Ok(()));
    for other in [team("a"), team("A=b"), of("team"), Labels::new()] {
        assert!(anna.may(Permission::Read, Some(&other), None).is_err());
        let error = anna.may(Permission::Deploy, Some(&team("a=b")), Some(&other)).unwrap_err();
        assert!(error.to_string().contains("must have the label team=a=b"), "{error}");
    }
    assert!(anna.may(Permission::Read, None, None).is_err() && !anna.deploys_stack(""));
    for (wrong, told) in [
        (by(AccessRole::Operator, "team=a"), "omit --label"),
        (by(AccessRole::Viewer, "team"), "KEY=VALUE"),
        (by(AccessRole::Viewer, "team="), "KEY=VALUE"),
        (by(AccessRole::Viewer, "team=a\nb"), "KEY=VALUE"),
        (by(AccessRole::Viewer, &format!("{STACK}=shop")), "--stack shop"),
        (RoleGrant { stack: Some("shop".to_owned()), ..by(AccessRole::Viewer, "a=b") }, "two"),
    ] {
        let error = anna.grant(wrong).unwrap_err();
        assert!(error.starts_with("label: ") && error.contains(told), "{error}");
    }
}

#[test]
fn a_key_is_valid_until_it_expires_or_its_account_is_disabled() {
    let mut access = AccessSpec::default();
    let mut anna = account(&[(AccessRole::Viewer, None)]);
    anna.add_key(key("aa", 2 * DAY)).unwrap();
    access.add(anna).unwrap();
    let is_let_in = |access: &AccessSpec, digest: &str, now| {
        let found = access.recognise(KeyKind::Token, digest, Timestamp(now));
        found.map(|it| it.name.clone()).map_err(|error| error.to_string())
    };
    assert_eq!(is_let_in(&access, "aa", 2 * DAY), Ok("anna".to_owned()));
    assert!(access.is_used(Timestamp(2 * DAY)) && !access.is_used(Timestamp(3 * DAY)));
    let error = is_let_in(&access, "aa", 3 * DAY).unwrap_err();
    assert!(
        error.contains("token of anna expired at 1970-01-03")
            && error.contains("`swarm token create anna`")
    );
    assert!(is_let_in(&access, "ab", DAY).is_err());
    assert!(access.recognise(KeyKind::Certificate, "aa", Timestamp(DAY)).is_err());
    access.account_mut("anna").unwrap().disabled = true;
    assert!(is_let_in(&access, "aa", DAY).unwrap_err().contains("disabled"));
    assert!(!access.is_used(Timestamp(DAY)));
}

#[test]
fn accounts_are_stored_whole_and_their_key_is_not_shown() {
    let mut access = AccessSpec { root_key: Sensitive::new(b"secret"), ..AccessSpec::default() };
    access.add(account(&[(AccessRole::Deployer, Some("shop"))])).unwrap();
    let text = serde_json::to_string(&access).unwrap();
    assert_eq!(serde_json::from_str::<AccessSpec>(&text).unwrap(), access);
    assert!(!format!("{access:?}").contains("secret"));
}

#[test]
fn the_longest_stack_owns_a_name() {
    let stacks = ["shop", "shop_eu", ""];
    assert!(
        stack_owns_name("shop", "shop_web", stacks)
            && stack_owns_name("shop_eu", "shop_eu_web", stacks)
    );
    assert!(
        !stack_owns_name("shop", "shop_eu_web", stacks)
            && !stack_owns_name("shop", "shopping", stacks)
    );
    assert!(
        !stack_owns_name("shop", "web", stacks)
            && stack_owns_name("", "web", stacks)
            && !stack_owns_name("", "shop_web", stacks)
    );
}

#[test]
fn deployers_get_no_host_privileges() {
    let beyond = |spec: serde_json::Value| {
        let spec: ServiceSpec = serde_json::from_value(spec).unwrap();
        spec.beyond_deployers(None).join("; ")
    };
    let mount = |mount: serde_json::Value| {
        beyond(json!({"Name": "shop_web", "TaskTemplate": {"ContainerSpec": {"Mounts": [mount]}}}))
    };
    let labels = json!({STACK: "shop"});
    assert_eq!(mount(json!({"Source": "shop_data", "VolumeOptions": {"Labels": labels}})), "");
    for (wrong, told) in [
        (json!({"Type": "bind", "Source": "/srv"}), "mount of /srv"),
        (json!({"Type": "bind", "Source": "/var/run/docker.sock"}), "docker.sock"),
        (json!({"Source": "a{{.Task.ID}}"}), "generated per task"),
        (json!({"Source": "a", "VolumeOptions": {"Future": "x"}}), "with Future"),
        (
            json!({"Source": "a", "VolumeOptions": {"DriverConfig": {"Options": {"type": "nfs", "o": "addr=127.0.0.1"}}}}),
            "with DriverConfig",
        ),
        (
            json!({"Source": "a", "VolumeOptions": {"Labels": {"swarm.backup.to": "s3://x"}}}),
            "with Labels",
        ),
    ] {
        let found = mount(wrong.clone());
        assert!(found.contains(told), "{wrong}: {found}");
    }
    for (wrong, told) in [
        (json!({"TaskTemplate": {"Networks": [{"Target": "host"}]}}), "network of the host"),
        (json!({"TaskTemplate": {"LogDriver": {"Name": "gelf"}}}), "log driver gelf"),
        (json!({"TaskTemplate": {"Runtime": "attachment"}}), "attachment"),
        (
            json!({"TaskTemplate": {"ContainerSpec": {"HostConfig": {"Privileged": true}}}}),
            "HostConfig",
        ),
        (json!({"TaskTemplate": {"ContainerSpec": {"CapabilityAdd": ["SYS_ADMIN"]}}}), "SYS_ADMIN"),
        (json!({"Labels": {"swarm.front": "1"}}), "swarm.front"),
        (
            json!({"Labels": {"com.docker.stack.namespace": "a", "swarm.route.page": "b_keys"}}),
            "begin with a_",
        ),
        (json!({"EndpointSpec": {"Ports": [{"PublishedPort": 443}]}}), "port 443"),
    ] {
        let found = beyond(wrong.clone());
        assert!(found.contains(told), "{wrong}: {found}");
    }
    assert_eq!(beyond(json!({"Labels": {"swarm.route": "a.example", "x": "y"}})), "");
    // The command line adds this field to every spec whose image it has resolved in a registry.
    assert_eq!(beyond(json!({"ResolvedDigest": "sha256:0123"})), "");
    let web: ServiceSpec =
        serde_json::from_value(json!({"EndpointSpec": {"Ports": [{"PublishedPort": 443}]}}))
            .unwrap();
    assert_eq!(web.beyond_deployers(Some(&web)), Vec::<String>::new());
}

#[test]
fn provider_claims_map_to_their_grants() {
    let claims = |text: serde_json::Value| text.as_object().unwrap().clone();
    let to = |role| Entitlement::Role(RoleGrant::of(role));
    let grant = |name: &str, value: &str, to| {
        let claims = [(name.to_owned(), value.to_owned())].into();
        ClaimGrant { claims, to }
    };
    let mut corp = IdentityProvider {
        name: "corp".to_owned(),
        issuer: "https://login.test".to_owned(),
        client: "swarm".to_owned(),
        ..IdentityProvider::default()
    };
    corp.grant(grant("groups", "dev", to(AccessRole::Viewer))).unwrap();
    corp.grant(grant("realm.roles", "ops", to(AccessRole::Operator))).unwrap();
    corp.grant(grant("email", "anna@a.test", Entitlement::Account("anna".to_owned()))).unwrap();
    assert!(corp.grant(grant("iss", "https://login.test", to(AccessRole::Admin))).is_err());
    let mut access = AccessSpec::default();
    assert!(!access.is_used(Timestamp(0)));
    access.add(account(&[(AccessRole::Deployer, Some("shop"))])).unwrap();
    access.add_provider(corp).unwrap();
    assert!(access.is_used(Timestamp(0)));
    let admit = |access: &AccessSpec, said: serde_json::Value| {
        let login = access.provider("corp").unwrap().login(&claims(said), Timestamp(DAY));
        access.admit(&Credential::Provided(login), Timestamp(DAY))
    };
    let dev = admit(&access, json!({"sub": "7", "groups": ["all", "dev"]})).unwrap();
    assert_eq!((dev.name.as_str(), dev.grants.len()), ("corp:7", 1));
    let ops = json!({"sub": "8", "realm": {"roles": ["ops"]}, "groups": "dev"});
    assert_eq!(admit(&access, ops).unwrap().grants.len(), 2);
    // An unverified email address could belong to anyone.
    let mut anna = json!({"sub": "9", "email": "anna@a.test", "email_verified": false});
    assert!(matches!(admit(&access, anna.clone()), Err(AuthenticationError::Unmatched { .. })));
    anna["email_verified"] = true.into();
    assert_eq!(admit(&access, anna.clone()).unwrap().name, "anna");
    access.account_mut("anna").unwrap().disabled = true;
    assert_eq!(admit(&access, anna.clone()), Err(AuthenticationError::Disabled("anna".to_owned())));
    access.remove("anna").unwrap();
    assert!(admit(&access, anna).is_err());
    let login =
        access.provider("corp").unwrap().login(&claims(json!({"groups": "dev"})), Timestamp(0));
    let shown = Credential::Provided(login);
    assert!(access.admit(&shown, Timestamp(DAY)).unwrap_err().to_string().contains("log in again"));
    access.provider_mut("corp").unwrap().issuer.push('2');
    assert!(access.admit(&shown, Timestamp(0)).is_err());
}

#[test]
fn provider_urls_must_be_secure() {
    for good in ["https://a", "https://a.test:8443/x", "http://127.0.0.1:80", "http://localhost/x"]
    {
        assert!(is_secure_url(good), "{good}");
    }
    for bad in [
        "",
        "a.test",
        "http://a.test",
        "https://",
        "http://127.0.0.1.a.test",
        "http://127.0.0.1:1@a.test",
        "https://a b",
    ] {
        assert!(!is_secure_url(bad), "{bad}");
    }
}

#[test]
fn tokens_are_parsed_or_rejected() {
    let part = |value: serde_json::Value| {
        let text = crate::text::base64::encode_url(value.to_string().as_bytes());
        text.trim_end_matches('=').to_owned()
    };
    let of = |header, claims| format!("{}.{}.c2ln", part(header), part(claims));
    let claims = json!({"iss": "i", "aud": ["a"], "exp": 90_000, "nbf": 80_000.5});
    let text = of(json!({"alg": "ES256", "typ": "jwt"}), claims.clone());
    assert!(is_jwt(&text) && !is_jwt("swt_ab.c.d"));
    for cut in 0..text.len() {
        let read = Jwt::read(&text[..cut]);
        assert!(read.is_err() || cut + 4 >= text.len(), "{cut}");
    }
    let check = |claims, now: u64| {
        let text = of(json!({"alg": "ES256"}), claims);
        let demand = JwtValidation {
            issuer: "i",
            audience: "a",
            nonce: None,
            now: Timestamp(now * 1_000_000_000),
        };
        Jwt::read(&text)
            .unwrap()
            .check(&demand)
            .map_err(|error| error.split(' ').nth(1).unwrap().to_owned())
    };
    assert_eq!(check(claims.clone(), 90_060), Ok(Timestamp(90_000_000_000_000)));
    assert_eq!(check(claims.clone(), 90_061), Err("expired".to_owned()));
    assert_eq!(check(claims.clone(), 79_000), Err("is".to_owned()));
    for (name, value, told) in [
        ("aud", json!(["a", "b"]), "audience"),
        ("aud", json!([]), "audience"),
        ("aud", json!("A"), "audience"),
        ("iss", json!("i/"), "issuer"),
        ("exp", json!("90000"), "has"),
        ("exp", json!(-1), "has"),
    ] {
        let mut other = claims.clone();
        other[name] = value;
        assert_eq!(check(other, 85_000), Err(told.to_owned()), "{name}");
    }
    for header in
        [json!({"alg": "ES256", "typ": "at+jwt"}), json!({"alg": "ES256", "crit": ["b64"]})]
    {
        assert!(Jwt::read(&of(header, claims.clone())).is_err());
    }
    assert!(Jwt::read(&"a".repeat(9_000)).unwrap_err().contains("9000 bytes"));
    assert!(issuer_keys(br#"{"keys": [{"kty": "oct", "k": "c2VjcmV0"}]}"#).is_err());
}

/// Returns a configuration with the viewer anna, who has the token `a`, and the provider corp for the group `dev`.
fn account_and_provider() -> AccessSpec {
    let mut anna = account(&[(AccessRole::Viewer, None)]);
    anna.add_key(key("a", 90 * DAY)).unwrap();
    let to = Entitlement::Role(RoleGrant::of(AccessRole::Viewer));
    let grants = vec![ClaimGrant { claims: [("groups".to_owned(), "dev".to_owned())].into(), to }];
    let corp = IdentityProvider { name: "corp".to_owned(), grants, ..IdentityProvider::default() };
    AccessSpec { accounts: vec![anna], providers: vec![corp], ..AccessSpec::default() }
}

#[test]
fn suspension_refuses_keys_and_logins_until_an_admin_enables_them() {
    let (mut access, now) = (account_and_provider(), Timestamp(DAY));
    access.add(Account { name: "gone".to_owned(), disabled: true, ..Account::default() }).unwrap();
    let claims = json!({"sub": "7", "groups": "dev"});
    let login = Credential::Provided(access.providers[0].login(claims.as_object().unwrap(), now));
    let token = Credential::Key(KeyKind::Token, "a".to_owned());
    let before = access.clone();
    assert!(!json!(before).to_string().contains("Suspended"), "the default is not stored");
    access.suspend();
    let mut access: AccessSpec = serde_json::from_value(json!(access)).unwrap();
    let refusal = |credential| access.admit(credential, now).unwrap_err().to_string();
    assert!(refusal(&token).contains("`swarm user enable anna`"));
    assert!(refusal(&login).contains("`swarm provider enable corp`"));
    assert!(!access.account("gone").unwrap().is_suspended(), "it was disabled deliberately");
    assert!(access.is_used(now), "clients get the explanation");
    access.account_mut("anna").unwrap().set_disabled(false);
    access.providers[0].suspended = false;
    assert_eq!(access, before);
}

#[test]
fn only_changes_that_take_access_away_are_revocations() {
    let before = account_and_provider();
    let changed = |edit: fn(&mut AccessSpec)| {
        let mut after = before.clone();
        edit(&mut after);
        after
    };
    let revocations: [fn(&mut AccessSpec); 6] = [
        |it| it.accounts[0].set_disabled(true),
        |it| it.accounts[0].grants.clear(),
        |it| it.accounts[0].keys.clear(),
        |it| it.accounts.clear(),
        |it| it.providers[0].grants.clear(),
        |it| it.providers.clear(),
    ];
    for after in revocations.map(changed) {
        assert!(after.only_revokes(&before) && !before.only_revokes(&after), "{after:?}");
    }
    assert!(!changed(|it| it.names.push("a.test".to_owned())).only_revokes(&before));
    assert!(!changed(|it| it.accounts[0].keys[0].until.0 += 1).only_revokes(&before));
}

#[test]
fn entra_verifies_an_email_address_with_its_own_claim() {
    let entra = IdentityProvider { name: "entra".to_owned(), ..IdentityProvider::default() };
    let name = |more: serde_json::Value| {
        let claims = serde_json::json!({"sub": "s", "oid": "o", "tid": "t", "email": "a@a.test"});
        let mut claims = claims.as_object().unwrap().clone();
        claims.extend(more.as_object().unwrap().clone());
        entra.login(&claims, Timestamp(0)).name().to_owned()
    };
    assert_eq!(name(serde_json::json!({"xms_edov": true})), "entra:a@a.test");
    assert_eq!(name(serde_json::json!({"xms_edov": false})), "entra:o");
    assert_eq!(name(serde_json::json!({"xms_edov": true, "email_verified": false})), "entra:o");
    assert_eq!(name(serde_json::json!({"tid": null})), "entra:s");
}
