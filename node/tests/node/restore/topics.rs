//! A restored topic has its schemas, and all of its records up to the requested time.

use super::omissions::{SAVE_TEN_ORDERS, at_now};
use super::{Fixture, address, numbers};
use crate::broker::harness::TEST_TIMEOUT;
use crate::retry::Retry;

#[test]
fn a_topic_is_restored_with_its_schemas_unless_their_ids_conflict() {
    let fixture = Fixture::new();
    let staging_fixture = Fixture::new();
    let brokers = [&fixture, &staging_fixture]
        .map(|fixture| fixture.broker("data").args(["--schemas", "127.0.0.1:0"]).start());
    let [production, staging] = brokers.each_ref().map(address);
    for field in ["age", "cents", "seats"] {
        let schema =
            format!(r#"{{"type":"record","name":"R","fields":[{{"name":"{field}","type":"long"}}]}}"#);
        std::fs::write(fixture.dir.path().join(format!("{field}.avsc")), schema).unwrap();
        std::fs::write(fixture.dir.path().join(format!("{field}.json")), format!(r#"{{"{field}":7}}"#))
            .unwrap();
    }
    // Only the records of `orders` show which subject they need.
    for (topic, subject, field) in [("riders", "riders-value", "age"), ("orders", "shop.Order", "cents")] {
        fixture.run_ok(&production, &format!("topic create {topic} --partitions 1"));
        fixture.run_ok(&production, &format!("schema register {subject} {field}.avsc"));
        fixture.run_ok(&production, &format!("produce {topic} --schema {subject} --file {field}.json"));
    }
    fixture.run_ok(&production, "backup now");
    fixture.run_ok(&staging, "schema register cars-value seats.avsc");
    fixture.run_ok(&staging, "backup now");

    fixture.assert_fails(
        &staging,
        "restore URL --read-only --topic riders",
        "its id means another schema here",
    );
    let report = fixture.run_ok(&staging, "restore URL --read-only --topic orders");
    assert!(report.contains("`describe` on these topics: shop.Order."), "{report}");
    assert!(fixture.run_ok(&staging, "schema show shop.Order").contains("cents"));
    assert!(!fixture.run_ok(&staging, "schema list").contains("riders"));

    fixture.run_ok(&production, "restore URL --topic riders --as old");
    assert!(fixture.run_ok(&production, "consume old --decode").contains("age"));
    assert!(fixture.run_ok(&production, "schema show old-value").contains("age"));

    fixture.run_ok(&production, "schema register other-value seats.avsc");
    fixture.assert_fails(&production, "restore URL --topic riders --as other", "other-value");

    // The subject of a first attempt returns, and so does a schema that was purged before its topic was deleted.
    for args in ["topic delete old", "schema delete old-value", "restore URL --topic riders --as old"] {
        fixture.run_ok(&production, args);
    }
    assert!(fixture.run_ok(&production, "schema show old-value").contains("age"));
    for args in [
        "schema delete shop.Order --permanent",
        "backup now",
        "topic delete orders",
        "restore URL --topic orders",
    ] {
        fixture.run_ok(&production, args);
    }
    assert!(fixture.run_ok(&production, "consume orders --decode").contains("cents"));
}

#[test]
fn a_copy_has_the_records_that_awaited_their_upload_or_were_uploaded_again() {
    let fixture = Fixture::new();
    let broker = fixture.broker("data").start();
    let bootstrap = address(&broker);
    for args in [
        "config set highwater.tiering.interval.ms=900000",
        "topic create orders --partitions 1",
        "produce orders --file ten.txt",
        "backup now",
    ] {
        fixture.run_ok(&bootstrap, args);
    }
    let mut first_chunks = fixture.objects();
    first_chunks.retain(|path| path.extension().is_some_and(|extension| extension == "piece"));
    fixture.run_ok(&bootstrap, "produce orders --file ten.txt");
    let timestamp = jiff::Timestamp::now().as_millisecond();
    fixture.run_ok(&bootstrap, "produce orders --file ten.txt");
    fixture.run_ok(&bootstrap, &format!("restore URL --topic orders --as first --at @{timestamp}"));
    assert_eq!(fixture.run_ok(&bootstrap, "consume first"), numbers(0..10).repeat(2));

    fixture.assert_fails(
        &bootstrap,
        "restore URL --topic orders --as expired --set retention.ms=1",
        "would be deleted at once",
    );

    first_chunks.iter().for_each(|chunk| std::fs::remove_file(chunk).unwrap());
    fixture.run_ok(&bootstrap, "backup now orders");
    fixture.run_ok(&bootstrap, &format!("restore URL --topic orders --as second --at @{timestamp}"));
    assert_eq!(fixture.run_ok(&bootstrap, "consume second"), numbers(0..10).repeat(2));

    let manifests = fixture
        .objects()
        .into_iter()
        .filter(|path| path.extension().is_some_and(|extension| extension == "list"));
    manifests.for_each(|manifest| std::fs::remove_file(manifest).unwrap());
    fixture.run_ok(&bootstrap, "backup now orders");
    fixture.run_ok(&bootstrap, &format!("restore URL --topic orders --as third --at @{timestamp}"));
    assert_eq!(fixture.run_ok(&bootstrap, "consume third"), numbers(0..10).repeat(2));
}

#[test]
fn a_backdated_record_is_restored_with_its_later_schema() {
    let fixtures = [Fixture::new(), Fixture::new(), Fixture::new()];
    let brokers = fixtures.each_ref().map(|fixture| fixture.idle_broker("data"));
    let [source, rescue, clone] = brokers.each_ref().map(address);
    let fixture = &fixtures[0];
    let write = |name: &str, text: &str| std::fs::write(fixture.dir.path().join(name), text).unwrap();
    write(
        "cents.avsc",
        r#"{"type":"record","name":"Order","fields":[{"name":"cents","type":"int","default":0}]}"#,
    );
    write("other.avsc", r#""long""#);
    write("old.json", r#"{"partition":0,"timestamp":1000,"value":"\u0000\u0000\u0000\u0000\u0002\u0004"}"#);
    fixture.run_all(&source, &["topic create orders --partitions 1 --config retention.ms=-1", "backup now"]);
    let before_registry = at_now();
    fixture.run_all(&source, &["schema register orders-value order.avsc", "backup now"]);
    let restore = format!("restore URL --read-only --topic orders {}", at_now());
    fixture.run_all(
        &source,
        &[
            "schema register orders-value cents.avsc",
            "produce orders --from-json --file old.json",
            "backup now",
        ],
    );

    fixture.run_ok(&rescue, &restore);
    fixture.run_ok(&clone, &format!("restore URL --read-only {before_registry}"));
    for target in [&rescue, &clone] {
        assert!(fixture.run_ok(target, "consume orders --decode").contains("cents"));
    }
    assert!(!fixture.run_ok(&rescue, "schema show orders-value").contains("cents"));
    assert!(!fixture.run_ok(&clone, "schema list").contains("orders-value"));
    // The source continues to assign ids.
    assert!(fixture.run_ok(&rescue, "schema register other-value other.avsc").contains("200001"));
}

#[test]
fn a_later_schema_is_restored_with_the_schemas_that_it_references() {
    let fixtures = [Fixture::new(), Fixture::new(), Fixture::new()];
    let brokers = fixtures.each_ref().map(|fixture| fixture.idle_broker("data"));
    let [source, rescue, clone] = brokers.each_ref().map(address);
    let fixture = &fixtures[0];
    let write = |name: &str, text: &str| std::fs::write(fixture.dir.path().join(name), text).unwrap();
    write("inner.avsc", r#"{"type":"record","name":"C","fields":[{"name":"cents","type":"int"}]}"#);
    write("outer.avsc", r#"{"type":"record","name":"R","fields":[{"name":"c","type":"C"}]}"#);
    write("old.json", r#"{"partition":0,"timestamp":1000,"value":"\u0000\u0000\u0000\u0000\u0003\u0004"}"#);
    fixture.run_ok(&source, "topic create orders --partitions 1 --config retention.ms=-1");
    fixture.run_all(&source, &["schema register shared order.avsc", "backup now"]);
    let restore = format!("restore URL --read-only {}", at_now());
    // The referenced schema takes a version number that another schema has at the restored time.
    fixture.run_all(
        &source,
        &[
            "schema delete shared --permanent",
            "schema register shared inner.avsc",
            "schema register orders-value outer.avsc --reference C=shared:1",
            "produce orders --from-json --file old.json",
            "backup now",
        ],
    );

    fixture.run_ok(&rescue, &format!("{restore} --topic orders"));
    fixture.run_ok(&clone, &restore);
    for target in [&rescue, &clone] {
        assert!(fixture.run_ok(target, "consume orders --decode").contains(r#"{"c":{"cents":2}}"#));
    }
    assert!(fixture.run_ok(&clone, "schema show shared").contains("Order"));
}

#[test]
fn records_keep_their_schemas_if_a_shared_subject_has_diverged() {
    let fixtures = [Fixture::new(), Fixture::new()];
    let brokers = fixtures.each_ref().map(|fixture| fixture.idle_broker("data"));
    let [source, target] = brokers.each_ref().map(address);
    let fixture = &fixtures[0];
    let write = |name: &str, text: &str| std::fs::write(fixture.dir.path().join(name), text).unwrap();
    // The source skips the two ids that the target assigns.
    for kind in ["float", "double"] {
        write("unused.avsc", &format!(r#""{kind}""#));
        fixture.run_ok(&source, &format!("schema register {kind} unused.avsc"));
    }
    write("outer.avsc", r#"{"type":"record","name":"R","fields":[{"name":"c","type":"C"}]}"#);
    for (bootstrap, field) in [(&source, "cents"), (&target, "seats")] {
        write(
            "inner.avsc",
            &format!(r#"{{"type":"record","name":"C","fields":[{{"name":"{field}","type":"int"}}]}}"#),
        );
        write("plain.json", &format!(r#"{{"{field}":7}}"#));
        write("nested.json", &format!(r#"{{"c":{{"{field}":7}}}}"#));
        fixture.run_all(
            bootstrap,
            &[
                "schema register common inner.avsc",
                "schema register nested-value outer.avsc --reference C=common:1",
                "topic create plain --partitions 1",
                "topic create nested --partitions 1",
                "produce plain --schema common --file plain.json",
                "produce nested --schema nested-value --file nested.json",
                "backup now",
            ],
        );
    }
    for (topic, copy) in [("plain", "a"), ("nested", "b"), ("plain", "c"), ("nested", "d")] {
        let report = fixture.run_ok(&target, &format!("restore URL --read-only --topic {topic} --as {copy}"));
        assert!(report.contains("version 1 of common (id 3)"), "{report}");
        assert!(fixture.run_ok(&target, &format!("consume {copy} --decode")).contains("cents"));
        assert!(fixture.run_ok(&target, &format!("consume {topic} --decode")).contains("seats"));
    }
}

#[test]
fn a_grant_stays_revoked_after_the_ancestors_of_a_copy_have_expired() {
    const RESTORE: &str = "restore URL --topic second --as orders";
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    let run = |commands: &[&str]| fixture.run_all(&bootstrap, commands);
    run(&["acl allow -u bob -o write -t orders", "acl allow -u * -o read -t orders"]);
    run(SAVE_TEN_ORDERS);
    run(&["restore URL --topic orders --as copy"]);
    let mut expiring = fixture.objects();
    expiring.retain(|path| path.to_string_lossy().contains("/restored-"));
    assert!(!expiring.is_empty());
    run(&["restore URL --topic copy --as second", "acl allow -u ann -o write -t second"]);
    run(&["acl remove -u bob -t orders", "topic delete orders", "topic delete copy"]);
    run(&["config set highwater.tiering.delete.delay.ms=0", "backup now"]);
    Retry::within(TEST_TIMEOUT).interval_ms(100).run(|| {
        expiring
            .iter()
            .find(|path| path.exists())
            .map_or(Ok(()), |path| Err(format!("{} remains", path.display())))
    });
    run(&["config set highwater.tiering.delete.delay.ms=86400000"]);
    fixture.assert_fails(&bootstrap, RESTORE, "User:bob");
    // The name never had ann's grant, so that grant needs no decision.
    run(&["acl remove -u bob -t second", RESTORE]);
}

fn sync_store(fixture: &Fixture, copy: &Fixture) {
    for object in fixture.objects() {
        // Temporary files and old leases may vanish meanwhile.
        let Ok(body) = std::fs::read(&object) else { continue };
        let path = copy.dir.path().join(object.strip_prefix(fixture.dir.path()).unwrap());
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, body).unwrap();
    }
}

#[test]
fn a_copy_with_the_backups_of_a_drill_and_of_production_needs_a_choice() {
    let (fixture, copy) = (Fixture::new(), Fixture::new());
    let run_cluster = |store: &Fixture, name: &str, commands: &[&str]| {
        let broker = store.broker(name).start();
        for command in commands.iter().chain(&["backup now"]) {
            store.run_ok(&address(&broker), command);
        }
        broker.kill();
    };
    run_cluster(&fixture, "old", &["topic create orders"]);
    sync_store(&fixture, &copy);
    // The partitions raise the drill's metadata offset, so that its backups sort last.
    run_cluster(&copy, "drill", &["restore URL --force", "topic create rehearsal --partitions 20"]);
    run_cluster(&fixture, "new", &["restore URL --force", "topic create payments --partitions 1"]);
    sync_store(&fixture, &copy);

    let broker = copy.broker("last").start();
    let (code, _, stderr) = copy.run(&address(&broker), "restore URL --force");
    let choices = Vec::from_iter(stderr.split("  ").filter(|part| part.starts_with("--at ")));
    assert_eq!((code, choices.len()), (1, 2), "{stderr}");
    for (choice, flag, topic) in [(choices[0], "--dry-run", "rehearsal"), (choices[1], "--force", "payments")]
    {
        let report = copy.run_ok(&address(&broker), &format!("restore URL {choice} {flag}"));
        assert!(report.lines().any(|line| line.starts_with(topic)), "{report}");
    }
}

#[test]
fn a_copy_of_the_store_is_only_read_and_returns_no_revoked_grant() {
    let (fixture, copy) = (Fixture::new(), Fixture::new());
    let authorizer =
        ["--set", "authorizer.class.name=StandardAuthorizer", "--set", "super.users=User:ANONYMOUS"];
    let broker = fixture.broker("data").args(authorizer).start();
    let bootstrap = address(&broker);
    let run = |args: &str| fixture.run_ok(&bootstrap, args);
    run("topic create orders --partitions 1");
    run("produce orders --file ten.txt");
    run("acl allow --user bob --operation read --topic orders");
    run("backup now");
    sync_store(&fixture, &copy);
    let objects = copy.objects().len();
    run("acl remove --user bob --operation read --topic orders");
    run("acl deny --user mallory --operation read --topic orders");

    copy.assert_fails(&bootstrap, "restore URL --topic orders --as live", "add --read-only");
    fixture.assert_fails(&bootstrap, "restore URL --topic orders --as live --read-only", "omit --read-only");
    copy.run_ok(&bootstrap, "restore URL --topic orders --as live --read-only");
    run("topic delete orders");
    copy.run_ok(&bootstrap, "restore URL --topic orders --as deleted --read-only");
    for topic in ["live", "deleted"] {
        assert_eq!(run(&format!("consume {topic}")), numbers(0..10));
        let acls = run(&format!("acl list --topic {topic}"));
        assert!(acls.contains("mallory") && !acls.contains("bob"), "{acls}");
    }

    let empty = fixture.broker("empty").args(authorizer).start();
    copy.assert_fails(&address(&empty), "restore URL --force", "is a separate copy");

    let third = Fixture::new();
    let recovered = third.broker("data").args(authorizer).start();
    let run = |args: &str| copy.run_ok(&address(&recovered), args);
    run("restore URL --read-only");
    run("restore URL --topic orders --as early --read-only");
    run("backup now");
    run("acl remove --user bob --topic early");
    run("topic delete early");
    copy.assert_fails(
        &address(&recovered),
        "restore URL --topic orders --as early --read-only",
        "removed from early",
    );
    run("acl remove --user bob --topic orders");
    run("acl deny --user eve --operation read --topic orders");
    run("restore URL --topic orders --as live --read-only");
    run("topic delete orders");
    run("restore URL --topic orders --as deleted --read-only");
    run("restore URL --topic orders --read-only");
    for topic in ["live", "deleted", "orders"] {
        let acls = run(&format!("acl list --topic {topic}"));
        assert!(acls.contains("User:eve") && !acls.contains("bob"), "{acls}");
    }
    assert_eq!(copy.objects().len(), objects);
}
