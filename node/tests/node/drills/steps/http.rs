//! Steps that write and stream records over HTTP, with `curl`.

use super::data;
use crate::drills::drill::{Drill, highwater};
use crate::drills::failure::{DrillResult, Failure, Oracle};
use crate::drills::http::{self, FOLLOWED_KEY, status};
use crate::drills::ledger::{Key, Value};
use crate::drills::plan::Rng;
use crate::drills::recovery;

const IDLE_STREAMS: u64 = 200;

/// Posts to a random node. The request may fail, but only with a retriable error.
pub(super) fn post(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let node = drill.pick_node(rng);
    let output = http::post(drill, "ops", node, rng.pick(&[FOLLOWED_KEY, FOLLOWED_KEY, "rider-8"]));
    if [0, 200, 503].contains(&status(&output)) {
        return Ok(());
    }
    Err(Failure::new(Oracle::Recoverability, "a valid request gets neither 200 nor 503", output.combined()))
}

/// Posts a valid record followed by an invalid one. The ledger gets neither, so the audit fails if the first is stored.
pub(super) fn post_invalid(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let rest = rng.pick(&[
        r#"{"value":"#,
        r#"{"value":1,"partition":9}]}"#,
        r#"{"value":1,"partition":"first"}]}"#,
        r#"{"value":"%02000000d"}]}"#,
    ]);
    let number = drill.unique_number();
    let node = drill.pick_node(rng);
    let output =
        drill.run(&format!(r#"printf '{{"records":[{{"value":"record-{number}"}},{rest}' | post {node} @-"#));
    if matches!(status(&output), 0 | 400..500 | 503) {
        return Ok(());
    }
    Err(Failure::new(Oracle::NoFalseSuccess, "an invalid request is not refused", output.combined()))
}

/// Briefly resumes each stream on a random node.
pub(super) fn follow(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    for stream in 0..drill.http.streams.len() {
        let node = drill.pick_node(rng);
        http::follow(drill, stream, node);
    }
    Ok(())
}

/// Stops a node while a stream is open and records are posted.
pub(super) fn interrupt(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    let stream = rng.pick(&[0, 1]);
    let line = http::follow_line(drill, stream, drill.pick_node(rng), 4);
    drill.run_setup(&format!("{line} >events 2>/dev/null & follower=$!"));
    post(drill, rng)?;
    let node = drill.pick_node(rng);
    drill.stop(node, !rng.one_in(3))?;
    post(drill, rng)?;
    drill.start(node)?;
    post(drill, rng)?;
    let received = drill.run("wait $follower; cat events").stdout;
    drill.http.streams[stream].ingest(&received);
    Ok(())
}

/// Gives the user `rider` random ACLs. HTTP must then allow exactly what Kafka's protocol allows.
pub(super) fn permissions(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    recovery::recover(drill)?;
    if http::is_damaged(drill) {
        return Ok(());
    }
    drill.ledger.record_indeterminate(Key::Acl { user: "rider".to_owned() }, Value::Any);
    for _ in 0..2 {
        let verb = rng.pick(&["allow", "allow", "allow", "deny"]);
        let operation = rng.pick(&["read", "write", "describe", "all"]);
        let topic = rng.pick(&["orders", "orders", "'*'", "pairs"]);
        drill.require(&highwater(&format!(
            "acl {verb} --user rider --operation {operation} --topic {topic}"
        )))?;
    }
    let node = drill.pick_node(rng);
    // Retry, because an ACL reaches the nodes at different times.
    drill.retry(drill.timeout, |drill| {
        let text = format!("record-{}", drill.unique_number());
        let produce = format!("echo {text} | as_rider produce orders -p 0");
        drill.ledger.record_indeterminate(
            Key::Record { topic: "orders".to_owned(), partition: 0, text },
            Value::of(1),
        );
        let lines = [produce.as_str(), "as_rider consume orders --from earliest >/dev/null"];
        let expected = lines.map(|line| if drill.run(line).is_ok() { 200 } else { 403 });
        let written = status(&http::post(drill, "rider", node, "rider-8"));
        let followed =
            drill.run(&format!("user=rider follow {node} 1 from=latest")).stderr.trim().parse().unwrap_or(0);
        if [written, followed] == expected {
            return Ok(());
        }
        let detail = format!("writing and reading get {written} and {followed}, instead of {expected:?}");
        Err(Failure::new(Oracle::NoFalseSuccess, "HTTP and Kafka's protocol allow different things", detail))
    })
}

/// Opens streams that no client reads. They must cause no fetches of their own, and the other streams must continue.
pub(super) fn idle_streams(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    recovery::recover(drill)?;
    let node = drill.pick_node(rng);
    let metric = |drill: &mut Drill, name: &str| -> DrillResult<u64> {
        let output = drill.require_output(&format!("metric {node} {name}"))?;
        Ok(output.stdout.trim().parse().expect("the metric is a whole number"))
    };
    drill.require(&format!("idle_streams {node} {IDLE_STREAMS}"))?;
    drill.retry(drill.timeout, |drill| {
        let before = metric(drill, "highwater_http_stream_fetches_total")?;
        data::require_record(drill, "orders", 0, 0)?;
        http::follow(drill, 0, node);
        let fetches = metric(drill, "highwater_http_stream_fetches_total")? - before;
        let open = metric(drill, "highwater_http_streams")?;
        if open >= IDLE_STREAMS && fetches < IDLE_STREAMS / 2 {
            return Ok(());
        }
        let detail = format!("{open} streams are open, and one record took {fetches} fetches");
        Err(Failure::new(Oracle::NoFalseSuccess, "idle streams do not share their fetches", detail))
    })?;
    http::audit(drill)?;
    drill.run_setup("idle_streams");
    Ok(())
}
