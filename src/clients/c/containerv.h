// libcontainerv: docs/reference/libraries.md has an example.

#ifndef CONTAINERV_H
#define CONTAINERV_H

#include <stdbool.h>
#include <stdint.h>

// The type of an event that the callback of `containerv_watch` receives.
enum containerv_event {
  // A service was created.
  CONTAINERV_SERVICE_CREATED = 0,
  // A service's image has changed.
  CONTAINERV_SERVICE_CHANGED = 1,
  // A service's replica count has changed.
  CONTAINERV_SERVICE_SCALED = 2,
  // A service was removed.
  CONTAINERV_SERVICE_REMOVED = 3,
  // All tasks of a service are running.
  CONTAINERV_SERVICE_HEALTHY = 4,
  // A service has fewer running tasks than desired.
  CONTAINERV_SERVICE_UNHEALTHY = 5,
  // A rolling update of a service has started.
  CONTAINERV_UPDATE_STARTED = 6,
  // A rolling update of a service has completed.
  CONTAINERV_UPDATE_COMPLETED = 7,
  // A rolling update was paused, because new tasks failed.
  CONTAINERV_UPDATE_PAUSED = 8,
  // A service was rolled back to its previous version.
  CONTAINERV_UPDATE_ROLLED_BACK = 9,
  // A task has started running.
  CONTAINERV_TASK_STARTED = 10,
  // A task has failed.
  CONTAINERV_TASK_FAILED = 11,
};

// The result of a function: 0 for success, or a negative error code. `containerv_last_error` returns the error message.
enum containerv_result {
  // The call succeeded.
  CONTAINERV_OK = 0,
  // The daemon is unreachable.
  CONTAINERV_UNREACHABLE = -1,
  // The daemon rejected the request.
  CONTAINERV_REFUSED = -2,
  // The request timed out. It may still take effect.
  CONTAINERV_LATE = -3,
  // An argument or a file is invalid.
  CONTAINERV_INVALID = -4,
  // The request was sent, but the operation failed.
  CONTAINERV_FAILED = -5,
  // The object does not exist.
  CONTAINERV_NOT_FOUND = -6,
};

// The algorithm that balances new connections over a service's tasks.
enum containerv_lb_algorithm {
  // Round robin: each task in turn.
  CONTAINERV_LB_ROUND_ROBIN = 0,
  // Source IP hash: the same task for the same client address.
  CONTAINERV_LB_IP_HASH = 1,
  // Least connections. Not supported: functions reject this value.
  CONTAINERV_LB_LEAST_CONNECTIONS = 2,
};

// A load balancer that returns the healthy endpoints of a service in round-robin order.
struct containerv_load_balancer;

// The health check of a container.
struct containerv_healthcheck {
  // The command, which a shell in the container runs.
  const char *test_command;
  // The time between two checks; 0 selects the default, as in the fields below.
  int interval_seconds;
  // The timeout of one check.
  int timeout_seconds;
  // The number of consecutive failures that make a container unhealthy.
  int retries;
  // The time after a container's start during which failures do not count.
  int start_period_seconds;
};

// A service. `containerv_update_service` leaves fields that are NULL or 0 unchanged.
struct containerv_service {
  // The service's name in the Compose file.
  const char *name;
  // The service's image.
  const char *image;
  // The service's command, in shell syntax.
  const char *command;
  // A NULL-terminated array of environment variables, such as "MODE=production".
  const char *const *environment;
  // The published ports, such as "8080:80" or "53:53/udp".
  const char *const *ports;
  // The number of ports.
  int port_count;
  // The volume mounts, such as "data:/var/lib/data".
  const char *const *volumes;
  // The number of volumes.
  int volume_count;
  // The names of the services that this service depends on.
  const char *const *depends_on;
  // The number of dependencies.
  int dependency_count;
  // The service's health check.
  const struct containerv_healthcheck *healthcheck;
  // The restart policy: "always", "on-failure" or "no".
  const char *restart;
  // The service's replica count.
  int replicas;
  // The security profile: "default" or "no-new-privileges".
  const char *security_profile;
};

// An application: the stack of services that a Compose file describes.
struct containerv_application {
  // The application's name, which is the prefix of its services' names.
  const char *name;
  // The number of deployments that have changed the application.
  const char *version;
  // The application's services.
  const struct containerv_service *services;
  // The number of services.
  int service_count;
  // The names of the application's networks.
  const char *const *networks;
  // The number of networks.
  int network_count;
  // The names of the application's volumes.
  const char *const *volumes;
  // The number of volumes.
  int volume_count;
  // The names of the application's secrets.
  const char *const *secrets;
  // The number of secrets.
  int secret_count;
};

// An endpoint of a service: the address of a task or of an external instance.
struct containerv_service_endpoint {
  // The name of the service.
  const char *service_name;
  // The task's ID, or the address of an external instance.
  const char *instance_id;
  // The endpoint's IP address.
  const char *ip_address;
  // The endpoint's port.
  int port;
  // Whether the endpoint is healthy.
  bool healthy;
  // The time at which the endpoint entered this state, in seconds since the Unix epoch; 0 if unknown.
  int64_t last_health_check;
};

// A container of a service.
struct containerv_service_instance {
  // The ID of the container's task.
  const char *id;
  // The name of the container's service.
  const char *service_name;
  // The container's ID in the engine; NULL until it has one.
  const char *container_id;
  // The state of the container's task, such as "running".
  const char *state;
  // The health status: "healthy", "unhealthy", "starting" or "paused".
  const char *health;
  // The task's creation time, in seconds since the Unix epoch.
  int64_t created_at;
  // The time at which the container entered its state, in seconds since the Unix epoch.
  int64_t started_at;
  // The number of recent restarts.
  int restart_count;
};

// The health of a service.
struct containerv_health_status {
  // The service's name.
  const char *service_name;
  // Whether all of the service's containers are running and healthy.
  bool healthy;
  // The number of healthy containers.
  int running;
  // The desired number of containers.
  int wanted;
  // The last error of a container; empty if there is none.
  const char *message;
  // The service's containers.
  const struct containerv_service_instance *instances;
  // The number of containers.
  int instance_count;
};

// The callback that receives events. The strings are valid only during the call. It runs on a dedicated thread, and may
// call the library.
typedef void (*containerv_callback)(enum containerv_event event, const char *service_name, const char *message, void *user_data);

#ifdef __cplusplus
extern "C" {
#endif // __cplusplus

// Sets whether later deployments resolve image tags to digests in the registry, so that all nodes run the same image.
// Otherwise each node uses the image that it has. Enabled by default.
int containerv_ask_registries(bool ask);

// Creates or updates an application from its Compose file, and waits until its services are running. The application's
// name is the one in the file, else the name of the file's directory. Free the result with
// `containerv_free_application`.
//
// # Safety
// `app_config_file` must be a NUL-terminated string, and `app` must be valid for writes.
int containerv_deploy_application(const char *app_config_file, struct containerv_application **app);

// Looks up a deployed application by name. Free the result with `containerv_free_application`.
//
// # Safety
// `name` must be a NUL-terminated string, and `app` must be valid for writes.
int containerv_find_application(const char *name, struct containerv_application **app);

// Sets the replica count of a service, and waits until its tasks are running.
//
// # Safety
// `app` must point to a valid application, and `service_name` must be a NUL-terminated string.
int containerv_scale_service(struct containerv_application *app, const char *service_name, int replicas);

// Updates a service, and waits until the rolling update has finished. Fields of `new_config` that are NULL or 0 are left
// unchanged.
//
// # Safety
// `app` must point to a valid application, `service_name` must be a NUL-terminated string, and `new_config` must point
// to a valid service.
int containerv_update_service(struct containerv_application *app,
                              const char *service_name,
                              const struct containerv_service *new_config);

// Stops the containers of an application, dependent services before their dependencies. Nothing is removed; deploy the
// application again to start them.
//
// # Safety
// `app` must point to a valid application.
int containerv_stop_application(struct containerv_application *app);

// Removes an application. Its volumes are kept. The caller must still free `app`.
//
// # Safety
// `app` must point to a valid application.
int containerv_destroy_application(struct containerv_application *app);

// Frees an application's struct and stops its monitoring. The deployed application keeps running.
//
// # Safety
// `app` must be NULL or point to a valid application, and must not be used afterwards.
void containerv_free_application(struct containerv_application *app);

// Registers an instance of an external service, so that tasks can resolve it by the service's name. Only the endpoint's
// `ip_address` and `port` are used.
//
// # Safety
// `service_name` must be a NUL-terminated string, and `endpoint` must point to a valid endpoint.
int containerv_register_service_endpoint(const char *service_name, const struct containerv_service_endpoint *endpoint);

// Returns the endpoints of a service. Free the result with `containerv_free_endpoints`.
//
// # Safety
// `service_name` must be a NUL-terminated string; `endpoints` and `count` must be valid for writes.
int containerv_discover_service_endpoints(const char *service_name, struct containerv_service_endpoint **endpoints, int *count);

// Returns a service's virtual IP, which is reachable from within its networks, and its first port. Free the address with
// `containerv_free_text`.
//
// # Safety
// `service_name` must be a NUL-terminated string; `ip_address` and `port` must be valid for writes.
int containerv_resolve_service_address(const char *service_name, char **ip_address, int *port);

// Sets the algorithm that balances new connections over a service's tasks, and creates a load balancer that returns the
// healthy endpoints in round-robin order. Free the result with `containerv_free_load_balancer`.
//
// # Safety
// `service_name` must be a NUL-terminated string, and `lb` must be valid for writes.
int containerv_create_load_balancer(const char *service_name,
                                    enum containerv_lb_algorithm algorithm,
                                    struct containerv_load_balancer **lb);

// Registers an external address as a backend of the load balancer's service.
//
// # Safety
// `lb` must point to a valid load balancer, and `endpoint` to a valid endpoint.
int containerv_add_backend(struct containerv_load_balancer *lb, const struct containerv_service_endpoint *endpoint);

// Returns the service's next healthy endpoint in round-robin order. Free the result with `containerv_free_endpoints`.
//
// # Safety
// `lb` must point to a valid load balancer, and `endpoint` must be valid for writes.
int containerv_get_next_endpoint(struct containerv_load_balancer *lb, struct containerv_service_endpoint **endpoint);

// Frees endpoints that this library returned.
void containerv_free_endpoints(struct containerv_service_endpoint *endpoints);

// Frees a string that this library returned.
void containerv_free_text(char *text);

// Frees a load balancer. The service keeps its load balancing algorithm.
void containerv_free_load_balancer(struct containerv_load_balancer *lb);

// Returns the health of a service. Use the service's full name in the swarm, such as "shop_web". Free the result with
// `containerv_free_health_status`.
//
// # Safety
// `service_name` must be a NUL-terminated string, and `status` must be valid for writes.
int containerv_get_service_health(const char *service_name, struct containerv_health_status **status);

// Frees the result of `containerv_get_service_health`.
void containerv_free_health_status(struct containerv_health_status *status);

// Sets the callback that receives an application's events while `containerv_start_health_monitoring` is in effect; NULL
// removes it. The callback gets `user_data` with each event.
//
// # Safety
// `app` must point to a valid application, and `callback` must stay callable until the monitoring has stopped.
int containerv_watch(struct containerv_application *app, containerv_callback callback, void *user_data);

// Starts sending an application's events to the callback of `containerv_watch`: first the health of each service, then
// all changes.
//
// # Safety
// `app` must point to a valid application.
int containerv_start_health_monitoring(struct containerv_application *app);

// Stops monitoring an application. After this returns, the callback of `containerv_watch` is no longer called.
//
// # Safety
// `app` must point to a valid application.
int containerv_stop_health_monitoring(struct containerv_application *app);

// Selects the swarm for all later calls: "unix:///run/swarm/swarm.sock", "ssh://user@host", "tcp://host:2376", or NULL
// for the daemon that the `swarm` command uses. That daemon is also the default without this call.
//
// # Safety
// `address` must be NULL or a NUL-terminated string.
int containerv_connect(const char *address);

// Returns the error message of this thread's last failed call. The string is valid until this thread's next call.
const char *containerv_last_error(void);

#ifdef __cplusplus
}  // extern "C"
#endif  // __cplusplus

#endif  /* CONTAINERV_H */
