//! A rider's phone: it posts positions over HTTP to any node, and tries the next node when one fails.

use super::nodes::Nodes;
use super::traffic::TOPIC;
use axum::BoxError;
use axum::body::{Body, Bytes, to_bytes};
use axum::http::{Request, StatusCode, header};
use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_operations::CliError;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// In this format a key is stored as it is. As JSON it would keep its quotes.
const MEDIA_TYPE: &str = "application/vnd.kafka.binary.v2+json";
/// Longer than a node takes to answer 503.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Phone {
    nodes: Arc<Nodes>,
    /// In Base64.
    key: String,
    /// The node that gets the next request.
    node: u16,
    connection: Option<SendRequest<Body>>,
}

impl Phone {
    /// Riders are counted from 0, and spread over the nodes.
    pub(super) fn new(nodes: Arc<Nodes>, rider: usize) -> Self {
        let node = (rider % usize::from(nodes.layout.nodes)) as u16 + 1;
        Self { nodes, key: BASE64_STANDARD.encode(format!("rider-{}", rider + 1)), node, connection: None }
    }

    /// Repeats the request until it gets 200, which may store the values twice. Fails if no retry can help.
    pub(super) async fn post(&mut self, values: &[Vec<u8>]) -> Result<(), CliError> {
        let record = |value| json!({ "key": self.key, "value": BASE64_STANDARD.encode(value) });
        let body = Bytes::from(json!({ "records": Vec::from_iter(values.iter().map(record)) }).to_string());
        loop {
            if let Ok(Ok((status, response))) = timeout(RESPONSE_TIMEOUT, self.exchange(body.clone())).await {
                if status == StatusCode::OK {
                    return Ok(());
                }
                if status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS {
                    return Err(CliError::new(format!("{status}: {}", String::from_utf8_lossy(&response))));
                }
            }
            self.connection = None;
            self.node = self.node % self.nodes.layout.nodes + 1;
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn exchange(&mut self, body: Bytes) -> Result<(StatusCode, Bytes), BoxError> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let request = Request::post(format!("/topics/{TOPIC}"))
            .header(header::HOST, "127.0.0.1")
            .header(header::CONTENT_TYPE, MEDIA_TYPE)
            .body(Body::from(body))?;
        connection.ready().await?;
        let (head, response) = connection.send_request(request).await?.into_parts();
        let response = to_bytes(Body::new(response), RESPONSE_BYTES_MAX).await?;
        self.connection = Some(connection);
        Ok((head.status, response))
    }

    async fn connect(&self) -> Result<SendRequest<Body>, BoxError> {
        let url = self.nodes.http(self.node).ok_or("the node is not ready")?;
        let socket = TcpStream::connect(url.trim_start_matches("http://")).await?;
        socket.set_nodelay(true)?;
        let (connection, driver) = handshake(TokioIo::new(socket)).await?;
        // The pending request receives the driver's errors.
        tokio::spawn(driver);
        Ok(connection)
    }
}
