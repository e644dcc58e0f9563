//! The C functions that query and monitor the health of services.

use std::ffi::{c_char, c_int, c_void};

use swarm_client::ServiceHealth;

use super::allocations::{self, FfiAllocationArena, count};
use super::application::name;
use super::endpoints::unix_seconds;
use super::monitor;
use super::runtime::{client, ffi_call, null_argument, required_text, run, write_out};
use super::types::{
    containerv_application, containerv_callback, containerv_health_status,
    containerv_service_instance,
};

fn to_c_health_status(health: &ServiceHealth) -> *mut containerv_health_status {
    let mut memory = FfiAllocationArena::default();
    let mut instances = Vec::new();
    for it in &health.containers {
        instances.push(containerv_service_instance {
            id: memory.text(&it.id),
            service_name: memory.text(&health.name),
            container_id: it.container.as_ref().map_or(std::ptr::null(), |id| memory.text(id)),
            state: memory.text(&it.state),
            health: memory.text(&it.health),
            created_at: unix_seconds(&it.created),
            started_at: unix_seconds(&it.since),
            restart_count: c_int::try_from(it.restarts).unwrap_or(c_int::MAX),
        });
    }
    let last_error = health.containers.iter().map(|it| it.error.as_str()).find(|it| !it.is_empty());
    let status = containerv_health_status {
        service_name: memory.text(&health.name),
        healthy: health.is_well(),
        running: count(health.healthy()),
        wanted: c_int::try_from(health.wanted).unwrap_or(c_int::MAX),
        message: memory.text(last_error.unwrap_or_default()),
        instance_count: count(instances.len()),
        instances: memory.array(instances),
    };
    let address = memory.array(vec![status]);
    memory.register(address)
}

/// Returns the health of a service. Use the service's full name in the swarm, such as "shop_web". Free the result with
/// `containerv_free_health_status`.
///
/// # Safety
/// `service_name` must be a NUL-terminated string, and `status` must be valid for writes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn containerv_get_service_health(
    service_name: *const c_char,
    status: *mut *mut containerv_health_status,
) -> c_int {
    ffi_call(|| {
        // SAFETY: guaranteed by this function's safety contract.
        let name = unsafe { required_text(service_name, "service_name") }?.to_owned();
        if status.is_null() {
            return Err(null_argument("status"));
        }
        let client = client()?;
        let health = run(async move { client.service_health(&name).await })?;
        // SAFETY: guaranteed by this function's safety contract.
        unsafe { write_out(status, to_c_health_status(&health)) };
        Ok(())
    })
}

/// Frees the result of `containerv_get_service_health`.
#[unsafe(no_mangle)]
pub extern "C" fn containerv_free_health_status(status: *mut containerv_health_status) {
    allocations::free(status);
}

/// Sets the callback that receives an application's events while `containerv_start_health_monitoring` is in effect; NULL
/// removes it. The callback gets `user_data` with each event.
///
/// # Safety
/// `app` must point to a valid application, and `callback` must stay callable until the monitoring has stopped.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn containerv_watch(
    app: *mut containerv_application,
    callback: containerv_callback,
    user_data: *mut c_void,
) -> c_int {
    ffi_call(|| {
        // SAFETY: guaranteed by this function's safety contract.
        monitor::watch(unsafe { name(app) }?, callback, user_data);
        Ok(())
    })
}

/// Starts sending an application's events to the callback of `containerv_watch`: first the health of each service, then
/// all changes.
///
/// # Safety
/// `app` must point to a valid application.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn containerv_start_health_monitoring(
    app: *mut containerv_application,
) -> c_int {
    // SAFETY: guaranteed by this function's safety contract.
    ffi_call(|| monitor::start(unsafe { name(app) }?))
}

/// Stops monitoring an application. After this returns, the callback of `containerv_watch` is no longer called.
///
/// # Safety
/// `app` must point to a valid application.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn containerv_stop_health_monitoring(
    app: *mut containerv_application,
) -> c_int {
    ffi_call(|| {
        // SAFETY: guaranteed by this function's safety contract.
        monitor::stop(&unsafe { name(app) }?);
        Ok(())
    })
}
