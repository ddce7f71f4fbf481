//! Steps that write and stream records over HTTP, with `curl`.

use super::data;
use crate::drills::drill::{Drill, highwater};
use crate::drills::failure::{Checked, Failure, Oracle};
use crate::drills::http::{self, FOLLOWED_KEY, status};
use crate::drills::ledger::{Key, Value};
use crate::drills::plan::Dice;
use crate::drills::way_out;

const IDLE_STREAMS: u64 = 200;

/// Posts to any node. It may fail, but not with a status that tells the client to give up.
pub(super) fn post(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let node = drill.pick_node(dice);
    let ran = http::post(drill, "ops", node, dice.pick(&[FOLLOWED_KEY, FOLLOWED_KEY, "rider-8"]));
    if [0, 200, 503].contains(&status(&ran)) {
        return Ok(());
    }
    Err(Failure::new(Oracle::ThereIsAWayOut, "a valid request gets neither 200 nor 503", ran.said()))
}

/// Posts a valid record and a mistake behind it. The ledger gets neither, so the audit fails if the first one is stored.
pub(super) fn post_mistake(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let rest = dice.pick(&[
        r#"{"value":"#,
        r#"{"value":1,"partition":9}]}"#,
        r#"{"value":1,"partition":"first"}]}"#,
        r#"{"value":"%02000000d"}]}"#,
    ]);
    let number = drill.fresh_number();
    let node = drill.pick_node(dice);
    let ran =
        drill.act(&format!(r#"printf '{{"records":[{{"value":"record-{number}"}},{rest}' | post {node} @-"#));
    if matches!(status(&ran), 0 | 400..500 | 503) {
        return Ok(());
    }
    Err(Failure::new(Oracle::SuccessIsTrue, "an invalid request is not refused", ran.said()))
}

/// Resumes each stream on any node, for a moment.
pub(super) fn follow(drill: &mut Drill, dice: &mut Dice) -> Checked {
    for stream in 0..drill.http.streams.len() {
        let node = drill.pick_node(dice);
        http::follow(drill, stream, node);
    }
    Ok(())
}

/// A node ends while a stream is open and records are posted.
pub(super) fn interrupt(drill: &mut Drill, dice: &mut Dice) -> Checked {
    let stream = dice.pick(&[0, 1]);
    let line = http::follow_line(drill, stream, drill.pick_node(dice), 4);
    drill.arrange(&format!("{line} >events 2>/dev/null & follower=$!"));
    post(drill, dice)?;
    let node = drill.pick_node(dice);
    drill.end(node, !dice.one_in(3))?;
    post(drill, dice)?;
    drill.start(node)?;
    post(drill, dice)?;
    let received = drill.act("wait $follower; cat events").stdout;
    drill.http.streams[stream].take(&received);
    Ok(())
}

/// Gives the user `rider` random ACLs. HTTP must then allow exactly what Kafka's protocol allows.
pub(super) fn permissions(drill: &mut Drill, dice: &mut Dice) -> Checked {
    way_out::mend(drill)?;
    if http::is_damaged(drill) {
        return Ok(());
    }
    drill.ledger.doubt(Key::Acl { user: "rider".to_owned() }, Value::Any);
    for _ in 0..2 {
        let verb = dice.pick(&["allow", "allow", "allow", "deny"]);
        let operation = dice.pick(&["read", "write", "describe", "all"]);
        let topic = dice.pick(&["orders", "orders", "'*'", "pairs"]);
        drill.insist(&highwater(&format!(
            "acl {verb} --user rider --operation {operation} --topic {topic}"
        )))?;
    }
    let node = drill.pick_node(dice);
    // The nodes learn of an ACL one after the other.
    drill.retry(drill.patience, |drill| {
        let text = format!("record-{}", drill.fresh_number());
        let produce = format!("echo {text} | as_rider produce orders -p 0");
        drill.ledger.doubt(Key::Record { topic: "orders".to_owned(), partition: 0, text }, Value::of(1));
        let lines = [produce.as_str(), "as_rider consume orders --from earliest >/dev/null"];
        let expected = lines.map(|line| if drill.act(line).is_ok() { 200 } else { 403 });
        let written = status(&http::post(drill, "rider", node, "rider-8"));
        let followed =
            drill.act(&format!("user=rider follow {node} 1 from=latest")).stderr.trim().parse().unwrap_or(0);
        if [written, followed] == expected {
            return Ok(());
        }
        let detail = format!("writing and reading get {written} and {followed}, instead of {expected:?}");
        Err(Failure::new(Oracle::SuccessIsTrue, "HTTP and Kafka's protocol allow different things", detail))
    })
}

/// Opens streams that nobody reads. They must cause no fetches of their own, and the other streams must go on.
pub(super) fn crowd(drill: &mut Drill, dice: &mut Dice) -> Checked {
    way_out::mend(drill)?;
    let node = drill.pick_node(dice);
    let metric = |drill: &mut Drill, name: &str| -> Checked<u64> {
        let ran = drill.insist_on_answer(&format!("metric {node} {name}"))?;
        Ok(ran.stdout.trim().parse().expect("the metric is a whole number"))
    };
    drill.insist(&format!("crowd {node} {IDLE_STREAMS}"))?;
    drill.retry(drill.patience, |drill| {
        let before = metric(drill, "highwater_http_stream_fetches_total")?;
        data::insist_on_record(drill, "orders", 0, 0)?;
        http::follow(drill, 0, node);
        let fetches = metric(drill, "highwater_http_stream_fetches_total")? - before;
        let open = metric(drill, "highwater_http_streams")?;
        if open >= IDLE_STREAMS && fetches < IDLE_STREAMS / 2 {
            return Ok(());
        }
        let detail = format!("{open} streams are open, and one record took {fetches} fetches");
        Err(Failure::new(Oracle::SuccessIsTrue, "idle streams do not share their fetches", detail))
    })?;
    http::audit(drill)?;
    drill.arrange("crowd");
    Ok(())
}
