//! Tests the web UI in a browser, against a real cluster with data. Needs Chromium: see [`browser`].
//!
//! `PICTURES=target/pictures cargo test -p highwater --test node page::` also takes the screenshots for the manual.

mod accessibility;
mod actions;
pub(crate) mod browser;
mod groups;
mod mirrors;
mod overview;
mod record_browser;
mod records;
mod schemas;
mod search;
mod table;
mod timeline;
mod workload;

use crate::cluster::harness::DevCluster;
use crate::input::harness::Broker;
use accessibility::audit;
use browser::{Browser, DESKTOP, PHONE, Theme};
use record_browser::open_first_record;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use workload::{ShareWorkers, Workload};

/// Untrusted input that has a detectable effect if a browser (`MARKUP`) or a terminal (`ESCAPE`) interprets it.
const MARKUP: &str = "<script>window.harmed=1</script><img src=x onerror=window.harmed=1>";
const ESCAPE: &str = "\u{1b}[31mred\u{1b}]0;title\u{7}\u{202e}txet";

#[test]
fn each_view_shows_an_active_cluster_and_a_node_failure() {
    let Some(mut browser) = Browser::start() else { return };
    let cluster = DevCluster::start(&[
        "--set",
        "group.initial.rebalance.delay.ms=0",
        "--set",
        "highwater.admin.write=true",
    ]);
    let workload = Workload::start(&cluster);
    let page = workload.ui_url.clone();

    browser.open(&page);
    browser.wait_for_count("#nodes tbody tr", 3);
    browser.wait_for_text("#nodes", "active controller");
    browser.wait_for_text("#consumer-lag", "billing");
    // A group without members is listed too, because its lag grows.
    browser.wait_for("#consumer-lag [href$='group/left']");
    browser.wait_for_count(".chart svg path.line", 3);
    browser.wait_for_text("#nodes .command", "highwater cluster nodes");
    browser.until(r"/Topics\s+2\s+Partitions\s+8\s+\+ \d+ internal/.test(document.body.innerText)");
    browser.until(r"/^\d+ \w*B\n\d+ \w*B\n0 B$/.test(document.querySelectorAll('.value-axis')[1].innerText)");
    audit(&mut browser);
    pictures(&mut browser, "overview");
    browser.open(&format!("{page}#/access"));
    browser.wait_for_text("#listeners", "the listener for nodes");

    browser.open(&format!("{page}#/topics"));
    browser.wait_for_text("tbody", "orders");
    browser.wait_for_text("tbody", "billing");
    pictures(&mut browser, "topics");
    browser.fill("#topics [type=search]", "RID");
    browser.wait_for_count("#topics tbody tr", 1);
    browser.wait_for_text("#topics td", "riders");

    // Browsers open at most six connections per host, so a window that needed a seventh would hang.
    for _ in 0..9 {
        browser.open_in_new_window(&format!("{page}#/transactions"), "#transactions");
    }
    check_groups(&mut browser, &page);
    check_keyboard_search(&mut browser, &page);
    check_user_input_is_escaped(&mut browser, &page);
    check_json_is_lossless(&mut browser, &page, &cluster);
    check_transaction_and_lag_labels(&mut browser);
    check_produce_dialog(&mut browser, &page);
    check_share_group(&mut browser, &page, &cluster);
    check_failover(&mut browser, &page, &cluster);
    check_stale_metadata(&mut browser, &page, &cluster);
    assert_eq!(browser.value("window.harmed ?? null"), Value::Null);
    drop(workload);
}

/// A lagging group and the causes of its rebalances are within two clicks of the Overview.
fn check_groups(browser: &mut Browser, page: &str) {
    browser.open(page);
    browser.click("#consumer-lag [href$='group/billing']");
    browser.wait_for_text("#rebalances", "joins as a new member");
    browser.wait_for_count("#members .chip", 6);
    browser.wait_for_count(".chart svg path.line", 2);
    audit(browser);
    pictures(browser, "group");
    browser.open(&format!("{page}#/groups"));
    browser.wait_for_text("tbody", "map");
    browser.wait_for_text("#groups tbody tr", "billing");
    pictures(browser, "groups");
}

fn check_keyboard_search(browser: &mut Browser, page: &str) {
    browser.open(page);
    browser.wait_for_count("#nodes tbody tr", 3);
    let press = |key: &str| format!("new KeyboardEvent('keydown', {{ key: '{key}', bubbles: true }})");
    browser.value(&format!("document.body.dispatchEvent({})", press("/")));
    browser.until("document.querySelector('#finder').open");
    browser.value("(() => { const find = document.querySelector('#finder input'); find.value = 'BILL'; find.dispatchEvent(new Event('input')); })()");
    browser.until("document.querySelectorAll('#finder a').length === 1 && document.querySelector('#finder a').innerText.includes('billing')");
    browser.value(&format!("document.querySelector('#finder input').dispatchEvent({})", press("Enter")));
    browser.until("location.hash === '#/group/billing' && !document.querySelector('#finder')");
}

/// Checks only the rendering. The transaction tests check that the node sends these fields.
fn check_transaction_and_lag_labels(browser: &mut Browser) {
    let record = "{ partition: 0, offset: 0, timestamp: 0, key: null, value: 'x', transaction }";
    let tags = format!(
        "import('/page/records/preview.js').then(({{ valuePreview }}) => ['open', 'aborted', undefined]\
         .map((transaction) => valuePreview({record}).querySelector('.badge')?.textContent).join())"
    );
    assert_eq!(browser.value(&tags), "open transaction,aborted,");
    let group = "{ lag: null, lag_seconds: null, partitions: [{ committed_offset: null }] }";
    let lag_label = format!("import('/page/views/lag.js').then((lag) => lag.describeLag({group}))");
    assert_eq!(browser.value(&lag_label), "No commits yet");
}

/// Requires a cluster with `highwater.admin.write`.
fn check_produce_dialog(browser: &mut Browser, page: &str) {
    browser.open(&format!("{page}#/messages?topic=orders"));
    browser.wait_for_count(".record", 3);
    browser.click_button("#record-query", "Produce");
    browser.until("document.querySelector('#send')");
    browser.value("(() => { document.querySelector('#send textarea').value = 'one pizza'; document.querySelector('#send').requestSubmit(); })()");
    browser.wait_for_text("#send > [role=status]", "sent to");
    browser.value("document.querySelector('#send').closest('dialog').close()");
    browser.until("document.querySelectorAll('.record').length === 4 && document.querySelector('.record').innerText.includes('one pizza')");
}

fn check_user_input_is_escaped(browser: &mut Browser, page: &str) {
    browser.open(&format!("{page}#/messages?topic=riders"));
    browser.wait_for_count(".record", 100);
    open_first_record(
        browser,
        "document.querySelector('.record-value details.json').innerText.includes('lat')",
    );
    pictures(browser, "messages");
    browser.click_button("#record-query", "Live");
    browser.wait_for_text("#record-summary", "new records");

    browser.open(&format!("{page}#/messages?topic=orders&text=HARMED"));
    browser.wait_for_count(".record", 1);
    open_first_record(browser, "document.querySelector('.record-details').innerText.length > 0");
    let displayed = browser.value("document.querySelector('.record-split').innerText").to_string();
    assert_eq!(
        displayed.matches("<script>window.harmed=1</script>").count(),
        5,
        "key and value twice, and a header: {displayed}"
    );

    browser.open(&format!("{page}#/messages?topic=orders&text=txet"));
    browser.until("document.querySelectorAll('.record').length === 1 && document.querySelector('.record').innerText.includes('txet')");
    let displayed = browser.value("document.querySelector('.record').innerText");
    let displayed = displayed.as_str().expect("text");
    assert!(displayed.contains("\\u{1b}[31mred") && displayed.contains("\\u{202e}"), "{displayed}");
    assert!(!displayed.contains(['\u{1b}', '\u{202e}']), "{displayed}");

    // A group may have any name.
    browser.open(&format!("{page}#/groups"));
    browser.wait_for_text("tbody", "<script>");
    browser.until("document.querySelector('tbody').innerText.includes('\\\\u{1b}[31m')");
}

/// The UI displays JSON without loss, and a search matches the displayed text.
fn check_json_is_lossless(browser: &mut Browser, page: &str, cluster: &DevCluster) {
    cluster.cli(&["topic", "create", "documents", "--partitions", "1"]);
    let document = r#"{"10":12345678901234567890,"2":1.10,"price":1e400,"price":-0.0,"city":"Z\u00fcrich","say":"\"hi\""}"#;
    let (deep, long) = ("[".repeat(5000) + &"]".repeat(5000), format!("[\"{}\"]", "x".repeat(30_000)));
    workload::run_with_input(
        cluster,
        &["produce", "documents"],
        [document, &deep, &long].join("\n").as_bytes(),
    );

    browser.open(&format!("{page}#/messages?topic=documents&text=Z%C3%9CRICH"));
    browser.wait_for_count(".record", 1);
    let line = browser.value("document.querySelector('.record .value').innerText");
    assert!(line.as_str().is_some_and(|line| line.contains("\"Z\u{fc}rich\",\"say\":\"\\\"hi")), "{line}");
    open_first_record(browser, "document.querySelectorAll('.record-value details.json .json').length === 6");
    let members = browser.value(
        "[...document.querySelectorAll('.record-value details.json .json')].map((one) => one.textContent).join()",
    );
    let expected =
        "10: 12345678901234567890,2: 1.10,price: 1e400,price: -0.0,city: \"Z\u{fc}rich\",say: \"\\\"hi\\\"\"";
    assert_eq!(members, expected, "all digits and members are preserved, in order");
    browser.value("document.querySelector('.record-value .raw').open = true");
    browser.wait_for_text(".record-value .raw pre", "u00fcrich");

    browser.open(&format!("{page}#/messages?topic=documents&text=[["));
    browser.wait_for_count(".record", 1);
    open_first_record(browser, "document.querySelectorAll('.record-value details.json[open]').length === 5");
    browser.open(&format!("{page}#/messages?topic=documents&text=xxx"));
    browser.wait_for_count(".record", 1);
    open_first_record(
        browser,
        "document.querySelector('.record-value .json button').innerText === 'Show all 30,002 characters'",
    );
    browser.value("document.querySelector('.record-value .json button').click()");
    browser.until("document.querySelector('.record-value .json-string').innerText.length === 30002");

    // The node's own responses must parse exactly too, because offsets can reach `i64::MAX`.
    let exact = "import('/page/json.js').then(({ parseExact }) => \
                 String(parseExact('{\"offset\":9223372036854775807}').offset))";
    assert_eq!(browser.value(exact), "9223372036854775807");
}

/// Checks the view of an active share group, and redrives its dead letters.
fn check_share_group(browser: &mut Browser, page: &str, cluster: &DevCluster) {
    let workers = ShareWorkers::start(cluster);
    browser.open(&format!("{page}#/group/kitchen"));
    let stat =
        |index: usize| format!("document.querySelectorAll('#delivery .stat-value')[{index}].innerText");
    browser.until(&format!("{} === '6'", stat(0)));
    browser.wait_for_text("#attempts table", "1 attempt");
    browser.wait_for_count("#partitions tbody tr", 3);
    browser.until(&format!("{} === '6'", stat(4)));
    browser.until("[...document.querySelectorAll('.command code')].some((code) => code.innerText.startsWith('highwater group describe kitchen'))");
    pictures(browser, "share");

    audit(browser);

    browser.click("#delivery a.button");
    browser.wait_for_count("#dead-letters tbody tr", 6);
    browser.wait_for_text("#dead-letters", "<script>");
    browser.wait_for_text("td.letter-cause", "2 attempts");
    browser.click("#dead-letters tbody tr");
    browser.wait_for_text(".record-details", "Kim");
    browser.click_button(".modal", "Close");
    // Select one record by keyboard, and one by mouse.
    browser.value("document.querySelectorAll('td input')[1].focus()");
    browser.press(" ");
    browser.click("tr:nth-child(3) input");
    browser.wait_for_text("#dead-letters", "2 selected");
    browser.until(r"document.querySelector('main').innerText.match(/--at \d+:\d+/g).length === 2");
    audit(browser);
    pictures(browser, "letters");
    browser.value("void (window.firstRow = document.querySelector('tbody tr'))");
    browser.click_button("main", "Redrive selected");
    browser.click_button(".modal", "Redrive");
    browser.wait_for_text("#outcome", "2 records went back");
    browser.wait_for_count("#dead-letters .tone-success", 2);
    // The worker fails on both records again.
    browser.wait_for_count("#dead-letters tbody tr", 8);
    assert_eq!(browser.value("firstRow.isConnected"), true, "an update keeps the existing rows");
    browser.click_button("main", "Redrive all");
    browser.wait_for_text(".modal", "Redrive all dead letters");
    audit(browser);
    browser.click_button(".modal", "Redrive");
    browser.wait_for_text("#outcome", "6 records went back");
    drop(workers);
}

/// After a node is killed, the partition table shows new leaders and marks the node's replicas as out of sync.
fn check_failover(browser: &mut Browser, page: &str, cluster: &DevCluster) {
    cluster.cli(&["topic", "create", "single", "--partitions", "3", "--replication-factor", "1"]);
    for partition in ["0", "1", "2"] {
        workload::run_with_input(cluster, &["produce", "single", "--partition", partition], b"x");
    }
    browser.open(&format!("{page}#/topic/riders?tab=partitions"));
    browser.wait_for_count("#partitions tbody tr", 6);
    browser.wait_for_count("td .replica-leader", 6);
    browser.wait_for_count("td .replica-in-sync", 12);
    // Node 1 serves the web UI, so kill another node.
    let leader_count =
        |node: i32| format!("document.querySelectorAll('td .replica-leader[data-node=\"{node}\"]').length");
    assert!(browser.value(&leader_count(3)).as_u64() > Some(0), "leaders are spread");
    cluster.node("kill", 3);
    browser.until(&format!("{} === 0", leader_count(3)));
    browser.wait_for_count("td .replica-leader", 6);
    browser.wait_for_count("td .replica-out-of-sync[data-node=\"3\"]", 6);
    audit(browser);
    pictures(browser, "topic");
    browser.open(page);
    browser.until("document.querySelector('#nodes [data-key=\"3\"] .badge').innerText === 'Down'");
    browser.open(&format!("{page}#/messages?topic=single&text=x"));
    browser.until(
        "/\\b2 hits.*only a part.*Without a leader, single-/s.test(document.querySelector('.record-browser').innerText)",
    );
    let error = action_error(browser, "empty-topic", &json!({ "topic": "single" }));
    assert!(error.contains("single-") && error.contains("has no leader"), "{error}");
    browser.open(&format!("{page}#/topic/riders?tab=partitions"));
    cluster.node("start", 3);
    browser.wait_for_count("td .replica-in-sync", 12);
    browser.wait_for_count("td .replica-out-of-sync", 0);
}

/// Without a quorum, the last node marks its metadata as stale. [`overview`] checks the same of the Overview.
fn check_stale_metadata(browser: &mut Browser, page: &str, cluster: &DevCluster) {
    cluster.node("kill", 2);
    cluster.node("kill", 3);
    browser.wait_for_text("#topic-summary .stale-warning", "no contact with a controller");
    browser.wait_for_count("#partitions .is-stale", 6);
    browser.wait_for_count("#partitions .tone-success", 0);
    browser.open(&format!("{page}#/topics"));
    browser.wait_for_text("#topics", "riders");
    browser.wait_for_count("#topics .tone-success", 0);
}

/// The URL of a view in the broker's web UI.
fn ui_url(broker: &Broker, view: &str) -> String {
    let root = broker.ready.split_whitespace().find_map(|field| field.strip_prefix("page="));
    format!("{}#/{view}", root.expect("the ready line names the web UI"))
}

/// Posts to an action's route without its dialog, and returns the error message.
fn action_error(browser: &mut Browser, action: &str, request: &Value) -> String {
    let post = format!("api.postJson('actions/{action}', {request})");
    let error = browser.value(&format!("import('/page/lib/api.js').then((api) => {post}).catch(String)"));
    error.as_str().unwrap_or_else(|| panic!("{action} succeeded: {error}")).to_owned()
}

/// Saves screenshots in both themes and widths, if `$PICTURES` names a directory.
fn pictures(browser: &mut Browser, name: &str) {
    let Some(dir) = std::env::var_os("PICTURES") else { return };
    // Tests run in the crate's directory, and the path is relative to the workspace.
    let dir: PathBuf = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(dir);
    std::fs::create_dir_all(&dir).expect("the directory can be made");
    // Give the charts time to collect data.
    std::thread::sleep(std::time::Duration::from_secs(8));
    for width in [PHONE, DESKTOP] {
        for theme in [Theme::Dark, Theme::Light] {
            browser.emulate(width, theme);
            std::thread::sleep(std::time::Duration::from_millis(1500));
            browser.screenshot(&dir.join(format!("{name}-{width}-{}.png", theme.name())));
        }
    }
}

/// A button of the demo kills a node. Other nodes take over its partitions, and no record is lost.
#[test]
fn the_riders_demo_continues_when_a_node_is_killed() {
    let Some(mut browser) = Browser::start() else { return };
    let (mut demo, page) = workload::demo();
    browser.open(&page);
    browser.until("document.querySelectorAll('.rider').length === 40 && document.querySelectorAll('.street').length > 100");
    let stream = r"/node (\d): (\d+)/.exec(document.querySelector('#stream').innerText.replaceAll(',', ''))";
    browser.until(&format!("{stream}[2] > 40"));
    // Kill the node that serves the map's event stream.
    let node = browser.value(&format!("Number({stream}[1])"));
    browser.until(&format!("document.querySelectorAll('.rider.node-{node}').length > 0"));
    let stat = |name: &str| {
        format!("document.querySelector('[data-figure=\"{name}\"]').innerText.replaceAll(',', '')")
    };
    browser.until(&format!("{} > 500", stat("Delivered")));
    browser.value("document.querySelector('[data-consumer=\"map-1\"]').click()");
    browser.wait_for_text("[data-consumer=\"map-1\"]", "stopped");
    let button = format!("document.querySelector('[data-node=\"{node}\"]')");
    browser.value(&format!("{button}.click()"));
    browser.until(&format!("{button}.innerText.includes('dead')"));
    browser.until(&format!("document.querySelectorAll('.rider.node-{node}, .rider.node--1').length === 0"));
    browser.until(&format!("{stream}[1] != {node} && (window.resumedAt = Number({stream}[2]))"));
    let delivered = browser.value(&stat("Delivered"));
    let delivered: u64 = delivered.as_str().and_then(|text| text.parse().ok()).expect("a number");
    browser.until(&format!("{} > {delivered} + 1000", stat("Delivered")));
    browser.until(&format!("{stream}[2] > resumedAt + 500"));
    for name in ["Lost", "Out of order"] {
        assert_eq!(browser.value(&stat(name)), "0", "{name}");
    }
    // The unreadable order becomes a dead letter, and succeeds after the kitchen service is fixed.
    browser.wait_for_text("#redrive", "1 dead letter");
    browser.wait_for_text("#letter", "smudged");
    pictures(&mut browser, "riders");
    browser.press("m");
    browser.wait_for_text("#redrive", "0 dead letters");
    browser.until("!document.querySelector('#letter')");
    browser.press("c");
    browser.until("!document.querySelector('[data-consumer=\"map-1\"]').innerText.includes('stopped')");
    let dir = demo.data_dir();
    assert!(dir.exists());
    assert!(demo.interrupt().success(), "the demo exits cleanly on Ctrl-C");
    assert!(!dir.exists(), "the demo deletes its data directory");
}
