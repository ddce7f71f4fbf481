//! The web UI's check of the backup before a topic's deletion.

use super::{Serve, Tab, assert_contains};
use serde_json::json;

#[test]
fn a_deletion_needs_force_if_the_backup_cannot_be_checked() {
    let root = tempfile::tempdir().unwrap();
    let serve = |data: &str| {
        Serve::at(&root.path().join(data))
            .set(&format!("highwater.tiering.url=file://{}", root.path().join("store").display()))
            .set("highwater.tiering.backup=true")
    };
    let one = serve("one")
        .args(["--admin", "127.0.0.1:0", "--admin-write"])
        .set("highwater.admin.password=secret")
        .start();
    let controllers = format!("1@{}", one.ready_value("peer").unwrap());
    let two = serve("two").args(["--node-id", "2", "--initial-controllers", &controllers]).start();
    one.command("topic create words --partitions 2 --replication-factor 1");
    one.command("backup now");
    two.stop_cleanly();

    let tab = Tab::unauthenticated(&one).with("Authorization: Bearer secret");
    let (status, refusal) = tab.act("delete-topic", json!({ "topic": "words", "confirm": "words" }));
    assert_ne!(status, 200, "{refusal}");
    assert_contains(&refusal.to_string(), &["the backup of words was not checked", "--force"]);
    let (status, outcome) =
        tab.act("delete-topic", json!({ "topic": "words", "confirm": "words", "force": true }));
    assert_eq!(status, 200, "{outcome}");
    assert_contains(&outcome.to_string(), &["the backup of words was not checked"]);
}
