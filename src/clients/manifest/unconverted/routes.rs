//! The unconverted fields of Ingress, the Gateway API and Traefik's custom resources, in one section for each kind of
//! mapping.

use super::{UnconvertedField, harmless, ignored, ignored_unless};

const GATEWAY_API_GROUP: &str = "gateway.networking.k8s.io";
const DIRECT_TO_TASKS: &str = "requests reach the same tasks with or without the virtual IP";
const COOKIE_NAME: &str = "only the reverse proxy reads its cookie";

pub(crate) const INGRESS_BACKEND: &[UnconvertedField] = &[ignored("backend.resource")];

pub(crate) const GATEWAY: &[UnconvertedField] =
    &[ignored("Gateway.addresses"), ignored("Gateway.infrastructure")];

pub(crate) const GATEWAY_LISTENER: &[UnconvertedField] =
    &[harmless("allowedRoutes", "all routes in the files belong to one stack")];

pub(crate) const GATEWAY_LISTENER_TLS: &[UnconvertedField] =
    &[ignored_unless("tls.mode", &["Terminate"]), ignored("tls.options")];

pub(crate) const CERTIFICATE_REF: &[UnconvertedField] = &[
    ignored_unless("certificateRefs.group", &["core"]),
    ignored_unless("certificateRefs.kind", &["Secret"]),
];

pub(crate) const HTTP_ROUTE: &[UnconvertedField] =
    &[harmless("useDefaultGateways", "the reverse proxy is the only gateway")];

pub(crate) const PARENT_REF: &[UnconvertedField] = &[
    ignored_unless("parentRefs.group", &[GATEWAY_API_GROUP]),
    ignored_unless("parentRefs.kind", &["Gateway"]),
];

pub(crate) const HTTP_ROUTE_RULE: &[UnconvertedField] = &[
    harmless("name", "only policy objects refer to it, and those are named as without effect"),
    ignored("retry"),
    ignored("timeouts"),
];

pub(crate) const SESSION_PERSISTENCE: &[UnconvertedField] =
    &[harmless("sessionName", COOKIE_NAME), ignored_unless("sessionPersistence.type", &["Cookie"])];

pub(crate) const BACKEND_REF: &[UnconvertedField] =
    &[ignored("backendRefs.filters"), ignored_unless("backendRefs.group", &["core"])];

pub(crate) const EXTENSION_REF: &[UnconvertedField] =
    &[ignored_unless("extensionRef.group", &["traefik.io", "traefik.containo.us"])];

pub(crate) const PATH_MODIFIER: &[UnconvertedField] =
    &[harmless("type", "`type` is redundant: the type follows from which other field is set")];

pub(crate) const TRAEFIK_ROUTE: &[UnconvertedField] = &[
    ignored_unless("routes.kind", &["Rule"]),
    ignored("observability"),
    harmless("syntax", "rules of both Traefik 2 and 3 are recognized"),
];

pub(crate) const TRAEFIK_ROUTE_TLS: &[UnconvertedField] = &[
    harmless("certResolver", "the reverse proxy orders a certificate for every HTTPS route"),
    ignored_unless("tls.store", &["default"]),
];

pub(crate) const TRAEFIK_SERVICE: &[UnconvertedField] = &[
    ignored("healthCheck"),
    harmless("nativeLB", DIRECT_TO_TASKS),
    harmless("nodePortLB", DIRECT_TO_TASKS),
    ignored_unless("passHostHeader", &["true"]),
    ignored("passiveHealthCheck"),
    harmless(
        "responseForwarding",
        "the reverse proxy forwards response data immediately, without buffering",
    ),
    ignored("serversTransport"),
    ignored_unless("services.strategy", &["RoundRobin", "wrr", "p2c"]),
];

pub(crate) const TRAEFIK_STICKY_COOKIE: &[UnconvertedField] = &[harmless("name", COOKIE_NAME)];

pub(crate) const TRAEFIK_TLS_OPTION: &[UnconvertedField] = &[
    ignored_unless("maxVersion", &["VersionTLS13"]),
    ignored_unless("minVersion", &["VersionTLS12"]),
    ignored_unless("sniStrict", &["false"]),
];
