//! Monitors applications. An async task reads the stream of changes, and a dedicated thread invokes the callback, so that
//! the callback may call back into the library.

use std::collections::BTreeMap;
use std::ffi::{CString, c_void};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use swarm_api_types::map::ClusterOverviewUpdate;
use swarm_client::{Client, Error, os};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

use super::changes::{CallbackEvent, WatchedStackState};
use super::runtime::{client, handle};
use super::types::containerv_callback;

/// The capacity of the queue of events for the C callback. While it is full, the daemon's cluster state stream is not
/// read.
const EVENT_QUEUE_CAPACITY: usize = 1_024;
/// The delay before the daemon's cluster state stream is reopened after it has failed.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

static WATCHERS: Mutex<BTreeMap<String, EventCallback>> = Mutex::new(BTreeMap::new());
static MONITORS: Mutex<BTreeMap<String, EventMonitor>> = Mutex::new(BTreeMap::new());

/// The C caller's event callback, and the user data pointer that is passed to it.
#[derive(Clone, Copy)]
struct EventCallback {
    callback: containerv_callback,
    user_data: *mut c_void,
}

// SAFETY: the library only passes the pointer back to the caller's callback.
unsafe impl Send for EventCallback {}

struct EventMonitor {
    stream: AbortHandle,
    is_stopped: Arc<AtomicBool>,
    callback_thread: JoinHandle<()>,
}

fn lock<T>(all: &'static Mutex<T>) -> MutexGuard<'static, T> {
    all.lock()
}

/// Sets the C callback for a stack's events; `None` removes the callback.
pub(super) fn watch(application: String, callback: containerv_callback, user_data: *mut c_void) {
    if callback.is_some() {
        lock(&WATCHERS).insert(application, EventCallback { callback, user_data });
    } else {
        lock(&WATCHERS).remove(&application);
    }
}

/// Starts monitoring a stack for events, unless it is already monitored.
pub(super) fn start(application: String) -> Result<(), Error> {
    let (client, handle) = (client()?, handle()?);
    let mut monitors = lock(&MONITORS);
    if monitors.contains_key(&application) {
        return Ok(());
    }
    let (sender, mut receiver) = mpsc::channel::<CallbackEvent>(EVENT_QUEUE_CAPACITY);
    let is_stopped = Arc::new(AtomicBool::new(false));
    let (name, ends) = (application.clone(), Arc::clone(&is_stopped));
    let run = move || {
        while let Some(event) = receiver.blocking_recv() {
            if ends.load(Ordering::Acquire) {
                break;
            }
            let watcher = lock(&WATCHERS).get(&name).copied();
            if let Some(watcher) = watcher {
                watcher.invoke(&event);
            }
        }
    };
    let callback_thread = thread::Builder::new().name("containerv-watch".to_owned()).spawn(run);
    let callback_thread = callback_thread
        .map_err(|error| Error::Failed(format!("cannot start the event thread: {error}")))?;
    let stream = handle.spawn(follow(client, WatchedStackState::new(application.clone()), sender));
    monitors.insert(
        application,
        EventMonitor { stream: stream.abort_handle(), is_stopped, callback_thread },
    );
    Ok(())
}

/// Stops monitoring a stack. Afterwards the stack's C callback is no longer called.
pub(super) fn stop(application: &str) {
    lock(&WATCHERS).remove(application);
    let Some(monitor) = lock(&MONITORS).remove(application) else { return };
    monitor.is_stopped.store(true, Ordering::Release);
    monitor.stream.abort();
    // The callback itself may stop the monitoring, and its thread cannot join itself.
    if monitor.callback_thread.thread().id() != thread::current().id() {
        monitor.callback_thread.join().ok();
    }
}

impl EventCallback {
    fn invoke(self, (event, service, message): &CallbackEvent) {
        let text = |text: &str| CString::new(text.replace('\0', " ")).unwrap_or_default();
        let (service, message) = (text(service), text(message));
        if let Some(callback) = self.callback {
            // SAFETY: the caller registered this callback to be called with these arguments.
            unsafe { callback(*event, service.as_ptr(), message.as_ptr(), self.user_data) };
        }
    }
}

/// Reads the daemon's cluster state stream until the monitoring of the stack stops. If the stream fails, it is reopened,
/// and the changes that were missed are reported then.
async fn follow(
    client: Client,
    mut watched: WatchedStackState,
    sender: mpsc::Sender<CallbackEvent>,
) {
    loop {
        if let Ok(mut stream) = client.stream_map().await {
            while let Ok(Some(line)) = stream.next_object::<ClusterOverviewUpdate>().await {
                for event in watched.next(line) {
                    if sender.send(event).await.is_err() {
                        return;
                    }
                }
            }
        }
        os::sleep(RECONNECT_DELAY).await;
    }
}
