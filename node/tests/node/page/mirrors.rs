//! Mirrors on the page: a copy that runs, and one that has stopped.

use super::browser::Browser;
use crate::broker::harness::Serve;

#[test]
fn the_view_of_mirrors_follows_a_copy_until_it_stops() {
    let Some(mut browser) = Browser::start() else { return };
    let source = Serve::ephemeral().start();
    let target = Serve::ephemeral().args(["--admin", "127.0.0.1:0", "--admin-write"]).start();
    source.command("topic create orders");
    target.command(&format!("mirror create old --from {}", source.address()));
    browser.open(&format!("{}#/mirrors", target.told("page").expect("it has a page")));
    browser.until("document.querySelector('td .tag')?.textContent === 'copying'");
    let preview = "import('/page/live.js').then(({ post }) => post('actions/empty-topic', { topic: 'orders' })).catch(String)";
    let said = browser.value(preview).to_string();
    assert!(said.contains("a mirror writes this topic"), "{said}");
    source.command("topic delete orders");
    browser.until("document.querySelector('.problem')?.textContent.includes('the source no longer has it')");
}
