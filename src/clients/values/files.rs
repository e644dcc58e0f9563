//! Parses `--secret NAME` and `--secret source=NAME,target=FILE,uid=0,gid=0,mode=0400`; `--config` alike. Secrets can be
//! variables, too: `--secret NAME,type=env,target=VARIABLE`.

use swarm_domain::SecretId;
use swarm_domain::container::{FileTarget, SecretReference};

use super::csv;

/// A reference to a secret or config by name, before its id is known.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct SecretOrConfigRef {
    /// The name of the secret or config.
    pub source: String,
    /// The file in which the container finds the content.
    pub file: FileTarget,
    /// The environment variable that receives the secret instead of a file.
    pub env: Option<String>,
    /// The sidecar or init container that receives the secret or config; empty for the main container.
    pub auxiliary: String,
}

impl SecretOrConfigRef {
    /// The reference to the secret, once its id is known.
    pub fn secret(&self, secret_id: SecretId, secret_name: String) -> SecretReference {
        let file = self.env.is_none().then(|| self.file.clone());
        SecretReference { file, secret_id, secret_name, env: self.env.clone() }
    }
}

/// Parses a reference to a config, which is always a file.
pub fn parse_config(text: &str) -> Result<SecretOrConfigRef, String> {
    let request = parse(text)?;
    match request.env {
        Some(_) => {
            Err("type=env is only valid for secrets: configs are always mounted as files"
                .to_owned())
        }
        None => Ok(request),
    }
}

pub fn parse(text: &str) -> Result<SecretOrConfigRef, String> {
    let mut request = SecretOrConfigRef {
        source: String::new(),
        file: FileTarget {
            name: String::new(),
            uid: "0".to_owned(),
            gid: "0".to_owned(),
            mode: 0o444,
        },
        ..SecretOrConfigRef::default()
    };
    let fields = csv::fields(text)?;
    if let [name] = fields.as_slice()
        && !name.contains('=')
    {
        name.clone_into(&mut request.source);
        name.clone_into(&mut request.file.name);
        return if name.is_empty() { Err("source is required".to_owned()) } else { Ok(request) };
    }
    let mut is_variable = false;
    for (index, field) in fields.iter().enumerate() {
        // Podman's form: the name, then options.
        if index == 0 && !field.contains('=') {
            field.clone_into(&mut request.source);
            continue;
        }
        let (key, value) = csv::pair(field)?;
        match key.as_str() {
            "source" | "src" => value.clone_into(&mut request.source),
            "target" => value.clone_into(&mut request.file.name),
            "uid" => value.clone_into(&mut request.file.uid),
            "gid" => value.clone_into(&mut request.file.gid),
            "type" => match value {
                "env" => is_variable = true,
                "mount" => {}
                _ => return Err(format!("invalid type {value:?}: env or mount is expected")),
            },
            "mode" => {
                request.file.mode = u32::from_str_radix(value.trim_start_matches("0o"), 8)
                    .map_err(|_| format!("invalid mode specified: {value}"))?;
            }
            _ => return Err(format!("invalid field key: {key}")),
        }
    }
    if request.source.is_empty() {
        return Err("source is required".to_owned());
    }
    if request.file.name.is_empty() {
        request.source.clone_into(&mut request.file.name);
    }
    request.env = is_variable.then(|| request.file.name.clone());
    Ok(request)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_follow_docker_syntax() {
        let short = parse("sec1").unwrap();
        assert_eq!((short.source.as_str(), short.file.name.as_str()), ("sec1", "sec1"));
        assert_eq!(short.file.mode, 0o444);
        let long = parse("source=sec2,target=x,mode=0400,uid=7").unwrap();
        assert_eq!((long.file.name.as_str(), long.file.mode), ("x", 0o400));
        assert_eq!(long.file.uid, "7");
        assert_eq!(parse("target=x").unwrap_err(), "source is required");
        assert_eq!(parse("source=a,mode=9").unwrap_err(), "invalid mode specified: 9");
        let variable = parse("db,type=env,target=PASSWORD").unwrap();
        assert_eq!((variable.source.as_str(), variable.env.as_deref()), ("db", Some("PASSWORD")));
        assert_eq!(parse("db,type=mount,mode=0400").unwrap().env, None);
        assert!(parse_config("a,type=env").is_err() && parse("a,type=file").is_err());
        assert_eq!(parse("source=a,b").unwrap_err(), "invalid field 'b' must be a key=value pair");
    }
}
