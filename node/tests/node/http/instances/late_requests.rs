//! Requests that arrive after their instance was deleted, or while a poll is still running.

use super::*;

#[test]
fn requests_to_a_deleted_instance_do_not_reach_its_successor() {
    let (_broker, http) = start(&serve());
    write(&http, "t", 0, 0..3);
    let settings = json!({"name": "a", "auto.commit.enable": false});
    let old = Instance::subscriber(&http, &settings);
    old.delete();
    let new = Instance::subscriber(&http, &settings);
    assert_eq!(retry_unavailable(|| old.get("records")).refusal(), (404, 40403));
    assert_eq!(new.read(3), [0, 1, 2]);
    assert_eq!(retry_unavailable(|| old.post("offsets", &json!({}))).refusal(), (404, 40403));
    assert_eq!(retry_unavailable(|| http.delete(&old.path)).refusal(), (404, 40403));
    assert_eq!(http.delete(&new.path.replacen("/g/", "/other/", 1)).refusal(), (404, 404));
    assert_eq!(new.committed(0), None);

    let by_name = Instance { http, path: "/consumers/g/instances/a".into() };
    by_name.post_ok("offsets", &json!({}));
    assert_eq!(new.committed(0), Some(3));
}

#[test]
fn a_commit_does_not_cover_the_poll_that_it_interrupts() {
    let (_broker, http) = start(&serve());
    write(&http, "t", 0, 0..3);
    let reader = Instance::subscriber(&http, &json!({"fetch.min.bytes": 1000}));
    let observer = Instance::create(&http, &json!({}));
    std::thread::scope(|scope| {
        let abandoned = scope.spawn(|| reader.poll("timeout=60000"));
        // The poll commits its start position, reads the records, and then waits for more.
        until("the poll", || observer.committed(0) == Some(0));
        reader.post_ok("offsets", &json!({}));
        assert_eq!(observer.committed(0), Some(0));
        assert!(abandoned.join().unwrap().is_empty());
    });
    assert_eq!(reader.read(3), [0, 1, 2]);
}

#[test]
fn numbered_polls_repeat_a_lost_response_and_never_commit_it() {
    for auto_commit in [false, true] {
        let (_broker, http) = start(&serve());
        write(&http, "t", 0, 0..3);
        let reader = Instance::subscriber(&http, &json!({"auto.commit.enable": auto_commit}));
        assert_eq!(reader.poll("timeout=20000&max_bytes=1&poll=1&received=0"), [0]);
        // The client never sees this response.
        assert_eq!(reader.poll("timeout=20000&poll=2&received=1"), [1, 2]);
        for (commit, status) in [("offsets?received=1", 200), ("offsets", 400), ("offsets?received=9", 409)] {
            assert_eq!(reader.post(commit, &json!({})).status, status, "{commit}");
            assert_eq!(reader.committed(0), Some(1));
        }
        assert_eq!(reader.poll("timeout=20000&max_bytes=1&poll=4&received=1"), [1]);
        assert_eq!(reader.committed(0), Some(1));
        for delayed_poll in ["records?poll=3&received=1", "records?poll=4&received=1"] {
            assert_eq!(reader.get(delayed_poll).refusal(), (409, 40903));
        }
        assert_eq!(reader.get("records?poll=5").status, 400);
        reader.post("offsets?received=4", &json!({})).ok();
        assert_eq!(reader.committed(0), Some(2));
        assert_eq!(reader.poll("timeout=20000&poll=5&received=4"), [2]);
        reader.delete();
        assert_eq!(Instance::create(&http, &json!({})).committed(0), Some(2));
    }
}

#[test]
fn numbered_polls_refuse_latest_but_can_start_at_the_end() {
    let (_broker, http) = start(&serve());
    write(&http, "t", 0, 0..1);
    let refused = Instance::subscriber(&http, &json!({"auto.offset.reset": "latest"}));
    assert_eq!(refused.get("records?poll=1&received=0").status, 400);
    refused.delete();

    let reader = Instance::subscriber(&http, &json!({"auto.offset.reset": "earliest"}));
    reader.post_ok("positions/end", &json!({"partitions": []}));
    reader.post_ok("offsets", &json!({}));
    write(&http, "t", 0, 1..3);
    assert_eq!(reader.poll("timeout=20000&poll=1&received=0"), [1, 2]);
    assert_eq!(reader.committed(0), Some(1));
}

#[test]
fn an_implicit_commit_moves_behind_an_explicit_one_only_after_a_seek() {
    let (_broker, http) = start(&serve());
    write(&http, "t", 0, 0..3);
    let offsets = |offset: i64| json!({"offsets": [{"topic": "t", "partition": 0, "offset": offset}]});
    let reader = Instance::subscriber(&http, &json!({"auto.commit.enable": true}));
    assert_eq!(reader.poll("timeout=20000&poll=1&received=0"), [0, 1, 2]);
    reader.post_ok("offsets", &offsets(2));
    reader.post("offsets?received=0", &json!({})).ok();
    assert_eq!(reader.committed(0), Some(3));
    reader.delete();

    let successor = Instance::subscriber(&http, &json!({}));
    assert_eq!(successor.committed(0), Some(3));
    successor.post_ok("offsets", &offsets(2));
    successor.post_ok("positions", &offsets(1));
    successor.post_ok("offsets", &json!({}));
    assert_eq!(successor.committed(0), Some(1));
}

#[test]
fn poll_numbers_never_acknowledge_an_unnumbered_poll() {
    let (_broker, http) = start(&serve());
    write(&http, "t", 0, 0..3);
    let reader = Instance::subscriber(&http, &json!({"max.poll.records": 1}));
    assert_eq!(reader.read(1), [0]);
    assert_eq!(reader.post("offsets?received=0", &json!({})).status, 400);
    assert_eq!(reader.get("records?poll=1&received=0").status, 400);
    reader.post_ok("offsets", &json!({}));

    assert_eq!(reader.poll("timeout=20000&poll=1&received=0"), [1]);
    assert_eq!(reader.get("records").status, 400);
    reader.post("offsets?received=0", &json!({})).ok();
    assert_eq!(reader.committed(0), Some(1));
}
