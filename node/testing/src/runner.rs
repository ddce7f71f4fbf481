//! The protocol between a test runner and the clusters that its tests start. Each cluster connects, receives its
//! configuration as a line of JSON, and sends a JSON report when it stops.

use crate::nodes::host::Host;
use crate::{Error, Options, Timeline};
use highwater_net_tcp::ACCEPT_BACKOFF;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

const REPORT_BYTES_MAX: u64 = 256 << 20;
/// How long a cluster may outlive the command.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a cluster may take for a report that it has announced.
const ANNOUNCED_REPORT_TIMEOUT: Duration = Duration::from_secs(60);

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

#[derive(Default)]
struct ClusterCounts {
    connected: AtomicUsize,
    /// The clusters that have sent a byte. Each yields one message on the channel of reports.
    announced: AtomicUsize,
}

/// The runner's side of the protocol.
pub(crate) struct ReportListener {
    pub(crate) address: SocketAddr,
    accept_task: tokio::task::JoinHandle<()>,
    counts: Arc<ClusterCounts>,
    reports: mpsc::Receiver<Vec<u8>>,
    _host: Host,
}

impl fmt::Debug for ReportListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReportListener").field(&self.address).finish()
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
        let counts = Arc::<ClusterCounts>::default();
        let shared_counts = counts.clone();
        let accept_task = host.spawner.spawn(async move {
            loop {
                let Ok((mut stream, _)) = listener.accept().await else {
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                    continue;
                };
                let counts = shared_counts.clone();
                counts.connected.fetch_add(1, Ordering::Relaxed);
                let line = line.clone();
                let sender = sender.clone();
                tokio::spawn(async move {
                    stream.write_all(line.as_bytes()).await.ok()?;
                    let mut json = vec![stream.read_u8().await.ok()?];
                    counts.announced.fetch_add(1, Ordering::Relaxed);
                    // A truncated report does not parse, and counts as lost.
                    let _ = stream.take(REPORT_BYTES_MAX).read_to_end(&mut json).await;
                    sender.send(json).ok()
                });
            }
        });
        Ok(Self { address, accept_task, counts, reports, _host: host })
    }

    /// Returns the clusters' reports, and the number of clusters that sent no valid report.
    pub(crate) fn finish<T: DeserializeOwned>(self) -> (Vec<T>, usize) {
        self.accept_task.abort();
        let reports = (0..).map_while(|received| {
            self.reports.recv_timeout(REPORT_TIMEOUT).ok().or_else(|| {
                let is_pending = self.counts.announced.load(Ordering::Relaxed) > received;
                if is_pending { self.reports.recv_timeout(ANNOUNCED_REPORT_TIMEOUT).ok() } else { None }
            })
        });
        let read: Vec<_> = reports.filter_map(|json| serde_json::from_slice(&json).ok()).collect();
        let lost = self.counts.connected.load(Ordering::Relaxed) - read.len();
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

    /// Makes the runner wait while the cluster analyses its journal. JSON parsers ignore the leading space.
    pub(crate) fn announce_report(&self) {
        let _ = (&self.0).write_all(b" ");
    }

    pub(crate) fn send(self, report: &impl Serialize) {
        // If the runner has exited, the report has no reader.
        let _ = serde_json::to_writer(BufWriter::new(self.0), report);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_runner_waits_for_an_announced_report() {
        let listener = ReportListener::start(&()).unwrap();
        let connection = RunnerConnection(TcpStream::connect(listener.address).unwrap());
        BufReader::new(&connection.0).read_line(&mut String::new()).unwrap();
        connection.announce_report();
        std::thread::spawn(move || {
            std::thread::sleep(REPORT_TIMEOUT + Duration::from_millis(200));
            connection.send(&7);
        });
        assert_eq!(listener.finish::<u8>(), (vec![7], 0));
    }
}
