//! What commands that wait tell of a cluster that has gone away.

use super::harness::{Broker, PATIENCE, Serve, http_page_at};
use super::quorum::{cli, done};
use crate::launcher::program;
use crate::ports::lasting_addresses;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::{Duration, Instant};

#[test]
fn whoever_waits_hears_that_no_broker_answers_and_that_one_does_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let [address] = lasting_addresses();
    let serve = Serve::at(dir.path()).listen(&address);
    let broker = serve.start();
    super::quorum::done(&broker, &["topic", "create", "orders"]);
    super::orders::produce(&broker, &["one".to_owned()]);
    let mut consumer = program()
        .args(["consume", "orders", "--from-beginning", "--follow", "--bootstrap", &address])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the command starts");
    let mut read = BufReader::new(consumer.stdout.take().expect("a pipe")).lines().map_while(Result::ok);
    assert_eq!(read.next().as_deref(), Some("one"));
    let mut told = BufReader::new(consumer.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
    broker.kill();
    assert!(told.any(|line| line.contains("no broker answers any more")));
    let broker = serve.start();
    assert!(told.any(|line| line.contains("a broker answers again")));
    consumer.kill().expect("it was running");
    consumer.wait().expect("it is our child");
    broker.stop_cleanly();
}

/// What a command says on standard error, line by line.
fn told(child: &mut std::process::Child) -> impl Iterator<Item = String> + use<> {
    BufReader::new(child.stderr.take().expect("a pipe")).lines().map_while(Result::ok)
}

fn command(at: &Broker, words: &[&str]) -> std::process::Child {
    let mut command = program();
    command.args(words).args(["--bootstrap", &at.address().to_string()]);
    command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the command starts")
}

#[test]
fn a_node_without_a_controller_says_that_it_cannot_know() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let one = Serve::at(dirs[0].path()).start();
    let of = format!("1@{}", one.told("peer").expect("a peer listener"));
    let [two, three] = [(1, "2"), (2, "3")].map(|(n, id)| {
        let words = ["--node-id", id, "--initial-controllers", &of, "--admin", "127.0.0.1:0"];
        Serve::at(dirs[n].path()).args(words).start()
    });
    done(&one, &["cluster", "add-voter", "2"]);
    done(&one, &["cluster", "add-voter", "3"]);
    done(&one, &["topic", "create", "riders", "--partitions", "3", "--replication-factor", "3"]);
    done(&three, &["cluster", "under-replicated", "--wait", "60"]);
    one.kill();
    two.kill();

    // At once, while the metadata still say that all is well.
    let error = cli(&three, &["cluster", "under-replicated", "--wait", "1"]).expect_err("nobody can know");
    assert!(error.contains("nobody can tell which replicas are in sync"), "{error}");
    let mut create = command(&three, &["topic", "create", "orders"]);
    assert!(told(&mut create).any(|line| line.contains("no controller: 2 of 3 nodes do not answer (1, 2)")));
    create.kill().expect("it waits");
    create.wait().expect("it is our child");

    let deadline = Instant::now() + PATIENCE;
    let look = loop {
        let admin = three.told("admin").expect("an admin port").to_owned();
        let page = http_page_at(admin.parse().expect("an address"), &admin, "/api/overview").1;
        let look: serde_json::Value = serde_json::from_str(page.trim()).unwrap_or_else(|_| panic!("{page}"));
        if !look["stale_seconds"].is_null() {
            break look;
        }
        assert!(Instant::now() < deadline, "{look}");
        std::thread::sleep(Duration::from_millis(100));
    };
    assert!(
        look["nodes"].as_array().expect("a list").iter().all(|node| node["state"] == "unknown"),
        "{look}"
    );
    assert!(look["under_replicated"].is_null() && look["offline"].is_null(), "{look}");
    let (status, why) = three.page("/readyz");
    assert!(status == 503 && why.contains("nothing was heard of one for"), "{why}");
}
