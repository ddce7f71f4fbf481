//! An operator finds out why a group is behind, and resets its offsets.

use super::browser::Browser;
use super::ui_url;
use crate::input::harness::Broker;

#[test]
fn an_operator_finds_the_record_that_stopped_a_group_and_skips_it() {
    let Some(browser) = &mut Browser::start() else { return };
    let flags = ["--listen", "127.0.0.1:0", "--admin-write", "--set", "highwater.cluster.name=production"];
    let broker = Broker::with(&flags, &[]);
    broker.run("topic create orders --partitions 2").ok();
    broker.run_with("produce orders --partition 1", "pizza\n".repeat(1234).as_bytes()).ok();
    broker.run("group reset-offsets billing --topic orders --to-latest --execute").ok();
    broker.run_with("produce orders --partition 1", b"poison\nramen\n").ok();

    browser.open(&ui_url(&broker, "topics"));
    browser.wait_for_text("#header", "production");
    browser.until("document.title.startsWith('production')");
    browser.click("#topics a[href$=billing]");
    browser.wait_for_text("#lag-causes", "The group has no members");
    browser.wait_for_text("#lag-causes", "Partition 1 of orders has the highest lag, 2 records");
    browser.click("#lag-causes a");
    browser.wait_for_text(".record", "poison");

    browser.value("history.back()");
    browser.wait_for_text("#partitions", "1,234");
    browser.click_button("main", "Reset offsets");
    browser.wait_for_text(".dialog-header", "production");
    browser.fill(".modal [name=topic]", "orders:1");
    browser.fill(".modal [name=to]", "to-offset");
    // The field accepts an offset in the form that the table displays.
    browser.fill(".modal [name=value]", "1,235");
    browser.wait_for_text(".preview tbody", "+1");
    browser.click(".modal [type=submit]:enabled");
    browser.wait_for_text("#lag-causes", "highest lag, 1 record.");
    assert_eq!(broker.run("consume orders --group billing").ok(), "ramen\n");
}
