//! The registry of allocations that C callers own: each object with everything that it points to, keyed by its address.
//!
//! The registry distinguishes a live object from an address that was already freed or was never allocated by the library.

use std::any::Any;
use std::collections::BTreeMap;
use std::ffi::{c_char, c_int};

use parking_lot::{Mutex, MutexGuard};
use swarm_client::Error;

static ALLOCATIONS: Mutex<BTreeMap<usize, FfiAllocationArena>> = Mutex::new(BTreeMap::new());

/// The heap buffers that make up one object that is returned to a C caller. Each buffer is a vector, so that its content
/// keeps its address when the vector is moved.
#[derive(Default)]
pub(super) struct FfiAllocationArena(Vec<Box<dyn Any>>);

// SAFETY: the library only stores the buffers, whose addresses the caller holds, and drops them when the caller frees the
// object.
unsafe impl Send for FfiAllocationArena {}

fn allocations() -> MutexGuard<'static, BTreeMap<usize, FfiAllocationArena>> {
    ALLOCATIONS.lock()
}

impl FfiAllocationArena {
    /// Allocates a C string. The text is truncated at its first NUL byte.
    pub(super) fn text(&mut self, text: &str) -> *const c_char {
        let mut bytes: Vec<u8> = text.bytes().take_while(|byte| *byte != 0).collect();
        bytes.push(0);
        let start = bytes.as_ptr();
        self.0.push(Box::new(bytes));
        start.cast()
    }

    /// Allocates a NULL-terminated array of C strings, and returns it with the number of strings.
    pub(super) fn texts<T: AsRef<str>>(
        &mut self,
        texts: impl IntoIterator<Item = T>,
    ) -> (*const *const c_char, c_int) {
        let mut all: Vec<*const c_char> =
            texts.into_iter().map(|text| self.text(text.as_ref())).collect();
        let count = count(all.len());
        all.push(std::ptr::null());
        (self.array(all), count)
    }

    /// Stores the items in the arena as a C array, and returns a pointer to the first item.
    pub(super) fn array<T: 'static>(&mut self, mut items: Vec<T>) -> *mut T {
        let start = items.as_mut_ptr();
        self.0.push(Box::new(items));
        start
    }

    /// Records the arena's buffers as the allocation at `address`, which keeps them alive until the C caller frees it.
    pub(super) fn register<T>(self, address: *mut T) -> *mut T {
        allocations().insert(address.addr(), self);
        address
    }
}

/// Converts a length to a C `int`, saturating.
pub(super) fn count(length: usize) -> c_int {
    c_int::try_from(length).unwrap_or(c_int::MAX)
}

/// Frees an object that this library allocated for a C caller. NULL and unknown addresses are ignored.
pub(super) fn free<T>(address: *const T) {
    // The object is dropped after the lock has been released.
    let _memory = allocations().remove(&address.addr());
}

/// Calls `act` with the opaque object, such as a load balancer, that this library allocated for a C caller at `address`.
///
/// # Errors
/// Fails if the address is not that of such an object, or was freed.
pub(super) fn with<T: 'static, R>(
    address: *const T,
    act: impl FnOnce(&mut T) -> R,
) -> Result<R, Error> {
    let mut held = allocations();
    let parts = held.get_mut(&address.addr()).into_iter().flat_map(|memory| &mut memory.0);
    let mut objects = parts.filter_map(|part| part.downcast_mut::<Vec<T>>()?.first_mut());
    let object = objects.next();
    object.map(act).ok_or_else(|| {
        Error::Invalid(
            "invalid pointer: the object was freed, or was not created by this library".to_owned(),
        )
    })
}
