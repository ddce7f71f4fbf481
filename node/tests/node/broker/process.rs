//! The broker's interaction with the operating system: log output, signals, its parent process and the service manager.

use super::client::Client;
use super::harness::{Broker, Serve, TEST_TIMEOUT};
use crate::retry::Retry;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

#[track_caller]
fn wait_for(description: &str, condition: impl FnMut() -> bool) {
    Retry::within(TEST_TIMEOUT).interval_ms(10).until(description, condition);
}

fn signal(broker: &Broker, name: &str) {
    let sent = Command::new("kill").args([name, &broker.pid().to_string()]).status();
    assert!(sent.expect("kill is installed").success());
}

/// Lists the entries that ephemeral brokers have created in the temporary directory `dir`.
fn entries_in(dir: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(dir).expect("the entry exists").map(|entry| entry.expect("an entry").path()).collect()
}

fn ephemeral_in(dir: &Path) -> Serve {
    Serve::ephemeral().wrapped_in(&["env", &format!("TMPDIR={}", dir.display())])
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn unwritable_log_output_does_not_stop_the_broker() {
    // Every write to `/dev/full` fails with ENOSPC.
    let to_full_disk = ["sh", "-c", "exec \"$@\" 2>/dev/full", "sh"];
    let broker = Serve::ephemeral()
        .args(["--admin", "127.0.0.1:0"])
        .set("group.initial.rebalance.delay.ms=0")
        .wrapped_in(&to_full_disk)
        .start();
    let client = Client::connect(broker.address()).await;
    for topic in ["one", "two"] {
        client.create_topic(topic, 1, &[]).await;
        client.append(topic, 0, &[b"word"]).await.expect("the write succeeds");
    }
    let member = client.join("readers").await;
    client.commit(&member, "one", 0, 1).await.expect("the commit succeeds");
    let (_, page) = broker.admin_get("/metrics");
    let lost = page.lines().find_map(|line| line.strip_prefix("highwater_log_lines_lost_total "));
    assert!(lost.is_some_and(|lost| lost != "0"), "{page}");
    broker.stop_cleanly();
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn sighup_stops_the_broker_cleanly() {
    let dir = tempfile::tempdir().unwrap();
    // Reset SIGHUP: under nohup the tests ignore it, and their children inherit that.
    let temporary = format!("TMPDIR={}", dir.path().display());
    let mut broker = Serve::ephemeral().wrapped_in(&["env", "--default-signal=HUP", &temporary]).start();
    signal(&broker, "-HUP");
    assert_eq!(broker.wait_for_exit().code(), Some(0), "{}", broker.log());
    assert_eq!(entries_in(dir.path()), [] as [PathBuf; 0]);
    assert!(broker.log().contains("stopping: SIGHUP"), "{}", broker.log());
}

#[tokio::test]
async fn nohup_keeps_the_broker_when_the_terminal_is_closed() {
    let broker = Serve::ephemeral().wrapped_in(&["nohup"]).start();
    signal(&broker, "-HUP");
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[]).await;
    broker.stop_cleanly();
}

#[test]
fn the_next_ephemeral_broker_removes_the_directory_of_a_killed_one() {
    let dir = tempfile::tempdir().unwrap();
    let other = ephemeral_in(dir.path()).start();
    let killed = ephemeral_in(dir.path()).start();
    let tag = format!("highwater-{}-", killed.pid());
    killed.kill();
    let has_leftover = || entries_in(dir.path()).iter().any(|path| path.display().to_string().contains(&tag));
    assert!(has_leftover(), "a killed broker leaves its directory");
    let next = ephemeral_in(dir.path()).start();
    wait_for("the directory is removed", || !has_leftover());
    assert_eq!(entries_in(dir.path()).len(), 2, "running brokers keep their directories");
    other.stop_cleanly();
    next.stop_cleanly();
    assert_eq!(entries_in(dir.path()), [] as [PathBuf; 0]);
}

/// For example, the parent is a test runner that gets killed.
#[cfg(target_os = "linux")]
#[test]
fn an_ephemeral_broker_exits_with_its_parent() {
    let dir = tempfile::tempdir().unwrap();
    // Reset SIGINT: a test that runs in the background ignores it, and its children inherit that.
    let mut parent = Command::new("env")
        .args(["--default-signal=INT,HUP", "sh", "-c", "\"$@\"; :", "sh", env!("CARGO_BIN_EXE_highwater")])
        .args(["serve", "--ephemeral", "--listen", "127.0.0.1:0"])
        .env("TMPDIR", dir.path())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("a shell");
    let mut ready = String::new();
    let stdout = parent.stdout.take().expect("a pipe");
    std::io::BufRead::read_line(&mut std::io::BufReader::new(stdout), &mut ready).expect("a line");
    assert!(ready.starts_with("ready "), "{ready}");
    assert_eq!(entries_in(dir.path()).len(), 1);
    parent.kill().expect("the process is running");
    parent.wait().expect("the process is a child of the test");
    wait_for("the broker's directory is removed", || entries_in(dir.path()).is_empty());
}

#[test]
fn the_service_manager_is_notified_of_readiness_and_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let manager = UnixDatagram::bind(&path).expect("a socket");
    manager.set_read_timeout(Some(TEST_TIMEOUT)).expect("a time limit");
    let expect_notification = |part: &str| {
        let mut text = [0; 512];
        loop {
            let len =
                manager.recv(&mut text).unwrap_or_else(|error| panic!("no {part} notification: {error}"));
            if String::from_utf8_lossy(&text[..len]).contains(part) {
                return;
            }
        }
    };
    let mut broker =
        Serve::ephemeral().wrapped_in(&["env", &format!("NOTIFY_SOCKET={}", path.display())]).start();
    expect_notification("EXTEND_TIMEOUT_USEC=60000000");
    expect_notification("READY=1");
    broker.terminate();
    expect_notification("STOPPING=1");
    assert_eq!(broker.wait_for_exit().code(), Some(0), "{}", broker.log());
}

#[tokio::test]
async fn metadata_and_the_ready_line_have_the_same_advertised_address() {
    let broker = Serve::ephemeral().args(["--advertise", "broker.example:443"]).start();
    assert!(broker.ready().starts_with("ready listen=127.0.0.1:"), "{}", broker.ready());
    assert_eq!(broker.ready_value("advertised"), Some("broker.example:443"));
    let client = Client::connect(broker.address()).await;
    let response = client.connection.send(&highwater_protocol::messages::MetadataRequest::default()).await;
    let advertised = &response.expect("metadata").brokers[0];
    assert_eq!((advertised.host.as_str(), advertised.port), ("broker.example", 443));
    broker.stop_cleanly();
}

/// Returns the child processes of `pid`, including zombies.
#[cfg(target_os = "linux")]
fn children_of(pid: u32) -> Vec<u32> {
    let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    children.split_whitespace().map(|pid| pid.parse().expect("a number")).collect()
}

/// This test passes without checking anything if the user may not create a PID namespace.
#[cfg(target_os = "linux")]
#[test]
fn as_pid_1_the_broker_reaps_orphans_and_handles_sigterm() {
    let unshare = ["unshare", "--pid", "--fork", "--mount-proc"];
    let trial = Command::new(unshare[0]).args(&unshare[1..]).arg("true").output();
    if !trial.is_ok_and(|result| result.status.success()) {
        return;
    }
    let mut container = Serve::ephemeral().wrapped_in(&unshare).start();
    let [broker] = children_of(container.pid())[..] else { panic!("unshare has one child") };
    // Create an orphan: this process exits before its child, like a killed probe.
    let probe = format!("nsenter -t {broker} -p sh -c 'sleep 0.1 & exec true'");
    assert!(Command::new("sh").args(["-c", &probe]).status().expect("a shell").success());
    wait_for("the orphan is reaped", || children_of(broker).is_empty());
    assert!(Command::new("kill").arg(broker.to_string()).status().expect("kill is installed").success());
    assert_eq!(container.wait_for_exit().code(), Some(0), "{}", container.log());
}
