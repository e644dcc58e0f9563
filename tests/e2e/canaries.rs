//! A canary has the network policy rules of its service, gets none of its DNS names, and is removed with it.

use crate::lab::Lab;
use crate::network_policy::receive_from;

const STACK: &str = "
services:
  web:
    image: swarm/test
    environment: {VERSION: one}
    command: [sh, -c, 'exec nc -ll -p 80 -e echo $$VERSION']
    stop_grace_period: 1s
    deploy:
      update_config: {monitor: 1s}
      labels:
        swarm.route: http://shop.test
        swarm.route.port: '80'
        swarm.network.rules: allow shop_db --to shop_web:80
  db: &server
    image: swarm/test
    command: nc -ll -p 80 -e echo hello
    stop_grace_period: 1s
  cache: *server
";

#[test]
fn a_canary_shares_the_rules_and_the_life_of_its_service() {
    let lab = Lab::cluster(1, 1);
    let folder = tempfile::tempdir_in(crate::lab::state()).unwrap();
    let file = folder.path().join("shop.yml");
    std::fs::write(&file, STACK).unwrap();
    let file = file.to_str().unwrap();
    let deploy = ["stack", "deploy", "--prune", "--resolve-image=never", "-c", file, "shop"];
    let swarm = |line: &str| lab.swarm(1, &line.split(' ').collect::<Vec<_>>());
    lab.swarm(1, &deploy);
    swarm("network allow shop_web --to shop_db:80");
    swarm("service update --no-resolve-image --env-add VERSION=two --canary 1% shop_web");
    swarm("network deny shop_web --to shop_cache");

    let receives = |from: &str, at: &str, wanted: &str| {
        lab.until(&format!("{from} receives {wanted:?} from {at}"), || {
            receive_from(&lab, 1, from, at) == wanted
        });
    };
    receives("shop_web-canary", "db 80", "hello");
    receives("shop_web-canary", "cache 80", "");
    receives("shop_web-canary", "web 80", "one");
    receives("shop_db", "shop_web-canary 80", "two");
    receives("shop_cache", "shop_web-canary 80", "");
    assert_eq!(
        swarm("network test shop_web-canary shop_db:80"),
        "yes: allow shop_web --to shop_db:80"
    );
    assert_eq!(lab.resolve(1, "shop_db", "tasks.web"), lab.addresses(&[1], "shop_web"));

    lab.swarm(1, &deploy);
    lab.stock(1, &deploy);
    assert!(lab.stock(1, &["stack", "services", "shop"]).contains("shop_web-canary"));
    swarm("service scale --detach shop_web=0");
    lab.until("the canary stops", || lab.containers(1, "shop_web-canary").is_empty());
    lab.stock(1, &["stack", "rm", "shop"]);
    assert_eq!(swarm("service ls --quiet"), "");
}
