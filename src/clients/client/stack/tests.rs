//! Tests of the plan for given files and a given state of the cluster.

mod runs;

use std::io;
use std::path::Path;

use serde_json::json;
use swarm_domain::SpecPolicy;
use swarm_domain::text::base64;
use swarm_manifest::{ClientEnvironment, Diagnostics, Stack, StackLoadOptions};

use super::checks::check_policy;
use super::plan::{
    DeployedStackState, DesiredStackObject, OrphanedServicePolicy, PlanAction, StackPlan, plan,
    versions,
};
use super::scaling::AutoscalePolicyChange;
use super::{routes, show};
use crate::reply;

pub(super) fn stack(text: &str) -> Stack {
    let read = |path: &Path, _: usize| -> io::Result<Vec<u8>> {
        let is_there = path == Path::new("-");
        is_there.then(|| text.as_bytes().to_vec()).ok_or_else(|| io::ErrorKind::NotFound.into())
    };
    let outside = ClientEnvironment { read: &read, variable: &|_| None, dir: Path::new("/app") };
    let log = Diagnostics::default();
    let request = StackLoadOptions { files: vec!["-".into()], ..StackLoadOptions::default() };
    let stack = swarm_manifest::load(&request, &outside, &log).stack("t", &outside, &log);
    log.finish().unwrap();
    stack
}

fn plan_for(stack: &Stack, present: &DeployedStackState) -> StackPlan {
    plan(stack, present, OrphanedServicePolicy::Kept).unwrap()
}

fn id(number: usize) -> String {
    swarm_domain::ServiceId::from_bytes([u8::try_from(number).unwrap(); 16]).to_string()
}

/// The state of the cluster after a plan was executed.
fn state_after(plan: &StackPlan, before: &DeployedStackState) -> DeployedStackState {
    let mut present = before.clone();
    for step in plan.changing_steps() {
        let new = id(1
            + present.networks.len()
            + present.secrets.len()
            + present.configs.len()
            + present.services.len());
        match &step.wanted {
            DesiredStackObject::PreviousSpec { .. } => panic!("a deployment restores no spec"),
            DesiredStackObject::Nothing => {
                present.services.retain(|it| it.spec.name != step.name);
                present.configs.retain(|it| it.spec.name != step.name);
            }
            DesiredStackObject::Body(body) if body.get("Data").is_some() => {
                let secret_or_config: reply::ApiSecretOrConfig =
                    serde_json::from_value(json!({"ID": new, "Spec": body})).unwrap();
                present.configs.push(secret_or_config);
            }
            DesiredStackObject::Body(body) => {
                let mut network: reply::ApiNetwork = serde_json::from_value(body.clone()).unwrap();
                (network.id, network.scope) = (new, "swarm".to_owned());
                present.networks.push(network);
            }
            DesiredStackObject::Service(spec) => {
                let mut spec = (**spec).clone();
                for network in &mut spec.task_template.networks {
                    let known = present.networks.iter().find(|it| it.name == network.target);
                    if let Some(known) = known {
                        network.target.clone_from(&known.id);
                    }
                }
                for config in &mut spec.task_template.container_spec.configs {
                    let known =
                        present.configs.iter().find(|it| it.spec.name == config.config_name);
                    config.config_id = known.unwrap().id.parse().unwrap();
                }
                let there = present.services.iter().position(|it| it.spec.name == spec.name);
                let previous_spec = there.map(|place| present.services.remove(place).spec);
                present.services.push(reply::ApiService {
                    id: new,
                    spec,
                    previous_spec,
                    ..Default::default()
                });
            }
        }
    }
    present
}

/// Marks the configs whose content equals that of the files.
fn compared(mut present: DeployedStackState, stack: &Stack) -> DeployedStackState {
    present.current.clear();
    let all = versions(&present.configs);
    for (name, secret_or_config) in &stack.configs {
        let Some(secret_or_config) = secret_or_config else { continue };
        for there in all.get(name.as_str()).into_iter().flatten() {
            if there.spec.extra["Data"] == base64::encode(&secret_or_config.data) {
                present.current.insert(there.id.clone());
            }
        }
    }
    present
}

const SHOP: &str = "
services:
  web: {image: nginx, configs: [page], deploy: {replicas: 3}, environment: {LOG: info, API_KEY: a}}
  db: {image: postgres, networks: [back]}
networks: {back: }
configs: {page: {content: one}}
";

fn deployed(text: &str) -> DeployedStackState {
    let stack = stack(text);
    let present = DeployedStackState::default();
    compared(state_after(&plan_for(&stack, &present), &present), &stack)
}

#[test]
fn deployed_stack_has_an_empty_plan() {
    let present = deployed(SHOP);
    let plan = plan_for(&stack(SHOP), &present);
    assert_eq!(show::text(&plan), "nothing to do");
    assert_eq!(show::json(&plan)["changes"], 0);
}

#[test]
fn plan_lists_changed_fields_and_redacts_secrets() {
    let present = deployed(SHOP);
    let text =
        SHOP.replace("LOG: info, API_KEY: a", "LOG: debug, API_KEY: b").replace("nginx", "nginx:2");
    let text = text.replace("replicas: 3", "replicas: 4, labels: {a: b}");
    let plan = plan_for(&stack(&text), &present);
    let expected = "~ service t_web  its tasks are replaced
    Env.API_KEY: *** → ***
    Env.LOG: info → debug
    Image: nginx:latest → nginx:2
    Labels.a: (none) → b
    Labels.com.docker.stack.image: nginx → nginx:2
    Mode.Replicated.Replicas: 3 → 4
1 to change";
    assert_eq!(show::text(&plan), expected);
    let scaled = plan_for(&stack(&SHOP.replace("replicas: 3", "replicas: 4")), &present);
    assert_eq!(
        scaled.changing_steps().map(|step| step.action).collect::<Vec<_>>(),
        [PlanAction::Update]
    );
}

#[test]
fn changed_config_gets_a_new_version_and_restarts_only_its_users() {
    let first = deployed(SHOP);
    let second = SHOP.replace("content: one", "content: two");
    let other = stack(&second);
    let plan = plan_for(&other, &compared(first.clone(), &other));
    let done: Vec<_> =
        plan.changing_steps().map(|step| (step.name.as_str(), step.action)).collect();
    assert_eq!(done, [("t_page-2", PlanAction::Create), ("t_web", PlanAction::Restart)]);
    // The previous version stays, since a rollback needs it; the version before that one is removed.
    let present = compared(state_after(&plan, &first), &other);
    assert_eq!(show::text(&plan_for(&other, &present)), "nothing to do");
    let third = stack(&SHOP.replace("content: one", "content: three"));
    let plan = plan_for(&third, &compared(present.clone(), &third));
    let names: Vec<_> = plan.changing_steps().map(|step| step.name.as_str()).collect();
    assert_eq!(names, ["t_page-3", "t_web"]);
    let present = compared(state_after(&plan, &present), &third);
    let removed: Vec<_> = plan_for(&third, &present)
        .changing_steps()
        .map(|step| (step.name.clone(), step.action))
        .collect();
    assert_eq!(removed, [("t_page".to_owned(), PlanAction::Remove)]);
    // Content that equals an earlier version gets that version's object.
    let back = plan_for(&other, &compared(present, &other));
    assert!(
        back.changing_steps().all(|step| step.action != PlanAction::Create),
        "{}",
        show::text(&back)
    );
}

#[test]
fn manual_replica_count_is_kept_until_the_file_changes_it() {
    let mut present = deployed(SHOP);
    let web = present.services.iter_mut().find(|it| it.spec.name == "t_web").unwrap();
    web.spec.mode = swarm_domain::service::Mode::Replicated { replicas: Some(7) };
    let plan = plan_for(&stack(SHOP), &present);
    assert_eq!(plan.changing_steps().count(), 0);
    assert!(
        show::text(&plan)
            .contains("keeping 7 replicas: they were set manually, and the file still says 3")
    );
    let plan = plan_for(&stack(&SHOP.replace("replicas: 3", "replicas: 2")), &present);
    assert!(show::text(&plan).contains("Mode.Replicated.Replicas: 7 → 2"), "{}", show::text(&plan));
}

#[test]
fn new_digest_for_the_same_tag_is_a_change() {
    let mut found = stack(SHOP);
    let web = found.services.get_mut("web").unwrap();
    web.spec.task_template.container_spec.image = "nginx:latest@sha256:1".to_owned();
    let present = deployed(SHOP);
    let plan = plan_for(&found, &present);
    assert!(show::text(&plan).contains("Image: nginx:latest → nginx:latest@sha256:1"));
    let present = compared(state_after(&plan, &present), &found);
    assert_eq!(plan_for(&found, &present).changing_steps().count(), 0);
    assert_eq!(
        plan_for(&stack(SHOP), &present).changing_steps().count(),
        0,
        "no registry has answered"
    );
}

#[test]
fn missing_external_objects_reject_the_plan() {
    let text = "services: {web: {image: a, networks: [proxy, host], secrets: [key]}}
networks: {proxy: {external: true}, host: {external: true, name: host}}
secrets: {key: {external: true}}";
    let told = plan(&stack(text), &DeployedStackState::default(), OrphanedServicePolicy::Kept)
        .unwrap_err()
        .to_string();
    assert!(
        told.contains("network \"proxy\" is declared as external")
            && told.contains("secret \"key\""),
        "{told}"
    );
    assert!(!told.contains("\"host\""), "{told}");
}

#[test]
fn orphaned_services_are_removed_only_with_prune() {
    let present = deployed(SHOP);
    let less = stack("services: {web: {image: nginx}}");
    let kept = plan_for(&less, &present);
    assert!(
        show::text(&kept)
            .contains("t_db\n    is no longer in the files of t: use `--prune` to remove it")
    );
    let pruned = plan(&less, &present, OrphanedServicePolicy::Pruned).unwrap();
    let removed: Vec<_> = pruned
        .changing_steps()
        .filter(|it| it.action == PlanAction::Remove)
        .map(|it| &it.name)
        .collect();
    assert_eq!(removed, ["t_db"]);
}

#[test]
fn policy_error_lists_all_required_permissions() {
    let text = "services:
  a: {image: a, volumes: ['/var/run:/run']}
  b: {image: b, cap_add: [NET_ADMIN]}";
    let plan = plan_for(&stack(text), &DeployedStackState::default());
    // A directory above Docker's socket needs both permissions.
    let grants = "`swarm policy allow docker-socket bind-mount=/run capability=NET_ADMIN`";
    let told = check_policy(&plan, &SpecPolicy::default()).unwrap_err().to_string();
    assert!(told.contains("service t_a:") && told.contains("service t_b:"), "{told}");
    assert!(told.ends_with(grants), "{told}");
    assert!(check_policy(&plan, &SpecPolicy::everything()).is_ok());
}

#[test]
#[expect(clippy::disallowed_methods, reason = "it is about time")]
fn two_hundred_services_are_planned_quickly() {
    let service = |number: usize| {
        format!(
            "  s{number}: {{image: a, configs: [c], environment: {{N: '{number}'}}, ports: ['{}:80']}}\n",
            10_000 + number
        )
    };
    let services: String = (0..200).map(service).collect();
    let text = format!("services:\n{services}configs: {{c: {{content: x}}}}");
    let stack = stack(&text);
    let mut present = compared(
        state_after(
            &plan_for(&stack, &DeployedStackState::default()),
            &DeployedStackState::default(),
        ),
        &stack,
    );
    present.services.reverse();
    let began = std::time::Instant::now();
    assert_eq!(plan_for(&stack, &present).changing_steps().count(), 0);
    // The limit allows for an unoptimised build on a busy machine; a release build takes a hundredth of it.
    assert!(began.elapsed().as_millis() < 2_000, "{:?}", began.elapsed());
}

#[test]
fn autoscaling_policy_is_applied_only_when_it_changes() {
    let text = SHOP.replace("deploy: ", "x-autoscale: {max: 9}, deploy: ");
    let mut present = deployed(SHOP);
    let plan = plan_for(&stack(&text), &present);
    assert!(show::text(&plan).contains("Autoscale"), "{}", show::text(&plan));
    let web = present.services.iter_mut().find(|it| it.spec.name == "t_web").unwrap();
    web.autoscale = stack(&text).services["web"].autoscale.clone();
    assert_eq!(show::text(&plan_for(&stack(&text), &present)), "nothing to do");
    // A policy that was set manually is kept if the file has none.
    assert_eq!(show::text(&plan_for(&stack(SHOP), &present)), "nothing to do");
    // A policy that came from the file is removed with it, and the file's replica count applies again.
    let mut present = deployed(&text);
    let web = present.services.iter_mut().find(|it| it.spec.name == "t_web").unwrap();
    web.autoscale = stack(&text).services["web"].autoscale.clone();
    web.spec.mode = swarm_domain::service::Mode::Replicated { replicas: Some(7) };
    let plan = show::text(&plan_for(&stack(SHOP), &present));
    assert!(plan.contains("→ (none)") && plan.contains("Replicas: 7 → 3"), "{plan}");
}

#[test]
fn rollback_restores_the_previous_autoscaling_policy() {
    let changed = |text: &str| {
        let before = deployed(SHOP);
        let services = state_after(&plan_for(&stack(text), &before), &before).services;
        services.into_iter().find(|it| it.spec.name == "t_web").unwrap()
    };
    let back = |service: &reply::ApiService| {
        AutoscalePolicyChange::for_rollback(service).unwrap().map(|change| change.to)
    };
    let text = SHOP.replace("deploy: ", "x-autoscale: {max: 9}, deploy: ");
    let web = changed(&text);
    assert_eq!(back(&web), Some(None));
    // A second rollback reapplies the last deployment.
    let (spec, previous_spec) = (web.previous_spec.clone().unwrap(), Some(web.spec.clone()));
    let policy = stack(&text).services["web"].autoscale.clone();
    assert_eq!(back(&reply::ApiService { spec, previous_spec, ..web }), Some(policy));
    assert_eq!(back(&changed(&SHOP.replace("nginx", "nginx:2"))), None);
}

#[test]
fn stack_deployed_by_docker_client_has_an_empty_plan() {
    let text = SHOP.replace("{image: nginx,", "{image: nginx, depends_on: [db],");
    let mut present = deployed(&text);
    for service in &mut present.services {
        // Docker's client does not send this client's labels.
        let known = [swarm_manifest::NAMESPACE, swarm_manifest::IMAGE];
        service.spec.labels.retain(|label, _| known.contains(&label.as_str()));
    }
    assert_eq!(show::text(&plan_for(&stack(&text), &present)), "nothing to do");
    // A changed dependency order counts as a change if this client made the last deployment.
    let plan = show::text(&plan_for(&stack(&text), &deployed(SHOP)));
    assert!(plan.contains("depends-on: (none) → t_db"), "{plan}");
}

#[test]
fn ineffective_labels_are_noted_unless_traefik_is_running() {
    let files = stack(
        "services:
  web:
    image: nginx
    deploy:
      labels:
        swarm.route: shop.test
        swarm.route.auth: http://nobody:9091
        traefik.http.routers.web.rule: Host(`shop.test`)
        traefik.http.routers.web.middlewares: known,unknown
  astray:
    image: nginx
    labels:
      traefik.http.routers.astray.rule: Host(`astray.test`)
  next: {image: nginx, deploy: {labels: {swarm.route.canary: web 10%}}}
",
    );
    let other = |image: &str| -> reply::ApiService {
        let labels = json!({"traefik.http.middlewares.known.compress": "true"});
        let task = json!({"ContainerSpec": {"Image": image}});
        serde_json::from_value(
            json!({"ID": id(1), "Spec": {"Name": "other", "Labels": labels, "TaskTemplate": task}}),
        )
        .unwrap()
    };
    let notes = |image: &str| {
        let mut plan = plan_for(&files, &DeployedStackState::default());
        routes::add_route_notes_with_services(&[other(image)], &mut plan);
        plan.steps.into_iter().flat_map(|step| step.notes).collect::<Vec<_>>()
    };
    let all = notes("nginx");
    let expected = [
        "under `deploy`",
        "swarm.route.canary disables its route: there is no service web",
        "swarm.route.auth disables its route: the reverse proxy cannot find the service nobody",
        "unknown: no service defines",
    ];
    assert!(
        all.len() == 4 && all.iter().zip(expected).all(|(note, it)| note.contains(it)),
        "{all:?}"
    );
    assert_eq!(notes("docker.io/library/traefik:v3@sha256:0"), all[1..3]);
}

#[test]
fn invalid_route_rejects_the_whole_stack() {
    let files =
        stack("services: {web: {image: nginx, deploy: {labels: {swarm.route: 'a.test:80'}}}}");
    let said = plan(&files, &DeployedStackState::default(), OrphanedServicePolicy::Kept)
        .unwrap_err()
        .to_string();
    assert!(said.starts_with("service web: the label swarm.route: a.test:80"), "{said}");
}

#[test]
fn labels_refer_to_the_new_version_and_the_old_one_is_kept_while_in_use() {
    let text = "
services: {db: {image: postgres, volumes: ['data:/data']}}
volumes: {data: {labels: {swarm.backup.schedule: '0 3 * * *', swarm.backup.to: 's3://b', swarm.backup.credentials: t_keys}}}";
    let mut files = stack(text);
    let secret_or_config = swarm_manifest::StackSecretOrConfig {
        data: b"new".to_vec(),
        labels: [(swarm_manifest::NAMESPACE.to_owned(), "t".to_owned())].into(),
        template_driver: None,
    };
    let old = json!({"ID": id(9), "Spec": {"Name": "t_keys", "Labels": secret_or_config.labels}});
    files.secrets.insert("t_keys".to_owned(), Some(secret_or_config));
    let mut present = DeployedStackState::default();
    present.secrets.push(serde_json::from_value(old).unwrap());
    let removes = |present: &DeployedStackState| {
        plan_for(&files, present).changing_steps().any(|step| step.action == PlanAction::Remove)
    };
    assert!(removes(&present), "nothing uses it");
    assert!(!removes(&DeployedStackState { in_use: [id(9)].into(), ..present.clone() }));
    let spec = files.services["db"].spec.clone();
    present.services.push(reply::ApiService { spec, ..Default::default() });
    assert!(!removes(&present), "a rollback needs it");
    let plan = plan_for(&files, &present);
    let DesiredStackObject::Service(spec) = &plan.steps.last().unwrap().wanted else { panic!() };
    assert!(serde_json::to_string(spec).unwrap().contains(r#"credentials":"t_keys-2""#));
}

#[test]
fn a_managed_canary_stays_or_goes_with_its_service() {
    let mut present = deployed(SHOP);
    let mut canary = present.services.iter().find(|it| it.spec.name == "t_web").unwrap().clone();
    canary.spec = canary.spec.into_managed_canary(10, 3);
    present.services.push(canary);
    let pruned = |text: &str| {
        show::text(&plan(&stack(text), &present, OrphanedServicePolicy::Pruned).unwrap())
    };
    let kept = pruned(SHOP);
    assert!(
        kept.contains("t_web-canary keeps running") && kept.ends_with("nothing to do"),
        "{kept}"
    );
    let updated = pruned(&SHOP.replace("LOG: info", "LOG: debug"));
    assert!(updated.contains("promoting the canary undoes"), "{updated}");
    assert!(!kept.contains("undoes"), "{kept}");
    let removed = pruned(&SHOP.replace("  web:", "  www:"));
    assert!(
        removed.contains("- service t_web\n    its canary t_web-canary is removed"),
        "{removed}"
    );
    assert!(!removed.contains("service t_web-canary"), "{removed}");
}
