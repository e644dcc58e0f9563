//! The names under which an earlier release published associated items, for programs that still use them.

use crate::access::Permission;
use crate::secret::reference::SecretOrConfigReference;
use crate::service::TaskTemplate;
use crate::{Format, ServiceSpec};

macro_rules! features_of_every_cluster {
    ($($format:literal: $($name:ident)*;)*) => {
        impl Format {
            $($(
                #[doc(hidden)]
                #[deprecated(note = "every supported cluster has this feature")]
                pub const $name: Self = Self($format);
            )*)*
        }
    };
}

features_of_every_cluster! {
    2: ROTATION POLICY;
    3: LINKS LASTING_UPDATES CERTIFICATE_RENEWALS USAGE ALERTS RETURNS;
    4: DEVICES SLOT_COMMANDS RESTARTS START_PERIOD CLAIMS ACCESS AUDIT LOCAL_IMAGES NODE_ADDRESSES LISTENING_PORTS
       TUNNELS SCHEDULES AUXILIARY_CONTAINERS NETWORK_RULES DUAL_NETWORKS NAT TASK_LABELS PLACES VISITORS LISTENS
       COMPANIONS;
    5: DATA_SETS EVICTIONS INSTANCE_IDS NODE_ALARMS IMAGE_VOLUMES CONNECTIVITY EXTENDED_DURATIONS EXTENDED_SCHEDULES
       HOST_TIME_ZONES OIDC_SCOPES ONE_OFF_TASKS STACK_LIMITS AUTHORSHIP ROUTE_CLAIMS AGENT_FORMATS SUBPATHS EXEC_GRANTS
       IMAGE_MOUNTS STACK_HISTORY ADMISSION_WEBHOOKS GIT_SOURCES DASHBOARD_ROUTE DEVICE_ASSIGNMENTS CLUSTER_VOLUMES
       VOLUME_FAILOVER SERVICE_TRAFFIC;
    6: UNMOUNTED_DATA RESTRICTED_IMAGES RAW_PATHS GIT_REPAIRS CSI_FENCING CSI_DEFAULT_TOPOLOGY FAILOVER_FENCING_TIME
       VOLUME_LINEAGE ONE_TO_ONE_NAT INGRESS_NODES;
    7: REPLACEMENT_HOLDS EXPLICIT_HEARTBEAT VOLUME_LEASES CLOCK_CORRECTIONS NODE_SOCKET OPEN_OWN_HOST UNUSABLE_NETWORKS
       DELETED_VOLUMES;
    8: SLOW_HEARTBEATS DEGRADATION_KINDS SILENT_NODE_PROBES LEASE_WATCHDOG STANDBY_WITHDRAWAL FENCING_EXEMPTIONS
       RETAINED_FAILURES SENT_POSITIONS VOLUME_ADOPTION ROLE_MOUNTS DENIED_ROLLBACKS CHECK_OUTPUT NOTIFICATIONS
       STACK_VARIABLES PAUSED_HOSTS DATABASE_PRESETS STACK_PERMISSIONS GIT_PROGRESS;
}

impl Format {
    #[doc(hidden)]
    #[deprecated(note = "use `reported`")]
    pub const fn said(number: u32) -> Self {
        Self::reported(number)
    }
}

#[expect(non_upper_case_globals, reason = "they stand for variants")]
impl Permission {
    #[doc(hidden)]
    #[deprecated(note = "use `Anonymous`")]
    pub const Ask: Self = Self::Anonymous;
    #[doc(hidden)]
    #[deprecated(note = "use `Authenticated`")]
    pub const Know: Self = Self::Authenticated;
    #[doc(hidden)]
    #[deprecated(note = "use `Read`")]
    pub const See: Self = Self::Read;
    #[doc(hidden)]
    #[deprecated(note = "use `Operate`")]
    pub const Run: Self = Self::Operate;
}

#[doc(hidden)]
impl TaskTemplate {
    #[doc(hidden)]
    #[deprecated(note = "use `spelled_like`")]
    #[must_use]
    pub fn worded_as(self, other: &Self) -> Self {
        self.spelled_like(other)
    }
}

#[doc(hidden)]
impl ServiceSpec {
    #[doc(hidden)]
    #[deprecated(note = "use `secret_and_config_references`")]
    pub fn payload_references(&self) -> impl Iterator<Item = SecretOrConfigReference> {
        self.secret_and_config_references()
    }
}

#[doc(hidden)]
impl ServiceSpec {
    #[deprecated(note = "use `has_schedule`")]
    pub fn runs_by_clock(&self, format: Format) -> bool {
        format.has(Format(4)) && self.has_schedule()
    }
}
