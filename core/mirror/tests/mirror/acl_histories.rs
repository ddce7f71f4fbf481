//! Checks the target's access over random histories of ACL changes, stages and rollbacks, with two mirrors.

use crate::copying::source_with_batches;
use crate::fixture::{CONTEXT, MIRROR_NAME, MirrorFixture, mirror, time_at};
use highwater_core::config::ConfigMap;
use highwater_core::ids::TopicId;
use highwater_core::metadata::{CopiedRule, MetadataImage, MirrorRecord, PlanContext, Record};
use highwater_core::random::SplitMix64;
use highwater_core::security::Operation::{All, Describe, Read, Write};
use highwater_core::security::PatternType::{Literal, Prefixed};
use highwater_core::security::Permission::{Allow, Deny};
use highwater_core::security::ResourceType::{Cluster, Group, Topic, TransactionalId};
use highwater_core::security::{
    Acl, AclSubject, Acls, Authorizer, CLUSTER_NAME, Operation, Resource, ResourceType, SecurityRecord,
};
use highwater_mirror::catalog::{SourceCatalog, SourceTopic, fence_acl};
use highwater_mirror::decision::Decision;
use highwater_mirror::finding::{FindingVerdict, MirrorFinding, escalate_for_standby, merge_findings};
use highwater_mirror::message::MirrorScope;
use highwater_mirror::plan::{self, MirrorPlanResult};

/// Each topic with the mirror that selects it.
const TOPICS: [(&str, &str); 3] = [("a1", MIRROR_NAME), ("b1", MIRROR_NAME), ("a2", "second")];

type Request = (AclSubject<'static>, Operation, Resource<'static>);

fn requests(resource: Resource<'static>) -> Vec<Request> {
    let mut requests = Vec::new();
    for principal in ["User:ada", "User:bob", "User:other"] {
        for host in [[10_u8, 0, 0, 1], [10, 0, 0, 2], [192, 0, 2, 1]] {
            let subject = AclSubject { principal, host: host.into() };
            requests.extend([Read, Write, Describe].map(|operation| (subject, operation, resource)));
        }
    }
    requests.retain(|(_, operation, _)| resource.0.supports(*operation));
    requests
}

struct Migration {
    seed: u64,
    random: SplitMix64,
    resource_type: ResourceType,
    config: ConfigMap,
    authorizer: Authorizer,
    image: MetadataImage,
    catalog: SourceCatalog,
    source: Acls,
}

impl Migration {
    fn new(seed: u64) -> Self {
        let mut fixture = MirrorFixture::new(source_with_batches(1, 0));
        fixture.commit(plan::delete(&fixture.image, MIRROR_NAME, true));
        for name in [MIRROR_NAME, "second"] {
            fixture.commit(plan::create(&fixture.image, name, &mirror()));
        }
        let mut config = ConfigMap::new();
        config.insert("authorizer.class.name".to_owned(), "StandardAuthorizer".to_owned());
        config.insert("allow.everyone.if.no.acl.found".to_owned(), (seed % 4 == 3).to_string());
        Self {
            seed,
            random: SplitMix64::new(seed),
            resource_type: [Topic, Topic, Topic, Topic, Group, TransactionalId, Cluster][seed as usize % 7],
            authorizer: Authorizer::from_config(&config).unwrap(),
            config,
            catalog: fixture.source.catalog(),
            image: fixture.image,
            source: Acls::default(),
        }
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.random.next_u64() as usize % items.len()].clone()
    }

    fn commit(&mut self, result: MirrorPlanResult) {
        self.image = self.image.replayed(&result.unwrap_or_default().0);
    }

    fn change_source(&mut self) {
        let existing = Vec::from_iter(self.source.iter().cloned());
        if existing.len() > self.pick(&[0, 3, 5, 8]) {
            let acl = self.pick(&existing);
            return self.source.set(&acl, false);
        }
        let names = [(Literal, "a1"), (Literal, "a2"), (Literal, "b1"), (Prefixed, "a"), (Literal, "*")];
        let (pattern, name) =
            if self.resource_type == Cluster { (Literal, CLUSTER_NAME) } else { self.pick(&names) };
        let acl = Acl {
            resource_type: self.resource_type,
            pattern,
            name: name.to_owned(),
            principal: self.pick(&["User:ada", "User:ada", "User:bob", "User:*"]).to_owned(),
            host: self.pick(&["*", "*", "*", "10.0.0.1", "10.0.0.2", "10.0.0.0/8"]).to_owned(),
            operation: self.pick(&[Read, Write, Describe, All]),
            permission: self.pick(&[Allow, Deny]),
        };
        self.source.set(&acl, true);
    }

    fn make_writable(&mut self, (topic, name): (&str, &str)) {
        let scope = MirrorScope { mirror: name.to_owned(), topics: vec![topic.to_owned()] };
        self.commit(plan::fail_over(&self.image, &scope, &Default::default()));
    }

    fn declare_standby(&mut self) {
        let record = plan::declare_standby(&self.image, MIRROR_NAME).unwrap();
        self.image = self.image.replayed(record.as_slice());
    }

    #[track_caller]
    fn check_same_acls(&mut self) {
        let findings = self.follow(MIRROR_NAME);
        assert!(self.image.security().acls.iter().eq(self.source.iter()), "{}", self.describe());
        assert!(findings.iter().all(|it| it.decision().is_none()), "{findings:?}");
    }

    fn step(&mut self) {
        let (topic, name) = self.pick(&TOPICS);
        match self.random.next_u64() % 12 {
            0 | 1 => self.make_writable((topic, name)),
            2 | 3 => {
                let removal = self.image.topic(topic).map(|it| Record::RemoveTopic { id: it.id });
                self.image = self.image.replayed(removal.as_slice());
            }
            4 => {
                self.commit(plan::delete(&self.image, name, true));
                self.commit(plan::create(&self.image, name, &mirror()));
            }
            _ => {}
        }
        for _ in 0..self.pick(&[1, 1, 2, 4]) {
            self.change_source();
        }
        self.follow(name);
        for (topic, name) in TOPICS {
            let findings = self.follow(name);
            self.check_promotion(topic, &findings);
        }
    }

    fn follow(&mut self, name: &str) -> Vec<MirrorFinding> {
        let selected = TOPICS.iter().filter(|it| it.1 == name);
        self.catalog.topics = selected
            .map(|it| SourceTopic { name: it.0.to_owned(), partitions: 1, ..SourceTopic::default() })
            .collect();
        self.catalog.acls = Some(self.source.iter().cloned().collect());
        for _ in 0..10 {
            let ids = TOPICS.map(|_| TopicId(u128::from(self.random.next_u64()).to_le_bytes()));
            let context = PlanContext { static_config: &self.config, ..CONTEXT };
            let (records, findings) =
                plan::follow(&self.image, context, name, &self.catalog, (&ids, time_at(0).wall));
            if records.is_empty() {
                return findings;
            }
            let before = self.image.security().acls.clone();
            self.image = self.image.replayed(&records);
            if records.iter().any(|record| matches!(record, Record::Security(_))) {
                self.check_no_new_access(&before);
            }
        }
        panic!("the plans never converge: {}", self.describe());
    }

    fn allows(&self, acls: &Acls, (subject, operation, resource): Request) -> bool {
        self.authorizer.decide(acls, subject, operation, resource).is_allowed()
    }

    fn exceeds(&self, acls: &Acls, request: Request) -> bool {
        self.allows(&self.image.security().acls, request) && !self.allows(acls, request)
    }

    fn check_no_new_access(&self, before: &Acls) {
        let mut unfenced = self.source.clone();
        for acl in self.source.iter().filter(|it| matches!(it.resource_type, Topic | TransactionalId)) {
            let is_for_all = acl.principal == "User:*" && acl.host == "*";
            unfenced
                .set(acl, !(is_for_all && acl.permission == Deny && matches!(acl.operation, Write | All)));
        }
        for name in ["a1", "a2", "a3", "b1", CLUSTER_NAME] {
            for request in requests(Resource(self.resource_type, name)) {
                let source = if request.1 == Read { &self.source } else { &unfenced };
                assert!(
                    !(self.exceeds(before, request) && self.exceeds(source, request)),
                    "new access {request:?}: {}\nbefore {}",
                    self.describe(),
                    format_acls(before)
                );
            }
        }
    }

    fn check_promotion(&self, topic: &'static str, findings: &[MirrorFinding]) {
        let copy = self.image.mirrors().topic(self.image.topic(topic).unwrap().id);
        let is_stopped = findings
            .iter()
            .filter_map(|it| it.restricted_to(|name| name == topic))
            .any(|it| it.verdict.blocks_promotion() || it.decision() == Some(Decision::Acls));
        if !is_stopped && copy.is_some_and(|it| !it.phase.is_writable()) {
            for request in requests(Resource::topic(topic)) {
                assert_eq!(
                    self.allows(&self.image.security().acls, request),
                    self.allows(&self.source, request),
                    "undecided {request:?}: {}\n{findings:?}",
                    self.describe()
                );
            }
        }
    }

    fn describe(&self) -> String {
        let [source, target] = [&self.source, &*self.image.security().acls].map(format_acls);
        format!("seed {}\nsource {source}\ntarget {target}", self.seed)
    }
}

fn format_acls(acls: &Acls) -> String {
    Vec::from_iter(acls.iter().map(Acl::to_string)).join("; ")
}

#[test]
fn no_history_gives_access_that_both_clusters_denied_or_hides_different_access() {
    for seed in 0..14 {
        let mut migration = Migration::new(seed);
        (0..11).for_each(|_| migration.step());
    }
}

#[test]
fn a_new_grant_arrives_with_its_denial_for_a_promoted_topic() {
    let mut migration = Migration::new(0);
    migration.follow(MIRROR_NAME);
    migration.make_writable(TOPICS[0]);
    for (permission, topic) in [(Deny, "a1"), (Allow, "*")] {
        migration.source.set(&Acl { permission, operation: Read, ..fence_acl(topic) }, true);
        migration.follow(MIRROR_NAME);
    }
    assert_eq!(format_acls(&migration.image.security().acls), format_acls(&migration.source));
}

#[test]
fn a_new_grant_is_withheld_only_if_it_opens_a_topic_of_an_earlier_stage() {
    let read = |permission, topic| Acl { permission, operation: Read, ..fence_acl(topic) };
    for (existing, is_withheld) in
        [(read(Allow, "other"), true), (read(Allow, "a1"), false), (read(Deny, "a1"), false)]
    {
        let mut migration = Migration::new(0);
        migration.source.set(&existing, true);
        migration.follow(MIRROR_NAME);
        migration.make_writable(TOPICS[0]);
        migration.commit(plan::delete(&migration.image, MIRROR_NAME, true));
        migration.source.set(&read(Allow, "*"), true);
        let findings = migration.follow("second");
        assert_eq!(
            findings.iter().any(|it| it.decision() == Some(Decision::Acls)),
            is_withheld,
            "{findings:?}"
        );
        assert_eq!(migration.image.security().acls.contains(&read(Allow, "*")), !is_withheld);
    }
}

#[test]
fn a_change_in_the_target_needs_a_decision_only_if_access_to_a_repeated_copy_differs() {
    let acl = |permission, resource_type, name: &str, user: &str| Acl {
        permission,
        resource_type,
        operation: Read,
        principal: format!("User:{user}"),
        ..fence_acl(name)
    };
    // Each case has an ACL, whether the source has it, and the remedy once the target has the opposite.
    let cases = [
        (acl(Allow, Topic, "*", "ada"), true, Some("acl allow")),
        (acl(Allow, Topic, "a1", "ada"), true, None),
        (acl(Allow, Topic, "other", "bob"), true, None),
        (acl(Allow, Group, "*", "ada"), true, Some("acl allow")),
        (acl(Allow, Group, "*", "bob"), true, None),
        (acl(Deny, Group, "secret", "ada"), true, Some("acl deny")),
        (acl(Deny, Topic, "a1", "ada"), false, Some("acl remove")),
        (acl(Deny, Group, "readers", "ada"), false, Some("acl remove")),
        (acl(Deny, Topic, "a1", "bob"), false, None),
        (acl(Allow, Topic, "a1", "bob"), false, Some("acl remove")),
    ];
    let mut migration = Migration::new(0);
    for (acl, is_at_source, _) in &cases {
        migration.source.set(acl, *is_at_source);
    }
    migration.follow(MIRROR_NAME);
    let copied = migration.image.clone();
    for (acl, is_at_source, remedy) in cases {
        migration.image =
            copied.replayed(&[Record::Security(SecurityRecord::Acl(acl.clone(), !is_at_source))]);
        assert!(migration.follow(MIRROR_NAME).iter().all(|it| it.decision().is_none()), "{acl}");
        let repeated = MirrorRecord::Rule(MIRROR_NAME.to_owned(), CopiedRule::RepeatedCopy, true);
        migration.image = migration.image.replayed(&[Record::Mirror(repeated)]);
        let decision =
            migration.follow(MIRROR_NAME).into_iter().find(|it| it.decision() == Some(Decision::Acls));
        assert_eq!(decision.is_some(), remedy.is_some(), "{acl}");
        assert!(decision.zip(remedy).is_none_or(|(it, remedy)| it.to_string().contains(remedy)), "{acl}");
    }
}

#[test]
fn a_deleted_grant_needs_a_decision_after_the_source_replaces_it_or_is_forgotten() {
    let grant = Acl { permission: Allow, operation: All, resource_type: Cluster, ..fence_acl(CLUSTER_NAME) };
    let replace = |migration: &mut Migration| {
        migration.source.set(&grant, false);
        migration.follow(MIRROR_NAME);
        migration.source.set(&grant, true);
    };
    let forget = |migration: &mut Migration| {
        migration.make_writable(TOPICS[0]);
        for name in [MIRROR_NAME, "second"] {
            migration.commit(plan::delete(&migration.image, name, true));
        }
        for _ in 0..2 {
            migration.commit(plan::forget(&migration.image, &mirror().cluster_id));
        }
        migration.commit(plan::create(&migration.image, MIRROR_NAME, &mirror()));
    };
    for interlude in [&replace as &dyn Fn(&mut Migration), &forget] {
        let mut migration = Migration::new(0);
        migration.source.set(&grant, true);
        migration.follow(MIRROR_NAME);
        migration.image =
            migration.image.replayed(&[Record::Security(SecurityRecord::Acl(grant.clone(), false))]);
        interlude(&mut migration);
        let findings = migration.follow(MIRROR_NAME);
        assert!(!migration.image.security().acls.contains(&grant));
        assert!(findings.iter().any(|it| it.decision() == Some(Decision::Acls)), "{findings:?}");
    }
}

#[test]
fn a_revoked_grant_that_another_mirror_keeps_needs_a_decision() {
    for (resource_type, name) in [(Group, "readers"), (Cluster, CLUSTER_NAME)] {
        let grant = Acl { permission: Allow, operation: All, resource_type, ..fence_acl(name) };
        let mut migration = Migration::new(0);
        migration.source.set(&grant, true);
        migration.follow(MIRROR_NAME);
        migration.make_writable(TOPICS[0]);
        migration.source.set(&grant, false);
        migration.follow(MIRROR_NAME);
        let findings = migration.follow("second");
        assert!(findings.iter().any(|it| it.decision() == Some(Decision::Acls)), "{findings:?}");
    }
}

#[test]
fn a_grant_that_only_the_target_has_needs_a_decision_in_a_failback() {
    for (resource_type, name) in [(Topic, "a1"), (Group, "readers"), (Cluster, CLUSTER_NAME)] {
        let grant = Acl { permission: Allow, operation: Describe, resource_type, ..fence_acl(name) };
        let grant = Acl { principal: "User:eve".to_owned(), ..grant };
        let mut migration = Migration::new(0);
        migration.image = migration.image.replayed(&[Record::Security(SecurityRecord::Acl(grant, true))]);
        let decision = |migration: &mut Migration| {
            migration.follow(MIRROR_NAME).into_iter().find(|it| it.decision().is_some())
        };
        assert_eq!(decision(&mut migration), None);
        migration.catalog.has_promoted_topic = true;
        assert!(decision(&mut migration).is_some());
    }
}

#[test]
fn a_grant_that_both_clusters_had_needs_a_decision_once_the_source_revokes_it() {
    for (resource_type, name) in [(Topic, "*"), (Group, "readers"), (Cluster, CLUSTER_NAME)] {
        let grant = Acl { permission: Allow, operation: Describe, resource_type, ..fence_acl(name) };
        let record = |is_present| [Record::Security(SecurityRecord::Acl(grant.clone(), is_present))];
        let needs_decision = |migration: &mut Migration, name: &str| {
            migration.follow(name).iter().any(|it| it.decision() == Some(Decision::Acls))
        };
        let mut migration = Migration::new(0);
        migration.image = migration.image.replayed(&record(true));
        for is_at_source in [true, false] {
            migration.source.set(&grant, is_at_source);
            assert_eq!(needs_decision(&mut migration, MIRROR_NAME), !is_at_source, "{grant}");
        }
        let revoked = migration.image.clone();
        assert!(needs_decision(&mut migration, "second"), "{grant}");
        migration.image = revoked.replayed(&plan::delete(&revoked, MIRROR_NAME, true).unwrap().0);
        assert!(needs_decision(&mut migration, "second"), "{grant}");
        // A grant that the operator removes and adds again is the target's own.
        for is_present in [false, true] {
            migration.image = migration.image.replayed(&record(is_present));
            assert!(!needs_decision(&mut migration, "second"), "{grant}");
        }
    }
}

#[test]
fn a_leftover_acl_is_a_difference_on_a_standby_even_among_many_notes() {
    let grant = Acl { permission: Allow, principal: "User:ada".to_owned(), ..fence_acl("a1") };
    let tester = Acl { principal: "User:eve".to_owned(), ..grant.clone() };
    let denial = Acl { permission: Deny, ..grant.clone() };
    let on_group = Acl { resource_type: Group, ..tester.clone() };
    for (acl, is_present) in [(on_group, true), (tester, true), (denial, true), (grant.clone(), false)] {
        let mut standby = Migration::new(0);
        standby.declare_standby();
        standby.source.set(&grant, true);
        standby.check_same_acls();
        standby.image = standby.image.replayed(&[Record::Security(SecurityRecord::Acl(acl, is_present))]);
        let notes = (0..200).map(|index| MirrorFinding::new(FindingVerdict::Note, format!("{index}.")));
        let mut findings = merge_findings(notes.chain(standby.follow(MIRROR_NAME)));
        assert!(!escalate_for_standby(&mut findings, &Default::default()));
        assert!(escalate_for_standby(&mut findings, &std::iter::once("a1".to_owned()).collect()));
        let difference = findings.iter().find(|it| it.verdict == FindingVerdict::Differs).unwrap();
        assert!(!difference.to_string().contains("promote"));
    }
}

#[test]
fn a_declared_standby_applies_withheld_changes_and_follows_unless_a_topic_is_in_use() {
    for (resource_type, operation) in [(Topic, Write), (Topic, All), (Group, Read), (TransactionalId, Write)]
    {
        let denial = Acl { resource_type, operation, ..fence_acl("*") };
        let grant = Acl { permission: Allow, principal: "User:ada".to_owned(), ..denial.clone() };
        let set_blocked = |standby: &mut Migration, is_blocked: bool| {
            standby.source.set(&grant, !is_blocked);
            standby.source.set(&denial, is_blocked);
            standby.follow(MIRROR_NAME);
        };
        let mut standby = Migration::new(0);
        set_blocked(&mut standby, false);
        let id = standby.image.topic("a1").unwrap().id;
        let consumer =
            MirrorRecord::Rule(MIRROR_NAME.to_owned(), CopiedRule::Consumer("readers".to_owned(), id), true);
        standby.image = standby.image.replayed(&[Record::Mirror(consumer)]);
        set_blocked(&mut standby, true);
        assert!(!standby.image.security().acls.contains(&denial));
        let notes = plan::withheld_block_notes(&standby.image, &standby.catalog.cluster_id);
        assert!(notes.concat().contains("ada"), "{notes:?}");
        standby.declare_standby();
        standby.check_same_acls();
        for is_blocked in [false, true, false] {
            set_blocked(&mut standby, is_blocked);
            standby.check_same_acls();
        }
        standby.make_writable(TOPICS[0]);
        standby.make_writable(TOPICS[1]);
        set_blocked(&mut standby, true);
        assert_eq!(format_acls(&standby.image.security().acls), grant.to_string());
        standby.image = standby.image.replayed(&[Record::RemoveTopic { id }]);
        standby.follow(MIRROR_NAME);
        let acls = &standby.image.security().acls;
        // The new copy of a1 narrows a grant that would let the user read it.
        let kept =
            if operation == All { Acl { name: "b1".to_owned(), ..grant.clone() } } else { grant.clone() };
        assert_eq!(format_acls(acls), kept.to_string(), "{}", standby.describe());
        let id = standby.image.topic("b1").unwrap().id;
        standby.image = standby.image.replayed(&[Record::RemoveTopic { id }]);
        standby.check_same_acls();
    }
}

#[test]
fn a_declared_standby_adopts_common_acls_but_no_cluster_grant_and_copies_no_fence() {
    let writer = Acl { permission: Allow, ..fence_acl("a1") };
    let operator =
        Acl { permission: Allow, resource_type: Cluster, operation: All, ..fence_acl(CLUSTER_NAME) };
    let mut standby = Migration::new(0);
    standby.declare_standby();
    for acl in [writer, operator.clone()] {
        standby.source.set(&acl, true);
        standby.image = standby.image.replayed(&[Record::Security(SecurityRecord::Acl(acl, true))]);
    }
    standby.check_same_acls();
    standby.source = Acls::default();
    standby.source.set(&fence_acl("a1"), true);
    standby.follow(MIRROR_NAME);
    assert_eq!(format_acls(&standby.image.security().acls), operator.to_string());
}

#[test]
fn a_standby_needs_level_8() {
    let rejection = plan::declare_standby(&MetadataImage::default(), MIRROR_NAME).unwrap_err();
    assert!(rejection.message.contains("cluster features upgrade"));
}

#[test]
fn a_failover_recommends_no_command_that_needs_the_source() {
    let advice = "After a trial, `highwater mirror attach old g --execute` gives it the source's offsets.";
    let advice = MirrorFinding::new(FindingVerdict::Note, advice).after_failover().to_string();
    assert!(advice.starts_with("After a trial, `highwater group reset-offsets "), "{advice}");
}

#[test]
fn a_revoked_user_who_may_run_a_moved_group_keeps_only_that_groups_topics() {
    let grant = |user: &str, resource_type, name| Acl {
        permission: Allow,
        principal: format!("User:{user}"),
        resource_type,
        operation: Read,
        ..fence_acl(name)
    };
    let mut migration = Migration::new(0);
    for resource_type in [Topic, Group] {
        migration.source.set(&grant("ada", resource_type, "*"), true);
        migration.source.set(&grant("bob", resource_type, "*"), true);
    }
    migration.follow(MIRROR_NAME);
    let consumer = CopiedRule::Consumer("readers".to_owned(), migration.image.topic("a1").unwrap().id);
    let record = Record::Mirror(MirrorRecord::Rule(MIRROR_NAME.to_owned(), consumer, true));
    migration.image = migration.image.replayed(&[record]);

    for resource_type in [Topic, Group] {
        migration.source.set(&grant("bob", resource_type, "*"), false);
    }
    let findings = migration.follow(MIRROR_NAME);
    let kept =
        Vec::from_iter(migration.image.security().acls.iter().filter(|acl| acl.principal == "User:bob"));
    assert_eq!(kept, [&grant("bob", Topic, "a1"), &grant("bob", Group, "*")]);
    assert!(findings.iter().any(|finding| finding.verdict == FindingVerdict::Differs), "{findings:?}");
}
