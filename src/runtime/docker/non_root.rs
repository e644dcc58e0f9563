//! Enforces the container label `swarm.non-root`, which stands for `runAsNonRoot` of Kubernetes.

use swarm_domain::container::ContainerSpec;
use swarm_domain::labels::NON_ROOT;

use super::DockerRuntime;
use crate::Error;

impl DockerRuntime {
    /// Enforces `runAsNonRoot`: fails if the container requires a non-root user, but its user is root or cannot be shown
    /// not to be root.
    pub(super) async fn check_non_root(&self, spec: &ContainerSpec) -> Result<(), Error> {
        if spec.labels.get(NON_ROOT).is_none_or(|value| value == "false") {
            return Ok(());
        }
        let user = if spec.user.is_empty() {
            self.image_user(&spec.image).await?
        } else {
            spec.user.clone()
        };
        root_problem(&user).map_or(Ok(()), |problem| {
            Err(Error::Permanent(format!(
                "{} must not run as root ({NON_ROOT}, runAsNonRoot), but {problem}: set a numeric user ID other \
                 than 0 (--user, runAsUser)",
                spec.image
            )))
        })
    }
}

/// Describes why a `USER[:GROUP]` is or may be root. Like the kubelet, this does not trust a name, which may have ID 0.
fn root_problem(user: &str) -> Option<String> {
    let user = user.split(':').next().unwrap_or_default();
    match user.parse::<u32>() {
        Ok(1..) => None,
        Err(_) if !["", "root"].contains(&user) => Some(format!("its user {user} is not numeric")),
        _ => Some("its user is root".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_numeric_user_other_than_zero_is_not_root() {
        for user in ["65532", "1000:0"] {
            assert_eq!(root_problem(user), None);
        }
        for user in ["", "0", "00:5", ":5", "root"] {
            assert_eq!(root_problem(user).unwrap(), "its user is root");
        }
        assert_eq!(root_problem("app:app").unwrap(), "its user app is not numeric");
    }
}
