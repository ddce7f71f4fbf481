//! `highwater test` with TLS, credentials and the web UI.

use super::harness::{CommandOutput, command, run_to_exit};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The script has the program in `$0`.
fn test_command(dir: &Path, flags: &str, script: &str) -> Command {
    let mut test = command(&["test"]);
    test.args(flags.split_whitespace());
    test.args(["--", "sh", "-ec", script, env!("CARGO_BIN_EXE_highwater")])
        .current_dir(dir)
        .env("TMPDIR", dir);
    test
}

fn test(dir: &Path, flags: &str, script: &str) -> CommandOutput {
    run_to_exit(test_command(dir, flags, script), b"")
}

/// The whole response, with its headers.
fn get(address: &str, path: &str) -> String {
    let (mut stream, mut response) = (TcpStream::connect(address).unwrap(), String::new());
    write!(stream, "GET {path} HTTP/1.1\r\nConnection: close\r\nHost: {address}\r\n\r\n").unwrap();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn the_command_gets_what_tls_and_the_login_need() {
    let dir = tempfile::tempdir().unwrap();
    let script = "echo pizza | $0 produce orders; $0 consume orders; echo $HIGHWATER_SECURITY_PROTOCOL";
    for (flags, protocol) in [
        ("--tls", "SSL"),
        ("--credentials ada:a:b", "SASL_PLAINTEXT"),
        ("--tls --credentials ada:b", "SASL_SSL"),
    ] {
        let output = test(dir.path(), &format!("--topic orders:1 {flags}"), script);
        assert!(
            output.ok().contains("pizza") && output.out.lines().any(|line| line == protocol),
            "{}",
            output.out
        );
    }
    assert_eq!(dir.path().read_dir().unwrap().count(), 0, "the clients' files are removed");
}

#[test]
fn the_connection_settings_of_another_cluster_are_not_inherited() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("other.properties"), "security.protocol=SSL\n").unwrap();
    for (flags, script) in [
        ("", "$0 topic list"),
        ("--tls", "grep ssl.truststore.location \"$HIGHWATER_COMMAND_CONFIG\""),
        ("--env HIGHWATER_COMMAND_CONFIG=own", "[ \"$HIGHWATER_COMMAND_CONFIG\" = own ]"),
    ] {
        let mut test = test_command(dir.path(), flags, script);
        test.env("HIGHWATER_COMMAND_CONFIG", "other.properties");
        let output = run_to_exit(test, b"");
        assert_eq!(output.code, Some(0), "{flags}: {}", output.err);
    }
}

#[test]
fn a_wrong_login_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let wrong = test(dir.path(), "--credentials ada:right", "HIGHWATER_SASL_PASSWORD=wrong $0 topic list");
    assert!(wrong.code == Some(1) && wrong.err.contains("has failed"), "{}", wrong.err);
    assert!(test(dir.path(), "--credentials ada", "true").err.contains("a colon and a password"));
    assert!(test(dir.path(), "--credentials ada:", "true").err.contains("the password is empty"));
}

#[test]
fn the_web_ui_outlives_a_failed_command_until_enter() {
    let dir = tempfile::tempdir().unwrap();
    let script = "echo pizza | $0 produce orders; exit 7";
    let mut run =
        test_command(dir.path(), "--nodes 3 --topic orders:1 --credentials ada:b --keep-open", script);
    let mut run = run.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut stderr = BufReader::new(run.stderr.take().unwrap())
        .lines()
        .map(Result::unwrap)
        .inspect(|line| eprintln!("{line}"));
    let stays =
        stderr.find(|line| line.contains("the cluster stays")).expect("the run prints the web UI's address");
    let address = stays.split_once("http://").unwrap().1.trim_end_matches('/');
    let started_at = Instant::now();
    while !get(address, "/api/records?topic=orders").contains("pizza") {
        assert!(
            started_at.elapsed() < Duration::from_secs(60),
            "{}",
            get(address, "/api/records?topic=orders")
        );
        std::thread::sleep(Duration::from_millis(50));
    }
    assert!(dir.path().join("highwater-test/timeline.html").exists(), "Ctrl-C would lose nothing");
    run.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
    assert_eq!(run.wait().unwrap().code(), Some(7));
}
