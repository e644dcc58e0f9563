//! The unconverted annotations of Ingress controllers, without their prefixes. Annotations that are neither converted nor
//! listed here are named as without effect.

use super::{UnconvertedField, harmless, ignored_unless};

const NO_BUFFERS: &str = "it tunes nginx's buffers, and the reverse proxy streams all bodies";
const COOKIE_NAME: &str = "only the reverse proxy reads its cookie";
const AUTOMATIC_RETRIES: &str =
    "the reverse proxy retries failed requests on other tasks by itself";

pub(crate) const NGINX: &[UnconvertedField] = &[
    ignored_unless("affinity-mode", &["balanced", "persistent"]),
    ignored_unless("auth-always-set-cookie", &["false"]),
    ignored_unless("auth-method", &["GET"]),
    harmless("auth-realm", "browsers do not show the realm"),
    ignored_unless("auth-secret-type", &["auth-file"]),
    harmless("client-body-buffer-size", NO_BUFFERS),
    ignored_unless("connection-proxy-header", &["keep-alive"]),
    ignored_unless("enable-access-log", &["true"]),
    harmless("http2-push-preload", "browsers no longer support server push"),
    ignored_unless("limit-connections", &["0"]),
    ignored_unless("limit-rate", &["0"]),
    ignored_unless("load-balance", &["round_robin", "ewma"]),
    ignored_unless("preserve-trailing-slash", &["true", "false"]),
    harmless("proxy-buffer-size", NO_BUFFERS),
    harmless("proxy-buffering", NO_BUFFERS),
    harmless("proxy-buffers-number", NO_BUFFERS),
    harmless("proxy-busy-buffers-size", NO_BUFFERS),
    ignored_unless("proxy-connect-timeout", &["5"]),
    ignored_unless("proxy-http-version", &["1.1"]),
    harmless("proxy-max-temp-file-size", NO_BUFFERS),
    ignored_unless("proxy-next-upstream", &["error timeout"]),
    harmless("proxy-next-upstream-timeout", AUTOMATIC_RETRIES),
    harmless("proxy-next-upstream-tries", AUTOMATIC_RETRIES),
    harmless("proxy-request-buffering", NO_BUFFERS),
    ignored_unless("proxy-send-timeout", &["60"]),
    harmless("service-upstream", "requests reach the same tasks with or without the virtual IP"),
    harmless("session-cookie-name", COOKIE_NAME),
    ignored_unless("session-cookie-path", &["/"]),
    ignored_unless("ssl-passthrough", &["false"]),
];

pub(crate) const TRAEFIK: &[UnconvertedField] = &[
    ignored_unless("redirect-entry-point", &["https", "websecure"]),
    ignored_unless("router.pathmatcher", &["PathPrefix"]),
    ignored_unless("router.tls", &["false"]),
    ignored_unless("service.passhostheader", &["true"]),
    harmless("service.sticky.cookie.name", COOKIE_NAME),
];
