//! The record browser in a real browser.

use super::browser::Browser;
use super::search::{Node, ORDER};
use super::{MARKUP, accessibility, pictures};
use crate::broker::client::Client;
use highwater_broker::runtime::clock::Clock;
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_protocol::ErrorCode;
use serde_json::{Value, json};
use std::time::Duration;

/// Opens the first record until `condition` holds, in which `panel` is the panel. The table may still be that of the
/// previous URL.
pub(super) fn open_first_record(browser: &mut Browser, condition: &str) {
    let open = "const panel = document.querySelector('#record-panel'); \
                if (panel.hidden) document.querySelector('.record').click();";
    browser.until(&format!("(() => {{ {open} return {condition}; }})()"));
}

#[test]
fn a_browser_sends_finds_copies_and_exports_a_record() {
    let Some(browser) = &mut Browser::start() else { return };
    let node = Node::with_partitions(1);
    node.broker.run_with("schema register t-value -", ORDER.as_bytes()).ok();
    browser.open(&format!("http://{}/#/messages?topic=t&where=tip>5", node.admin));
    browser.wait_for_text("#record-summary", "0 hits in 0 records");

    browser.click_button("main", "Produce");
    browser.until("document.querySelector('#send details').open = true");
    browser.wait_for_text("#send .command", "--schema=t-value");
    let order = json!({ "item": MARKUP, "tip": 7 }).to_string();
    browser.value(&format!("document.querySelector('#send [name=value]').value = {}", json!(order)));
    browser.value("document.querySelector('#send [name=headers]').value = 'trace=a=b'");
    browser.click_button("#send", "Send");
    browser.wait_for_text("#send > [role=status]", "offset 0, with the value in t-value version 1");
    browser.wait_for_text("#send .command", "--header=trace=a=b");
    // A second click sends nothing, as the offsets below confirm.
    browser.value("document.querySelector('#send [type=submit]').click()");
    pictures(browser, "send");
    browser.click_button("#send", "Close");

    node.broker
        .run_with("produce t --schema t-value", "{\"item\":\"Tea\",\"tip\":1}\n".repeat(200).as_bytes())
        .ok();
    browser.value(
        "document.querySelector('#record-query').requestSubmit(); document.querySelector('#record-summary button').click()",
    );
    browser.wait_for_text("#record-summary", "Stopped. Nothing was searched.");
    browser.click_button("#record-query", "Search");
    browser.wait_for_text("#record-summary", "1 hit in 201 records: searched the whole topic.");
    open_first_record(browser, "panel.querySelector('a').hash === '#/subject/t-value?version=1'");
    accessibility::audit(browser);
    pictures(browser, "search");

    let printed = node.broker.run("consume t --json --count 1").out;
    browser.value("navigator.clipboard.writeText = async (text) => { window.copied = text; }");
    for (label, expected) in [("Copy value", &order), ("Copy record", &printed)] {
        browser.click_button("#record-panel", label);
        browser.until(&format!("window.copied === {}", json!(expected)));
    }
    let downloads = tempfile::tempdir().unwrap();
    browser
        .call("Page.setDownloadBehavior", json!({ "behavior": "allow", "downloadPath": downloads.path() }));
    browser.click_button("#record-query", "Export");
    browser.click_button("#export", "Export");
    let is_saved = (0..1200).any(|_| {
        std::thread::sleep(Duration::from_millis(50));
        std::fs::read_to_string(downloads.path().join("t.jsonl")).is_ok_and(|saved| saved == printed)
    });
    assert!(is_saved);
    browser.click_button("#export", "Close");

    browser.click_button("#record-panel", "Edit and resend");
    browser.click_button("#send", "Send");
    browser.wait_for_text("#send > [role=status]", "offset 201");
    accessibility::audit(browser);

    browser.call("Emulation.setTimezoneOverride", json!({ "timezoneId": "Asia/Tokyo" }));
    browser.open(&format!("http://{}/#/messages?topic=t&text=tea&from=2020-01-01T09:30", node.admin));
    browser.wait_for_text("#record-summary", "searched the topic from 2020-01-01T00:30:00.000Z");
    assert_eq!(browser.value("window.harmed ?? null"), Value::Null);
}

#[test]
fn the_live_view_resumes_after_a_reconnection() {
    let Some(browser) = &mut Browser::start() else { return };
    let node = Node::with_partitions(1);
    node.load([json!({ "value": "listed" })]);
    browser.open(&format!("http://{}/#/topic/t?live=true", node.admin));
    browser.wait_for_count("tr.record", 1);
    node.load([json!({ "value": "before" })]);
    browser.wait_for_count("tr.record", 2);

    // A new subscription replaces the shared connection.
    browser.value(
        "void import('/page/lib/api.js').then((api) => api.subscribe('overview', {}, () => { window.resumed = true; }))",
    );
    browser.until("window.resumed === true");
    node.load([json!({ "value": "after" })]);
    browser.wait_for_count("tr.record", 3);
}

/// Appends a million orders to four partitions. Encoding them all would dominate the test, so one batch repeats.
async fn append_a_million_orders(node: &Node) {
    let client = Client::connect(node.broker.address.parse().unwrap()).await;
    let mut builder = BatchBuilder::new(Codec::None);
    let now = Clock::wall();
    for key in 0..10_000_i64 {
        builder.push(now, Some(&key.to_be_bytes()), Some(b"\0\0\0\0\x01\x06Tea\x02"), &[]);
    }
    let batch = builder.build().bytes().clone();
    for index in 0..100 {
        assert_eq!(client.produce("t", index % 4, batch.clone()).await.unwrap().error_code, ErrorCode::None);
    }
}

#[tokio::test]
async fn a_user_finds_one_of_a_million_avro_records_and_edits_and_resends_it() {
    let Some(browser) = &mut Browser::start() else { return };
    let node = Node::with_partitions(4);
    let schema = ORDER.replace("int", "long");
    node.broker.run_with("schema register t-value -", schema.as_bytes()).ok();
    // JavaScript's numbers would round both the key and the tip.
    let order = r#"{"item":"Ramen","tip":9007199254740995}"#;
    let produce =
        "produce t --partition 2 --schema t-value --key-format long --key 9007199254740993 --header trace=7";
    node.broker.run_with(produce, order.as_bytes()).ok();
    append_a_million_orders(&node).await;
    let newer_schema = schema.replace("]}", r#",{"name":"note","type":"string","default":""}]}"#);
    node.broker.run_with("schema register t-value -", newer_schema.as_bytes()).ok();

    // Without a GPU, the spinner would compete with the search for the CPU.
    let no_animations = json!({ "name": "prefers-reduced-motion", "value": "reduce" });
    browser.call("Emulation.setEmulatedMedia", json!({ "features": [no_animations] }));
    browser.open(&format!("http://{}/#/topic/t", node.admin));
    browser.wait_for_text("#record-summary", "100 records");
    browser.fill("[name=where]", "item=Ramen");
    browser.click_button("#record-query", "Search");
    // Each step has its own timeout, because a debug build on a busy machine searches slowly.
    for percent in 1..100 {
        browser.until(&format!(
            "(document.querySelector('#record-summary progress')?.value ?? 1) >= {percent} / 100"
        ));
    }
    browser.wait_for_text("#record-summary", "1 hit in 1,000,001 records: searched the whole topic.");
    browser.wait_for_text(".record .key", "9007199254740993");
    open_first_record(browser, "panel.innerText.includes('t-value version 1')");
    browser.click_button("#record-panel", "Edit and resend");
    let editor = "document.querySelector('#send [name=value]')";
    browser.until(&format!("{editor}.value = {editor}.value.replace('Ramen', 'Udon')"));
    browser.click_button("#send", "Send");
    browser.wait_for_text("#send", "partition 2, offset 250001");

    let copy: Value = node.get("record?topic=t&partition=2&offset=250001&key_format=long").parse().unwrap();
    assert_eq!(copy["key_json"], "9007199254740993");
    assert_eq!(copy["value_json"], order.replace("Ramen", "Udon"));
    assert_eq!(copy["value_schema"]["id"], 1);
    assert_eq!(copy["headers"], json!([{ "key": "trace", "value": "7" }]));
}

#[test]
fn the_url_holds_the_query_and_the_display_settings_are_remembered() {
    let Some(browser) = &mut Browser::start() else { return };
    let node = Node::with_partitions(2);
    let start = Clock::wall().0 - 60_000;
    node.load((0..250).map(|n| {
        let value = json!({ "n": n }).to_string();
        json!({ "partition": n % 2, "timestamp": start + n, "key": (n % 50).to_string(), "value": value })
    }));
    let expect_first =
        |browser: &mut Browser, n: i32| browser.wait_for_text(".record .value", &format!(":{n}}}"));
    let url = format!("http://{}/#/topic/t", node.admin);
    for query in ["?where=n>=0", ""] {
        browser.open("about:blank");
        browser.open(&format!("{url}{query}"));
        expect_first(browser, 249);
        for (direction, first) in [("Older", 149), ("Older", 49), ("Newer", 149)] {
            browser.until("!document.querySelector('#record-summary progress')");
            browser.click_button(".record-pager", direction);
            expect_first(browser, first);
        }
        browser.value("history.back()");
        expect_first(browser, 49);
    }
    browser.fill("[name=jump]", "60");
    browser.click_button("#record-jump", "Go");
    expect_first(browser, 120);

    browser.value("document.querySelector('.record').focus()");
    browser.press("j");
    browser.press(" ");
    browser.wait_for_text("#record-panel", "Partition 1, offset 60");
    browser.until("(document.querySelector('[title=\"Toggle column n\"]').click(), true)");
    browser.click_button("#record-panel", "Same key");
    browser.wait_for_text("#record-summary", "5 hits in 250 records");
    browser.fill("[name=key_format]", "hex");
    browser.fill("[name=tz]", "Asia/Tokyo");

    browser.open(&url);
    browser.wait_for_text(".record .column-field", "249");
    browser.wait_for_text(".record .key", "3439");
    browser.wait_for_text("#records thead", "Asia/Tokyo");
}
