//! Connection limits, shutdown, TLS, and a node without an HTTP port.

use super::{Http, JSON, RECORD, RawConnection, Reply, Serve, post_head, serve, start};
use crate::launcher::program;
use highwater_client::Dial;
use highwater_security::SecureDial;
use std::io::BufRead;
use std::net::Shutdown;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const PING: &str = "GET / HTTP/1.1\r\nHost: h\r\n\r\n";

#[test]
fn a_node_without_the_port_has_no_thread_for_it() {
    let broker = Serve::ephemeral().start();
    assert_eq!(broker.ready_value("http"), None);
    for thread in std::fs::read_dir(format!("/proc/{}/task", broker.pid())).into_iter().flatten().flatten() {
        assert_ne!(std::fs::read_to_string(thread.path().join("comm")).unwrap_or_default(), "hw-http\n");
    }
}

#[test]
fn streams_and_idle_connections_do_not_lock_out_writers() {
    let (broker, http) = start(&serve().wrapped_in(&["sh", "-c", "ulimit -n 512 && exec \"$@\"", "sh"]));
    broker.wait_for_log("lets the HTTP port have 98 streams");
    let mut streams = Vec::from_iter((0..98).map(|_| http.events("/topics/t/events")));
    streams[0].next_event().unwrap();
    let refused = http.get("/topics/t/events");
    assert!(refused.status == 503 && refused.message().contains("ulimit -n"), "{refused:?}");
    let resuming = http.with_header("Last-Event-ID", streams[0].last_id.as_ref().unwrap());
    for source in [resuming, http.with_header("User-Agent", "Mozilla/5.0")] {
        let reply = source.with_header("Accept", "text/event-stream").get("/topics/t/events");
        assert!(
            reply.status == 200 && reply.body.contains("retry:"),
            "EventSource must try again: {reply:?}"
        );
    }

    let mut idle = Vec::new();
    for _ in 0..40 {
        let mut connection = RawConnection::open(&http, PING);
        connection.reply().ok();
        idle.push(connection);
    }
    http.post("/topics/t", JSON, RECORD).ok();
    for stream in &mut streams {
        while stream.next_event().expect("no stream was evicted").name != "message" {}
    }
    broker.wait_for_log("new ones replace idle");

    streams.pop();
    let disconnected_at = Instant::now();
    while let Err(error) = http.try_events("/topics/t/events") {
        assert!(
            disconnected_at.elapsed() < Duration::from_secs(60),
            "a disconnected client still holds its slot: {error}"
        );
    }
    assert!(!broker.log().contains("Too many open files"));
}

#[test]
fn a_half_closed_connection_still_gets_its_responses() {
    let (_broker, http) = start(&serve());
    let poll = "GET /consumers/g/instances/i/records HTTP/1.1\r\nHost: h\r\n\r\n";
    let mut raw = RawConnection::open(&http, poll);
    assert_eq!(raw.reply().refusal(), (404, 40403));
    raw.send(&(post_head(RECORD.len(), "") + RECORD));
    raw.send("GET /topics/t/partitions/0/offsets HTTP/1.1\r\nHost: h\r\n\r\n");
    raw.0.get_ref().shutdown(Shutdown::Write).unwrap();
    assert_eq!(raw.reply().ok()["offsets"][0]["offset"], 1);
    assert_eq!(raw.reply().ok()["end_offset"], 2);
    assert_eq!(raw.read_to_end(), "");
}

#[test]
fn shutdown_ends_streams_and_completes_in_flight_requests() {
    let (mut broker, http) = start(&serve());
    let mut idle = RawConnection::open(&http, PING);
    idle.reply().ok();
    let mut pipelined =
        RawConnection::open(&http, &format!("{PING}GET /topics/t/events HTTP/1.1\r\nHost: h\r\n\r\n"));
    pipelined.reply().ok();
    let head = Reply::read_head(&mut pipelined.0).unwrap();
    assert_eq!(head.header("x-accel-buffering"), Some("no"));
    // nginx uses HTTP/1.0, which has no chunked encoding.
    let mut old = RawConnection::open(&http, "GET /topics/t/events?from=earliest HTTP/1.0\r\n\r\n");
    assert_eq!(Reply::read_head(&mut old.0).unwrap().header("transfer-encoding"), None);
    assert!(!old.0.fill_buf().unwrap().contains(&b'\r'));
    let mut writer = RawConnection::open(&http, &post_head(RECORD.len(), "Expect: 100-continue\r\n"));
    assert_eq!(writer.reply().status, 100);

    broker.terminate();
    assert_eq!(idle.read_to_end(), "");
    assert_eq!(writer.send(RECORD).reply().ok()["offsets"][0]["offset"], 1);
    std::io::read_to_string(head.body_of(pipelined.0)).expect("the stream has its last chunk");
    assert!(old.read_to_end().ends_with("\n\n"));
    assert!(broker.wait_for_exit().success());
}

#[tokio::test]
async fn a_client_with_a_certificate_writes_and_streams_over_tls() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let mut init = program();
    assert!(
        init.args(["secure", "init", ".", "--client", "billing"])
            .current_dir(dir)
            .output()
            .unwrap()
            .status
            .success()
    );
    let serve = Serve::at(&dir.join("data")).args([
        dir.join("node-1.properties").to_str().unwrap(),
        "--http",
        "127.0.0.1:0",
    ]);
    let serve = serve.set("highwater.http.tls=false");
    serve.start().wait_for_log("the HTTP port takes passwords and tokens without TLS");
    let broker = serve
        .set("highwater.http.tls=true")
        .set("listener.name.http.ssl.client.auth=requested")
        .set("listener.name.http.ssl.principal.mapping.rules=RULE:CN=billing/admin/")
        .start();
    let port =
        broker.ready_value("http").unwrap().strip_prefix("https://127.0.0.1:").unwrap().parse().unwrap();
    broker.wait_for_log(&format!("the HTTP port at 127.0.0.1:{port}, with TLS"));
    assert!(!broker.log().contains("tokens without TLS"));
    let expect = async |user: &str, request: &str, expected: &str| {
        let settings = std::fs::read_to_string(dir.join(format!("{user}.properties"))).unwrap();
        let mut stream = SecureDial::of_properties(&settings).unwrap().dial("127.0.0.1", port).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        read_until(&mut stream, expected).await;
    };
    expect("admin", PING, "Www-Authenticate: Basic").await;
    expect("client-billing", &(post_head(RECORD.len(), "") + RECORD), "\"offset\":0").await;
    expect("client-billing", "GET /topics/t/events?from=earliest HTTP/1.1\r\nHost: h\r\n\r\n", "\"value\":1")
        .await;
}

#[tokio::test]
async fn requiring_certificates_ends_anonymous_streams() {
    let dir = tempfile::tempdir().unwrap();
    assert!(program().args(["secure", "init", "."]).current_dir(&dir).output().unwrap().status.success());
    let broker = serve()
        .set("highwater.http.tls=true")
        .set("highwater.http.stream.heartbeat.ms=200")
        .set("ssl.keystore.type=PEM")
        .set(&format!("ssl.keystore.location={}", dir.path().join("node-1.pem").display()))
        .set("ssl.truststore.type=PEM")
        .set(&format!("ssl.truststore.location={}", dir.path().join("ca.pem").display()))
        .start();
    broker.command("topic create t --partitions 1");
    let port =
        broker.ready_value("http").unwrap().strip_prefix("https://127.0.0.1:").unwrap().parse().unwrap();
    let settings = std::fs::read_to_string(dir.path().join("admin.properties")).unwrap();
    let mut stream = SecureDial::of_properties(&settings).unwrap().dial("127.0.0.1", port).await.unwrap();
    stream.write_all(b"GET /topics/t/events HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
    stream.flush().await.unwrap();
    read_until(&mut stream, "200 OK").await;

    broker.command("config set --broker 1 listener.name.http.ssl.client.auth=required");
    read_until(&mut stream, "authentication settings have changed").await;
}

async fn read_until(stream: &mut (impl AsyncReadExt + Unpin), expected: &str) {
    let mut received = Vec::new();
    let reading = async {
        while !received.ends_with(expected.as_bytes()) {
            received.push(stream.read_u8().await.ok()?);
        }
        Some(())
    };
    let outcome = tokio::time::timeout(Duration::from_secs(60), reading).await;
    assert_eq!(outcome, Ok(Some(())), "{}", String::from_utf8_lossy(&received));
}

#[test]
fn the_idle_timeout_is_a_setting() {
    let broker = serve().set("highwater.http.connections.max.idle.ms=200").start();
    // The client's read timeout is shorter than the default of the setting.
    assert_eq!(RawConnection::open(&Http::at(broker.ready_value("http").unwrap()), "").read_to_end(), "");
}
