//! A restored topic has its schemas, and all of its records up to the requested time.

use super::{Site, address, numbers};

#[test]
fn a_topic_brings_its_schemas_unless_their_ids_are_taken() {
    let site = Site::new();
    let staging_site = Site::new();
    let brokers =
        [&site, &staging_site].map(|site| site.broker("data").args(["--schemas", "127.0.0.1:0"]).start());
    let [production, staging] = brokers.each_ref().map(address);
    for field in ["age", "cents", "seats"] {
        let schema =
            format!(r#"{{"type":"record","name":"R","fields":[{{"name":"{field}","type":"long"}}]}}"#);
        std::fs::write(site.dir.path().join(format!("{field}.avsc")), schema).unwrap();
        std::fs::write(site.dir.path().join(format!("{field}.json")), format!(r#"{{"{field}":7}}"#)).unwrap();
    }
    // Only the records of `orders` show which subject they need.
    for (topic, subject, field) in [("riders", "riders-value", "age"), ("orders", "shop.Order", "cents")] {
        site.done(&production, &format!("topic create {topic} --partitions 1"));
        site.done(&production, &format!("schema register {subject} {field}.avsc"));
        site.done(&production, &format!("produce {topic} --schema {subject} --file {field}.json"));
    }
    site.done(&production, "backup now");
    site.done(&staging, "schema register cars-value seats.avsc");
    site.done(&staging, "backup now");

    site.refused(&staging, "restore URL --read-only --topic riders", "its id means another schema here");
    site.done(&staging, "restore URL --read-only --topic orders");
    assert!(site.done(&staging, "schema show shop.Order").contains("cents"));
    assert!(!site.done(&staging, "schema list").contains("riders"));

    site.done(&production, "restore URL --topic riders --as old");
    assert!(site.done(&production, "consume old --decode").contains("age"));
    assert!(site.done(&production, "schema show old-value").contains("age"));

    site.done(&production, "schema register other-value seats.avsc");
    site.refused(&production, "restore URL --topic riders --as other", "other-value");

    // The subject of a first attempt returns, and so does a schema that was purged before its topic was deleted.
    for words in ["topic delete old", "schema delete old-value", "restore URL --topic riders --as old"] {
        site.done(&production, words);
    }
    assert!(site.done(&production, "schema show old-value").contains("age"));
    for words in [
        "schema delete shop.Order --permanent",
        "backup now",
        "topic delete orders",
        "restore URL --topic orders",
    ] {
        site.done(&production, words);
    }
    assert!(site.done(&production, "consume orders --decode").contains("cents"));
}

#[test]
fn a_copy_has_the_records_that_awaited_their_upload_or_were_uploaded_again() {
    let site = Site::new();
    let broker = site.broker("data").start();
    let at = address(&broker);
    for words in [
        "config set highwater.tiering.interval.ms=900000",
        "topic create orders --partitions 1",
        "produce orders --file ten.txt",
        "backup now",
    ] {
        site.done(&at, words);
    }
    let mut first_chunks = site.objects();
    first_chunks.retain(|path| path.extension().is_some_and(|extension| extension == "piece"));
    site.done(&at, "produce orders --file ten.txt");
    let moment = jiff::Timestamp::now().as_millisecond();
    site.done(&at, "produce orders --file ten.txt");
    site.done(&at, &format!("restore URL --topic orders --as first --at @{moment}"));
    assert_eq!(site.done(&at, "consume first"), numbers(0..10).repeat(2));

    site.refused(
        &at,
        "restore URL --topic orders --as expired --set retention.ms=1",
        "would be deleted at once",
    );

    first_chunks.iter().for_each(|chunk| std::fs::remove_file(chunk).unwrap());
    site.done(&at, "backup now orders");
    site.done(&at, &format!("restore URL --topic orders --as second --at @{moment}"));
    assert_eq!(site.done(&at, "consume second"), numbers(0..10).repeat(2));

    let manifests = site
        .objects()
        .into_iter()
        .filter(|path| path.extension().is_some_and(|extension| extension == "list"));
    manifests.for_each(|manifest| std::fs::remove_file(manifest).unwrap());
    site.done(&at, "backup now orders");
    site.done(&at, &format!("restore URL --topic orders --as third --at @{moment}"));
    assert_eq!(site.done(&at, "consume third"), numbers(0..10).repeat(2));
}
