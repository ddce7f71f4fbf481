//! Distributes the application's demand for records among the brokers.
//!
//! Each unit of demand is assigned to only one broker: while a fetch is in flight, its share cannot be
//! requested from another broker. A broker that returns records therefore receives most of the demand, and
//! brokers that returned none are polled periodically with fetches that do not wait.

use std::time::Duration;

use super::ShareMemberSettings;
use super::session::ClientShareSession;
use crate::ids::BrokerId;
use crate::sorted::SortedMap;
use crate::time::Instant;

/// The interval at which a share group member polls a broker without records while other brokers have records.
///
/// It also caps the wait of a ShareFetch that could delay records from other brokers. That applies to a broker
/// with records if the member fetches from several brokers, and to all brokers if the application requests
/// fewer records than there are brokers.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A planned ShareFetch: the broker, the number of records to request, and the maximum wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordRequest {
    pub(super) broker: BrokerId,
    pub(super) records_max: u64,
    pub(super) wait: Duration,
}

/// Plans ShareFetch requests for the `demand` records that the application will still accept, divided among the
/// brokers that can accept a fetch now. Records requested by in-flight fetches count towards the demand.
pub(super) fn distribute(
    now: Instant,
    demand: u64,
    settings: &ShareMemberSettings,
    sessions: &SortedMap<BrokerId, ClientShareSession>,
) -> Vec<RecordRequest> {
    let mut remaining =
        demand.saturating_sub(sessions.values().map(ClientShareSession::records_requested).sum());
    if remaining == 0 {
        return Vec::new();
    }
    let any_has_records =
        sessions.values().any(|session| session.has_recent_records() && session.has_partitions());
    let mut ready: Vec<_> = sessions
        .iter()
        .filter(|(_, session)| session.can_fetch(now) && (!any_has_records || session.should_poll(now)))
        // Brokers whose last fetch was empty come first. Within each group, the least recently fetched broker
        // comes first.
        .map(|(broker, session)| (session.has_recent_records(), session.last_fetch_at(), *broker))
        .collect();
    ready.sort_unstable();
    let active_sessions = sessions.values().filter(|session| session.has_partitions()).count().max(1) as u64;
    let mut requests = Vec::new();
    for (index, (has_records, _, broker)) in ready.iter().enumerate() {
        let (records_max, wait) = match (*has_records, any_has_records) {
            (false, true) => ((remaining / active_sessions).max(1), Duration::ZERO),
            (true, _) if active_sessions > 1 => {
                (remaining.div_ceil((ready.len() - index) as u64), POLL_INTERVAL)
            }
            _ => (remaining.div_ceil((ready.len() - index) as u64), settings.fetch_wait_max),
        };
        // With fewer records than brokers, some brokers receive no fetch. Limit the wait so that they are
        // polled soon.
        let wait = if demand < active_sessions { wait.min(POLL_INTERVAL) } else { wait };
        requests.push(RecordRequest {
            broker: *broker,
            records_max,
            wait: wait.min(settings.fetch_wait_max),
        });
        remaining -= records_max;
        if remaining == 0 {
            break;
        }
    }
    requests
}
