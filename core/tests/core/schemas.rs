//! Tests the schema registry's coordinator. Ids and versions must never be reassigned, even after deletions,
//! compaction or a torn write.

use highwater_core::coordinator::schemas::{
    Catalog, Compatibility, InvalidSubject, Read, RegistryMode, SchemaChange, SchemaChangeOutcome,
    SchemaCoordinator, SchemaReference, SchemaRegistration, SchemaRejection, SchemaReply, StoredSchema,
    Subject, SubjectSettings, Write,
};
use highwater_core::coordinator::{
    Coordinator, CoordinatorLogEntry, CoordinatorRecord, CoordinatorRequest, CoordinatorShard, ShardConfig,
    ShardEffect, ShardInput,
};
use highwater_core::ids::{LeaderEpoch, Offset, Token};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Now;
use highwater_protocol::ErrorCode;
use std::sync::Arc;

const APPEND_BYTES_MAX: usize = 1000;

/// The schema registry's coordinator for one partition under test, with its in-memory log.
struct RegistryHarness {
    shard: CoordinatorShard<SchemaCoordinator>,
    log: Vec<CoordinatorRecord>,
    epoch: i32,
    /// Whether the high watermark follows the log end. If `false`, appended records stay uncommitted.
    should_commit: bool,
}

impl RegistryHarness {
    fn new() -> Self {
        Self::with_log(Vec::new())
    }

    /// Creates a harness whose schema registry coordinator has become leader and has loaded the compacted form
    /// of `log`.
    fn with_log(log: Vec<CoordinatorRecord>) -> Self {
        let config = ShardConfig { append_bytes_max: APPEND_BYTES_MAX, ..ShardConfig::default() };
        let shard = CoordinatorShard::new(SchemaCoordinator::new(APPEND_BYTES_MAX), config);
        let mut harness = Self { shard, log, epoch: 0, should_commit: true };
        harness.elect();
        harness
    }

    fn elect(&mut self) -> Vec<SchemaReply> {
        self.epoch += 1;
        self.input(ShardInput::Leadership(Some(LeaderEpoch(self.epoch))))
    }

    fn input(&mut self, input: ShardInput<SchemaCoordinator>) -> Vec<SchemaReply> {
        let (mut out, mut replies) = (Outbox::new(), Vec::new());
        let mut inputs = std::collections::VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            self.shard.handle(Now::default(), input, &mut out);
            self.shard.assert_invariants();
            for effect in out.drain().collect::<Vec<_>>() {
                match effect {
                    ShardEffect::Load { load } => {
                        let records = compacted(&self.log)
                            .into_iter()
                            .map(CoordinatorLogEntry::non_transactional)
                            .collect();
                        inputs.extend([
                            ShardInput::Load { load, records },
                            ShardInput::LoadFinished { load, end: self.end() },
                        ]);
                    }
                    ShardEffect::Append { id, records, .. } => {
                        self.log.extend(records);
                        inputs.push_back(ShardInput::Appended { id, end: self.end() });
                    }
                    ShardEffect::Reply { reply, .. } => replies.push(reply),
                    other => panic!("{other:?}"),
                }
                if self.should_commit {
                    inputs.push_back(ShardInput::HighWatermark(self.end()));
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

    fn send_request<Q: CoordinatorRequest<Coordinator = SchemaCoordinator>>(
        &mut self,
        request: Q,
    ) -> Q::Reply {
        let mut replies =
            self.input(ShardInput::Request { token: Token(1), request: request.into_request() });
        let mut replayed = Catalog::default();
        for record in &compacted(&self.log) {
            assert_eq!(
                SchemaCoordinator::replay(&mut replayed, CoordinatorLogEntry::non_transactional(record)),
                Ok(())
            );
        }
        assert_eq!(*self.catalog(), replayed, "replaying the compacted log gives the same state (O24)");
        Q::from_reply(replies.pop().expect("the request gets a reply"))
    }

    fn write(&mut self, change: SchemaChange) -> Result<SchemaChangeOutcome, SchemaRejection> {
        self.send_request(Write(change))
    }

    fn plan(&self, subject: &str, schema: Arc<StoredSchema>) -> SchemaRegistration {
        let subject = Subject::parse(subject);
        let basis = self.catalog().basis(&subject, &schema.references);
        SchemaRegistration { subject, schema, id: None, version: None, basis }
    }

    /// Sends the schema registration `plan` to the registry's coordinator, and returns the assigned schema id
    /// and version.
    fn submit(&mut self, plan: SchemaRegistration) -> Result<(i32, i32), SchemaRejection> {
        match self.write(SchemaChange::Register(Box::new(plan)))? {
            SchemaChangeOutcome::Registered { id, version } => Ok((id, version)),
            other => panic!("{other:?}"),
        }
    }

    fn register(&mut self, subject: &str, text: &str) -> Result<(i32, i32), SchemaRejection> {
        self.submit(self.plan(subject, schema(text, &[])))
    }

    fn import(
        &mut self,
        subject: &str,
        text: &str,
        id: i32,
        version: i32,
    ) -> Result<(i32, i32), SchemaRejection> {
        self.submit(SchemaRegistration {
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
    ) -> Result<SchemaChangeOutcome, SchemaRejection> {
        let subject = Subject::parse(subject);
        self.write(match version {
            Some(_) => SchemaChange::DeleteVersion { subject, version, is_permanent },
            None => SchemaChange::DeleteSubject { subject, is_permanent },
        })
    }

    fn delete_permanently(&mut self, subject: &str, version: Option<i32>) {
        self.delete(subject, version, false).unwrap();
        self.delete(subject, version, true).unwrap();
    }

    fn set_mode(&mut self, scope: &str, mode: RegistryMode) {
        self.write(SchemaChange::SetMode { scope: Subject::parse(scope), mode, is_forced: true }).unwrap();
    }

    fn set_level(&mut self, scope: &str, level: Compatibility) {
        let settings = SubjectSettings { level: Some(level), ..SubjectSettings::default() };
        self.write(SchemaChange::UpdateSettings {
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
    let reference = |(subject, version): &(&str, i32)| SchemaReference {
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
fn compacted(log: &[CoordinatorRecord]) -> Vec<CoordinatorRecord> {
    let newest: SortedMap<_, _> =
        log.iter().enumerate().map(|(index, record)| (&record.key, index)).collect();
    let retained = log
        .iter()
        .enumerate()
        .filter(|(index, record)| newest[&&record.key] == *index && record.value.is_some());
    retained.map(|(_, record)| record.clone()).collect()
}

#[test]
fn a_schema_has_one_id_in_its_context() {
    let mut harness = RegistryHarness::new();
    assert_eq!(harness.register("a", "x"), Ok((1, 1)));
    assert_eq!(harness.register("a", "y"), Ok((2, 2)));
    assert_eq!(harness.register(":.:a", "x"), Ok((1, 1)), "another spelling of the subject");
    assert_eq!(harness.register("b", "y"), Ok((2, 1)));
    assert_eq!(harness.register(":.other:a", "y"), Ok((1, 1)));
    assert_eq!(
        harness.register(":.other:", "y"),
        Err(SchemaRejection::InvalidSubject(InvalidSubject::Empty))
    );
    assert_eq!(
        harness.register(":.::.other:a", "y"),
        Err(SchemaRejection::InvalidSubject(InvalidSubject::Reserved))
    );
    assert_eq!(
        harness.register("c", &"z".repeat(APPEND_BYTES_MAX)),
        Err(SchemaRejection::TooLarge(APPEND_BYTES_MAX))
    );
    assert_eq!((harness.catalog().counts().subjects, harness.catalog().counts().versions), (3, 4));
}

#[test]
fn a_planned_registration_is_stale_once_its_basis_changes() {
    let changes: [fn(&mut RegistryHarness); 5] = [
        |harness| assert!(harness.register("a", "other").is_ok()),
        |harness| assert!(harness.delete("a", Some(1), false).is_ok()),
        |harness| harness.set_level("a", Compatibility::Full),
        |harness| assert!(harness.delete("base", None, false).is_ok()),
        |harness| {
            harness.delete_permanently("base", None);
            harness.register("base", "another base").unwrap();
        },
    ];
    for change in changes {
        let mut harness = RegistryHarness::new();
        harness.set_level("", Compatibility::BackwardTransitive);
        for (subject, text) in [("base", "base"), ("a", "first"), ("a", "second")] {
            harness.register(subject, text).unwrap();
        }
        let new = schema("new", &[("base", 1)]);
        let plan = harness.plan("a", new.clone());
        harness.register("unrelated", "x").unwrap();
        assert_eq!(plan, harness.plan("a", new));
        change(&mut harness);
        assert_eq!(harness.submit(plan), Err(SchemaRejection::Stale));
    }
}

#[test]
fn two_writers_of_one_schema_both_get_its_id() {
    let mut harness = RegistryHarness::new();
    let plan = harness.plan("a", schema("x", &[]));
    assert_eq!([harness.submit(plan.clone()), harness.submit(plan)], [Ok((1, 1)), Ok((1, 1))]);
}

#[test]
fn ids_and_versions_outlive_their_deletion() {
    let mut harness = RegistryHarness::new();
    harness.register("a", "x").unwrap();
    harness.register("a", "y").unwrap();
    harness.delete_permanently("a", Some(2));
    harness.elect();
    assert_eq!(harness.register("a", "z"), Ok((3, 3)));
    harness.set_level("a", Compatibility::None);
    harness.delete_permanently("a", None);
    harness.elect();
    assert_eq!(harness.catalog().own_settings(&Subject::parse("a")), None);
    assert_eq!(harness.catalog().schema(&Subject::parse("a").id(1)), None);
    assert_eq!(harness.register("a", "x"), Ok((4, 1)));

    harness.set_mode("b", RegistryMode::Import);
    assert_eq!(harness.import("b", "another", 2, 1), Err(SchemaRejection::IdTaken(2)));
    assert_eq!(harness.import("b", "y", 2, 1), Ok((2, 1)), "the id can be imported with its original schema");
}

#[test]
fn deletion_takes_two_steps_and_rejects_referenced_versions() {
    let mut harness = RegistryHarness::new();
    harness.register("base", "x").unwrap();
    harness.submit(harness.plan("user", schema("y", &[("base", 1)]))).unwrap();
    assert_eq!(harness.delete("user", None, true), Err(SchemaRejection::SubjectNotDeleted));
    assert_eq!(harness.delete("user", Some(1), true), Err(SchemaRejection::VersionNotDeleted(1)));
    assert_eq!(harness.delete("user", Some(2), false), Err(SchemaRejection::VersionNotFound));
    assert_eq!(harness.delete("base", None, false), Err(SchemaRejection::Referenced(1)));
    assert_eq!(harness.delete("user", None, false), Ok(SchemaChangeOutcome::Deleted(vec![1])));
    assert_eq!(harness.delete("user", None, false), Err(SchemaRejection::SubjectDeleted));
    assert_eq!(harness.delete("user", Some(1), false), Err(SchemaRejection::VersionDeleted(1)));
    harness.delete("base", None, false).unwrap();
    assert_eq!(
        harness.delete("base", None, true),
        Err(SchemaRejection::Referenced(1)),
        "the id of the soft-deleted referrer must stay readable"
    );
    assert_eq!(harness.register("base", "x"), Ok((1, 2)));
    assert!(harness.catalog().version(&Subject::parse("base"), 1).is_some());
    assert_eq!(harness.submit(harness.plan("user", schema("y", &[("base", 1)]))), Ok((2, 2)));
    assert_eq!(
        harness.catalog().version(&Subject::parse("user"), 1),
        None,
        "the schema is registered again as version 2"
    );
}

#[test]
fn modes_decide_who_chooses_ids() {
    let mut harness = RegistryHarness::new();
    harness.register("a", "x").unwrap();
    assert_eq!(harness.import("a", "y", 9, 9), Err(SchemaRejection::NotImporting));
    let unforced =
        SchemaChange::SetMode { scope: Subject::parse(""), mode: RegistryMode::Import, is_forced: false };
    assert_eq!(harness.write(unforced), Err(SchemaRejection::HasVersions));
    harness.set_mode("", RegistryMode::Import);
    assert_eq!(harness.register("a", "y"), Err(SchemaRejection::Importing));
    assert_eq!(harness.import("a", "y", 1, 9), Err(SchemaRejection::IdTaken(1)));
    assert_eq!(harness.import("a", "y", 9, 1), Err(SchemaRejection::VersionTaken(1)));
    assert_eq!(harness.import("a", "y", 9, 7), Ok((9, 7)));
    assert_eq!(harness.import("a", "z", 5, 3), Ok((5, 3)));
    harness.set_mode("a", RegistryMode::ReadWrite);
    assert_eq!(harness.register("a", "w"), Ok((10, 8)));
    harness.import("b", "last", i32::MAX, 1).unwrap();
    assert_eq!(harness.register("a", "v"), Err(SchemaRejection::NumbersExhausted));
    harness.set_mode("", RegistryMode::ReadOnlyOverride);
    assert_eq!(harness.register("a", "v"), Err(SchemaRejection::ReadOnly));
    assert_eq!(harness.delete("a", None, false), Err(SchemaRejection::ReadOnly));
    assert_eq!(harness.register("a", "x"), Ok((1, 1)), "a producer can still look up an existing schema");
}

#[test]
fn no_prefix_of_the_log_lets_an_id_be_assigned_twice() {
    let mut harness = RegistryHarness::new();
    for text in ["x", "y", "z"] {
        harness.register("a", text).unwrap();
    }
    harness.delete_permanently("a", Some(3));
    harness.delete_permanently("a", None);
    let subject = Subject::parse("a");
    let mut highest_seen = 0;
    for end in 0..=harness.log.len() {
        let mut torn = RegistryHarness::with_log(harness.log[..end].to_vec());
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
fn replies_wait_for_the_commit_and_are_current_only_with_a_lease() {
    let mut harness = RegistryHarness::new();
    assert_eq!(
        [true, false].map(|lease| harness.send_request(Read(lease)).unwrap().is_current),
        [true, false]
    );
    harness.should_commit = false;
    let register = Write(SchemaChange::Register(Box::new(harness.plan("a", schema("x", &[])))));
    for request in [register.into_request(), Read(true).into_request()] {
        assert_eq!(harness.input(ShardInput::Request { token: Token(1), request }), []);
    }
    let error = ErrorCode::NotCoordinator;
    let failed =
        [SchemaReply::Write(Err(SchemaRejection::Unconfirmed(error))), SchemaReply::Read(Err(error))];
    assert_eq!(harness.elect(), failed);
}

#[test]
fn the_stored_record_format_is_stable() {
    let mut harness = RegistryHarness::new();
    harness.submit(harness.plan(":.c:a", schema("x", &[("b", 1)]))).unwrap();
    harness.set_level("a", Compatibility::Full);
    harness.set_mode("a", RegistryMode::Import);
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let show = |record: &CoordinatorRecord| {
        format!("{} {}", hex(&record.key), hex(record.value.as_deref().unwrap()))
    };
    let stored = format!("0002022e6302 00044156524f01780101720162020000{}", "07".repeat(16));
    let expected = [
        "0001022e63 0004",
        &stored,
        "0003022e63016102 00020000",
        "0005012e0161 00010500",
        "0006012e0161 0003",
    ];
    assert_eq!(harness.log.iter().map(show).collect::<Vec<_>>(), expected);
}

#[test]
fn the_purge_of_a_shared_id_leaves_a_trace_that_outlives_the_subject() {
    let mut harness = RegistryHarness::new();
    for (subject, text) in [("a", "x"), ("a", "y"), ("a", "z"), ("b", "x"), ("b", "z")] {
        harness.register(subject, text).unwrap();
    }
    harness.delete_permanently("a", Some(3));
    assert_eq!(harness.register("a", "w"), Ok((4, 4)));
    harness.delete_permanently("a", None);
    assert_eq!(harness.register("a", "v"), Ok((5, 1)));
    let purged = [1, 2, 3].map(|id| harness.catalog().purged_versions(&Subject::parse("a"), id));
    assert_eq!(purged, [vec![1], vec![], vec![3]]);
}
