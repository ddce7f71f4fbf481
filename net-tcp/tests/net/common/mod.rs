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
use highwater_protocol::incoming_produce::Cut;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

/// The API key of ordinary test requests. The first byte of the body is a command for the scripted service,
/// such as `ECHO`.
pub const SCRIPT: i16 = 3;
/// The highest supported version of `SCRIPT_API`. Its header is flexible from version 9.
pub const VERSION_MAX: i16 = 12;

/// The key of Produce. In the scripted service, its requests block later requests of other APIs until they
/// complete.
pub const RUN: i16 = 0;
/// An API key whose requests block all later requests on the connection until they complete.
pub const CHANGE: i16 = 19;

/// Scripted service command: respond with the request body.
pub const ECHO: u8 = b'e';
/// Scripted service command: leave the request pending until the test releases it.
pub const HOLD: u8 = b'h';
/// Scripted service command: respond to the held requests of all connections, and then to this request.
pub const RELEASE: u8 = b'r';
/// Scripted service command: complete the request without sending a response.
pub const SILENT: u8 = b's';
/// Scripted service command: close the connection.
pub const CLOSE: u8 = b'c';
/// Scripted service command: respond with an in-memory part whose length is the u32 after the command byte.
pub const BYTES: u8 = b'b';
/// Scripted service command: respond with a file part whose length is the u32 after the command byte.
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
            api_key: SCRIPT,
            version_min: 1,
            version_max: VERSION_MAX,
            advertised_min: 1,
            flexible_min: 9,
        },
        ApiRange { api_key: 18, version_min: 0, version_max: 4, advertised_min: 0, flexible_min: 3 },
        ApiRange { api_key: CHANGE, version_min: 2, version_max: 7, advertised_min: 2, flexible_min: 5 },
    ])
}

/// A fake file part whose byte at each position is given by `pattern_at`.
pub struct Pattern {
    pub len: u64,
    /// The number of bytes that reads can return. A value below `len` simulates a truncated file.
    pub real_len: u64,
}

pub fn pattern_at(pos: u64) -> u8 {
    (pos % 251) as u8
}

impl FilePart for Pattern {
    fn len(&self) -> u64 {
        self.len
    }

    fn read_at(&self, pos: u64, buf: &mut [u8]) -> io::Result<usize> {
        // Return short reads, as a real file may.
        let n = buf.len().min(100_000).min((self.real_len - pos) as usize);
        for (i, byte) in buf[..n].iter_mut().enumerate() {
            *byte = pattern_at(pos + i as u64);
        }
        Ok(n)
    }
}

/// The requests and connection events that the scripted service has recorded.
#[derive(Default)]
pub struct Seen {
    pub batches: Vec<usize>,
    pub headers: Vec<RequestHeader>,
    pub held: Vec<(ReplyQueue, Slot, RequestHeader, Bytes)>,
    pub connected: Vec<ConnInfo>,
    pub disconnected: Vec<(ConnId, CloseReason)>,
}

/// A service that executes the command in the first byte of each request body, and records what it receives.
#[derive(Default)]
pub struct Script {
    pub seen: Mutex<Seen>,
}

pub fn answer(header: &RequestHeader, body: &[u8]) -> Bytes {
    let mut head = BytesMut::new();
    head.put_i32(header.correlation_id);
    head.put_slice(body);
    head.freeze()
}

impl Script {
    pub fn seen<T>(&self, look: impl FnOnce(&mut Seen) -> T) -> T {
        look(&mut self.seen.lock().unwrap())
    }

    fn serve(&self, request: Request, replies: &ReplyQueue) {
        let Request { slot, header, body, .. } = request;
        let number = || u32::from_be_bytes(body[1..5].try_into().unwrap());
        self.seen(|seen| seen.headers.push(header.clone()));
        match body.first() {
            Some(&ECHO | &PAUSE) => replies.reply(slot, Reply::new(answer(&header, &body))),
            Some(&HOLD) => self.seen(|seen| seen.held.push((replies.clone(), slot, header, body))),
            Some(&RELEASE) => {
                for (queue, slot, header, body) in self.seen(|seen| std::mem::take(&mut seen.held)) {
                    queue.reply(slot, Reply::new(answer(&header, &body)));
                }
                replies.reply(slot, Reply::new(answer(&header, &body)));
            }
            Some(&SILENT) => replies.reply(slot, Reply::none()),
            Some(&BYTES) => {
                let part = ReplyPart::Bytes(vec![7; number() as usize].into());
                replies.reply(slot, Reply::with_parts(answer(&header, b""), vec![part]));
            }
            Some(&FILE) => {
                let len = u64::from(number());
                let real_len = if body.len() > 5 { len - 1 } else { len };
                let part = ReplyPart::File(Arc::new(Pattern { len, real_len }));
                replies.reply(slot, Reply::with_parts(answer(&header, b""), vec![part]));
            }
            Some(&THROTTLE) => {
                let time = Duration::from_millis(u64::from(number()));
                replies.reply(slot, Reply::new(answer(&header, b"")).throttled(time));
            }
            Some(&PANIC) => panic!("injected panic"),
            _ => replies.reply(slot, Reply::close("malformed body")),
        }
    }
}

/// A request filter that reads the u32 after the command byte, and discards that many of the following bytes.
/// The flag is true once it has done so.
struct LeaveOut(bool);

impl Sift for LeaveOut {
    fn sift(&mut self, body: &mut [u8]) -> Option<Cut> {
        let number = body.get(1..5).filter(|_| !self.0)?;
        self.0 = true;
        Some(Cut { at: 5, bytes: u32::from_be_bytes(number.try_into().unwrap()) as usize })
    }
}

impl Service for Script {
    type State = u32;

    fn sift(&self, header: &RequestHeader) -> Option<Box<dyn Sift>> {
        (header.api_key == RUN).then(|| Box::new(LeaveOut(false)) as Box<dyn Sift>)
    }

    fn api_table(&self) -> Arc<ApiTable> {
        Arc::new(table())
    }

    fn holds_back(&self, api_key: i16) -> HoldsBack {
        match api_key {
            RUN => HoldsBack::OtherApis,
            CHANGE => HoldsBack::Everybody,
            _ => HoldsBack::Nobody,
        }
    }

    fn connected(&self, conn: &ConnInfo, _replies: &ReplyQueue) -> u32 {
        self.seen(|seen| seen.connected.push(conn.clone()));
        0
    }

    fn handle(&self, conn: &mut ConnCtx<u32>, batch: &mut Requests<'_>, replies: &ReplyQueue) {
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
        self.seen(|seen| seen.batches.push(count));
    }

    fn disconnected(&self, conn: ConnCtx<u32>, reason: &CloseReason) {
        self.seen(|seen| seen.disconnected.push((conn.info.id, reason.clone())));
    }
}

/// A listener that accepts the in-memory streams that the test sends through a channel.
pub struct Door(mpsc::UnboundedReceiver<(DuplexStream, SocketAddr)>);

impl Listen for Door {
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
pub struct House {
    pub server: Server<Script>,
    pub script: Arc<Script>,
    door: mpsc::UnboundedSender<(DuplexStream, SocketAddr)>,
}

impl House {
    pub fn open(limits: Limits) -> Self {
        let script = Arc::new(Script::default());
        let server = Server::new(script.clone(), limits, Instant::now());
        let (door, arrivals) = mpsc::unbounded_channel();
        let serving = server.clone();
        tokio::spawn(async move { serving.serve("PLAINTEXT", Door(arrivals)).await });
        Self { server, script, door }
    }

    /// Connects an in-memory client whose stream buffers `capacity` bytes in each direction.
    pub fn connect(&self, capacity: usize) -> Raw<DuplexStream> {
        self.connect_from([10, 0, 0, 1], capacity)
    }

    pub fn connect_from(&self, ip: [u8; 4], capacity: usize) -> Raw<DuplexStream> {
        let (near, far) = tokio::io::duplex(capacity);
        self.door.send((far, (ip, 40_000).into())).unwrap();
        Raw { stream: near, correlation_id: 0 }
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
    pub async fn until(&self, holds: impl Fn(&Seen) -> bool) {
        let wait = async {
            while !self.script.seen(|seen| holds(seen)) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(30), wait).await.expect("timed out waiting for a service event");
    }

    /// Waits until a connection has closed, and returns the close reason of the first one.
    pub async fn first_close(&self) -> CloseReason {
        self.until(|seen| !seen.disconnected.is_empty()).await;
        self.script.seen(|seen| seen.disconnected[0].1.clone())
    }

    /// Responds with `body` to the held request at `index`, counted in order of arrival.
    pub fn release(&self, index: usize, body: &[u8]) {
        let (queue, slot, header) = self.script.seen(|seen| {
            let (queue, slot, header, _) = &seen.held[index];
            (queue.clone(), *slot, header.clone())
        });
        queue.reply(slot, Reply::new(answer(&header, body)));
    }
}

pub struct Raw<S> {
    pub stream: S,
    pub correlation_id: i32,
}

pub async fn dial(addr: SocketAddr) -> Raw<TcpStream> {
    Raw { stream: TcpStream::connect(addr).await.unwrap(), correlation_id: 0 }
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
pub fn verb(verb: u8, number: u32) -> Vec<u8> {
    [&[verb][..], &number.to_be_bytes()].concat()
}

impl<S: AsyncRead + AsyncWrite + Unpin> Raw<S> {
    pub async fn send(&mut self, body: &[u8]) -> i32 {
        self.correlation_id += 1;
        let frame = frame(SCRIPT, 1, self.correlation_id, body);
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
            let mut answer = vec![0; len as usize];
            self.stream.read_exact(&mut answer).await.expect("a complete response");
            let body = answer.split_off(4);
            (i32::from_be_bytes(answer.try_into().unwrap()), body)
        })
        .await
        .expect("timed out waiting for a response")
    }

    /// Reads until the server closes the connection, and returns the remaining bytes. Panics after 30 seconds.
    pub async fn closed(&mut self) -> Vec<u8> {
        let mut rest = Vec::new();
        match timeout(Duration::from_secs(30), self.stream.read_to_end(&mut rest)).await {
            Ok(Ok(_)) => rest,
            // A reset also counts as a close.
            Ok(Err(_)) => rest,
            Err(_) => panic!("the connection was not closed"),
        }
    }
}
