//! Restores with `allow.everyone.if.no.acl.found=true`, by an operator who has no grant on the topics.

use super::omissions::{SAVE_TEN_ORDERS, assert_line};
use super::{Fixture, address};
use crate::broker::harness::Broker;

fn open_broker(fixture: &Fixture, data: &str) -> Broker {
    let settings = [
        "authorizer.class.name=StandardAuthorizer",
        "allow.everyone.if.no.acl.found=true",
        "highwater.tiering.metadata.interval.ms=900000",
    ];
    fixture.broker(data).args(settings.into_iter().flat_map(|setting| ["--set", setting])).start()
}

#[test]
fn first_grants_count_as_protection() {
    const GRANT: &str = "acl allow -u ada -o read -t orders";
    let fixture = Fixture::new();
    let old = open_broker(&fixture, "old");
    let bootstrap = address(&old);
    fixture.run_ok(&bootstrap, "topic create rides --partitions 1");
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    let at = jiff::Timestamp::now().as_millisecond();
    fixture.run_all(&bootstrap, &[GRANT, "backup now", "acl allow -u bob -o read -t rides"]);
    let report = fixture.run_ok(&bootstrap, "restore URL --topic orders --as copy");
    assert!(report.contains("was not compared") && !report.contains("could not be uploaded"), "{report}");

    fixture.run_all(&bootstrap, &["acl remove -t orders", "topic delete orders"]);
    fixture.assert_fails(&bootstrap, "restore URL --topic orders", "they were protected before");
    fixture.run_all(&bootstrap, &[GRANT, "restore URL --topic orders"]);
    old.kill();

    let new = open_broker(&fixture, "new");
    let restore = format!("restore URL --force --at @{at}");
    fixture.assert_fails(&address(&new), &restore, "may be open to everyone");
    let report = fixture.run_ok(&address(&new), &format!("{restore} --allow-weaker-settings"));
    assert_line(&report, &["grants of other backups", "User:ada"]);
    assert_line(&report, &["lacks these grants", "User:bob"]);
    fixture.assert_fails(&address(&new), "consume orders", "TOPIC_AUTHORIZATION_FAILED");
}
