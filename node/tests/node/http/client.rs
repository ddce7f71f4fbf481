//! A blocking HTTP client with a connection for each request, and a reader of server-sent events.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

pub(crate) const V2: &str = "application/vnd.kafka.v2+json";
pub(crate) const JSON: &str = "application/vnd.kafka.json.v2+json";
pub(crate) const BINARY: &str = "application/vnd.kafka.binary.v2+json";
pub(crate) const AVRO: &str = "application/vnd.kafka.avro.v2+json";

const TIMEOUT: Duration = Duration::from_secs(90);

/// A server address, and the headers to send with each request.
#[derive(Clone, Debug)]
pub(crate) struct Http {
    address: String,
    headers: Vec<(String, String)>,
}

impl Http {
    /// Accepts a URL or `HOST:PORT`.
    pub(crate) fn at(url: &str) -> Self {
        let address = url.trim_start_matches("http://").trim_end_matches('/');
        Self { address: address.to_owned(), headers: vec![("Host".to_owned(), address.to_owned())] }
    }

    pub(crate) fn with_header(&self, name: &str, value: &str) -> Self {
        let mut http = self.clone();
        http.headers.retain(|(other, _)| !other.eq_ignore_ascii_case(name));
        http.headers.push((name.to_owned(), value.to_owned()));
        http
    }

    pub(crate) fn basic(&self, user: &str, password: &str) -> Self {
        self.with_header(
            "Authorization",
            &format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}"))),
        )
    }

    pub(crate) fn bearer(&self, token: &str) -> Self {
        self.with_header("Authorization", &format!("Bearer {token}"))
    }

    pub(crate) fn get(&self, path: &str) -> Reply {
        self.request("GET", path, None)
    }

    pub(crate) fn delete(&self, path: &str) -> Reply {
        self.request("DELETE", path, None)
    }

    pub(crate) fn post(&self, path: &str, media: &str, body: impl AsRef<[u8]>) -> Reply {
        self.request("POST", path, Some((media, body.as_ref())))
    }

    pub(crate) fn request(&self, method: &str, path: &str, body: Option<(&str, &[u8])>) -> Reply {
        self.try_request(method, path, body).unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    pub(crate) fn try_request(
        &self,
        method: &str,
        path: &str,
        body: Option<(&str, &[u8])>,
    ) -> io::Result<Reply> {
        let mut connection = self.send(method, path, body)?;
        let head = Reply::read_head(&mut connection)?;
        if method == "HEAD" { Ok(head) } else { head.with_body(&mut connection) }
    }

    pub(crate) fn events(&self, path: &str) -> Events {
        self.try_events(path).unwrap_or_else(|error| panic!("GET {path}: {error}"))
    }

    /// Any status but 200 is an error.
    pub(crate) fn try_events(&self, path: &str) -> io::Result<Events> {
        let mut connection = self.with_header("Accept", "text/event-stream").send("GET", path, None)?;
        let head = Reply::read_head(&mut connection)?;
        if head.status != 200 {
            return Err(io::Error::other(format!("{:?}", head.with_body(&mut connection)?)));
        }
        Ok(Events { lines: BufReader::new(head.body_of(connection)), last_id: None })
    }

    pub(crate) fn connect(&self) -> TcpStream {
        self.try_connect().unwrap()
    }

    fn try_connect(&self) -> io::Result<TcpStream> {
        let stream = TcpStream::connect(&self.address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(stream)
    }

    fn send(
        &self,
        method: &str,
        path: &str,
        body: Option<(&str, &[u8])>,
    ) -> io::Result<BufReader<TcpStream>> {
        let mut request = format!("{method} {path} HTTP/1.1\r\n").into_bytes();
        for (name, value) in &self.headers {
            write!(request, "{name}: {value}\r\n")?;
        }
        if let Some((media, body)) = body {
            write!(request, "Content-Type: {media}\r\nContent-Length: {}\r\n", body.len())?;
        }
        request.extend_from_slice(b"\r\n");
        request.extend_from_slice(body.unwrap_or_default().1);
        let mut stream = self.try_connect()?;
        stream.write_all(&request)?;
        Ok(BufReader::new(stream))
    }
}

/// Reads a line and strips its terminator. An unterminated line is an error.
fn read_line(reader: &mut impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    reader.read_line(&mut line)?;
    let line = line.strip_suffix('\n').ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(line.trim_end_matches('\r').to_owned())
}

#[derive(Clone, Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) body: String,
    headers: Vec<(String, String)>,
}

impl Reply {
    /// Reads exactly one response, and leaves any later bytes unread.
    pub(crate) fn read(connection: &mut impl BufRead) -> Self {
        Self::read_head(connection).and_then(|head| head.with_body(connection)).unwrap()
    }

    pub(crate) fn read_head(connection: &mut impl BufRead) -> io::Result<Self> {
        let status = read_line(connection)?.split(' ').nth(1).unwrap().parse().unwrap();
        let mut headers = Vec::new();
        while let Some((name, value)) = read_line(connection)?.split_once(':') {
            headers.push((name.to_owned(), value.trim().to_owned()));
        }
        Ok(Self { status, body: String::new(), headers })
    }

    fn with_body(mut self, connection: &mut impl BufRead) -> io::Result<Self> {
        self.body = io::read_to_string(self.body_of(connection))?;
        Ok(self)
    }

    /// Returns a streaming reader for the body that follows this response head.
    pub(crate) fn body_of<R>(&self, connection: R) -> Body<R> {
        let bytes_left = self.header("content-length").map_or(0, |length| length.parse().unwrap());
        Body { connection, bytes_left, has_more_chunks: self.header("transfer-encoding") == Some("chunked") }
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|(other, _)| other.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.as_str())
    }

    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Asserts a 2xx status, and returns the JSON body, or null if the body is empty.
    #[track_caller]
    pub(crate) fn ok(&self) -> Value {
        assert!((200..300).contains(&self.status), "{self:?}");
        if self.body.is_empty() { Value::Null } else { self.json() }
    }

    /// Asserts an error status, and returns it with the body's `error_code`.
    #[track_caller]
    pub(crate) fn refusal(&self) -> (u16, i64) {
        assert!(self.status >= 400, "{self:?}");
        (self.status, self.json()["error_code"].as_i64().expect(&self.body))
    }

    #[track_caller]
    pub(crate) fn message(&self) -> String {
        self.json()["message"].as_str().expect(&self.body).to_owned()
    }
}

/// A response body with chunked encoding removed. A truncated body is an error.
#[derive(Debug)]
pub(crate) struct Body<R> {
    connection: R,
    bytes_left: usize,
    has_more_chunks: bool,
}

impl<R: BufRead> Read for Body<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let is_chunk = self.has_more_chunks;
        if is_chunk && self.bytes_left == 0 {
            self.bytes_left = usize::from_str_radix(&read_line(&mut self.connection)?, 16).unwrap();
            self.has_more_chunks = self.bytes_left > 0;
        }
        let count = self.bytes_left.min(buffer.len());
        self.connection.read_exact(&mut buffer[..count])?;
        self.bytes_left -= count;
        if is_chunk && self.bytes_left == 0 {
            assert_eq!(read_line(&mut self.connection)?, "");
        }
        Ok(count)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) name: String,
    pub(crate) id: Option<String>,
    pub(crate) data: String,
}

impl Event {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.data).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

/// An open stream of server-sent events.
#[derive(Debug)]
pub(crate) struct Events {
    lines: BufReader<Body<BufReader<TcpStream>>>,
    /// The id that a browser would send as `Last-Event-ID`.
    pub(crate) last_id: Option<String>,
}

fn fields<'a>(block: &'a str, name: &str) -> Vec<&'a str> {
    let values = block.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    values.map(|value| value.strip_prefix(' ').unwrap_or(value)).collect()
}

impl Events {
    /// Reads up to the next empty line. Returns `None` when the stream ends or fails, and drops an incomplete block, as
    /// a browser does.
    pub(crate) fn next_block(&mut self) -> Option<String> {
        let mut lines = Vec::new();
        loop {
            match read_line(&mut self.lines) {
                Ok(line) if line.is_empty() => break,
                Ok(line) => lines.push(line),
                Err(error) => {
                    let is_fault =
                        matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::InvalidData);
                    assert!(!is_fault, "the stream timed out or is not UTF-8: {error}");
                    return None;
                }
            }
        }
        let block = lines.join("\n");
        if let Some(id) = fields(&block, "id").pop() {
            self.last_id = Some(id.to_owned());
        }
        Some(block)
    }

    /// Returns the next event, skipping blocks without data.
    pub(crate) fn next_event(&mut self) -> Option<Event> {
        let started = Instant::now();
        loop {
            assert!(started.elapsed() < TIMEOUT, "the stream has only heartbeats");
            let block = self.next_block()?;
            let data = fields(&block, "data");
            if !data.is_empty() {
                let name = fields(&block, "event").pop().unwrap_or("message").to_owned();
                return Some(Event {
                    name,
                    id: fields(&block, "id").pop().map(str::to_owned),
                    data: data.join("\n"),
                });
            }
        }
    }
}
