//! Tells apart the producers and consumers that share a `client.id`.
//!
//! A producer id or a member id names a client. Its other requests follow by their connection. A fetch names nobody, so its
//! connection goes to the member that has the partition.

use super::details::ClientDetails;
use super::journal::{Connections, Entry, Event};
use super::{Fact, Identity, Lane, Place};
use crate::Request;
use highwater_core::sorted::SortedMap;

/// How many of the latest clients with an id are tried as the owner of a new connection.
const CANDIDATES_MAX: usize = 32;
/// After a longer silence, only a common topic shows that a new connection belongs to a known client.
const SILENCE_MS_MAX: u64 = 1000;

/// What a connection is used for. A client has one connection to a node for each purpose.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Purpose {
    Write,
    Transaction,
    Fetch,
    Group,
}

impl Purpose {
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

/// A node, and what the connection to it is for.
type Slot = (Option<i32>, Purpose);

#[derive(Default)]
struct Client {
    name: String,
    is_service: bool,
    produces: bool,
    consumes: bool,
    has_identity: bool,
    /// It has left its group, or was killed.
    is_gone: bool,
    group: Option<String>,
    places: Vec<Place>,
    connections: SortedMap<Slot, u64>,
}

pub(super) struct Clients {
    all: Vec<Client>,
    of_step: Vec<Option<usize>>,
}

impl Clients {
    pub(super) fn of(entries: &[Entry], ends: &Connections) -> Self {
        let mut sorter = Sorter {
            ends,
            all: Vec::new(),
            by_id: SortedMap::new(),
            by_identity: SortedMap::new(),
            by_connection: SortedMap::new(),
            last_steps: SortedMap::new(),
            node_deaths: SortedMap::new(),
        };
        let of_step = entries.iter().map(|entry| sorter.see(entry)).collect();
        let Sorter { mut all, by_id, .. } = sorter;
        for (lane, indexes) in &by_id {
            for (number, index) in (1..).zip(indexes) {
                all[*index].name =
                    if indexes.len() == 1 { lane.to_string() } else { format!("{lane} #{number}") };
            }
        }
        Self { all, of_step }
    }

    /// Who takes the step with this number, if it is a request.
    pub(super) fn at(&self, step: usize) -> Option<usize> {
        self.of_step[step - 1]
    }

    pub(super) fn name_at(&self, step: usize) -> &str {
        self.at(step).map_or("the test", |index| &self.all[index].name)
    }

    pub(super) fn group_at(&self, step: usize) -> Option<&String> {
        self.all[self.at(step)?].group.as_ref()
    }

    /// Whether a group has given partitions to the client.
    pub(super) fn is_member_at(&self, step: usize) -> bool {
        self.at(step).is_some_and(|index| self.all[index].has_identity && self.all[index].group.is_some())
    }

    pub(super) fn into_details(self) -> (Vec<ClientDetails>, Vec<Option<usize>>) {
        let clients = self.all.into_iter().map(|client| {
            let kind = match (client.produces, client.consumes) {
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
    /// A trouble has ended it, so its client opens another one.
    Broken,
    ClosedByClient,
}

struct Sorter<'a> {
    ends: &'a Connections,
    all: Vec<Client>,
    by_id: SortedMap<&'a Lane, Vec<usize>>,
    by_identity: SortedMap<(&'a Lane, Identity), usize>,
    by_connection: SortedMap<(&'a Lane, u64), usize>,
    last_steps: SortedMap<u64, &'a Entry>,
    /// The serial of each node's latest death.
    node_deaths: SortedMap<i32, u64>,
}

impl<'a> Sorter<'a> {
    fn see(&mut self, entry: &'a Entry) -> Option<usize> {
        let (Some(request), Some(connection)) = (entry.step.request, entry.connection) else {
            self.see_event(entry);
            return None;
        };
        let lane = &entry.step.lane;
        let slot = (entry.step.node, Purpose::of(request));
        let identity = entry.facts.iter().find_map(Fact::identity);
        let named = identity.clone().and_then(|identity| self.by_identity.get(&(lane, identity)));
        // A transactional producer keeps its id when it is started again.
        let named = named.filter(|index| !(slot.1.is_of_producer() && self.all[**index].is_gone));
        let known = named.or_else(|| self.by_connection.get(&(lane, connection))).copied();
        let index = known.or_else(|| self.owner_of_new_connection(entry, slot, identity.is_some()));
        let index = index.unwrap_or_else(|| {
            self.by_id.entry(lane).or_default().push(self.all.len());
            self.all.push(Client { is_service: entry.is_service, ..Client::default() });
            self.all.len() - 1
        });
        let client = &mut self.all[index];
        // A fetch that has failed names no partition, so the next one knows better whose connection it is.
        if slot.1 != Purpose::Fetch || !entry.facts.is_empty() {
            self.by_connection.insert((lane, connection), index);
            client.connections.insert(slot, connection);
        }
        self.last_steps.insert(connection, entry);
        if let Some(identity) = identity {
            client.has_identity = true;
            self.by_identity.insert((lane, identity), index);
        }
        client.see(entry, slot.1);
        Some(index)
    }

    fn see_event(&mut self, entry: &Entry) {
        if entry.event == Some(Event::ServiceDied) {
            for client in self.all.iter_mut().filter(|client| client.is_service) {
                client.is_gone = true;
            }
        } else if let Some(Event::NodeDied(node)) = entry.event {
            self.node_deaths.insert(node, entry.serial);
        }
    }

    /// An earlier client that lacks such a connection. `None` if the connection is that of a new client.
    fn owner_of_new_connection(&self, entry: &Entry, slot: Slot, has_identity: bool) -> Option<usize> {
        let latest = self.by_id.get(&entry.step.lane)?.iter().rev().take(CANDIDATES_MAX).copied();
        let mut candidates = latest.filter(|index| self.can_open(&self.all[*index], entry, slot));
        let place = entry.facts.iter().find_map(Fact::place);
        match place {
            Some(place) if slot.1 == Purpose::Fetch => {
                let has_place = |index: &usize| self.all[*index].places.contains(place);
                let owners: Vec<_> = candidates.clone().filter(has_place).collect();
                let is_one_group = owners.iter().all(|it| self.all[*it].group == self.all[owners[0]].group);
                match owners.first() {
                    // An older member of the group has lost the partition, and has not been told yet.
                    Some(newest) if is_one_group => Some(*newest),
                    // Members of several groups can have sent it.
                    Some(_) => None,
                    None => candidates.find(|index| self.goes_on(&self.all[*index], entry)),
                }
            }
            // A client with another id is another client, and one without idempotence has no id.
            _ if has_identity || slot.1 == Purpose::Write => {
                candidates.find(|index| self.goes_on(&self.all[*index], entry))
            }
            _ => candidates.next(),
        }
    }

    /// Whether the request goes on with the work of a client that has no id of its own.
    fn goes_on(&self, client: &Client, entry: &Entry) -> bool {
        let topic =
            |entry: &'_ Entry| entry.facts.iter().find_map(Fact::place).map(|place| place.topic.clone());
        let is_related =
            |last: &Entry| entry.step.ms - last.step.ms <= SILENCE_MS_MAX || topic(last) == topic(entry);
        let mut last_steps = client.connections.values().map(|connection| self.last_steps[connection]);
        !client.has_identity && (client.connections.is_empty() || last_steps.any(is_related))
    }

    fn can_open(&self, client: &Client, entry: &Entry, slot: Slot) -> bool {
        let state = |connection: &u64| self.state(*connection, entry.serial);
        let has_role = if slot.1.is_of_producer() { client.produces } else { client.consumes };
        let is_same_group = entry.group.is_none() || client.group.is_none() || entry.group == client.group;
        let is_alive = client.connections.is_empty()
            || client.connections.values().any(|it| state(it) != ConnectionState::ClosedByClient);
        let is_slot_free =
            client.connections.get(&slot).is_none_or(|it| state(it) == ConnectionState::Broken);
        has_role
            && is_same_group
            && is_alive
            && is_slot_free
            && !client.is_gone
            && client.is_service == entry.is_service
    }

    /// Just before the step with this serial.
    fn state(&self, connection: u64, serial: u64) -> ConnectionState {
        let last = self.last_steps[&connection];
        // The proxy may see the end only after the client has connected again. An answer with an error ends no connection.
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
    fn see(&mut self, entry: &Entry, purpose: Purpose) {
        if purpose.is_of_producer() {
            self.produces = true;
            return;
        }
        self.consumes = true;
        if entry.group.is_some() {
            self.group.clone_from(&entry.group);
        }
        for fact in &entry.facts {
            match fact {
                Fact::Assigned(places) => {
                    self.places.clone_from(places);
                    self.is_gone = false;
                }
                Fact::Left => self.is_gone = true,
                _ => {}
            }
        }
    }
}
