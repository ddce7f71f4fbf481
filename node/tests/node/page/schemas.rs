//! Schemas in the web UI: subjects, diffs and decoded records.

use super::browser::Browser;
use super::record_browser::open_first_record;
use super::{MARKUP, pictures};
use crate::input::harness::Broker;
use serde_json::json;

fn ready_field<'a>(broker: &'a Broker, name: &str) -> &'a str {
    broker.ready.split_whitespace().find_map(|field| field.strip_prefix(name)).expect("the ready line has it")
}

/// Starts a broker with two versions of `orders-value`, records of both, and a record with an unknown schema id.
fn broker_with_orders() -> Broker {
    let broker = Broker::with(&["--listen", "127.0.0.1:0", "--schemas", "127.0.0.1:0"], &[]);
    let order = |scale: u8, more: &[serde_json::Value]| {
        let price = json!({ "type": "bytes", "logicalType": "decimal", "precision": 9, "scale": scale });
        let fields = [json!({ "name": "item", "type": "string" }), json!({ "name": "price", "type": price })];
        let fields = [&fields[..], more].concat();
        json!({ "type": "record", "name": "Order", "fields": fields }).to_string()
    };
    broker.run("topic create orders").ok();
    broker.run_with("schema register orders-value -", order(2, &[]).as_bytes()).ok();
    let old = "{\"item\":\"Margherita\",\"price\":9.50}\n{\"item\":\"Ramen\",\"price\":12.00}";
    broker.run_with("produce orders --key table-1 --schema orders-value", old.as_bytes()).ok();
    let tip = json!({ "name": "tip", "type": "int", "default": 0, "doc": "In cents" });
    broker.run_with("schema register orders-value - --force", order(4, &[tip]).as_bytes()).ok();
    broker.run_with("produce orders --key table-2", b"\0\0\0\0\x63\xff").ok();
    let new = json!({ "item": MARKUP, "price": 7.5, "tip": 424242 }).to_string();
    broker.run_with("produce orders --key table-3 --schema orders-value", new.as_bytes()).ok();
    for schema in [json!("int"), json!({ "type": "long", "note": MARKUP })] {
        broker.run_words(&["schema", "register", MARKUP, "-"], schema.to_string().as_bytes()).ok();
    }
    broker
}

#[test]
fn schemas_are_shown_as_text_and_records_are_decoded() {
    let Some(mut browser) = Browser::start() else { return };
    let broker = broker_with_orders();
    let page = ready_field(&broker, "page=");

    browser.open(&format!("{page}#/schemas"));
    browser.wait_for_count("#subjects tbody tr", 2);
    browser.wait_for_text("#subjects", "<script>");
    pictures(&mut browser, "schemas");
    browser.value("document.querySelector('#subjects a[href*=script]').click()");
    browser.wait_for_text(".diff", "<script>");
    browser.until("document.querySelector('#comparison .callout').innerText.startsWith('Forward')");
    browser.open(&format!("{page}#/subject/orders-value"));
    browser.wait_for_text(".diff del", "scale");
    browser.until(
        "[...document.querySelectorAll('.stat-value')].map((it) => it.innerText).join() === 'Yes,Yes,1'",
    );
    browser.wait_for_text("#comparison .callout", "price");
    pictures(&mut browser, "subject");

    browser.open(&format!("{page}#/topic/orders?tab=schemas"));
    browser.until(r"/value\s+2\s+AVRO, ID 1\s+orders-value version 1/.test(document.querySelector('#topic-schemas').innerText)");
    browser.wait_for_text("#topic-schemas", "has no schema 99");
    pictures(&mut browser, "carried");
    browser.value("document.querySelector('#topic-schemas a').click()");
    browser.until(
        "document.querySelector('#schema').innerText.includes('price') && !document.querySelector('.diff')",
    );

    browser.open(&format!("{page}#/messages?topic=orders"));
    browser.wait_for_count(".record", 4);
    browser.until("document.querySelector('.record .badge').title.includes('has no schema 99')");
    open_first_record(&mut browser, "panel.innerText.includes('tip: 424242')");
    pictures(&mut browser, "decoded");
    check_live_search_decodes(&mut browser, page, &broker);
    assert_eq!(browser.value("window.harmed ?? null"), serde_json::Value::Null);

    // The web UI of another cluster uses this registry as an external one.
    let url = ready_field(&broker, "schemas=").replace("://", "://ann:secret@");
    let other = Broker::with(&["--listen", "127.0.0.1:0"], &[("HIGHWATER_ADMIN_SCHEMA_REGISTRY_URL", &url)]);
    other.run("topic create copy").ok();
    other.run_with("produce copy --raw", b"\0\0\0\0\x03\x54").ok();
    browser.open(&format!("{}#/messages?topic=copy", ready_field(&other, "page=")));
    browser
        .until("document.querySelector('.record .value [title*=subject]').nextSibling.textContent === '42'");
    browser.until("/--schema-registry http:..127/.test(document.querySelector('.command code').innerText)");
}

/// The searched number occurs only in the decoded value, not in the record's bytes.
fn check_live_search_decodes(browser: &mut Browser, page: &str, broker: &Broker) {
    browser.open(&format!("{page}#/messages?topic=orders&text=424242"));
    browser.wait_for_count(".record", 1);
    browser.click_button("#record-query", "Live");
    let records =
        "{\"item\":\"other\",\"price\":1,\"tip\":1}\n{\"item\":\"live\",\"price\":1,\"tip\":424242}";
    // The live view starts at the log end some time after the click, so keep producing.
    let has_arrived = (0..300).any(|_| {
        broker.run_with("produce orders --schema orders-value", records.as_bytes()).ok();
        std::thread::sleep(std::time::Duration::from_millis(200));
        browser.value("document.querySelector('.record')?.innerText.includes('\"live\"')") == true
    });
    assert!(has_arrived);
    assert_eq!(browser.value("document.querySelector('#records').innerText.includes('other')"), false);
}
