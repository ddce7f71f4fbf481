//! Tracks group members from their requests: their assignments, and whether they have fetched records.

use crate::Request;
use crate::faults::RequestInfo;
use crate::faults::usage::SenderInfo;
use crate::nodes::ClientRole;
use crate::timeline::{Fact, PartitionName};
use highwater_core::sorted::SortedMap;
use std::time::Duration;
use tokio::time::Instant;

/// The tracker forgets a member after this time without a request. Clients send a heartbeat every 3 seconds by
/// default.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(10);

/// The ids of a group and of its member.
pub(crate) type MemberKey = (String, String);

#[derive(Debug, Default)]
pub(crate) struct ConsumerTracker {
    members: SortedMap<MemberKey, Member>,
}

#[derive(Debug)]
struct Member {
    client: String,
    role: ClientRole,
    /// The connection of the member's last group request, while it is open.
    connection: Option<u64>,
    partitions: Vec<PartitionName>,
    last_request_at: Instant,
    has_fetched: bool,
}

impl Member {
    /// Matches by `client.id` and partition, because a fetch has no member id.
    fn has_sent(&self, fetch: RequestInfo<'_>) -> bool {
        let mut partitions = fetch.facts.iter().filter_map(Fact::partition);
        self.client == fetch.client
            && self.role == fetch.role
            && partitions.any(|partition| self.partitions.contains(partition))
    }

    /// Whether this member has fetched records, and consumes none of the topics of `write`.
    fn has_input_for(&self, write: RequestInfo<'_>) -> bool {
        let mut written = write.facts.iter().filter_map(Fact::partition);
        self.has_fetched
            && self.role == write.role
            && !written
                .any(|partition| self.partitions.iter().any(|assigned| assigned.topic == partition.topic))
    }
}

impl ConsumerTracker {
    /// Records a successful request. `member` is the member id in the request, if any.
    pub(super) fn observe(&mut self, info: RequestInfo<'_>, member: Option<&str>) -> SenderInfo {
        if info.role == ClientRole::FaultFree {
            // Its members stay untracked, so that a rebalance fault never mistakes one for the sender of a fetch.
            return SenderInfo::default();
        }
        self.members.retain(|_, member| member.last_request_at.elapsed() < MEMBER_TIMEOUT);
        if let (Some(group), Some(member)) = (info.group, member) {
            self.update_member((group.to_owned(), member.to_owned()), info);
        }
        let mut sender = SenderInfo { is_member: member.is_some(), ..SenderInfo::default() };
        match info.request {
            Request::Fetch | Request::ShareFetch => {
                for member in self.members.values_mut().filter(|member| member.has_sent(info)) {
                    member.has_fetched = true;
                    sender.is_member = true;
                }
            }
            Request::Produce => {
                sender.writes_output = self.members.values().any(|member| member.has_input_for(info));
            }
            _ => {}
        }
        sender
    }

    /// The members that can have sent this fetch.
    pub(super) fn senders_of(&self, fetch: RequestInfo<'_>) -> Vec<MemberKey> {
        self.members.iter().filter(|(_, member)| member.has_sent(fetch)).map(|(key, _)| key.clone()).collect()
    }

    /// Forgets the members of the services, and returns them.
    pub(super) fn take_services(&mut self) -> Vec<MemberKey> {
        self.members
            .take_if(|_, member| member.role == ClientRole::Service)
            .into_iter()
            .map(|(key, _)| key)
            .collect()
    }

    /// Removes and returns the services' members whose connection has closed.
    pub(super) fn take_disconnected_services(&mut self) -> Vec<MemberKey> {
        let taken = self
            .members
            .take_if(|_, member| member.role == ClientRole::Service && member.connection.is_none());
        taken.into_iter().map(|(key, _)| key).collect()
    }

    pub(super) fn connection_closed(&mut self, connection: u64) {
        for member in self.members.values_mut().filter(|member| member.connection == Some(connection)) {
            member.connection = None;
        }
    }

    fn update_member(&mut self, key: MemberKey, info: RequestInfo<'_>) {
        if info.facts.iter().any(|fact| matches!(fact, Fact::Left)) {
            self.members.remove(&key);
            return;
        }
        let member = self.members.entry(key).or_insert_with(|| Member {
            client: info.client.to_owned(),
            role: info.role,
            connection: None,
            partitions: Vec::new(),
            last_request_at: Instant::now(),
            has_fetched: false,
        });
        member.last_request_at = Instant::now();
        member.connection = Some(info.connection);
        for fact in info.facts {
            if let Fact::Assigned(partitions) = fact {
                member.partitions.clone_from(partitions);
            }
        }
    }

    /// Called when a test begins, because earlier fetches are not the input of its writes.
    pub(crate) fn begin_test(&mut self) {
        self.members.values_mut().for_each(|member| member.has_fetched = false);
    }

    /// Removes a member that a LeaveGroup request lists.
    pub(super) fn remove_member(&mut self, group: &str, member: &str) {
        self.members.remove(&(group.to_owned(), member.to_owned()));
    }
}
