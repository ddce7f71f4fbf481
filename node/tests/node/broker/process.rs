//! The broker as a process among others: its log, its signals, its parent, its service manager.

use super::client::Client;
use super::harness::{Broker, PATIENCE, Serve};
use crate::retry::Retry;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

#[track_caller]
fn wait_for(what: &str, is_so: impl FnMut() -> bool) {
    Retry::within(PATIENCE).interval_ms(10).until(what, is_so);
}

fn signal(broker: &Broker, name: &str) {
    let sent = Command::new("kill").args([name, &broker.pid().to_string()]).status();
    assert!(sent.expect("kill is there").success());
}

/// What throw-away brokers have in a directory for temporary files.
fn left_in(dir: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(dir).expect("it is there").map(|entry| entry.expect("an entry").path()).collect()
}

fn ephemeral_in(dir: &Path) -> Serve {
    Serve::ephemeral().under(&["env", &format!("TMPDIR={}", dir.display())])
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_log_that_cannot_be_written_stops_nothing() {
    // Every write there fails as on a full disk.
    let to_full_disk = ["sh", "-c", "exec \"$@\" 2>/dev/full", "sh"];
    let broker = Serve::ephemeral()
        .args(["--admin", "127.0.0.1:0"])
        .set("group.initial.rebalance.delay.ms=0")
        .under(&to_full_disk)
        .start();
    let client = Client::connect(broker.address()).await;
    for topic in ["one", "two"] {
        client.create_topic(topic, 1, &[]).await;
        client.append(topic, 0, &[b"word"]).await.expect("it is stored");
    }
    let member = client.join("readers").await;
    client.commit(&member, "one", 0, 1).await.expect("it is committed");
    let (_, page) = broker.page("/metrics");
    let lost = page.lines().find_map(|line| line.strip_prefix("highwater_log_lines_lost_total "));
    assert!(lost.is_some_and(|lost| lost != "0"), "{page}");
    broker.stop_cleanly();
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_terminal_that_is_closed_ends_the_broker_in_order() {
    let dir = tempfile::tempdir().unwrap();
    // Tests that run under nohup ignore SIGHUP, and so does all that they start.
    let temporary = format!("TMPDIR={}", dir.path().display());
    let mut broker = Serve::ephemeral().under(&["env", "--default-signal=HUP", &temporary]).start();
    signal(&broker, "-HUP");
    assert_eq!(broker.wait_end().code(), Some(0), "{}", broker.log());
    assert_eq!(left_in(dir.path()), [] as [PathBuf; 0]);
    assert!(broker.log().contains("stopping: SIGHUP"), "{}", broker.log());
}

#[tokio::test]
async fn nohup_keeps_the_broker_when_the_terminal_is_closed() {
    let broker = Serve::ephemeral().under(&["nohup"]).start();
    signal(&broker, "-HUP");
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[]).await;
    broker.stop_cleanly();
}

#[test]
fn what_a_killed_broker_left_goes_with_the_next_start() {
    let dir = tempfile::tempdir().unwrap();
    let other = ephemeral_in(dir.path()).start();
    let killed = ephemeral_in(dir.path()).start();
    let tag = format!("highwater-{}-", killed.pid());
    killed.kill();
    let left = || left_in(dir.path()).iter().any(|path| path.display().to_string().contains(&tag));
    assert!(left(), "nobody was there to remove it");
    let next = ephemeral_in(dir.path()).start();
    wait_for("the directory is removed", || !left());
    assert_eq!(left_in(dir.path()).len(), 2, "those that run keep theirs");
    other.stop_cleanly();
    next.stop_cleanly();
    assert_eq!(left_in(dir.path()), [] as [PathBuf; 0]);
}

/// A test runner that is killed, for one.
#[cfg(target_os = "linux")]
#[test]
fn a_throw_away_broker_ends_with_whoever_started_it() {
    let dir = tempfile::tempdir().unwrap();
    // Whoever runs this test in the background has it ignore SIGINT, and so all that it starts.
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
    assert_eq!(left_in(dir.path()).len(), 1);
    parent.kill().expect("it was running");
    parent.wait().expect("it is our child");
    wait_for("its directory is removed", || left_in(dir.path()).is_empty());
}

#[test]
fn a_service_manager_is_told_when_the_broker_is_ready_and_when_it_stops() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let manager = UnixDatagram::bind(&path).expect("a socket");
    manager.set_read_timeout(Some(PATIENCE)).expect("a time limit");
    let next = |part: &str| {
        let mut text = [0; 512];
        loop {
            let len = manager.recv(&mut text).unwrap_or_else(|error| panic!("{part} is not told: {error}"));
            if String::from_utf8_lossy(&text[..len]).contains(part) {
                return;
            }
        }
    };
    let mut broker = Serve::ephemeral().under(&["env", &format!("NOTIFY_SOCKET={}", path.display())]).start();
    next("EXTEND_TIMEOUT_USEC=60000000");
    next("READY=1");
    broker.terminate();
    next("STOPPING=1");
    assert_eq!(broker.wait_end().code(), Some(0), "{}", broker.log());
}

#[tokio::test]
async fn clients_are_told_what_the_ready_line_says() {
    let broker = Serve::ephemeral().args(["--advertise", "broker.example:443"]).start();
    assert!(broker.ready().starts_with("ready listen=127.0.0.1:"), "{}", broker.ready());
    assert_eq!(broker.told("advertised"), Some("broker.example:443"));
    let client = Client::connect(broker.address()).await;
    let answer = client.connection.send(&highwater_protocol::messages::MetadataRequest::default()).await;
    let told = &answer.expect("metadata").brokers[0];
    assert_eq!((told.host.as_str(), told.port), ("broker.example", 443));
    broker.stop_cleanly();
}

/// The processes whose parent is `pid`, dead ones included.
#[cfg(target_os = "linux")]
fn children_of(pid: u32) -> Vec<u32> {
    let told = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    told.split_whitespace().map(|pid| pid.parse().expect("a number")).collect()
}

/// Who runs tests without the right to make a container's process table sees this one pass.
#[cfg(target_os = "linux")]
#[test]
fn the_first_process_of_a_container_buries_orphans_and_hears_sigterm() {
    let contain = ["unshare", "--pid", "--fork", "--mount-proc"];
    let may = Command::new(contain[0]).args(&contain[1..]).arg("true").output();
    if !may.is_ok_and(|ended| ended.status.success()) {
        return;
    }
    let mut container = Serve::ephemeral().under(&contain).start();
    let [broker] = children_of(container.pid())[..] else { panic!("unshare has one child") };
    // A process that ends before its child, as a probe that is killed.
    let probe = format!("nsenter -t {broker} -p sh -c 'sleep 0.1 & exec true'");
    assert!(Command::new("sh").args(["-c", &probe]).status().expect("a shell").success());
    wait_for("the orphan's burial", || children_of(broker).is_empty());
    assert!(Command::new("kill").arg(broker.to_string()).status().expect("kill is there").success());
    assert_eq!(container.wait_end().code(), Some(0), "{}", container.log());
}
