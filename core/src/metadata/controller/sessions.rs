//! Broker sessions: the active controller's record of each broker's last heartbeat, from which it decides when
//! to fence the broker.
//!
//! Sessions are not persisted, so a new controller restarts all of them. A session expires after
//! `broker.session.timeout.ms` without a heartbeat. It expires much sooner if the broker's host resets
//! connections and refuses new ones, which shows that the process has exited. A controller that was itself
//! stalled cannot know which brokers missed their heartbeats, and grants every broker a short extension.

use crate::ids::{BrokerEpoch, BrokerId, Offset};
use crate::metadata::image::MetadataImage;
use crate::metadata::records::BrokerState;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Instant;
use std::time::Duration;

/// The timeouts of broker sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionLimits {
    /// The time without a heartbeat after which a broker's session expires (`broker.session.timeout.ms`).
    pub session_timeout: Duration,
    /// The shorter session timeout that applies once a broker's address for traffic between nodes has reset a
    /// connection and refuses new ones, which shows that its process has exited.
    pub refused_session_timeout: Duration,
    /// The interval between a broker's heartbeats (`broker.heartbeat.interval.ms`). A controller that notices a
    /// deadline more than two intervals late assumes that it was stalled itself.
    pub heartbeat_interval: Duration,
}

impl Default for SessionLimits {
    fn default() -> Self {
        Self {
            session_timeout: Duration::from_millis(1800),
            refused_session_timeout: Duration::from_millis(600),
            heartbeat_interval: Duration::from_millis(300),
        }
    }
}

/// A broker session that has timed out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpiredSession {
    pub id: BrokerId,
    /// The time since the broker's last heartbeat. If the controller started or extended the session without a
    /// heartbeat, this counts from the heartbeat time that it assumed.
    pub idle_time: Duration,
    /// Whether the shorter `refused_session_timeout` applied, because the controller's connection to the broker
    /// was reset and the broker then refused a new one.
    pub is_refused: bool,
}

/// The active controller's liveness state for one broker incarnation.
#[derive(Clone, Copy, Debug)]
struct BrokerSession {
    epoch: BrokerEpoch,
    last_heartbeat: Instant,
    /// The offset up to which the broker has applied the metadata log.
    applied: Offset,
    /// During a controlled shutdown, the metadata offset after the broker's `Stopping` record. The other
    /// brokers must apply the log up to it before the broker may exit.
    shutdown_offset: Option<Offset>,
}

/// The liveness state from which the active controller decides when to fence a broker: each broker's last
/// heartbeat, and the failures of connections to it. Other nodes have no sessions, and record only the
/// connection failures.
#[derive(Debug, Default)]
pub struct BrokerSessions {
    limits: SessionLimits,
    is_active: bool,
    brokers: SortedMap<BrokerId, BrokerSession>,
    /// The brokers that reset this node's connection and then refused a new one, each with the time of the
    /// reset. Every node records this, in case it becomes the active controller.
    refused_since: SortedMap<BrokerId, Instant>,
    /// For each broker, the time of the first reset of a connection to it since it was last reachable. A
    /// refused connection shortens the broker's session only after such a reset.
    reset_at: SortedMap<BrokerId, Instant>,
    /// For each broker, the epoch of its newest known registration. A newer registration clears the connection
    /// failures recorded in `refused_since` and `reset_at`.
    epochs: SortedMap<BrokerId, BrokerEpoch>,
    /// The brokers whose sessions this controller has started at its activation, and that have since sent neither
    /// a heartbeat nor a registration. An expiry also removes a broker.
    unconfirmed: SortedSet<BrokerId>,
}

impl BrokerSessions {
    /// Creates a tracker of broker sessions. It has no sessions until `activate` is called.
    pub fn new(limits: SessionLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Returns the current session timeouts.
    pub const fn limits(&self) -> SessionLimits {
        self.limits
    }

    /// Replaces the session timeouts. The new values also apply to existing sessions.
    pub fn configure(&mut self, limits: SessionLimits) {
        self.limits = limits;
    }

    /// Starts a session for every broker that is not fenced, when this node becomes the active controller.
    ///
    /// Each session expires after `session_timeout`, except that these brokers get the shorter
    /// `refused_session_timeout`:
    ///
    /// - A broker that has reset this node's connection and refuses new ones. Its timeout counts from the
    ///   reset.
    /// - `timed_out_controller`, the previous controller whose timeout caused this election. If it is alive, it
    ///   learns of its successor immediately.
    pub fn activate(&mut self, now: Instant, image: &MetadataImage, timed_out_controller: Option<BrokerId>) {
        self.sync_registrations(image);
        self.is_active = true;
        self.brokers.clear();
        for (id, registration) in image.brokers() {
            if registration.state == BrokerState::Fenced {
                continue;
            }
            // Backdate the session no further than to expire now, because this controller could not have
            // expired it earlier.
            let earliest = now - self.limits.refused_session_timeout;
            let last_heartbeat = match self.refused_since.get(&id) {
                Some(since) => now.min(*since).max(earliest),
                None if timed_out_controller == Some(id) => {
                    now - (self.limits.session_timeout - self.limits.refused_session_timeout)
                }
                None => now,
            };
            let is_stopping = registration.state == BrokerState::Stopping;
            let session = BrokerSession {
                epoch: registration.epoch,
                last_heartbeat,
                applied: Offset::ZERO,
                shutdown_offset: is_stopping.then(|| image.offset()),
            };
            self.brokers.insert(id, session);
        }
        self.unconfirmed = self.brokers.keys().copied().collect();
    }

    /// Records that a new process of broker `id` runs. Returns whether its registration must wait until the other
    /// brokers have made contact or are fenced, which takes at most one session timeout.
    ///
    /// A registration removes the broker from its ISRs. After all brokers were killed, a broker that never returns
    /// would so become the only eligible replica. Brokers that are fenced together all stay eligible.
    pub(crate) fn should_defer_registration(&mut self, id: BrokerId) -> bool {
        self.unconfirmed.remove(&id);
        self.brokers.contains_key(&id) && !self.unconfirmed.is_empty()
    }

    /// Drops all sessions, when this node stops being the active controller.
    pub fn deactivate(&mut self) {
        self.is_active = false;
        self.brokers.clear();
    }

    /// Whether this node is the active controller.
    pub const fn is_active(&self) -> bool {
        self.is_active
    }

    /// Records a heartbeat from a broker that has applied the metadata log up to `applied`: clears the broker's
    /// connection failures and, on the active controller, starts or extends its session. A heartbeat with an
    /// outdated `epoch` does not extend the session.
    pub fn record_heartbeat(&mut self, now: Instant, id: BrokerId, epoch: BrokerEpoch, applied: Offset) {
        self.refused_since.remove(&id);
        self.reset_at.remove(&id);
        if !self.is_active {
            return;
        }
        self.unconfirmed.remove(&id);
        let session = self.brokers.entry(id).or_insert(BrokerSession {
            epoch,
            last_heartbeat: now,
            applied,
            shutdown_offset: None,
        });
        if session.epoch < epoch {
            *session = BrokerSession { epoch, last_heartbeat: now, applied, shutdown_offset: None };
        } else if session.epoch == epoch {
            session.last_heartbeat = session.last_heartbeat.max(now);
            session.applied = session.applied.max(applied);
        }
    }

    /// Records that a broker has started a controlled shutdown. It may exit once all other active brokers have
    /// applied the metadata log up to `offset`. Does nothing if the broker has no session or its shutdown has
    /// already started.
    pub(crate) fn start_shutdown(&mut self, id: BrokerId, offset: Offset) {
        if let Some(session) = self.brokers.get_mut(&id) {
            session.shutdown_offset.get_or_insert(offset);
        }
    }

    /// Whether a broker in controlled shutdown may exit, because all other active brokers have applied the
    /// metadata that names the new leaders.
    pub(crate) fn can_stop(&self, id: BrokerId, image: &MetadataImage) -> bool {
        let Some(shutdown_offset) = self.brokers.get(&id).and_then(|session| session.shutdown_offset) else {
            return false;
        };
        image.offset() >= shutdown_offset
            && image.brokers().filter(|(other, registration)| *other != id && registration.is_active()).all(
                |(other, _)| {
                    self.brokers.get(&other).is_some_and(|session| session.applied >= shutdown_offset)
                },
            )
    }

    /// Clears the recorded connection failures of each broker that has registered again according to `image`.
    /// Call this before the `on_link_...` methods.
    ///
    /// Those failures belong to the broker's previous process, and must not shorten the session of the new one.
    /// The new process may already lead partitions, even if this node has never connected to it.
    pub fn sync_registrations(&mut self, image: &MetadataImage) {
        for (id, registration) in image.brokers() {
            if self.epochs.get(&id) < Some(&registration.epoch) {
                self.epochs.insert(id, registration.epoch);
                self.on_link_up(id);
            }
        }
    }

    /// Records that this node has established a connection to broker `id`, which clears earlier resets and
    /// refusals.
    pub fn on_link_up(&mut self, id: BrokerId) {
        self.refused_since.remove(&id);
        self.reset_at.remove(&id);
    }

    /// Records that this node's connection to broker `id` was reset. If the broker then refuses a connection
    /// attempt, its session expires after the shorter `refused_session_timeout`.
    pub fn on_link_reset(&mut self, now: Instant, id: BrokerId) {
        self.reset_at.entry(id).or_insert(now);
    }

    /// Records that broker `id` refused a connection attempt from this node. If an earlier connection to the
    /// broker was reset, its process has exited, and its session expires after the shorter
    /// `refused_session_timeout`. Otherwise the refusal is ignored, because the process may not be listening
    /// yet.
    pub fn on_link_refused(&mut self, id: BrokerId) {
        if let Some(since) = self.reset_at.get(&id) {
            self.refused_since.entry(id).or_insert(*since);
        }
    }

    /// Whether broker `id` has a session that has not timed out.
    pub(crate) fn is_alive(&self, now: Instant, id: BrokerId) -> bool {
        self.brokers.get(&id).is_some_and(|session| now < self.deadline(id, session))
    }

    /// Removes and returns the expired broker sessions. If the earliest deadline passed more than two heartbeat
    /// intervals ago, the controller itself was probably stalled. In that case this returns no sessions, and
    /// extends all of them so that live brokers can send a heartbeat.
    pub(crate) fn take_expired(&mut self, now: Instant) -> Vec<ExpiredSession> {
        let due: Vec<BrokerId> = self
            .brokers
            .iter()
            .filter(|(id, session)| self.deadline(**id, session) <= now)
            .map(|(id, _)| *id)
            .collect();
        let first = due.iter().filter_map(|id| Some(self.deadline(*id, self.brokers.get(id)?))).min();
        if first.is_some_and(|first| now.since(first) > self.limits.heartbeat_interval * 2) {
            for session in self.brokers.values_mut() {
                session.last_heartbeat =
                    session.last_heartbeat.max(now - self.limits.refused_session_timeout / 2);
            }
            return Vec::new();
        }
        let mut expired = Vec::new();
        for id in due {
            let Some(session) = self.brokers.remove(&id) else { continue };
            self.unconfirmed.remove(&id);
            let (idle_time, is_refused) =
                (now.since(session.last_heartbeat), self.refused_since.contains_key(&id));
            expired.push(ExpiredSession { id, idle_time, is_refused });
        }
        expired
    }

    /// Returns the time at which the next broker session expires unless a heartbeat arrives first, or `None` if
    /// there are no sessions.
    pub fn next_timeout(&self) -> Option<Instant> {
        self.brokers.iter().map(|(id, session)| self.deadline(*id, session)).min()
    }

    fn deadline(&self, id: BrokerId, session: &BrokerSession) -> Instant {
        let is_refused = self.refused_since.contains_key(&id);
        session.last_heartbeat
            + if is_refused { self.limits.refused_session_timeout } else { self.limits.session_timeout }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::records::{BrokerRegistration, Record};

    fn at(ms: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(ms)
    }

    fn image(brokers: &[(i32, BrokerState)]) -> MetadataImage {
        let records: Vec<_> = brokers
            .iter()
            .map(|(id, state)| Record::RegisterBroker {
                id: BrokerId(*id),
                registration: BrokerRegistration {
                    incarnation: [0; 16],
                    epoch: BrokerEpoch(1),
                    endpoints: Vec::new(),
                    rack: None,
                    state: *state,
                    directory_id: [0; 16],
                    features: Vec::new(),
                },
            })
            .collect();
        MetadataImage::default().replayed(&records)
    }

    fn active_sessions(brokers: &[i32]) -> (BrokerSessions, MetadataImage) {
        let brokers: Vec<_> = brokers.iter().map(|id| (*id, BrokerState::Active)).collect();
        let image = image(&brokers);
        let mut sessions = BrokerSessions::new(SessionLimits::default());
        sessions.activate(at(1000), &image, None);
        (sessions, image)
    }

    fn heartbeat(sessions: &mut BrokerSessions, ms: u64, id: i32) {
        sessions.record_heartbeat(at(ms), BrokerId(id), BrokerEpoch(1), Offset(5));
    }

    fn expired(sessions: &mut BrokerSessions, ms: u64) -> Vec<i32> {
        sessions.take_expired(at(ms)).iter().map(|expired| expired.id.0).collect()
    }

    #[test]
    fn a_registration_waits_until_each_other_broker_has_made_contact_or_has_expired() {
        let (mut sessions, _) = active_sessions(&[1, 2, 3]);
        assert!(!sessions.should_defer_registration(BrokerId(4)), "a fenced or new broker is in no ISR");
        assert!(sessions.should_defer_registration(BrokerId(1)));
        heartbeat(&mut sessions, 1100, 3);
        assert!(!sessions.should_defer_registration(BrokerId(2)));
        assert!(!sessions.should_defer_registration(BrokerId(1)));

        let (mut sessions, _) = active_sessions(&[1, 2, 3]);
        heartbeat(&mut sessions, 1100, 2);
        assert!(sessions.should_defer_registration(BrokerId(1)));
        assert_eq!(expired(&mut sessions, 2800), [1, 3]);
        assert!(!sessions.should_defer_registration(BrokerId(2)));
    }

    #[test]
    fn a_session_expires_without_heartbeats_and_heartbeats_extend_it() {
        let (mut sessions, _) = active_sessions(&[1, 2]);
        assert_eq!(sessions.next_timeout(), Some(at(2800)), "all sessions start with the full timeout");
        heartbeat(&mut sessions, 2000, 1);
        assert_eq!(expired(&mut sessions, 2799), []);
        assert_eq!(expired(&mut sessions, 2800), [2]);
        assert!(sessions.is_alive(at(2800), BrokerId(1)) && !sessions.is_alive(at(2800), BrokerId(2)));
        assert_eq!(sessions.next_timeout(), Some(at(3800)));
        assert_eq!(expired(&mut sessions, 2900), [], "a session expires only once");
    }

    #[test]
    fn a_pause_of_three_quarters_of_a_second_expires_no_session() {
        let (mut sessions, _) = active_sessions(&[1]);
        for start in (1000..20_000).step_by(1050) {
            heartbeat(&mut sessions, start, 1);
            assert_eq!(expired(&mut sessions, start + 1050), []);
        }
    }

    #[test]
    fn a_reset_and_a_refused_connection_shorten_the_session() {
        let (mut sessions, _) = active_sessions(&[1, 2]);
        heartbeat(&mut sessions, 2000, 1);
        sessions.on_link_refused(BrokerId(1));
        assert_eq!(
            sessions.next_timeout(),
            Some(at(2800)),
            "a refused connection without a reset is ignored"
        );
        sessions.on_link_reset(at(2100), BrokerId(1));
        sessions.on_link_refused(BrokerId(1));
        assert_eq!(sessions.next_timeout(), Some(at(2600)));
        heartbeat(&mut sessions, 2500, 1);
        assert_eq!(sessions.next_timeout(), Some(at(2800)), "a heartbeat restores the full timeout");
        sessions.on_link_reset(at(2510), BrokerId(1));
        sessions.on_link_refused(BrokerId(1));
        sessions.on_link_up(BrokerId(1));
        assert_eq!(expired(&mut sessions, 2800), [2], "an accepted connection restores the full timeout");
    }

    #[test]
    fn a_new_controller_uses_connection_failures_from_before_its_election() {
        let (mut sessions, image) = active_sessions(&[1, 2]);
        sessions.deactivate();
        assert_eq!(sessions.next_timeout(), None);
        sessions.on_link_reset(at(5000), BrokerId(2));
        sessions.on_link_refused(BrokerId(2));
        sessions.activate(at(5500), &image, None);
        assert_eq!(expired(&mut sessions, 5650), [2]);
        assert_eq!(sessions.next_timeout(), Some(at(7300)));
    }

    #[test]
    fn a_new_registration_clears_earlier_connection_failures() {
        let (mut sessions, image) = active_sessions(&[2]);
        let id = BrokerId(2);
        sessions.deactivate();
        sessions.on_link_reset(at(5000), id);
        sessions.on_link_refused(id);
        let mut registration = BrokerRegistration::clone(image.broker(id).unwrap());
        registration.epoch = BrokerEpoch(2);
        sessions.activate(at(9000), &image.replayed(&[Record::RegisterBroker { id, registration }]), None);
        assert_eq!(sessions.next_timeout(), Some(at(10_800)));
    }

    #[test]
    fn a_timed_out_controller_gets_a_short_session_from_its_successor() {
        let (mut sessions, image) = active_sessions(&[1, 2]);
        sessions.deactivate();
        sessions.activate(at(5000), &image, Some(BrokerId(2)));
        assert_eq!(sessions.next_timeout(), Some(at(5600)));
        heartbeat(&mut sessions, 5500, 2);
        assert_eq!(sessions.next_timeout(), Some(at(6800)), "the previous controller was only slow");
        sessions.activate(at(6000), &image, Some(BrokerId(2)));
        assert_eq!(expired(&mut sessions, 6600), [2]);
    }

    #[test]
    fn a_stalled_controller_expires_no_sessions() {
        let (mut sessions, _) = active_sessions(&[1, 2]);
        assert_eq!(expired(&mut sessions, 60_000), []);
        heartbeat(&mut sessions, 60_100, 1);
        let next = sessions.next_timeout().expect("broker 2 has sent no heartbeat");
        assert!(next > at(60_000) && next < at(62_000), "{next:?}");
        assert_eq!(sessions.take_expired(next).len(), 1);
    }

    #[test]
    fn a_heartbeat_of_an_older_epoch_does_not_extend_the_session() {
        let (mut sessions, _) = active_sessions(&[1]);
        sessions.record_heartbeat(at(2000), BrokerId(1), BrokerEpoch(7), Offset(9));
        heartbeat(&mut sessions, 3000, 1);
        assert_eq!(sessions.next_timeout(), Some(at(3800)));
    }

    #[test]
    fn a_broker_can_stop_once_the_others_know_the_new_leaders() {
        let (mut sessions, _) = active_sessions(&[1, 2, 3]);
        let image = image(&[(1, BrokerState::Stopping), (2, BrokerState::Active), (3, BrokerState::Fenced)]);
        assert!(!sessions.can_stop(BrokerId(1), &image), "the broker has not requested a shutdown");
        sessions.start_shutdown(BrokerId(1), Offset(3));
        assert!(!sessions.can_stop(BrokerId(1), &image));
        sessions.record_heartbeat(at(2000), BrokerId(2), BrokerEpoch(1), Offset(2));
        assert!(!sessions.can_stop(BrokerId(1), &image), "broker 2 lags");
        sessions.record_heartbeat(at(2000), BrokerId(2), BrokerEpoch(1), Offset(3));
        assert!(sessions.can_stop(BrokerId(1), &image), "fenced brokers do not count");
    }
}
