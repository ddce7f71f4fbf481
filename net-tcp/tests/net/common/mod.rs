//! Shared test fixtures: a server with a scripted service, on in-memory streams or real sockets, and a raw
//! Kafka protocol client.
#![allow(
    dead_code,
    unreachable_pub,
    missing_debug_implementations,
    reason = "each test file uses a part of it"
)]

use bytes::{BufMut, Bytes, BytesMut};
use highwater_net_tcp::*;
use highwater_protocol::incoming_produce::DiscardRange;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

/// The API key of ordinary test requests. The first byte of the body is a command, such as `ECHO`, that selects
/// how the mock service (`ScriptedService`) responds.
pub const SCRIPT_API: i16 = 3;
/// The highest supported version of `SCRIPT_API`. Its header is flexible from version 9.
pub const VERSION_MAX: i16 = 12;

/// The API key of Produce. In the mock service, its requests block later requests of other APIs on the
/// connection until they complete.
pub const PRODUCE_API: i16 = 0;
/// An API key whose requests block all later requests on the connection until they complete.
pub const MUTATING_API: i16 = 19;

/// Scripted service command: respond with the request body.
pub const ECHO: u8 = b'e';
/// Scripted service command: leave the request pending until the test releases it.
pub const HOLD: u8 = b'h';
/// Scripted service command: respond to the requests that `HOLD` left pending on all connections, and then to
/// this request.
pub const RELEASE: u8 = b'r';
/// Scripted service command: complete the request without sending a response.
pub const SILENT: u8 = b's';
/// Scripted service command: close the connection.
pub const CLOSE: u8 = b'c';
/// Scripted service command: respond with a body from a buffer in memory. The u32 after the command byte is the
/// body's length.
pub const BYTES: u8 = b'b';
/// Scripted service command: respond with a body that the server reads from a fake file. The u32 after the
/// command byte is the body's length. Any further byte in the request makes the file one byte too short.
pub const FILE: u8 = b'f';
/// Scripted service command: respond, and mute the connection for the milliseconds in the u32 after the command
/// byte.
pub const THROTTLE: u8 = b't';
/// Scripted service command: respond, and pause reading for the milliseconds in the u32 after the command byte.
pub const PAUSE: u8 = b'w';
/// Scripted service command: panic in the request handler.
pub const PANIC: u8 = b'p';

pub fn table() -> ApiTable {
    ApiTable::new([
        ApiRange { api_key: 0, version_min: 3, version_max: 13, advertised_min: 0, flexible_min: 9 },
        ApiRange {
            api_key: SCRIPT_API,
            version_min: 1,
            version_max: VERSION_MAX,
            advertised_min: 1,
            flexible_min: 9,
        },
        ApiRange { api_key: 18, version_min: 0, version_max: 4, advertised_min: 0, flexible_min: 3 },
        ApiRange {
            api_key: MUTATING_API,
            version_min: 2,
            version_max: 7,
            advertised_min: 2,
            flexible_min: 5,
        },
    ])
}

/// A fake file range for a response body, whose byte at each position is given by `pattern_at`.
pub struct PatternFile {
    pub len: u64,
    /// The number of bytes that reads can return. A value below `len` simulates a truncated file.
    pub readable_len: u64,
}

pub fn pattern_at(pos: u64) -> u8 {
    (pos % 251) as u8
}

impl FilePart for PatternFile {
    fn len(&self) -> u64 {
        self.len
    }

    fn read_at(&self, pos: u64, buf: &mut [u8]) -> io::Result<usize> {
        // Return short reads, as a real file may.
        let n = buf.len().min(100_000).min((self.readable_len - pos) as usize);
        for (i, byte) in buf[..n].iter_mut().enumerate() {
            *byte = pattern_at(pos + i as u64);
        }
        Ok(n)
    }
}

/// The requests and connection events that the scripted service has recorded.
#[derive(Default)]
pub struct ServiceEvents {
    pub batches: Vec<usize>,
    pub headers: Vec<RequestHeader>,
    pub held: Vec<(ReplyQueue, ReplySlot, RequestHeader, Bytes)>,
    pub connected: Vec<ConnInfo>,
    pub disconnected: Vec<(ConnId, CloseReason)>,
}

/// A service that executes the command in the first byte of each request body, and records what it receives.
#[derive(Default)]
pub struct ScriptedService {
    pub events: Mutex<ServiceEvents>,
}

pub fn response_head(header: &RequestHeader, body: &[u8]) -> Bytes {
    let mut head = BytesMut::new();
    head.put_i32(header.correlation_id);
    head.put_slice(body);
    head.freeze()
}

impl ScriptedService {
    pub fn with_events<T>(&self, access: impl FnOnce(&mut ServiceEvents) -> T) -> T {
        access(&mut self.events.lock().unwrap())
    }

    fn serve(&self, request: ServiceRequest, replies: &ReplyQueue) {
        let ServiceRequest { slot, header, body, .. } = request;
        let number = || u32::from_be_bytes(body[1..5].try_into().unwrap());
        self.with_events(|events| events.headers.push(header.clone()));
        match body.first() {
            Some(&ECHO | &PAUSE) => replies.reply(slot, Reply::new(response_head(&header, &body))),
            Some(&HOLD) => self.with_events(|events| events.held.push((replies.clone(), slot, header, body))),
            Some(&RELEASE) => {
                for (queue, slot, header, body) in self.with_events(|events| std::mem::take(&mut events.held))
                {
                    queue.reply(slot, Reply::new(response_head(&header, &body)));
                }
                replies.reply(slot, Reply::new(response_head(&header, &body)));
            }
            Some(&SILENT) => replies.reply(slot, Reply::none()),
            Some(&BYTES) => {
                let part = ReplyPart::Bytes(vec![7; number() as usize].into());
                replies.reply(slot, Reply::with_parts(response_head(&header, b""), vec![part]));
            }
            Some(&FILE) => {
                let len = u64::from(number());
                let readable_len = if body.len() > 5 { len - 1 } else { len };
                let part = ReplyPart::File(Arc::new(PatternFile { len, readable_len }));
                replies.reply(slot, Reply::with_parts(response_head(&header, b""), vec![part]));
            }
            Some(&THROTTLE) => {
                let time = Duration::from_millis(u64::from(number()));
                replies.reply(slot, Reply::new(response_head(&header, b"")).throttled(time));
            }
            Some(&PANIC) => panic!("injected panic"),
            _ => replies.reply(slot, Reply::close("malformed body")),
        }
    }
}

/// A request filter that reads the u32 after the command byte, and discards that many of the following bytes.
/// The flag is true once it has done so.
struct DiscardFilter(bool);

impl RequestFilter for DiscardFilter {
    fn next_discard(&mut self, body: &mut [u8]) -> Option<DiscardRange> {
        let number = body.get(1..5).filter(|_| !self.0)?;
        self.0 = true;
        Some(DiscardRange { position: 5, bytes: u32::from_be_bytes(number.try_into().unwrap()) as usize })
    }
}

impl Service for ScriptedService {
    type State = u32;

    fn request_filter(&self, header: &RequestHeader) -> Option<Box<dyn RequestFilter>> {
        (header.api_key == PRODUCE_API).then(|| Box::new(DiscardFilter(false)) as Box<dyn RequestFilter>)
    }

    fn api_table(&self) -> Arc<ApiTable> {
        Arc::new(table())
    }

    fn barrier(&self, api_key: i16) -> RequestBarrier {
        match api_key {
            PRODUCE_API => RequestBarrier::OtherApis,
            MUTATING_API => RequestBarrier::AllRequests,
            _ => RequestBarrier::None,
        }
    }

    fn connected(&self, conn: &ConnInfo, _replies: &ReplyQueue) -> u32 {
        self.with_events(|events| events.connected.push(conn.clone()));
        0
    }

    fn handle(&self, conn: &mut ConnCtx<u32>, batch: &mut RequestBatch<'_>, replies: &ReplyQueue) {
        let mut count = 0;
        for request in batch {
            count += 1;
            conn.state += 1;
            if let [PAUSE, number @ ..] = &*request.body {
                let millis = u32::from_be_bytes(number.try_into().unwrap());
                conn.pause = Some(Duration::from_millis(u64::from(millis)));
            }
            self.serve(request, replies);
        }
        self.with_events(|events| events.batches.push(count));
    }

    fn disconnected(&self, conn: ConnCtx<u32>, reason: &CloseReason) {
        self.with_events(|events| events.disconnected.push((conn.info.id, reason.clone())));
    }
}

/// A listener that accepts the in-memory streams that the test sends through a channel.
pub struct MemoryListener(mpsc::UnboundedReceiver<(DuplexStream, SocketAddr)>);

impl Listen for MemoryListener {
    type Stream = DuplexStream;

    async fn accept(&mut self) -> io::Result<(DuplexStream, SocketAddr)> {
        match self.0.recv().await {
            Some(accepted) => Ok(accepted),
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(([127, 0, 0, 1], 9092).into())
    }
}

/// A running server with a scripted service, to which tests connect raw clients.
pub struct ServerHarness {
    pub server: Server<ScriptedService>,
    pub service: Arc<ScriptedService>,
    connector: mpsc::UnboundedSender<(DuplexStream, SocketAddr)>,
}

impl ServerHarness {
    pub fn start(limits: ServerLimits) -> Self {
        let service = Arc::new(ScriptedService::default());
        let server = Server::new(service.clone(), limits, Instant::now());
        let (connector, incoming) = mpsc::unbounded_channel();
        let serving = server.clone();
        tokio::spawn(async move { serving.serve("PLAINTEXT", MemoryListener(incoming)).await });
        Self { server, service, connector }
    }

    /// Connects an in-memory client whose stream buffers `capacity` bytes in each direction.
    pub fn connect(&self, capacity: usize) -> RawClient<DuplexStream> {
        self.connect_from([10, 0, 0, 1], capacity)
    }

    pub fn connect_from(&self, ip: [u8; 4], capacity: usize) -> RawClient<DuplexStream> {
        let (client_end, server_end) = tokio::io::duplex(capacity);
        self.connector.send((server_end, (ip, 40_000).into())).unwrap();
        RawClient { stream: client_end, correlation_id: 0 }
    }

    /// Additionally serves TCP connections on a free loopback port, and returns its address.
    pub async fn listen(&self) -> SocketAddr {
        let listener = TcpListen::bind(([127, 0, 0, 1], 0).into(), SocketOptions::default()).await.unwrap();
        let addr = listener.local_addr().unwrap();
        let serving = self.server.clone();
        tokio::spawn(async move { serving.serve("TCP", listener).await });
        addr
    }

    /// Waits until the service's recorded events satisfy `condition`. Panics after 30 seconds.
    pub async fn wait_until(&self, condition: impl Fn(&ServiceEvents) -> bool) {
        let wait = async {
            while !self.service.with_events(|events| condition(events)) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(30), wait).await.expect("timed out waiting for a service event");
    }

    /// Waits until a connection has closed, and returns the close reason of the first one.
    pub async fn first_close_reason(&self) -> CloseReason {
        self.wait_until(|events| !events.disconnected.is_empty()).await;
        self.service.with_events(|events| events.disconnected[0].1.clone())
    }

    /// Responds with `body` to a request that the `HOLD` command left pending. `index` counts such requests in
    /// order of arrival.
    pub fn release(&self, index: usize, body: &[u8]) {
        let (queue, slot, header) = self.service.with_events(|events| {
            let (queue, slot, header, _) = &events.held[index];
            (queue.clone(), *slot, header.clone())
        });
        queue.reply(slot, Reply::new(response_head(&header, body)));
    }
}

pub struct RawClient<S> {
    pub stream: S,
    pub correlation_id: i32,
}

pub async fn dial(addr: SocketAddr) -> RawClient<TcpStream> {
    RawClient { stream: TcpStream::connect(addr).await.unwrap(), correlation_id: 0 }
}

/// Builds a request frame with header version 1.
pub fn frame(api_key: i16, api_version: i16, correlation_id: i32, body: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    frame.put_i32(8 + 2 + 4 + body.len() as i32);
    frame.put_i16(api_key);
    frame.put_i16(api_version);
    frame.put_i32(correlation_id);
    frame.put_i16(4);
    frame.put_slice(b"test");
    frame.put_slice(body);
    frame
}

/// Builds a request body for the scripted service: a command byte followed by its u32 argument.
pub fn command(verb: u8, number: u32) -> Vec<u8> {
    [&[verb][..], &number.to_be_bytes()].concat()
}

impl<S: AsyncRead + AsyncWrite + Unpin> RawClient<S> {
    pub async fn send(&mut self, body: &[u8]) -> i32 {
        self.correlation_id += 1;
        let frame = frame(SCRIPT_API, 1, self.correlation_id, body);
        self.stream.write_all(&frame).await.unwrap();
        self.stream.flush().await.unwrap();
        self.correlation_id
    }

    pub async fn send_raw(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.unwrap();
        self.stream.flush().await.unwrap();
    }

    /// Reads the next response, and returns its correlation id and body.
    pub async fn recv(&mut self) -> (i32, Vec<u8>) {
        timeout(Duration::from_secs(30), async {
            let len = self.stream.read_i32().await.expect("a response");
            let mut response = vec![0; len as usize];
            self.stream.read_exact(&mut response).await.expect("a complete response");
            let body = response.split_off(4);
            (i32::from_be_bytes(response.try_into().unwrap()), body)
        })
        .await
        .expect("timed out waiting for a response")
    }

    /// Reads until the server closes the connection, and returns the remaining bytes. Panics after 30 seconds.
    pub async fn read_until_closed(&mut self) -> Vec<u8> {
        let mut rest = Vec::new();
        match timeout(Duration::from_secs(30), self.stream.read_to_end(&mut rest)).await {
            Ok(Ok(_)) => rest,
            // A reset also counts as a close.
            Ok(Err(_)) => rest,
            Err(_) => panic!("the connection was not closed"),
        }
    }
}
