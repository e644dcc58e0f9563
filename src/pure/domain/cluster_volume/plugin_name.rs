//! The names of CSI plugins. A managed plugin is named like an image, so its name has several spellings. Nodes report, and the
//! state stores, only the normalized one.

use crate::volume::is_valid_name;

/// Docker's limits for a repository and a tag, with the colon between them.
const MAX_NAME_BYTES: usize = 255 + 1 + 128;

/// Returns a plugin's name without Docker's default registry, namespace and tag.
pub fn normalize(name: &str) -> &str {
    let mut registries = ["docker.io/", "index.docker.io/"].into_iter();
    let name = registries.find_map(|it| name.strip_prefix(it)).unwrap_or(name);
    let name = name.strip_prefix("library/").filter(|it| !it.contains('/')).unwrap_or(name);
    name.strip_suffix(":latest").unwrap_or(name)
}

pub fn check(field: &str, name: &str) -> Result<(), String> {
    if name.len() <= MAX_NAME_BYTES && name.split(['/', ':']).all(is_valid_name) {
        return Ok(());
    }
    Err(format!(
        "{field}: {name:?} is not a valid name for a plugin: write it like ceph or example/csi-driver:1.0"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_are_equal_exactly_if_they_name_the_same_plugin() {
        let plugins: [&[&str]; 6] = [
            &["csi", "csi:latest", "library/csi", "docker.io/library/csi:latest", "docker.io/csi"],
            &["csi:swarm", "index.docker.io/library/csi:swarm"],
            &["example/csi", "docker.io/example/csi:latest"],
            &["library/example/csi"],
            &["registry.example:5000/csi", "registry.example:5000/csi:latest"],
            &["registry.example:5000/library/csi:2"],
        ];
        for spellings in plugins {
            for name in spellings {
                assert_eq!((check("Driver", name), normalize(name)), (Ok(()), spellings[0]));
            }
        }
    }

    #[test]
    fn malformed_names_are_refused() {
        for name in ["", "a b", "/run/csi.sock", "csi:", "a//b", "../a", "a,b", &"a".repeat(400)] {
            assert!(check("Driver", name).unwrap_err().starts_with("Driver: "), "{name}");
        }
    }
}
