//! A version that responds with status 500 fails its deploy, and a site that keeps failing is reported.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::git::server::GitServer;
use crate::lab::{IMAGE, Lab, in_namespace, name};

const STACK: &str = r#"
services:
  web:
    image: IMAGE
    stop_grace_period: 1s
    command:
      - sh
      - -c
      - |
        mkdir -p /www/cgi-bin
        printf '#!/bin/sh\necho "Status: ANSWER"; echo; echo page\n' >/www/cgi-bin/index.cgi
        chmod +x /www/cgi-bin/index.cgi; echo 'serving ANSWER'; exec httpd -f -p 80 -h /www
    deploy:
      labels: {swarm.route: "http://site.test", swarm.route.port: 80}
"#;

type Log = Arc<Mutex<Vec<String>>>;

/// Repeats an action beside the hosts, and collects its results until they are dropped.
fn collect(mut action: impl FnMut() -> std::io::Result<String> + Send + 'static) -> Log {
    let log = Log::default();
    let (results, outside) = (Arc::downgrade(&log), format!("{}-ul", name()));
    in_namespace(&outside, || {
        std::thread::spawn(move || {
            while results.strong_count() > 0 {
                let result = action().unwrap_or_else(|error| error.to_string());
                results.upgrade().inspect(|it| it.lock().unwrap().push(result));
            }
        })
    });
    log
}

/// Returns the status line of a request through the worker.
fn visit() -> std::io::Result<String> {
    std::thread::sleep(Duration::from_secs(1));
    let mut stream =
        TcpStream::connect_timeout(&([10, 99, 0, 2], 80).into(), Duration::from_secs(5))?;
    stream.set_read_timeout(Some(Duration::from_secs(15)))?;
    stream.write_all(b"GET / HTTP/1.1\r\nHost: site.test\r\nConnection: close\r\n\r\n")?;
    BufReader::new(stream).lines().next().unwrap_or_else(|| Ok(String::new()))
}

fn is_served(responses: &Log) -> bool {
    let responses = responses.lock().unwrap();
    responses.len() >= 3 && responses.iter().rev().take(3).all(|it| it.contains("200"))
}

fn stack_file(answer: &str) -> String {
    STACK.replace("IMAGE", IMAGE).replace("ANSWER", answer)
}

/// Returns the body of the next message.
fn receive(listener: &TcpListener) -> std::io::Result<String> {
    let mut stream = BufReader::new(listener.accept()?.0);
    let head = stream.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty());
    let length = head
        .filter_map(|it| it.to_lowercase().strip_prefix("content-length: ")?.parse::<usize>().ok());
    let mut body = vec![0; length.sum()];
    stream.read_exact(&mut body)?;
    stream.get_mut().write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")?;
    Ok(String::from_utf8_lossy(&body).into_owned())
}

#[test]
fn a_version_that_fails_its_requests_is_rolled_back_or_reported() {
    let lab = Lab::cluster(2, 1);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("stack.yml").display().to_string();
    let deploy = |answer: &str, flags: &[&str]| {
        std::fs::write(&file, stack_file(answer)).unwrap();
        let line = ["stack", "deploy", "--resolve-image", "never", "-c", &file, "shop"];
        lab.try_swarm(1, &[&line, flags].concat())
    };
    let outside = format!("{}-ul", name());
    let listener = in_namespace(&outside, || TcpListener::bind("10.99.0.254:9093").unwrap());
    let messages = collect(move || receive(&listener));
    lab.swarm(1, &["alert", "set", "team", "--to", "http://10.99.0.254:9093"]);

    let first = deploy("200 OK", &[]);
    assert!(first.ok && first.out.contains("no request has reached"), "{first:?}");
    let responses = collect(visit);
    let is_served = || is_served(&responses);
    lab.until("the site is served", is_served);

    let undone = deploy("500 Broken", &["--atomic"]);
    let last = undone.err.lines().last().unwrap_or_default();
    assert!(
        !undone.ok && last.contains("Deploy 2 failed: service shop_web answered"),
        "{undone:?}"
    );
    assert!(last.ends_with("Deploy 1 runs again."), "{undone:?}");
    lab.until("the first version serves again", is_served);

    let kept = deploy("500 Broken", &[]);
    assert!(
        !kept.ok && kept.err.contains("Deploy 3 failed: service shop_web answered"),
        "{kept:?}"
    );
    std::thread::sleep(Duration::from_secs(30));
    let message = lab.until_some("the outage is reported", || {
        messages.lock().unwrap().iter().find(|it| it.contains("route-failing")).cloned()
    });
    for text in
        ["% of the requests for http://site.test", "before that was 3", "serving 500 Broken"]
    {
        assert!(message.contains(text), "{text}: {message}");
    }
    let status = lab.try_swarm(1, &["status"]);
    assert!(!status.ok && status.out.contains("shop_web"), "{status:?}");

    let repaired = deploy("200 Repaired", &["--atomic"]);
    assert!(repaired.ok, "{repaired:?}");
    lab.until("all is well", || lab.try_swarm(1, &["status"]).ok);
}

#[test]
fn a_commit_that_fails_its_requests_is_rolled_back() {
    let (lab, server) = (Lab::cluster(2, 1), GitServer::start_public());
    let push = |answer: &str| server.commit(&[("compose.yaml", &stack_file(answer))]);
    push("200 OK");
    let follow = ["stack", "follow", "--insecure", "--no-resolve-image", "--interval", "1h"];
    lab.swarm(1, &[follow.as_slice(), &["shop", &server.url]].concat());
    let responses = collect(visit);
    lab.until("the site is served", || is_served(&responses));

    push("500 Broken");
    let check = lab.try_swarm(1, &["stack", "git", "check", "shop"]);
    assert!(!check.ok && check.err.contains("with status 5xx. Deploy 1 runs again."), "{check:?}");
    assert!(responses.lock().unwrap().iter().any(|it| it.contains("500")));
    lab.until("the first commit serves again", || is_served(&responses));
    lab.until("the failed commit has an alarm", || {
        lab.try_swarm(1, &["status"]).out.contains("git-deploy-failed")
    });

    push("200 Repaired");
    lab.swarm(1, &["stack", "git", "check", "shop"]);
    lab.until("all is well", || lab.try_swarm(1, &["status"]).ok);
}
