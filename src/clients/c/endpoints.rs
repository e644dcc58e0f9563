//! The C functions for service discovery, load balancing, and the registration of external services.

use std::ffi::{c_char, c_int};

use swarm_client::{Error, ServiceEndpoint};
use swarm_domain::network::endpoint::BalanceAlgorithm;
use swarm_domain::service::instance::Registration;
use swarm_values::units;

use super::allocations::{self, FfiAllocationArena};
use super::runtime::{client, ffi_call, null_argument, required_text, run, write_out};
use super::types::{
    containerv_lb_algorithm, containerv_load_balancer, containerv_service_endpoint,
};

/// A load balancing algorithm as passed from C. A C enum can hold any integer, which would be undefined behavior for a
/// Rust enum.
type containerv_lb_algorithm_given = c_int;

pub(super) fn unix_seconds(time: &str) -> i64 {
    let time = units::parse_time(time).map(|time| time.0 / 1_000_000_000);
    i64::try_from(time.unwrap_or_default()).unwrap_or_default()
}

fn to_c_endpoints(service: &str, found: &[ServiceEndpoint]) -> *mut containerv_service_endpoint {
    let mut memory = FfiAllocationArena::default();
    let one = |it: &ServiceEndpoint| containerv_service_endpoint {
        service_name: memory.text(service),
        instance_id: memory.text(&it.instance),
        ip_address: memory.text(&it.ip.to_string()),
        port: it.port.into(),
        healthy: it.is_healthy,
        last_health_check: unix_seconds(&it.since),
    };
    let all = found.iter().map(one).collect();
    let address = memory.array(all);
    memory.register(address)
}

/// Converts the C caller's endpoint struct to a request that registers an instance of an external service.
///
/// # Safety
/// `endpoint` must be NULL or point to a valid endpoint.
unsafe fn registration(
    service: &str,
    endpoint: *const containerv_service_endpoint,
) -> Result<Registration, Error> {
    // SAFETY: guaranteed by this function's safety contract.
    let endpoint = unsafe { endpoint.as_ref() }.ok_or_else(|| null_argument("endpoint"))?;
    // SAFETY: as above.
    let ip = unsafe { required_text(endpoint.ip_address, "ip_address") }?;
    let address = format!("{ip}:{}", endpoint.port);
    Ok(Registration { name: service.to_owned(), address, ..Registration::default() })
}

/// Registers an instance of an external service, so that tasks can resolve it by the service's name. Only the endpoint's
/// `ip_address` and `port` are used.
///
/// # Safety
/// `service_name` must be a NUL-terminated string, and `endpoint` must point to a valid endpoint.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn containerv_register_service_endpoint(
    service_name: *const c_char,
    endpoint: *const containerv_service_endpoint,
) -> c_int {
    ffi_call(|| {
        // SAFETY: guaranteed by this function's safety contract.
        let instance =
            unsafe { registration(required_text(service_name, "service_name")?, endpoint) }?;
        let client = client()?;
        run(async move { client.register(&instance).await })
    })
}

/// Returns the endpoints of a service. Free the result with `containerv_free_endpoints`.
///
/// # Safety
/// `service_name` must be a NUL-terminated string; `endpoints` and `count` must be valid for writes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn containerv_discover_service_endpoints(
    service_name: *const c_char,
    endpoints: *mut *mut containerv_service_endpoint,
    count: *mut c_int,
) -> c_int {
    ffi_call(|| {
        // SAFETY: guaranteed by this function's safety contract.
        let name = unsafe { required_text(service_name, "service_name") }?.to_owned();
        if endpoints.is_null() || count.is_null() {
            return Err(null_argument("endpoints or count"));
        }
        let (client, service) = (client()?, name.clone());
        let found = run(async move { client.endpoints(&service).await })?;
        // SAFETY: guaranteed by this function's safety contract.
        unsafe {
            write_out(endpoints, to_c_endpoints(&name, &found));
            write_out(count, allocations::count(found.len()));
        }
        Ok(())
    })
}

/// Returns a service's virtual IP, which is reachable from within its networks, and its first port. Free the address with
/// `containerv_free_text`.
///
/// # Safety
/// `service_name` must be a NUL-terminated string; `ip_address` and `port` must be valid for writes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn containerv_resolve_service_address(
    service_name: *const c_char,
    ip_address: *mut *mut c_char,
    port: *mut c_int,
) -> c_int {
    ffi_call(|| {
        // SAFETY: guaranteed by this function's safety contract.
        let name = unsafe { required_text(service_name, "service_name") }?.to_owned();
        if ip_address.is_null() || port.is_null() {
            return Err(null_argument("ip_address or port"));
        }
        let client = client()?;
        let found = run(async move { client.service(&name).await })?;
        let outside = found.instances.first().and_then(|it| it.address.rsplit_once(':'));
        let outside_port = outside.and_then(|(_, port)| port.parse().ok());
        let Some(address) = found.address else {
            let words =
                "has no virtual IP: use containerv_discover_service_endpoints to find its tasks";
            return Err(Error::Failed(format!("{} {words}", found.spec.name)));
        };
        let target = found.ports.first().map(|(_, target)| *target).or(outside_port);
        let mut memory = FfiAllocationArena::default();
        let text = memory.text(&address).cast_mut();
        // SAFETY: guaranteed by this function's safety contract.
        unsafe {
            write_out(ip_address, memory.register(text));
            write_out(port, target.unwrap_or_default().into());
        }
        Ok(())
    })
}

/// Sets the algorithm that balances new connections over a service's tasks, and creates a load balancer that returns the
/// healthy endpoints in round-robin order. Free the result with `containerv_free_load_balancer`.
///
/// # Safety
/// `service_name` must be a NUL-terminated string, and `lb` must be valid for writes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn containerv_create_load_balancer(
    service_name: *const c_char,
    algorithm: containerv_lb_algorithm_given,
    lb: *mut *mut containerv_load_balancer,
) -> c_int {
    const ROUND_ROBIN: c_int = containerv_lb_algorithm::CONTAINERV_LB_ROUND_ROBIN as c_int;
    const IP_HASH: c_int = containerv_lb_algorithm::CONTAINERV_LB_IP_HASH as c_int;
    const LEAST_CONNECTIONS: c_int =
        containerv_lb_algorithm::CONTAINERV_LB_LEAST_CONNECTIONS as c_int;
    ffi_call(|| {
        // SAFETY: guaranteed by this function's safety contract.
        let service = unsafe { required_text(service_name, "service_name") }?.to_owned();
        if lb.is_null() {
            return Err(null_argument("lb"));
        }
        let rule = match algorithm {
            ROUND_ROBIN => BalanceAlgorithm::RoundRobin,
            IP_HASH => BalanceAlgorithm::SourceAddress,
            LEAST_CONNECTIONS => {
                let words = "least-connections balancing is not supported: use \
                     CONTAINERV_LB_ROUND_ROBIN or CONTAINERV_LB_IP_HASH";
                return Err(Error::Invalid(words.to_owned()));
            }
            other => {
                return Err(Error::Invalid(format!("unknown load balancing algorithm {other}")));
            }
        };
        let (client, name) = (client()?, service.clone());
        run(async move {
            let set = |spec: &mut swarm_domain::ServiceSpec| {
                rule.write(&mut spec.labels);
            };
            match client.update(&name, set).await {
                // The service is created when its first backend is added.
                Err(error) if error.is_not_found() => Ok(()),
                done => done,
            }
        })?;
        let mut memory = FfiAllocationArena::default();
        let address = memory.array(vec![containerv_load_balancer { service, rule, turn: 0 }]);
        // SAFETY: guaranteed by this function's safety contract.
        unsafe { write_out(lb, memory.register(address)) };
        Ok(())
    })
}

/// Registers an external address as a backend of the load balancer's service.
///
/// # Safety
/// `lb` must point to a valid load balancer, and `endpoint` to a valid endpoint.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn containerv_add_backend(
    lb: *mut containerv_load_balancer,
    endpoint: *const containerv_service_endpoint,
) -> c_int {
    ffi_call(|| {
        let (service, rule) =
            allocations::with(lb.cast_const(), |it| (it.service.clone(), it.rule))?;
        // SAFETY: guaranteed by this function's safety contract.
        let mut instance = unsafe { registration(&service, endpoint) }?;
        rule.write(&mut instance.labels);
        let client = client()?;
        run(async move { client.register(&instance).await })
    })
}

/// Returns the service's next healthy endpoint in round-robin order. Free the result with `containerv_free_endpoints`.
///
/// # Safety
/// `lb` must point to a valid load balancer, and `endpoint` must be valid for writes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn containerv_get_next_endpoint(
    lb: *mut containerv_load_balancer,
    endpoint: *mut *mut containerv_service_endpoint,
) -> c_int {
    ffi_call(|| {
        if endpoint.is_null() {
            return Err(null_argument("endpoint"));
        }
        let next = |it: &mut containerv_load_balancer| {
            it.turn = it.turn.wrapping_add(1);
            (it.service.clone(), it.turn - 1)
        };
        let (service, turn) = allocations::with(lb.cast_const(), next)?;
        let (client, name) = (client()?, service.clone());
        let mut found = run(async move { client.endpoints(&name).await })?;
        found.retain(|it| it.is_healthy);
        if found.is_empty() {
            return Err(Error::Failed(format!("service {service} has no healthy endpoints")));
        }
        let one = found.swap_remove(turn % found.len());
        // SAFETY: guaranteed by this function's safety contract.
        unsafe { write_out(endpoint, to_c_endpoints(&service, &[one])) };
        Ok(())
    })
}

/// Frees endpoints that this library returned.
#[unsafe(no_mangle)]
pub extern "C" fn containerv_free_endpoints(endpoints: *mut containerv_service_endpoint) {
    allocations::free(endpoints);
}

/// Frees a string that this library returned.
#[unsafe(no_mangle)]
pub extern "C" fn containerv_free_text(text: *mut c_char) {
    allocations::free(text);
}

/// Frees a load balancer. The service keeps its load balancing algorithm.
#[unsafe(no_mangle)]
pub extern "C" fn containerv_free_load_balancer(lb: *mut containerv_load_balancer) {
    allocations::free(lb);
}
