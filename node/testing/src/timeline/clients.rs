//! Distinguishes the producers and consumers that share a `client.id`.
//!
//! A producer id or member id identifies a client, and other requests are matched by their connection. A fetch
//! carries neither id, so its connection is attributed to the member that owns the partition.

use super::details::ClientDetails;
use super::journal::{Connections, Entry, Event};
use super::{Fact, Identity, Lane, PartitionName};
use crate::Request;
use crate::nodes::ClientRole;
use highwater_core::sorted::SortedMap;

/// How many recent clients with the same `client.id` are considered as the owner of a new connection.
const CANDIDATES_MAX: usize = 32;
/// After a longer silence, only a common topic shows that a new connection belongs to a known client.
const SILENCE_MS_MAX: u64 = 1000;

/// What a connection is used for. A client has one connection to a node for each purpose.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ConnectionPurpose {
    Write,
    Transaction,
    Fetch,
    Group,
}

impl ConnectionPurpose {
    const fn of(request: Request) -> Self {
        match request {
            Request::Produce => Self::Write,
            Request::InitProducerId | Request::TxnOffsetCommit | Request::EndTxn => Self::Transaction,
            Request::Fetch | Request::ShareFetch | Request::ShareAcknowledge => Self::Fetch,
            _ => Self::Group,
        }
    }

    const fn is_of_producer(self) -> bool {
        matches!(self, Self::Write | Self::Transaction)
    }
}

/// A node id and the purpose of the connection to that node.
type ConnectionSlot = (Option<i32>, ConnectionPurpose);

#[derive(Default)]
struct Client {
    name: String,
    role: ClientRole,
    is_producer: bool,
    is_consumer: bool,
    has_identity: bool,
    /// Whether the client left its group or was killed.
    is_gone: bool,
    group: Option<String>,
    partitions: Vec<PartitionName>,
    connections: SortedMap<ConnectionSlot, u64>,
}

pub(super) struct Clients {
    all: Vec<Client>,
    of_step: Vec<Option<usize>>,
}

impl Clients {
    pub(super) fn of(entries: &[Entry], ends: &Connections) -> Self {
        let mut resolver = ClientResolver {
            ends,
            all: Vec::new(),
            by_id: SortedMap::new(),
            by_identity: SortedMap::new(),
            by_connection: SortedMap::new(),
            last_steps: SortedMap::new(),
            node_deaths: SortedMap::new(),
        };
        let of_step = entries.iter().map(|entry| resolver.observe(entry)).collect();
        let ClientResolver { mut all, by_id, .. } = resolver;
        for (lane, indexes) in &by_id {
            for (number, index) in (1..).zip(indexes) {
                all[*index].name =
                    if indexes.len() == 1 { lane.to_string() } else { format!("{lane} #{number}") };
            }
        }
        Self { all, of_step }
    }

    /// The index of the client that sent this step's request.
    pub(super) fn at(&self, step: usize) -> Option<usize> {
        self.of_step[step - 1]
    }

    pub(super) fn name_at(&self, step: usize) -> &str {
        self.at(step).map_or("the test", |index| &self.all[index].name)
    }

    pub(super) fn group_at(&self, step: usize) -> Option<&String> {
        self.all[self.at(step)?].group.as_ref()
    }

    pub(super) fn into_details(self) -> (Vec<ClientDetails>, Vec<Option<usize>>) {
        let clients = self.all.into_iter().map(|client| {
            let kind = match (client.is_producer, client.is_consumer) {
                (true, true) => "producer and consumer",
                (true, false) => "producer",
                (false, _) => "consumer",
            };
            let role = client.group.map_or(kind.to_owned(), |group| format!("{kind} in {group}"));
            ClientDetails { name: client.name, role }
        });
        (clients.collect(), self.of_step)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ConnectionState {
    Open,
    /// A fault closed the connection, so the client is expected to reconnect.
    Broken,
    ClosedByClient,
}

struct ClientResolver<'a> {
    ends: &'a Connections,
    all: Vec<Client>,
    by_id: SortedMap<&'a Lane, Vec<usize>>,
    by_identity: SortedMap<(&'a Lane, Identity), usize>,
    by_connection: SortedMap<(&'a Lane, u64), usize>,
    last_steps: SortedMap<u64, &'a Entry>,
    /// The serial of each node's latest death.
    node_deaths: SortedMap<i32, u64>,
}

impl<'a> ClientResolver<'a> {
    fn observe(&mut self, entry: &'a Entry) -> Option<usize> {
        let (Some(request), Some(connection)) = (entry.step.request, entry.connection) else {
            self.observe_event(entry);
            return None;
        };
        let lane = &entry.step.lane;
        let slot = (entry.step.node, ConnectionPurpose::of(request));
        let identity = entry.facts.iter().find_map(Fact::identity);
        let named = identity.clone().and_then(|identity| self.by_identity.get(&(lane, identity)));
        // A transactional producer keeps its id when it is started again.
        let named = named.filter(|index| !(slot.1.is_of_producer() && self.all[**index].is_gone));
        let known = named.or_else(|| self.by_connection.get(&(lane, connection))).copied();
        let index = known.or_else(|| self.owner_of_new_connection(entry, slot, identity.is_some()));
        let index = index.unwrap_or_else(|| {
            self.by_id.entry(lane).or_default().push(self.all.len());
            self.all.push(Client { role: entry.role, ..Client::default() });
            self.all.len() - 1
        });
        let client = &mut self.all[index];
        // A failed fetch names no partition, so leave the connection unattributed until the next fetch.
        if slot.1 != ConnectionPurpose::Fetch || !entry.facts.is_empty() {
            self.by_connection.insert((lane, connection), index);
            client.connections.insert(slot, connection);
        }
        self.last_steps.insert(connection, entry);
        if let Some(identity) = identity {
            client.has_identity = true;
            self.by_identity.insert((lane, identity), index);
        }
        client.observe(entry, slot.1);
        Some(index)
    }

    fn observe_event(&mut self, entry: &Entry) {
        if entry.event == Some(Event::ServiceDied) {
            for client in self.all.iter_mut().filter(|client| client.role == ClientRole::Service) {
                client.is_gone = true;
            }
        } else if let Some(Event::NodeDied(node)) = entry.event {
            self.node_deaths.insert(node, entry.serial);
        }
    }

    /// Finds a known client that has no connection in this slot. `None` means that the client is new.
    fn owner_of_new_connection(
        &self,
        entry: &Entry,
        slot: ConnectionSlot,
        has_identity: bool,
    ) -> Option<usize> {
        let latest = self.by_id.get(&entry.step.lane)?.iter().rev().take(CANDIDATES_MAX).copied();
        let mut candidates = latest.filter(|index| self.can_open(&self.all[*index], entry, slot));
        let partition = entry.facts.iter().find_map(Fact::partition);
        match partition {
            Some(partition) if slot.1 == ConnectionPurpose::Fetch => {
                let has_partition = |index: &usize| self.all[*index].partitions.contains(partition);
                let owners: Vec<_> = candidates.clone().filter(has_partition).collect();
                let is_one_group = owners.iter().all(|it| self.all[*it].group == self.all[owners[0]].group);
                match owners.first() {
                    // Older members have lost the partition, but have not received their new assignment yet.
                    Some(newest) if is_one_group => Some(*newest),
                    // The sender is ambiguous: members of several groups own the partition.
                    Some(_) => None,
                    None => candidates.find(|index| self.is_continued_by(&self.all[*index], entry)),
                }
            }
            // A new identity, or a non-idempotent write, can only belong to a client that has no identity yet.
            _ if has_identity || slot.1 == ConnectionPurpose::Write => {
                candidates.find(|index| self.is_continued_by(&self.all[*index], entry))
            }
            _ => candidates.next(),
        }
    }

    /// Whether the request continues the work of a client that has no producer id or member id.
    fn is_continued_by(&self, client: &Client, entry: &Entry) -> bool {
        let topic = |entry: &'_ Entry| {
            entry.facts.iter().find_map(Fact::partition).map(|partition| partition.topic.clone())
        };
        let is_related =
            |last: &Entry| entry.step.ms - last.step.ms <= SILENCE_MS_MAX || topic(last) == topic(entry);
        let mut last_steps = client.connections.values().map(|connection| self.last_steps[connection]);
        !client.has_identity && (client.connections.is_empty() || last_steps.any(is_related))
    }

    fn can_open(&self, client: &Client, entry: &Entry, slot: ConnectionSlot) -> bool {
        let state = |connection: &u64| self.state(*connection, entry.serial);
        let has_role = if slot.1.is_of_producer() { client.is_producer } else { client.is_consumer };
        // A consumer that fetched without a group can later commit offsets, but only without a member id.
        let is_standalone_commit = matches!(entry.facts.first(), Some(Fact::Committed { sender: None, .. }));
        let can_adopt_group = client.group.is_none() && (slot.1.is_of_producer() || is_standalone_commit);
        let is_same_group = entry.group.is_none() || entry.group == client.group || can_adopt_group;
        let is_alive = client.connections.is_empty()
            || client.connections.values().any(|it| state(it) != ConnectionState::ClosedByClient);
        let is_slot_free =
            client.connections.get(&slot).is_none_or(|it| state(it) == ConnectionState::Broken);
        has_role && is_same_group && is_alive && is_slot_free && !client.is_gone && client.role == entry.role
    }

    /// The connection's state just before the step with this serial.
    fn state(&self, connection: u64, serial: u64) -> ConnectionState {
        let last = self.last_steps[&connection];
        // The proxy may notice a close only after the client has reconnected. An error response closes nothing.
        if last.step.mishap.is_some() && last.error().is_none() {
            return ConnectionState::Broken;
        }
        let Some(end) = self.ends.get(&connection).copied().flatten().filter(|end| *end <= serial) else {
            return ConnectionState::Open;
        };
        let death = last.step.node.and_then(|node| self.node_deaths.get(&node));
        if death.is_some_and(|death| (last.serial..=end).contains(death)) {
            ConnectionState::Broken
        } else {
            ConnectionState::ClosedByClient
        }
    }
}

impl Client {
    fn observe(&mut self, entry: &Entry, purpose: ConnectionPurpose) {
        if purpose.is_of_producer() {
            self.is_producer = true;
            return;
        }
        self.is_consumer = true;
        if entry.group.is_some() {
            self.group.clone_from(&entry.group);
        }
        for fact in &entry.facts {
            match fact {
                Fact::Assigned(partitions) => {
                    self.partitions.clone_from(partitions);
                    self.is_gone = false;
                }
                Fact::Left => self.is_gone = true,
                _ => {}
            }
        }
    }
}
