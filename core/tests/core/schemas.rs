//! Tests the schema registry's coordinator. Ids and versions must never be reassigned, even after deletions,
//! compaction or a torn write.

use highwater_core::coordinator::schemas::{
    Catalog, Change, Changed, Compatibility, InvalidSubject, Mode, Read, Reference, Registration,
    SchemaCoordinator, SchemaRefusal, SchemaReply, Settings, StoredSchema, Subject, Write,
};
use highwater_core::coordinator::{
    Coordinator, CoordinatorShard, Effect, Input, Logged, Question, Record, ShardConfig,
};
use highwater_core::error_code::ErrorCode;
use highwater_core::ids::{LeaderEpoch, Offset, Token};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Now;
use std::sync::Arc;

const APPEND_BYTES_MAX: usize = 1000;

/// A schema registry shard under test, with its in-memory log.
struct World {
    shard: CoordinatorShard<SchemaCoordinator>,
    log: Vec<Record>,
    epoch: i32,
    /// Whether the high watermark follows the log end. If `false`, appended records stay uncommitted.
    commits: bool,
}

impl World {
    fn new() -> Self {
        Self::of(Vec::new())
    }

    /// Creates a shard that becomes leader and loads the compacted form of `log`.
    fn of(log: Vec<Record>) -> Self {
        let config = ShardConfig { append_bytes_max: APPEND_BYTES_MAX, ..ShardConfig::default() };
        let shard = CoordinatorShard::new(SchemaCoordinator::new(APPEND_BYTES_MAX), config);
        let mut world = Self { shard, log, epoch: 0, commits: true };
        world.elect();
        world
    }

    fn elect(&mut self) -> Vec<SchemaReply> {
        self.epoch += 1;
        self.input(Input::Leads(Some(LeaderEpoch(self.epoch))))
    }

    fn input(&mut self, input: Input<SchemaCoordinator>) -> Vec<SchemaReply> {
        let (mut out, mut replies) = (Outbox::new(), Vec::new());
        let mut inputs = std::collections::VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            self.shard.handle(Now::default(), input, &mut out);
            self.shard.assert_invariants();
            for effect in out.drain().collect::<Vec<_>>() {
                match effect {
                    Effect::Load { load } => {
                        let records = compacted(&self.log).into_iter().map(Logged::plain).collect();
                        inputs.extend([
                            Input::Load { load, records },
                            Input::LoadFinished { load, end: self.end() },
                        ]);
                    }
                    Effect::Append { id, records, .. } => {
                        self.log.extend(records);
                        inputs.push_back(Input::Appended { id, end: self.end() });
                    }
                    Effect::Reply { reply, .. } => replies.push(reply),
                    other => panic!("{other:?}"),
                }
                if self.commits {
                    inputs.push_back(Input::HighWatermark(self.end()));
                }
            }
        }
        replies
    }

    fn end(&self) -> Offset {
        Offset(self.log.len() as i64)
    }

    fn catalog(&self) -> &Catalog {
        self.shard.durable().expect("the log is loaded")
    }

    fn ask<Q: Question<Coordinator = SchemaCoordinator>>(&mut self, question: Q) -> Q::Answer {
        let mut replies = self.input(Input::Request { token: Token(1), request: question.into_request() });
        let mut replayed = Catalog::default();
        for record in &compacted(&self.log) {
            assert_eq!(SchemaCoordinator::replay(&mut replayed, Logged::plain(record)), Ok(()));
        }
        assert_eq!(*self.catalog(), replayed, "replaying the compacted log gives the same state (O24)");
        Q::answer(replies.pop().expect("the request gets a reply"))
    }

    fn write(&mut self, change: Change) -> Result<Changed, SchemaRefusal> {
        self.ask(Write(change))
    }

    fn plan(&self, subject: &str, schema: Arc<StoredSchema>) -> Registration {
        let subject = Subject::parse(subject);
        let basis = self.catalog().basis(&subject, &schema.references);
        Registration { subject, schema, id: None, version: None, basis }
    }

    /// Submits a planned registration, and returns the schema id and the version.
    fn submit(&mut self, plan: Registration) -> Result<(i32, i32), SchemaRefusal> {
        match self.write(Change::Register(Box::new(plan)))? {
            Changed::Registered { id, version } => Ok((id, version)),
            other => panic!("{other:?}"),
        }
    }

    fn register(&mut self, subject: &str, text: &str) -> Result<(i32, i32), SchemaRefusal> {
        self.submit(self.plan(subject, schema(text, &[])))
    }

    fn import(
        &mut self,
        subject: &str,
        text: &str,
        id: i32,
        version: i32,
    ) -> Result<(i32, i32), SchemaRefusal> {
        self.submit(Registration {
            id: Some(id),
            version: Some(version),
            ..self.plan(subject, schema(text, &[]))
        })
    }

    fn delete(
        &mut self,
        subject: &str,
        version: Option<i32>,
        is_permanent: bool,
    ) -> Result<Changed, SchemaRefusal> {
        let subject = Subject::parse(subject);
        self.write(match version {
            Some(_) => Change::DeleteVersion { subject, version, is_permanent },
            None => Change::DeleteSubject { subject, is_permanent },
        })
    }

    fn remove(&mut self, subject: &str, version: Option<i32>) {
        self.delete(subject, version, false).unwrap();
        self.delete(subject, version, true).unwrap();
    }

    fn set_mode(&mut self, scope: &str, mode: Mode) {
        self.write(Change::SetMode { scope: Subject::parse(scope), mode, is_forced: true }).unwrap();
    }

    fn set_level(&mut self, scope: &str, level: Compatibility) {
        let settings = Settings { level: Some(level), ..Settings::default() };
        self.write(Change::UpdateSettings {
            scope: Subject::parse(scope),
            update: settings,
            cleared: Vec::new(),
        })
        .unwrap();
    }
}

/// Builds an Avro schema with the given references. All schemas from this function share one GUID, which
/// simulates an MD5 collision.
fn schema(text: &str, references: &[(&str, i32)]) -> Arc<StoredSchema> {
    let reference = |(subject, version): &(&str, i32)| Reference {
        name: "r".to_owned(),
        subject: (*subject).to_owned(),
        version: *version,
    };
    Arc::new(StoredSchema {
        kind: "AVRO".to_owned(),
        text: text.to_owned(),
        references: references.iter().map(reference).collect(),
        metadata: None,
        rule_set: None,
        guid: [7; 16],
    })
}

/// Returns `log` as compaction would leave it: the newest record of each key, without tombstones.
fn compacted(log: &[Record]) -> Vec<Record> {
    let newest: SortedMap<_, _> = log.iter().enumerate().map(|(at, record)| (&record.key, at)).collect();
    let kept =
        log.iter().enumerate().filter(|(at, record)| newest[&&record.key] == *at && record.value.is_some());
    kept.map(|(_, record)| record.clone()).collect()
}

#[test]
fn a_schema_has_one_id_in_its_context() {
    let mut world = World::new();
    assert_eq!(world.register("a", "x"), Ok((1, 1)));
    assert_eq!(world.register("a", "y"), Ok((2, 2)));
    assert_eq!(world.register(":.:a", "x"), Ok((1, 1)), "another spelling of the subject");
    assert_eq!(world.register("b", "y"), Ok((2, 1)));
    assert_eq!(world.register(":.other:a", "y"), Ok((1, 1)));
    assert_eq!(world.register(":.other:", "y"), Err(SchemaRefusal::InvalidSubject(InvalidSubject::Empty)));
    assert_eq!(
        world.register(":.::.other:a", "y"),
        Err(SchemaRefusal::InvalidSubject(InvalidSubject::Reserved))
    );
    assert_eq!(
        world.register("c", &"z".repeat(APPEND_BYTES_MAX)),
        Err(SchemaRefusal::TooLarge(APPEND_BYTES_MAX))
    );
    assert_eq!((world.catalog().counts().subjects, world.catalog().counts().versions), (3, 4));
}

#[test]
fn a_plan_is_stale_once_anything_has_changed_that_it_was_checked_against() {
    let changes: [fn(&mut World); 5] = [
        |world| assert!(world.register("a", "other").is_ok()),
        |world| assert!(world.delete("a", Some(1), false).is_ok()),
        |world| world.set_level("a", Compatibility::Full),
        |world| assert!(world.delete("base", None, false).is_ok()),
        |world| {
            world.remove("base", None);
            world.register("base", "another base").unwrap();
        },
    ];
    for change in changes {
        let mut world = World::new();
        world.set_level("", Compatibility::BackwardTransitive);
        for (subject, text) in [("base", "base"), ("a", "first"), ("a", "second")] {
            world.register(subject, text).unwrap();
        }
        let new = schema("new", &[("base", 1)]);
        let plan = world.plan("a", new.clone());
        world.register("unrelated", "x").unwrap();
        assert_eq!(plan, world.plan("a", new));
        change(&mut world);
        assert_eq!(world.submit(plan), Err(SchemaRefusal::Stale));
    }
}

#[test]
fn two_writers_of_one_schema_both_get_its_id() {
    let mut world = World::new();
    let plan = world.plan("a", schema("x", &[]));
    assert_eq!([world.submit(plan.clone()), world.submit(plan)], [Ok((1, 1)), Ok((1, 1))]);
}

#[test]
fn ids_and_versions_outlive_their_deletion() {
    let mut world = World::new();
    world.register("a", "x").unwrap();
    world.register("a", "y").unwrap();
    world.remove("a", Some(2));
    world.elect();
    assert_eq!(world.register("a", "z"), Ok((3, 3)));
    world.set_level("a", Compatibility::None);
    world.remove("a", None);
    world.elect();
    assert_eq!(world.catalog().own_settings(&Subject::parse("a")), None);
    assert_eq!(world.catalog().schema(&Subject::parse("a").id(1)), None);
    assert_eq!(world.register("a", "x"), Ok((4, 1)));

    world.set_mode("b", Mode::Import);
    assert_eq!(world.import("b", "another", 2, 1), Err(SchemaRefusal::IdTaken(2)));
    assert_eq!(world.import("b", "y", 2, 1), Ok((2, 1)), "the id can be imported with its original schema");
}

#[test]
fn deleting_takes_two_steps_and_spares_what_is_referenced() {
    let mut world = World::new();
    world.register("base", "x").unwrap();
    world.submit(world.plan("user", schema("y", &[("base", 1)]))).unwrap();
    assert_eq!(world.delete("user", None, true), Err(SchemaRefusal::SubjectNotDeleted));
    assert_eq!(world.delete("user", Some(1), true), Err(SchemaRefusal::VersionNotDeleted(1)));
    assert_eq!(world.delete("user", Some(2), false), Err(SchemaRefusal::VersionNotFound));
    assert_eq!(world.delete("base", None, false), Err(SchemaRefusal::Referenced(1)));
    assert_eq!(world.delete("user", None, false), Ok(Changed::Deleted(vec![1])));
    assert_eq!(world.delete("user", None, false), Err(SchemaRefusal::SubjectDeleted));
    assert_eq!(world.delete("user", Some(1), false), Err(SchemaRefusal::VersionDeleted(1)));
    world.delete("base", None, false).unwrap();
    assert_eq!(
        world.delete("base", None, true),
        Err(SchemaRefusal::Referenced(1)),
        "the id of the soft-deleted referrer must stay readable"
    );
    assert_eq!(world.register("base", "x"), Ok((1, 2)));
    assert!(world.catalog().version(&Subject::parse("base"), 1).is_some());
    assert_eq!(world.submit(world.plan("user", schema("y", &[("base", 1)]))), Ok((2, 2)));
    assert_eq!(world.catalog().version(&Subject::parse("user"), 1), None, "the schema is registered again as version 2");
}

#[test]
fn modes_decide_who_chooses_ids() {
    let mut world = World::new();
    world.register("a", "x").unwrap();
    assert_eq!(world.import("a", "y", 9, 9), Err(SchemaRefusal::NotImporting));
    let unforced = Change::SetMode { scope: Subject::parse(""), mode: Mode::Import, is_forced: false };
    assert_eq!(world.write(unforced), Err(SchemaRefusal::HasVersions));
    world.set_mode("", Mode::Import);
    assert_eq!(world.register("a", "y"), Err(SchemaRefusal::Importing));
    assert_eq!(world.import("a", "y", 1, 9), Err(SchemaRefusal::IdTaken(1)));
    assert_eq!(world.import("a", "y", 9, 1), Err(SchemaRefusal::VersionTaken(1)));
    assert_eq!(world.import("a", "y", 9, 7), Ok((9, 7)));
    assert_eq!(world.import("a", "z", 5, 3), Ok((5, 3)));
    world.set_mode("a", Mode::ReadWrite);
    assert_eq!(world.register("a", "w"), Ok((10, 8)));
    world.import("b", "last", i32::MAX, 1).unwrap();
    assert_eq!(world.register("a", "v"), Err(SchemaRefusal::NumbersUsedUp));
    world.set_mode("", Mode::ReadOnlyOverride);
    assert_eq!(world.register("a", "v"), Err(SchemaRefusal::ReadOnly));
    assert_eq!(world.delete("a", None, false), Err(SchemaRefusal::ReadOnly));
    assert_eq!(world.register("a", "x"), Ok((1, 1)), "a producer can still look up an existing schema");
}

#[test]
fn no_beginning_of_the_log_lets_an_id_be_given_twice() {
    let mut world = World::new();
    for text in ["x", "y", "z"] {
        world.register("a", text).unwrap();
    }
    world.remove("a", Some(3));
    world.remove("a", None);
    let subject = Subject::parse("a");
    let mut highest_seen = 0;
    for end in 0..=world.log.len() {
        let mut torn = World::of(world.log[..end].to_vec());
        for (_, version) in torn.catalog().versions(&subject).map(|all| all.list(true)).unwrap_or_default() {
            assert!(
                torn.catalog().schema(&subject.id(version.id)).is_some(),
                "{end}: a version has its schema"
            );
            highest_seen = highest_seen.max(version.id);
        }
        let (id, _) = torn.register("b", "new").unwrap();
        assert!(id > highest_seen, "{end}: id {id} was already assigned");
    }
    assert_eq!(highest_seen, 3);
}

#[test]
fn answers_wait_for_the_commit_and_only_a_lease_makes_them_current() {
    let mut world = World::new();
    assert_eq!([true, false].map(|lease| world.ask(Read(lease)).unwrap().is_current), [true, false]);
    world.commits = false;
    let register = Write(Change::Register(Box::new(world.plan("a", schema("x", &[])))));
    for request in [register.into_request(), Read(true).into_request()] {
        assert_eq!(world.input(Input::Request { token: Token(1), request }), []);
    }
    let lost = ErrorCode::NotCoordinator;
    let failed = [SchemaReply::Write(Err(SchemaRefusal::Unconfirmed(lost))), SchemaReply::Read(Err(lost))];
    assert_eq!(world.elect(), failed);
}

#[test]
fn bytes_that_later_releases_read() {
    let mut world = World::new();
    world.submit(world.plan(":.c:a", schema("x", &[("b", 1)]))).unwrap();
    world.set_level("a", Compatibility::Full);
    world.set_mode("a", Mode::Import);
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let show = |record: &Record| format!("{} {}", hex(&record.key), hex(record.value.as_deref().unwrap()));
    let stored = format!("0002022e6302 00044156524f01780101720162020000{}", "07".repeat(16));
    let expected = [
        "0001022e63 0004",
        &stored,
        "0003022e63016102 00020000",
        "0005012e0161 00010500",
        "0006012e0161 0003",
    ];
    assert_eq!(world.log.iter().map(show).collect::<Vec<_>>(), expected);
}
