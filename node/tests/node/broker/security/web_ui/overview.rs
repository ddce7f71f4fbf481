//! The Overview's problems and history, the cluster's name, and what a user without permissions sees of them.

use super::*;

#[tokio::test]
async fn history_and_problems_need_no_open_view_and_respect_the_acls() {
    let broker = serve().start();
    let client = connect(&broker, "root").await;
    client.create_topic("secrets", 1, &[]).await;
    run(&broker, "root", "group reset-offsets billing --topic secrets --to-earliest --execute");
    client.append("secrets", 0, &[b"one", b"two"]).await.unwrap();

    // The last row is the current rate. All others come from the history.
    let has_past_records = |overview: &Value| {
        overview["history"].as_array().unwrap().iter().rev().skip(1).any(|row| row[1].as_f64() > Some(0.0))
    };
    let root = Tab::of(&broker, "root");
    wait_until("the history has the records, and the group without members is a problem", || {
        let overview = root.get("overview").1;
        let link = json!({ "view": "group", "name": "billing" });
        has_past_records(&overview)
            && overview["problems"].as_array().unwrap().iter().any(|problem| problem["link"] == link)
    });

    let ada = Tab::of(&broker, "ada");
    let overview = ada.get("overview").1;
    assert!(!has_past_records(&overview), "{overview}");
    assert!(["billing", "secrets"].iter().all(|name| !overview.to_string().contains(name)), "{overview}");
    assert_eq!(overview["problems"][0]["kind"], "check_forbidden");
    run(&broker, "root", "acl allow -u ada -o describe --topic secrets");
    let overview = ada.get("overview").1;
    assert!(has_past_records(&overview) && overview["history"][0][2].is_null(), "{overview}");
}

#[test]
fn the_name_and_colour_change_without_a_restart() {
    let broker = serve().set("highwater.cluster.name=staging").start();
    assert_eq!(Tab::of(&broker, "ada").get("about").1["cluster"]["name"], "staging");
    run(&broker, "root", "config set highwater.cluster.name=production highwater.cluster.color=red");
    let expected = json!({ "name": "production", "color": "red", "id": null });
    assert_eq!(Tab::unauthenticated(&broker).get("login").1["cluster"], expected);
}

#[test]
fn a_stream_disables_proxy_buffering_and_reports_a_denial_with_its_status() {
    let broker = serve().start();
    let mut stream = Tab::of(&broker, "ada").follow("mirrors");
    assert!(stream.any(|line| line == "x-accel-buffering: no"));
    assert!(stream.any(|line| line == "status: 403"));
}

#[tokio::test]
async fn a_reset_preview_does_not_count_deleted_records_as_skipped() {
    let broker = serve().start();
    let client = connect(&broker, "root").await;
    client.create_topic("orders", 1, &[]).await;
    client.append("orders", 0, &[b"a", b"b", b"c"]).await.unwrap();
    run(&broker, "root", "group reset-offsets billing --topic orders --to-earliest --execute");
    run(&broker, "root", "topic trim orders --before-offset 2 --execute");
    let root = Tab::of(&broker, "root");
    for (to, skipped) in [("to-earliest", "skip 0"), ("to-latest", "skip 1")] {
        let preview =
            root.send("POST /api/actions/reset-offsets", &json!({ "group": "billing", "to": to })).1;
        assert_contains(&preview.to_string(), &[skipped, "2 unread records are already deleted"]);
    }
}
