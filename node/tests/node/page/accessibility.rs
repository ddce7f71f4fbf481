//! Audits views with axe-core. Tests that need a special cluster, such as a mirror or a login, call [`audit`] themselves.

use super::browser::{Browser, DESKTOP, PHONE, Theme};
use super::record_browser::open_first_record;
use super::ui_url;
use crate::input::harness::Broker;
use serde_json::json;
use std::path::PathBuf;

/// Where `.ci/run` installs axe-core.
const AXE_DEFAULT: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../target/axe/node_modules/axe-core/axe.min.js");

const SERIOUS_VIOLATIONS: &str = "
    axe.run({ preload: false, resultTypes: ['violations'] }).then(({ violations }) => violations
        .filter(({ impact }) => impact === 'serious' || impact === 'critical')
        .map(({ id, nodes }) => `${id}: ${nodes[0].html} ${nodes[0].failureSummary}`))";

/// Asserts that the current view has no serious or critical violation in either theme, and fits a phone's screen.
///
/// Skips the audit if axe-core is missing, unless `$AXE_CORE` names its script.
pub(super) fn audit(browser: &mut Browser) {
    let required = std::env::var_os("AXE_CORE").map(PathBuf::from);
    let Some(script) = required.or_else(|| std::fs::canonicalize(AXE_DEFAULT).ok()) else {
        eprintln!("skipped the accessibility audit: run `npm install --prefix target/axe axe-core`");
        return;
    };
    if browser.value("typeof axe") == "undefined" {
        let source = std::fs::read_to_string(script).expect("$AXE_CORE names axe.min.js");
        browser.value(&format!("{source}\n;null"));
    }
    browser.wait_for_count(".state-loading, [aria-busy=true]", 0);
    let view = browser.value("location.hash");
    for (width, theme) in [(PHONE, Theme::Light), (DESKTOP, Theme::Dark), (DESKTOP, Theme::Light)] {
        browser.emulate(width, theme);
        assert_eq!(browser.value(SERIOUS_VIOLATIONS), json!([]), "{view}, {width} px, {theme:?}");
        browser.until(&format!("document.documentElement.scrollWidth <= {width}"));
    }
}

#[test]
fn no_view_has_a_serious_violation() {
    const TOPIC: &str = "commerce.checkout.europe.payment_authorizations_by_merchant.v2";
    let Some(browser) = &mut Browser::start() else { return };
    let flags = "--listen 127.0.0.1:0 --schemas 127.0.0.1:0 --admin-write --set highwater.cluster.color=red";
    let broker = Broker::with(&flags.split(' ').collect::<Vec<_>>(), &[]);
    broker.run(&format!("topic create {TOPIC} --config retention.ms=86400000")).ok();
    for schema in [r#"{"type":"map","values":"int"}"#, r#"{"type":"map","values":"long"}"#] {
        broker.run_with("schema register payment -", schema.as_bytes()).ok();
    }
    broker
        .run_with(&format!("produce {TOPIC} --key k --header a=b --schema payment"), br#"{"cents":7}"#)
        .ok();
    broker.run(&format!("group reset-offsets billing --topic {TOPIC} --to-earliest --execute")).ok();

    for (view, content) in [
        ("", "#nodes td"),
        ("topics", "#topics .chip"),
        ("groups", "#groups td"),
        ("group/billing", "#lag-causes a"),
        ("schemas", "#subjects td"),
        ("subject/payment", ".diff ins"),
        ("transactions", "#transactions"),
        ("mirrors", "#mirrors .state-empty"),
        ("access", "#listeners td"),
        ("topic/missing", "#topic-summary .state-failed"),
        (&format!("topic/{TOPIC}?tab=partitions"), "td .replica"),
        (&format!("topic/{TOPIC}?tab=consumers"), "#consumers td"),
        (&format!("topic/{TOPIC}?tab=settings"), "#settings td"),
        (&format!("topic/{TOPIC}?tab=schemas"), "#topic-schemas td"),
        (&format!("topic/{TOPIC}"), ".record"),
    ] {
        browser.open(&ui_url(&broker, view));
        browser.wait_for(content);
        audit(browser);
    }
    open_first_record(browser, "panel.innerText.includes('cents')");
    audit(browser);
    for label in ["Edit and resend", "Produce", "Export", "About"] {
        browser.click_button("body", label);
        audit_dialog(browser);
    }
    browser.click("#find");
    audit_dialog(browser);
}

fn audit_dialog(browser: &mut Browser) {
    browser.wait_for("dialog[open]");
    audit(browser);
    browser.press("Escape");
    browser.wait_for_count("dialog[open]", 0);
}
