//! The page in a browser, in front of a real cluster with data. Needs Chromium: see [`browser`].
//!
//! `PICTURES=target/pictures cargo test -p highwater --test node page::` takes the pictures of the docs on the way.

mod actions;
pub(crate) mod browser;
mod mirrors;
mod schemas;
mod search;
mod story;
mod timeline;

use crate::cluster::harness::DevCluster;
use browser::Browser;
use std::path::{Path, PathBuf};
use story::{Kitchen, Story};

/// What users may write anywhere, and what would happen if a browser or a terminal took it for more than text.
const MARKUP: &str = "<script>window.harmed=1</script><img src=x onerror=window.harmed=1>";
const ESCAPE: &str = "\u{1b}[31mred\u{1b}]0;title\u{7}\u{202e}txet";

#[test]
fn each_view_shows_a_cluster_that_lives_and_loses_a_node() {
    let Some(mut browser) = Browser::start() else { return };
    let cluster = DevCluster::start(&[
        "--set",
        "group.initial.rebalance.delay.ms=0",
        "--set",
        "highwater.admin.write=true",
    ]);
    let story = Story::begin(&cluster);
    let page = story.page.clone();
    browser.look(1280, 800, false);

    browser.open(&page);
    browser.until("document.querySelectorAll('#nodes tbody tr').length === 3");
    browser.until("document.querySelector('#nodes').innerText.includes('active controller')");
    browser.until("document.querySelector('#late').innerText.includes('billing')");
    // A group that nobody works for is counted, and one click away.
    browser.until(
        "document.querySelector('#late [href*=\"members=false\"]').innerText === '1 group without members'",
    );
    browser.until("!document.querySelector('#late ul').innerText.includes('left')");
    browser.until("document.querySelectorAll('.chart svg path.line').length === 3");
    browser.until("document.querySelector('.command code').innerText.startsWith('highwater cluster nodes')");
    browser.until("/Topics\\s+2\\s+Partitions\\s+8 \\+ \\d+ internal/.test(document.querySelector('.figures').innerText)");
    browser.until("document.querySelector('#doors')?.innerText.includes('the listener for nodes') === true");
    browser.until(r"/^\d+ \w*B\n\d+ \w*B\n0 B$/.test(document.querySelectorAll('.values')[1].innerText)");
    browser.until("/survives|Without node/.test(document.querySelector('#health')?.innerText)");
    pictures(&mut browser, "overview");

    browser.open(&format!("{page}#/topics"));
    browser.until("document.querySelector('.rows').innerText.includes('orders')");
    browser.until("document.querySelector('.rows').innerText.includes('billing')");
    pictures(&mut browser, "topics");
    browser.value("(() => { const find = document.querySelector('input[type=search]'); find.value = 'RID'; find.oninput(); })()");
    browser.until("document.querySelectorAll('.rows .row').length === 1 && document.querySelector('.rows').innerText.includes('riders')");

    // Browsers open six connections to a host; whatever needs a seventh would wait for ever.
    browser.open_beside(&page, 9);
    groups(&mut browser, &page);
    found_by_keyboard(&mut browser, &page);
    text_of_users_is_text(&mut browser, &page);
    documents_keep_their_text(&mut browser, &page, &cluster);
    marks_and_missing_commits_are_put_in_words(&mut browser);
    sent_from_the_page(&mut browser, &page);
    kitchen(&mut browser, &page, &cluster);
    fail_over(&mut browser, &page, &cluster);
    alone(&mut browser, &page, &cluster);
    assert_eq!(browser.value("window.harmed ?? null"), serde_json::Value::Null);
    drop(story);
}

/// Who is late, and why the group rebalanced: two clicks from the first view.
fn groups(browser: &mut Browser, page: &str) {
    browser.open(page);
    browser.until("document.querySelector('#late a').innerText === 'billing'");
    browser.value("document.querySelector('#late a').click()");
    browser.until("document.querySelector('#rebalances').innerText.includes('joins as a new member')");
    browser.until("document.querySelectorAll('#members .chip').length === 6");
    browser.until("document.querySelectorAll('.chart svg path.line').length === 2");
    pictures(browser, "group");
    browser.open(&format!("{page}#/groups"));
    browser.until("document.querySelector('.rows').innerText.includes('map')");
    browser.until("document.querySelector('.rows .row').innerText.includes('billing')");
    pictures(browser, "groups");
}

fn found_by_keyboard(browser: &mut Browser, page: &str) {
    browser.open(page);
    browser.until("document.querySelectorAll('#nodes tbody tr').length === 3");
    let press = |key: &str| format!("new KeyboardEvent('keydown', {{ key: '{key}', bubbles: true }})");
    browser.value(&format!("document.body.dispatchEvent({})", press("/")));
    browser.until("document.querySelector('#finder').open");
    browser.value("(() => { const find = document.querySelector('#finder input'); find.value = 'BILL'; find.dispatchEvent(new Event('input')); })()");
    browser.until("document.querySelectorAll('#finder a').length === 1 && document.querySelector('#finder a').innerText.includes('billing')");
    browser.value(&format!("document.querySelector('#finder input').dispatchEvent({})", press("Enter")));
    browser.until("location.hash === '#/group/billing' && !document.querySelector('#finder').open");
}

/// The tests of transactions show that the node tells the page these things.
fn marks_and_missing_commits_are_put_in_words(browser: &mut Browser) {
    let record = "{ partition: 0, offset: 0, timestamp: 0, key: null, value: 'x', transaction }";
    let tags = format!(
        "import('/page/record.js').then(({{ entry }}) => ['open', 'aborted', undefined].map((transaction) => entry({record}).querySelector('.tag')?.textContent).join())"
    );
    assert_eq!(browser.value(&tags), "open transaction,aborted,");
    let group = "{ lag: null, lag_seconds: null, partitions: [{ committed_offset: null }] }";
    let behind = format!("import('/page/parts.js').then(({{ behind }}) => behind({group}))");
    assert_eq!(browser.value(&behind), "It has committed nothing yet");
}

/// The cluster was started with `highwater.admin.write`.
fn sent_from_the_page(browser: &mut Browser, page: &str) {
    browser.open(&format!("{page}#/messages?topic=orders"));
    browser.until("document.querySelectorAll('.record').length === 3");
    browser.value("document.querySelector('.messages button').click()");
    browser.until("document.querySelector('#send')");
    browser.value("(() => { document.querySelector('#send textarea').value = 'one pizza'; document.querySelector('#send').requestSubmit(); })()");
    browser.until("document.querySelector('#send [role=status]').innerText.includes('sent to')");
    browser.value("document.querySelector('.modal').close()");
    browser.until("document.querySelectorAll('.record').length === 4 && document.querySelector('.record').innerText.includes('one pizza')");
}

/// Folds the first record out until this holds. The page may still show what was there before, and put something else in its place.
fn unfolded(browser: &mut Browser, condition: &str) {
    let unfold = "const record = document.querySelector('.record'); if (record === null) return false; record.open = true;";
    browser.until(&format!("(() => {{ {unfold} return {condition}; }})()"));
}

fn text_of_users_is_text(browser: &mut Browser, page: &str) {
    browser.open(&format!("{page}#/messages?topic=riders"));
    browser.until("document.querySelectorAll('.record').length === 100");
    unfolded(browser, "document.querySelector('.record details.json').innerText.includes('lat')");
    pictures(browser, "messages");
    browser.value(
        "[...document.querySelectorAll('button')].find((button) => button.innerText === 'Live').click()",
    );
    browser.until("document.querySelector('main [role=status]').innerText.includes('new records')");

    browser.open(&format!("{page}#/messages?topic=orders&text=HARMED"));
    browser.until("document.querySelectorAll('.record').length === 1");
    unfolded(browser, "document.querySelector('.record .whole').innerText.length > 0");
    let shown = browser.value("document.querySelector('.record').innerText").to_string();
    assert_eq!(
        shown.matches("<script>window.harmed=1</script>").count(),
        5,
        "key and value twice, and a header: {shown}"
    );

    browser.open(&format!("{page}#/messages?topic=orders&text=txet"));
    browser.until("document.querySelectorAll('.record').length === 1 && document.querySelector('.record').innerText.includes('txet')");
    let shown = browser.value("document.querySelector('.record').innerText");
    let shown = shown.as_str().expect("text");
    assert!(shown.contains("\\u{1b}[31mred") && shown.contains("\\u{202e}"), "{shown}");
    assert!(!shown.contains(['\u{1b}', '\u{202e}']), "{shown}");

    // A group may have any name.
    browser.open(&format!("{page}#/groups"));
    browser.until("document.querySelector('.rows').innerText.includes('<script>')");
    browser.until("document.querySelector('.rows').innerText.includes('\\\\u{1b}[31m')");
}

/// JSON is shown as it was sent, and found as it is shown.
fn documents_keep_their_text(browser: &mut Browser, page: &str, cluster: &DevCluster) {
    cluster.cli(&["topic", "create", "documents", "--partitions", "1"]);
    let document = r#"{"10":12345678901234567890,"2":1.10,"price":1e400,"price":-0.0,"city":"Z\u00fcrich","say":"\"hi\""}"#;
    let (deep, long) = ("[".repeat(5000) + &"]".repeat(5000), format!("[\"{}\"]", "x".repeat(30_000)));
    story::give(cluster, &["produce", "documents"], [document, &deep, &long].join("\n").as_bytes());

    browser.open(&format!("{page}#/messages?topic=documents&text=Z%C3%9CRICH"));
    browser.until("document.querySelectorAll('.record').length === 1");
    let line = browser.value("document.querySelector('.record .value').innerText");
    assert!(line.as_str().is_some_and(|line| line.contains("\"Z\u{fc}rich\",\"say\":\"\\\"hi")), "{line}");
    unfolded(browser, "document.querySelectorAll('.record details.json .json').length === 6");
    let members = browser.value(
        "[...document.querySelectorAll('.record details.json .json')].map((one) => one.innerText).join()",
    );
    let expected =
        "10: 12345678901234567890,2: 1.10,price: 1e400,price: -0.0,city: \"Z\u{fc}rich\",say: \"\\\"hi\\\"\"";
    assert_eq!(members, expected, "each digit, each member, in their order");
    browser.value("document.querySelector('.record .raw').open = true");
    browser.until("document.querySelector('.record .raw pre').innerText.includes('u00fcrich')");

    browser.open(&format!("{page}#/messages?topic=documents&text=[["));
    browser.until("document.querySelectorAll('.record').length === 1");
    unfolded(browser, "document.querySelectorAll('.record details.json[open]').length === 5");
    browser.open(&format!("{page}#/messages?topic=documents&text=xxx"));
    browser.until("document.querySelectorAll('.record').length === 1");
    unfolded(
        browser,
        "document.querySelector('.record .json button').innerText === 'Show all 30,002 characters'",
    );
    browser.value("document.querySelector('.record .json button').click()");
    browser.until("document.querySelector('.record .json-string').innerText.length === 30002");

    // What the node says of itself, too: offsets go up to this one.
    let exact = "import('/page/json.js').then(({ exact }) => String(exact('{\"offset\":9223372036854775807}').offset))";
    assert_eq!(browser.value(exact), "9223372036854775807");
}

/// A share group at work; and its dead letters, some of which go back.
fn kitchen(browser: &mut Browser, page: &str, cluster: &DevCluster) {
    let kitchen = Kitchen::open(cluster);
    browser.open(&format!("{page}#/group/kitchen"));
    let figure = |at: usize| format!("document.querySelectorAll('#work .figure b')[{at}].innerText");
    browser.until(&format!("{} === '6'", figure(0)));
    browser.until("document.querySelector('#attempts table').innerText.includes('once')");
    browser.until("document.querySelectorAll('#partitions tbody tr').length === 3");
    browser.until(&format!("{} === '6'", figure(4)));
    browser.until("[...document.querySelectorAll('.command code')].some((code) => code.innerText.startsWith('highwater group describe kitchen'))");
    pictures(browser, "share");

    browser.value("document.querySelector('#letters').click()");
    browser.until("document.querySelectorAll('.letter').length === 6");
    browser.until("document.querySelector('#records').innerText.includes('<script>')");
    browser.value("document.querySelector('.letter details').open = true");
    browser.until("document.querySelector('.letter .whole').innerText.includes('Kim')");
    browser.until("document.querySelector('.letter .cause').innerText.includes('2 attempts')");
    // Somebody without a mouse.
    browser.value("document.querySelectorAll('.letter input')[1].focus()");
    browser.press(" ");
    browser.value("document.querySelectorAll('.letter input')[2].click()");
    browser.until("document.querySelector('#back').innerText === 'Send 2 back'");
    browser.until(
        "document.querySelectorAll('.command code')[1].innerText.match(/--at \\d+:\\d+/g).length === 2",
    );
    pictures(browser, "letters");
    browser.value("document.querySelector('#back').click()");
    browser.until("document.querySelector('#outcome').innerText.startsWith('2 records went back')");
    browser.until("document.querySelectorAll('.letter .tag').length === 2");
    let folded_out = browser.value("document.querySelectorAll('.letter > details[open]').length");
    assert_eq!(folded_out, 1, "what somebody reads stays as it was");
    // The kitchen still cannot read them: they are given up once more.
    browser.until("document.querySelectorAll('.letter').length === 8");
    browser.value("document.querySelector('#back-all').click()");
    browser.until("document.querySelector('#back-all').innerText.includes('Really')");
    browser.value("document.querySelector('#back-all').click()");
    browser.until("document.querySelector('#outcome').innerText.startsWith('6 records went back')");
    drop(kitchen);
}

/// A node is killed: its partitions have other leaders on the grid, and it is behind.
fn fail_over(browser: &mut Browser, page: &str, cluster: &DevCluster) {
    cluster.cli(&["topic", "create", "single", "--partitions", "3", "--replication-factor", "1"]);
    for partition in ["0", "1", "2"] {
        story::give(cluster, &["produce", "single", "--partition", partition], b"x");
    }
    browser.open(&format!("{page}#/topic/riders"));
    browser.until("document.querySelectorAll('#grid .rows .row').length === 6");
    browser.until("document.querySelectorAll('#grid .rows .cell.leader').length === 6");
    browser.until("document.querySelectorAll('#grid .rows .cell.sync').length === 12");
    // The page is the first node's.
    let leads = |node: i32| {
        format!("document.querySelectorAll('#grid .rows .cell.leader[data-node=\"{node}\"]').length")
    };
    assert!(browser.value(&leads(3)).as_u64() > Some(0), "leaders are spread");
    cluster.node("kill", 3);
    browser.until(&format!("{} === 0", leads(3)));
    browser.until("document.querySelectorAll('#grid .rows .cell.leader').length === 6");
    browser.until("document.querySelectorAll('#grid .rows .cell.behind[data-node=\"3\"]').length === 6");
    pictures(browser, "topic");
    browser.open(page);
    browser.until("document.querySelector('#nodes [data-key=\"3\"] .tag').innerText === 'down'");
    browser.open(&format!("{page}#/messages?topic=single&text=x"));
    browser.until(
        "/^2 hits.*only a part.*Without a leader, single-/s.test(document.querySelector('.found').innerText)",
    );
    let preview = "import('/page/live.js').then(({ post }) => post('actions/empty-topic', { topic: 'single' })).catch(String)";
    let said = browser.value(preview).to_string();
    assert!(said.contains("single-") && said.contains("has no leader"), "{said}");
    browser.open(&format!("{page}#/topic/riders"));
    cluster.node("start", 3);
    browser.until("document.querySelectorAll('#grid .rows .cell.sync').length === 12");
    browser.until("document.querySelectorAll('#grid .rows .cell.behind').length === 0");
}

/// Two of three nodes are dead: the last one knows no more than how things were, and says so.
fn alone(browser: &mut Browser, page: &str, cluster: &DevCluster) {
    browser.open(page);
    browser.until("document.querySelectorAll('#nodes .tag.good').length === 3");
    cluster.node("kill", 2);
    cluster.node("kill", 3);
    browser.until("document.querySelector('main .stale').innerText.includes('no controller')");
    browser.until("document.querySelectorAll('#nodes .tag.good').length === 0");
    browser.until("document.querySelectorAll('#nodes .tag.bad').length === 2");
    let figures = browser.value("document.querySelector('.figures').innerText");
    assert_eq!(figures.as_str().map(|text| text.matches("unknown").count()), Some(3), "{figures}");
    pictures(browser, "alone");
    browser.open(&format!("{page}#/topic/riders"));
    browser.until("document.querySelector('.summary .stale') && document.querySelector('.list.stale')");
}

/// Takes a view's pictures if somebody wants them: light and dark, for a desk and for a hand.
fn pictures(browser: &mut Browser, name: &str) {
    let Some(dir) = std::env::var_os("PICTURES") else { return };
    // Tests run in the crate's directory; whoever asks is above it.
    let dir: PathBuf = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(dir);
    std::fs::create_dir_all(&dir).expect("the directory can be made");
    // Charts are worth looking at once there is something in them.
    std::thread::sleep(std::time::Duration::from_secs(8));
    for (width, height) in [(1280, 800), (390, 800)] {
        for is_dark in [false, true] {
            browser.look(width, height, is_dark);
            std::thread::sleep(std::time::Duration::from_millis(1500));
            let shade = if is_dark { "dark" } else { "light" };
            browser.picture(&dir.join(format!("{name}-{width}-{shade}.png")));
        }
    }
    browser.look(1280, 800, false);
}

/// The demo's page: a node dies by its button, another one leads its riders, and nothing is lost.
#[test]
fn riders_go_on_when_a_node_is_killed() {
    let Some(mut browser) = Browser::start() else { return };
    let (mut demo, page) = story::demo();
    browser.look(1280, 800, false);
    browser.open(&page);
    browser.until("document.querySelectorAll('.rider').length === 40 && document.querySelectorAll('.street').length > 100");
    let stream = r"/node (\d): (\d+)/.exec(document.querySelector('#stream').innerText.replaceAll(',', ''))";
    browser.until(&format!("{stream}[2] > 40"));
    // The node that dies is the one from which the map reads.
    let node = browser.value(&format!("Number({stream}[1])"));
    browser.until(&format!("document.querySelectorAll('.rider.node-{node}').length > 0"));
    let figure = |name: &str| {
        format!("document.querySelector('[data-figure=\"{name}\"] b').innerText.replaceAll(',', '')")
    };
    browser.until(&format!("{} > 500", figure("Delivered")));
    browser.value("document.querySelector('[data-consumer=\"map-1\"]').click()");
    browser.until("document.querySelector('[data-consumer=\"map-1\"]').innerText.includes('stopped')");
    let button = format!("document.querySelector('[data-node=\"{node}\"]')");
    browser.value(&format!("{button}.click()"));
    browser.until(&format!("{button}.innerText.includes('dead')"));
    browser.until(&format!("document.querySelectorAll('.rider.node-{node}, .rider.node--1').length === 0"));
    browser.until(&format!("{stream}[1] != {node} && (window.resumedAt = Number({stream}[2]))"));
    let delivered = browser.value(&figure("Delivered"));
    let delivered: u64 = delivered.as_str().and_then(|text| text.parse().ok()).expect("a figure");
    browser.until(&format!("{} > {delivered} + 1000", figure("Delivered")));
    browser.until(&format!("{stream}[2] > resumedAt + 500"));
    for name in ["Lost", "Out of order"] {
        assert_eq!(browser.value(&figure(name)), "0", "{name}");
    }
    // The order that the kitchen cannot read is given up, and done once the kitchen is mended.
    browser.until("document.querySelector('#redrive').innerText.includes('1 dead letter')");
    browser.until("document.querySelector('#letter').innerText.includes('smudged')");
    pictures(&mut browser, "riders");
    browser.press("m");
    browser.until("document.querySelector('#redrive').innerText.includes('0 dead letters')");
    browser.until("!document.querySelector('#letter')");
    browser.press("c");
    browser.until("!document.querySelector('[data-consumer=\"map-1\"]').innerText.includes('stopped')");
    let dir = demo.data_dir();
    assert!(dir.exists());
    assert!(demo.interrupt().success(), "Ctrl-C is how it ends");
    assert!(!dir.exists(), "nothing stays");
}
