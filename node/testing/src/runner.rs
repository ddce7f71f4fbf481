//! Between a program that runs tests and the clusters that those tests start. Each cluster connects, gets a line of JSON with
//! what it starts with, and sends JSON with what happened when it ends.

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

const ANSWER_BYTES_MAX: u64 = 256 << 20;
/// How long a cluster may outlive the command.
const LATE_MAX: Duration = Duration::from_secs(2);

/// Hands out one run's options, and collects the timelines.
pub struct Runner(Hub);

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
        Hub::start(options).map(Self)
    }

    /// Where it listens.
    pub const fn address(&self) -> SocketAddr {
        self.0.address
    }

    /// The timelines of all clusters that have ended in order.
    pub fn finish(self) -> Vec<Timeline> {
        self.0.finish().0
    }
}

/// The listening side.
pub(crate) struct Hub {
    pub(crate) address: SocketAddr,
    accepting: tokio::task::JoinHandle<()>,
    accepted: Arc<AtomicUsize>,
    answers: mpsc::Receiver<Vec<u8>>,
    _host: Host,
}

impl fmt::Debug for Hub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Hub").field(&self.address).finish()
    }
}

impl Hub {
    pub(crate) fn start(greeting: &impl Serialize) -> Result<Self, Error> {
        Self::start_with_line(serde_json::to_string(greeting).map_err(Error::new)? + "\n")
    }

    fn start_with_line(line: String) -> Result<Self, Error> {
        let host = Host::start("hw-runner".to_owned())?;
        let listener =
            host.wait_for(async { TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(Error::new) })?;
        let (address, (collect, answers)) = (listener.local_addr().map_err(Error::new)?, mpsc::channel());
        let accepted = Arc::<AtomicUsize>::default();
        let count = accepted.clone();
        let accepting = host.spawner.spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                count.fetch_add(1, Ordering::Relaxed);
                let (line, collect) = (line.clone(), collect.clone());
                tokio::spawn(async move {
                    stream.write_all(line.as_bytes()).await.ok()?;
                    let mut json = Vec::new();
                    stream.take(ANSWER_BYTES_MAX).read_to_end(&mut json).await.ok()?;
                    collect.send(json).ok()
                });
            }
        });
        Ok(Self { address, accepting, accepted, answers, _host: host })
    }

    /// What the clusters have sent, and how many have sent nothing that can be read.
    pub(crate) fn finish<T: DeserializeOwned>(self) -> (Vec<T>, usize) {
        self.accepting.abort();
        let answers = std::iter::from_fn(|| self.answers.recv_timeout(LATE_MAX).ok());
        let read: Vec<_> = answers.filter_map(|json| serde_json::from_slice(&json).ok()).collect();
        let lost = self.accepted.load(Ordering::Relaxed) - read.len();
        (read, lost)
    }
}

/// A cluster's side.
pub(crate) struct Line(TcpStream);

impl Line {
    /// Connects to the address in a variable, and reads the greeting. None if the variable is not set.
    pub(crate) fn open<T: DeserializeOwned>(variable: &str) -> Result<Option<(Self, T)>, Error> {
        let Ok(address) = std::env::var(variable) else { return Ok(None) };
        let ask = || -> io::Result<(Self, T)> {
            let (stream, mut line) = (TcpStream::connect(&address)?, String::new());
            BufReader::new(&stream).read_line(&mut line)?;
            Ok((Self(stream), serde_json::from_str(&line)?))
        };
        let failed =
            |error| Error(format!("`highwater test` does not answer at {address} ({variable}): {error}"));
        ask().map(Some).map_err(failed)
    }

    pub(crate) fn send(self, answer: &impl Serialize) {
        // A runner that is gone needs no answer.
        let _ = serde_json::to_writer(BufWriter::new(self.0), answer);
    }
}
