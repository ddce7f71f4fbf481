//! Between `highwater test` and the clusters that its command starts for itself. Each connects, gets a line with the run's
//! options, and sends its timeline when it ends.

use crate::nodes::host::Host;
use crate::{Error, Options, Timeline};
use std::io::{self, BufRead, BufReader, BufWriter};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::mpsc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

const TIMELINE_BYTES_MAX: u64 = 256 << 20;
/// How long a cluster may outlive the command.
const LATE_MAX: Duration = Duration::from_secs(2);

/// Hands out one run's options, and collects the timelines.
pub struct Runner {
    address: SocketAddr,
    accepting: tokio::task::JoinHandle<()>,
    timelines: mpsc::Receiver<Timeline>,
    _host: Host,
}

impl std::fmt::Debug for Runner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Runner").field(&self.address).finish()
    }
}

impl Runner {
    /// The variable in which clusters look for [`Runner::address`].
    pub const VARIABLE: &str = "HIGHWATER_TEST_RUNNER";

    /// Listens on a free port of 127.0.0.1.
    pub fn start(options: &Options) -> Result<Self, Error> {
        let line = serde_json::to_string(options).map_err(Error::new)? + "\n";
        let host = Host::start("hw-runner".to_owned())?;
        let listener =
            host.wait_for(async { TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(Error::new) })?;
        let (address, (collect, timelines)) = (listener.local_addr().map_err(Error::new)?, mpsc::channel());
        let accepting = host.spawner.spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let (line, collect) = (line.clone(), collect.clone());
                tokio::spawn(async move {
                    stream.write_all(line.as_bytes()).await.ok()?;
                    let mut json = Vec::new();
                    stream.take(TIMELINE_BYTES_MAX).read_to_end(&mut json).await.ok()?;
                    collect.send(serde_json::from_slice(&json).ok()?).ok()
                });
            }
        });
        Ok(Self { address, accepting, timelines, _host: host })
    }

    /// Where it listens.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The timelines of all clusters that have ended in order.
    pub fn finish(self) -> Vec<Timeline> {
        self.accepting.abort();
        std::iter::from_fn(|| self.timelines.recv_timeout(LATE_MAX).ok()).collect()
    }
}

/// A cluster's connection to the runner.
pub(crate) struct Line(TcpStream);

impl Line {
    /// Adds the run's options to the test's own. None if there is no runner.
    pub(crate) fn open(own: &mut Options) -> Result<Option<Self>, Error> {
        let Ok(address) = std::env::var(Runner::VARIABLE) else { return Ok(None) };
        let ask = || -> io::Result<(TcpStream, Options)> {
            let (stream, mut line) = (TcpStream::connect(&address)?, String::new());
            BufReader::new(&stream).read_line(&mut line)?;
            Ok((stream, serde_json::from_str(&line)?))
        };
        let failed = |error| {
            Error(format!("`highwater test` does not answer at {address} ({}): {error}", Runner::VARIABLE))
        };
        let (stream, mut run) = ask().map_err(failed)?;
        run.settings.append(&mut own.settings);
        (own.nodes, own.settings) = (own.nodes.max(run.nodes), run.settings);
        if run.seed.is_some() || !run.troubles.is_empty() {
            (own.seed, own.troubles) = (run.seed, run.troubles);
        }
        Ok(Some(Self(stream)))
    }

    pub(crate) fn send(self, timeline: &Timeline) {
        // A runner that is gone needs no timeline.
        let _ = serde_json::to_writer(BufWriter::new(self.0), timeline);
    }
}
