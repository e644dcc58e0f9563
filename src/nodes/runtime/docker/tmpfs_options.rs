//! The option `exec` of a tmpfs mount, which engines before API 1.46 ignore in `Mounts` but accept in `Tmpfs`.

use bollard::models::{HostConfig, Mount};

const MIN_API_VERSION: (usize, usize) = (1, 46);

/// Rewrites the mounts with that option, if the engine's API version needs it.
pub(super) fn adapt(host: &mut HostConfig, version: (usize, usize)) {
    let Some(mounts) = host.mounts.as_mut().filter(|_| version < MIN_API_VERSION) else { return };
    mounts.retain(|mount| {
        let Some((target, options)) = mount.target.clone().zip(executable_options(mount)) else {
            return true;
        };
        host.tmpfs.get_or_insert_default().insert(target, options);
        false
    });
}

/// Returns the options of mount(8) for a tmpfs that permits execution; `None` for any other mount.
fn executable_options(mount: &Mount) -> Option<String> {
    let tmpfs = mount.tmpfs_options.as_ref()?;
    tmpfs.options.as_ref()?.last().filter(|it| **it == ["exec"])?;
    let options = [
        Some("exec".to_owned()),
        (mount.read_only == Some(true)).then(|| "ro".to_owned()),
        tmpfs.size_bytes.filter(|it| *it > 0).map(|it| format!("size={it}")),
        tmpfs.mode.filter(|it| *it > 0).map(|it| format!("mode={it:o}")),
    ];
    Some(options.into_iter().flatten().collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_older_engine_gets_exec_in_the_form_that_it_honours() {
        let mount = |option: &str| {
            let options = json!({"Options": [[option]], "SizeBytes": 4096, "Mode": 0o750});
            json!({"Type": "tmpfs", "Target": format!("/{option}"), "TmpfsOptions": options})
        };
        let given = json!({"Mounts": [mount("exec"), mount("noexec")]});
        let older =
            json!({"Mounts": [mount("noexec")], "Tmpfs": {"/exec": "exec,size=4096,mode=750"}});
        for (version, expected) in [((1, 45), &older), ((1, 46), &given)] {
            let mut host = serde_json::from_value(given.clone()).unwrap();
            adapt(&mut host, version);
            assert_eq!(json!(host), *expected);
        }
    }
}
