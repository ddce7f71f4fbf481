//! Runs the text scripts in `scripts/` against the group coordinator. Each unindented line is a command, and
//! the indented lines below it are the expected output.
//!
//! `REWRITE=1 cargo test -p highwater-core --test core group_coordinator::` overwrites the expected output with
//! the actual output. Review the result as a diff.
//!
//! A request has the form `label: command group arguments...`. Its reply is printed as `label <- reply`, either
//! immediately or below a later command. The other commands are `config name=value`, `advance ms`,
//! `jump-wall ms`, `fail-over`, `resign`, `lead`, `hold|release commits|appends|load`, `fail-append ERROR` and
//! `compact [tombstones]`.

use highwater_core::sorted::SortedMap;
use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use highwater_core::coordinator::ShardConfig;
use highwater_core::coordinator::group::GroupConfig;
use highwater_core::ids::Token;
use highwater_protocol::ErrorCode;

use super::harness::{ShardHarness, ShardOutput};
use super::text::{self, ScriptArgs};

/// Executes the commands of a text script against a group coordinator, and prints each reply with the label
/// that the script gave to its request.
struct ScriptRunner {
    coordinator: ShardHarness,
    labels: SortedMap<Token, String>,
    last_token: u64,
    last_uuid: u8,
}

fn parse_config(args: &ScriptArgs<'_>) -> GroupConfig {
    let defaults = GroupConfig::default();
    let ms = |name, default: Duration| {
        Duration::from_millis(args.number(name, u64::try_from(default.as_millis()).expect("short")))
    };
    GroupConfig {
        initial_rebalance_delay: ms("delay", defaults.initial_rebalance_delay),
        offsets_retention: ms("retention", defaults.offsets_retention),
        offsets_retention_check_interval: ms("check", defaults.offsets_retention_check_interval),
        members_max: args.number("members-max", defaults.members_max),
        append_bytes_max: args.number("append-bytes-max", defaults.append_bytes_max),
        ..defaults
    }
}

impl ScriptRunner {
    fn new(config: GroupConfig) -> Self {
        let shard = ShardConfig { append_bytes_max: config.append_bytes_max, ..ShardConfig::default() };
        let mut coordinator = ShardHarness::new(config, shard);
        coordinator.become_leader();
        Self { coordinator, labels: SortedMap::new(), last_token: 0, last_uuid: 0 }
    }

    fn execute(&mut self, line: &str) {
        let (label, line) = line.split_once(": ").unwrap_or(("", line));
        let mut args = line.split_whitespace();
        let command = args.next().expect("a line has a command");
        let args = ScriptArgs::new(args);
        if let Some(request) = text::parse_request(command, &args, self.last_uuid + 1) {
            // Only a new member consumes a UUID, so member ids are numbered consecutively.
            self.last_uuid += u8::from(command == "join" && !args.has("member"));
            self.last_token += 1;
            self.labels.insert(Token(self.last_token), label.to_owned());
            return self.coordinator.request(Token(self.last_token), request);
        }
        let is_hold = command == "hold";
        match (command, args.positional(0)) {
            ("config", _) => *self = Self::new(parse_config(&args)),
            ("advance", ms) => self.coordinator.advance_ms(ms.parse().expect("milliseconds")),
            ("jump-wall", ms) => self.coordinator.jump_wall_ms(ms.parse().expect("milliseconds")),
            ("lead" | "fail-over", _) => {
                if command == "fail-over" {
                    self.coordinator.resign();
                }
                self.coordinator.become_leader();
            }
            ("resign", _) => self.coordinator.resign(),
            ("hold", "commits") => self.coordinator.hold_commits = is_hold,
            ("hold", "appends") => self.coordinator.hold_appends = is_hold,
            ("hold", "load") => self.coordinator.hold_load = is_hold,
            ("release", "commits") => self.coordinator.release_commits(),
            ("release", "appends") => self.coordinator.release_appends(),
            ("release", "load") => self.coordinator.release_load(),
            ("fail-append", name) => {
                let error = ErrorCode::ALL.iter().find(|error| error.name() == name).expect("an error");
                self.coordinator.fail_next_append = Some(*error);
            }
            ("compact", tombstones) => self.coordinator.compact(!tombstones.is_empty()),
            _ => panic!("no such command: {line}"),
        }
    }

    fn drain_output(&mut self) -> String {
        let mut text = String::new();
        for output in self.coordinator.outputs.drain(..) {
            let line = match output {
                ShardOutput::Appended(record) => format!("append {}", text::format_record(&record)),
                ShardOutput::Event(event) => format!("! {}", shorten_member_ids(&event)),
                ShardOutput::ReplayFailed(error) => format!("replay failed: {error}"),
                ShardOutput::Reply(token, reply) => {
                    let label = self.labels.remove(&token).expect("each request gets only one reply");
                    format!("{label} <- {}", text::format_reply(&reply))
                }
            };
            writeln!(text, "    {line}").expect("writing to a String cannot fail");
        }
        text
    }
}

/// Replaces each full member id in an event message with its short form.
fn shorten_member_ids(message: &str) -> String {
    message
        .split(' ')
        .map(|word| {
            let (word, comma) = word.strip_suffix(',').map_or((word, ""), |word| (word, ","));
            text::short_id(word) + comma
        })
        .collect::<Vec<_>>()
        .join(" ")
}

/// Executes the commands of `script`, and returns the script with the actual output in place of the expected
/// output.
fn run(script: &str) -> String {
    let mut runner = ScriptRunner::new(GroupConfig::default());
    let mut transcript = String::new();
    for line in script.lines().filter(|line| !line.starts_with("    ")) {
        transcript.push_str(line);
        transcript.push('\n');
        if !line.is_empty() && !line.starts_with('#') {
            runner.execute(line);
            transcript.push_str(&runner.drain_output());
        }
    }
    transcript
}

/// Runs the script file `name`, and asserts that the output matches the expected output in the file. If the
/// environment variable `REWRITE` is set, overwrites the file instead, except in a simulation build.
fn check(name: &str) {
    let path =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../core/tests/core/group_coordinator/scripts").join(name);
    let script = std::fs::read_to_string(&path).expect("the script file is readable");
    let transcript = run(&script);
    // The simulation build runs the scripts with guards disabled, so it must not rewrite them.
    if std::env::var_os("REWRITE").is_some() && cfg!(not(sim)) {
        std::fs::write(&path, transcript).expect("the script file is writable");
    } else {
        assert_eq!(
            transcript, script,
            "{name} produced different output; run with REWRITE=1 to see the diff"
        );
    }
}

macro_rules! script_tests {
    ($($name:ident,)*) => {
        $(#[test]
        pub(crate) fn $name() {
            check(concat!(stringify!($name), ".txt"));
        })*

        #[test]
        fn every_script_has_a_test() {
            let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../core/tests/core/group_coordinator/scripts");
            let mut found: Vec<String> = std::fs::read_dir(directory)
                .expect("the scripts directory is readable")
                .map(|entry| entry.expect("readable").file_name().into_string().expect("ASCII"))
                .collect();
            found.sort();
            let mut named = vec![$(concat!(stringify!($name), ".txt")),*];
            named.sort_unstable();
            assert_eq!(found, named);
        }
    };
}

script_tests! {
    two_members,
    lost_responses,
    zombies,
    copied_offsets,
    rewind,
    static_members,
    cooperative,
    time_outs,
    pending_members,
    protocols,
    share_groups,
    group_size,
    leaving,
    offsets,
    offsets_in_copies,
    expiry,
    operators,
    fail_over,
    failed_appends,
    commits_wait,
    odd_requests,
}
