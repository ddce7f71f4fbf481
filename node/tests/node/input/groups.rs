//! The output of `group describe` and `group list`.

use super::harness::{Broker, command};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};

#[test]
fn describe_lists_recent_rebalances_with_their_causes() {
    let broker = Broker::start();
    broker.run("topic create t").ok();
    broker.run_with("produce t", b"1\n").ok();
    assert_eq!(broker.run("consume t --group g").ok(), "1\n");
    let group = broker.run("group describe g --json").json()["groups"][0].clone();
    let rebalances = group["rebalances"].as_array().expect("a list");
    let causes: Vec<_> = rebalances.iter().map(|rebalance| rebalance["cause"].as_str().unwrap()).collect();
    assert!(causes[0].starts_with("joins as a new member"), "{causes:?}");
    assert!(causes.last().unwrap().starts_with("left"), "{causes:?}");
    let described = broker.run("group describe g");
    assert!(
        described.ok().contains("REBALANCE") && described.out.contains("joins as a new member"),
        "{}",
        described.out
    );
}

#[test]
fn a_group_is_watched_until_ctrl_c() {
    let broker = Broker::start();
    broker.run("topic create t").ok();
    broker.run("group reset-offsets g --topic t --to-latest --execute").ok();
    let mut watching = command(&["group", "describe", "g", "--watch=1", "-b", &broker.address])
        .stdout(Stdio::piped())
        .spawn()
        .expect("the binary runs");
    let lines = BufReader::new(watching.stdout.take().expect("it is piped")).lines();
    let headers = lines.map_while(Result::ok).filter(|line| line.starts_with("group g is Empty"));
    assert_eq!(headers.take(2).count(), 2);
    Command::new("kill").args(["-INT", &watching.id().to_string()]).status().expect("kill runs");
    assert!(watching.wait().expect("it ends").success());
}

#[test]
fn a_classic_group_names_the_member_that_it_waits_for() {
    let broker =
        Broker::with(&["--listen", "127.0.0.1:0", "--set", "group.initial.rebalance.delay.ms=0"], &[]);
    broker.run("topic create t").ok();
    let join_and_kill_in_state = |state: &str| {
        let mut member = command(&["consume", "t", "-g", "g", "-f", "-b", &broker.address]).spawn().unwrap();
        let mut polls = (0..2000).map(|_| broker.run("group describe g --json"));
        let output = polls.find(|output| output.out.contains(&format!(r#""state":"{state}""#)));
        member.kill().unwrap();
        member.wait().unwrap();
        output.expect("the group reaches the state").json()["groups"][0].clone()
    };
    let stable = join_and_kill_in_state("Stable");
    assert_eq!(stable["waits_for"], serde_json::json!([]));
    let dead = stable["members"][0]["member"].as_str().unwrap();
    let waiting = join_and_kill_in_state("PreparingRebalance");
    let [sentence] = waiting["waits_for"].as_array().unwrap().as_slice() else { panic!("{waiting}") };
    assert!(sentence.as_str().unwrap().contains(&format!("{dead} at 127.0.0.1 to join again")), "{sentence}");
}

#[test]
fn listing_groups_sends_a_bounded_number_of_metadata_requests() {
    let broker = Broker::with(&["--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"], &[]);
    let page = broker.ready.split_whitespace().find_map(|word| word.strip_prefix("page=http://")).unwrap();
    let page = page.trim_end_matches('/');
    let requests = || -> u32 {
        let (mut stream, mut metrics) = (TcpStream::connect(page).unwrap(), String::new());
        write!(stream, "GET /metrics HTTP/1.0\r\nHost: {page}\r\n\r\n").unwrap();
        stream.read_to_string(&mut metrics).unwrap();
        let count = metrics.lines().find_map(|line| line.split_once(r#"requests_total{api="Metadata"} "#));
        count.expect("requests are counted").1.parse().unwrap()
    };
    broker.run("topic create t").ok();
    for group in 0..20 {
        broker.run(&format!("group reset-offsets g{group} --topic t --to-latest --execute")).ok();
    }
    let before = requests();
    assert_eq!(broker.run("group list --json").json()["groups"][19]["topics"][0]["topic"], "t");
    let request_count = requests() - before;
    assert!(request_count <= 8, "{request_count} requests for metadata");
}
