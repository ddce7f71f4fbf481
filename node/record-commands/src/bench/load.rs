//! Sends the load's requests on a blocking socket, or through our client if the broker needs TLS or SASL.

use super::target::{Deadline, Target};
use bytes::Bytes;
use highwater_client::{ClientOptions, Connection, Pending};
use highwater_operations::CliError;
use highwater_protocol::{Request, decode_response, request_frame};
use std::collections::VecDeque;
use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};

const CLIENT_ID: &str = "highwater-bench";
/// The size limit of a response.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// A connection on which requests are written as they were built.
pub(super) enum Socket<R> {
    Plain {
        writer: TcpStream,
        reader: BufReader<TcpStream>,
    },
    /// Uses a runtime on the calling thread, so that no response waits for another thread.
    Secure {
        runtime: Runtime,
        connection: Connection,
        pending: VecDeque<Pending<R>>,
    },
}

/// A request, its encoded frame, and the version in which to decode the response.
pub(super) struct Prepared<R> {
    request: R,
    frame: Bytes,
    version: i16,
}

/// Builds a request.
pub(super) fn prepare<R: Request>(request: R, version: i16) -> Result<Prepared<R>, CliError> {
    let frame = request_frame(&request, version, 0, Some(CLIENT_ID));
    Ok(Prepared { request, frame: frame.map_err(CliError::new)?, version })
}

impl<R: Request> Socket<R> {
    /// Connects to the leader of the first partition.
    pub(super) fn connect(target: &Target) -> Result<Self, CliError> {
        Self::to_leader(target, 0)
    }

    pub(super) fn to_leader(target: &Target, partition: i32) -> Result<Self, CliError> {
        let leader = &target.leaders[partition as usize];
        let failed = |error| CliError::new(format!("{leader}: {error}"));
        let (host, port) = (leader.host.as_str(), leader.port);
        if target.dial.protocol() != Default::default() {
            let runtime = Builder::new_current_thread().enable_all().build().map_err(failed)?;
            let options = ClientOptions { client_id: CLIENT_ID.to_owned(), ..ClientOptions::default() };
            let connection =
                runtime.block_on(Connection::connect(&target.dial, host, port, options)).map_err(broken)?;
            return Ok(Self::Secure { runtime, connection, pending: VecDeque::new() });
        }
        let writer = TcpStream::connect((host, port)).map_err(failed)?;
        writer.set_nodelay(true).map_err(failed)?;
        writer.set_read_timeout(Some(Duration::from_secs(30))).map_err(failed)?;
        let reader = BufReader::with_capacity(256 << 10, writer.try_clone().map_err(failed)?);
        Ok(Self::Plain { writer, reader })
    }

    pub(super) fn send(&mut self, request: &Prepared<R>) -> Result<(), CliError> {
        match self {
            Self::Plain { writer, .. } => writer.write_all(&request.frame).map_err(broken),
            Self::Secure { runtime, connection, pending } => runtime.block_on(async {
                pending
                    .push_back(connection.begin_in(&request.request, request.version).await.map_err(broken)?);
                // The connection's task writes it.
                tokio::task::yield_now().await;
                Ok(())
            }),
        }
    }

    /// Waits for the next response.
    pub(super) fn receive(&mut self, request: &Prepared<R>) -> Result<R::Response, CliError> {
        let reader = match self {
            Self::Plain { reader, .. } => reader,
            Self::Secure { runtime, pending, .. } => {
                return runtime
                    .block_on(pending.pop_front().expect("a request was sent").answer())
                    .map_err(broken);
            }
        };
        let mut length = [0; 4];
        reader.read_exact(&mut length).map_err(broken)?;
        let length = usize::try_from(i32::from_be_bytes(length)).unwrap_or(usize::MAX);
        if length > RESPONSE_BYTES_MAX {
            return Err(CliError::new("the broker's answer is no frame"));
        }
        let mut frame = vec![0; length];
        reader.read_exact(&mut frame).map_err(broken)?;
        decode::<R>(&frame.into(), request.version)
    }

    /// Sends a request, and waits for its response.
    pub(super) fn call(&mut self, request: &Prepared<R>) -> Result<R::Response, CliError> {
        self.send(request)?;
        self.receive(request)
    }

    /// Keeps `in_flight` requests outstanding until `until`, or until it has sent `requests_max`. Calls `on_response`
    /// with each response and its latency.
    pub(super) fn pump(
        &mut self,
        request: &Prepared<R>,
        in_flight: usize,
        (until, mut requests_max): (Deadline<'_>, u64),
        mut on_response: impl FnMut(R::Response, Duration) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let mut sent = VecDeque::with_capacity(in_flight);
        loop {
            while sent.len() < in_flight && requests_max > 0 && until.has_time_left() {
                requests_max -= 1;
                sent.push_back(Instant::now());
                self.send(request)?;
            }
            let Some(at) = sent.pop_front() else { return Ok(()) };
            on_response(self.receive(request)?, at.elapsed())?;
        }
    }
}

fn decode<R: Request>(frame: &Bytes, version: i16) -> Result<R::Response, CliError> {
    let decoded = decode_response::<R>(frame, version);
    Ok(decoded.map_err(|error| CliError::new(format!("an answer does not parse: {error}")))?.1)
}

fn broken(error: impl std::fmt::Display) -> CliError {
    CliError::new(format!("the connection failed: {error}"))
}
