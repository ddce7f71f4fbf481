//! Checks that the alert rules and the dashboard in `deploy/` query only metrics that a node exports. Prometheus
//! reports no error for an unknown metric, so such an alert would never fire.
//!
//! `promtool` checks that the queries parse and when the alerts fire (`.ci/monitoring`).

use super::links::anchors;
use super::metrics::{METRICS, Metric};
use super::{path, root};
use serde_json::Value;

/// Prometheus adds these labels to every series that it scrapes.
const TARGET_LABELS: [&str; 2] = ["job", "instance"];

/// Prometheus' own metric for each target.
const UP: &str = "up";

/// PromQL keywords that can appear without parentheses.
const KEYWORDS: [&str; 11] =
    ["and", "or", "unless", "bool", "offset", "sum", "min", "max", "avg", "count", "topk"];

/// PromQL keywords that precede a list of labels.
const GROUPINGS: [&str; 6] = ["by", "without", "on", "ignoring", "group_left", "group_right"];

#[test]
fn every_alert_queries_only_exported_metrics() {
    for alert in alerts() {
        let in_summary = alert.field("summary").split("$labels.").skip(1).map(|rest| split_token(rest).0);
        assert_eq!(query_errors(alert.field("expr"), in_summary), [""; 0], "{}", alert.name);
    }
}

#[test]
fn every_alert_has_a_severity_and_a_runbook_that_names_it() {
    for alert in alerts() {
        let name = &alert.name;
        assert!(["critical", "warning"].contains(&alert.field("severity")), "{name}");
        let link = alert.field("runbook_url").strip_prefix("docs/").expect("a link to the manual");
        let (page, anchor) = link.split_once('#').expect("a link to a section");
        assert!(anchors(&path(page)).contains(anchor), "{name}: docs/{page} has no heading #{anchor}");
        let manual = read(&format!("docs/{page}"));
        let is_runbook = |section: &&str| {
            let heading = section.lines().next().unwrap_or_default();
            heading.to_lowercase().replace(' ', "-") == anchor
        };
        let runbook =
            manual.split("\n### ").find(is_runbook).expect("a runbook is a section of the third level");
        assert!(runbook.contains(&format!("`{name}`")), "#{anchor} does not name {name}");
    }
}

#[test]
fn every_alert_has_a_test_in_which_it_fires_and_one_in_which_it_does_not() {
    let tests = read("deploy/prometheus/alerts.test.yml");
    for Alert { name, .. } in alerts() {
        assert!(tests.contains(&format!("alertname: {name}, exp_alerts: [] }}")), "{name} is never silent");
        let fires = |rest: &str| rest.trim_start().starts_with("exp_alerts:\n");
        assert!(tests.split(&format!("alertname: {name}\n")).skip(1).any(fires), "{name} never fires");
    }
}

#[test]
fn the_dashboard_queries_only_exported_metrics() {
    let dashboard: Value = serde_json::from_str(&read("deploy/grafana/highwater.json")).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("a list of panels");
    assert!(!panels.is_empty());
    for panel in panels {
        if panel["type"] == "row" {
            assert_eq!(
                panel["panels"],
                Value::Array(Vec::new()),
                "a collapsed row hides panels from this test"
            );
            continue;
        }
        for target in panel["targets"].as_array().expect("a panel has queries") {
            let legend = target["legendFormat"].as_str().unwrap_or_default();
            let in_legend = legend.split("{{").skip(1).map(|rest| split_token(rest).0);
            let query = target["expr"].as_str().expect("a query");
            assert_eq!(query_errors(query, in_legend), [""; 0], "{}", panel["title"]);
        }
    }
    let variables = dashboard["templating"]["list"].as_array().expect("a list of variables");
    for variable in variables.iter().filter(|variable| variable["type"] == "query") {
        let call = variable["query"].as_str().and_then(|query| query.strip_prefix("label_values("));
        let arguments = call.and_then(|call| call.strip_suffix(')')?.rsplit_once(", "));
        let (query, label) = arguments.expect("label_values(query, label)");
        assert_eq!(query_errors(query, [label]), [""; 0], "{}", variable["name"]);
    }
}

#[test]
fn unknown_metrics_and_labels_in_a_query_are_detected() {
    for (query, error) in [
        ("rate(highwater_produced_bytes[5m])", "no metric highwater_produced_bytes"),
        ("up + higwater_disk_full", "no metric higwater_disk_full"),
        ("highwater_produce_duration_seconds", "no metric highwater_produce_duration_seconds"),
        (r#"highwater_disk_full{job="a",topic="b"}"#, "highwater_disk_full has no label topic"),
        (r#"highwater_brokers{state=~"active|dead"}"#, "highwater_brokers has no state dead"),
        ("sum by (le) (highwater_fetch_duration_seconds_sum)", "nothing in the query has the label le"),
    ] {
        assert_eq!(query_errors(query, []), [error]);
    }
    assert_eq!(query_errors("highwater_disk_full", ["group"]), ["nothing in the query has the label group"]);
}

fn read(file: &str) -> String {
    std::fs::read_to_string(root().join(file)).expect("the file exists")
}

/// A rule in `alerts.yml`. Each field must be on a single line.
struct Alert {
    name: String,
    fields: String,
}

impl Alert {
    fn field(&self, key: &str) -> &str {
        let value = self.fields.lines().find_map(|line| line.trim().strip_prefix(key)?.strip_prefix(": "));
        let value = value.unwrap_or_else(|| panic!("{} has no {key}", self.name));
        assert!(!value.starts_with(['|', '>']), "{}: write {key} on one line", self.name);
        value
    }
}

fn alerts() -> Vec<Alert> {
    let alert = |rule: &str| {
        let (name, fields) = split_token(rule);
        Alert { name: name.to_owned(), fields: fields.to_owned() }
    };
    let alerts: Vec<_> = read("deploy/prometheus/alerts.yml").split("- alert: ").skip(1).map(alert).collect();
    assert!(!alerts.is_empty());
    alerts
}

/// Splits `text` after its leading identifier or number.
fn split_token(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c| !is_token_char(c)).unwrap_or(text.len()))
}

const fn is_token_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '$')
}

/// Returns an error for each unknown metric, label or label value in `query`. `template_labels` are the labels that the
/// query's summary or legend refers to.
fn query_errors<'a>(query: &'a str, template_labels: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let mut errors = Vec::new();
    let mut labels: Vec<&str> = template_labels.into_iter().collect();
    let mut found: Vec<(&str, &Metric)> = Vec::new();
    let mut rest = query;
    while let Some(start) = rest.find(is_token_char) {
        let token;
        (token, rest) = split_token(&rest[start..]);
        let is_number_or_variable = token.starts_with(|c: char| c.is_ascii_digit() || c == '$');
        if GROUPINGS.contains(&token) {
            let list;
            (list, rest) = enclosed(rest, '(', ')');
            labels.extend(list.split(',').map(str::trim).filter(|label| !label.is_empty()));
            continue;
        }
        let is_function = rest.starts_with('(');
        if is_number_or_variable || is_function || KEYWORDS.contains(&token) {
            continue;
        }
        let matchers;
        (matchers, rest) = enclosed(rest, '{', '}');
        let metric = METRICS.iter().find(|metric| metric.has_series(token));
        if metric.is_none() && token != UP {
            errors.push(format!("no metric {token}"));
            continue;
        }
        errors.extend(matchers.split(',').filter_map(|matcher| matcher_error(token, metric, matcher.trim())));
        found.extend(metric.map(|metric| (token, metric)));
    }
    for label in labels {
        let is_of_metric = found.iter().any(|(series, metric)| metric.has_label(series, label));
        if !is_of_metric && !TARGET_LABELS.contains(&label) {
            errors.push(format!("nothing in the query has the label {label}"));
        }
    }
    errors
}

/// If `text` starts with `open`, returns the content of the brackets and the text after them.
fn enclosed(text: &str, open: char, close: char) -> (&str, &str) {
    text.trim_start().strip_prefix(open).and_then(|inside| inside.split_once(close)).unwrap_or(("", text))
}

/// Validates one `label="value"` matcher of a series.
fn matcher_error(series: &str, metric: Option<&Metric>, matcher: &str) -> Option<String> {
    let (label, condition) = split_token(matcher);
    if label.is_empty() || TARGET_LABELS.contains(&label) {
        return None;
    }
    let Some(metric) = metric.filter(|metric| metric.has_label(series, label)) else {
        return Some(format!("{series} has no label {label}"));
    };
    let values = metric.values(label)?;
    let mut queried = condition.trim_matches(['=', '!', '~', '"']).split('|');
    queried.find(|value| !values.contains(*value)).map(|value| format!("{series} has no {label} {value}"))
}
