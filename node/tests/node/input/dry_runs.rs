//! A dry run predicts the real run and changes nothing, and a command with an invalid change applies none.

use super::harness::{Broker, CommandOutput};
use std::path::Path;

/// The commands whose output makes up the state of the cluster.
const STATE_QUERIES: &[&str] = &[
    "topic list",
    "config get --topic orders",
    "config get --group billing",
    "config get",
    "consume orders",
    "group reset-offsets billing --all-topics --to-current --export",
    "acl list",
    "user list",
    "schema export",
];

/// Each of these commands changes the state, if they run in this order.
const CHANGES: &[&str] = &[
    "topic create one two",
    "topic alter orders --partitions 3 --config retention.ms=7200000",
    "topic delete one two absent --if-exists",
    "group reset-offsets billing --topic orders --to-offset 1,234 --execute",
    "group reset-offsets billing --topic orders --shift-by -1,234 --execute",
    "topic trim orders --all --execute",
    "group alter billing --config share.delivery.count.limit=8",
    "group delete-offsets billing --topic riders",
    "group delete billing mailers",
    "config set log.retention.ms=7200000",
    "config unset log.retention.ms",
    "acl allow -u bob -o read -t audit",
    "acl deny -u bob -o write -t audit",
    "acl remove -u bob",
    "user add bob --save DIR/bob",
    "user remove bob",
    "schema register other DIR/int.avsc",
    "schema level other --set FULL",
    "schema level other --unset",
    "schema mode other --set READONLY",
    "schema mode other --unset",
    "schema delete other",
    "schema delete other --permanent",
    "secure init DIR/secure",
    "format --standalone --data-dir DIR/formatted",
];

/// These commands succeed, and have nothing to do on a single broker.
const IDLE_COMMANDS: &[&str] = &[
    "cluster add-voter 1",
    "cluster replace 1 --wait 1m",
    "cluster rebalance-leaders",
    "cluster rebalance-replicas --execute",
    "cluster elect --all",
    "cluster elect --all --unclean --execute",
    "cluster reassign --cancel",
    "cluster reassign --unthrottle",
    "cluster strays delete --all --execute",
    "cluster features upgrade",
];

/// Invalid commands, each with a part of its error.
const INVALID_COMMANDS: &[(&str, &str)] = &[
    ("topic create one orders", "TOPIC_ALREADY_EXISTS"),
    ("topic alter orders --config retention.ms=60000 --partitions 1", "INVALID_PARTITIONS"),
    ("topic delete riders ordres", "did you mean orders?"),
    ("topic delete riders __consumer_offsets", "highwater.delete.internal.topic.enable"),
    ("topic delete riders __schemas", "cannot be deleted"),
    ("group delete billing absent", "GROUP_ID_NOT_FOUND"),
    ("group delete-offsets billing --topic orders:0,7", "no offset"),
    ("config set retention.ms=60000 segment.ms=x --topic orders", "segment.ms"),
    ("user add ada --save DIR/ada", "--replace"),
    ("user remove absent", "no user"),
    ("txn abort absent", "absent"),
    ("schema register place DIR/int.avsc", "int.avsc"),
    ("schema register frozen DIR/int.avsc", "42205"),
    ("schema level frozen --set FULL", "42205"),
    ("schema delete place", "42206"),
    ("schema delete place 7", "40402"),
    ("schema delete absent", "40401"),
    ("cluster drain 7", "no broker 7"),
    ("cluster remove-voter 1", "voter"),
    ("format --standalone --data-dir DIR/data", "--ignore-formatted"),
];

/// These commands need a permission on `riders`, on `mailers` or on the cluster.
const DENIED_COMMANDS: &[&str] = &[
    "topic delete orders riders",
    "topic trim riders --all --execute",
    "group delete billing mailers",
    "group delete-offsets billing --topic riders",
    "group reset-offsets billing --all-topics --to-latest --execute",
    "acl allow -u bob -o read -t audit",
    "acl remove -t riders",
    "user add bob",
    "user remove ada",
    "cluster undrain 1",
    "cluster rebalance-leaders",
];

struct Fixture {
    broker: Broker,
    /// The directory that `DIR` stands for in a command.
    dir: String,
}

impl Fixture {
    fn start() -> Self {
        let authorizer =
            "--set=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        let broker = Broker::with(
            &[
                "--listen",
                "127.0.0.1:0",
                "--schemas=127.0.0.1:0",
                authorizer,
                "--set=allow.everyone.if.no.acl.found=true",
            ],
            &[],
        );
        broker.file("place.avsc", br#"{"type":"record","name":"Place","fields":[]}"#);
        broker
            .file("trip.avsc", br#"{"type":"record","name":"Trip","fields":[{"name":"to","type":"Place"}]}"#);
        let file = broker.file("int.avsc", br#"{"type":"int"}"#);
        let fixture = Self { broker, dir: Path::new(&file).parent().unwrap().display().to_string() };
        for command in [
            "topic create orders riders --partitions 2",
            "produce orders --file DIR/int.avsc",
            "group reset-offsets billing --topic orders --topic riders --to-earliest --execute",
            "group reset-offsets mailers --share --topic orders --to-earliest --execute",
            "user add ada",
            "schema register place DIR/place.avsc",
            "schema register trip DIR/trip.avsc --reference Place=place:1",
            "schema mode frozen --set READONLY",
        ] {
            fixture.run(command).ok();
        }
        fixture
    }

    fn run(&self, command: &str) -> CommandOutput {
        self.broker.run(&command.replace("DIR", &self.dir))
    }

    fn dry_run(&self, command: &str) -> CommandOutput {
        println!("{command}");
        self.run(&format!("{} --dry-run --json", command.trim_end_matches(" --execute")))
    }

    fn state(&self) -> Vec<String> {
        let mut state = Vec::from_iter(STATE_QUERIES.iter().map(|query| self.run(query).out));
        // The columns after a group's name include its lag in seconds, which grows by itself.
        let groups = self.run("group list").out;
        state.extend(groups.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned));
        state.push(format!("{} files", std::fs::read_dir(&self.dir).unwrap().count()));
        state
    }

    fn assert_refused(&self, commands: impl IntoIterator<Item = (&'static str, &'static str)>) {
        let before = self.state();
        for (command, error) in commands {
            self.dry_run(command).assert_exit(1, &[error]);
            self.run(command).assert_exit(1, &[error]);
            assert_eq!(self.state(), before, "{command}");
        }
    }
}

#[test]
fn only_the_real_run_changes_the_state() {
    let fixture = Fixture::start();
    let mut before = fixture.state();
    for command in IDLE_COMMANDS.iter().chain(CHANGES) {
        assert_eq!(fixture.dry_run(command).json()["dry_run"], true);
        assert_eq!(fixture.state(), before, "{command}");
        assert_eq!(fixture.run(&format!("{command} --json")).json()["dry_run"], false);
        let after = fixture.state();
        assert_eq!(after != before, CHANGES.contains(command), "{command}");
        before = after;
    }
    fixture.dry_run("cluster drain 1").assert_exit(1, &["would still lead"]);
    assert_eq!(fixture.state(), before);
    fixture.run("cluster drain 1 --wait 0").assert_exit(1, &["still leads"]);
    fixture.dry_run("cluster undrain 1").ok();
    assert!(fixture.run("config get").ok().contains("drained"));
}

#[test]
fn an_invalid_or_denied_change_fails_both_runs_and_applies_nothing() {
    let fixture = Fixture::start();
    fixture.assert_refused(INVALID_COMMANDS.iter().copied());
    fixture.run("acl allow -u * -o describe -t riders -g mailers --cluster").ok();
    fixture.assert_refused(DENIED_COMMANDS.iter().map(|command| (*command, "AUTHORIZATION_FAILED")));
}

#[test]
fn validation_respects_permissions_that_the_broker_does_not_report() {
    let fixture = Fixture::start();
    fixture.run("acl allow -u * -o all --cluster").ok();
    fixture.run("acl allow -u * -o describe -t riders").ok();
    fixture.run("topic delete orders riders").ok();
    fixture.run("acl deny -u * -o describe --cluster").ok();
    let deny_alter = "acl deny -u * -o alter --cluster";
    fixture.dry_run(deny_alter).ok();
    fixture.run(deny_alter).ok();
    fixture.dry_run(deny_alter).assert_exit(1, &["CLUSTER_AUTHORIZATION_FAILED"]);
}
