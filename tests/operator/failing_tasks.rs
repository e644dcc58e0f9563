//! A deploy whose tasks keep failing ends by itself and names their error, however few of their records the cluster keeps.

use crate::pasted_advice::advice_cases::Terminal as _;
use crate::pasted_advice::terminal::SimulatedTerminal;

const SETTINGS: [&str; 4] = [
    "replicas: 2",
    "mode: global",
    "mode: replicated-job, restart_policy: {condition: on-failure}",
    "restart_policy: {delay: 40s}",
];

fn check(image: &str, error: &str) {
    let mut wrong = Vec::new();
    for limit in [5, 1, 0] {
        for settings in SETTINGS {
            let mut terminal = SimulatedTerminal::start();
            let (is_ok, output) =
                terminal.run("", &format!("swarm update --task-history-limit {limit}"));
            assert!(is_ok, "{output}");
            let web = format!("{{image: '{image}', deploy: {{{settings}}}}}");
            terminal.act("file", &format!("shop.yml services: {{web: {web}}}"));
            let (is_ok, output) = terminal
                .run("", "swarm stack deploy --resolve-image never -c \"$PWD\"/shop.yml shop");
            let verdict = output.lines().find(|it| it.contains("Deploy 1 failed: "));
            if is_ok
                || !verdict.is_some_and(|it| it.contains(error) && it.contains("keeps failing"))
            {
                wrong.push(format!("limit {limit}, {settings}: {output}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_missing_image_fails_the_deploy() {
    check("missing", "No such image");
}

#[test]
fn a_program_that_always_exits_fails_the_deploy() {
    check("crash:1", "exit");
}
