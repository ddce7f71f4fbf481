//! Restores into a cluster whose ACLs differ from those of the backed-up one.

use super::omissions::{PRODUCE, SAVE_TEN_ORDERS, assert_line, at_now};
use super::{Fixture, address};

#[test]
fn a_clone_needs_an_order_if_the_new_cluster_has_wider_grants() {
    let [fixture, staging_fixture] = [Fixture::new(), Fixture::new()];
    let brokers = [&fixture, &staging_fixture].map(|fixture| fixture.idle_broker("data"));
    let [production, staging] = brokers.each_ref().map(address);
    fixture.run_ok(&production, "acl allow -u bob -o read -t orders");
    fixture.run_all(&production, SAVE_TEN_ORDERS);
    fixture.run_ok(&staging, "acl allow -u dev -o read -t *");
    fixture.assert_fails(&staging, "restore URL --read-only", "User:dev");
    fixture.run_ok(&staging, "restore URL --read-only --allow-weaker-settings");
}

#[test]
fn a_topic_from_an_earlier_time_has_the_protection_of_its_last_backup() {
    let [fixture, staging_fixture] = [Fixture::new(), Fixture::new()];
    let brokers = [&fixture, &staging_fixture].map(|fixture| fixture.idle_broker("data"));
    let [production, staging] = brokers.each_ref().map(address);
    fixture
        .run_all(&production, &["acl allow -u bob -o read -t orders", "acl allow -u eve -o read -t orders"]);
    fixture.run_all(&production, SAVE_TEN_ORDERS);
    let restore = format!("restore URL --read-only --topic orders {}", at_now());
    fixture.run_all(&production, &[PRODUCE, "backup now", "acl remove --user eve --topic orders"]);
    fixture.run_all(&production, &["acl deny -u zoe -o read -t orders", "backup now"]);

    assert_line(&fixture.run_ok(&staging, &restore), &["they do not return", "User:eve"]);
    let acls = fixture.run_ok(&staging, "acl list");
    assert!(acls.contains("bob") && acls.contains("zoe") && !acls.contains("eve"), "{acls}");
}

#[test]
fn a_topic_comes_with_the_schemas_that_were_uploaded_after_the_newest_backup() {
    let [fixture, staging_fixture] = [Fixture::new(), Fixture::new()];
    let production = fixture.idle_broker("data");
    fixture.run_ok(&address(&production), "schema register other-value order.avsc");
    fixture.run_all(&address(&production), SAVE_TEN_ORDERS);
    let backups = fixture.objects_named("/metadata/");
    fixture.run_all(&address(&production), &["schema register orders-value order.avsc", "backup now"]);
    production.kill();
    for later in fixture.objects_named("/metadata/").iter().filter(|path| !backups.contains(path)) {
        std::fs::remove_file(later).unwrap();
    }

    let staging = staging_fixture.idle_broker("data");
    fixture.run_ok(&address(&staging), "restore URL --read-only --topic orders");
    assert_line(&fixture.run_ok(&address(&staging), "schema list"), &["orders-value"]);
}
