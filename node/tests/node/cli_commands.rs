//! End-to-end tests of the `highwater` commands: text output, JSON output and errors.

use crate::broker::harness::TEST_TIMEOUT;
use crate::launcher::{self, Server, command};
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

/// A broker that is killed when dropped.
struct Broker {
    server: Server,
    address: String,
}

impl Broker {
    fn at(dir: &Path) -> Self {
        Self::with(dir, &[])
    }

    fn with(dir: &Path, flags: &[&str]) -> Self {
        let dir = dir.display().to_string();
        let listen = if flags.contains(&"--listen") { &[][..] } else { &["--listen", "127.0.0.1:0"] };
        let serve = [&["serve", "--data-dir", &dir], listen, flags].concat();
        let server = Server::start(&mut command(&serve), TEST_TIMEOUT);
        Self { address: server.address().to_string(), server }
    }

    /// Runs a command against the broker.
    fn run(&self, line: &str) -> CommandOutput {
        self.run_with(line, b"")
    }

    fn run_with(&self, line: &str, input: &[u8]) -> CommandOutput {
        let args: Vec<&str> = line.split(' ').collect();
        let mut command = command(&args);
        command.env("HIGHWATER_BOOTSTRAP", &self.address);
        run_to_exit(command, input)
    }

    fn json(&self, line: &str) -> Value {
        self.run(&format!("{line} --json")).json()
    }

    /// Stops the broker, and asserts a clean shutdown.
    fn stop(self) {
        self.server.stop_cleanly();
    }
}

/// Like [`launcher::CommandOutput`], but a successful command must also leave standard error empty.
struct CommandOutput {
    out: String,
    err: String,
    code: Option<i32>,
}

fn run_to_exit(command: Command, input: &[u8]) -> CommandOutput {
    let launcher::CommandOutput { out, err, code } = launcher::run_to_exit(command, input);
    CommandOutput { out, err, code }
}

fn run(line: &str) -> CommandOutput {
    run_to_exit(command(&line.split(' ').collect::<Vec<_>>()), b"")
}

impl CommandOutput {
    #[track_caller]
    fn ok(&self) -> &str {
        assert_eq!((self.code, self.err.as_str()), (Some(0), ""), "{}", self.out);
        &self.out
    }

    #[track_caller]
    fn json(&self) -> Value {
        serde_json::from_str(self.ok()).expect("one JSON document")
    }

    /// Asserts that the command exited with `code`, and that its standard error contains all `parts`.
    #[track_caller]
    fn assert_exit(&self, code: i32, parts: &[&str]) {
        assert_eq!(self.code, Some(code), "{}{}", self.out, self.err);
        for part in parts {
            assert!(self.err.contains(part), "standard error lacks {part:?}:\n{}", self.err);
        }
    }
}

#[test]
fn topics_are_created_altered_and_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::at(dir.path());
    let created = broker.run("topic create orders --partitions 3 --config retention.ms=60000");
    assert_eq!(created.ok(), "topic orders created: 3 partitions, replication factor 1\n");
    broker.run("topic create orders").assert_exit(1, &["TOPIC_ALREADY_EXISTS", "--if-not-exists"]);
    assert_eq!(broker.run("topic create orders --if-not-exists").ok(), "topic orders is there already\n");
    assert_eq!(broker.json("topic create other --dry-run")["dry_run"], true);

    let listing = broker.json("topic list");
    assert_eq!(listing["topics"].as_array().unwrap().len(), 1, "a dry run creates nothing: {listing}");
    assert_eq!(listing["topics"][0]["name"], "orders");
    assert!(broker.run("topic list").ok().starts_with("TOPIC   PARTITIONS  REPLICAS  ID\norders"));

    broker.run("topic alter orders --partitions 4 --config cleanup.policy=compact --unset retention.ms").ok();
    let described = broker.json("topic describe orders");
    let topic = &described["topics"][0];
    assert_eq!(topic["partitions"].as_array().unwrap().len(), 4);
    assert_eq!(topic["configs"].as_array().unwrap().len(), 1);
    assert_eq!(topic["configs"][0]["name"], "cleanup.policy");
    assert_eq!(topic["partitions"][3]["high_watermark"], 0);
    assert!(broker.run("topic describe orders").ok().contains("cleanup.policy=compact\n"));

    let misspelt = broker.run("topic create t --config retenton.ms=1");
    misspelt.assert_exit(1, &["topic t was not created", "retention.ms", "config explain --topics"]);
    broker.run("topic alter orders").assert_exit(2, &["nothing to alter"]);
    broker.run("topic alter orders --partitions 2").assert_exit(1, &["INVALID_PARTITIONS"]);

    assert_eq!(broker.run("topic delete orders").ok(), "topic orders deleted\n");
    broker.run("topic delete orders").assert_exit(1, &["UNKNOWN_TOPIC_OR_PARTITION", "topic list"]);
    assert_eq!(broker.json("topic delete orders --if-exists")["missing"][0], "orders");
    broker.run("topic describe orders").assert_exit(1, &["topic orders"]);
}

#[test]
fn records_round_trip_through_produce_and_consume() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::at(dir.path());
    broker.run("topic create t --partitions 2").ok();
    let sent = broker.run_with(
        "produce t --key-separator : --header h=1 --partition 1 --compression zstd --empty-as-null --json",
        b"a:1\nb:\nplain\nc:\xff",
    );
    let summary = sent.json();
    assert_eq!((&summary["records"], &summary["failed"]), (&4.into(), &0.into()));
    assert_eq!(summary["partitions"][0]["last_offset"], 3);

    let printed = broker.run("consume t --format %t/%p/%o/%k=%K/%S/%h;");
    assert_eq!(printed.ok(), "t/1/0/a=1/1/h=1;t/1/1/b=1/-1/h=1;t/1/2/=-1/5/h=1;t/1/3/c=1/1/h=1;");
    let lines: Vec<Value> = (broker.run("consume t --json").ok().lines())
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!((&lines[0]["key"], &lines[0]["value"]), (&"a".into(), &"1".into()));
    assert_eq!(lines[1]["value"], Value::Null);
    assert_eq!(lines[3]["value_base64"], "/w==");
    assert_eq!(lines[0]["headers"], serde_json::json!([{ "key": "h", "value": "1" }]));

    assert_eq!(broker.run("consume t --tail 2 --format %o,").ok(), "2,3,");
    assert_eq!(broker.run("consume t --from 1 --count 1 --format %o,").ok(), "1,");
    assert_eq!(broker.run("consume t --from @0 --format %o,").ok(), "0,1,2,3,");
    assert_eq!(broker.run("consume t --from 2100-01-01").out, "");
    assert_eq!(broker.run("consume t --from latest").ok(), "");
    assert_eq!(broker.run("consume t --partition 0").ok(), "");

    broker
        .run_with("produce nothing", b"x")
        .assert_exit(1, &["no topic nothing", "highwater topic create nothing"]);
    broker.run_with("produce t --partition 2", b"x").assert_exit(2, &["--partition 2", "2 partitions"]);
    broker.run("produce t --file /no/such/file").assert_exit(2, &["/no/such/file", "No such file"]);
    broker.run("consume t --format %q").assert_exit(2, &["%q is nothing"]);
    broker.run("consume t --from soon").assert_exit(2, &["is no time"]);
}

#[test]
fn large_input_is_stored_once_with_every_acks_setting() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::at(dir.path());
    broker.run("topic create t --partitions 3").ok();
    let lines: String = (0..20_000).map(|i| format!("key{i}:value {i}\n")).collect();
    for flags in ["--acks all", "--acks 1 --compression lz4", "--acks 0 --compression gzip"] {
        let line = format!("produce t --key-separator : {flags} --json");
        assert_eq!(broker.run_with(&line, lines.as_bytes()).json()["records"], 20_000, "{flags}");
    }
    let mut values: Vec<_> =
        broker.run("consume t --format %k:%v\\n").ok().lines().map(str::to_owned).collect();
    values.sort();
    let mut expected: Vec<_> = lines.lines().flat_map(|line| [line; 3]).map(str::to_owned).collect();
    expected.sort();
    assert!(values == expected, "{} records of {}", values.len(), expected.len());
    let raw = broker.run_with("produce t --raw --key whole --partition 0", b"two\nlines\n");
    assert!(raw.ok().starts_with("1 record ("));
    assert_eq!(broker.run("consume t --partition 0 --tail 1 --format %v").ok(), "two\nlines\n");
}

#[test]
fn consume_commits_only_printed_records_and_offsets_can_be_reset() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::at(dir.path());
    broker.run("topic create t").ok();
    broker.run_with("produce t", b"1\n2\n3\n4\n5\n").ok();
    assert_eq!(broker.run("consume t --group g --count 2").ok(), "1\n2\n");
    let lag = |group: &Value| group["groups"][0]["lag"].clone();
    assert_eq!(lag(&broker.json("group describe g")), 3, "only printed records are committed");
    assert_eq!(broker.run("consume t --group g").ok(), "3\n4\n5\n");
    assert_eq!(lag(&broker.json("group describe g")), 0);
    assert_eq!(broker.json("group list")["groups"][0]["state"], "Empty");
    assert!(
        broker.run("group describe g").ok().starts_with("group g is Empty with 0 members, 0 records behind")
    );

    let dry = broker.run("group reset-offsets g --topic t --shift-by -2");
    assert_eq!(dry.code, Some(0));
    assert!(dry.err.contains("--execute"), "{}", dry.err);
    assert_eq!(lag(&broker.json("group describe g")), 0, "a dry run moves nothing");
    for (target, expected_lag) in [
        ("--shift-by -2", 2),
        ("--to-earliest", 5),
        ("--to-offset 4", 1),
        ("--to-offset 400", 0),
        ("--to-datetime 2000-01-01", 5),
        ("--to-datetime 2100-01-01", 0),
        ("--to-earliest", 5),
        ("--to-latest", 0),
    ] {
        let reset = broker.json(&format!("group reset-offsets g --all-topics {target} --execute"));
        assert_eq!(reset["partitions"][0]["new_offset"], 5 - expected_lag, "{target}");
        assert_eq!(lag(&broker.json("group describe g")), expected_lag, "{target}");
    }
    broker.run("group reset-offsets g --topic t:0,7 --to-latest").assert_exit(2, &["no partition 7"]);
    broker.run("group reset-offsets g --topic t").assert_exit(2, &["--to-earliest"]);
    broker.run("consume t --group g --from 3").assert_exit(2, &["reset-offsets"]);
    broker.run("group describe nobody").assert_exit(1, &["no group nobody"]);
    assert_eq!(broker.run("group delete g").ok(), "group g deleted\n");
    broker.run("group delete g").assert_exit(1, &["GROUP_ID_NOT_FOUND"]);
}

#[test]
fn an_active_group_lists_its_members_and_rejects_reset_and_deletion() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::at(dir.path());
    broker.run("topic create t").ok();
    broker.run_with("produce t", b"1\n").ok();
    let mut member = command(&["consume", "t", "--group", "g", "--from", "earliest", "--follow"])
        .args(["--bootstrap", &broker.address])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    let mut out = BufReader::new(member.stdout.take().unwrap());
    out.read_line(&mut line).unwrap();
    assert_eq!(line, "1\n");

    let described = broker.json("group describe g");
    let group = &described["groups"][0];
    assert_eq!(group["state"], "Stable");
    assert_eq!(group["members"][0]["client"], "highwater-cli");
    assert_eq!(group["members"][0]["partitions"], 1);
    assert_eq!(group["partitions"][0]["member"], group["members"][0]["member"]);
    broker.run("group reset-offsets g --topic t --to-earliest --execute").assert_exit(1, &["Stable", "stop"]);
    broker.run("group delete g").assert_exit(1, &["NON_EMPTY_GROUP"]);

    Command::new("kill").args(["-INT", &member.id().to_string()]).status().unwrap();
    assert!(member.wait().unwrap().success(), "Ctrl-C ends --follow successfully");
    let described = broker.json("group describe g");
    assert_eq!(described["groups"][0]["state"], "Empty", "the member has left");
    assert_eq!(described["groups"][0]["lag"], 0, "the member has committed");
}

#[test]
fn a_closed_output_pipe_ends_consume_without_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::at(dir.path());
    broker.run("topic create t").ok();
    let lines = "a line that fills the pipe's buffer soon\n".repeat(20_000);
    broker.run_with("produce t", lines.as_bytes()).ok();
    let mut child = command(&["consume", "t", "--bootstrap", &broker.address])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let result = child.wait_with_output().unwrap();
    assert_eq!(String::from_utf8(result.stderr).unwrap(), "");
    assert_eq!(result.status.code(), Some(0));
}

#[test]
fn an_unreachable_bootstrap_server_is_reported() {
    // A port that was free a moment ago.
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    run(&format!("topic list --bootstrap {free}"))
        .assert_exit(1, &[&format!("no broker reached at {free}"), "connection refused", "highwater serve"]);
    run("topic list --bootstrap nonsense:port").assert_exit(2, &["--bootstrap", "is no port"]);
    run("topic").assert_exit(2, &["Usage"]);
}

/// This happens with `docker run -p 9092:9092` if no advertised address is configured.
#[test]
fn an_unreachable_advertised_address_fails_without_retries() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::at(dir.path());
    broker.run("topic create t").ok();
    broker.run_with("produce t", b"x\n").ok();
    broker.stop();
    // A port that was free a moment ago.
    let advertised = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let broker = Broker::with(dir.path(), &["--advertise", &advertised]);
    let expected_error = format!("the broker at {} tells clients to connect to {advertised}", broker.address);
    for line in ["consume t", "consume t --group g", "produce t", "topic create u", "group list"] {
        let started = std::time::Instant::now();
        broker
            .run_with(line, b"x\n")
            .assert_exit(1, &[&expected_error, "connection refused", "--advertise HOST:PORT"]);
        assert!(
            started.elapsed() < std::time::Duration::from_secs(20),
            "{line}: the command retried, which takes 20 s"
        );
    }
    broker.run("topic list").ok();
}

/// As with `tail -f | head -1`, there may be no further write that would reveal the closed pipe.
#[test]
fn consume_follow_exits_when_its_output_pipe_closes() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::at(dir.path());
    broker.run("topic create t").ok();
    broker.run_with("produce t", b"one\n").ok();
    let mut child = command(&["consume", "t", "--follow", "--from", "earliest"])
        .args(["--bootstrap", &broker.address])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(line, "one\n");
    assert_eq!(child.wait().unwrap().code(), Some(0));
}

#[test]
fn a_dual_stack_listener_reports_an_ipv4_client_as_ipv4() {
    let dir = tempfile::tempdir().unwrap();
    let mut broker = Broker::with(dir.path(), &["--listen", ":0", "--advertise", "127.0.0.1:0"]);
    broker.address = broker.address.rsplit(':').next().map(|port| format!("127.0.0.1:{port}")).unwrap();
    broker.run("topic create t").ok();
    let mut member = command(&["consume", "t", "--group", "g", "--follow", "--bootstrap", &broker.address])
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let host = loop {
        let described = broker.run("group describe g --json");
        let groups: Value = serde_json::from_str(&described.out).unwrap_or_default();
        if let Some(host) = groups["groups"][0]["members"][0]["host"].as_str() {
            break host.to_owned();
        }
    };
    member.kill().unwrap();
    member.wait().unwrap();
    assert_eq!(host, "/127.0.0.1", "the format matches Kafka's");
}

#[test]
fn log_verify_and_dump_detect_corruption_and_loss() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let path = data.display().to_string();
    let broker = Broker::at(&data);
    broker.run("topic create t").ok();
    broker.run_with("produce t --key k", b"one\n").ok();
    // The end of the input sends the batch. The default linger time can split it on a busy machine.
    broker.run_with("produce t --key k --compression gzip --linger-ms 20000", b"two\nthree\n").ok();
    run(&format!("log verify {path}")).assert_exit(2, &["a broker is running", "--live"]);
    assert_eq!(run(&format!("log verify {path} --live --json")).json()["verdict"], "whole");
    broker.stop();

    let verdict = run(&format!("log verify {path} --records --json")).json();
    assert_eq!(verdict["verdict"], "whole");
    let logs = verdict["logs"].as_array().unwrap();
    let log = logs.iter().find(|log| log["log"] == "t-0").unwrap();
    assert_eq!((&log["batches"], &log["records"]), (&2.into(), &3.into()));
    assert!(run(&format!("log verify {path}")).ok().contains("is whole"));

    let dumped = run(&format!("log dump {path}/t-0 --records --json"));
    let batches: Vec<Value> = dumped.ok().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(batches[1]["codec"], "gzip");
    assert_eq!(batches[1]["records"][1]["value"], "three");
    assert_eq!(batches[1]["records"][1]["offset"], 2);
    let dumped = run(&format!("log dump {path}/t-0 --records --from 1"));
    assert!(dumped.ok().contains("\"k\" = \"two\""), "{}", dumped.out);
    assert!(!dumped.out.contains("one"));

    let segment = data.join("t-0").join("00000000000000000000.log");
    let good = std::fs::read(&segment).unwrap();
    let second = batches[1]["position"].as_u64().unwrap() as usize;
    let mut flipped = good.clone();
    flipped[second + 70] ^= 1;
    for (description, bytes) in [
        ("a flipped bit", &flipped[..]),
        ("a lost tail", &good[..second]),
        ("a cut batch", &good[..second + 80]),
    ] {
        std::fs::write(&segment, bytes).unwrap();
        let found = run(&format!("log verify {path}"));
        found.assert_exit(1, &["CORRUPT"]);
        assert!(found.out.contains("t-0"), "{description}: {}", found.out);
    }
    std::fs::write(&segment, &flipped).unwrap();
    run(&format!("log dump {path}/t-0")).assert_exit(1, &["1 place is damaged"]);
    // A record with a negative length, under a valid checksum.
    let mut undecodable = good[..second].to_vec();
    undecodable[61] = 1;
    let checksum = highwater_core::batch::crc32c(&undecodable[21..]);
    undecodable[17..21].copy_from_slice(&checksum.to_be_bytes());
    std::fs::write(&segment, &undecodable).unwrap();
    run(&format!("log dump {path}/t-0 --records")).assert_exit(1, &["1 place is damaged"]);
    std::fs::remove_dir_all(data.join("t-0")).unwrap();
    let gone = run(&format!("log verify {path}"));
    assert!(gone.out.contains("has no directory"), "{}", gone.out);
    gone.assert_exit(1, &["CORRUPT"]);
    run(&format!("log verify {}", dir.path().display())).assert_exit(2, &["neither a data directory"]);
}

#[test]
fn a_bench_measures_every_row_and_leaves_nothing_behind() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (broker, other) = (Broker::at(dir.path()), Broker::at(other.path()));
    let floor = tempfile::tempdir().unwrap();
    let (pid, floor_dir) = (broker.server.pid(), floor.path().display());
    let report =
        broker.json(&format!("bench --seconds 1 --rounds 1 --pid {pid} --floor --floor-dir {floor_dir}"));
    let rows = report["rows"].as_array().unwrap();
    let names: Vec<_> = rows.iter().map(|row| row["row"].as_str().unwrap()).collect();
    assert_eq!(names, ["batches", "produce-1", "produce-32", "fetch", "latency"]);
    for row in rows {
        let median = &row["medians"][0];
        for number in ["mb_per_s", "requests_per_s", "records_per_s", "p50_us", "p99_us"] {
            assert!(median[number].as_f64().unwrap() > 0.0, "{number} in {row}");
            assert!(row["floor"][number].as_f64().unwrap() > 0.0, "the floor's {number} in {row}");
        }
        assert!(row["times_floor"][0]["time"].as_f64().unwrap() > 0.0, "{row}");
        assert!(median["cpu_percent"].is_f64(), "{row}");
    }
    let compared =
        broker.run(&format!("bench --row latency --seconds 1 --rounds 1 --against {}", other.address));
    assert!(compared.ok().contains("RATIO") && compared.out.contains(&other.address), "{}", compared.out);
    let spread = "--partitions 3 --connection-per-partition --megabytes 2 --seconds 1 --rounds 1";
    let report = broker.json(&format!("bench --row batches --row fetch {spread} --pid {pid},{pid}"));
    for row in report["rows"].as_array().unwrap() {
        assert!(row["medians"][0]["mb_per_s"].as_f64().unwrap() > 0.0, "{row}");
    }
    broker.run("bench --replication-factor 2").assert_exit(1, &["no topic for the load"]);
    for broker in [&broker, &other] {
        assert_eq!(broker.json("topic list")["topics"], serde_json::json!([]));
    }
    assert_eq!(floor.path().read_dir().unwrap().count(), 0);
    broker.run(&format!("bench --floor --floor-dir {floor_dir}/none")).assert_exit(2, &["--floor-dir"]);
    broker.run("bench --pid 4294967295").assert_exit(2, &["--pid"]);
}

#[test]
fn settings_are_explained() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("server.properties");
    std::fs::write(&file, "log.retention.hours=24\n").unwrap();
    let file = file.display().to_string();
    let changed =
        run(&format!("config explain --changed --config {file} --set num.partitions=7 --json")).json();
    let settings = changed["settings"].as_array().unwrap();
    let source = |name: &str| settings.iter().find(|s| s["name"] == name).map(|s| s["source"].clone());
    assert_eq!(source("num.partitions"), Some("--set".into()));
    assert_eq!(source("log.retention.hours"), Some(format!("{file}:1").into()));
    assert_eq!(source("log.retention.ms"), None);

    let set = "controller.quorum.voters=1@a:9093";
    let all = run(&format!("config explain --set {set} --json")).json();
    let all = all["settings"].as_array().unwrap();
    for name in ["controller.quorum.voters", "controller.quorum.bootstrap.servers"] {
        let setting = all.iter().find(|setting| setting["name"] == name).unwrap();
        assert_eq!(setting["class"], "implemented", "{setting:?}");
    }

    let human = run("config explain log.retention.hours").ok().to_owned();
    assert!(human.starts_with("SETTING") && human.contains("168"), "{human}");
    for (class, json_class) in [("implemented", "honoured"), ("accepted", "accepted"), ("refused", "refused")]
    {
        let topics = run(&format!("config explain --topics --class {class} --json")).json();
        let settings = topics["settings"].as_array().unwrap();
        assert!(settings.iter().all(|setting| setting["class"] == json_class), "{settings:?}");
    }
    run("config explain --set num.partitons=7").assert_exit(2, &["num.partitions"]);
}

#[test]
fn every_shell_gets_its_completions() {
    for shell in ["bash", "zsh", "fish"] {
        let script = run(&format!("completions {shell}"));
        assert!(script.ok().contains("reset-offsets"), "{shell}");
    }
    run("completions tcsh").assert_exit(2, &["tcsh"]);
}
