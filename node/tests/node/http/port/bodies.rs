//! Request bodies that are truncated, too long, compressed or stalled.

use super::{JSON, RECORD, RawConnection, post_head, records_stored, serve, start};
use flate2::{Compression, write::GzEncoder};
use std::io::Write;
use std::net::Shutdown;

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

/// Returns [`RECORD`], padded with spaces to `length` bytes.
fn padded(length: usize) -> String {
    RECORD.to_owned() + &" ".repeat(length - RECORD.len())
}

#[test]
fn a_truncated_or_oversized_body_writes_nothing() {
    let (_broker, http) = start(&serve().set("highwater.http.max.request.bytes=2000"));
    let mut truncated = RawConnection::open(&http, &(post_head(RECORD.len() + 1, "") + RECORD));
    truncated.0.get_ref().shutdown(Shutdown::Write).unwrap();
    let reply = truncated.reply();
    assert!(reply.status == 400 && reply.message().contains("after byte 25"), "{reply:?}");

    let chunked =
        format!("POST /topics/t HTTP/1.1\r\nContent-Type: {JSON}\r\nTransfer-Encoding: chunked\r\n\r\n");
    assert_eq!(
        RawConnection::open(&http, &format!("{chunked}19\r\n{RECORD}\r\nxyz\r\n")).reply().status,
        400
    );
    assert_eq!(
        RawConnection::open(&http, &format!("{chunked}7d1\r\n{}\r\n0\r\n\r\n", padded(2001))).reply().status,
        413
    );
    // This client reads only after it has sent the whole body, which overflows the socket buffers.
    assert!(
        http.post("/topics/t", JSON, padded(20 << 20)).message().contains("highwater.http.max.request.bytes")
    );
    let unsent = RawConnection::open(&http, &post_head(2001, "Expect: 100-continue\r\n")).reply();
    assert_eq!((unsent.status, unsent.header("connection")), (413, Some("close")));
    assert_eq!(records_stored(&http), 1);

    let mut reused = RawConnection::open(&http, &(post_head(2001, "") + &padded(2001)));
    assert_eq!(reused.reply().status, 413);
    assert_eq!(reused.send(&post_head(2000, "Expect: 100-continue\r\n")).reply().status, 100);
    assert_eq!(reused.send(&padded(2000)).reply().ok()["offsets"][0]["offset"], 1);
}

#[test]
fn the_size_limit_applies_to_a_decompressed_gzip_body() {
    let (broker, http) = start(&serve().set("highwater.http.max.request.bytes=2000"));
    let zipped = http.with_header("Content-Encoding", "gzip");
    let whole = gzip(RECORD);
    assert_eq!(zipped.post("/topics/t", JSON, gzip(&padded(2001))).status, 413);
    assert_eq!(zipped.post("/topics/t", JSON, &whole[..whole.len() - 1]).status, 400);
    assert_eq!(zipped.post("/topics/t", JSON, RECORD).status, 400);
    assert_eq!(http.with_header("Content-Encoding", "br").post("/topics/t", JSON, RECORD).status, 415);
    zipped.post("/topics/t", JSON, whole).ok();
    let v3 = format!("/v3/clusters/{}/topics/t/records", broker.ready_value("cluster_id").unwrap());
    let report = zipped.post(&v3, "application/json", gzip(r#"{"value":{"type":"JSON","data":1}}"#)).ok();
    assert_eq!(report["offset"], 2);
}

#[test]
fn stalled_large_bodies_do_not_block_small_ones() {
    const LARGEST: usize = 16 << 20;
    let (_broker, http) = start(&serve());
    let all_but_a_byte = post_head(LARGEST, "") + &"?".repeat(LARGEST - 1);
    let mut stalled = Vec::from_iter((0..10).map(|_| RawConnection::open(&http, &all_but_a_byte)));
    http.post("/topics/t", JSON, RECORD).ok();

    let replies = Vec::from_iter(stalled.iter_mut().map(|raw| raw.send("?").reply()));
    let refused = replies.iter().find(|reply| reply.status == 503).expect("ten of them exceed the memory");
    assert_eq!(refused.header("retry-after"), Some("1"));
    assert_eq!(
        RawConnection::open(&http, &all_but_a_byte).send("?").reply().status,
        400,
        "the memory is free again"
    );
}
