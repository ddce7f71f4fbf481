//! The schema registry of real processes, over HTTP and over Kafka's protocol.

mod logins;
mod nodes;
mod one_node;

use super::harness::{Broker, TEST_TIMEOUT};
use crate::retry::Retry;
use highwater_client::{ClientError, Connection, Dial, TcpDial};
use highwater_protocol::messages::SchemaRegistryRequest;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// A client of a registry's HTTP port.
struct Http<D = TcpDial> {
    dial: D,
    port: u16,
    /// Additional header lines, each ending with CRLF.
    headers: String,
}

impl Http {
    fn at(url: &str) -> Self {
        Http::over(TcpDial::default(), url)
    }

    fn of(broker: &Broker) -> Self {
        Self::at(broker.ready_value("schemas").expect("the ready line names the registry"))
    }
}

impl<D: Dial> Http<D> {
    fn over(dial: D, url: &str) -> Self {
        let port = url.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).expect("a URL with a port");
        Self { dial, port, headers: String::new() }
    }

    fn with(self, header: &str) -> Self {
        Self { headers: format!("{}{header}\r\n", self.headers), ..self }
    }

    /// `line` is a method and a target. Returns the status and the JSON.
    async fn attempt(&self, line: &str, body: &Value) -> std::io::Result<(u16, Value)> {
        let (body, headers) = (body.to_string(), &self.headers);
        let length = body.len();
        let request = format!(
            "{line} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n{body}"
        );
        let mut stream = self.dial.dial("127.0.0.1", self.port).await?;
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        let mut response = String::new();
        tokio::time::timeout(TEST_TIMEOUT, stream.read_to_string(&mut response)).await??;
        let status = response.split_whitespace().nth(1).and_then(|status| status.parse().ok());
        let json = response.split_once("\r\n\r\n").and_then(|(_, body)| serde_json::from_str(body).ok());
        status.zip(json).ok_or_else(|| std::io::Error::other(format!("no response: {response:?}")))
    }

    async fn send(&self, line: &str, body: &Value) -> (u16, Value) {
        self.attempt(line, body).await.expect("the registry responds")
    }

    async fn get(&self, target: &str) -> (u16, Value) {
        self.send(&format!("GET {target}"), &Value::Null).await
    }

    /// Registers a schema, and returns its id. Like real clients, it retries while there is no leader.
    async fn register(&self, subject: &str, fields: usize) -> i64 {
        let attempt = async || {
            let (status, response) =
                self.send(&format!("POST /subjects/{subject}/versions"), &schema(fields)).await;
            if status == 500 { Err(response.to_string()) } else { Ok(response) }
        };
        let response = Retry::within(TEST_TIMEOUT).interval_ms(0).run_async(attempt).await;
        response["id"].as_i64().unwrap_or_else(|| panic!("{response}"))
    }
}

/// Builds a registration request for an Avro record with `fields` fields. All these schemas are mutually compatible.
fn schema(fields: usize) -> Value {
    let fields = Vec::from_iter(
        (0..fields).map(|index| json!({ "name": format!("f{index}"), "type": "int", "default": 0 })),
    );
    json!({ "schema": json!({ "type": "record", "name": "R", "fields": fields }).to_string() })
}

fn field_count(response: &Value) -> usize {
    response["schema"].as_str().unwrap_or_else(|| panic!("{response}")).matches("default").count()
}

/// Sends a registry request over the Kafka protocol.
async fn over_kafka(
    dial: &impl Dial,
    port: u16,
    line: &str,
    body: &Value,
) -> Result<(i16, Value), ClientError> {
    let connection = Connection::connect(dial, "127.0.0.1", port, Default::default()).await?;
    let (method, target) = line.split_once(' ').expect("a method and a target");
    let request =
        SchemaRegistryRequest { method: method.into(), target: target.into(), body: body.to_string().into() };
    let response = connection.schema_registry(&request).await?;
    Ok((response.status, serde_json::from_slice(&response.body).expect("JSON")))
}

/// Registers one schema, authenticating with the client settings in `properties`.
pub(crate) fn register_one(broker: &Broker, properties: &str) {
    let dial = highwater_security::SecureDial::of_properties(properties).expect("valid client settings");
    let body = schema(1);
    let call = over_kafka(&dial, broker.address().port(), "POST /subjects/s/versions", &body);
    assert_eq!(tokio::runtime::Runtime::new().expect("a runtime").block_on(call).expect("a response").0, 200);
}

#[track_caller]
fn assert_contains(text: impl ToString, part: &str) {
    assert!(text.to_string().contains(part), "'{part}' in:\n{}", text.to_string());
}
