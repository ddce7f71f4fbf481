//! Problems on the machine that runs `highwater work` must not lose records.

use super::client::Client;
use super::dead_letters::highwater;
use super::harness::{Broker, Serve, TEST_TIMEOUT};
use super::share_groups::configure;
use crate::launcher::program;
use crate::retry::Retry;
use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

async fn broker_with_orders(count: usize) -> Broker {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    for _ in 0..count {
        client.append("orders", 0, &[b"order"]).await.expect("the write succeeds");
    }
    broker
}

fn worker(broker: &Broker, args: &[&str]) -> Child {
    let mut command = program();
    command.env("HIGHWATER_BOOTSTRAP", broker.address().to_string());
    command.args(["work", "orders", "-g", "billing", "--from-beginning"]).args(args);
    command.stderr(Stdio::piped()).spawn().expect("the command starts")
}

/// Reads a worker's standard error until a line contains `part`.
fn read_until(stderr: &mut impl BufRead, part: &str) -> String {
    let mut output = String::new();
    while !output.lines().last().is_some_and(|line| line.contains(part)) {
        assert!(
            stderr.read_line(&mut output).expect("valid UTF-8") > 0,
            "the output lacks '{part}': {output}"
        );
    }
    output
}

fn write_script(path: &Path, text: &str) {
    // Replace the script atomically, as deployments do. A script that is open for writing cannot be executed.
    let new = path.with_extension("new");
    fs::write(&new, text).expect("the file is writable");
    fs::set_permissions(&new, fs::Permissions::from_mode(0o755)).expect("the path is writable");
    fs::rename(&new, path).expect("the rename succeeds");
}

#[track_caller]
fn wait_for(file: &Path) -> String {
    Retry::within(TEST_TIMEOUT).interval_ms(20).run(|| match fs::read_to_string(file) {
        Ok(text) if text.ends_with('\n') => Ok(text.trim().to_owned()),
        other => Err(format!("{} has no complete line: {other:?}", file.display())),
    })
}

#[tokio::test]
async fn an_unrunnable_command_stops_the_worker_without_losing_records() {
    let broker = broker_with_orders(20).await;
    let dir = tempfile::tempdir().expect("a directory");
    let script = dir.path().join("bill.sh");
    let path = script.display().to_string();
    let work = |command: &[&str]| {
        let args = [&["work", "orders", "-g", "billing", "--from-beginning", "--idle", "2", "--"], command];
        highwater(&broker, &args.concat())
    };
    fs::write(&script, "exit 0\n").expect("the file is writable");
    let (code, output) = work(&[&path]);
    assert_eq!((code, output.contains("chmod +x")), (Some(2), true), "{output}");
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).expect("the path is writable");
    let (code, output) = work(&[&path]);
    assert_eq!((code, output.contains("#!/bin/sh")), (Some(1), true), "{output}");
    let (code, output) = work(&["sh", "-c", "no-such-program"]);
    assert_eq!((code, output.contains("lacks a program (exit code 127)")), (Some(1), true), "{output}");

    write_script(&script, "#!/bin/sh\nexit 0\n");
    let (code, output) = work(&[&path]);
    assert_eq!((code, output.contains("20 records are done")), (Some(0), true), "{output}");
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_failed_record_backs_off_and_an_idle_worker_waits_for_it() {
    let broker = broker_with_orders(1).await;
    let script = "test $HIGHWATER_DELIVERY_COUNT = 4 || exit 75";
    let started_at = Instant::now();
    let (code, output) =
        highwater(&broker, &["work", "orders", "-g", "billing", "--idle", "2", "--", "sh", "-c", script]);
    assert_eq!((code, output.contains("1 record is done; 3 came back")), (Some(0), true), "{output}");
    assert!(started_at.elapsed() >= Duration::from_secs(1 + 2 + 4), "each backoff is a lower limit");
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_temporarily_missing_script_is_retried() {
    let broker = broker_with_orders(3).await;
    let dir = tempfile::tempdir().expect("a directory");
    let (script, start_marker) = (dir.path().join("bill.sh"), dir.path().join("began"));
    write_script(&script, &format!("#!/bin/sh\nrm \"$0\"; echo yes >'{}'\n", start_marker.display()));
    let mut worker = worker(&broker, &["--idle", "2", "--", &script.display().to_string()]);
    let mut stderr = BufReader::new(worker.stderr.take().expect("a pipe"));
    wait_for(&start_marker);
    read_until(&mut stderr, "trying again for a minute");
    write_script(&script, "#!/bin/sh\nexit 0\n");
    read_until(&mut stderr, "works again");
    read_until(&mut stderr, "3 records are done; 0 came back, 0 given up");
    assert!(worker.wait().expect("the process is a child of the test").success());
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_worker_that_uses_a_consumer_groups_id_is_advised_to_choose_another() {
    let broker = broker_with_orders(1).await;
    highwater(&broker, &["consume", "orders", "--from", "earliest", "--group", "billing"]);
    let (_, output) = highwater(&broker, &["work", "orders", "-g", "billing", "--idle", "20", "--", "true"]);
    assert!(output.contains("give the share group a new name"), "{output}");
    broker.stop_cleanly();
}

#[tokio::test]
async fn stopping_the_service_releases_records_instead_of_rejecting_them() {
    let broker = broker_with_orders(1).await;
    let dir = tempfile::tempdir().expect("a directory");
    let pid_file = dir.path().join("pid");
    let sleep_script = format!("echo $$ >'{}'; exec sleep 600", pid_file.display());
    let mut worker = worker(&broker, &["--reject", "--", "sh", "-c", &sleep_script]);
    let command = wait_for(&pid_file);
    // Ctrl-C signals the terminal's process group, so the command must run in a group of its own.
    let group = Command::new("ps").args(["-o", "pgid=", "-p", &command]).output().expect("ps is installed");
    assert_eq!(String::from_utf8_lossy(&group.stdout).trim(), command);
    // systemd signals all processes of a service.
    for pid in [&worker.id().to_string(), &command] {
        assert!(Command::new("kill").args(["-TERM", pid]).status().expect("kill is installed").success());
    }
    let mut stderr = BufReader::new(worker.stderr.take().expect("a pipe"));
    read_until(&mut stderr, "0 records are done; 1 came back, 0 given up");
    assert!(worker.wait().expect("the process is a child of the test").success());

    let (_, output) = highwater(&broker, &["work", "orders", "-g", "billing", "--idle", "2", "--", "true"]);
    assert!(output.contains("1 record is done"), "{output}");
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_missing_program_uses_no_attempts_and_a_dead_letter_records_the_failure() {
    let broker = broker_with_orders(1).await;
    let client = Client::connect(broker.address()).await;
    let settings =
        [("errors.deadletterqueue.topic.name", "dlq.billing"), ("share.delivery.count.limit", "2")];
    configure(&client, "billing", &settings).await;
    let work = |script: &str| {
        let args = [
            "work",
            "orders",
            "-g",
            "billing",
            "--from-beginning",
            "--reject",
            "--idle",
            "2",
            "--",
            "sh",
            "-c",
        ];
        highwater(&broker, &[&args[..], &[script]].concat())
    };
    for _ in 0..3 {
        let (code, output) = work("no-such-program");
        assert_eq!((code, output.contains("0 given up")), (Some(1), true), "{output}");
    }
    let (code, output) =
        work("test $HIGHWATER_DELIVERY_COUNT = 1 || exit 0; echo no such customer >&2; exit 3");
    assert_eq!(
        (code, output.contains("is given up: exit code 3: no such customer")),
        (Some(0), true),
        "{output}"
    );
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        let (_, output) = highwater(&broker, &["dlq", "show", "dlq.billing", "--json"]);
        if output.contains("no such customer") && output.contains(r#""exit_code":3"#) {
            break;
        }
        assert!(Instant::now() < deadline, "no dead-letter record: {output}\n{}", broker.log());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    broker.stop_cleanly();
}
