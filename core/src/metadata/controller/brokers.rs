//! Plans the registration and removal of brokers, and the allocation of producer id blocks.
//!
//! A registration belongs to one incarnation of a broker. The same incarnation retains its epoch when it
//! registers again. A new incarnation gets a new epoch, and is fenced until it has caught up
//! ([`super::liveness`]). The partitions that it may still lead depend on how the previous incarnation ended:
//! see [`BrokerDataLoss`].

use super::changes::{BrokersAfter, DRAINED};
use super::election::Lost;
use super::{Controller, Plan, PlanContext};
use crate::ids::{BrokerEpoch, BrokerId, ProducerId};
use crate::metadata::image::MetadataImage;
use crate::metadata::peer::{BrokerRefusal, RegisterBroker};
use crate::metadata::records::{BrokerRegistration, BrokerState, ConfigResource, PartitionState, Record, at};
use crate::registration::remembered_by;
use crate::sorted::SortedSet;
use crate::{guard, planted};

/// The number of producer ids that the controller allocates to a broker at a time, as in Kafka (KIP-730).
const PRODUCER_ID_BLOCK: i64 = 1000;

/// The maximum number of endpoints in a broker's registration.
const ENDPOINTS_MAX: usize = 100;

/// The placeholder id of a data directory that predates directory ids.
const NO_DIRECTORY: [u8; 16] = [0; 16];

/// A broker's registration request, together with the identity of the process that sent it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The id of the registering broker.
    pub id: BrokerId,
    /// The incarnation id, which each broker process generates when it starts.
    pub incarnation: [u8; 16],
    /// The request as the broker sent it, with its endpoints, rack, directory id and features.
    pub announced: RegisterBroker,
}

/// A range of consecutive producer ids that is allocated exclusively to one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdBlock {
    /// The first producer id of the block.
    pub first: ProducerId,
    /// The number of producer ids in the block.
    pub len: i64,
}

impl Registration {
    fn record(&self, epoch: BrokerEpoch, state: BrokerState) -> Record {
        let announced = &self.announced;
        let registration = BrokerRegistration {
            incarnation: self.incarnation,
            epoch,
            endpoints: announced.endpoints.clone(),
            rack: announced.rack.clone(),
            state,
            directory_id: announced.directory_id,
            features: announced.features.clone(),
        };
        Record::RegisterBroker { id: self.id, registration }
    }

    fn is_sound(&self) -> bool {
        let endpoints = &self.announced.endpoints;
        let mut names = SortedSet::new();
        self.id.0 >= 0
            && endpoints.len() <= ENDPOINTS_MAX
            && endpoints.iter().all(|endpoint| {
                !endpoint.listener.is_empty() && names.insert(endpoint.listener.to_ascii_uppercase())
            })
    }

    /// Returns the data that the broker's earlier incarnations may have lost, or `None` if the broker is new or
    /// shut down cleanly.
    ///
    /// Registrations that were never unfenced are skipped: the broker may not have received their replies, and
    /// the cluster relied only on the data that the broker held before them.
    fn lost(&self, latest: &MetadataImage) -> Option<Lost> {
        let (before, served) = (latest.broker(self.id)?, latest.served_epoch(self.id)?);
        let is_other_directory =
            before.directory_id != NO_DIRECTORY && before.directory_id != self.announced.directory_id;
        let is_complete = |since: BrokerEpoch| (served..=before.epoch).contains(&since);
        let was_clean = self.announced.clean_stop_of.is_some_and(is_complete) && !is_other_directory;
        if guard!(UncleanRestartLeaves, was_clean) {
            return None;
        }
        Some(Lost { broker: self.id, is_everything: is_other_directory })
    }
}

impl Controller {
    /// Plans the first records of a new cluster: its id and its initial feature levels.
    ///
    /// Plans nothing if the cluster already has an id. From then on only the operator changes feature levels,
    /// so a newer release that is elected during a rolling upgrade leaves them unchanged.
    pub fn plan_cluster(&self, id: &str, features: &[(&str, i16)]) -> Plan<()> {
        if self.latest.cluster_id().is_some() {
            return Plan { records: Vec::new(), response: () };
        }
        let level = |(name, level): &(&str, i16)| Record::Feature { name: (*name).to_owned(), level: *level };
        let first = std::iter::once(Record::Cluster { id: id.to_owned() });
        Plan { records: first.chain(features.iter().map(level)).collect(), response: () }
    }

    /// Plans a broker's registration, and replies with its broker epoch. `is_alive` is whether the process
    /// currently registered under this id has an unexpired session.
    pub fn plan_register_broker(
        &self,
        context: PlanContext<'_>,
        registration: &Registration,
        is_alive: bool,
    ) -> Plan<Result<BrokerEpoch, BrokerRefusal>> {
        let id = registration.id;
        let refuse = |why| Plan { records: Vec::new(), response: Err(why) };
        if !registration.is_sound() {
            return refuse(BrokerRefusal::InvalidRegistration);
        }
        if !self.serves_finalized_features(registration) {
            return refuse(BrokerRefusal::UnsupportedVersion);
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
        // Only one process at a time can lock a directory. A new process with the same directory therefore
        // proves that the previous process has exited, however recent its last heartbeat is.
        let is_same_directory = before.directory_id == registration.announced.directory_id;
        let is_held = is_alive && before.is_active() && !is_same_directory;
        if !guard!(RegistrationNotDuplicate, !is_held) {
            return refuse(BrokerRefusal::DuplicateRegistration);
        }
        let is_late = is_alive && is_same_directory && self.is_late(registration, before);
        if !guard!(RegistrationNotLate, !is_late) {
            return refuse(BrokerRefusal::DuplicateRegistration);
        }
        let epoch = self.next_broker_epoch();
        let mut records = vec![registration.record(epoch, BrokerState::Fenced)];
        let lost = registration.lost(&self.latest);
        records.extend(self.change_partitions(
            context,
            &BrokersAfter::without(&self.latest, &[id]),
            |state| counts_on(state, id),
            |change| {
                let change = change.without_inactive();
                match lost {
                    Some(lost) => change.lost(lost),
                    None => change,
                }
            },
        ));
        Plan { records, response: Ok(epoch) }
    }

    /// Whether `registration` may be a delayed request from a process that ended before the registered process
    /// started. Accepting it would treat the registered process as dead and as having lost data.
    ///
    /// A data directory that is out of date looks the same: the broker may have failed to persist its
    /// registration, its machine may have crashed twice, or an operator may have restored a copy. The caller
    /// therefore rejects the request only while the registered process still has a session.
    fn is_late(&self, registration: &Registration, before: &BrokerRegistration) -> bool {
        let known = remembered_by(&registration.incarnation);
        let is_older = known.is_some_and(|known| Some(known) < self.latest.served_epoch(registration.id));
        before.is_active() && is_older
    }

    /// Plans the registration of the broker of a single-node cluster, and replies with its broker epoch. The
    /// broker becomes active immediately, because it is its own controller and has no metadata to catch up
    /// with.
    pub fn plan_register_only_broker(&self, registration: &Registration) -> Plan<BrokerEpoch> {
        let id = registration.id;
        let epoch = self.next_broker_epoch();
        let mut records = vec![
            registration.record(epoch, BrokerState::Fenced),
            Record::BrokerChange { id, epoch, state: BrokerState::Active },
        ];
        let is_unclean_restart = self.latest.broker(id).is_some_and(|before| {
            before.incarnation != registration.incarnation && registration.lost(&self.latest).is_some()
        });
        records.extend(self.elections_of(id, is_unclean_restart));
        Plan { records, response: epoch }
    }

    /// Plans the removal of a broker's registration (KIP-631). Its replicas stay assigned to its id.
    pub fn plan_unregister_broker(
        &self,
        context: PlanContext<'_>,
        id: BrokerId,
    ) -> Plan<Result<(), BrokerRefusal>> {
        let Some(registration) = self.latest.broker(id) else {
            return Plan { records: Vec::new(), response: Err(BrokerRefusal::NotRegistered) };
        };
        let lost = Lost { broker: id, is_everything: true };
        let mut records = self.change_partitions(
            context,
            &BrokersAfter::without(&self.latest, &[id]),
            |state| counts_on(state, id),
            |change| change.without_inactive().lost(lost),
        );
        let resource = ConfigResource::Broker(id);
        if self.latest.config(&resource).contains_key(DRAINED) {
            records.push(Record::Config { resource, name: DRAINED.to_owned(), value: None });
        }
        records.push(Record::UnregisterBroker { id, epoch: registration.epoch });
        Plan { records, response: Ok(()) }
    }

    /// Plans the allocation of a block of producer ids to a broker.
    pub fn plan_allocate_producer_ids(
        &self,
        id: BrokerId,
        epoch: BrokerEpoch,
    ) -> Plan<Result<ProducerIdBlock, BrokerRefusal>> {
        let first = self.latest.next_producer_id().max(self.latest.producer_id_floor());
        match self.check_epoch(id, epoch) {
            Ok(()) if first.0 <= i64::MAX - PRODUCER_ID_BLOCK => {
                let records = vec![Record::ProducerIds { next: ProducerId(first.0 + PRODUCER_ID_BLOCK) }];
                let len = PRODUCER_ID_BLOCK + planted!(ProducerIdBlocksApart, 1, 0);
                Plan { records, response: Ok(ProducerIdBlock { first, len }) }
            }
            Ok(()) => Plan { records: Vec::new(), response: Err(BrokerRefusal::NoProducerIds) },
            Err(why) => Plan { records: Vec::new(), response: Err(why) },
        }
    }

    /// Checks that broker `id` is registered with `epoch`, so that requests from its earlier incarnations are
    /// rejected (KIP-380).
    pub(super) fn check_epoch(&self, id: BrokerId, epoch: BrokerEpoch) -> Result<(), BrokerRefusal> {
        let Some(registration) = self.latest.broker(id) else {
            return Err(BrokerRefusal::NotRegistered);
        };
        if guard!(ControllerBrokerEpoch, registration.epoch == epoch) {
            Ok(())
        } else {
            Err(BrokerRefusal::StaleBrokerEpoch)
        }
    }

    /// Returns the epoch for a new registration: the log's end offset after the registration record. No earlier
    /// registration can have this epoch, and a node that has applied the log up to it has applied the
    /// registration.
    fn next_broker_epoch(&self) -> BrokerEpoch {
        BrokerEpoch(self.latest.offset().0 + 1)
    }

    fn serves_finalized_features(&self, registration: &Registration) -> bool {
        let serves = |name: &str, level: i16| {
            let mut ranges = registration.announced.features.iter();
            ranges.any(|range| range.name == name && (range.min..=range.max).contains(&level))
        };
        self.latest.features().all(|(name, level)| serves(name, level))
    }

    /// Returns the records that elect the cluster's only broker as leader of the leaderless partitions for
    /// which it is eligible.
    ///
    /// After an unclean restart the broker may have lost unflushed records, so it is also re-elected for the
    /// partitions that it leads. The new leader epoch lets clients detect the truncation (KIP-320).
    fn elections_of(&self, id: BrokerId, is_unclean_restart: bool) -> impl Iterator<Item = Record> {
        let wins = move |state: &PartitionState| match state.leader {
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
            topic.partitions.iter().filter(move |(_, state)| wins(state)).map(move |(index, state)| {
                Record::PartitionChange { partition: at(topic.id, index.0), state: elected(state) }
            })
        })
    }
}

/// Whether broker `id` is the partition's leader, or a member of its ISR or ELR.
pub(super) fn counts_on(state: &PartitionState, id: BrokerId) -> bool {
    state.leader == Some(id) || state.isr.contains(&id) || state.elr.contains(&id)
}
