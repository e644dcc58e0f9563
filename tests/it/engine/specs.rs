//! Compares the managers' verdict on a spec with what a real engine does: accepted specs start, and refused ones do not.

use swarm_domain::validate::runnable::{ReferencedObjects, problems};

use super::*;

const TASK_MEMBERS: [&str; 3] = ["LogDriver", "Networks", "Resources"];
/// The number of generated specs, each of which combines several cases.
const COMBINATIONS: usize = 24;

/// Returns the verdict and the JSON members of each case.
fn read_cases() -> Vec<(String, String)> {
    let text = std::fs::read_to_string("tests/it/engine/specs.txt").unwrap();
    let lines = text.lines().filter(|it| !it.starts_with('#')).filter_map(|it| it.split_once(' '));
    lines.map(|(verdict, members)| (verdict.to_owned(), members.to_owned())).collect()
}

fn plan(case: &Case, members: &str) -> ContainerCreationInput {
    let letters =
        |part: &str| part.parse().map_or_else(|_| part.to_owned(), |count| "a".repeat(count));
    let members: String = members.split(['<', '>']).map(letters).collect();
    let members: BTreeMap<String, Value> = serde_json::from_str(&format!("{{{members}}}")).unwrap();
    case.plan(&["true"], |spec| {
        for (name, value) in members {
            let task = &mut spec["TaskTemplate"];
            let parent = if TASK_MEMBERS.contains(&name.as_str()) {
                task
            } else {
                &mut task["ContainerSpec"]
            };
            parent[name] = value;
        }
    })
}

async fn run(case: &Case, plan: &ContainerCreationInput) -> Result<(), Error> {
    case.runtime.create(plan).await?;
    case.runtime.start(plan.task.id).await?;
    match case.until(plan.task.id, |it| matches!(it, ContainerPhase::Exited { .. })).await {
        ContainerPhase::Exited { code: 0, .. } => Ok(()),
        phase => Err(Error::Permanent(format!("{phase:?}"))),
    }
}

#[tokio::test]
async fn each_case_is_accepted_or_refused_with_its_field() {
    let case =
        Case { runtime: Arc::new(FakeRuntime::new()), env: Env::system(), node: NodeId::default() };
    for (verdict, members) in read_cases() {
        let spec = plan(&case, &members).spec;
        assert_eq!(spec.validate(), Ok(()), "{members}");
        match problems(&spec, &ReferencedObjects::default()).as_slice() {
            [] => assert!(["runs", "depends"].contains(&verdict.as_str()), "{members}"),
            [first, ..] => assert!(first.field.ends_with(&verdict), "{members}: {first}"),
        }
    }
}

#[tokio::test]
async fn a_spec_is_accepted_exactly_if_the_engine_starts_it() {
    let Some(case) = engine(&Env::system()) else { return };
    let (running, others): (Vec<_>, Vec<_>) =
        read_cases().into_iter().filter(|it| it.0 != "depends").partition(|it| it.0 == "runs");
    let combined = (0..COMBINATIONS).map(|round| {
        // Later members replace earlier ones, which may remove the mistake.
        let mistake = (round % 2 == 0).then(|| &others[round * 7 % others.len()]);
        let picked = [1, 5, 7, 11].map(|step| &running[(round * step + step / 2) % running.len()]);
        mistake.into_iter().chain(picked).map(|it| it.1.as_str()).collect::<Vec<_>>().join(", ")
    });
    let mut differences = Vec::new();
    for members in running.iter().chain(&others).map(|it| it.1.clone()).chain(combined) {
        let plan = plan(&case, &members);
        let (found, outcome) =
            (problems(&plan.spec, &ReferencedObjects::default()), run(&case, &plan).await);
        case.runtime.remove(plan.task.id).await.unwrap();
        if found.is_empty() != outcome.is_ok() {
            differences.push(format!("{members}: {found:?}, but {outcome:?}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
