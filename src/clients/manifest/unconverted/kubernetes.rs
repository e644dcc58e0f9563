//! The unconverted fields of Kubernetes manifests, in one section for each kind of mapping. Those of routes are in
//! [`super::routes`].

use super::{UnconvertedField, harmless, ignored, ignored_unless};

const AUTOMATIC_CERTIFICATES: &str = "the reverse proxy orders a certificate for every HTTPS route";
const ENDPOINT_DESCRIPTION: &str =
    "the field only describes an endpoint; clients connect directly to its address";
const HISTORY_LIMIT: &str = "the field only limits the history of old revisions or finished jobs";
const NO_KUBERNETES_API: &str = "there is no Kubernetes API, and workloads that are bound to an RBAC role get their own \
     warning";
const NO_VOLUME_SIZE: &str =
    "Kubernetes requires a size, but a swarm volume may use all free space of its disk";
const ONE_REVERSE_PROXY: &str = "the reverse proxy serves all routes";
const OWNS_ITS_TASKS: &str =
    "tasks belong to their service directly, so no label selector is needed";
const TERMINATION_MESSAGE: &str = "it only fills in the pod's status";
const SET_BY_API_SERVER: &str = "the field is internal metadata of the Kubernetes API server";
const SELECTS_READER: &str = "it only identifies the schema of the other fields";

pub(crate) const KUSTOMIZATION: &[UnconvertedField] = &[
    harmless("apiVersion", SELECTS_READER),
    ignored("commonAnnotations"),
    ignored("commonLabels"),
    harmless("kind", SELECTS_READER),
    ignored("kustomization.labels"),
    harmless("metadata", "this field describes the kustomization, not its objects"),
];

pub(crate) const OBJECT: &[UnconvertedField] = &[
    harmless("apiVersion", SELECTS_READER),
    harmless("kind", SELECTS_READER),
    harmless("status", SET_BY_API_SERVER),
];

pub(crate) const METADATA: &[UnconvertedField] = &[
    harmless("creationTimestamp", SET_BY_API_SERVER),
    harmless("deletionGracePeriodSeconds", SET_BY_API_SERVER),
    harmless("deletionTimestamp", SET_BY_API_SERVER),
    harmless("finalizers", SET_BY_API_SERVER),
    harmless(
        "generateName",
        "generateName applies only to objects without a name, and a name is required here",
    ),
    harmless("generation", SET_BY_API_SERVER),
    harmless("managedFields", SET_BY_API_SERVER),
    harmless("ownerReferences", SET_BY_API_SERVER),
    harmless("resourceVersion", SET_BY_API_SERVER),
    harmless("selfLink", SET_BY_API_SERVER),
    harmless("uid", SET_BY_API_SERVER),
];

pub(crate) const CONFIG_MAP: &[UnconvertedField] =
    &[harmless("immutable", "configs and secrets never change in place")];

pub(crate) const SECRET: &[UnconvertedField] = &[harmless(
    "type",
    "certificates and registry credentials are recognized by the Secret's data keys, not \
         its type",
)];

pub(crate) const PROBE: &[UnconvertedField] = &[ignored("probe.terminationGracePeriodSeconds")];

/// The fields of a probe's `httpGet` and `tcpSocket` that are valid but not converted.
pub(crate) const PROBE_ACTION: &[UnconvertedField] = &[ignored("probe.host")];

pub(crate) const LIFECYCLE_HOOK: &[UnconvertedField] = &[ignored("lifecycle.tcpSocket")];

/// The fields of `scaleTargetRef` and `fieldRef` that are valid but not converted.
pub(crate) const REFERENCE: &[UnconvertedField] =
    &[harmless("apiVersion", "the reference has the same target in every API version")];

pub(crate) const AUTOSCALER_RESOURCE: &[UnconvertedField] =
    &[ignored("containerResource.container")];

pub(crate) const AUTOSCALER_TARGET: &[UnconvertedField] =
    &[harmless("type", "`type` is redundant: the type follows from which other field is set")];

pub(crate) const AUTOSCALER_RULES: &[UnconvertedField] = &[
    ignored("behavior.policies"),
    ignored_unless("selectPolicy", &["Max"]),
    ignored_unless("tolerance", &["0.1", "100m"]),
];

/// The valid but unconverted fields of an `EndpointSlice`, and of a subset of an Endpoints object.
pub(crate) const ENDPOINT_GROUP: &[UnconvertedField] = &[
    ignored_unless("addressType", &["IPv4", "IPv6"]),
    harmless("notReadyAddresses", "Kubernetes sends them no traffic either"),
];

pub(crate) const ENDPOINT: &[UnconvertedField] = &[
    ignored("endpoints.hostname"),
    harmless("nodeName", ENDPOINT_DESCRIPTION),
    harmless("targetRef", ENDPOINT_DESCRIPTION),
    harmless("zone", ENDPOINT_DESCRIPTION),
];

pub(crate) const ENDPOINT_CONDITIONS: &[UnconvertedField] =
    &[ignored_unless("serving", &["true"]), ignored_unless("terminating", &["false"])];

pub(crate) const ENDPOINT_PORT: &[UnconvertedField] = &[
    harmless("appProtocol", ENDPOINT_DESCRIPTION),
    harmless("name", ENDPOINT_DESCRIPTION),
    harmless("protocol", ENDPOINT_DESCRIPTION),
];

/// The fields of a Deployment, StatefulSet, DaemonSet or ReplicaSet that are valid but not converted.
pub(crate) const WORKLOAD: &[UnconvertedField] = &[
    ignored_unless("ordinals", &["0"]),
    ignored_unless("paused", &["false"]),
    ignored_unless("persistentVolumeClaimRetentionPolicy", &["Retain"]),
    // This field is converted if the first container has a readiness probe.
    ignored_unless("progressDeadlineSeconds", &["600"]),
    harmless("revisionHistoryLimit", HISTORY_LIMIT),
    harmless("selector", OWNS_ITS_TASKS),
    harmless("serviceName", "each Service that selects a StatefulSet has DNS names for its pods"),
];

/// The fields in the `rollingUpdate` of a StatefulSet or DaemonSet that are valid but not converted.
pub(crate) const ROLLING_UPDATE: &[UnconvertedField] =
    &[ignored_unless("maxSurge", &["0", "0%"]), ignored_unless("partition", &["0"])];

pub(crate) const JOB: &[UnconvertedField] = &[
    ignored("backoffLimitPerIndex"),
    ignored_unless("managedBy", &["kubernetes.io/job-controller"]),
    harmless("manualSelector", OWNS_ITS_TASKS),
    ignored("maxFailedIndexes"),
    ignored("podFailurePolicy"),
    ignored_unless("podReplacementPolicy", &["Failed", "TerminatingOrFailed"]),
    ignored("scheduling"),
    harmless("selector", OWNS_ITS_TASKS),
    ignored("successPolicy"),
    ignored_unless("suspend", &["false"]),
    ignored("ttlSecondsAfterFinished"),
];

pub(crate) const CRON_JOB: &[UnconvertedField] = &[
    harmless("failedJobsHistoryLimit", HISTORY_LIMIT),
    harmless("successfulJobsHistoryLimit", HISTORY_LIMIT),
];

pub(crate) const POD: &[UnconvertedField] = &[
    harmless("automountServiceAccountToken", NO_KUBERNETES_API),
    ignored_unless("dnsPolicy", &["ClusterFirst"]),
    harmless(
        "enableServiceLinks",
        "service links are on by default, but programs find Services by DNS",
    ),
    ignored("ephemeralContainers"),
    ignored("evictionResponders"),
    ignored_unless("hostUsers", &["true"]),
    ignored("hostnameOverride"),
    ignored_unless("os", &["linux"]),
    ignored("overhead"),
    ignored("pod.resources"),
    ignored_unless("preemptionPolicy", &["PreemptLowerPriority"]),
    ignored_unless("priority", &["0"]),
    ignored("priorityClassName"),
    ignored("readinessGates"),
    ignored("resourceClaims"),
    ignored("runtimeClassName"),
    ignored_unless("schedulerName", &["default-scheduler"]),
    ignored("schedulingGates"),
    ignored("schedulingGroup"),
    ignored_unless("setHostnameAsFQDN", &["false"]),
    ignored_unless("shareProcessNamespace", &["false"]),
    ignored("subdomain"),
    harmless("tolerations", "they name the taints of a Kubernetes cluster, not those of a swarm"),
];

pub(crate) const NODE_AFFINITY: &[UnconvertedField] =
    &[ignored("nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution")];

pub(crate) const POD_AFFINITY_TERM: &[UnconvertedField] =
    &[ignored("matchLabelKeys"), ignored("mismatchLabelKeys")];

pub(crate) const WEIGHTED_POD_AFFINITY_TERM: &[UnconvertedField] = &[harmless(
    "weight",
    "Kubernetes requires a weight, but each term is either applied or reported, whatever \
         its weight",
)];

pub(crate) const TOPOLOGY_SPREAD_CONSTRAINT: &[UnconvertedField] = &[
    // The scheduler counts the tasks of a start-first update separately, which is what these hashes are for.
    ignored_unless("matchLabelKeys", &["controller-revision-hash", "pod-template-hash"]),
    ignored_unless("minDomains", &["1"]),
    ignored_unless("nodeAffinityPolicy", &["Honor"]),
    harmless("nodeTaintsPolicy", "it concerns the taints of a Kubernetes cluster"),
];

/// The valid but unconverted fields that the `securityContext` of a pod and of a container have in common.
pub(crate) const SECURITY_CONTEXT: &[UnconvertedField] = &[
    ignored_unless("appArmorProfile", &["RuntimeDefault"]),
    ignored("seLinuxOptions"),
    ignored_unless("seccompProfile", &["RuntimeDefault"]),
    harmless("windowsOptions", "Kubernetes, too, ignores it on Linux"),
];

pub(crate) const POD_SECURITY_CONTEXT: &[UnconvertedField] = &[
    harmless("fsGroupChangePolicy", "it only speeds up mounting"),
    harmless("seLinuxChangePolicy", "it only speeds up mounting"),
    ignored_unless("supplementalGroupsPolicy", &["Merge"]),
];

pub(crate) const CONTAINER_SECURITY_CONTEXT: &[UnconvertedField] =
    &[ignored_unless("procMount", &["Default"])];

pub(crate) const CONTAINER: &[UnconvertedField] = &[
    // A deployment resolves each tag to a digest, which nodes pull if they lack it.
    ignored_unless("imagePullPolicy", &["Always", "IfNotPresent"]),
    harmless("resizePolicy", "a change of resources always replaces the task"),
    // This field is converted for init containers, where `Always` marks a sidecar.
    ignored_unless("container.restartPolicy", &["Always"]),
    ignored("restartPolicyRules"),
    ignored_unless("stdinOnce", &["false"]),
    harmless("terminationMessagePath", TERMINATION_MESSAGE),
    harmless("terminationMessagePolicy", TERMINATION_MESSAGE),
    ignored("volumeDevices"),
];

pub(crate) const CONTAINER_PORT: &[UnconvertedField] = &[harmless(
    "hostIP",
    "it is converted together with hostPort, and has no effect without hostPort",
)];

pub(crate) const RESOURCES: &[UnconvertedField] = &[ignored("resources.claims")];

/// The fields of a container's resource `limits` and `requests` that are valid but not converted.
pub(crate) const RESOURCE_AMOUNTS: &[UnconvertedField] =
    &[ignored_unless("ephemeral-storage", &["0"])];

pub(crate) const VOLUME_MOUNT: &[UnconvertedField] = &[ignored("bindMountOptions")];

pub(crate) const PROJECTED_SOURCE: &[UnconvertedField] =
    &[ignored("clusterTrustBundle"), ignored("podCertificate"), ignored("serviceAccountToken")];

pub(crate) const CLAIM: &[UnconvertedField] = &[
    ignored("dataSource"),
    ignored("dataSourceRef"),
    harmless("resources", NO_VOLUME_SIZE),
    ignored("volumeAttributesClassName"),
    ignored_unless("volumeMode", &["Filesystem"]),
];

pub(crate) const PERSISTENT_VOLUME: &[UnconvertedField] = &[
    harmless("accessModes", "Kubernetes, too, uses it only to match claims"),
    harmless("capacity", NO_VOLUME_SIZE),
    ignored_unless("persistentVolumeReclaimPolicy", &["Retain"]),
    ignored_unless("volumeMode", &["Filesystem"]),
];

pub(crate) const LOCAL_VOLUME: &[UnconvertedField] =
    &[harmless("fsType", "it applies only to block devices")];

pub(crate) const CLAIM_REF: &[UnconvertedField] = &[
    harmless("apiVersion", SET_BY_API_SERVER),
    harmless("kind", SET_BY_API_SERVER),
    harmless(
        "namespace",
        "rendered Helm charts often omit the claim's namespace, so claims are matched by name \
         only",
    ),
    harmless("resourceVersion", SET_BY_API_SERVER),
    harmless("uid", SET_BY_API_SERVER),
];

pub(crate) const SERVICE: &[UnconvertedField] = &[
    harmless(
        "allocateLoadBalancerNodePorts",
        "ports are published directly on the nodes, so no NodePort is needed",
    ),
    ignored_unless("clusterIPs", &["None"]),
    ignored("externalIPs"),
    ignored_unless("externalTrafficPolicy", &["Cluster"]),
    ignored_unless("healthCheckNodePort", &["0"]),
    ignored_unless("internalTrafficPolicy", &["Cluster"]),
    ignored_unless("ipFamilies", &["IPv4"]),
    ignored_unless("ipFamilyPolicy", &["SingleStack", "PreferDualStack"]),
    ignored("loadBalancerClass"),
    ignored("loadBalancerIP"),
    ignored_unless("loadBalancerSourceRanges", &["0.0.0.0/0"]),
    ignored_unless("sessionAffinityConfig", &["10800"]),
    ignored("trafficDistribution"),
];

pub(crate) const SERVICE_PORT: &[UnconvertedField] = &[
    // This field is converted for the type NodePort.
    ignored_unless("nodePort", &["0"]),
];

/// The unconverted fields of a RoleBinding and of its subjects. RoleBindings are read only to warn about workloads that
/// probably call the Kubernetes API.
pub(crate) const ROLE_BINDING: &[UnconvertedField] = &[
    harmless("apiGroup", NO_KUBERNETES_API),
    harmless("kind", NO_KUBERNETES_API),
    harmless("roleRef", NO_KUBERNETES_API),
];

/// The kinds of Kubernetes objects that are ignored without a warning. Any other kind that is not converted gets a
/// warning that it has no effect.
pub(crate) const KINDS: &[UnconvertedField] = &[
    harmless("Certificate", AUTOMATIC_CERTIFICATES),
    harmless("ClusterIssuer", AUTOMATIC_CERTIFICATES),
    harmless("ClusterRole", NO_KUBERNETES_API),
    harmless("ClusterRoleBinding", NO_KUBERNETES_API),
    harmless("Event", SET_BY_API_SERVER),
    harmless("GatewayClass", ONE_REVERSE_PROXY),
    harmless("IngressClass", ONE_REVERSE_PROXY),
    harmless("Issuer", AUTOMATIC_CERTIFICATES),
    harmless("Namespace", "namespaces need not be created"),
    harmless("Node", SET_BY_API_SERVER),
    harmless("PodTemplate", "it creates no pods in Kubernetes either"),
    harmless("ReferenceGrant", "all objects in the files may refer to each other"),
    harmless("Role", NO_KUBERNETES_API),
    harmless("RoleBinding", NO_KUBERNETES_API),
    harmless("ServiceAccount", NO_KUBERNETES_API),
];
