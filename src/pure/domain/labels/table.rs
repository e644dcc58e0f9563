//! The keys and descriptions of all `swarm.*` labels, by family.
//!
//! To add a label:
//!
//! 1. Add its key and description here, and use the constant everywhere.
//! 2. For a new family, the compiler shows the matches to extend in `rules`. Parse a duration with `DurationSyntax::Extended`.
//! 3. Regenerate the label reference with `UPDATE_EXPECT=1 cargo test -p swarm-domain reference_page`.

use super::LabelDefinition;

/// The prefix of all labels in this table.
pub const NAMESPACE_PREFIX: &str = "swarm.";
/// The prefix of the labels of [`LabelFamily::Backup`].
pub const BACKUP_PREFIX: &str = "swarm.backup.";
/// The prefix of the labels of [`LabelFamily::Hook`].
pub const HOOK_PREFIX: &str = "swarm.hook.";
/// The prefix of the labels of [`LabelFamily::Probe`].
pub const PROBE_PREFIX: &str = "swarm.probe.";
/// The prefix of the options of [`ROUTE`].
pub const ROUTE_PREFIX: &str = "swarm.route.";

/// Defines the [`LabelFamily`] enum from the table of labels, and a constant for each entry of the form `NAME = "key"`.
macro_rules! label_table {
    ($($family:ident $name:literal {
        $($($constant:ident =)? $key:literal: $description:literal,)+
    })+) => {
        /// A group of labels with a common prefix, to which the same rules apply.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum LabelFamily {
            $(#[doc = concat!("`", $name, "` and the labels below it.")] $family,)+
        }

        impl LabelFamily {
            /// All label families (groups of labels with a common prefix), in alphabetical order.
            pub fn all() -> impl Iterator<Item = Self> {
                [$(Self::$family),+].into_iter()
            }

            /// The common prefix of the family's keys, without a final dot.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$family => $name,)+
                }
            }

            /// The definitions of the labels in this label family (the labels with a common prefix).
            pub const fn labels(self) -> &'static [LabelDefinition] {
                match self {
                    $(Self::$family => &[
                        $(LabelDefinition { key: $key, description: $description }),+
                    ],)+
                }
            }
        }

        $($($(#[doc = $description] pub const $constant: &str = $key;)?)+)+
    };
}

label_table! {
    Acme "swarm.acme" {
        ACME = "swarm.acme": "Marks a secret that holds ACME state, such as an account or an order.",
        ACME_EMAIL = "swarm.acme.email": "The email address of an ACME account.",
        ACME_ERROR = "swarm.acme.error": "The CA's error message for a failed order.",
        ACME_FAILURES = "swarm.acme.failures": "How often an order has failed.",
        ACME_KID = "swarm.acme.kid": "The key id of an account's external account binding.",
        ACME_NAMES = "swarm.acme.names": "The domain names of an order.",
        ACME_RECORDS = "swarm.acme.records": "The DNS records that an order has created.",
        ACME_SERVER = "swarm.acme.server": "The URL of the CA's ACME directory.",
        ACME_URL = "swarm.acme.url": "The URL of an order at the CA.",
        ACME_WAY = "swarm.acme.way": "The ACME settings with which an order failed.",
    }
    Api "swarm.api" {
        API = "swarm.api": "Mounts the cluster's API at `/var/run/docker.sock` with the role `viewer`, `deployer` or `operator`; `engine` keeps a mount of the engine's socket. On the cluster: the default for services that mount that socket.",
    }
    Backup "swarm.backup" {
        BACKUP_CREDENTIALS = "swarm.backup.credentials": "The secret with the access keys of the S3 bucket.",
        "swarm.backup.dump": "The preset `postgres`, `mysql`, `mariadb`, `redis` or `valkey`, or a command whose output is the backup.",
        "swarm.backup.keep": "The retention policy, such as `daily=7,weekly=4`.",
        "swarm.backup.load": "A command in the service's container that reads the dump command's output in a restore.",
        BACKUP_PASSPHRASE_FILE = "swarm.backup.passphrase-file": "The file on the node with the passphrase that encrypts backups.",
        "swarm.backup.post": "A command that runs in the service's container after the volume is read.",
        "swarm.backup.pre": "A command that runs in the service's container before the volume is read.",
        "swarm.backup.schedule": "When the volume is backed up: a cron expression.",
        "swarm.backup.service": "The service in which the commands run, if several write to the volume.",
        "swarm.backup.timeout": "The timeout of each command, such as `2h`.",
        "swarm.backup.timezone": "The time zone of the schedule; default `UTC`.",
        BACKUP_TO = "swarm.backup.to": "The destination: a directory on the node, or `s3://BUCKET/PREFIX`. Deployers may schedule backups in their stack's backup locations.",
        "swarm.backup.verify": "`false` turns off the automatic restore tests of the volume's dumps.",
    }
    Balance "swarm.balance" {
        BALANCE = "swarm.balance": "Load balancing: `round-robin` (default), `source` for affinity by client address, or `least-connections` for TCP connections from other services.",
    }
    Builder "swarm.builder" {
        BUILDER = "swarm.builder": "`true`: this node builds the images of stacks that follow a git repository; `offline`: it does so without a network.",
        BUILDER_CACHE_MB = "swarm.builder.cache-mb": "The size to which BuildKit's cache is pruned after each build, in megabytes; default 5000.",
    }
    Certificate "swarm.certificate" {
        CERTIFICATE = "swarm.certificate": "Marks a secret as a TLS certificate chain and key (PEM) for the reverse proxy: `own`, or `acme` if the cluster renews it.",
    }
    Container "swarm.container" {
        CONTAINER = "swarm.container": "The name of a sidecar or init container within its task.",
        THROWAWAY = "swarm.container.throwaway": "Marks the throwaway server of a restore test, and names the volume.",
    }
    Data "swarm.data" {
        DATA = "swarm.data": "Volume affinity: `bind` (run only where the data is), `shared` (the same, with concurrent writers), `prefer` or `free`.",
    }
    DataGroup "swarm.data.group" {
        DATA_GROUP = "swarm.data.group": "Volumes, separated by commas, that must be on the same node as the service's own.",
    }
    DataUnmounted "swarm.data.unmounted" {
        DATA_UNMOUNTED = "swarm.data.unmounted": "Confirms that the service no longer mounts these data: `SOURCE:TARGET`, separated by commas.",
    }
    Devices "swarm.devices" {
        DEVICES = "swarm.devices": "The devices that are assigned to the task of a container.",
    }
    Disruption "swarm.disruption" {
        DISRUPTION_MAX_UNAVAILABLE = "swarm.disruption.max-unavailable": "Disruption budget: a drain waits rather than leave more replicas than this unavailable. A number, or a percentage such as `25%`.",
        DISRUPTION_MIN_AVAILABLE = "swarm.disruption.min-available": "Disruption budget: a drain waits rather than leave fewer replicas than this available. A number or a percentage.",
        DISRUPTION_UNREADY = "swarm.disruption.unready": "When a drain stops a task that is not ready: `if-budget-met` (default) or `always`.",
    }
    Dns "swarm.dns" {
        DNS_PUBLISH_NOT_READY = "swarm.dns.publish-not-ready": "The service's name or aliases, separated by commas, that resolve to the addresses of all its tasks, ready or not.",
    }
    Failover "swarm.failover" {
        FAILOVER_EVERY = "swarm.failover.every": "Keeps a standby copy of the service's volumes on another node, updated at this interval, and fails over to it when their node is lost. Needs `swarm.once`.",
        FAILOVER_MAX_AGE = "swarm.failover.max-age": "The oldest that the standby copy may be when its node is lost; default three intervals, and at least `1m`. A failover also loses what a disconnected node writes until it has stopped the service.",
    }
    Front "swarm.front" {
        FRONT = "swarm.front": "Carries the reverse proxy's settings to the nodes.",
        FRONT_OFF = "swarm.front.off": "Tells the reverse proxy that a service is scaled to zero.",
        FRONT_ORIGIN = "swarm.front.origin": "Tells the reverse proxy a service's stack, domains and claims to host names.",
        FRONT_PAUSED = "swarm.front.paused": "Tells the reverse proxy which host names of a service's stack are paused.",
    }
    Hook "swarm.hook" {
        "swarm.hook.post-start": "A command or HTTP request that runs after the container starts.",
        "swarm.hook.pre-stop": "A command or HTTP request that runs before the stop signal.",
    }
    ImageStore "swarm.image-store" {
        IMAGE_STORE = "swarm.image-store": "`true`: prefer this node to the managers for storing cluster images. `false`: store none on this node.",
    }
    NetworkRules "swarm.network.rules" {
        NETWORK_RULES = "swarm.network.rules": "The service's network policy: rules such as `allow web --to db:5432`, separated by commas. Only admins may allow traffic to an address or to a port of the hosts.",
    }
    NonRoot "swarm.non-root" {
        NON_ROOT = "swarm.non-root": "`true`: reject the task unless the container's user, or else the image's, is a numeric ID other than 0.",
    }
    Once "swarm.once" {
        ONCE = "swarm.once": "`true`: never run two containers of one replica at a time, even during a network partition.",
    }
    OneOff "swarm.one-off" {
        ONE_OFF = "swarm.one-off": "Marks the internal service of a task of `swarm run`. The value is the replica that it copies, such as `web.1`.",
        ONE_OFF_MANAGER = "swarm.one-off.manager": "The ID of the manager to which the client of `swarm run` is connected.",
    }
    Placement "swarm.placement" {
        PLACEMENT = "swarm.placement": "The scheduling strategy: `spread` (default) or `pack`. On the cluster: the default for all services.",
    }
    PlacementPrefer "swarm.placement.prefer" {
        PLACEMENT_PREFER = "swarm.placement.prefer": "Soft placement constraints, separated by commas.",
    }
    PlacementSkew "swarm.placement.skew" {
        PLACEMENT_SKEW = "swarm.placement.skew": "The maximum skew between the values of the label in `--placement-pref`.",
    }
    Ports "swarm.ports" {
        PORTS = "swarm.ports": "Maps ports of the service's virtual IP to container ports, such as `80:8080 53:5353/udp`.",
    }
    Priority "swarm.priority" {
        PRIORITY = "swarm.priority": "From -1000 to 1000, default 0. Tasks preempt those of a lower priority when no node has room.",
    }
    Probe "swarm.probe" {
        "swarm.probe.liveness": "The liveness probe: `http://:PORT/PATH`, `https://…`, `tcp://:PORT`, `grpc://:PORT` or a command. The task is stopped when it fails.",
        PROBE_READINESS = "swarm.probe.readiness": "The readiness probe. The task gets no traffic while it fails.",
        "swarm.probe.startup": "The startup probe. The other probes begin after it succeeds.",
        "swarm.probe.KIND.delay": "The time before the first attempt; default `0s`.",
        "swarm.probe.KIND.failures": "The failure threshold; default 3.",
        "swarm.probe.KIND.header.NAME": "A header of the probe's HTTP request.",
        "swarm.probe.KIND.interval": "The time between attempts; default `10s`.",
        "swarm.probe.KIND.successes": "The success threshold; default 1. Only a readiness probe may have a higher one.",
        "swarm.probe.KIND.timeout": "The timeout of an attempt; default `1s`.",
        "swarm.probe.readiness.deadline": "How long a task may be unready before its update counts it as failed; default `10m`.",
    }
    Rebalance "swarm.rebalance" {
        REBALANCE = "swarm.rebalance": "`true`: move tasks to less loaded nodes automatically.",
    }
    Relay "swarm.relay" {
        RELAY = "swarm.relay": "`true`: prefer this node as the relay for nodes behind NAT.",
    }
    Route "swarm.route" {
        ROUTE = "swarm.route": "The hosts and paths that the reverse proxy routes to the service, separated by spaces or commas.",
        "swarm.route.allow": "The client addresses and subnets that have access.",
        ROUTE_AUTH = "swarm.route.auth": "The URL of a forward authentication service.",
        "swarm.route.auth.headers": "The headers that are copied from the authentication response to the request.",
        ROUTE_CANARY = "swarm.route.canary": "Makes the service a canary that gets a share of another service's traffic, such as `api 10%`.",
        "swarm.route.header.NAME": "Sets a response header; an empty value removes it.",
        "swarm.route.limit": "The rate limit for each client on each node, such as `100/s`.",
        ROUTE_MONITOR = "swarm.route.monitor": "`false`: server errors neither fail a deployment nor raise an alarm.",
        ROUTE_PAGE = "swarm.route.page": "The config with the error page that is shown while no task is ready, or the host name is paused.",
        ROUTE_PASSWORD = "swarm.route.password": "Basic authentication: `name:hash` entries from `htpasswd -nB`, separated by commas.",
        ROUTE_PORT = "swarm.route.port": "The container port that gets the requests.",
        "swarm.route.proxy-protocol": "`1` or `2`: the version of the PROXY protocol that is sent to tasks.",
        ROUTE_RAW_PATH = "swarm.route.raw-path": "`true`: tasks receive paths as clients sent them, instead of normalized.",
        ROUTE_REDIRECT = "swarm.route.redirect": "Hosts that are redirected to the first route.",
        "swarm.route.request-header.NAME": "Sets a request header; an empty value removes it.",
        "swarm.route.scheme": "The protocol to the tasks: `http` (default), `https` or `h2c`.",
        ROUTE_SHARE = "swarm.route.share": "The other stacks that may use the service's host names, separated by spaces or commas; `service:NAME` for a service outside a stack.",
        "swarm.route.sticky": "`true`: sticky sessions by a cookie.",
        "swarm.route.strip": "`true`: remove the route's path prefix from requests.",
        ROUTE_TIMEOUT = "swarm.route.timeout": "How long a task may take to begin its response; default `5m`.",
    }
    Schedule "swarm.schedule" {
        SCHEDULE = "swarm.schedule": "Makes a job a cron job: a cron expression, or an interval such as `@every 90m`.",
        SCHEDULE_DEADLINE = "swarm.schedule.deadline": "Skips a run that could not start within this time.",
        SCHEDULE_OVERLAP = "swarm.schedule.overlap": "The concurrency policy: `skip` (default), `queue` or `allow`.",
        SCHEDULE_SUSPENDED = "swarm.schedule.suspended": "`true`: start no scheduled runs.",
        SCHEDULE_TIMEZONE = "swarm.schedule.timezone": "The time zone of the schedule; default `UTC`.",
    }
    SecretVariables "swarm.secret-variables" {
        SECRET_VARIABLES = "swarm.secret-variables": "The environment variables of a container that hold secrets.",
    }
    Shared "swarm.shared" {
        SHARED = "swarm.shared": "Lets the deployers of all stacks use the network, secret or config. On a service: its Traefik middlewares, and the service for forward authentication.",
    }
    SnapshotOf "swarm.snapshot-of" {
        SNAPSHOT_OF = "swarm.snapshot-of": "The volume of which this volume is a snapshot.",
    }
    Spread "swarm.spread" {
        SPREAD = "swarm.spread": "Hard topology spread constraints, separated by commas, such as `node.labels.zone:max-skew=1` or `node.labels.rack:max-replicas=1`.",
    }
    Ssh "swarm.ssh" {
        SSH = "swarm.ssh": "The address at which `swarm upgrade` and `swarm node add` log in to the node, such as `ssh://root@host-1`.",
    }
    Stateful "swarm.stateful" {
        STATEFUL = "swarm.stateful": "`parallel`: update and remove replicas from the highest number down. `ordered`: also add each replica only when those before it are ready, and remove one at a time.",
    }
    Stopped "swarm.stopped" {
        STOPPED = "swarm.stopped": "The number of replicas that a stopped service gets when it is started again.",
    }
    Taint "swarm.taint" {
        TAINT = "swarm.taint": "The node's taints, separated by commas. New tasks must tolerate all of them.",
    }
    Timeout "swarm.timeout" {
        TIMEOUT = "swarm.timeout": "The longest time that a task of a job may run, such as `30m`.",
    }
    Tolerate "swarm.tolerate" {
        TOLERATE = "swarm.tolerate": "The taints that the service tolerates, separated by commas.",
    }
    Traffic "swarm.traffic" {
        TRAFFIC_EJECTION_TIME = "swarm.traffic.ejection-time": "How long the circuit breaker first ejects a failing task; default `10s`.",
        TRAFFIC_HTTP = "swarm.traffic.http": "The HTTP ports of the virtual IP, separated by spaces or commas. The caller's node balances each request to them.",
        TRAFFIC_MAX_FAILURES = "swarm.traffic.max-failures": "The number of consecutive failures that eject a task; default 5, and 0 ejects none.",
        TRAFFIC_MAX_REQUESTS = "swarm.traffic.max-requests": "The limit of concurrent requests or connections from one node to one task; default 1024.",
        TRAFFIC_RETRIES = "swarm.traffic.retries": "How often an idempotent request without a response is retried; default 2.",
        TRAFFIC_SPLIT = "swarm.traffic.split": "The services of the stack that respond to the service's calls, with their weights, such as `v1=90 v2=10`.",
        TRAFFIC_TIMEOUT = "swarm.traffic.timeout": "How long a task may take to begin its response to another service; default `5m`.",
    }
    Writable "swarm.writable" {
        WRITABLE = "swarm.writable": "Makes a new volume writable for all users. The value is the id of the group that owns it, or `0`.",
    }
}
