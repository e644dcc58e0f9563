//! The `x-` keys of stack files. Docker's client ignores them.

/// Defines a constant for each `x-` extension key of stack files, and the list of keys from which the reference page is
/// generated.
macro_rules! extension_table {
    ($($constant:ident = $key:literal in $location:literal: $description:literal,)+) => {
        $(#[doc = $description] pub const $constant: &str = $key;)+

        /// All `x-` extension keys of stack files, each with its location in the file and its description.
        #[cfg(test)]
        pub(super) const ALL: &[[&str; 3]] = &[$([$key, $location, $description]),+];
    };
}

extension_table! {
    ALLOW = "x-allow" in "top level": "Network policy: a list of allowed connections, such as `web --to db:5432`.",
    AUTOSCALE = "x-autoscale" in "service": "Autoscaling: `min`, `max`, `cpu`, `memory`, `requests`, `schedules`, `up_cooldown`, `down_cooldown` and `start_period`.",
    DENY = "x-deny" in "top level": "Network policy: a list of denied connections, such as `db --to outside`.",
    DEPENDS_ON = "x-depends-on" in "service": "The same as `depends_on` with conditions, which Docker's client rejects.",
    ENABLE_IPV6 = "x-enable-ipv6" in "network": "The same as `enable_ipv6`, which Docker's client rejects.",
    ENV = "x-env" in "secret of a service": "The environment variable that gets the secret's content.",
    GENERATE = "x-generate" in "secret": "With `true`, a deployment creates the secret with a random value if it is missing.",
    NAME = "x-name" in "top level": "The same as `name`, which Docker's client rejects.",
    POST_START = "x-post-start" in "service": "The same as `post_start`, which Docker's client rejects.",
    PRE_STOP = "x-pre-stop" in "service": "The same as `pre_stop`, which Docker's client rejects.",
    SPEC = "x-spec" in "service": "A JSON merge patch for the service's spec in the Engine API. `swarm stack export` writes it for what no other key can express.",
    SWARM_API = "x-swarm-api" in "service": "Sets the label `swarm.api`.",
}
