//! Each action in a browser: on an open cluster, on a read-only one, and as a user with few rights. Commands check the results.

use super::browser::Browser;
use super::{MARKUP, pictures};
use crate::input::harness::{Broker, Ran, run};
use serde_json::{Value, json};

const SUBMIT: &str = "document.querySelector('.modal [type=submit]')";

/// Somebody with a browser, and an administrator with a terminal.
struct Desk {
    browser: Browser,
    broker: Broker,
    /// The administrator's flags.
    login: String,
}

impl Desk {
    fn start(flags: &[&str], login: String) -> Option<Self> {
        let browser = Browser::start()?;
        Some(Self {
            browser,
            broker: Broker::with(
                &[flags, &["--listen", "127.0.0.1:0", "--schemas", "127.0.0.1:0"]].concat(),
                &[],
            ),
            login,
        })
    }

    fn run(&self, line: &str, input: &str) -> Ran {
        self.broker.run_with(&format!("{line}{}", self.login), input.as_bytes())
    }

    fn open(&mut self, view: &str, title: &str) {
        let page = self.broker.ready.split_whitespace().find_map(|word| word.strip_prefix("page=")).unwrap();
        self.browser.open(&format!("{page}#/{view}"));
        self.sees("h1", title);
    }

    fn sees(&mut self, selector: &str, text: &str) {
        self.browser
            .until(&format!("document.querySelector('{selector}').textContent.includes({})", json!(text)));
    }

    fn press(&mut self, label: &str) {
        self.browser.until(&format!("([...document.querySelectorAll('button')].find((it) => it.innerText === '{label}').click(), true)"));
    }

    fn fill(&mut self, name: &str, text: &str) {
        let field = format!(
            "Object.assign(document.querySelector('form [name=\"{name}\"]'), {})",
            json!({ "value": text })
        );
        self.browser.until(&format!("{field}.dispatchEvent(new Event('input', {{ bubbles: true }}))"));
    }

    fn is_held_back(&mut self, why: &str) {
        self.sees(".preview", why);
        assert_eq!(self.browser.value(&format!("{SUBMIT}.disabled")), true, "{why}");
    }

    fn confirm(&mut self, loss: &str, name: &str) {
        self.fill("confirm", &name[1..]);
        self.is_held_back(loss);
        self.fill("confirm", name);
    }

    fn submit(&mut self, command: &str) {
        self.sees(".modal .command", command);
        self.browser.until(&format!("!{SUBMIT}.disabled"));
        self.browser.value(&format!("{SUBMIT}.click()"));
        self.browser.until("!document.querySelector('.modal')");
    }

    fn is_off(&mut self, label: &str, why: &str) {
        self.press(label);
        self.sees(".modal", why);
        self.press("Close");
        self.browser.until("!document.querySelector('.modal')");
    }

    /// Asks the node without the form.
    fn is_refused(&mut self, action: &str, request: &Value, why: &str) {
        let post = format!("post('actions/{action}', {{ ...{request}, execute: true }})");
        let said = self.browser.value(&format!(
            "import('/page/live.js').then(({{ post }}) => {post}).catch((error) => error.message)"
        ));
        assert!(said.as_str().is_some_and(|said| said.contains(why)), "{action}: {said}");
    }

    fn orders(&self) -> Value {
        self.run("topic describe orders --json", "").json()["topics"][0].take()
    }
}

fn does_everything(desk: &mut Desk) {
    shapes_a_topic(desk);
    moves_and_deletes_a_group(desk);
    evolves_a_schema(desk);
    empties_and_deletes_the_topic(desk);
    assert_eq!(desk.browser.value("window.harmed ?? null"), Value::Null);
}

fn shapes_a_topic(desk: &mut Desk) {
    desk.open("topics", "Topics");
    desk.press("Create topic");
    desk.fill("topic", "orders");
    desk.fill("settings", "segment.ms=<b>x</b>");
    desk.is_held_back("<b>x</b>");
    desk.fill("settings", "segment.ms = 600000\n");
    desk.submit("topic create orders --config segment.ms=600000");
    desk.run("produce orders", "a\nb\nc\n").ok();
    desk.sees(".summary", "3 records ·");

    desk.press("Add partitions");
    desk.submit("topic alter orders --partitions 2");
    desk.press("Edit settings");
    // The broker's setting is in hours.
    desk.sees(".settings label", "inherited: 7200000 (2 h)");
    desk.fill("segment.ms", "");
    desk.fill("retention.ms", "3600000");
    desk.confirm("older than 1 h", "orders");
    desk.submit("topic alter orders --unset segment.ms --config retention.ms=3600000");
    for setting in [["retention.bytes", "1"], ["cleanup.policy", "compact"]] {
        desk.is_refused("alter-topic", &json!({ "topic": "orders", "settings": [setting] }), "type the name");
    }
    let orders = desk.orders();
    assert_eq!(orders["configs"], json!([{ "name": "retention.ms", "value": "3600000", "source": "topic" }]));
    assert_eq!(orders["partitions"].as_array().unwrap().len(), 2);
}

fn moves_and_deletes_a_group(desk: &mut Desk) {
    let group = "ord<img/src=x/onerror=window.harmed=1>";
    desk.run(&format!("group reset-offsets {group} --topic orders:0 --to-latest --execute"), "").ok();
    let offsets = format!("group reset-offsets {group} --all-topics --to-current --export");
    desk.open(&format!("group/{group}"), group);
    desk.press("Reset offsets");
    desk.browser.call("Emulation.setTimezoneOverride", json!({ "timezoneId": "Europe/Berlin" }));
    desk.fill("to", "to-datetime");
    desk.fill("value", "2100-07-01 2:32");
    desk.sees(".preview", "no record from 2100-07-01T00:32");
    desk.fill("to", "shift-by");
    desk.fill("value", "-2");
    desk.sees(".preview", &format!("{group} would read 2 records again"));
    assert_eq!(desk.run(&offsets, "").ok(), "orders,0,3\n");
    desk.submit(&format!("group reset-offsets '{group}' --all-topics --shift-by -2 --execute"));
    desk.is_refused("delete-group", &json!({ "group": group }), "type the name");
    assert_eq!(desk.run(&offsets, "").ok(), "orders,0,1\n");

    desk.press("Delete");
    desk.confirm("1 partition of topic orders", group);
    desk.run(&format!("group reset-offsets {group} --topic orders --to-latest --execute"), "").ok();
    desk.press("Delete group");
    desk.is_held_back("have changed");
    desk.press("Check again");
    desk.confirm("2 partitions of topic orders", group);
    desk.submit("group delete");
    desk.run(&offsets, "").tells(1, &["has committed nothing"]);
}

fn evolves_a_schema(desk: &mut Desk) {
    desk.open("schemas", "Schemas");
    desk.press("Register schema");
    desk.fill("subject", "orders-value");
    desk.fill("schema", &json!({ "type": "long", "note": MARKUP }).to_string());
    desk.submit("schema register orders-value FILE --type avro");
    desk.press("New version");
    desk.fill("schema", "\"int\"");
    desk.is_held_back("may not follow version 1");
    desk.press("Cancel");
    desk.press("Set level");
    desk.fill("level", "FORWARD");
    desk.sees(".preview", "would have level FORWARD");
    desk.submit("schema level orders-value --set FORWARD");
    desk.press("New version");
    desk.fill("schema", "\"int\"");
    desk.submit("schema register");
    let shown = desk.run("schema show orders-value --json", "").json();
    assert_eq!((&shown["version"], &shown["level"]), (&json!(2), &json!("FORWARD")));
}

fn empties_and_deletes_the_topic(desk: &mut Desk) {
    desk.open("topic/orders", "orders");
    for action in ["empty-topic", "delete-topic"] {
        desk.is_refused(action, &json!({ "topic": "orders", "confirm": "Orders" }), "type the name");
    }
    desk.press("Empty");
    desk.confirm("3 records in 1 partition", "orders");
    pictures(&mut desk.browser, "empty");
    desk.submit("topic trim orders --all --execute");
    assert_eq!(desk.orders()["partitions"][0]["log_start_offset"], 3);
    desk.press("Delete");
    desk.confirm("has none now", "orders");
    desk.run("topic delete orders", "").ok();
    desk.run("topic create orders", "").ok();
    desk.run("produce orders", "new").ok();
    desk.press("Delete topic");
    desk.is_held_back("created again");
    desk.press("Check again");
    desk.confirm("1 record in", "orders");
    desk.submit("topic delete orders");
    assert!(!desk.run("topic list", "").ok().contains("orders"));
}

#[test]
fn an_open_cluster_is_changed_only_with_admin_write() {
    let Some(mut desk) = Desk::start(&["--admin-write", "--set", "log.roll.hours=2"], String::new()) else {
        return;
    };
    does_everything(&mut desk);
    desk.open("access", "Users");
    desk.sees("#acls", "ACLs are off");
    desk.open("topic/__consumer_offsets", "__consumer_offsets");
    desk.press("Delete");
    desk.is_held_back("the offsets of all consumer groups");
    for topic in ["__consumer_offsets", "__schemas"] {
        desk.run(&format!("topic trim {topic} --all"), "").tells(1, &["never trimmed"]);
    }

    desk.broker = Broker::start();
    desk.open("topics", "Topics");
    desk.is_off("Create topic", "--admin-write");
    desk.is_refused("create-topic", &json!({ "topic": "orders" }), "--admin-write");
}

#[test]
fn a_user_changes_what_is_hers_and_is_told_what_she_lacks() {
    let keys = tempfile::tempdir().unwrap();
    let dir = keys.path().display();
    run(&format!("secure init {dir}")).ok();
    let flags = [
        &format!("{dir}/node-1.properties"),
        "--set",
        "log.roll.hours=2",
        "--set",
        "highwater.admin.tls=false",
    ];
    let Some(mut desk) = Desk::start(&flags, format!(" --config {dir}/admin.properties")) else { return };
    desk.run("user add ada --password-stdin", "lovelace").ok();
    desk.run("topic create payroll", "").ok();
    desk.run("schema register payroll-value -", "\"int\"").ok();
    desk.run("group reset-offsets pay --topic payroll --to-latest --execute", "").ok();
    desk.run("acl allow -u ada -o all -t ord -g ord --prefix", "").ok();
    desk.run("acl allow -u ada -o describe -t payroll -g pay -g <b>x</b>", "").ok();

    desk.open("topic/payroll", "Log in");
    desk.fill("user", "ada");
    desk.fill("password", "lovelace");
    desk.press("Log in");
    desk.sees("#account", "ada");
    desk.sees(".command", "--command-config");
    for (view, name, label, operation) in [
        ("topic", "payroll", "Edit settings", "alter-configs"),
        ("topic", "payroll", "Add partitions", "alter"),
        ("topic", "payroll", "Empty", "delete"),
        ("topic", "payroll", "Delete", "delete"),
        ("subject", "payroll-value", "New version", "write"),
        ("subject", "payroll-value", "Set level", "alter-configs"),
        ("group", "pay", "Reset offsets", "read"),
        ("group", "pay", "Delete", "delete"),
    ] {
        desk.open(&format!("{view}/{name}"), name);
        desk.is_off(label, &format!("User:ada lacks the {operation} permission"));
    }
    desk.is_refused(
        "delete-topic",
        &json!({ "topic": "payroll", "confirm": "payroll" }),
        "TOPIC_AUTHORIZATION_FAILED",
    );
    desk.open("access", "Users");
    desk.sees("main", "lacks the describe permission on the cluster");
    does_everything(&mut desk);

    // The brokers would move the one topic, and refuse the other.
    desk.run("topic create ordinals", "").ok();
    desk.run("group reset-offsets ord --topic ordinals --topic payroll --to-latest --execute", "").ok();
    desk.open("group/ord", "ord");
    desk.press("Reset offsets");
    desk.is_held_back("read permission on topic payroll");
    desk.is_refused(
        "reset-offsets",
        &json!({ "group": "ord", "to": "to-latest" }),
        "were not moved: this needs the read permission on topic payroll",
    );

    desk.run("acl allow -u ada -o describe --cluster", "").ok();
    desk.open("access", "Users");
    desk.sees("#users", "ada");
    desk.sees("#acls", "<b>x</b>");
    desk.press("Log out");
    desk.sees("h1", "Log in");
}
