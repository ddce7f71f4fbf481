//! Runs each action in a browser: on an open cluster, on a read-only one, and as a user with few permissions. Commands
//! check the results.

use super::accessibility::audit;
use super::browser::Browser;
use super::{MARKUP, action_error, pictures, ui_url};
use crate::input::harness::{Broker, CommandOutput, run};
use serde_json::{Value, json};

const SUBMIT: &str = "document.querySelector('.modal [type=submit]')";

/// A user with a browser, and an administrator with a terminal.
struct Session {
    browser: Browser,
    broker: Broker,
    /// The administrator's flags.
    login: String,
}

impl Session {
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

    fn run(&self, line: &str, input: &str) -> CommandOutput {
        self.broker.run_with(&format!("{line}{}", self.login), input.as_bytes())
    }

    fn open(&mut self, view: &str, title: &str) {
        self.browser.open(&ui_url(&self.broker, view));
        self.browser.wait_for_text("h1", title);
    }

    fn press(&mut self, label: &str) {
        self.browser.click_button("body", label);
    }

    fn fill(&mut self, name: &str, text: &str) {
        self.browser.fill(&format!("form [name='{name}']"), text);
    }

    fn assert_blocked(&mut self, reason: &str) {
        self.browser.wait_for_text(".preview", reason);
        assert_eq!(self.browser.value(&format!("{SUBMIT}.disabled")), true, "{reason}");
    }

    fn confirm(&mut self, loss: &str, name: &str) {
        self.fill("confirm", &name[1..]);
        self.assert_blocked(loss);
        self.fill("confirm", name);
    }

    fn submit(&mut self, command: &str) {
        self.browser.wait_for_text(".modal .command", command);
        self.browser.until(&format!("!{SUBMIT}.disabled"));
        // Both tests open the same dialogs, so one audit is enough.
        if self.login.is_empty() {
            audit(&mut self.browser);
        }
        self.browser.value(&format!("{SUBMIT}.click()"));
        self.browser.until("!document.querySelector('.modal')");
    }

    fn assert_disabled(&mut self, label: &str, reason: &str) {
        self.browser.click_button(".page-header", label);
        self.browser.wait_for_text(".modal", reason);
        let disabled = "[...document.querySelectorAll('main [aria-disabled=true]')]";
        self.browser.until(&format!("{disabled}.some((button) => button.innerText.trim() === '{label}')"));
        self.press("Close");
        self.browser.until("!document.querySelector('.modal')");
    }

    /// Checks that the node rejects the action even without the dialog.
    fn assert_rejected(&mut self, action: &str, request: &Value, reason: &str) {
        let mut request = request.clone();
        request["execute"] = true.into();
        let error = action_error(&mut self.browser, action, &request);
        assert!(error.contains(reason), "{action}: {error}");
    }

    fn orders(&self) -> Value {
        self.run("topic describe orders --json", "").json()["topics"][0].take()
    }
}

fn run_all_actions(session: &mut Session) {
    create_and_alter_topic(session);
    reset_and_delete_group(session);
    evolve_schema(session);
    empty_and_delete_topic(session);
    assert_eq!(session.browser.value("window.harmed ?? null"), Value::Null);
}

fn create_and_alter_topic(session: &mut Session) {
    session.open("topics", "Topics");
    session.press("Create topic");
    session.fill("topic", "orders");
    session.fill("settings", "segment.ms=<b>x</b>");
    session.assert_blocked("<b>x</b>");
    session.fill("settings", "segment.ms = 600000\n");
    session.submit("topic create orders --config segment.ms=600000");
    session.run("produce orders", "a\nb\nc\n").ok();
    session.browser.until("document.querySelector('#topic-summary .stat-value').innerText === '3'");

    session.press("Add partitions");
    session.submit("topic alter orders --partitions 2");
    session.press("Edit settings");
    // The broker's setting is in hours.
    session.browser.wait_for_text(".setting-editors label", "Inherited: 7200000 (2 h)");
    session.fill("segment.ms", "");
    session.fill("retention.ms", "3600000");
    session.confirm("older than 1 h", "orders");
    session.submit("topic alter orders --unset segment.ms --config retention.ms=3600000");
    for setting in [["retention.bytes", "1"], ["cleanup.policy", "compact"]] {
        session.assert_rejected(
            "alter-topic",
            &json!({ "topic": "orders", "settings": [setting] }),
            "type the name",
        );
    }
    let orders = session.orders();
    assert_eq!(orders["configs"], json!([{ "name": "retention.ms", "value": "3600000", "source": "topic" }]));
    assert_eq!(orders["partitions"].as_array().unwrap().len(), 2);
}

fn reset_and_delete_group(session: &mut Session) {
    let group = "ord<img/src=x/onerror=window.harmed=1>";
    session.run(&format!("group reset-offsets {group} --topic orders:0 --to-latest --execute"), "").ok();
    let offsets = format!("group reset-offsets {group} --all-topics --to-current --export");
    session.open(&format!("group/{group}"), group);
    session.press("Reset offsets");
    session.browser.call("Emulation.setTimezoneOverride", json!({ "timezoneId": "Europe/Berlin" }));
    session.fill("to", "to-datetime");
    session.fill("value", "2100-07-01 2:32");
    session.browser.wait_for_text(".preview", "no record from 2100-07-01T00:32");
    session.fill("to", "shift-by");
    session.fill("value", "-2");
    session.browser.wait_for_text(".preview", &format!("{group} would read 2 records again"));
    assert_eq!(session.run(&offsets, "").ok(), "orders,0,3\n");
    session.submit(&format!("group reset-offsets '{group}' --all-topics --shift-by -2 --execute"));
    session.assert_rejected("delete-group", &json!({ "group": group }), "type the name");
    assert_eq!(session.run(&offsets, "").ok(), "orders,0,1\n");

    session.press("Delete");
    session.confirm("1 partition of topic orders", group);
    session.run(&format!("group reset-offsets {group} --topic orders --to-latest --execute"), "").ok();
    session.press("Delete group");
    session.assert_blocked("have changed");
    session.press("Check again");
    session.confirm("2 partitions of topic orders", group);
    session.submit("group delete");
    session.run(&offsets, "").assert_exit(1, &["has committed nothing"]);
}

fn evolve_schema(session: &mut Session) {
    session.open("schemas", "Schemas");
    session.press("Register schema");
    session.fill("subject", "orders-value");
    session.fill("schema", &json!({ "type": "long", "note": MARKUP }).to_string());
    session.submit("schema register orders-value FILE --type avro");
    session.press("New version");
    session.fill("schema", "\"int\"");
    session.assert_blocked("may not follow version 1");
    session.press("Cancel");
    session.press("Set compatibility");
    session.fill("level", "FORWARD");
    session.browser.wait_for_text(".preview", "would have level FORWARD");
    session.submit("schema level orders-value --set FORWARD");
    session.press("New version");
    session.fill("schema", "\"int\"");
    session.submit("schema register");
    let displayed = session.run("schema show orders-value --json", "").json();
    assert_eq!((&displayed["version"], &displayed["level"]), (&json!(2), &json!("FORWARD")));

    session.press("New version");
    session.fill("schema", &json!({ "type": "int", "logicalType": "date" }).to_string());
    session.assert_blocked("can corrupt data");
    let request = json!({ "subject": "orders-value", "type": "AVRO", "schema": r#"{"type":"int","logicalType":"date"}"# });
    session.assert_rejected("register-schema", &request, "--force");
    session.browser.click("form [name='force']");
    session.submit("schema register orders-value FILE --type avro --force");
    assert_eq!(session.run("schema show orders-value --json", "").json()["version"], 3);
}

fn empty_and_delete_topic(session: &mut Session) {
    session.open("topic/orders", "orders");
    for action in ["empty-topic", "delete-topic"] {
        session.assert_rejected(action, &json!({ "topic": "orders", "confirm": "Orders" }), "type the name");
    }
    session.press("Empty");
    session.confirm("3 records in 1 partition", "orders");
    pictures(&mut session.browser, "empty");
    session.submit("topic trim orders --all --execute");
    assert_eq!(session.orders()["partitions"][0]["log_start_offset"], 3);
    session.press("Delete");
    session.confirm("has none now", "orders");
    session.run("topic delete orders", "").ok();
    session.run("topic create orders", "").ok();
    session.run("produce orders --value-format raw", "new").ok();
    session.press("Delete topic");
    session.assert_blocked("created again");
    session.press("Check again");
    session.confirm("1 record in", "orders");
    session.submit("topic delete orders");
    assert!(!session.run("topic list", "").ok().contains("orders"));
}

#[test]
fn an_open_cluster_is_changed_only_with_admin_write() {
    let Some(mut session) = Session::start(&["--admin-write", "--set", "log.roll.hours=2"], String::new())
    else {
        return;
    };
    run_all_actions(&mut session);
    session.open("access", "Access");
    session.browser.wait_for_text("#acls", "ACLs are off");
    session.open("topic/__consumer_offsets", "__consumer_offsets");
    session.press("Delete");
    session.assert_blocked("the offsets of all consumer groups");
    for topic in ["__consumer_offsets", "__schemas"] {
        session.run(&format!("topic trim {topic} --all"), "").assert_exit(1, &["never trimmed"]);
    }

    session.broker = Broker::start();
    session.open("topics", "Topics");
    session.assert_disabled("Create topic", "--admin-write");
    session.browser.wait_for_text("#header", "Read-only");
    audit(&mut session.browser);
    session.assert_rejected("create-topic", &json!({ "topic": "orders" }), "--admin-write");
}

#[test]
fn a_user_runs_permitted_actions_and_sees_the_missing_permissions() {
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
    let Some(mut session) = Session::start(&flags, format!(" --config {dir}/admin.properties")) else {
        return;
    };
    session.run("user add ada --password-stdin", "lovelace").ok();
    session.run("topic create payroll", "").ok();
    session.run("schema register payroll-value -", "\"int\"").ok();
    session.run("group reset-offsets pay --topic payroll --to-latest --execute", "").ok();
    session.run("acl allow -u ada -o all -t ord -g ord --prefix", "").ok();
    session.run("acl allow -u ada -o describe -t payroll -g pay -g <b>x</b>", "").ok();

    session.open("topic/payroll?tab=partitions", "Log in");
    audit(&mut session.browser);
    session.fill("user", "ada");
    session.fill("password", "lovelace");
    session.press("Log in");
    session.browser.wait_for_text("#account", "ada");
    session.browser.wait_for_text(".command", "--command-config");
    for (view, name, label, operation) in [
        ("topic", "payroll", "Edit settings", "alter-configs"),
        ("topic", "payroll", "Add partitions", "alter"),
        ("topic", "payroll", "Empty", "delete"),
        ("topic", "payroll", "Delete", "delete"),
        ("subject", "payroll-value", "New version", "write"),
        ("subject", "payroll-value", "Set compatibility", "alter-configs"),
        ("group", "pay", "Reset offsets", "read"),
        ("group", "pay", "Delete", "delete"),
    ] {
        session.open(&format!("{view}/{name}"), name);
        session.assert_disabled(label, &format!("User:ada lacks the {operation} permission"));
    }
    session.assert_rejected(
        "delete-topic",
        &json!({ "topic": "payroll", "confirm": "payroll" }),
        "TOPIC_AUTHORIZATION_FAILED",
    );
    session.open("access", "Access");
    session.browser.wait_for_text("#users .state-forbidden", "lacks the describe permission on the cluster");
    audit(&mut session.browser);
    run_all_actions(&mut session);

    // The brokers would reset the offsets of one topic, and deny the other.
    session.run("topic create ordinals", "").ok();
    session.run("group reset-offsets ord --topic ordinals --topic payroll --to-latest --execute", "").ok();
    session.open("group/ord", "ord");
    session.press("Reset offsets");
    session.assert_blocked("read permission on topic payroll");
    session.assert_rejected(
        "reset-offsets",
        &json!({ "group": "ord", "to": "to-latest" }),
        "were not moved: this needs the read permission on topic payroll",
    );

    session.run("acl allow -u ada -o describe --cluster", "").ok();
    session.open("access", "Access");
    session.browser.wait_for_text("#users", "ada");
    session.browser.wait_for_text("#acls", "<b>x</b>");
    audit(&mut session.browser);
    session.press("Log out");
    session.browser.wait_for_text("h1", "Log in");
}
