//! Tests `BrokerLifecycle` (registration, heartbeats, shutdown and reports) through scripted exchanges with the
//! controller.

use highwater_core::coordinator::group::can_serve_offsets;
use highwater_core::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch, PartitionIndex};
use highwater_core::ids::{ProducerId, TopicId, TopicPartition};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::metadata::peer::*;
use highwater_core::metadata::{MetadataImage, ProducerIdBlock, SessionLimits};
use highwater_core::registration::handler::BrokerSessionTracker;
use highwater_core::registration::{
    BrokerLifecycle, LifecycleConfig, LifecycleEffect, LifecycleInput, RegistrationState,
};
use highwater_core::time::{Instant, Now, Timestamp};
use proptest::prelude::*;
use std::time::Duration;

const CONTROLLER: BrokerId = BrokerId(1);
const OTHER: BrokerId = BrokerId(2);

/// A `BrokerLifecycle` under test, with a manual clock in milliseconds and the outbox for its effects.
struct LifecycleHarness {
    machine: BrokerLifecycle,
    now_ms: u64,
    out: Outbox<LifecycleEffect>,
}

impl LifecycleHarness {
    fn new() -> Self {
        let mut broker = Self::without_health_reports();
        broker.handle(LifecycleInput::HealthReportsEnabled(true));
        broker
    }

    /// Creates a harness for an unregistered broker in a cluster that has not yet enabled the reporting of
    /// failed logs to the controller.
    fn without_health_reports() -> Self {
        let announced = RegisterBroker {
            directory_id: [2; 16],
            endpoints: Vec::new(),
            rack: None,
            features: Vec::new(),
            clean_shutdown_epoch: None,
        };
        let machine = BrokerLifecycle::new([1; 16], announced, LifecycleConfig::default());
        Self { machine, now_ms: 0, out: Outbox::new() }
    }

    fn now(&self) -> Now {
        Now { mono: Instant::ZERO + Duration::from_millis(self.now_ms), wall: Timestamp(0) }
    }

    fn handle(&mut self, input: LifecycleInput) -> Vec<LifecycleEffect> {
        self.machine.handle(self.now(), input, &mut self.out);
        self.machine.assert_invariants();
        self.out.drain().collect()
    }

    /// Advances the clock by `ms`, fires every timeout that falls due, and returns the resulting effects.
    fn advance_ms(&mut self, ms: u64) -> Vec<LifecycleEffect> {
        let end = self.now_ms + ms;
        let mut effects = Vec::new();
        loop {
            let next = self.machine.next_timeout().map(|deadline| deadline.as_nanos() / 1_000_000);
            self.now_ms = next.filter(|next| *next <= end).map_or(end, |next| next.max(self.now_ms));
            if next.is_none_or(|next| next > end) {
                return effects;
            }
            self.machine.handle_timeout(self.now(), &mut self.out);
            self.machine.assert_invariants();
            effects.extend(self.out.drain());
        }
    }

    fn reply_to(&mut self, request: &BrokerRequest, body: BrokerReplyBody) -> Vec<LifecycleEffect> {
        self.handle(LifecycleInput::Reply(request.reply(body)))
    }

    fn active() -> Self {
        Self::new().activate()
    }

    /// Registers the broker and has the controller unfence it. Afterwards the broker sends only heartbeats.
    fn activate(self) -> Self {
        let mut broker = self;
        let register = sent_requests(&broker.handle(LifecycleInput::ControllerChanged(Some(CONTROLLER))));
        broker.reply_to(&register[0], registered_reply(5));
        broker.handle(LifecycleInput::EpochPersisted(BrokerEpoch(5)));
        let heartbeat = sent_requests(&broker.handle(LifecycleInput::MetadataApplied(Offset(5))));
        broker.reply_to(&heartbeat[0], heartbeat_reply(false, false));
        assert_eq!(broker.machine.state(), RegistrationState::Active);
        broker
    }
}

fn registered_reply(epoch: i64) -> BrokerReplyBody {
    BrokerReplyBody::Registered { broker_epoch: BrokerEpoch(epoch) }
}

fn heartbeat_reply(is_fenced: bool, can_stop: bool) -> BrokerReplyBody {
    BrokerReplyBody::Heartbeat(HeartbeatReply { is_caught_up: true, is_fenced, can_stop })
}

fn sent_requests(effects: &[LifecycleEffect]) -> Vec<BrokerRequest> {
    let request = |effect: &LifecycleEffect| match effect {
        LifecycleEffect::Send { request, .. } => Some(request.clone()),
        _ => None,
    };
    effects.iter().filter_map(request).collect()
}

fn heartbeats(effects: &[LifecycleEffect]) -> Vec<BrokerHeartbeat> {
    let heartbeat = |request: BrokerRequest| match request.body {
        BrokerRequestBody::Heartbeat(heartbeat) => Some(heartbeat),
        _ => None,
    };
    sent_requests(effects).into_iter().filter_map(heartbeat).collect()
}

fn is_register(request: &BrokerRequest) -> bool {
    matches!(request.body, BrokerRequestBody::Register(_))
}

fn isr_proposal(partition: i32, partition_epoch: i32) -> AlterPartition {
    AlterPartition {
        partition: TopicPartition { topic_id: TopicId([7; 16]), partition: PartitionIndex(partition) },
        leader_epoch: LeaderEpoch(1),
        partition_epoch: PartitionEpoch(partition_epoch),
        isr: vec![IsrMember { id: BrokerId(3), epoch: BrokerEpoch(5) }],
    }
}

fn topic_partition(partition: i32) -> TopicPartition {
    TopicPartition { topic_id: TopicId([7; 16]), partition: PartitionIndex(partition) }
}

fn health_input(partition: i32, is_failed: bool) -> LifecycleInput {
    LifecycleInput::Health { partition: topic_partition(partition), is_failed }
}

/// Returns the items of each `ReplicaHealth` request in `effects`, as pairs of a partition index and whether
/// its log has failed.
fn health_reports(effects: &[LifecycleEffect]) -> Vec<Vec<(i32, bool)>> {
    let items = |request: BrokerRequest| match request.body {
        BrokerRequestBody::ReplicaHealth { items, .. } => {
            Some(items.iter().map(|item| (item.partition.partition.0, item.is_failed)).collect())
        }
        _ => None,
    };
    sent_requests(effects).into_iter().filter_map(items).collect()
}

fn health_request(effects: &[LifecycleEffect]) -> BrokerRequest {
    let is_health_request =
        |request: &BrokerRequest| matches!(request.body, BrokerRequestBody::ReplicaHealth { .. });
    sent_requests(effects).into_iter().find(is_health_request).expect("a health report is sent")
}

fn sent_proposals(effects: &[LifecycleEffect]) -> Vec<Vec<AlterPartition>> {
    let items = |request: BrokerRequest| match request.body {
        BrokerRequestBody::AlterPartitions { items, .. } => Some(items),
        _ => None,
    };
    sent_requests(effects).into_iter().filter_map(items).collect()
}

fn accepted(item: &AlterPartition) -> Result<AlteredPartition, AlterPartitionRejection> {
    Ok(AlteredPartition {
        leader: Some(BrokerId(3)),
        leader_epoch: item.leader_epoch,
        partition_epoch: PartitionEpoch(item.partition_epoch.0 + 1),
        isr: vec![BrokerId(3)],
    })
}

#[test]
fn a_broker_registers_catches_up_and_is_unfenced() {
    let mut broker = LifecycleHarness::new();
    assert_eq!(broker.advance_ms(5000), [], "no controller is known");
    let first = sent_requests(&broker.handle(LifecycleInput::ControllerChanged(Some(CONTROLLER))));
    assert!(is_register(&first[0]));
    let retry = sent_requests(&broker.advance_ms(1000));
    assert_eq!(retry.len(), 1, "the lost request is retried");
    let effects = broker.reply_to(&retry[0], registered_reply(50));
    assert!(effects.contains(&LifecycleEffect::Registered(BrokerEpoch(50))));
    assert!(effects.contains(&LifecycleEffect::StateChanged(RegistrationState::Fenced)));
    assert_eq!(heartbeats(&effects)[0].metadata_offset, Offset(0));
    assert_eq!(heartbeats(&broker.handle(LifecycleInput::MetadataApplied(Offset(49)))), []);
    assert_eq!(heartbeats(&broker.handle(LifecycleInput::EpochPersisted(BrokerEpoch(50)))), []);
    let effects = broker.handle(LifecycleInput::MetadataApplied(Offset(50)));
    assert_eq!(heartbeats(&effects)[0].metadata_offset, Offset(50), "at once, not at the next interval");
    let heartbeat = sent_requests(&effects).remove(0);
    assert_eq!(
        broker.reply_to(&heartbeat, heartbeat_reply(false, false)),
        [LifecycleEffect::StateChanged(RegistrationState::Active)]
    );
    assert_eq!(heartbeats(&broker.advance_ms(3000)).len(), 10, "one heartbeat every 300 ms");
}

/// PR-06: the broker must persist its registration before it is unfenced. If it crashed in between, it would be
/// treated as having lost records.
#[test]
fn a_broker_requests_unfencing_only_after_persisting_its_registration() {
    let unfence_flags = |effects: &[LifecycleEffect]| -> Vec<bool> {
        heartbeats(effects).iter().map(|heartbeat| !heartbeat.wants_fence).collect()
    };
    let mut broker = LifecycleHarness::new();
    let register =
        sent_requests(&broker.handle(LifecycleInput::ControllerChanged(Some(CONTROLLER)))).remove(0);
    assert_eq!(unfence_flags(&broker.reply_to(&register, registered_reply(50))), [false]);
    assert_eq!(unfence_flags(&broker.handle(LifecycleInput::MetadataApplied(Offset(50)))), [false]);
    assert_eq!(unfence_flags(&broker.advance_ms(600)), [false, false], "the disk is slow");
    assert!(
        unfence_flags(&broker.handle(LifecycleInput::EpochPersisted(BrokerEpoch(49)))).is_empty(),
        "the persisted epoch belongs to another registration"
    );
    assert_eq!(
        unfence_flags(&broker.handle(LifecycleInput::EpochPersisted(BrokerEpoch(50)))),
        [true],
        "at once"
    );
    assert!(
        unfence_flags(&broker.handle(LifecycleInput::EpochPersisted(BrokerEpoch(50)))).is_empty(),
        "a repeated notification sends no heartbeat"
    );
    assert_eq!(unfence_flags(&broker.advance_ms(300)), [true]);

    let heartbeat = sent_requests(&broker.advance_ms(300)).remove(0);
    broker.reply_to(&heartbeat, BrokerReplyBody::Rejected(BrokerRejection::StaleBrokerEpoch));
    let register = sent_requests(&broker.advance_ms(200))
        .into_iter()
        .find(is_register)
        .expect("the broker registers again");
    assert_eq!(
        unfence_flags(&broker.reply_to(&register, registered_reply(60))),
        [false],
        "each registration must be persisted"
    );
    broker.handle(LifecycleInput::MetadataApplied(Offset(60)));
    assert_eq!(unfence_flags(&broker.handle(LifecycleInput::EpochPersisted(BrokerEpoch(60)))), [true]);
}

#[test]
pub(crate) fn late_replies_to_an_older_incarnation_are_dropped() {
    let mut broker = LifecycleHarness::new();
    let register =
        sent_requests(&broker.handle(LifecycleInput::ControllerChanged(Some(CONTROLLER)))).remove(0);
    let for_older_incarnation = BrokerReply { incarnation: [9; 16], ..register.reply(registered_reply(4)) };
    assert_eq!(broker.handle(LifecycleInput::Reply(for_older_incarnation)), []);
    assert_eq!(broker.machine.epoch(), None);
    let for_unknown_request = BrokerReply { correlation: 77, ..register.reply(registered_reply(4)) };
    assert_eq!(broker.handle(LifecycleInput::Reply(for_unknown_request)), []);
    broker.reply_to(&register, registered_reply(5));
    assert_eq!(broker.machine.epoch(), Some(BrokerEpoch(5)));
    assert_eq!(broker.reply_to(&register, registered_reply(4)), [], "the request already has a reply");
    assert_eq!(broker.machine.epoch(), Some(BrokerEpoch(5)));
}

#[test]
pub(crate) fn a_new_controller_gets_a_heartbeat_immediately_and_the_old_one_is_ignored() {
    let mut broker = LifecycleHarness::active();
    let old = sent_requests(&broker.advance_ms(300)).remove(0);
    let effects = broker.handle(LifecycleInput::ControllerChanged(Some(OTHER)));
    assert!(matches!(effects[0], LifecycleEffect::Send { to: OTHER, .. }), "{effects:?}");
    assert_eq!(
        broker.reply_to(&old, heartbeat_reply(true, false)),
        [],
        "the old controller cannot fence the broker"
    );
    assert_eq!(broker.handle(LifecycleInput::ControllerChanged(None)), []);
    assert_eq!(broker.advance_ms(10_000), [], "no controller is known");
    assert_eq!(heartbeats(&broker.handle(LifecycleInput::ControllerChanged(Some(CONTROLLER)))).len(), 1);
}

/// Checks that replies to heartbeats sent before a pause do not renew the broker's lease, under which a leader
/// may respond without consulting its followers. Another broker may have become leader during the pause, so the
/// responses could contain outdated log end offsets (OF-07) or committed offsets (O20).
#[test]
fn a_paused_broker_has_no_lease_until_a_new_heartbeat_succeeds() {
    let mut broker = LifecycleHarness::active();
    let has_lease = |broker: &LifecycleHarness| broker.machine.has_lease(broker.now().mono);
    assert!(has_lease(&broker));
    let heartbeat = sent_requests(&broker.advance_ms(300)).remove(0);
    broker.now_ms += 4000; // The process is paused.
    assert!(!has_lease(&broker));
    assert_eq!(
        broker.reply_to(&heartbeat, heartbeat_reply(false, false)),
        [],
        "the reply is for a heartbeat from before the pause"
    );
    assert!(!has_lease(&broker));
    let heartbeat = sent_requests(&broker.advance_ms(0)).remove(0);
    broker.reply_to(&heartbeat, BrokerReplyBody::NotController);
    assert!(!has_lease(&broker), "a former controller cannot grant a lease");
    let heartbeat = sent_requests(&broker.advance_ms(300)).pop().expect("the broker retries the heartbeat");
    broker.reply_to(&heartbeat, heartbeat_reply(false, false));
    assert!(has_lease(&broker));
    let heartbeat = sent_requests(&broker.advance_ms(300)).pop().expect("the next heartbeat");
    broker.reply_to(&heartbeat, heartbeat_reply(true, false));
    assert!(!has_lease(&broker), "the broker is fenced, so another broker leads");
}

/// Checks that a broker serves no committed offsets after a pause during which its lease expired. The lease is
/// the period after a successful heartbeat in which the controller keeps the broker's session alive. Another
/// broker may now coordinate its groups and may have accepted newer commits, and all clients must see the same
/// committed offset (O20). `a_broker_that_is_shutting_down_has_no_lease` covers a shutdown (O3, O20).
#[test]
pub(crate) fn a_paused_broker_returns_no_committed_offsets() {
    let mut broker = LifecycleHarness::active();
    assert!(can_serve_offsets(broker.machine.has_lease(broker.now().mono)));
    broker.now_ms += 60_000;
    assert!(!can_serve_offsets(broker.machine.has_lease(broker.now().mono)));
}

/// Checks that a broker gives up its lease, under which a leader may respond without consulting its followers,
/// as soon as it requests a shutdown. The controller then moves its leaderships, and a new leader may start
/// before the broker learns of the change. Stale responses could cause duplicate batches (O3) or return
/// outdated committed offsets (O20).
#[test]
fn a_broker_that_is_shutting_down_has_no_lease() {
    let mut broker = LifecycleHarness::active();
    let has_lease = |broker: &LifecycleHarness| broker.machine.has_lease(broker.now().mono);
    assert!(has_lease(&broker));
    let heartbeat = sent_requests(&broker.handle(LifecycleInput::Shutdown)).remove(0);
    assert!(!has_lease(&broker), "the controller may receive the shutdown request at any moment");
    broker.reply_to(&heartbeat, heartbeat_reply(false, false));
    assert!(!has_lease(&broker), "the broker is not fenced, but is losing its leaderships");
}

#[test]
fn a_broker_registers_again_after_a_stale_epoch_but_not_after_removal() {
    let mut broker = LifecycleHarness::active();
    let heartbeat = sent_requests(&broker.advance_ms(300)).remove(0);
    let effects = broker.reply_to(&heartbeat, BrokerReplyBody::Rejected(BrokerRejection::StaleBrokerEpoch));
    assert_eq!(effects, [LifecycleEffect::StateChanged(RegistrationState::Starting)]);
    let register = sent_requests(&broker.advance_ms(200)).remove(0);
    assert!(is_register(&register));
    let effects =
        broker.reply_to(&register, BrokerReplyBody::Rejected(BrokerRejection::DuplicateRegistration));
    assert_eq!(
        effects,
        [LifecycleEffect::StateChanged(RegistrationState::Rejected(BrokerRejection::DuplicateRegistration))]
    );
    assert!(
        is_register(&sent_requests(&broker.advance_ms(400))[0]),
        "the session of the duplicate may expire"
    );

    let mut broker = LifecycleHarness::active();
    let heartbeat = sent_requests(&broker.advance_ms(300)).remove(0);
    let effects = broker.reply_to(&heartbeat, BrokerReplyBody::Rejected(BrokerRejection::NotRegistered));
    assert_eq!(effects, [LifecycleEffect::StateChanged(RegistrationState::Unregistered)]);
    assert_eq!(broker.advance_ms(60_000), []);
}

#[test]
fn a_broker_stops_when_the_controller_permits_it() {
    let mut broker = LifecycleHarness::active();
    let effects = broker.handle(LifecycleInput::Shutdown);
    assert!(heartbeats(&effects)[0].wants_shutdown);
    let heartbeat = sent_requests(&effects).remove(0);
    assert_eq!(broker.reply_to(&heartbeat, heartbeat_reply(false, false)), []);
    let effects = broker.advance_ms(150);
    assert!(heartbeats(&effects)[0].wants_shutdown, "the shutdown request is repeated soon");
    let heartbeat = sent_requests(&effects).remove(0);
    let effects = broker.reply_to(&heartbeat, heartbeat_reply(false, true));
    assert_eq!(
        effects,
        [LifecycleEffect::StateChanged(RegistrationState::Stopped), LifecycleEffect::MayStop]
    );
    assert_eq!(broker.advance_ms(60_000), [], "a stopped broker sends nothing");

    let mut unregistered = LifecycleHarness::new();
    unregistered.handle(LifecycleInput::ControllerChanged(Some(CONTROLLER)));
    assert!(
        unregistered.handle(LifecycleInput::Shutdown).contains(&LifecycleEffect::MayStop),
        "an unregistered broker leads no partitions"
    );
}

#[test]
fn isr_changes_are_batched_with_one_request_in_flight() {
    let mut broker = LifecycleHarness::active();
    let first = broker.handle(LifecycleInput::ProposeIsr(isr_proposal(0, 1)));
    assert_eq!(sent_proposals(&first), [vec![isr_proposal(0, 1)]]);
    for partition in 1..4 {
        assert_eq!(
            sent_proposals(&broker.handle(LifecycleInput::ProposeIsr(isr_proposal(partition, 1)))),
            Vec::<Vec<_>>::new()
        );
    }
    broker.handle(LifecycleInput::ProposeIsr(isr_proposal(2, 2)));
    let results = BrokerReplyBody::PartitionsAltered(vec![accepted(&isr_proposal(0, 1))]);
    let effects = broker.reply_to(&sent_requests(&first)[0], results);
    assert_eq!(
        effects[0],
        LifecycleEffect::IsrReply { proposal: isr_proposal(0, 1), result: accepted(&isr_proposal(0, 1)) }
    );
    assert_eq!(
        sent_proposals(&effects),
        [vec![isr_proposal(1, 1), isr_proposal(2, 2), isr_proposal(3, 1)]],
        "the newest proposal for each partition"
    );
    let retried = sent_proposals(&broker.advance_ms(1000));
    assert_eq!(
        retried,
        [vec![isr_proposal(1, 1), isr_proposal(2, 2), isr_proposal(3, 1)]],
        "no reply arrived"
    );
    let after_failover = broker.handle(LifecycleInput::ControllerChanged(Some(OTHER)));
    assert_eq!(sent_proposals(&after_failover).len(), 1, "the proposals are resent to the new controller");
    let request = sent_requests(&after_failover)
        .into_iter()
        .find(|r| matches!(r.body, BrokerRequestBody::AlterPartitions { .. }));
    let request = request.expect("the request was sent");
    assert_eq!(
        sent_proposals(&broker.reply_to(&request, BrokerReplyBody::NotController)),
        Vec::<Vec<_>>::new()
    );
    assert_eq!(sent_proposals(&broker.advance_ms(100)).len(), 1);
}

#[test]
fn producer_ids_are_requested_until_they_arrive() {
    let mut broker = LifecycleHarness::active();
    let id_request = |effects: &[LifecycleEffect]| {
        sent_requests(effects)
            .into_iter()
            .find(|request| matches!(request.body, BrokerRequestBody::AllocateProducerIds { .. }))
    };
    let first = id_request(&broker.handle(LifecycleInput::RequestProducerIds))
        .expect("the broker requests producer ids");
    assert_eq!(id_request(&broker.handle(LifecycleInput::RequestProducerIds)), None, "one request at a time");
    let retry = id_request(&broker.advance_ms(1000)).expect("the lost request is retried");
    let ids = BrokerReplyBody::ProducerIds { first: ProducerId(1000), len: 1000 };
    assert_eq!(broker.reply_to(&first, ids.clone()), [], "the first request was abandoned");
    let block = ProducerIdBlock { first: ProducerId(1000), len: 1000 };
    assert_eq!(broker.reply_to(&retry, ids), [LifecycleEffect::ProducerIds(Some(block))]);
    assert_eq!(id_request(&broker.advance_ms(5000)), None);
}

#[derive(Clone, Debug)]
enum LifecycleTestStep {
    Elapse(u64),
    Controller(Option<i32>),
    Alter(i32, i32),
    RequestProducerIds,
    Health(i32, bool),
    Applied(i64),
    EpochPersisted(i64),
    Shutdown,
    /// Delivers the controller's reply to a recent request of the broker. The first field counts backwards from
    /// the newest request, and the second selects the kind of reply.
    Reply(usize, u8),
}

fn step() -> impl Strategy<Value = LifecycleTestStep> {
    prop_oneof![
        4 => (1u64..1500).prop_map(LifecycleTestStep::Elapse),
        1 => prop_oneof![Just(None), (1i32..4).prop_map(Some)].prop_map(LifecycleTestStep::Controller),
        2 => (0i32..5, 0i32..9).prop_map(|(p, e)| LifecycleTestStep::Alter(p, e)),
        1 => Just(LifecycleTestStep::RequestProducerIds),
        2 => (0i32..3, any::<bool>()).prop_map(|(p, is_failed)| LifecycleTestStep::Health(p, is_failed)),
        1 => (0i64..60).prop_map(LifecycleTestStep::Applied),
        1 => (0i64..9).prop_map(LifecycleTestStep::EpochPersisted),
        8 => (0usize..6, 0u8..8).prop_map(|(n, kind)| LifecycleTestStep::Reply(n, kind)),
        1 => Just(LifecycleTestStep::Shutdown),
    ]
}

#[cfg(not(sim))]
proptest! {
    /// Even if replies are lost, late or duplicated, the broker takes an epoch only from the reply to its
    /// pending registration, and each ISR result matches the proposal that was sent. `assert_invariants` also
    /// checks that a running broker with a known controller always has a heartbeat or registration scheduled.
    #[test]
    fn each_reply_is_applied_at_most_once(steps in prop::collection::vec(step(), 1..80)) {
        let mut broker = LifecycleHarness::new();
        let mut requests: Vec<BrokerRequest> = Vec::new();
        let mut epoch = 0;
        for step in steps {
            let effects = match step {
                LifecycleTestStep::Elapse(ms) => broker.advance_ms(ms),
                LifecycleTestStep::Controller(id) => broker.handle(LifecycleInput::ControllerChanged(id.map(BrokerId))),
                LifecycleTestStep::Alter(p, e) => broker.handle(LifecycleInput::ProposeIsr(isr_proposal(p, e))),
                LifecycleTestStep::Health(p, is_failed) => broker.handle(health_input(p, is_failed)),
                LifecycleTestStep::RequestProducerIds => broker.handle(LifecycleInput::RequestProducerIds),
                LifecycleTestStep::Applied(offset) => broker.handle(LifecycleInput::MetadataApplied(Offset(offset))),
                LifecycleTestStep::EpochPersisted(epoch) => broker.handle(LifecycleInput::EpochPersisted(BrokerEpoch(epoch))),
                LifecycleTestStep::Shutdown => broker.handle(LifecycleInput::Shutdown),
                LifecycleTestStep::Reply(back, kind) => {
                    let Some(request) = requests.iter().rev().nth(back).cloned() else { continue };
                    let body = match (kind, &request.body) {
                        (0, _) => BrokerReplyBody::NotController,
                        (1, _) => BrokerReplyBody::Rejected(BrokerRejection::StaleBrokerEpoch),
                        (_, BrokerRequestBody::Register(_)) => {
                            epoch += 1;
                            registered_reply(epoch)
                        }
                        (2, _) => heartbeat_reply(true, false),
                        (_, BrokerRequestBody::Heartbeat(heartbeat)) => heartbeat_reply(kind == 3, heartbeat.wants_shutdown),
                        (_, BrokerRequestBody::AlterPartitions { items, .. }) => {
                            BrokerReplyBody::PartitionsAltered(items.iter().map(accepted).collect())
                        }
                        (_, BrokerRequestBody::ReplicaHealth { .. } | BrokerRequestBody::DiskHealth(_) | BrokerRequestBody::Storage(_)) => BrokerReplyBody::HealthRecorded,
                        (_, BrokerRequestBody::AllocateProducerIds { .. }) => {
                            BrokerReplyBody::ProducerIds { first: ProducerId(1), len: 1 }
                        }
                        (_, BrokerRequestBody::LogEnds { .. } | BrokerRequestBody::RetentionFloors(_) | BrokerRequestBody::DirectoryGeneration(_)) => BrokerReplyBody::HealthRecorded,
                        (_, BrokerRequestBody::ProposePointers { .. }) => BrokerReplyBody::PointersDecided,
                    };
                    let before = broker.machine.epoch();
                    let effects = broker.reply_to(&request, body);
                    for effect in &effects {
                        match effect {
                            LifecycleEffect::Registered(new_epoch) => {
                                prop_assert!(is_register(&request) && before.is_none());
                                prop_assert_eq!(*new_epoch, BrokerEpoch(epoch));
                            }
                            LifecycleEffect::IsrReply { proposal, result } => {
                                prop_assert_eq!(result, &accepted(proposal));
                                let BrokerRequestBody::AlterPartitions { items, .. } = &request.body else {
                                    return Err(TestCaseError::fail("the reply is for another type of request"));
                                };
                                prop_assert!(items.contains(proposal));
                            }
                            _ => {}
                        }
                    }
                    effects
                }
            };
            requests.extend(sent_requests(&effects));
        }
    }
}

#[test]
fn a_failed_log_is_reported_until_the_controller_confirms_it() {
    let mut broker = LifecycleHarness::active();
    let first = broker.handle(health_input(0, true));
    assert_eq!(health_reports(&first), [[(0, true)]], "at once");
    assert!(
        health_reports(&broker.handle(health_input(0, true))).is_empty(),
        "the same failure is reported once"
    );
    assert!(health_reports(&broker.handle(health_input(1, true))).is_empty(), "one request at a time");
    let retry = broker.advance_ms(1100);
    assert_eq!(health_reports(&retry), [[(0, true), (1, true)]], "no reply arrived");
    // The reply to the first request arrives late.
    assert!(
        health_reports(&broker.reply_to(&health_request(&first), BrokerReplyBody::HealthRecorded)).is_empty()
    );
    let after_failover = broker.handle(LifecycleInput::ControllerChanged(Some(OTHER)));
    assert_eq!(
        health_reports(&after_failover),
        [[(0, true), (1, true)]],
        "the report is resent to the new controller"
    );
    broker.reply_to(&health_request(&after_failover), BrokerReplyBody::NotController);
    let after_backoff = broker.advance_ms(200);
    assert_eq!(health_reports(&after_backoff), [[(0, true), (1, true)]]);
    broker.reply_to(&health_request(&after_backoff), BrokerReplyBody::HealthRecorded);
    assert!(health_reports(&broker.advance_ms(5000)).is_empty());
    assert!(
        health_reports(&broker.handle(LifecycleInput::ControllerChanged(Some(CONTROLLER)))).is_empty(),
        "a confirmed report is committed, so it is not resent"
    );
}

#[test]
fn a_health_change_during_an_in_flight_report_is_reported_afterwards() {
    let mut broker = LifecycleHarness::active();
    let failed = broker.handle(health_input(0, true));
    assert!(health_reports(&broker.handle(health_input(0, false))).is_empty());
    let repaired = broker.reply_to(&health_request(&failed), BrokerReplyBody::HealthRecorded);
    assert_eq!(health_reports(&repaired), [[(0, false)]]);
    broker.reply_to(&health_request(&repaired), BrokerReplyBody::HealthRecorded);
    assert!(health_reports(&broker.advance_ms(5000)).is_empty());
    assert_eq!(
        health_reports(&broker.handle(health_input(0, true))),
        [[(0, true)]],
        "the log may fail again"
    );
    broker.handle(LifecycleInput::ReplicaRemoved(topic_partition(0)));
    assert!(health_reports(&broker.advance_ms(5000)).is_empty(), "a removed log is no longer reported");
}

#[test]
fn after_a_new_registration_failed_logs_are_reported_before_the_first_heartbeat() {
    let mut broker = LifecycleHarness::active();
    for (log, is_failed) in [(0, true), (1, true), (1, false)] {
        let effects = broker.handle(health_input(log, is_failed));
        broker.reply_to(&health_request(&effects), BrokerReplyBody::HealthRecorded);
    }
    let heartbeat = sent_requests(&broker.advance_ms(300));
    let stale = BrokerReplyBody::Rejected(BrokerRejection::StaleBrokerEpoch);
    broker.reply_to(heartbeat.last().expect("the broker sends heartbeats"), stale);
    broker.handle(LifecycleInput::MetadataApplied(Offset(20)));
    let register = sent_requests(&broker.advance_ms(200))
        .into_iter()
        .find(is_register)
        .expect("the broker registers again");
    let effects = broker.reply_to(&register, registered_reply(9));
    assert_eq!(health_reports(&effects), [[(0, true)]], "log 1 is healthy again, so it is not reported");
    let is_health = |request: &BrokerRequest| matches!(request.body, BrokerRequestBody::ReplicaHealth { .. });
    assert!(is_health(&sent_requests(&effects)[0]), "before the heartbeat: {effects:?}");
    assert_eq!(heartbeats(&effects).len(), 1);
}

#[test]
fn failed_logs_are_not_reported_until_the_cluster_supports_health_reports() {
    let mut broker = LifecycleHarness::without_health_reports().activate();
    assert!(health_reports(&broker.handle(health_input(0, true))).is_empty());
    assert!(health_reports(&broker.advance_ms(5000)).is_empty());
    assert!(health_reports(&broker.handle(LifecycleInput::ControllerChanged(Some(OTHER)))).is_empty());
    assert_eq!(
        health_reports(&broker.handle(LifecycleInput::HealthReportsEnabled(true))),
        [[(0, true)]],
        "the earlier failure is now reported"
    );
    assert!(
        health_reports(&broker.handle(LifecycleInput::HealthReportsEnabled(true))).is_empty(),
        "the failure is reported once"
    );
}

#[test]
fn a_log_that_failed_before_registration_is_reported_after_it() {
    let mut broker = LifecycleHarness::new();
    let register = sent_requests(&broker.handle(LifecycleInput::ControllerChanged(Some(CONTROLLER))));
    assert!(health_reports(&broker.handle(health_input(0, true))).is_empty());
    assert_eq!(health_reports(&broker.reply_to(&register[0], registered_reply(5))), [[(0, true)]]);
}

#[test]
fn a_former_controller_rebalances_no_leaders() {
    let interval = Duration::from_secs(300);
    for has_resigned in [false, true] {
        let mut sessions = BrokerSessionTracker::default();
        sessions.activate(
            Instant::ZERO,
            SessionLimits::default(),
            (&MetadataImage::default(), None),
            Some(interval),
        );
        if has_resigned {
            sessions.deactivate();
        }
        assert_eq!(sessions.take_due_task(Instant::ZERO + interval, Some(interval)).is_none(), has_resigned);
    }
}
