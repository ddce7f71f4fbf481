//! `highwater work` on a machine with troubles: they cost no record.

use super::client::Client;
use super::dead_letters::highwater;
use super::harness::{Broker, PATIENCE, Serve};
use super::sharing::configure;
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
        client.append("orders", 0, &[b"order"]).await.expect("it is stored");
    }
    broker
}

fn worker(broker: &Broker, args: &[&str]) -> Child {
    let mut command = program();
    command.env("HIGHWATER_BOOTSTRAP", broker.address().to_string());
    command.args(["work", "orders", "-g", "billing", "--from-beginning"]).args(args);
    command.stderr(Stdio::piped()).spawn().expect("the command starts")
}

/// Reads what a worker says until a line has this part.
fn hear(said: &mut impl BufRead, part: &str) -> String {
    let mut heard = String::new();
    while !heard.lines().last().is_some_and(|line| line.contains(part)) {
        assert!(said.read_line(&mut heard).expect("it is text") > 0, "'{part}' was not said: {heard}");
    }
    heard
}

fn write_script(at: &Path, text: &str) {
    // In place at once, as deployments do it: a script that is being written cannot be run.
    let new = at.with_extension("new");
    fs::write(&new, text).expect("it is written");
    fs::set_permissions(&new, fs::Permissions::from_mode(0o755)).expect("it is ours");
    fs::rename(&new, at).expect("it has a place");
}

#[track_caller]
fn wait_for(file: &Path) -> String {
    Retry::within(PATIENCE).interval_ms(20).run(|| match fs::read_to_string(file) {
        Ok(text) if text.ends_with('\n') => Ok(text.trim().to_owned()),
        other => Err(format!("{} has no complete line: {other:?}", file.display())),
    })
}

#[tokio::test]
async fn a_command_that_cannot_be_run_ends_the_work_and_costs_no_record() {
    let broker = broker_with_orders(20).await;
    let dir = tempfile::tempdir().expect("a directory");
    let script = dir.path().join("bill.sh");
    let path = script.display().to_string();
    let work = |command: &[&str]| {
        let args = [&["work", "orders", "-g", "billing", "--from-beginning", "--idle", "2", "--"], command];
        highwater(&broker, &args.concat())
    };
    fs::write(&script, "exit 0\n").expect("it is written");
    let (code, told) = work(&[&path]);
    assert_eq!((code, told.contains("chmod +x")), (Some(2), true), "{told}");
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).expect("it is ours");
    let (code, told) = work(&[&path]);
    assert_eq!((code, told.contains("#!/bin/sh")), (Some(1), true), "{told}");
    let (code, told) = work(&["sh", "-c", "no-such-program"]);
    assert_eq!((code, told.contains("lacks a program (exit code 127)")), (Some(1), true), "{told}");

    write_script(&script, "#!/bin/sh\nexit 0\n");
    let (code, told) = work(&[&path]);
    assert_eq!((code, told.contains("20 records are done")), (Some(0), true), "{told}");
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_script_may_be_away_for_a_moment() {
    let broker = broker_with_orders(3).await;
    let dir = tempfile::tempdir().expect("a directory");
    let (script, began) = (dir.path().join("bill.sh"), dir.path().join("began"));
    write_script(&script, &format!("#!/bin/sh\nrm \"$0\"; echo yes >'{}'\n", began.display()));
    let mut worker = worker(&broker, &["--idle", "2", "--", &script.display().to_string()]);
    let mut said = BufReader::new(worker.stderr.take().expect("a pipe"));
    wait_for(&began);
    hear(&mut said, "trying again for a minute");
    write_script(&script, "#!/bin/sh\nexit 0\n");
    hear(&mut said, "works again");
    hear(&mut said, "3 records are done; 0 came back, 0 given up");
    assert!(worker.wait().expect("it is our child").success());
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_worker_in_a_consumer_group_is_told_to_take_a_new_name() {
    let broker = broker_with_orders(1).await;
    highwater(&broker, &["consume", "orders", "--from", "earliest", "--group", "billing"]);
    let (_, told) = highwater(&broker, &["work", "orders", "-g", "billing", "--idle", "20", "--", "true"]);
    assert!(told.contains("give the share group a new name"), "{told}");
    broker.stop_cleanly();
}

#[tokio::test]
async fn the_end_of_a_service_is_no_verdict_on_its_records() {
    let broker = broker_with_orders(1).await;
    let dir = tempfile::tempdir().expect("a directory");
    let pid_file = dir.path().join("pid");
    let sleeps = format!("echo $$ >'{}'; exec sleep 600", pid_file.display());
    let mut worker = worker(&broker, &["--reject", "--", "sh", "-c", &sleeps]);
    let command = wait_for(&pid_file);
    // Ctrl-C reaches the group of processes of the terminal. The command is in none but its own.
    let group = Command::new("ps").args(["-o", "pgid=", "-p", &command]).output().expect("ps is there");
    assert_eq!(String::from_utf8_lossy(&group.stdout).trim(), command);
    // systemd tells all processes of a service.
    for pid in [&worker.id().to_string(), &command] {
        assert!(Command::new("kill").args(["-TERM", pid]).status().expect("kill is there").success());
    }
    let mut said = BufReader::new(worker.stderr.take().expect("a pipe"));
    hear(&mut said, "0 records are done; 1 came back, 0 given up");
    assert!(worker.wait().expect("it is our child").success());

    let (_, told) = highwater(&broker, &["work", "orders", "-g", "billing", "--idle", "2", "--", "true"]);
    assert!(told.contains("1 record is done"), "{told}");
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_machine_without_the_program_uses_up_no_attempts_and_a_failure_is_told_in_the_letter() {
    let broker = broker_with_orders(1).await;
    let client = Client::connect(broker.address()).await;
    let letters = [("errors.deadletterqueue.topic.name", "dlq.billing"), ("share.delivery.count.limit", "2")];
    configure(&client, "billing", &letters).await;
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
        let (code, told) = work("no-such-program");
        assert_eq!((code, told.contains("0 given up")), (Some(1), true), "{told}");
    }
    let (code, told) =
        work("test $HIGHWATER_DELIVERY_COUNT = 1 || exit 0; echo no such customer >&2; exit 3");
    assert_eq!(
        (code, told.contains("is given up: exit code 3: no such customer")),
        (Some(0), true),
        "{told}"
    );
    let deadline = Instant::now() + PATIENCE;
    loop {
        let (_, told) = highwater(&broker, &["dlq", "show", "dlq.billing", "--json"]);
        if told.contains("no such customer") && told.contains(r#""exit_code":3"#) {
            break;
        }
        assert!(Instant::now() < deadline, "no letter: {told}\n{}", broker.log());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    broker.stop_cleanly();
}
