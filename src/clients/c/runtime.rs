//! The async runtime of the C library. One thread makes all requests, so that callers' threads never deal with sockets
//! and signals.

use std::cell::RefCell;
use std::ffi::{CStr, CString, c_char, c_int};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{OnceLock, mpsc};
use std::thread;

use nix::sys::signal::SigSet;
use parking_lot::Mutex;
use swarm_client::{Client, Error};
use tokio::runtime::{Builder, Handle};

use super::types::containerv_result;

static RUNTIME: OnceLock<Result<Handle, String>> = OnceLock::new();
/// The client that `containerv_connect` set, or else the default client that the first request created.
static CLIENT: Mutex<Option<Client>> = Mutex::new(None);

thread_local! {
    /// The error message of this thread's last failed call.
    static LAST_ERROR: RefCell<CString> = RefCell::default();
}

/// Starts the background thread that runs the async runtime for the C API.
fn start() -> Result<Handle, String> {
    let (sender, receiver) = mpsc::sync_channel(1);
    let run = move || {
        // Signals are left to the caller's threads. SIGPIPE from a closed connection would terminate the program.
        let masked = SigSet::all().thread_block().map_err(std::io::Error::from);
        let made = masked.and_then(|()| Builder::new_current_thread().enable_all().build());
        match made {
            Ok(runtime) => {
                sender.send(Ok(runtime.handle().clone())).ok();
                runtime.block_on(std::future::pending::<()>());
            }
            Err(error) => drop(sender.send(Err(error.to_string()))),
        }
    };
    let started = thread::Builder::new().name("containerv".to_owned()).spawn(run);
    started.map_err(|error| error.to_string())?;
    receiver.recv().unwrap_or_else(|_| Err("the runtime thread exited".to_owned()))
}

/// Returns the handle of the C API's async runtime, starting the runtime on the first call.
pub(super) fn handle() -> Result<Handle, Error> {
    let handle = RUNTIME.get_or_init(start).clone();
    handle.map_err(|error| Error::Failed(format!("cannot start the library's runtime: {error}")))
}

/// Selects the daemon address for later C API calls. Without an address, they use the same daemon as the `swarm` command.
pub(super) fn connect(address: Option<&str>) -> Result<(), Error> {
    let client = address.map_or_else(Client::from_env, Client::at)?;
    let asked = client.clone();
    run(async move { asked.check().await })?;
    *CLIENT.lock() = Some(client);
    Ok(())
}

/// Returns the daemon API client that the C API's functions share.
pub(super) fn client() -> Result<Client, Error> {
    let mut known = CLIENT.lock();
    if let Some(client) = &*known {
        return Ok(client.clone());
    }
    Ok(known.insert(Client::from_env()?).clone())
}

/// Runs a request to the daemon on the async runtime, and blocks the calling thread until it completes.
pub(super) fn run<T: Send + 'static>(
    request: impl Future<Output = Result<T, Error>> + Send + 'static,
) -> Result<T, Error> {
    let (sender, receiver) = mpsc::sync_channel(1);
    handle()?.spawn(async move { sender.send(request.await).ok() });
    receiver.recv().unwrap_or_else(|_| Err(Error::Failed(PANIC_MESSAGE.to_owned())))
}

const PANIC_MESSAGE: &str =
    "internal error in the library: please report the panic message on standard error";

/// Runs the body of an exported function: catches panics, stores the error message, and returns the result code.
pub(super) fn ffi_call(act: impl FnOnce() -> Result<(), Error>) -> c_int {
    let done = catch_unwind(AssertUnwindSafe(act));
    let Err(error) = done.unwrap_or_else(|_| Err(Error::Failed(PANIC_MESSAGE.to_owned()))) else {
        return containerv_result::CONTAINERV_OK as c_int;
    };
    let text = error.to_string().replace('\0', " ");
    LAST_ERROR.with_borrow_mut(|reason| *reason = CString::new(text).unwrap_or_default());
    let result = match error {
        Error::Refused { status: 404, .. } => containerv_result::CONTAINERV_NOT_FOUND,
        Error::Refused { .. } => containerv_result::CONTAINERV_REFUSED,
        Error::Unreachable(_) => containerv_result::CONTAINERV_UNREACHABLE,
        Error::Late(_) => containerv_result::CONTAINERV_LATE,
        Error::Invalid(_) => containerv_result::CONTAINERV_INVALID,
        _ => containerv_result::CONTAINERV_FAILED,
    };
    result as c_int
}

/// Reads a C string from the caller; `None` for NULL.
///
/// # Safety
/// `address` must be NULL or point to a NUL-terminated string that stays unchanged for `'a`.
pub(super) unsafe fn text<'a>(address: *const c_char) -> Result<Option<&'a str>, Error> {
    if address.is_null() {
        return Ok(None);
    }
    // SAFETY: guaranteed by this function's safety contract.
    let text = unsafe { CStr::from_ptr(address) };
    text.to_str().map(Some).map_err(|_| Error::Invalid(format!("{text:?} is not valid UTF-8")))
}

/// Reads a C string that must not be NULL.
///
/// # Safety
/// `address` must be NULL or point to a NUL-terminated string that stays unchanged for `'a`.
pub(super) unsafe fn required_text<'a>(
    address: *const c_char,
    name: &str,
) -> Result<&'a str, Error> {
    // SAFETY: guaranteed by this function's safety contract.
    unsafe { text(address) }?.ok_or_else(|| null_argument(name))
}

/// Returns the error for an argument that is NULL.
pub(super) fn null_argument(name: &str) -> Error {
    Error::Invalid(format!("{name} is NULL"))
}

/// Writes a result to an out-parameter.
///
/// # Safety
/// `out` must be NULL or valid for writes.
pub(super) unsafe fn write_out<T>(out: *mut T, value: T) {
    if !out.is_null() {
        // SAFETY: guaranteed by this function's safety contract.
        unsafe { out.write(value) };
    }
}

/// Selects the swarm for all later calls: "unix:///run/swarm/swarm.sock", "ssh://user@host", "tcp://host:2376", or NULL
/// for the daemon that the `swarm` command uses. That daemon is also the default without this call.
///
/// # Safety
/// `address` must be NULL or a NUL-terminated string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn containerv_connect(address: *const c_char) -> c_int {
    // SAFETY: guaranteed by this function's safety contract.
    ffi_call(|| connect(unsafe { text(address) }?))
}

/// Returns the error message of this thread's last failed call. The string is valid until this thread's next call.
#[unsafe(no_mangle)]
pub extern "C" fn containerv_last_error() -> *const c_char {
    LAST_ERROR.with_borrow(|reason| reason.as_ptr())
}
