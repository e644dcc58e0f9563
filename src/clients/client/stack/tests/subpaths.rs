//! Tests of the check that a cluster supports the subpaths of a plan.

use swarm_domain::Format;

use super::{plan_for, stack};
use crate::stack::dry_run::check_subpath_support;
use crate::stack::plan::DeployedStackState;

#[tokio::test]
async fn only_a_plan_with_subpaths_needs_their_format() {
    let check = async |subpath: &str, format| {
        let pod = format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: web}}\nspec:\n  \
             containers: [{{name: c, image: nginx, volumeMounts: [{{name: v, mountPath: /a{subpath}}}]}}]\n  \
             volumes: [{{name: v, nfs: {{server: nas, path: /x}}}}]\n"
        );
        let plan = plan_for(&stack(&pod), &DeployedStackState::default());
        check_subpath_support("t", &plan, async { Ok(Some(format)) }).await
    };
    let refused = check(", subPath: a", Format(4)).await.unwrap_err().to_string();
    assert!(refused.contains("service t_web has a subPath mount"), "{refused}");
    check(", subPath: a", Format::SUBPATHS).await.unwrap();
    check("", Format(4)).await.unwrap();
}
