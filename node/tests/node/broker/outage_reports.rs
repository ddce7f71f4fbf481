//! How waiting commands report an unreachable broker or a lost quorum.

use super::harness::{Broker, Serve, TEST_TIMEOUT, http_get_with_host};
use super::quorum::{run_ok, try_run};
use crate::launcher::program;
use crate::ports::stable_addresses;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::{Duration, Instant};

#[test]
fn a_following_consumer_reports_disconnection_and_reconnection() {
    let dir = tempfile::tempdir().expect("a directory");
    let [address] = stable_addresses();
    let serve = Serve::at(dir.path()).listen(&address);
    let broker = serve.start();
    super::quorum::run_ok(&broker, &["topic", "create", "orders"]);
    super::queue_failover::produce(&broker, &["one".to_owned()]);
    let mut consumer = program()
        .args(["consume", "orders", "--from-beginning", "--follow", "--bootstrap", &address])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the command starts");
    let mut stdout = BufReader::new(consumer.stdout.take().expect("a pipe")).lines().map_while(Result::ok);
    assert_eq!(stdout.next().as_deref(), Some("one"));
    let mut stderr = BufReader::new(consumer.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
    broker.kill();
    assert!(stderr.any(|line| line.contains("no broker answers any more")));
    let broker = serve.start();
    assert!(stderr.any(|line| line.contains("a broker answers again")));
    consumer.kill().expect("the process is running");
    consumer.wait().expect("the process is a child of the test");
    broker.stop_cleanly();
}

/// Returns the lines of a command's standard error.
fn stderr_lines(child: &mut std::process::Child) -> impl Iterator<Item = String> + use<> {
    BufReader::new(child.stderr.take().expect("a pipe")).lines().map_while(Result::ok)
}

fn command(broker: &Broker, args: &[&str]) -> std::process::Child {
    let mut command = program();
    command.args(args).args(["--bootstrap", &broker.address().to_string()]);
    command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the command starts")
}

#[test]
fn a_node_without_a_controller_reports_the_cluster_state_as_unknown() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let one = Serve::at(dirs[0].path()).start();
    let controllers = format!("1@{}", one.ready_value("peer").expect("a peer listener"));
    let [two, three] = [(1, "2"), (2, "3")].map(|(n, id)| {
        let args = ["--node-id", id, "--initial-controllers", &controllers, "--admin", "127.0.0.1:0"];
        Serve::at(dirs[n].path()).args(args).start()
    });
    run_ok(&one, &["cluster", "add-voter", "2"]);
    run_ok(&one, &["cluster", "add-voter", "3"]);
    run_ok(&one, &["topic", "create", "riders", "--partitions", "3", "--replication-factor", "3"]);
    run_ok(&three, &["cluster", "under-replicated", "--wait", "60"]);
    one.kill();
    two.kill();

    // Run the command immediately, while the stale metadata still shows all replicas in sync.
    let error = try_run(&three, &["cluster", "under-replicated", "--wait", "1"])
        .expect_err("the ISR is unknown without a controller");
    assert!(error.contains("nobody can tell which replicas are in sync"), "{error}");
    let mut create = command(&three, &["topic", "create", "orders"]);
    assert!(
        stderr_lines(&mut create)
            .any(|line| line.contains("no controller: 2 of 3 nodes do not answer (1, 2)"))
    );
    create.kill().expect("the command is still waiting");
    create.wait().expect("the process is a child of the test");

    let deadline = Instant::now() + TEST_TIMEOUT;
    let overview = loop {
        let admin = three.ready_value("admin").expect("an admin port").to_owned();
        let page = http_get_with_host(admin.parse().expect("an address"), &admin, "/api/overview").1;
        let overview: serde_json::Value =
            serde_json::from_str(page.trim()).unwrap_or_else(|_| panic!("{page}"));
        if !overview["stale_seconds"].is_null() {
            break overview;
        }
        assert!(Instant::now() < deadline, "{overview}");
        std::thread::sleep(Duration::from_millis(100));
    };
    assert!(
        overview["nodes"].as_array().expect("a list").iter().all(|node| node["state"] == "unknown"),
        "{overview}"
    );
    assert!(overview["under_replicated"].is_null() && overview["offline"].is_null(), "{overview}");
    let (status, reason) = three.admin_get("/readyz");
    assert!(status == 503 && reason.contains("nothing was heard of one for"), "{reason}");
}
