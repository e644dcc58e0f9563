//! Converts Traefik middleware labels into the reverse proxy's middlewares.

use std::collections::BTreeMap;

use super::labels::{LabelDiagnostics, RoutingLabelGroup, is_on};
use super::rule::{is_range, pattern};
use super::{Middleware, cors, error_pages, forward_auth};

/// Builds the reverse proxy middlewares that the labels of one named Traefik middleware define. Label settings that have
/// no effect are not consumed, so that they can be reported. Fails if the middleware is invalid or unsupported. A route must
/// not be served without it, since it may restrict access.
pub(super) fn build(settings: &mut RoutingLabelGroup) -> Result<Vec<Middleware>, String> {
    let kinds = settings.0.keys().map(|key| key.split('.').next().unwrap_or_default().to_owned());
    let mut kinds: Vec<String> = kinds.collect();
    kinds.dedup();
    let [kind] = &*kinds else {
        return Err(format!(
            "a middleware must have exactly one type, not {}",
            kinds.join(" and ")
        ));
    };
    let mut own = RoutingLabelGroup(settings.take_prefixed(&format!("{kind}.")));
    settings.take(kind);
    let built = build_kind(kind, &mut own);
    settings.0.extend(own.0.into_iter().map(|(key, value)| (format!("{kind}.{key}"), value)));
    built
}

/// Reports the middleware settings that have no effect. Related settings are reported only once.
pub(super) fn report_unused(settings: &RoutingLabelGroup, notes: &mut LabelDiagnostics<'_>) {
    let mut reported = None;
    for setting in settings.0.keys() {
        let text = match setting.split('.').next() {
            Some("buffering") => "bodies are streamed: only maxrequestbodybytes is supported",
            _ => {
                notes.ignore(setting, "this setting has no effect");
                continue;
            }
        };
        if reported.replace(text) != Some(text) {
            notes.ignore(setting, text);
        }
    }
}

/// Validates a `name:hash` entry for Basic authentication.
pub(super) fn check_user(user: &str) -> Result<(), String> {
    let (name, hash) = user.split_once(':').unwrap_or((user, ""));
    let known = ["$apr1$", "$2a$", "$2b$", "$2x$", "$2y$", "$1$", "{SHA}"];
    if name.is_empty() || !known.iter().any(|kind| hash.starts_with(kind)) {
        return Err(format!(
            "a name and its hash are expected, as `htpasswd -nB {}` prints them; in stack files each $ is written $$",
            if name.is_empty() || name.contains(char::is_whitespace) { "NAME" } else { name }
        ));
    }
    Ok(())
}

fn build_kind(kind: &str, own: &mut RoutingLabelGroup) -> Result<Vec<Middleware>, String> {
    let needed = |value: Option<String>, name: &str| {
        value.filter(|text| !text.is_empty()).ok_or_else(|| format!("its {kind}.{name} is missing"))
    };
    let made = match kind {
        "basicauth" => return basic_auth(own).map(|it| vec![it]),
        "headers" => return headers(own),
        "forwardauth" => Middleware::ForwardAuth(Box::new(forward_auth::read(own)?)),
        "errors" => return Ok(error_pages::read(own).into_iter().collect()),
        "redirectscheme" => {
            let scheme = needed(own.take("scheme"), "scheme")?.to_ascii_lowercase();
            if !matches!(&*scheme, "http" | "https") {
                return Err(format!("{scheme} is not http or https"));
            }
            let usual = if scheme == "https" { 443 } else { 80 };
            let port = own.take_number::<u16>("port")?.filter(|port| *port != usual);
            Middleware::RedirectScheme { scheme, port, permanent: own.take_bool("permanent") }
        }
        "redirectregex" => Middleware::RedirectRegex {
            regex: pattern(needed(own.take("regex"), "regex")?)?,
            replacement: needed(own.take("replacement"), "replacement")?,
            permanent: own.take_bool("permanent"),
        },
        "stripprefix" => {
            own.take("forceslash");
            let prefixes = own.take_list("prefixes").into_iter();
            let prefixes =
                prefixes.map(|it| if it.starts_with('/') { it } else { format!("/{it}") });
            Middleware::StripPrefix(prefixes.collect())
        }
        "stripprefixregex" => {
            let prefixes = own.take_list("regex").join("|");
            Middleware::StripPrefixRegex(pattern(format!("^(?:{prefixes})"))?)
        }
        "addprefix" => {
            let prefix = needed(own.take("prefix"), "prefix")?;
            Middleware::AddPrefix(format!("/{}", prefix.trim_start_matches('/')))
        }
        "replacepath" => Middleware::ReplacePath(needed(own.take("path"), "path")?),
        "replacepathregex" => Middleware::ReplacePathRegex {
            regex: pattern(needed(own.take("regex"), "regex")?)?,
            replacement: own.take("replacement").unwrap_or_default(),
        },
        "compress" => {
            // Compressed responses, streams and gRPC are skipped automatically.
            own.take("excludedcontenttypes");
            Middleware::Compress
        }
        // The reverse proxy always retries and ejects failing tasks, and never guesses a content type.
        "retry" | "circuitbreaker" | "contenttype" => {
            own.0.clear();
            return Ok(Vec::new());
        }
        // Requests work without this middleware, so its settings are only reported as having no effect.
        "grpcweb" => return Ok(Vec::new()),
        _ => return limit(kind, own).map(|made| made.into_iter().collect()),
    };
    Ok(vec![made])
}

/// Builds the middlewares that limit or restrict clients.
fn limit(kind: &str, own: &mut RoutingLabelGroup) -> Result<Option<Middleware>, String> {
    match kind {
        "ratelimit" => {
            let average = own.take_number("average")?.unwrap_or(0);
            let period_ms = own.take_millis("period")?.filter(|it| *it > 0).unwrap_or(1000);
            let burst = own.take_number("burst")?.unwrap_or(1).max(1);
            let limit = Middleware::RateLimit { average, period_ms, burst };
            Ok((average > 0).then_some(limit))
        }
        "ipallowlist" | "ipwhitelist" => {
            let ranges = own.take_list("sourcerange");
            if ranges.is_empty() || !ranges.iter().all(|range| is_range(range)) {
                return Err(format!(
                    "{kind}.sourcerange must list IP addresses or ranges such as 10.0.0.0/8"
                ));
            }
            if !own.take_prefixed("ipstrategy").is_empty() {
                return Err(
                    "ipstrategy is not supported: the client's address is always used".to_owned()
                );
            }
            Ok(Some(Middleware::IpAllowList(ranges)))
        }
        "inflightreq" => {
            let amount = own.take_number("amount")?.filter(|amount| *amount > 0);
            amount
                .map(|it| Some(Middleware::InFlight(it)))
                .ok_or_else(|| "its inflightreq.amount is missing".to_owned())
        }
        "buffering" => {
            let bytes = own.take_number("maxrequestbodybytes")?;
            Ok(bytes.filter(|bytes| *bytes > 0).map(Middleware::RequestBodyLimit))
        }
        "plugin" => Err("Traefik's plugins are not supported".to_owned()),
        "digestauth" | "passtlsclientcert" => {
            Err(format!("{kind} is not supported: use basicauth, forwardauth or ipallowlist"))
        }
        _ => Err(format!("{kind} is not supported")),
    }
}

fn basic_auth(own: &mut RoutingLabelGroup) -> Result<Middleware, String> {
    if own.take("headerfield").is_some_and(|it| !it.is_empty()) {
        let text = "headerfield is not supported: clients could forge the header that tasks trust";
        return Err(text.to_owned());
    }
    if own.take("usersfile").is_some() {
        return Err("usersfile is not supported: list the users in basicauth.users".to_owned());
    }
    let users = own.take_list("users");
    users.iter().try_for_each(|user| check_user(user))?;
    if users.is_empty() {
        return Err("its basicauth.users is missing".to_owned());
    }
    let realm =
        own.take("realm").filter(|it| !it.is_empty()).unwrap_or_else(|| "traefik".to_owned());
    Ok(Middleware::BasicAuth { users, realm, remove_header: own.take_bool("removeheader") })
}

/// The settings of `headers` that map to one response header: the setting, the header's name, and its value if that is
/// fixed.
const SECURITY_HEADERS: &[(&str, &str, Option<&str>)] = &[
    ("framedeny", "x-frame-options", Some("DENY")),
    ("customframeoptionsvalue", "x-frame-options", None),
    ("contenttypenosniff", "x-content-type-options", Some("nosniff")),
    ("browserxssfilter", "x-xss-protection", Some("1; mode=block")),
    ("custombrowserxssvalue", "x-xss-protection", None),
    ("contentsecuritypolicy", "content-security-policy", None),
    ("contentsecuritypolicyreportonly", "content-security-policy-report-only", None),
    ("referrerpolicy", "referrer-policy", None),
    ("permissionspolicy", "permissions-policy", None),
    ("featurepolicy", "feature-policy", None),
    ("publickey", "public-key-pins", None),
];

fn headers(own: &mut RoutingLabelGroup) -> Result<Vec<Middleware>, String> {
    let cors = cors::read(own)?.map(Middleware::Cors);
    let mut request = own.take_prefixed("customrequestheaders.");
    let mut response = own.take_prefixed("customresponseheaders.");
    let mut secure = BTreeMap::new();
    for (setting, field, fixed) in SECURITY_HEADERS {
        let Some(given) = own.take(setting).filter(|text| !text.is_empty()) else { continue };
        match fixed {
            Some(value) if is_on(&given) => {
                response.insert((*field).to_owned(), (*value).to_owned())
            }
            Some(_) => None,
            None => response.insert((*field).to_owned(), given),
        };
    }
    let seconds = own.take("stsseconds").and_then(|text| text.trim().parse::<u64>().ok());
    let (subdomains, preload) =
        (own.take_bool("stsincludesubdomains"), own.take_bool("stspreload"));
    let is_forced = own.take_bool("forcestsheader");
    if let Some(seconds) = seconds.filter(|seconds| *seconds > 0) {
        let subdomains = if subdomains { "; includeSubDomains" } else { "" };
        let preload = if preload { "; preload" } else { "" };
        let value = format!("max-age={seconds}{subdomains}{preload}");
        let fields = if is_forced { &mut response } else { &mut secure };
        fields.insert("strict-transport-security".to_owned(), value);
    }
    // The reverse proxy detects TLS connections itself.
    own.take_prefixed("sslproxyheaders.");
    own.take("hostsproxyheaders");
    let is_redirected = own.take_bool("sslredirect");
    let permanent = !own.take_bool("ssltemporaryredirect");
    let redirect = is_redirected.then(|| Middleware::RedirectScheme {
        scheme: "https".to_owned(),
        port: None,
        permanent,
    });
    // An invalid header must not disable the other headers or the route.
    for (kind, fields) in
        [("customrequestheaders", &mut request), ("customresponseheaders", &mut response)]
    {
        fields.retain(|name, value| {
            let is_good = is_valid_header(name, value);
            if !is_good {
                own.0.insert(format!("{kind}.{name}"), value.clone());
            }
            is_good
        });
    }
    let is_any = !(request.is_empty() && response.is_empty() && secure.is_empty());
    let fields = is_any.then_some(Middleware::Headers { request, response, secure });
    Ok(redirect.into_iter().chain(cors).chain(fields).collect())
}

pub(super) fn is_valid_header(name: &str, value: &str) -> bool {
    let is_sign = |b: u8| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b);
    !name.is_empty()
        && name.bytes().all(is_sign)
        && value.bytes().all(|b| b == b'\t' || (32..127).contains(&b))
}
