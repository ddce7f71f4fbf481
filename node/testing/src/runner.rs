//! The protocol between a test runner and the clusters that its tests start. Each cluster connects, receives its
//! configuration as a line of JSON, and sends a JSON report when it stops.

use crate::nodes::host::Host;
use crate::{Error, Options, Timeline};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt;
use std::io::{self, BufRead, BufReader, BufWriter};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

const REPORT_BYTES_MAX: u64 = 256 << 20;
/// How long a cluster may outlive the command.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Distributes one run's options to its clusters, and collects their timelines.
pub struct Runner(ReportListener);

impl fmt::Debug for Runner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Runner").field(&self.0.address).finish()
    }
}

impl Runner {
    /// The variable in which clusters look for [`Runner::address`].
    pub const VARIABLE: &str = "HIGHWATER_TEST_RUNNER";

    /// Listens on a free port of 127.0.0.1.
    pub fn start(options: &Options) -> Result<Self, Error> {
        ReportListener::start(options).map(Self)
    }

    /// The address on which the runner listens.
    pub const fn address(&self) -> SocketAddr {
        self.0.address
    }

    /// Returns the timelines of all clusters that shut down cleanly.
    pub fn finish(self) -> Vec<Timeline> {
        self.0.finish().0
    }
}

/// The runner's side of the protocol.
pub(crate) struct ReportListener {
    pub(crate) address: SocketAddr,
    accept_task: tokio::task::JoinHandle<()>,
    accepted: Arc<AtomicUsize>,
    reports: mpsc::Receiver<Vec<u8>>,
    _host: Host,
}

impl fmt::Debug for ReportListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Hub").field(&self.address).finish()
    }
}

impl ReportListener {
    pub(crate) fn start(setup: &impl Serialize) -> Result<Self, Error> {
        Self::start_with_line(serde_json::to_string(setup).map_err(Error::new)? + "\n")
    }

    fn start_with_line(line: String) -> Result<Self, Error> {
        let host = Host::start("hw-runner".to_owned())?;
        let listener =
            host.block_on(async { TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(Error::new) })?;
        let address = listener.local_addr().map_err(Error::new)?;
        let (sender, reports) = mpsc::channel();
        let accepted = Arc::<AtomicUsize>::default();
        let count = accepted.clone();
        let accept_task = host.spawner.spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                count.fetch_add(1, Ordering::Relaxed);
                let line = line.clone();
                let sender = sender.clone();
                tokio::spawn(async move {
                    stream.write_all(line.as_bytes()).await.ok()?;
                    let mut json = Vec::new();
                    stream.take(REPORT_BYTES_MAX).read_to_end(&mut json).await.ok()?;
                    sender.send(json).ok()
                });
            }
        });
        Ok(Self { address, accept_task, accepted, reports, _host: host })
    }

    /// Returns the clusters' reports, and the number of clusters that sent no valid report.
    pub(crate) fn finish<T: DeserializeOwned>(self) -> (Vec<T>, usize) {
        self.accept_task.abort();
        let reports = std::iter::from_fn(|| self.reports.recv_timeout(REPORT_TIMEOUT).ok());
        let read: Vec<_> = reports.filter_map(|json| serde_json::from_slice(&json).ok()).collect();
        let lost = self.accepted.load(Ordering::Relaxed) - read.len();
        (read, lost)
    }
}

/// A cluster's side of the protocol.
pub(crate) struct RunnerConnection(TcpStream);

impl RunnerConnection {
    /// Connects to the address in `variable`, and reads the run's configuration. Returns `None` if the variable is
    /// not set.
    pub(crate) fn open<T: DeserializeOwned>(variable: &str) -> Result<Option<(Self, T)>, Error> {
        let Ok(address) = std::env::var(variable) else { return Ok(None) };
        let connect = || -> io::Result<(Self, T)> {
            let stream = TcpStream::connect(&address)?;
            let mut line = String::new();
            BufReader::new(&stream).read_line(&mut line)?;
            Ok((Self(stream), serde_json::from_str(&line)?))
        };
        let failed =
            |error| Error(format!("`highwater test` does not respond at {address} ({variable}): {error}"));
        connect().map(Some).map_err(failed)
    }

    pub(crate) fn send(self, report: &impl Serialize) {
        // If the runner has exited, the report has no reader.
        let _ = serde_json::to_writer(BufWriter::new(self.0), report);
    }
}
