//! Behaviour common to all routes: routing, bodies, origins and connections.

mod bodies;
mod connections;
mod origins;
mod routes;

use super::client::{Http, JSON, Reply};
use crate::broker::harness::{Broker, Serve};
use std::io::{BufReader, Write};
use std::net::TcpStream;

const RECORD: &str = r#"{"records":[{"value":1}]}"#;

fn serve() -> Serve {
    Serve::ephemeral().args(["--http", "127.0.0.1:0"])
}

/// A broker whose topic `t` has one record.
fn start(serve: &Serve) -> (Broker, Http) {
    let broker = serve.start();
    broker.command("topic create t --partitions 1");
    let http = Http::at(broker.ready_value("http").unwrap());
    http.post("/topics/t", JSON, RECORD).ok();
    (broker, http)
}

fn records_stored(http: &Http) -> i64 {
    http.get("/topics/t/partitions/0/offsets").ok()["end_offset"].as_i64().unwrap()
}

/// Returns the head of a request that writes to `t`. Each line of `extra_headers` must end with CRLF.
fn post_head(length: usize, extra_headers: &str) -> String {
    format!(
        "POST /topics/t HTTP/1.1\r\nHost: h\r\nContent-Type: {JSON}\r\nContent-Length: {length}\r\n{extra_headers}\r\n"
    )
}

/// A connection on which a test writes the bytes itself.
struct RawConnection(BufReader<TcpStream>);

impl RawConnection {
    fn open(http: &Http, first: &str) -> Self {
        let mut raw = Self(BufReader::new(http.connect()));
        raw.send(first);
        raw
    }

    fn send(&mut self, text: &str) -> &mut Self {
        self.0.get_mut().write_all(text.as_bytes()).unwrap();
        self
    }

    fn reply(&mut self) -> Reply {
        Reply::read(&mut self.0)
    }

    /// Reads until the node closes the connection.
    fn read_to_end(self) -> String {
        std::io::read_to_string(self.0).unwrap()
    }
}
