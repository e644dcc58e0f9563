//! Image registries and their credentials, as stored in Docker's configuration file and returned by its credential
//! helpers.
//!
//! Callers read the file and run the helper; this module selects the helper and interprets its response.

use serde_json::{Value, json};

use super::RegistryAuth;
use crate::text::base64;

/// Docker Hub's key in Docker's `config.json`. Docker Hub is the registry of images whose names have no registry part.
pub const HUB: &str = "https://index.docker.io/v1/";
/// The extra JSON field in the `X-Registry-Auth` header that holds the credentials for the registries of a service's
/// sidecars and init containers. The Docker Engine ignores this field.
const OTHERS: &str = "others";
/// The user name with which a Docker credential helper indicates that the returned secret is an identity token.
const TOKEN: &str = "<token>";

/// The error for registry credentials that cannot be used. Its message never contains the credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UnreadableCredentials(String);

/// The registry of an image, as Docker's config names it: the first part of the image's name, if it has a dot or a port
/// or is `localhost`.
pub fn registry_of(image: &str) -> &str {
    match image.split_once('/') {
        Some(("docker.io" | "index.docker.io", _)) => HUB,
        Some((first, _)) if first.contains(['.', ':']) || first == "localhost" => first,
        _ => HUB,
    }
}

/// Normalises a registry name or URL to the form that [`registry_of`] returns.
pub fn registry_named(text: &str) -> &str {
    match host_of(text) {
        "" | "docker.io" | "index.docker.io" | "registry-1.docker.io" => HUB,
        host => host,
    }
}

pub fn display_name(registry: &str) -> &str {
    if registry == HUB { "docker.io" } else { registry }
}

/// The host of a registry's URL, `r.io` of `https://r.io/v1/`, as Docker's `ConvertToHostname`.
fn host_of(name: &str) -> &str {
    let scheme = name.strip_prefix("https://").or_else(|| name.strip_prefix("http://"));
    let rest = scheme.unwrap_or(name);
    rest.split_once('/').map_or(rest, |(host, _)| host)
}

/// Whether an engine error means that a registry refused a pull because of missing or wrong credentials.
pub fn is_auth_error(error: &str) -> bool {
    let error = error.to_lowercase();
    [
        "unauthorized",
        "authentication required",
        "no basic auth credentials",
        "incorrect username or password",
        "authorization failed",
        "authorization token has expired",
        "from registry: denied",
        "denied: denied",
        "403 forbidden",
    ]
    .iter()
    .any(|words| error.contains(words))
}

impl RegistryAuth {
    /// Encodes credentials in the Engine API's `AuthConfig` form as an `X-Registry-Auth` header.
    #[must_use]
    pub fn of(credentials: &Value) -> Self {
        Self::new(base64::encode_url(credentials.to_string().as_bytes()))
    }

    /// Builds the `X-Registry-Auth` header from the credentials for all of a service's images. `image` is the image of
    /// the main container.
    #[must_use]
    pub fn of_all(image: &str, credentials: impl IntoIterator<Item = Value>) -> Option<Self> {
        let all = credentials.into_iter().map(|it| Self::of(&it));
        all.fold(None, |known, it| Some(it.among(known.as_ref(), image)))
    }

    /// Merges these credentials with a service's existing (`known`) credentials for other registries. `image` is the
    /// image of the main container.
    #[must_use]
    pub fn among(&self, known: Option<&Self>, image: &str) -> Self {
        let (Some(mut new), Some(registry)) = (self.value(), self.registry()) else {
            return self.clone();
        };
        let mut first = known.and_then(Self::value).unwrap_or_else(|| json!({}));
        let others = first.as_object_mut().and_then(|members| members.remove(OTHERS));
        let mut others = match others {
            Some(Value::Array(others)) => others,
            _ => Vec::new(),
        };
        others.retain(|it| server_of(it) != Some(registry.as_str()));
        if registry == registry_of(image) {
            std::mem::swap(&mut first, &mut new);
        } else {
            others.push(new);
        }
        if !others.is_empty()
            && let Some(members) = first.as_object_mut()
        {
            members.insert(OTHERS.to_owned(), others.into());
        }
        Self::of(&first)
    }

    /// Selects the registry credentials for one of a service's images. `own` is the image of the service's main
    /// container. A registry never receives another registry's credentials.
    #[must_use]
    pub fn for_image(&self, image: &str, own: &str) -> Option<Self> {
        let (registry, is_own) = (registry_of(image), registry_of(image) == registry_of(own));
        let Some(mut first) = self.value() else { return is_own.then(|| self.clone()) };
        let others = first.as_object_mut().and_then(|members| members.remove(OTHERS));
        let Some(Value::Array(others)) = others else {
            let is_for = is_own || server_of(&first) == Some(registry);
            return is_for.then(|| self.clone());
        };
        let is_empty = first.as_object().is_none_or(serde_json::Map::is_empty);
        let first = (is_own && !is_empty).then_some(first);
        let other = || others.into_iter().find(|it| server_of(it) == Some(registry));
        first.or_else(other).map(|found| Self::of(&found))
    }

    /// The registry that the credentials are for; `None` if the header is not understood or names none.
    #[must_use]
    pub fn registry(&self) -> Option<String> {
        self.value().as_ref().and_then(server_of).map(str::to_owned)
    }

    pub(crate) fn value(&self) -> Option<Value> {
        let text = self.expose().replace('-', "+").replace('_', "/");
        let padded = format!("{text}{}", "=".repeat((4 - text.len() % 4) % 4));
        serde_json::from_slice(&base64::decode(&padded).ok()?).ok()
    }
}

fn server_of(credentials: &Value) -> Option<&str> {
    let server = credentials.get("serveraddress")?.as_str()?;
    (!server.is_empty()).then(|| registry_named(server))
}

/// The content of Docker's `config.json`.
#[derive(Clone, Debug)]
pub struct DockerConfig(Value);

impl DockerConfig {
    pub fn parse(text: &str) -> Result<Self, UnreadableCredentials> {
        serde_json::from_str(text)
            .map(Self)
            .map_err(|error| UnreadableCredentials(error.to_string()))
    }

    /// The credential helper for a registry; `None` if the config stores the credentials itself.
    pub fn helper(&self, registry: &str) -> Option<String> {
        let own = self.0.get("credHelpers").and_then(|helpers| helpers.get(registry));
        let name = own.or_else(|| self.0.get("credsStore"))?.as_str()?;
        // The name becomes part of a program name, so it must not contain a path.
        let is_name = !name.is_empty() && !name.contains('/');
        is_name.then(|| format!("docker-credential-{name}"))
    }

    /// The credentials for a registry that are stored directly in Docker's `config.json`.
    pub fn stored(&self, registry: &str) -> Result<Option<Value>, UnreadableCredentials> {
        let Some(entry) = self.entry(registry) else { return Ok(None) };
        if let Some(token) = entry.get("identitytoken").and_then(Value::as_str) {
            return Ok(Some(json!({ "serveraddress": registry, "identitytoken": token })));
        }
        let field = |member| entry.get(member).and_then(Value::as_str);
        if let (None, Some(user), Some(password)) =
            (field("auth"), field("username"), field("password"))
        {
            return Ok(Some(
                json!({ "serveraddress": registry, "username": user, "password": password }),
            ));
        }
        let pair = field("auth").and_then(|pair| base64::decode(pair).ok());
        let pair = pair.and_then(|bytes| String::from_utf8(bytes).ok());
        let Some((user, password)) = pair.as_deref().and_then(|pair| pair.split_once(':')) else {
            return Err(UnreadableCredentials(format!(
                "the credentials of {} in Docker's config cannot be parsed",
                display_name(registry)
            )));
        };
        Ok(Some(json!({ "serveraddress": registry, "username": user, "password": password })))
    }

    /// The config's entry for a registry. The entry's key may be a URL, as older clients wrote it.
    fn entry(&self, registry: &str) -> Option<&Value> {
        let auths = self.0.get("auths")?.as_object()?;
        let by_host = || auths.iter().find(|(name, _)| host_of(name) == registry);
        auths.get(registry).or_else(|| by_host().map(|(_, entry)| entry))
    }
}

#[derive(Clone, Copy, Debug)]
pub struct CredentialHelperOutput<'a> {
    /// Whether the helper exited with status 0.
    pub is_success: bool,
    pub output: &'a [u8],
    pub stderr: &'a [u8],
}

impl CredentialHelperOutput<'_> {
    /// Parses the credentials in the output; `None` if the helper has none for the registry.
    pub fn credentials(
        &self,
        helper: &str,
        registry: &str,
    ) -> Result<Option<Value>, UnreadableCredentials> {
        let wrong = |text: String| Err(UnreadableCredentials(text));
        if !self.is_success {
            let output_text = [self.output, self.stderr].map(|text| String::from_utf8_lossy(text));
            let output_text = output_text.join(" ");
            if output_text.contains("credentials not found") {
                return Ok(None);
            }
            let registry = display_name(registry);
            return wrong(format!(
                "{helper} has no credentials of {registry}: {}",
                output_text.trim()
            ));
        }
        // The error does not quote the helper's output, since the output may contain the secret.
        let Ok(answer) = serde_json::from_slice::<Value>(self.output) else {
            return wrong(format!("the output of {helper} is not valid JSON"));
        };
        let text = |name: &str| answer.get(name).and_then(Value::as_str);
        let (Some(user), Some(secret)) = (text("Username"), text("Secret")) else {
            return wrong(format!("the output of {helper} has no Username or no Secret"));
        };
        Ok(Some(if user == TOKEN {
            json!({ "serveraddress": registry, "identitytoken": secret })
        } else {
            json!({ "serveraddress": registry, "username": user, "password": secret })
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(value: &Value) -> DockerConfig {
        DockerConfig::parse(&value.to_string()).unwrap()
    }

    #[test]
    fn credentials_are_found_by_registry() {
        for image in ["nginx", "library/nginx", "docker.io/me/app:1", "index.docker.io/me/app"] {
            assert_eq!(registry_of(image), HUB, "{image}");
        }
        assert_eq!(registry_of("registry.local:5000/a/b:1"), "registry.local:5000");
        let config = config(&json!({"auths": {"r.io": {"auth": base64::encode(b"me:pw")}}}));
        let auth = config.stored("r.io").unwrap().unwrap();
        assert_eq!(auth, json!({"password": "pw", "serveraddress": "r.io", "username": "me"}));
        assert_eq!(config.stored("other.io").unwrap(), None);
        assert_eq!(RegistryAuth::of(&auth).registry().as_deref(), Some("r.io"));
        let hub = json!({"serveraddress": HUB, "username": "~~~???"});
        assert_eq!(RegistryAuth::of(&hub).registry().as_deref(), Some(HUB));
        assert_eq!(RegistryAuth::new("e30=".to_owned()).registry(), None);
    }

    #[test]
    fn each_image_of_a_service_gets_the_credentials_of_its_registry() {
        let login =
            |registry: &str, user: &str| json!({"serveraddress": registry, "username": user});
        let user = |auth: &RegistryAuth, image: &str| {
            let found = auth.for_image(image, "a.io/app:1")?.value()?;
            assert_eq!(found.get(OTHERS), None, "{image}");
            found["username"].as_str().map(str::to_owned)
        };
        let users = |auth: &RegistryAuth| {
            ["a.io/app:1", "b.io/logs", "c.io/x", "nginx"].map(|image| user(auth, image))
        };
        let [me, you, new] = ["me", "you", "new"].map(|name| Some(name.to_owned()));
        let both = [login("b.io", "you"), login("a.io", "me")];
        let both = RegistryAuth::of_all("a.io/app:1", both).unwrap();
        assert_eq!(users(&both), [me.clone(), you.clone(), None, None]);
        // A stock Docker client sends the credentials of one registry only.
        let one = RegistryAuth::of(&login("a.io", "me"));
        assert_eq!(users(&one), [me, None, None, None]);
        assert_eq!(one.for_image("a.io/x", "a.io/app:1"), Some(one.clone()), "unchanged");
        let other = RegistryAuth::of_all("a.io/app:1", [login("b.io", "you")]).unwrap();
        assert_eq!(users(&other), [None, you.clone(), None, None]);
        // After `swarm login`, the others stay.
        let renewed = RegistryAuth::of(&login("a.io", "new")).among(Some(&both), "a.io/app:1");
        assert_eq!(users(&renewed), [new.clone(), you, None, None]);
        let renewed = RegistryAuth::of(&login("b.io", "new")).among(Some(&renewed), "a.io/app:1");
        assert_eq!(users(&renewed), [new.clone(), new, None, None]);
        assert_eq!(RegistryAuth::of_all("nginx", []), None);
    }

    #[test]
    fn users_name_registries_as_in_docker_login() {
        for (text, registry) in [
            ("", HUB),
            ("docker.io", HUB),
            ("https://r.io:5000/v2/", "r.io:5000"),
            ("r.io", "r.io"),
        ] {
            assert_eq!(registry_named(text), registry, "{text:?}");
        }
    }

    #[test]
    fn credentials_are_found_under_a_url_too() {
        let entry = |user: &str| json!({"auth": base64::encode(format!("{user}:pw").as_bytes())});
        let user = |auths: &Value| {
            let stored = config(&json!({ "auths": auths })).stored("r.io:5000").unwrap();
            stored.map(|auth| auth["username"].clone())
        };
        for name in
            ["https://r.io:5000", "https://r.io:5000/v1/", "http://r.io:5000/", "r.io:5000/v2/"]
        {
            let auths = json!({"https://other.io": entry("you"), name: entry("me")});
            assert_eq!(user(&auths), Some(json!("me")), "{name}");
        }
        let both = json!({"https://r.io:5000": entry("old"), "r.io:5000": entry("new")});
        assert_eq!(user(&both), Some(json!("new")));
        assert_eq!(user(&json!({"https://other.io:5000": entry("you")})), None);
    }

    #[test]
    fn a_registry_has_its_own_helper_or_the_common_one() {
        let own = json!({"credsStore": "pass", "credHelpers": {"r.io": "cloud", HUB: "", "x.io": "../x"}});
        let config_with = config(&own);
        assert_eq!(config_with.helper("r.io").unwrap(), "docker-credential-cloud");
        assert_eq!(config_with.helper("other.io").unwrap(), "docker-credential-pass");
        assert_eq!((config_with.helper(HUB), config_with.helper("x.io")), (None, None));
        assert_eq!(config(&json!({"auths": {}})).helper("r.io"), None);
    }

    #[test]
    fn auth_errors_are_distinguished_from_other_errors() {
        for error in [
            "Head \"https://r.io/v2/a/manifests/1\": unauthorized: authentication required",
            "no basic auth credentials",
            "error from registry: denied\ndenied",
            "unexpected status from HEAD request to https://r.io/v2/a/manifests/1: 403 Forbidden",
            "unexpected status from HEAD request: 401 Unauthorized",
        ] {
            assert!(is_auth_error(error), "{error}");
        }
        assert!(!is_auth_error("manifest for r.io/a:1 not found: manifest unknown"));
        assert!(!is_auth_error(
            "No such image: a@sha256:0401 (dial tcp: lookup r.io: no such host)"
        ));
        // Docker Hub returns this error for every name that does not exist.
        assert!(!is_auth_error(
            "pull access denied for a, repository does not exist or may require 'docker login'"
        ));
    }
}
