//! A minimal HTTP/1.1 client connection, for one request. A broken connection yields `None`, and a malformed
//! response panics, which fails the run.

use crate::whole::machine::HTTP_PORT;
use crate::whole::network::{SimDial, SimStream};
use highwater_client::Dial;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

/// An encoded request, and the node to which it goes.
pub(super) struct Request {
    pub(super) dial: SimDial,
    pub(super) host: String,
    pub(super) text: String,
}

/// A response whose body has not been read yet.
pub(super) struct OpenResponse {
    pub(super) status: u16,
    socket: BufReader<SimStream>,
    /// The unread bytes of the body, or `None` if the body is chunked.
    remaining_bytes: Option<usize>,
}

/// A complete response.
pub(super) struct Response {
    pub(super) status: u16,
    pub(super) body: String,
}

impl Request {
    /// Sends the request, and reads the head of its response.
    pub(super) async fn open(self) -> Option<OpenResponse> {
        let mut socket = BufReader::new(self.dial.dial(&self.host, HTTP_PORT).await.ok()?);
        socket.write_all(self.text.as_bytes()).await.ok()?;
        socket.flush().await.ok()?;
        let status_line = read_line(&mut socket).await?;
        let status = status_line.split(' ').nth(1).and_then(|code| code.parse().ok());
        let status = status.expect("a response starts with its status");
        let mut remaining_bytes = Some(0);
        while let Some(header) = read_line(&mut socket).await?.to_ascii_lowercase().split_once(": ") {
            match header {
                ("content-length", length) => remaining_bytes = Some(length.parse().expect("a length")),
                ("transfer-encoding", "chunked") => remaining_bytes = None,
                _ => {}
            }
        }
        Some(OpenResponse { status, socket, remaining_bytes })
    }

    /// Sends the request, and reads its complete response.
    pub(super) async fn exchange(self) -> Option<Response> {
        let mut response = self.open().await?;
        let mut body = String::new();
        while response.read_chunk(&mut body).await? > 0 {}
        Some(Response { status: response.status, body })
    }
}

impl OpenResponse {
    /// Appends the next part of the body to `body`. Returns its length, which is 0 at the end of the body.
    pub(super) async fn read_chunk(&mut self, body: &mut String) -> Option<usize> {
        let length = match &mut self.remaining_bytes {
            Some(remaining) => std::mem::take(remaining),
            None => usize::from_str_radix(&read_line(&mut self.socket).await?, 16).expect("a chunk's length"),
        };
        let mut chunk = vec![0; length];
        self.socket.read_exact(&mut chunk).await.ok()?;
        if self.remaining_bytes.is_none() {
            read_line(&mut self.socket).await?;
        }
        body.push_str(&String::from_utf8_lossy(&chunk));
        Some(length)
    }
}

async fn read_line(socket: &mut BufReader<SimStream>) -> Option<String> {
    let mut line = String::new();
    socket.read_line(&mut line).await.ok()?;
    line.strip_suffix("\r\n").map(str::to_owned)
}

/// Parses JSON that the port has sent.
pub(super) fn parse_json<T: DeserializeOwned>(text: &str) -> T {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("the HTTP port has sent {text}: {error}"))
}
