//! The timeline of a test cluster in a browser.

use super::browser::Browser;
use super::{ESCAPE, MARKUP};
use highwater_client::{
    Consumer, ConsumerOptions, MembershipOptions, NewRecord, Producer, ProducerOptions, Reset,
};
use highwater_test::sweep::Report;
use highwater_test::timeline::{Details, FailureSummary, Heading, Lane, Observations, Step, page};
use highwater_test::{Cluster, Request, Timeline};
use serde_json::{Value, json};
use std::path::Path;

const TOPIC: &str = "orders-3f2b8c1e-07aa-4c1d-9e55-0123456789ab";
/// Whether the selected step is inside the viewport of the diagram.
const CURRENT_IS_VISIBLE: &str = "(() => {
    const [step, window] = ['.step.current', '#tests'].map((it) => document.querySelector(it).getBoundingClientRect());
    return step.top > window.top && step.bottom < window.bottom && window.bottom <= innerHeight;
})()";

#[tokio::test]
async fn a_timeline_opens_at_its_fault_and_shows_the_history_of_a_record() {
    let Some(mut browser) = Browser::start() else { return };
    let dir = tempfile::tempdir().unwrap();
    // The policy reports each script, style or request that it blocks.
    let listener = "window.problems = [];
        addEventListener('securitypolicyviolation', (event) => problems.push(event.violatedDirective));
        addEventListener('error', (event) => problems.push(event.message));";
    browser.call("Page.addScriptToEvaluateOnNewDocument", json!({ "source": listener }));

    let kafka = two_tests().await;
    let report = Report::of(&kafka);
    let heading = Heading {
        command: MARKUP.to_owned(),
        seed: Some(7),
        end: Some("exit code 1".to_owned()),
        failed_tests: vec!["test_billing".to_owned()],
        faults: Vec::new(),
        failures: vec![FailureSummary {
            test: Some("test_billing".to_owned()),
            error: Some(format!("AssertionError: 3 != 2\n{MARKUP}")),
            experiment: Some("fails 3 of 3 times".to_owned()),
            observations: Some(Observations::of([&report.details], Some("test_billing"))),
        }],
        replay_command: Some(format!("highwater test --replay seed-7.toml -- {MARKUP}")),
        ..Heading::default()
    };
    open(&mut browser, &dir.path().join("run.html"), &page(&heading, &[(&report.timeline, &report.details)]));
    for phrase in [
        "test_billing fails",
        "seed 7",
        "its response is lost",
        "--replay seed-7.toml",
        "Stored twice: 1 record",
        "AssertionError: 3 != 2",
        "fails 3 of 3 times",
    ] {
        assert!(text(&mut browser, "#summary").contains(phrase), "{phrase}");
    }
    browser.until(CURRENT_IS_VISIBLE);
    assert!(text(&mut browser, ".step.current.fault").contains("its response is lost"));
    assert_eq!(text(&mut browser, ".fold[open] > summary .name"), "test_billing");
    let lanes = text(&mut browser, ".lanes");
    assert!(["#2", "#3", "consumer in billing", "node 1"].iter().all(|it| lanes.contains(it)), "{lanes}");

    assert_eq!(text(&mut browser, ".step.current .record"), "orders-3f2b…-0@1");
    browser.value("document.querySelector('.step.current .record').click()");
    let history = text(&mut browser, "#panel");
    let events = [TOPIC, "Written by rdkafka #2", "Delivered to rdkafka #3", "Committed by rdkafka #3"];
    assert!(events.iter().all(|it| history.contains(it)), "{history}");
    assert!(
        history.contains("</script><script>window.harmed=1") && history.contains("\\u{202e}"),
        "{history}"
    );
    assert_eq!(browser.value("document.querySelectorAll('.step.of-record').length"), 3);
    browser.call("Input.dispatchKeyEvent", json!({ "type": "keyDown", "key": "Escape" }));
    browser.until("document.querySelector('#panel').hidden");
    assert_is_unharmed(&mut browser);

    open(&mut browser, &dir.path().join("bare.html"), &Timeline::html(MARKUP, &[kafka.timeline()]));
    browser.until(CURRENT_IS_VISIBLE);
    assert_is_unharmed(&mut browser);
    open(&mut browser, &dir.path().join("empty.html"), &Timeline::html("", &[Timeline::default()]));
    assert_is_unharmed(&mut browser);

    a_long_suite(&mut browser, dir.path());
}

/// The first test passes. In the second, a retry stores a record twice.
async fn two_tests() -> Cluster {
    let kafka = Cluster::start().unwrap();
    kafka.create_topic(TOPIC, 1).unwrap();
    let send = async |idempotent| {
        let options = ProducerOptions { idempotent, ..Default::default() };
        let producer = Producer::new(kafka.client("rdkafka"), options).await.unwrap();
        let record = NewRecord {
            key: Some(ESCAPE.into()),
            value: Some(format!("</script>{MARKUP}").into()),
            ..Default::default()
        };
        producer.send(TOPIC, None, record).await.unwrap().delivered().await.unwrap();
    };
    kafka.begin_test(MARKUP);
    send(true).await;
    kafka.end_test(MARKUP, false);

    kafka.begin_test("test_billing");
    kafka.lose_response(Request::Produce);
    send(false).await;
    let options = ConsumerOptions { reset: Reset::Earliest, auto_commit: None, ..Default::default() };
    let group = MembershipOptions::of_group("billing");
    let mut member = Consumer::subscribe(kafka.client("rdkafka"), options, group, [TOPIC.into()]);
    let mut count = 0;
    while count < 3 {
        count += member.poll().await.unwrap().len();
    }
    member.commit().await.unwrap();
    kafka.end_test("test_billing", true);
    kafka
}

/// 20,000 steps, with and without marks of tests. Only the rows near the window exist.
fn a_long_suite(browser: &mut Browser, dir: &Path) {
    const TESTS: usize = 400;
    const STEPS_OF_TEST: usize = 50;
    const FAULTED_STEP: usize = 18_020;
    let steps = (1..=TESTS * STEPS_OF_TEST).map(|number| Step {
        number,
        ms: number as u64,
        lane: Lane::Client(format!("client-{}", number / 20)),
        request: Some(Request::Produce),
        node: Some(1),
        text: format!("writes record {number}"),
        mishap: (number == FAULTED_STEP).then(|| "is lost on its way".to_owned()),
        times: 1,
    });
    let timeline = Timeline { steps: steps.collect(), ..Timeline::default() };
    let tests = (0..TESTS).map(|index| {
        let steps = 1 + index * STEPS_OF_TEST..1 + (index + 1) * STEPS_OF_TEST;
        let has_failed = steps.contains(&FAULTED_STEP);
        json!({
            "name": format!("test_{index}"),
            "outcome": if has_failed { "failed" } else { "passed" },
            "first": steps.start,
            "end": steps.end,
            "has_trouble": has_failed,
            "steps_left_out": 0,
        })
    });
    let marks: Details = serde_json::from_value(json!({ "tests": tests.collect::<Value>() })).unwrap();
    for (name, details, folds) in [("tests.html", marks, TESTS), ("steps.html", Details::default(), 1)] {
        open(browser, &dir.join(name), &page(&Heading::default(), &[(&timeline, &details)]));
        browser.until(CURRENT_IS_VISIBLE);
        assert!(text(browser, ".step.current").contains("writes record 18020"));
        browser.until("document.querySelector('.lanes').innerText.includes('client-901')");
        assert_eq!(browser.value("document.querySelectorAll('.fold').length"), folds);
        assert_eq!(browser.value("document.querySelectorAll('.step').length < 500"), true);

        browser.value("(() => { const find = document.querySelector('input'); find.value = 'record 12345'; find.oninput(); })()");
        browser.value("document.querySelector('#panel .found button').click()");
        browser.until(&format!(
            "document.querySelector('.step.current').dataset.step === '12345' && {CURRENT_IS_VISIBLE}"
        ));
        assert_is_unharmed(browser);
    }
}

fn open(browser: &mut Browser, path: &Path, html: &str) {
    std::fs::write(path, html).unwrap();
    browser.open(&format!("file://{}", path.display()));
    let name = path.file_name().unwrap().to_string_lossy();
    browser
        .until(&format!("location.pathname.endsWith('{name}') && document.querySelector('#size').innerText"));
}

fn text(browser: &mut Browser, selector: &str) -> String {
    browser.value(&format!("document.querySelector('{selector}').innerText")).as_str().unwrap().to_owned()
}

fn assert_is_unharmed(browser: &mut Browser) {
    let state = "[window.harmed ?? null, problems, performance.getEntriesByType('resource').length]";
    assert_eq!(browser.value(state), json!([null, [], 0]));
}
