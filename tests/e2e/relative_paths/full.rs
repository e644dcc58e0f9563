//! Uploaded files with updates, rollbacks, cron jobs, restarts of the daemon and new nodes.

use super::{DEPLOY, PLAN, ShopProject};
use crate::lab::{IMAGE, Lab};

#[test]
fn uploaded_files_follow_their_service() {
    let lab = Lab::cluster(1, 1);
    let cron = format!(
        "  report: {{image: {IMAGE}, command: cat /srv/index.html, volumes: ['./site:/srv:ro'], \
         deploy: {{mode: replicated-job, labels: {{swarm.schedule: '@every 10s'}}}}}}\n"
    );
    let shop =
        ShopProject::new(&lab, "./site:/srv:ro, ./large:/large:ro, ./.env:/app.env:ro", &cron);
    shop.write("site/index.html", "one");
    shop.write("large", &"x".repeat(2 << 20));
    shop.write(".env", "KEY=value");
    assert!(shop.remote(PLAN).contains("./.env → secret"));
    shop.remote(DEPLOY);
    assert_eq!(shop.in_web("wc -c </large; cat /app.env"), "2097152\nKEY=value");
    assert!(shop.in_web("touch /srv/new 2>&1 || true").contains("Read-only"));
    lab.until("the cron job has read the file", || {
        lab.try_swarm(1, &["service", "logs", "--raw", "shop_report"]).out.contains("one")
    });

    shop.write("site/index.html", "two");
    shop.remote(DEPLOY);
    assert_eq!(shop.in_web("cat /srv/index.html"), "two");
    shop.remote("stack rollback --yes shop");
    assert_eq!(shop.in_web("cat /srv/index.html"), "one");

    let before = lab.containers(1, "shop_web");
    lab.act(&["kill", "1", "daemon"]);
    lab.act(&["start", "1", "daemon"]);
    lab.until("the daemon is back", || {
        lab.try_swarm(1, &["exec", "shop_web.1", "cat", "/srv/index.html"]).out == "one"
    });
    assert_eq!(lab.containers(1, "shop_web"), before);

    lab.add(2, &[]);
    lab.join(2, "worker");
    lab.swarm(
        1,
        &["service", "update", "-q", "--constraint-add", "node.hostname==host-2", "shop_web"],
    );
    assert_eq!(shop.in_web("cat /srv/index.html"), "one");

    shop.remote("stack rm shop");
    for host in [1, 2] {
        let unpacked =
            format!("find {} -path '*/image-mounts/images/*'", crate::lab::disk(host).display());
        lab.until("the unpacked images are gone", || {
            lab.exec(host, &["sh", "-c", &unpacked]).out.is_empty()
        });
    }
}
