//! Commands that wait for tasks that keep failing.

use crate::lab::{IMAGE, Lab};

/// A service that always crashes, and one that works from its seventh start.
const SHOP: &str = r#"
services:
  web:
    image: IMAGE
    command: [sh, -c, 'printf "\033[31mno database\n"; exit 3']
    deploy: {restart_policy: {delay: 1s}}
  late:
    image: IMAGE
    command: [sh, -c, 'echo >>/data/starts; [ $$(wc -l </data/starts) -gt 6 ] && exec sleep 1d']
    volumes: ['data:/data']
    stop_grace_period: 0s
    deploy: {restart_policy: {delay: 100ms}}
volumes: {data: }
"#;

#[test]
fn a_crash_loop_ends_the_wait_and_a_few_crashes_do_not() {
    let lab = Lab::cluster(1, 1);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("stack.yml").display().to_string();
    std::fs::write(&file, SHOP.replace("IMAGE", IMAGE)).unwrap();
    let (deployed, created) = std::thread::scope(|scope| {
        let create = ["service", "create", "--no-resolve-image", "--name", "lost"];
        let line = [&create[..], &["--restart-delay", "1s", IMAGE, "/absent"]].concat();
        let lab = &lab;
        let created = scope.spawn(move || lab.try_swarm(1, &line));
        let deploy = ["stack", "deploy", "--resolve-image", "never", "-c", &file, "shop"];
        (lab.try_swarm(1, &deploy), created.join().unwrap())
    });

    assert!(!deployed.ok && !deployed.err.contains("shop_late"), "{deployed:?}");
    for text in ["shop_web.1:\n  | no database\n", "and keeps failing", "swarm stack rm shop"] {
        assert!(deployed.err.contains(text), "{text}: {deployed:?}");
    }
    assert_eq!(lab.replicas(1, "shop_late"), "1/1");
    let record = lab.swarm(1, &["stack", "history", "shop", "1"]);
    assert!(record.contains("service shop_web ended with \"no database\""), "{record}");
    assert!(!created.ok && created.err.contains("keeps failing"), "{created:?}");
    assert!(created.err.contains("swarm service rm lost"), "{created:?}");
}
