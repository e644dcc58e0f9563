//! Tests of the jobs, one-shot services and hooks that a plan runs.

use std::collections::BTreeSet;

use super::{compared, plan_for, stack, state_after};
use crate::stack::plan::{DeployedStackState, ObjectKind, StackPlan};
use crate::stack::rollback::previous::undo_plan;
use crate::stack::{show, unfinished};

/// Plans a deployment of a file, and changes the state as if the plan was applied.
fn deploy(text: &str, present: &mut DeployedStackState) -> StackPlan {
    let stack = stack(text);
    let plan = plan_for(&stack, &compared(present.clone(), &stack));
    *present = state_after(&plan, present);
    present.failed_services.clear();
    plan
}

/// The services that a plan changes, in order and without the stack's prefix.
fn services(plan: &StackPlan) -> String {
    let steps = plan.changing_steps().filter(|step| step.kind == ObjectKind::Service);
    steps.map(|step| &step.name[2..]).collect::<Vec<_>>().join(" ")
}

/// A chart with a Deployment of the image `app:VERSION`, and hooks whose names sort differently from their order.
fn chart(version: u32) -> String {
    let hooks = [
        ("announce", "post-install,post-upgrade", 0),
        ("backup", "pre-upgrade", 10),
        ("migrate", "pre-install,pre-upgrade", 9),
        ("seed", "post-install", -1),
        ("users", "pre-install", -5),
    ];
    let hooks = hooks.map(|(name, events, weight)| {
        format!(
            "---\napiVersion: batch/v1\nkind: Job\nmetadata:\n  name: {name}\n  annotations: \
             {{helm.sh/hook: '{events}', helm.sh/hook-weight: '{weight}'}}\n\
             spec: {{template: {{spec: {{containers: [{{name: c, image: tools}}]}}}}}}\n"
        )
    });
    format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: app}}\n\
         spec: {{template: {{spec: {{containers: [{{name: c, image: 'app:{version}'}}]}}}}}}\n{}",
        hooks.concat()
    )
}

#[test]
fn install_hooks_run_at_the_first_deploy_and_upgrade_hooks_at_each_change() {
    let present = &mut DeployedStackState::default();
    let first = deploy(&chart(1), present);
    assert_eq!(services(&first), "users migrate app seed announce");
    assert_eq!(first.hooks.len(), 4);
    assert_eq!(services(&deploy(&chart(1), present)), "");
    assert_eq!(services(&deploy(&chart(2), present)), "migrate backup app announce");
    assert_eq!(services(&deploy(&chart(2), present)), "");
    let rollback = undo_plan("t", present, &BTreeSet::new()).unwrap();
    assert_eq!(services(&rollback), "app");
}

#[test]
fn deploy_resumes_after_a_failed_hook() {
    let present = &mut DeployedStackState::default();
    let fail = |present: &mut DeployedStackState, hook: &str, not_reached: &[&str]| {
        present.services.retain(|it| !not_reached.contains(&&it.spec.name[2..]));
        present.failed_services.insert(format!("t_{hook}"));
        services(&deploy(&chart(1), present))
    };
    deploy(&chart(1), present);
    assert_eq!(fail(present, "migrate", &["app", "seed", "announce"]), "migrate app seed announce");
    assert_eq!(fail(present, "seed", &["announce"]), "seed announce");
}

#[test]
fn post_upgrade_hook_that_a_deploy_did_not_reach_is_run_by_the_next() {
    let present = &mut DeployedStackState::default();
    deploy(&chart(1), present);
    let mut plan = plan_for(&stack(&chart(2)), present);
    plan.steps.retain(|step| step.name != "t_announce");
    *present = state_after(&plan, present);
    assert_eq!(services(&deploy(&chart(2), present)), "migrate backup announce");
    assert_eq!(services(&deploy(&chart(2), present)), "");
}

#[test]
fn rollback_after_a_failed_pre_upgrade_hook_leaves_the_earlier_deploy_alone() {
    let present = &mut DeployedStackState::default();
    deploy(&chart(1), present);
    deploy(&chart(2), present);
    let mut plan = plan_for(&stack(&chart(3)), present);
    plan.steps.retain(|step| step.name == "t_migrate");
    let stopped = state_after(&plan, present);
    let error = undo_plan("t", &stopped, &BTreeSet::new()).unwrap_err();
    assert!(error.to_string().contains("that would run the job again"), "{error}");
}

#[test]
fn content_of_an_install_hook_is_set_only_by_the_first_deploy() {
    let chart = |events: &str, key: &str| {
        format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: keys, annotations: {{helm.sh/hook: '{events}'}}}}\n\
             data: {{key: {key}}}\n---\napiVersion: v1\nkind: Pod\nmetadata: {{name: app}}\nspec:\n  \
             containers: [{{name: c, image: app, volumeMounts: [{{name: keys, mountPath: /keys}}]}}]\n  \
             volumes: [{{name: keys, configMap: {{name: keys}}}}]\n"
        )
    };
    let present = &mut DeployedStackState::default();
    deploy(&chart("pre-install", "first"), present);
    let kept = deploy(&chart("pre-install", "second"), present);
    assert_eq!(kept.changing_steps().count(), 0);
    assert!(show::text(&kept).contains("keeps its content"));
    assert_eq!(services(&deploy(&chart("pre-install,pre-upgrade", "second"), present)), "app");
}

#[test]
fn failed_migration_runs_again_although_the_file_is_unchanged() {
    let file = "services:
  migrate: {image: app, restart: always}
  web: {image: app, depends_on: {migrate: {condition: service_completed_successfully}}}";
    let present = &mut DeployedStackState::default();
    deploy(file, present);
    assert_eq!(services(&deploy(file, present)), "");
    present.failed_services.extend(["t_migrate".to_owned(), "t_web".to_owned()]);
    let again = deploy(file, present);
    assert_eq!(services(&again), "migrate");
    assert!(show::text(&again).contains("its last run failed"));
    assert_eq!(services(&deploy(file, present)), "");
}

#[test]
fn plan_says_whether_a_changed_job_runs() {
    let file = |image: &str, labels: &str| {
        format!(
            "services: {{report: {{image: {image}, deploy: {{mode: replicated-job, labels: {{{labels}}}}}}}}}"
        )
    };
    let present = &mut DeployedStackState::default();
    deploy(&file("a", "swarm.schedule: '@daily'"), present);
    for (image, labels, note) in [
        ("b", "swarm.schedule: '@daily'", "applies from its next run"),
        ("b", "", "its schedule is removed: the job does not run"),
        ("c", "", "the job runs again now"),
    ] {
        let text = show::text(&deploy(&file(image, labels), present));
        assert!(text.contains(note) && !text.contains("replaced"), "{text}");
    }
}

#[test]
fn the_successor_of_a_superseded_installation_runs_the_remaining_install_hooks() {
    let present = &mut DeployedStackState::default();
    deploy(&chart(1), present);
    present.services.retain(|it| !["t_seed", "t_announce"].contains(&it.spec.name.as_str()));
    present.is_partly_installed = true;
    assert_eq!(services(&deploy(&chart(2), present)), "migrate backup app seed announce");
}

#[test]
fn a_service_that_only_a_superseded_commit_had_is_removed_without_prune() {
    let present = &mut DeployedStackState::default();
    deploy("services: {web: {image: a}, old: {image: a}, new: {image: a}}", present);
    let fixed = stack("services: {web: {image: a}}");
    let mut plan = plan_for(&fixed, present);
    unfinished::remove_abandoned(
        &mut plan,
        &fixed,
        &["t_web".to_owned(), "t_new".to_owned()].into(),
    );
    assert_eq!(services(&plan), "new");
}

#[test]
fn a_running_job_gets_less_time_if_the_newer_commit_corrects_it() {
    let file =
        |job: &str| format!("services: {{job: {{{job}, deploy: {{mode: replicated-job}}}}}}");
    let present = &mut DeployedStackState::default();
    deploy(&file("image: a, command: [x]"), present);
    for (job, seconds) in [
        ("image: a, command: [x]", None),
        ("image: b, command: [x]", Some(600)),
        ("image: a, command: [y]", Some(60)),
        ("image: a, command: [x], environment: {A: b}", Some(60)),
    ] {
        let plan = plan_for(&stack(&file(job)), present);
        let step = plan.steps.iter().find(|it| it.name == "t_job").unwrap();
        assert_eq!(unfinished::job_grace_period(step).map(|it| it.as_secs()), seconds, "{job}");
    }
}
