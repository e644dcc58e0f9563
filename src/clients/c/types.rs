//! The structs and enums of the header.
//!
//! Structs never get new fields, since programs are compiled with their size. New features get new functions.

use std::ffi::{c_char, c_int, c_void};

use swarm_domain::network::endpoint::BalanceAlgorithm;

/// The result of a function: 0 for success, or a negative error code. `containerv_last_error` returns the error message.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum containerv_result {
    /// The call succeeded.
    CONTAINERV_OK = 0,
    /// The daemon is unreachable.
    CONTAINERV_UNREACHABLE = -1,
    /// The daemon rejected the request.
    CONTAINERV_REFUSED = -2,
    /// The request timed out. It may still take effect.
    CONTAINERV_LATE = -3,
    /// An argument or a file is invalid.
    CONTAINERV_INVALID = -4,
    /// The request was sent, but the operation failed.
    CONTAINERV_FAILED = -5,
    /// The object does not exist.
    CONTAINERV_NOT_FOUND = -6,
}

/// The algorithm that balances new connections over a service's tasks.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum containerv_lb_algorithm {
    /// Round robin: each task in turn.
    CONTAINERV_LB_ROUND_ROBIN = 0,
    /// Source IP hash: the same task for the same client address.
    CONTAINERV_LB_IP_HASH = 1,
    /// Least connections. Not supported: functions reject this value.
    CONTAINERV_LB_LEAST_CONNECTIONS = 2,
}

/// The type of an event that the callback of `containerv_watch` receives.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum containerv_event {
    /// A service was created.
    CONTAINERV_SERVICE_CREATED = 0,
    /// A service's image has changed.
    CONTAINERV_SERVICE_CHANGED = 1,
    /// A service's replica count has changed.
    CONTAINERV_SERVICE_SCALED = 2,
    /// A service was removed.
    CONTAINERV_SERVICE_REMOVED = 3,
    /// All tasks of a service are running.
    CONTAINERV_SERVICE_HEALTHY = 4,
    /// A service has fewer running tasks than desired.
    CONTAINERV_SERVICE_UNHEALTHY = 5,
    /// A rolling update of a service has started.
    CONTAINERV_UPDATE_STARTED = 6,
    /// A rolling update of a service has completed.
    CONTAINERV_UPDATE_COMPLETED = 7,
    /// A rolling update was paused, because new tasks failed.
    CONTAINERV_UPDATE_PAUSED = 8,
    /// A service was rolled back to its previous version.
    CONTAINERV_UPDATE_ROLLED_BACK = 9,
    /// A task has started running.
    CONTAINERV_TASK_STARTED = 10,
    /// A task has failed.
    CONTAINERV_TASK_FAILED = 11,
}

/// The callback that receives events. The strings are valid only during the call. It runs on a dedicated thread, and may
/// call the library.
pub type containerv_callback = Option<
    unsafe extern "C" fn(
        event: containerv_event,
        service_name: *const c_char,
        message: *const c_char,
        user_data: *mut c_void,
    ),
>;

/// The health check of a container.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct containerv_healthcheck {
    /// The command, which a shell in the container runs.
    pub test_command: *const c_char,
    /// The time between two checks; 0 selects the default, as in the fields below.
    pub interval_seconds: c_int,
    /// The timeout of one check.
    pub timeout_seconds: c_int,
    /// The number of consecutive failures that make a container unhealthy.
    pub retries: c_int,
    /// The time after a container's start during which failures do not count.
    pub start_period_seconds: c_int,
}

/// A service. `containerv_update_service` leaves fields that are NULL or 0 unchanged.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct containerv_service {
    /// The service's name in the Compose file.
    pub name: *const c_char,
    /// The service's image.
    pub image: *const c_char,
    /// The service's command, in shell syntax.
    pub command: *const c_char,
    /// A NULL-terminated array of environment variables, such as "MODE=production".
    pub environment: *const *const c_char,
    /// The published ports, such as "8080:80" or "53:53/udp".
    pub ports: *const *const c_char,
    /// The number of ports.
    pub port_count: c_int,
    /// The volume mounts, such as "data:/var/lib/data".
    pub volumes: *const *const c_char,
    /// The number of volumes.
    pub volume_count: c_int,
    /// The names of the services that this service depends on.
    pub depends_on: *const *const c_char,
    /// The number of dependencies.
    pub dependency_count: c_int,
    /// The service's health check.
    pub healthcheck: *const containerv_healthcheck,
    /// The restart policy: "always", "on-failure" or "no".
    pub restart: *const c_char,
    /// The service's replica count.
    pub replicas: c_int,
    /// The security profile: "default" or "no-new-privileges".
    pub security_profile: *const c_char,
}

/// An application: the stack of services that a Compose file describes.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct containerv_application {
    /// The application's name, which is the prefix of its services' names.
    pub name: *const c_char,
    /// The number of deployments that have changed the application.
    pub version: *const c_char,
    /// The application's services.
    pub services: *const containerv_service,
    /// The number of services.
    pub service_count: c_int,
    /// The names of the application's networks.
    pub networks: *const *const c_char,
    /// The number of networks.
    pub network_count: c_int,
    /// The names of the application's volumes.
    pub volumes: *const *const c_char,
    /// The number of volumes.
    pub volume_count: c_int,
    /// The names of the application's secrets.
    pub secrets: *const *const c_char,
    /// The number of secrets.
    pub secret_count: c_int,
}

/// A container of a service.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct containerv_service_instance {
    /// The ID of the container's task.
    pub id: *const c_char,
    /// The name of the container's service.
    pub service_name: *const c_char,
    /// The container's ID in the engine; NULL until it has one.
    pub container_id: *const c_char,
    /// The state of the container's task, such as "running".
    pub state: *const c_char,
    /// The health status: "healthy", "unhealthy", "starting" or "paused".
    pub health: *const c_char,
    /// The task's creation time, in seconds since the Unix epoch.
    pub created_at: i64,
    /// The time at which the container entered its state, in seconds since the Unix epoch.
    pub started_at: i64,
    /// The number of recent restarts.
    pub restart_count: c_int,
}

/// The health of a service.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct containerv_health_status {
    /// The service's name.
    pub service_name: *const c_char,
    /// Whether all of the service's containers are running and healthy.
    pub healthy: bool,
    /// The number of healthy containers.
    pub running: c_int,
    /// The desired number of containers.
    pub wanted: c_int,
    /// The last error of a container; empty if there is none.
    pub message: *const c_char,
    /// The service's containers.
    pub instances: *const containerv_service_instance,
    /// The number of containers.
    pub instance_count: c_int,
}

/// An endpoint of a service: the address of a task or of an external instance.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct containerv_service_endpoint {
    /// The name of the service.
    pub service_name: *const c_char,
    /// The task's ID, or the address of an external instance.
    pub instance_id: *const c_char,
    /// The endpoint's IP address.
    pub ip_address: *const c_char,
    /// The endpoint's port.
    pub port: c_int,
    /// Whether the endpoint is healthy.
    pub healthy: bool,
    /// The time at which the endpoint entered this state, in seconds since the Unix epoch; 0 if unknown.
    pub last_health_check: i64,
}

/// A load balancer that returns the healthy endpoints of a service in round-robin order.
#[derive(Debug)]
pub struct containerv_load_balancer {
    pub(super) service: String,
    pub(super) rule: BalanceAlgorithm,
    pub(super) turn: usize,
}
