//! Plans the registration and removal of brokers, and the allocation of producer id blocks.
//!
//! A registration belongs to one incarnation of a broker. The same incarnation retains its epoch when it
//! registers again. A new incarnation gets a new epoch, and is fenced until it has caught up
//! ([`super::liveness`]). The partitions that it may still lead depend on how the previous incarnation ended:
//! see [`BrokerDataLoss`].

use super::absent_copies::plan_directory_change;
use super::changes::{BrokerAvailability, DRAINED_SETTING};
use super::election::BrokerDataLoss;
use super::log_ends::{end_rollback, mark_unverified, protect_outdated_logs};
use super::{Controller, Plan, PlanContext};
use crate::ids::{BrokerEpoch, BrokerId, ProducerId};
use crate::metadata::UNCLEAN_START;
use crate::metadata::image::MetadataImage;
use crate::metadata::peer::{BrokerRejection, RegisterBroker};
use crate::metadata::records::{
    BrokerRegistration, BrokerState, ConfigResource, PartitionState, Record, topic_partition,
};
use crate::registration::persisted_epoch_of;
use crate::sorted::SortedSet;
use crate::{guard, planted};

/// The number of producer ids that the controller allocates to a broker at a time, as in Kafka (KIP-730).
const PRODUCER_ID_BLOCK_SIZE: i64 = 1000;

/// The maximum number of endpoints in a broker's registration.
const ENDPOINTS_MAX: usize = 100;

/// The placeholder id of a data directory that predates directory ids.
const NO_DIRECTORY: [u8; 16] = [0; 16];

/// A broker's registration request, together with the identity of the process that sent it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerRegistrationAttempt {
    /// The id of the registering broker.
    pub id: BrokerId,
    /// The incarnation id, which each broker process generates when it starts.
    pub incarnation: [u8; 16],
    /// The request as the broker sent it, with its endpoints, rack, directory id and features.
    pub request: RegisterBroker,
}

/// A range of consecutive producer ids that is allocated exclusively to one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdBlock {
    /// The first producer id of the block.
    pub first: ProducerId,
    /// The number of producer ids in the block.
    pub len: i64,
}

impl BrokerRegistrationAttempt {
    fn record(&self, epoch: BrokerEpoch, state: BrokerState) -> Record {
        Record::RegisterBroker { id: self.id, registration: self.registration(epoch, state) }
    }

    fn registration(&self, epoch: BrokerEpoch, state: BrokerState) -> BrokerRegistration {
        let request = &self.request;
        BrokerRegistration {
            incarnation: self.incarnation,
            epoch,
            endpoints: request.endpoints.clone(),
            rack: request.rack.clone(),
            state,
            directory_id: request.directory_id,
            features: request.features.clone(),
        }
    }

    fn is_valid(&self) -> bool {
        let endpoints = &self.request.endpoints;
        let mut names = SortedSet::new();
        self.id.0 >= 0
            && endpoints.len() <= ENDPOINTS_MAX
            && endpoints.iter().all(|endpoint| {
                !endpoint.listener.is_empty() && names.insert(endpoint.listener.to_ascii_uppercase())
            })
    }

    /// Returns the extent to which the registering broker may have lost records since its previous incarnation.
    /// Returns `None` if the broker is new, or if it uses the same data directory and its
    /// `clean_shutdown_epoch` shows that no writes were lost.
    ///
    /// Registrations that were never unfenced are skipped: the broker may not have received their replies, and
    /// the cluster relied only on the data that the broker held before them.
    fn data_loss(&self, latest: &MetadataImage) -> Option<BrokerDataLoss> {
        let (before, last_active_epoch) = (latest.broker(self.id)?, latest.last_active_epoch(self.id)?);
        let is_other_directory =
            before.directory_id != NO_DIRECTORY && before.directory_id != self.request.directory_id;
        let is_complete = |since: BrokerEpoch| (last_active_epoch..=before.epoch).contains(&since);
        let was_clean = self.request.clean_shutdown_epoch.is_some_and(is_complete) && !is_other_directory;
        if guard!(UncleanRestartLeaves, was_clean) {
            return None;
        }
        Some(BrokerDataLoss { broker: self.id, is_total: is_other_directory })
    }
}

impl Controller {
    /// Plans the first records of a new cluster: its id and its initial feature levels.
    ///
    /// Plans nothing if the cluster already has an id. From then on only the operator changes feature levels,
    /// so a controller of a newer release that is elected during a rolling upgrade leaves them unchanged.
    pub fn plan_cluster(&self, id: &str, features: &[(&str, i16)]) -> Plan<()> {
        if self.latest.cluster_id().is_some() {
            return Plan { records: Vec::new(), response: () };
        }
        let level = |(name, level): &(&str, i16)| Record::Feature { name: (*name).to_owned(), level: *level };
        let first = std::iter::once(Record::Cluster { id: id.to_owned() });
        Plan { records: first.chain(features.iter().map(level)).collect(), response: () }
    }

    /// Plans a broker's registration, and replies with its broker epoch. A new incarnation gets a new epoch,
    /// starts fenced, and leaves every ISR; an incarnation that is already registered retains its epoch.
    /// `is_alive` is whether the process currently registered under this id has an unexpired session.
    pub fn plan_register_broker(
        &self,
        context: PlanContext<'_>,
        registration: &BrokerRegistrationAttempt,
        is_alive: bool,
    ) -> Plan<Result<BrokerEpoch, BrokerRejection>> {
        let id = registration.id;
        let reject = |reason| Plan { records: Vec::new(), response: Err(reason) };
        if !registration.is_valid() {
            return reject(BrokerRejection::InvalidRegistration);
        }
        if !self.supports_finalized_features(registration) {
            return reject(BrokerRejection::UnsupportedVersion);
        }
        let Some(before) = self.latest.broker(id) else {
            let epoch = self.next_broker_epoch();
            return Plan {
                records: vec![registration.record(epoch, BrokerState::Fenced)],
                response: Ok(epoch),
            };
        };
        if guard!(RegistrationIncarnation, before.incarnation == registration.incarnation) {
            let record = registration.record(before.epoch, before.state);
            let is_same =
                matches!(&record, Record::RegisterBroker { registration, .. } if *registration == **before);
            let records = if is_same { Vec::new() } else { vec![record] };
            return Plan { records, response: Ok(before.epoch) };
        }
        // The transport admits a new process only after the previous one has disconnected (`IdChallenges`). With
        // the same directory, it is therefore a restart, however recent the last heartbeat is.
        let is_same_directory = before.directory_id == registration.request.directory_id;
        let is_id_in_use = is_alive && before.is_active() && !is_same_directory;
        if !guard!(RegistrationNotDuplicate, !is_id_in_use) {
            return reject(BrokerRejection::DuplicateRegistration);
        }
        let is_delayed_request =
            is_alive && is_same_directory && self.is_delayed_request(registration, before);
        if !guard!(RegistrationNotLate, !is_delayed_request) {
            return reject(BrokerRejection::DuplicateRegistration);
        }
        let epoch = self.next_broker_epoch();
        let mut records = vec![registration.record(epoch, BrokerState::Fenced)];
        let data_loss = registration.data_loss(&self.latest);
        records.extend(self.change_partitions(
            context,
            &BrokerAvailability::without(&self.latest, &[id]),
            |state| is_leader_or_eligible(state, id),
            |change| {
                let change = change.without_inactive();
                match data_loss {
                    Some(data_loss) => change.with_data_loss(data_loss),
                    None => change,
                }
            },
        ));
        if self.latest.supports_redundancy() {
            self.add_election_evidence(registration, data_loss, &mut records);
        }
        Plan { records, response: Ok(epoch) }
    }

    /// Extends the `records` of a new incarnation's registration by what it shows about the broker's logs.
    fn add_election_evidence(
        &self,
        registration: &BrokerRegistrationAttempt,
        data_loss: Option<BrokerDataLoss>,
        records: &mut Vec<Record>,
    ) {
        let BrokerRegistrationAttempt { id, request, .. } = registration;
        if data_loss.is_some_and(|data_loss| data_loss.is_total) {
            records.extend(plan_directory_change(
                &self.latest,
                &self.latest.replayed(records.iter()),
                *id,
                request,
            ));
        }
        let is_unclean_start = request.features.iter().any(|range| range.name == UNCLEAN_START);
        let new = registration.registration(self.next_broker_epoch(), BrokerState::Fenced);
        if is_unclean_start || data_loss.is_some() {
            let is_outdated = self.latest.is_rollback(*id, &new);
            let replaced = self.latest.current_copy(*id);
            records.extend(mark_unverified(
                &self.latest.replayed(records.iter()),
                *id,
                is_outdated,
                replaced.as_ref(),
            ));
            if is_outdated {
                records.extend(protect_outdated_logs(&self.latest.replayed(records.iter()), *id));
            }
        }
        records.extend(end_rollback(&self.latest.replayed(records.iter()), *id, &new));
    }

    /// Whether `registration` may be a delayed request from an earlier process of the broker. Accepting such a
    /// request would treat the running process as dead and as having lost data. Returns `true` if the current
    /// registration `before` is active, and the sender started with an older broker epoch in its data
    /// directory, or with none.
    ///
    /// A data directory that is out of date looks the same: the broker may have failed to persist its
    /// registration, its machine may have crashed twice, or an operator may have restored a copy. The caller
    /// therefore rejects the request only while the registered process still has a session.
    fn is_delayed_request(
        &self,
        registration: &BrokerRegistrationAttempt,
        before: &BrokerRegistration,
    ) -> bool {
        let remembered_epoch = persisted_epoch_of(&registration.incarnation);
        let is_older = remembered_epoch.is_some_and(|remembered_epoch| {
            Some(remembered_epoch) < self.latest.last_active_epoch(registration.id)
        });
        before.is_active() && is_older
    }

    /// Plans the registration of the broker of a single-node cluster, and replies with its broker epoch. The
    /// broker becomes active immediately, because it is its own controller and has no metadata to catch up
    /// with.
    pub fn plan_register_only_broker(&self, registration: &BrokerRegistrationAttempt) -> Plan<BrokerEpoch> {
        let id = registration.id;
        let epoch = self.next_broker_epoch();
        let mut records = vec![
            registration.record(epoch, BrokerState::Fenced),
            Record::BrokerChange { id, epoch, state: BrokerState::Active },
        ];
        let is_unclean_restart = self.latest.broker(id).is_some_and(|before| {
            before.incarnation != registration.incarnation && registration.data_loss(&self.latest).is_some()
        });
        records.extend(self.elect_only_broker(id, is_unclean_restart));
        Plan { records, response: epoch }
    }

    /// Plans the removal of a broker's registration (KIP-631). The broker leaves every ISR and ELR, and loses
    /// its `highwater.broker.drained` setting. Its replicas stay assigned to its id.
    pub fn plan_unregister_broker(
        &self,
        context: PlanContext<'_>,
        id: BrokerId,
    ) -> Plan<Result<(), BrokerRejection>> {
        let Some(registration) = self.latest.broker(id) else {
            return Plan { records: Vec::new(), response: Err(BrokerRejection::NotRegistered) };
        };
        let data_loss = BrokerDataLoss { broker: id, is_total: true };
        let mut records = self.change_partitions(
            context,
            &BrokerAvailability::without(&self.latest, &[id]),
            |state| is_leader_or_eligible(state, id),
            |change| change.without_inactive().with_data_loss(data_loss),
        );
        let resource = ConfigResource::Broker(id);
        if self.latest.config(&resource).contains_key(DRAINED_SETTING) {
            records.push(Record::Config { resource, name: DRAINED_SETTING.to_owned(), value: None });
        }
        records.extend(self.latest.update_membership(|membership| membership.forget(id)));
        records.push(Record::UnregisterBroker { id, epoch: registration.epoch });
        Plan { records, response: Ok(()) }
    }

    /// Plans the allocation of a block of producer ids to a broker.
    pub fn plan_allocate_producer_ids(
        &self,
        id: BrokerId,
        epoch: BrokerEpoch,
    ) -> Plan<Result<ProducerIdBlock, BrokerRejection>> {
        let first = self.latest.next_producer_id().max(self.latest.producer_id_floor());
        match self.check_epoch(id, epoch) {
            Ok(()) if first.0 <= i64::MAX - PRODUCER_ID_BLOCK_SIZE => {
                let records =
                    vec![Record::ProducerIds { next: ProducerId(first.0 + PRODUCER_ID_BLOCK_SIZE) }];
                let len = PRODUCER_ID_BLOCK_SIZE + planted!(ProducerIdBlocksApart, 1, 0);
                Plan { records, response: Ok(ProducerIdBlock { first, len }) }
            }
            Ok(()) => Plan { records: Vec::new(), response: Err(BrokerRejection::NoProducerIds) },
            Err(reason) => Plan { records: Vec::new(), response: Err(reason) },
        }
    }

    /// Checks that broker `id` is registered with `epoch`, so that requests from its earlier incarnations are
    /// rejected (KIP-380).
    pub(super) fn check_epoch(&self, id: BrokerId, epoch: BrokerEpoch) -> Result<(), BrokerRejection> {
        let Some(registration) = self.latest.broker(id) else {
            return Err(BrokerRejection::NotRegistered);
        };
        if guard!(ControllerBrokerEpoch, registration.epoch == epoch) {
            Ok(())
        } else {
            Err(BrokerRejection::StaleBrokerEpoch)
        }
    }

    /// Returns the epoch for a new registration: the log's end offset after the registration record. No earlier
    /// registration can have this epoch, and a node that has applied the log up to it has applied the
    /// registration.
    fn next_broker_epoch(&self) -> BrokerEpoch {
        BrokerEpoch(self.latest.offset().0 + 1)
    }

    fn supports_finalized_features(&self, registration: &BrokerRegistrationAttempt) -> bool {
        let supports = |name: &str, level: i16| {
            let mut ranges = registration.request.features.iter();
            ranges.any(|range| range.name == name && (range.min..=range.max).contains(&level))
        };
        self.latest.features().all(|(name, level)| supports(name, level))
    }

    /// Returns the records that elect the cluster's only broker as leader of the leaderless partitions for
    /// which it is eligible.
    ///
    /// After an unclean restart the broker may have lost unflushed records, so it is also re-elected for the
    /// partitions that it leads. The new leader epoch lets clients detect the truncation (KIP-320).
    fn elect_only_broker(&self, id: BrokerId, is_unclean_restart: bool) -> impl Iterator<Item = Record> {
        let should_elect = move |state: &PartitionState| match state.leader {
            Some(leader) => leader == id && is_unclean_restart,
            None => state.isr.contains(&id) || state.elr.contains(&id),
        };
        let elected = move |state: &PartitionState| {
            let mut after = state.elect(id);
            if !after.isr.contains(&id) {
                after.isr.push(id);
                after.elr.clear();
            }
            after.last_leader = None;
            after
        };
        self.latest.topics().flat_map(move |topic| {
            topic.partitions.iter().filter(move |(_, state)| should_elect(state)).map(
                move |(index, state)| Record::PartitionChange {
                    partition: topic_partition(topic.id, index.0),
                    state: elected(state),
                },
            )
        })
    }
}

/// Whether broker `id` is the partition's leader, or a member of its ISR or ELR.
pub(super) fn is_leader_or_eligible(state: &PartitionState, id: BrokerId) -> bool {
    state.leader == Some(id) || state.isr.contains(&id) || state.elr.contains(&id)
}
