//! The web UI's view of a running and of a stopped mirror.

use super::accessibility::audit;
use super::action_error;
use super::browser::Browser;
use crate::broker::harness::Serve;
use serde_json::json;

#[test]
fn the_view_of_mirrors_follows_a_copy_until_it_stops() {
    let Some(mut browser) = Browser::start() else { return };
    let source = Serve::ephemeral().start();
    let target = Serve::ephemeral().args(["--admin", "127.0.0.1:0", "--admin-write"]).start();
    source.command("topic create orders");
    target.command(&format!("mirror create old --from {}", source.address()));
    browser.open(&format!("{}#/mirrors", target.ready_value("page").expect("it has a page")));
    browser.until("document.querySelector('td .badge')?.textContent === 'copying'");
    let error = action_error(&mut browser, "empty-topic", &json!({ "topic": "orders" }));
    assert!(error.contains("a mirror writes this topic"), "{error}");
    source.command("topic delete orders");
    browser.until(
        "document.querySelector('.callout.tone-danger')?.textContent.includes('the source no longer has it')",
    );
    audit(&mut browser);
}
