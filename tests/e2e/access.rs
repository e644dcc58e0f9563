//! Accounts whose access is about to end, or has ended.

use crate::browser::Browser;
use crate::lab::Lab;

#[test]
fn expiring_token_is_reported_and_disabled_account_is_signed_out() {
    let lab = Lab::cluster(1, 1);
    lab.web(1, "shop_web", 1, &["--label", "com.docker.stack.namespace=shop"]);
    lab.swarm(1, &["user", "add", "anna", "--program"]);
    lab.swarm(1, &["grant", "anna", "viewer", "--stack", "shop"]);
    let token = lab.swarm(1, &["token", "create", "anna", "--expires", "2d"]);
    let listed = lab.try_swarm(1, &["token", "ls"]);
    assert!(listed.ok && listed.err.contains("WARNING: anna: the token "), "{listed:?}");
    let status = lab.try_swarm(1, &["status"]).out;
    assert!(status.contains("hint: account anna: the token "), "{status}");

    let Some(mut page) = Browser::start(&lab, 1) else { return };
    let ping = ["curl", "-sfk", "https://10.99.0.1:2376/_ping"];
    lab.until("the API port is open", || lab.outside(&ping).ok);
    page.accept_unknown_certificates();
    page.open("https://10.99.0.1:2376/ui/");
    lab.until("the login form is shown", || !page.texts("#login[open]").is_empty());
    page.fill("#login input", &token);
    page.click("#login button", "Log in");
    lab.until("the dashboard is live", || {
        page.texts("#age") == "live" && page.texts("#services .name") == "shop_web"
    });
    lab.swarm(1, &["user", "disable", "anna"]);
    lab.until("the dashboard is signed out", || page.texts("#verdict") == "signed out");
    lab.until("it gives the reason", || {
        page.texts("#login[open] .error").contains("anna is disabled")
    });
    assert_eq!([page.texts("#age"), page.texts("#services .name")], ["", ""]);
    lab.until("the API port closes with the last account", || !lab.outside(&ping).ok);
}
