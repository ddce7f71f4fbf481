//! Groups of the classic protocol: their members and the state machine of their rebalances.
//!
//! | from | event | to |
//! | --- | --- | --- |
//! | `Empty` | The first member joins. | `PreparingRebalance` |
//! | `PreparingRebalance` | All members have joined, or the join timer expires. | `CompletingRebalance` |
//! | `PreparingRebalance` | No member remains. | `Empty` |
//! | `CompletingRebalance` | The leader's SyncGroup supplies the assignment. | `Stable` |
//! | `CompletingRebalance`, `Stable` | A member joins, leaves, fails or changes its metadata. | `PreparingRebalance` |
//! | `Stable` | The leader rejoins. | `PreparingRebalance` |
//!
//! This file keeps the members, their protocol counts and their parked requests consistent. A request is *parked*
//! while its response waits for the rebalance to advance. The submodules plan the requests and transitions:
//! [`join`], [`sync`], [`membership`] (Heartbeat and LeaveGroup) and [`rebalance`].

mod audit;
mod join;
mod membership;
mod rebalance;
mod sync;

use crate::time::from_millis;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol::messages::{
    ConsumerProtocolSubscription, GroupMetadataValue, JoinGroupRequest, JoinGroupRequestProtocol,
    JoinGroupResponseMember, MemberMetadata,
};
use highwater_protocol::{ErrorCode, Message, Reader};

use super::history::RebalanceHistory;
use crate::ids::Token;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Timestamp;
use crate::{guard, planted};

pub(super) use join::{MEMBER_ID_REQUIRED_VERSION, new_member_id};
pub(super) use membership::leaving_cause;

/// The protocol type of consumers, which is the only type whose subscriptions the coordinator can decode.
pub(super) const CONSUMER_PROTOCOL_TYPE: &str = "consumer";

/// The rebalance state of a classic group. The module documentation shows the transitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClassicGroupState {
    /// The group has no members, but may have committed offsets.
    Empty,
    /// A rebalance has started, and the group is waiting for its members to send JoinGroup.
    PreparingRebalance {
        /// The progress of the initial rebalance delay, or `None` unless the group was empty before this
        /// rebalance. During the delay the group waits for more members even if all known members have joined.
        initial: Option<InitialDelay>,
    },
    /// A new generation is formed, and the group is waiting for the leader to send the assignment with
    /// SyncGroup.
    CompletingRebalance,
    /// The leader has supplied the assignment, and every member can fetch its part with SyncGroup.
    Stable,
}

impl ClassicGroupState {
    /// Returns Kafka's name for the state.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance { .. } => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

/// The progress of the initial rebalance delay (KIP-134), during which a previously empty group waits for more
/// members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialDelay {
    /// The length of the current period for which a new group waits for more members before its first rebalance
    /// completes.
    delay: Duration,
    /// The time by which the initial rebalance delay can still be extended without exceeding the rebalance
    /// timeout.
    remaining: Duration,
    /// Whether a member joined during the current period of the initial rebalance delay. If so, the group waits
    /// for another period.
    member_added: bool,
}

/// A member of a classic group.
#[derive(Clone, Debug)]
pub struct ClassicMember {
    pub(super) member_id: String,
    pub(super) group_instance_id: Option<String>,
    pub(super) client_id: String,
    pub(super) client_host: String,
    pub(super) rebalance_timeout_ms: i32,
    pub(super) session_timeout_ms: i32,
    pub(super) protocols: Vec<JoinGroupRequestProtocol>,
    pub(super) assignment: Bytes,
    /// Whether the member has not received its first JoinGroup response yet. Such a member cannot send
    /// heartbeats, so its session can expire even while its JoinGroup waits for the rebalance.
    is_new: bool,
    parked_join: Option<Token>,
    parked_sync: Option<Token>,
}

impl ClassicMember {
    fn metadata(&self, protocol: &str) -> Bytes {
        let offered = self.protocols.iter().find(|offered| offered.name == protocol);
        offered.map(|offered| offered.metadata.clone()).unwrap_or_default()
    }

    /// Returns the metadata that the member sent for `protocol`, or empty bytes if `protocol` is `None` or the
    /// member does not support it.
    pub(super) fn metadata_of(&self, protocol: Option<&str>) -> Bytes {
        protocol.map(|protocol| self.metadata(protocol)).unwrap_or_default()
    }

    /// Returns the member's most preferred protocol among `candidates`.
    fn vote<'a>(&'a self, candidates: &SortedSet<&str>) -> Option<&'a str> {
        self.protocols.iter().map(|protocol| protocol.name.as_str()).find(|name| candidates.contains(name))
    }

    /// Returns whether the member has a JoinGroup or SyncGroup request that waits for the rebalance, which
    /// prevents its session from expiring. Always `false` for a member that has not received its first
    /// JoinGroup response.
    fn is_waiting(&self) -> bool {
        !self.is_new && (self.parked_join.is_some() || self.parked_sync.is_some())
    }

    fn session_timeout(&self) -> Duration {
        from_millis(self.session_timeout_ms)
    }
}

/// The in-memory state of a group of the classic protocol. The log contains only the group's last completed
/// generation.
#[derive(Clone, Debug)]
pub struct ClassicGroup {
    pub(super) group_id: String,
    pub(super) state: ClassicGroupState,
    pub(super) state_timestamp: Timestamp,
    pub(super) generation: i32,
    pub(super) protocol_type: Option<String>,
    pub(super) protocol: Option<String>,
    pub(super) leader: Option<String>,
    pub(super) members: SortedMap<String, ClassicMember>,
    /// Maps the instance id of each static member to its member id.
    static_members: SortedMap<String, String>,
    /// The member ids that the coordinator has issued to clients that have not rejoined with them yet
    /// (KIP-394).
    pending_join: SortedSet<String>,
    /// The ids of the members of this generation that have not sent SyncGroup yet, including static members
    /// that did not rejoin.
    pending_sync: SortedSet<String>,
    subscribed_topics: Option<SortedSet<String>>,
    /// The number of members that support each protocol, by protocol name.
    protocol_counts: SortedMap<String, usize>,
    /// The number of members whose JoinGroup request is waiting for the current rebalance.
    joined_count: usize,
    /// The recent rebalances, oldest first, for operators.
    pub(super) rebalances: RebalanceHistory,
}

impl ClassicGroup {
    /// Creates an empty group without a protocol or history.
    pub(super) fn new(group_id: &str) -> Self {
        Self {
            group_id: group_id.to_owned(),
            state: ClassicGroupState::Empty,
            state_timestamp: Timestamp::NONE,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: SortedMap::new(),
            static_members: SortedMap::new(),
            pending_join: SortedSet::new(),
            pending_sync: SortedSet::new(),
            subscribed_topics: None,
            protocol_counts: SortedMap::new(),
            joined_count: 0,
            rebalances: RebalanceHistory::default(),
        }
    }

    /// Returns whether the rebalance is waiting for `member`: for its JoinGroup or, if it is the leader, for
    /// its assignment.
    pub(super) fn is_waiting_for(&self, member: &ClassicMember) -> bool {
        match self.state {
            ClassicGroupState::PreparingRebalance { .. } => member.parked_join.is_none(),
            ClassicGroupState::CompletingRebalance => {
                self.is_leader(&member.member_id) && member.parked_sync.is_none()
            }
            ClassicGroupState::Empty | ClassicGroupState::Stable => false,
        }
    }

    /// Restores a group from its logged metadata. A group with members starts in the `Stable` state.
    pub(super) fn from_record(group_id: &str, value: &GroupMetadataValue) -> Self {
        let mut group = Self::new(group_id);
        group.generation = value.generation;
        group.state_timestamp = Timestamp(value.current_state_timestamp);
        group.protocol_type = Some(value.protocol_type.clone()).filter(|name| !name.is_empty());
        group.protocol.clone_from(&value.protocol);
        for member in &value.members {
            group.add_loaded_member(member);
        }
        // Ignore a leader that is not a member, because the group would wait forever for its assignment.
        group.leader = value.leader.clone().filter(|leader| group.members.contains_key(leader));
        if group.leader.is_none() {
            group.leader = group.members.keys().next().cloned();
        }
        if !group.members.is_empty() {
            group.state = ClassicGroupState::Stable;
        }
        group.subscribed_topics = group.compute_subscribed_topics();
        group
    }

    fn add_loaded_member(&mut self, loaded: &MemberMetadata) {
        // The record may come from another implementation. Skip a member with a duplicate member id or instance
        // id, because it could not be distinguished.
        let instance_id = loaded.group_instance_id.as_ref();
        if self.members.contains_key(&loaded.member_id)
            || instance_id.is_some_and(|instance_id| self.static_members.contains_key(instance_id))
        {
            return;
        }
        let protocol = self.protocol.get_or_insert_default().clone();
        let timeout = loaded.rebalance_timeout;
        self.insert_member(ClassicMember {
            member_id: loaded.member_id.clone(),
            group_instance_id: loaded.group_instance_id.clone(),
            client_id: loaded.client_id.clone(),
            client_host: loaded.client_host.clone(),
            rebalance_timeout_ms: if timeout == -1 { loaded.session_timeout } else { timeout },
            session_timeout_ms: planted!(MemberReloadedWhole, timeout, loaded.session_timeout),
            protocols: vec![JoinGroupRequestProtocol {
                name: protocol,
                metadata: loaded.subscription.clone(),
            }],
            assignment: loaded.assignment.clone(),
            is_new: false,
            parked_join: None,
            parked_sync: None,
        });
    }

    /// Returns the group's metadata in the form in which it is logged.
    pub(super) fn to_record(&self) -> GroupMetadataValue {
        let member = |member: &ClassicMember| MemberMetadata {
            member_id: member.member_id.clone(),
            group_instance_id: member.group_instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout: member.rebalance_timeout_ms,
            session_timeout: member.session_timeout_ms,
            subscription: member.metadata_of(self.protocol.as_deref()),
            assignment: member.assignment.clone(),
        };
        GroupMetadataValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            current_state_timestamp: self.state_timestamp.0,
            members: self.members.values().map(member).collect(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.state == ClassicGroupState::Empty
    }

    /// Returns whether the group is empty and no client is about to rejoin with an issued member id (KIP-394).
    /// Before removing the group, the caller must also check that the log contains nothing for it.
    pub(super) fn is_unused(&self) -> bool {
        self.is_empty() && self.pending_join.is_empty()
    }

    pub(super) fn uses_consumer_protocol(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL_TYPE)
    }

    /// Returns whether a member of a group of consumers may be reading `topic`. If the subscriptions are not
    /// known yet or cannot be decoded, every topic counts as subscribed. Returns `false` for groups of other
    /// protocol types.
    pub(super) fn is_subscribed_to(&self, topic: &str) -> bool {
        match &self.subscribed_topics {
            Some(topics) => topics.contains(topic),
            None => self.uses_consumer_protocol(),
        }
    }

    pub(super) fn is_subscription_known(&self) -> bool {
        self.subscribed_topics.is_some()
    }

    /// Iterates over the member ids that were issued to clients that have not rejoined with them yet (KIP-394).
    pub(super) fn pending_members(&self) -> impl Iterator<Item = &str> {
        self.pending_join.iter().map(String::as_str)
    }

    /// Returns the group's rebalance state.
    pub fn state(&self) -> &ClassicGroupState {
        &self.state
    }

    /// Returns the current generation.
    pub fn generation(&self) -> i32 {
        self.generation
    }

    fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    fn have_all_joined(&self) -> bool {
        self.joined_count == self.members.len() && self.pending_join.is_empty()
    }

    /// Returns the longest rebalance timeout among the members.
    fn rebalance_timeout(&self) -> Duration {
        from_millis(self.members.values().map(|member| member.rebalance_timeout_ms).max().unwrap_or(0))
    }

    fn insert_member(&mut self, member: ClassicMember) {
        for protocol in &member.protocols {
            *self.protocol_counts.entry(protocol.name.clone()).or_default() += 1;
        }
        self.joined_count += usize::from(member.parked_join.is_some());
        if let Some(instance_id) = &member.group_instance_id {
            self.static_members.insert(instance_id.clone(), member.member_id.clone());
        }
        self.pending_join.remove(&member.member_id);
        let replaced = self.members.insert(member.member_id.clone(), member);
        assert!(replaced.is_none(), "member ids are unique");
    }

    /// Removes and returns a member, updates all indexes and counters, and picks another leader if necessary.
    /// Returns `None` for an unknown id. The caller must respond to any JoinGroup or SyncGroup request of the
    /// member that is still waiting.
    fn remove_member(&mut self, member_id: &str) -> Option<ClassicMember> {
        self.pending_sync.remove(member_id);
        let member = self.members.remove(member_id)?;
        self.uncount_protocols(&member);
        self.joined_count -= usize::from(member.parked_join.is_some());
        if let Some(instance_id) = &member.group_instance_id {
            self.static_members.remove(instance_id);
        }
        if self.is_leader(member_id) {
            self.leader = self.members.keys().next().cloned();
        }
        Some(member)
    }

    fn uncount_protocols(&mut self, member: &ClassicMember) {
        for protocol in &member.protocols {
            let count =
                self.protocol_counts.get_mut(&protocol.name).expect("every protocol of a member is counted");
            *count -= 1;
            if *count == 0 {
                self.protocol_counts.remove(&protocol.name);
            }
        }
    }

    /// Updates the protocols and timeouts of a rejoining member from its JoinGroup request.
    fn update_member(&mut self, member_id: &str, request: &JoinGroupRequest) {
        let mut member = self.members.remove(member_id).expect("the member to update exists");
        self.uncount_protocols(&member);
        for protocol in &request.protocols {
            *self.protocol_counts.entry(protocol.name.clone()).or_default() += 1;
        }
        member.protocols.clone_from(&request.protocols);
        member.rebalance_timeout_ms = request.rebalance_timeout_ms;
        member.session_timeout_ms = request.session_timeout_ms;
        self.members.insert(member_id.to_owned(), member);
    }

    /// Returns whether a joining client is compatible with the group: it has the group's protocol type, and
    /// offers a protocol that all members support. An empty group accepts any non-empty type and list.
    fn supports_protocols(&self, protocol_type: &str, protocols: &[JoinGroupRequestProtocol]) -> bool {
        if self.is_empty() {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        let member_count = self.members.len();
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|protocol| {
                self.protocol_counts.get(&protocol.name).copied().unwrap_or(0) == member_count
            })
    }

    /// Selects the protocol with the most votes. Each member votes for its most preferred protocol among those
    /// that all members support. The leader's vote breaks a tie, and then the alphabetical order. Returns
    /// `None` if the group has no members or no common protocol.
    fn select_protocol(&self) -> Option<String> {
        let member_count = self.members.len();
        let common = self.protocol_counts.iter().filter(|(_, count)| **count == member_count);
        let candidates: SortedSet<&str> = common.map(|(name, _)| name.as_str()).collect();
        let mut votes = SortedMap::<&str, usize>::new();
        for member in self.members.values() {
            *votes.entry(member.vote(&candidates)?).or_default() += 1;
        }
        let leader = self.leader.as_ref().and_then(|leader| self.members.get(leader));
        let leader_vote = leader.and_then(|leader| leader.vote(&candidates));
        let best =
            votes.into_iter().rev().max_by_key(|(name, count)| (*count, Some(*name) == leader_vote))?;
        Some(best.0.to_owned())
    }

    /// Returns the topics to which the members subscribe, or `None` if the members are not consumers or a
    /// subscription cannot be decoded. Decodes version 0 of the subscription, which is a prefix of every later
    /// version.
    fn compute_subscribed_topics(&self) -> Option<SortedSet<String>> {
        if !self.uses_consumer_protocol() {
            return None;
        }
        if self.members.is_empty() {
            return Some(SortedSet::new());
        }
        let protocol = self.protocol.as_deref()?;
        let mut topics = SortedSet::new();
        for member in self.members.values() {
            let metadata = member.metadata(protocol);
            let mut reader = Reader::new(&metadata);
            reader.i16().ok().filter(|version| *version >= 0)?;
            topics.extend(ConsumerProtocolSubscription::decode(&mut reader, 0).ok()?.topics);
        }
        Some(topics)
    }

    /// Returns the list of all members for the leader's JoinGroup response.
    fn join_response_members(&self) -> Vec<JoinGroupResponseMember> {
        let protocol = self.protocol.as_deref();
        let to_response_member = |member: &ClassicMember| JoinGroupResponseMember {
            member_id: member.member_id.clone(),
            group_instance_id: member.group_instance_id.clone(),
            metadata: member.metadata_of(protocol),
        };
        self.members.values().map(to_response_member).collect()
    }

    /// Checks that `member_id` is a member of the group and, if the request names an instance id, that the
    /// member is its current owner.
    pub(super) fn check_member(&self, member_id: &str, instance_id: Option<&str>) -> Result<(), ErrorCode> {
        if let Some(instance_id) = instance_id {
            let holder = self.static_members.get(instance_id).ok_or(ErrorCode::UnknownMemberId)?;
            if !guard!(GroupInstanceId, holder == member_id) {
                return Err(ErrorCode::FencedInstanceId);
            }
        }
        if self.members.contains_key(member_id) { Ok(()) } else { Err(ErrorCode::UnknownMemberId) }
    }

    /// Checks that a request carries the current generation, and returns `ILLEGAL_GENERATION` otherwise.
    pub(super) fn check_generation(&self, generation: i32) -> Result<(), ErrorCode> {
        // A member that missed a rebalance must not act on its old assignment, for example by committing
        // offsets (OF-01).
        if !guard!(GroupGeneration, generation == self.generation) {
            return Err(ErrorCode::IllegalGeneration);
        }
        Ok(())
    }

    /// Consumes a group that is being unloaded, and returns each member's id with the reply tokens of its
    /// JoinGroup and SyncGroup requests that are still waiting for the rebalance.
    pub(super) fn into_parked_requests(self) -> impl Iterator<Item = (String, Option<Token>, Option<Token>)> {
        self.members.into_values().map(|member| (member.member_id, member.parked_join, member.parked_sync))
    }

    pub(super) fn assert_invariants(&self) {
        let members = || self.members.values();
        let waiting_join = members().filter(|member| member.parked_join.is_some()).count();
        let waiting_sync = members().filter(|member| member.parked_sync.is_some()).count();
        assert_eq!(self.joined_count, waiting_join, "the count of parked joins must be accurate");
        for (protocol, count) in &self.protocol_counts {
            let offering = members()
                .flat_map(|member| &member.protocols)
                .filter(|offered| &offered.name == protocol)
                .count();
            assert_eq!(*count, offering, "the member count of protocol {protocol} must be accurate");
        }
        let static_count = members().filter(|member| member.group_instance_id.is_some()).count();
        assert_eq!(self.static_members.len(), static_count, "one member per instance id (GC-01)");
        for (instance_id, member_id) in &self.static_members {
            let member_instance_id = self.members[member_id].group_instance_id.as_ref();
            assert_eq!(member_instance_id, Some(instance_id), "an instance id must map to its member");
        }
        assert_eq!(
            self.leader.is_some(),
            !self.members.is_empty(),
            "a group has a leader exactly if it has members"
        );
        assert!(self.leader.iter().all(|leader| self.members.contains_key(leader)), "the leader is a member");
        assert!(
            self.pending_sync.iter().all(|id| self.members.contains_key(id)),
            "only members can have a pending sync"
        );
        assert!(
            !self.pending_join.iter().any(|id| self.members.contains_key(id)),
            "a member cannot also be pending"
        );
        let preparing = matches!(self.state, ClassicGroupState::PreparingRebalance { .. });
        let completing = self.state == ClassicGroupState::CompletingRebalance;
        let stable = self.state == ClassicGroupState::Stable;
        assert!(preparing || waiting_join == 0, "joins are parked only in PreparingRebalance");
        assert!(completing || waiting_sync == 0, "syncs are parked only in CompletingRebalance");
        assert!(completing || stable || self.pending_sync.is_empty(), "pending syncs require a generation");
        assert!(!self.is_empty() || self.members.is_empty(), "a group in state Empty has no members");
        assert!(preparing || self.is_empty() || !self.members.is_empty(), "a generation has members");
        assert!(!completing && !stable || self.protocol.is_some(), "a generation has a protocol");
    }

    /// Asserts that the generation and assignments of a stable group match its logged metadata exactly.
    pub(super) fn assert_logged(&self, logged: Option<&GroupMetadataValue>) {
        if self.state != ClassicGroupState::Stable {
            return;
        }
        let logged = logged.expect("a stable group is logged");
        assert_eq!(logged.generation, self.generation, "the generation of {} is logged", self.group_id);
        assert!(
            logged
                .members
                .iter()
                .map(|member| (&member.member_id, &member.assignment))
                .eq(self.members.values().map(|member| (&member.member_id, &member.assignment))),
            "the assignment of {} is logged",
            self.group_id
        );
    }
}
