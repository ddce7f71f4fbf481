//! Flags that users know from kcat, rpk and Kafka's own tools.

use super::harness::{Broker, run, run_words};

#[test]
fn records_are_read_and_written_as_with_other_tools() {
    let broker = Broker::start();
    let connect = format!("--bootstrap-server PLAINTEXT://{}", broker.address);
    run(&format!("topic create {connect} --topic bikes")).ok();
    broker.run_with("produce -t bikes -K :", b"a:one\nb:two\n").ok();
    assert_eq!(broker.run("consume bikes -f %k=%s;").ok(), "a=one;b=two;");
    assert_eq!(
        broker.run(&format!("consume {connect} --topic bikes --from-beginning --max-messages 1")).ok(),
        "one\n"
    );
    let json = broker.run("consume bikes --format json --count 1").json();
    assert_eq!((&json["key"], &json["value"]), (&"a".into(), &"one".into()));
}

#[test]
fn an_unsupported_flag_of_another_tool_suggests_the_equivalent() {
    run("consume bikes --property print.key=true").assert_exit(2, &["--property", "tip: --format"]);
    run("topic --create --topic bikes").assert_exit(2, &["highwater topic create NAME"]);
    run("topic list --bootstrap SSL://a:9093").assert_exit(2, &["--bootstrap", "asks for SSL"]);
    run_words(&["topic", "list", "--bootstrap", ""]).assert_exit(2, &["no broker is named"]);
}
