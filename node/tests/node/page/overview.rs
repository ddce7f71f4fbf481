//! The Overview in a browser, while the nodes of `highwater dev` fail.

use super::browser::Browser;
use crate::cluster::harness::DevCluster;

#[test]
fn an_open_overview_survives_its_node_and_reports_the_failures() {
    let Some(mut browser) = Browser::start() else { return };
    let cluster = DevCluster::start(&[]);
    cluster.cli(&["topic", "create", "orders", "--partitions", "3"]);
    let url = cluster.ready().split_whitespace().find_map(|field| field.strip_prefix("page=")).unwrap();
    let contains = |selector: &str, text: &str| {
        format!("document.querySelector('{selector}').innerText.includes('{text}')")
    };
    browser.open(url);
    browser.until(&contains("main", "3 of 3"));
    browser.until("document.querySelectorAll('.chart path.line').length === 3");

    cluster.node("kill", 1);
    browser.until(&contains("#problems", "Node 1 is down"));
    browser.until(&contains("#problems", "Losing node 2 or node 3 would cause an outage"));
    browser.value("document.querySelector('#problems [data-kind=node] a').click()");
    browser.until("/^1\\s+Down/.test(document.activeElement.innerText)");

    // The last node has only stale metadata, and must not present them as current.
    cluster.node("kill", 2);
    browser.until(&contains("#problems li", "lost contact with the controller"));
    browser.until("/Offline partitions\\s+unknown/i.test(document.querySelector('main').innerText)");
    browser.until(&format!("!{}", contains("#nodes", "Online")));
}
