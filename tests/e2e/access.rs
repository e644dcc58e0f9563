//! Accounts whose access is about to end, or has ended.

use crate::lab::Lab;

#[test]
fn expiring_token_is_reported_and_the_api_port_closes_with_the_last_account() {
    let lab = Lab::cluster(1, 1);
    lab.web(1, "shop_web", 1, &["--label", "com.docker.stack.namespace=shop"]);
    lab.swarm(1, &["user", "add", "anna", "--program"]);
    lab.swarm(1, &["grant", "anna", "viewer", "--stack", "shop"]);
    lab.swarm(1, &["token", "create", "anna", "--expires", "2d"]);
    let listed = lab.try_swarm(1, &["token", "ls"]);
    assert!(listed.ok && listed.err.contains("WARNING: anna: the token "), "{listed:?}");
    let status = lab.try_swarm(1, &["status"]).out;
    assert!(status.contains("hint: account anna: the token "), "{status}");

    let ping = ["curl", "-sfk", "https://10.99.0.1:2376/_ping"];
    lab.until("the API port is open", || lab.outside(&ping).ok);
    lab.swarm(1, &["user", "disable", "anna"]);
    lab.until("the API port closes with the last account", || !lab.outside(&ping).ok);
}
