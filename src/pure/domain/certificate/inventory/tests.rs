//! Tests of what is ordered, renewed and removed, and when.

use super::*;
use crate::secret::{SecretOrConfigSpec, Sensitive};
use crate::{Labels, Meta};

const SERVER: &str = "https://ca.test/directory";

fn id(number: u8) -> SecretId {
    SecretId::from_bytes([number; 16])
}

fn day(number: u64) -> Timestamp {
    Timestamp::default().after(MAX_BACKOFF * u32::try_from(number).unwrap())
}

fn names(text: &str) -> Vec<String> {
    text.split(',').map(str::to_owned).collect()
}

/// A certificate of ninety days.
fn site(number: u8, text: &str, from: u64) -> ProxyCertificateInfo {
    ProxyCertificateInfo {
        secret: id(number),
        names: names(text),
        from: day(from),
        until: day(from + 90),
        by_acme: true,
        server: Some(SERVER.to_owned()),
    }
}

fn note(number: u8, text: &str, failures: usize, at: Timestamp) -> Secret {
    let mut labels = Labels::new();
    let mut label = |key: &str, value: &str| labels.insert(key.to_owned(), value.to_owned());
    label(super::super::ACME, "order");
    label(ACME_NAMES, text);
    label(ACME_SERVER, SERVER);
    if failures > 0 {
        label(ACME_FAILURES, &failures.to_string());
        label(ACME_ERROR, "no such host");
    }
    Secret {
        id: id(number),
        meta: Meta { updated_at: at, ..Meta::default() },
        spec: SecretOrConfigSpec { labels, ..SecretOrConfigSpec::default() },
        data: Sensitive::default(),
        set_value: None,
        is_unconfirmed: false,
        protected_for: [].into(),
    }
}

fn book(sites: Vec<ProxyCertificateInfo>, notes: &[Secret]) -> CertificateInventory {
    let acme = AcmeSpec { server: SERVER.to_owned(), ..AcmeSpec::default() };
    CertificateInventory { sites, ..CertificateInventory::read(acme, None, notes.iter()) }
}

fn order(text: &str, replaces: Option<u8>) -> Option<AcmeStep> {
    Some(AcmeStep::Order { names: names(text), replaces: replaces.map(id) })
}

#[test]
fn each_route_gets_one_certificate_and_no_name_two() {
    let wanted = [names("b.test"), names("b.test,a.test"), names("c.test")];
    assert_eq!(book(vec![], &[]).plan(&wanted, day(1)).step, order("a.test,b.test", None));
    let has = vec![site(1, "a.test,b.test", 0)];
    assert_eq!(book(has.clone(), &[]).plan(&wanted, day(1)).step, order("c.test", None));
    let mut all = vec![site(2, "*.test", 0)];
    all[0].by_acme = false;
    let planned = book(all, &[]).plan(&wanted, day(1));
    assert_eq!(
        planned,
        NextAcmeStep { step: None, again: None },
        "the user's own is for all of them"
    );
}

#[test]
fn a_certificate_is_renewed_in_its_last_third_or_when_the_ca_suggests() {
    let wanted = [names("a.test")];
    let has = || book(vec![site(1, "a.test", 0)], &[]);
    assert_eq!(has().plan(&wanted, day(59)), NextAcmeStep { step: None, again: Some(day(60)) });
    assert_eq!(has().plan(&wanted, day(60)).step, order("a.test", Some(1)));
    let hinted = |at: u64| has().with_hints([(id(1), day(at))].into());
    assert_eq!(hinted(20).plan(&wanted, day(20)).step, order("a.test", Some(1)));
    assert_eq!(hinted(0).plan(&wanted, day(1)).step, None, "it is new");
    assert_eq!(hinted(200).plan(&wanted, day(70)).again, Some(day(75)));
    let mut staged = site(1, "a.test", 0);
    staged.server = Some(AcmeSpec::STAGING.to_owned());
    let step = book(vec![staged], &[]).plan(&wanted, day(1)).step;
    assert_eq!(step, order("a.test", Some(1)), "another authority was chosen");
}

#[test]
fn failed_orders_back_off_and_go_last() {
    let wanted = [names("a.test"), names("b.test")];
    let minutes = |count: u64| day(1).after(Duration::from_secs(count * 60));
    for (failures, pause) in [(1, 1), (2, 10), (3, 100), (4, 1440), (9, 1440)] {
        let notes = [note(1, "a.test", failures, day(1))];
        assert_eq!(book(vec![], &notes).plan(&wanted, minutes(pause)).step, order("b.test", None));
        let only = book(vec![], &notes);
        let early = only.plan(&wanted[..1], minutes(pause - 1));
        assert_eq!(early, NextAcmeStep { step: None, again: Some(minutes(pause)) });
        assert_eq!(only.plan(&wanted[..1], minutes(pause)).step, order("a.test", None));
    }
}

#[test]
fn changed_dns_settings_retry_failed_orders_immediately() {
    let wanted = [names("*.a.test")];
    let notes = [note(1, "*.a.test", 2, day(1))];
    let with = |dns: &str| {
        let acme =
            AcmeSpec { server: SERVER.to_owned(), dns: dns.to_owned(), ..AcmeSpec::default() };
        let obstacle = Some("port 80 is taken".to_owned());
        CertificateInventory::read(acme, obstacle, notes.iter())
    };
    let by_dns = with("ns.a.test");
    assert_eq!(by_dns.plan(&wanted, day(1)).step, order("*.a.test", None));
    assert_eq!(by_dns.state(&wanted[0], day(1)).progress, CertificateProgress::Ordering);
    let state = with("").state(&wanted[0], day(1)).progress;
    let CertificateProgress::Declined(reason) = state else { panic!("{state:?}") };
    assert!(reason.contains("--acme-dns"), "{reason}");
}

#[test]
fn unneeded_secrets_are_removed() {
    let wanted = [names("a.test")];
    let removes = |ids: &[u8]| Some(AcmeStep::Remove(ids.iter().copied().map(id).collect()));
    let both = vec![site(1, "a.test", 0), site(2, "a.test", 60)];
    assert_eq!(book(both, &[]).plan(&wanted, day(61)).step, removes(&[1]), "there is a newer one");
    let mut own = site(2, "*.test", 0);
    own.by_acme = false;
    let beside = || book(vec![site(1, "a.test", 30), own.clone()], &[]);
    assert_eq!(beside().plan(&wanted, day(31)).step, removes(&[1]), "the user's own is served");
    let ends = book(vec![own.clone()], &[]);
    assert_eq!(ends.plan(&wanted, day(88)).step, None);
    assert_eq!(ends.plan(&wanted, day(89)).step, order("a.test", None), "nobody has replaced it");
    let left = || book(vec![site(1, "a.test", 0)], &[]);
    assert_eq!(left().plan(&[], day(80)), NextAcmeStep { step: None, again: Some(day(97)) });
    assert_eq!(left().plan(&[], day(97)).step, removes(&[1]), "nobody asked for it for a week");
    let notes = [note(3, "gone.test", 1, day(1)), note(4, "a.test", 0, day(1))];
    assert_eq!(book(vec![], &notes).plan(&wanted, day(1)).step, removes(&[3]));
}

#[test]
fn the_status_explains_a_missing_certificate() {
    let book = book(vec![site(1, "a.test", 0)], &[note(2, "b.test", 1, day(1))]);
    let state = |text: &str, at: u64| book.state(&names(text), day(at));
    let done = state("a.test", 1);
    assert_eq!((done.until, done.progress), (Some(day(90)), CertificateProgress::Done));
    assert_eq!(state("a.test", 60).progress, CertificateProgress::Ordering);
    let failed = state("a.test,b.test", 1);
    let again = day(1).after(Duration::from_secs(60));
    let error = "no such host".to_owned();
    assert_eq!(failed.progress, CertificateProgress::Failed { error, again });
    assert_eq!(failed.until, None);
    assert!(matches!(state("*.test", 1).progress, CertificateProgress::Declined(_)));
}

#[test]
fn retries_do_not_outlast_a_short_lived_certificate() {
    let minutes = |count: u64| day(0).after(Duration::from_secs(count * 60));
    let one_day = ProxyCertificateInfo { until: day(1), ..site(1, "a.test", 0) };
    // The minutes of a fourth failure, and the delay after it. The certificate expires at minute 1440.
    for (failed_at, delay) in [(1080, 90), (1430, 15), (1450, 15), (1680, 60), (10_000, 1440)] {
        let inventory = book(vec![one_day.clone()], &[note(2, "a.test", 4, minutes(failed_at))]);
        let plan = inventory.plan(&[names("a.test")], minutes(failed_at));
        assert_eq!(plan, NextAcmeStep { step: None, again: Some(minutes(failed_at + delay)) });
    }
}

#[test]
fn a_name_that_a_wildcard_covers_is_not_ordered_with_it() {
    let wanted = [names("www.a.test,*.a.test,a.test,x.y.a.test")];
    let with_dns = |sites| {
        let mut inventory = book(sites, &[]);
        inventory.acme.dns = "ns.a.test".to_owned();
        inventory
    };
    let ordered = "*.a.test,a.test,x.y.a.test";
    assert_eq!(with_dns(vec![]).plan(&wanted, day(1)).step, order(ordered, None));
    let issued = with_dns(vec![site(1, ordered, 0)]);
    assert_eq!(issued.plan(&wanted, day(1)).step, None);
    assert_eq!(issued.state(&wanted[0], day(1)).progress, CertificateProgress::Done);
    let without_dns = book(vec![], &[]).plan(&wanted, day(1)).step;
    assert_eq!(without_dns, order("a.test,www.a.test,x.y.a.test", None));
}
