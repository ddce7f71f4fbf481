//! Notifications for a systemd service with `Type=notify`: sd_notify(3).
//!
//! Recovering logs after a power cut, joining a cluster and transferring leadership may exceed systemd's default
//! timeout, so the node extends the timeout until each is done.

use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// The environment variable that names systemd's socket.
const VARIABLE: &str = "NOTIFY_SOCKET";

/// How often the node extends the timeout, and by how much. The margin tolerates a few late requests.
const EXTENSION_INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT_EXTENSION: Duration = Duration::from_secs(60);

/// A handle to the service manager, if it expects notifications. Clones are cheap and share their state.
#[derive(Clone, Debug)]
pub(super) struct Systemd {
    socket: Option<Arc<(UnixDatagram, SocketAddr)>>,
    /// Whether the service is starting or stopping, and so needs timeout extensions.
    is_busy: Arc<AtomicBool>,
}

impl Systemd {
    pub(super) fn from_environment() -> Self {
        let address = std::env::var(VARIABLE).ok().and_then(|path| address(&path));
        let socket = address.and_then(|address| Some(Arc::new((UnixDatagram::unbound().ok()?, address))));
        Self { socket, is_busy: Arc::new(AtomicBool::new(true)) }
    }

    /// Reports that the service is ready.
    pub(super) fn ready(&self) {
        self.is_busy.store(false, Relaxed);
        self.notify("READY=1\nSTATUS=Serves clients");
    }

    /// Reports that a graceful shutdown has started.
    pub(super) fn stopping(&self) {
        self.is_busy.store(true, Relaxed);
        self.notify(&format!("STOPPING=1\nSTATUS=Hands over and closes its logs\n{}", extension_message()));
    }

    /// Periodically extends the timeout during startup and shutdown. Runs until the process exits.
    pub(super) async fn keep_extending_timeout(self) {
        while self.socket.is_some() {
            if self.is_busy.load(Relaxed) {
                self.notify(&extension_message());
            }
            tokio::time::sleep(EXTENSION_INTERVAL).await;
        }
    }

    fn notify(&self, state: &str) {
        let Some((socket, address)) = self.socket.as_deref() else { return };
        if let Err(error) = socket.send_to_addr(state.as_bytes(), address) {
            tracing::warn!(%error, "systemd cannot be notified; is NOTIFY_SOCKET right?");
        }
    }
}

fn extension_message() -> String {
    format!("EXTEND_TIMEOUT_USEC={}", TIMEOUT_EXTENSION.as_micros())
}

fn address(path: &str) -> Option<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = path.strip_prefix('@') {
        use std::os::linux::net::SocketAddrExt;
        return SocketAddr::from_abstract_name(name).ok();
    }
    SocketAddr::from_pathname(path).ok()
}
