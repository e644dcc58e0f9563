//! `swarm exec`, `attach`, `cp`, `run` and `port-forward` for a task on another host, without a `docker` client.

use crate::lab::{IMAGE, Lab};

/// Runs a script on host 1 in which `swarm` finds no other program, and returns its output.
fn script(lab: &Lab, text: &str) -> String {
    let program = crate::lab::program();
    let prelude = format!(
        "export S='env PATH=/nonexistent {program}'; mkdir -p /run/work && cd /run/work; exec 2>&1"
    );
    lab.exec(1, &["sh", "-c", &format!("{prelude}; {text}")]).out.replace('\r', "")
}

fn check_exec_and_copy(lab: &Lab) {
    let piped = "echo in | $S exec -i -e A=1 web -- sh -c 'cat; echo $A; exit 7'; echo $?";
    assert_eq!(script(lab, piped), "in\n1\n7");
    assert_eq!(script(lab, "$S complete -- exec we"), "web\nweb.1");
    let session = r#"stty rows 33 cols 99; stty -g >before; $S exec -it web sh -c 'sleep 1; stty size; exit 3'
        echo status $?; stty -g | cmp - before && echo restored"#;
    let output = in_terminal(lab, session);
    assert!(output.ends_with("Using task web.1\n33 99\nstatus 3\nrestored"), "{output}");
    // The engine locks a container during a copy, so a pipe from a container into itself could deadlock.
    let copies = "mkdir -p site/css && echo a >site/css/a && ln -sf css/a site/link && $S cp site web:/data \
         && $S cp site/. web.1:/tmp && $S cp site/link web:/tmp/renamed && $S cp web:/data/site back \
         && diff -r site back && $S cp -L web:/tmp/renamed file && cat file && $S cp web:/data/site - >site.tar && $S cp - web:/www <site.tar \
         && $S exec web cat /www/site/link; $S cp web:/none .";
    assert_eq!(script(lab, copies), "a\na\nerror: web:/none does not exist");
}

/// Runs a script with a terminal whose input stays open.
fn in_terminal(lab: &Lab, text: &str) -> String {
    let run = "rm -f input; mkfifo input; script -qec 'sh session' /dev/null <>input";
    script(lab, &format!("cat >session <<'END'\n{text}\nEND\n{run}"))
}

fn check_one_off_tasks(lab: &Lab) {
    let piped = "echo in | $S run --like web -- sh -c 'cat - /data/site/link /run/secrets/key; echo $COLOUR; exit 5'; echo $?";
    assert_eq!(script(lab, piped), "in\na\nhush\nred\n5");
    let output = in_terminal(lab, "$S run --like web tty; echo status $?");
    assert!(output.ends_with(" on host-2\n/dev/pts/0\nstatus 0"), "{output}");
    let missing = script(lab, "$S run --like web nosuch </dev/null; echo status $?");
    assert!(missing.contains("nosuch") && !missing.ends_with("status 0"), "{missing}");
    let listed = "$S service ls -q --filter label=swarm.one-off | wc -l";
    let vanishing = format!(
        "$S run --like web -- sh -c 'echo up; sleep 600' >out & until test -s out; do sleep 0.1; done; \
         {listed}; $S service ls -q | wc -l; kill -9 $!"
    );
    assert_eq!(script(lab, &vanishing), "1\n1");
    lab.until("the one-off task is removed", || script(lab, listed) == "0");
    assert_eq!(script(lab, "$S audit --action run | grep -c ' web'"), "4");
}

#[test]
fn containers_are_reached_by_service_name_without_docker() {
    let lab = Lab::cluster(2, 1);
    let create = format!(
        "echo hush | $S secret create key - && $S service create --detach --name web --secret key -e COLOUR=red \
         --constraint node.hostname==host-2 --mount source=data,target=/data --stop-grace-period 0s \
         --label swarm.probe.readiness=tcp://:1 {IMAGE} \
         sh -c 'echo inside >/www/index.html; httpd -p 127.0.0.1:81 -h /www; trap \"echo bye; exit 9\" USR1; sleep 600 & wait'"
    );
    script(&lab, &create);
    lab.until("the task runs", || lab.try_swarm(1, &["exec", "web", "true"]).ok);
    check_exec_and_copy(&lab);
    let forward = "$S port-forward web 8081:81 >forward & until test -s forward; do sleep 0.1; done; \
                   curl -s 127.0.0.1:8081; kill $!";
    assert_eq!(script(&lab, forward), "inside");
    check_one_off_tasks(&lab);
    let attach = "$S attach web & sleep 2; kill -USR1 $!; wait $!; echo $?";
    assert_eq!(script(&lab, attach), "bye\n9");
}
