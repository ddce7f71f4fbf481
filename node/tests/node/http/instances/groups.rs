//! Instances as members of a group.

use super::*;

#[test]
fn an_automatic_commit_waits_for_the_next_poll_or_the_deletion() {
    let (_broker, http) = start(&serve());
    write(&http, "t", 0, 0..2);
    let reader = Instance::subscriber(&http, &json!({}));
    reader.read(2);
    assert_eq!(reader.committed(0), Some(0));
    write(&http, "t", 0, 2..3);
    reader.read(1);
    assert_eq!(reader.committed(0), Some(2));

    let non_member = Instance::create(&http, &json!({}));
    assert_eq!(non_member.post("offsets", &offset(0, 9)).refusal(), (409, 40903));
    reader.delete();
    assert_eq!(non_member.committed(0), Some(3));
}

#[test]
fn an_idle_instance_expires_and_its_last_response_is_redelivered() {
    let (broker, http) = start(&serve().set("highwater.http.consumer.idle.ms=4000"));
    write(&http, "t", 0, 0..2);
    let first = Instance::subscriber(&http, &json!({}));
    first.read(2);
    broker.wait_for_log("an idle consumer instance ends");
    assert_eq!(first.get("records").refusal(), (404, 40403));
    assert_eq!(Instance::subscriber(&http, &json!({})).read(2), [0, 1]);
}

#[test]
fn a_partition_is_reassigned_only_after_its_records_are_processed() {
    let (_broker, http) = start(&serve());
    write(&http, "t", 0, 0..1);
    write(&http, "t", 1, 1..2);
    let first = Instance::subscriber(&http, &json!({"fetch.min.bytes": 2}));
    assert_eq!(first.poll("timeout=20000"), [0, 1]);
    let second = Instance::subscriber(&http, &json!({}));
    until("the revocation", || first.assigned() == 1);
    assert!(second.poll("timeout=1").is_empty());
    assert_eq!(second.assigned(), 0);

    write(&http, "t", 0, 10..11);
    write(&http, "t", 1, 11..12);
    let mut values = [first.read(1), second.read(1)].concat();
    values.sort_unstable();
    assert_eq!(values, [10, 11]);
}

#[test]
fn after_a_name_conflict_leaving_does_not_commit_the_last_poll() {
    let (_broker, http) = start(&serve());
    write(&http, "t", 0, 0..2);
    let settings = json!({"name": "a", "max.poll.records": 1});
    let create_again = || assert_eq!(http.post("/consumers/g", V2, settings.to_string()).status, 409);
    for route in ["", "/subscription"] {
        let crashed = Instance::subscriber(&http, &settings);
        assert_eq!(crashed.read(1), [0]);
        create_again();
        assert_eq!(crashed.committed(0), Some(0));
        assert_eq!(http.delete(&format!("{}{route}", crashed.path)).status, 204);
        http.delete(&crashed.path);
    }

    let reader = Instance::subscriber(&http, &settings);
    for value in 0..2 {
        create_again();
        assert_eq!(reader.read(1), [value]);
    }
    reader.delete();
    assert_eq!(Instance::create(&http, &json!({})).committed(0), Some(2));
}

#[test]
fn an_instance_can_shorten_its_idle_timeout_but_not_extend_it() {
    let (broker, http) = start(&serve());
    assert_eq!(http.post("/consumers/g", V2, r#"{"max.poll.interval.ms": 300001}"#).refusal(), (422, 42204));
    let reader = Instance::create(&http, &json!({"max.poll.interval.ms": 1000}));
    broker.wait_for_log("an idle consumer instance ends");
    until("the end of the instance", || reader.get("assignments").status == 404);
}
