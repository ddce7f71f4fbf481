//! Sorting, filtering and pagination of the table component, on the node and in the browser.

use super::browser::Browser;
use super::ui_url;
use crate::input::harness::Broker;

#[test]
fn a_table_keeps_its_query_and_focus_across_updates() {
    let Some(browser) = &mut Browser::start() else { return };
    let broker = Broker::start();
    broker.run("topic create narrow --partitions 1").ok();
    broker.run("topic create wide --partitions 60").ok();

    // A page beyond the end falls back to the last one.
    browser.open(&ui_url(&broker, "topics?page=9"));
    browser.wait_for_text("#topics td", "narrow");
    browser.click_button("#topics", "Partitions");
    browser.wait_for_text("#topics td", "wide");
    browser.fill("#topics [type=search]", "absent");
    browser.wait_for_text("#topics", "No matches");
    browser.fill("#topics [type=search]", "wid");
    browser.click("#topics td a[href$=wide]");
    browser.click(".tabs [href$=partitions]");

    browser.wait_for_count("#partitions tbody tr", 50);
    browser.click("[aria-label='Next page']");
    browser.wait_for_count("#partitions tbody tr", 10);
    browser.value("document.querySelectorAll('#partitions .cell-number .sort')[1].focus()");
    browser.press(" ");
    broker.run_with("produce wide --partition 57", b"x").ok();
    browser.wait_for_text("#partitions td", "57");
    browser.wait_for_text("[aria-sort=descending] :focus", "High watermark");

    browser.value("history.go(-2)");
    browser.wait_for_count("#topics tbody tr", 1);
    browser.wait_for_text("#topics [aria-sort=descending]", "Partitions");
}
