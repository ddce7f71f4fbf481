//! The members of groups as the proxies see them: who has which partitions, and who works on records.

use crate::Request;
use crate::timeline::{Fact, Place};
use crate::trouble::plan::Sighting;
use crate::trouble::usage::Sender;
use highwater_core::sorted::SortedMap;
use std::time::Duration;
use tokio::time::Instant;

/// A member that sends no heartbeat for so long has gone. Clients send one every 3 seconds by default.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// A write of another `client.id` counts as a result only so soon after the fetch.
const WORK_TIME_MAX: Duration = Duration::from_secs(2);

/// The ids of a group and of its member.
pub(crate) type MemberKey = (String, String);

#[derive(Debug, Default)]
pub(crate) struct Readers {
    members: SortedMap<MemberKey, Member>,
}

#[derive(Debug)]
struct Member {
    client: String,
    is_service: bool,
    /// That of its last request to the group, while it is open.
    connection: Option<u64>,
    places: Vec<Place>,
    heard: Instant,
    fetched: Option<Instant>,
}

impl Member {
    /// A fetch names no member, so the `client.id` and the partition have to tell.
    fn has_sent(&self, fetch: Sighting<'_>) -> bool {
        let mut places = fetch.facts.iter().filter_map(Fact::place);
        self.client == fetch.client
            && self.is_service == fetch.is_service
            && places.any(|place| self.places.contains(place))
    }

    /// Whether a write can be the result of records that this member has fetched.
    fn works_for(&self, write: Sighting<'_>) -> bool {
        let Some(fetched) = self.fetched else { return false };
        let mut written = write.facts.iter().filter_map(Fact::place);
        let reads_that_topic = written.any(|place| self.places.iter().any(|own| own.topic == place.topic));
        let is_same_program = self.is_service == write.is_service
            && (self.is_service || self.client == write.client || fetched.elapsed() < WORK_TIME_MAX);
        is_same_program && !reads_that_topic
    }
}

impl Readers {
    /// Takes note of a request that has succeeded. `member` is the id that it names, if any.
    pub(super) fn see(&mut self, seen: Sighting<'_>, member: Option<&str>) -> Sender {
        self.members.retain(|_, member| member.heard.elapsed() < SILENCE_MAX);
        if let (Some(group), Some(member)) = (seen.group, member) {
            self.hear((group.to_owned(), member.to_owned()), seen);
        }
        let mut sender = Sender { is_member: member.is_some(), writes_result: false };
        match seen.request {
            Request::Fetch | Request::ShareFetch => {
                for member in self.members.values_mut().filter(|member| member.has_sent(seen)) {
                    member.fetched = Some(Instant::now());
                    sender.is_member = true;
                }
            }
            Request::Produce => sender.writes_result = self.members.values().any(|it| it.works_for(seen)),
            _ => {}
        }
        sender
    }

    /// The members that can have sent this fetch.
    pub(super) fn senders_of(&self, fetch: Sighting<'_>) -> Vec<MemberKey> {
        self.members.iter().filter(|(_, member)| member.has_sent(fetch)).map(|(key, _)| key.clone()).collect()
    }

    /// Forgets the members of the services, and returns them.
    pub(super) fn take_services(&mut self) -> Vec<MemberKey> {
        self.members.take_if(|_, member| member.is_service).into_iter().map(|(key, _)| key).collect()
    }

    /// The same for those whose connection has ended.
    pub(super) fn take_disconnected_services(&mut self) -> Vec<MemberKey> {
        let taken = self.members.take_if(|_, member| member.is_service && member.connection.is_none());
        taken.into_iter().map(|(key, _)| key).collect()
    }

    pub(super) fn connection_closed(&mut self, connection: u64) {
        for member in self.members.values_mut().filter(|member| member.connection == Some(connection)) {
            member.connection = None;
        }
    }

    fn hear(&mut self, key: MemberKey, seen: Sighting<'_>) {
        if seen.facts.iter().any(|fact| matches!(fact, Fact::Left)) {
            self.members.remove(&key);
            return;
        }
        let member = self.members.entry(key).or_insert_with(|| Member {
            client: seen.client.to_owned(),
            is_service: seen.is_service,
            connection: None,
            places: Vec::new(),
            heard: Instant::now(),
            fetched: None,
        });
        member.heard = Instant::now();
        member.connection = Some(seen.connection);
        for fact in seen.facts {
            if let Fact::Assigned(places) = fact {
                member.places.clone_from(places);
            }
        }
    }

    /// A test begins. What members have fetched before is not the input of its writes.
    pub(crate) fn forget_fetches(&mut self) {
        self.members.values_mut().for_each(|member| member.fetched = None);
    }

    /// For a LeaveGroup that lists its members.
    pub(super) fn left(&mut self, group: &str, member: &str) {
        self.members.remove(&(group.to_owned(), member.to_owned()));
    }
}
