//! The controller's side of registration. [`BrokerRegistrar`] replies to brokers' requests and fences brokers
//! whose sessions expire.
//!
//! Sessions and replies are based on the committed metadata, not on the image that `NodeView` publishes. That
//! image waits for the disk, so it may still show a fenced broker as active, and that broker would then be
//! granted a lease.

use super::is_only_broker;
use super::report;
use crate::controller::ControllerCell;
use crate::partition::PartitionShell;
use crate::peers::{FrameHandler, LinkWatcher, peer_address};
use crate::registration::healing::HealingService;
use crate::runtime::cell::CellLock;
use crate::runtime::counters::NodeCounters;
use crate::runtime::timers::DeadlineHandler;
use crate::view::NodeView;
use highwater_core::cell::quorum::NotController;
use highwater_core::config::BrokerConfig;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::peer::{
    BROKER_MESSAGE_VERSION, BrokerReplyBody, BrokerRequest, BrokerRequestBody,
};
use highwater_core::metadata::{
    BrokerState, CommittedMetadata, ExpiredSession, MetadataImage, Record, SessionLimits,
};
use highwater_core::registration::handler::{
    BrokerSessionTracker, ControllerTask, PlannedBrokerResult, ReceivedBrokerRequest,
};
use highwater_core::time::Instant;
use highwater_core::transport::{Frame, FrameKind, LinkEvent, PeerIdentity, TrafficClass};
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The session timeout is divided by this number for a broker whose peer address refuses connections, so that a
/// dead process is fenced sooner.
const CONNECTION_REFUSED_TIMEOUT_DIVISOR: u32 = 3;

/// Handles brokers' registrations, heartbeats and other requests on the active controller, and tracks their
/// sessions.
pub(crate) struct BrokerRegistrar {
    id: BrokerId,
    me: Weak<Self>,
    shell: Arc<PartitionShell>,
    view: Arc<NodeView>,
    controller: Arc<ControllerCell>,
    counters: Arc<NodeCounters>,
    healing: Arc<HealingService>,
    cell: CellLock<BrokerSessionTracker>,
}

impl fmt::Debug for BrokerRegistrar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrokerRegistrar").field("id", &self.id).finish_non_exhaustive()
    }
}

impl BrokerRegistrar {
    /// Creates the controller's handler of broker registrations, and subscribes it to brokers' requests and to
    /// events of peer connections. It registers no broker until this node is the active controller.
    pub(crate) fn new(
        shell: Arc<PartitionShell>,
        view: Arc<NodeView>,
        controller: Arc<ControllerCell>,
        counters: Arc<NodeCounters>,
        healing: Arc<HealingService>,
    ) -> Arc<Self> {
        let registrar = Arc::new_cyclic(|me: &Weak<Self>| Self {
            id: view.id(),
            me: me.clone(),
            shell,
            view,
            controller,
            counters,
            healing,
            cell: CellLock::new(BrokerSessionTracker::default()),
        });
        let handler: Weak<dyn FrameHandler> = registrar.me.clone();
        registrar.shell.peers.register_handler(FrameKind::BrokerRequest, handler);
        let watcher: Weak<dyn LinkWatcher> = registrar.me.clone();
        registrar.shell.peers.watch_links(watcher);
        registrar
    }

    /// Returns the service that receives the brokers' storage reports and downtimes.
    pub(crate) fn healing(&self) -> &Arc<HealingService> {
        &self.healing
    }

    /// Starts or ends the tracking of broker sessions after a possible change of controller or brokers.
    /// Sessions are tracked while this node is the active controller and another broker is registered. When
    /// tracking starts, every broker gets a new session and elections are re-evaluated.
    pub(crate) fn controller_changed(&self) {
        // The order matters: the metadata of an active controller include everything that its predecessors
        // committed.
        let is_active = self.controller.is_active();
        let Some(image) = self.controller.committed_image() else { return };
        let should_track = is_active && !is_only_broker(&image, self.id);
        if self.cell.lock().is_ok_and(|tracker| should_track == tracker.is_active()) {
            return;
        }
        let limits = self.limits(&image);
        let silent_predecessor = self.controller.silent_predecessor();
        let now = self.shell.control_clock().mono();
        let Ok(mut tracker) = self.cell.lock() else { return };
        if should_track == tracker.is_active() {
            return;
        }
        if should_track {
            tracker.activate(
                now,
                limits,
                (&image, silent_predecessor),
                rebalance_interval(&self.view.broker_config()),
            );
        } else {
            tracker.deactivate();
        }
        self.arm_timer(&mut tracker);
        drop(tracker);
        if should_track {
            tracing::debug!("starting new sessions for all brokers");
            self.reconsider_elections();
        }
    }

    /// Updates peer addresses and broker sessions after `committed` was applied to the metadata image `before`.
    /// On the active controller, also logs replica failures and leader elections.
    pub(crate) fn metadata_applied(&self, before: &MetadataImage, committed: &CommittedMetadata) {
        self.healing.metadata_applied(&committed.image, &committed.records);
        for record in &committed.records {
            match record {
                Record::RegisterBroker { id, registration } if *id != self.id => {
                    self.shell.peers.set_address(*id, peer_address(registration));
                }
                Record::UnregisterBroker { id, .. } if *id != self.id => {
                    self.shell.peers.set_address(*id, None);
                }
                _ => {}
            }
        }
        self.controller_changed();
        if committed.image.has_agreed_settings_changed(before)
            && let Some(image) = self.controller.committed_image()
        {
            // Update the limits before replying to the broker that announced a longer timeout, because the
            // reply grants it a lease of that length.
            let limits = self.limits(&image);
            self.with_tracker(|tracker| tracker.sessions_mut().configure(limits));
            self.reconsider_elections();
        }
        if self.controller.is_active() && self.controller.should_log(committed) {
            report::log_failures(committed);
            report::log_rollbacks(before, committed);
            report::log_elections(before, committed, &self.counters);
        }
    }

    /// Initializes the peer addresses of all other brokers from the metadata image at the node's start.
    pub(crate) fn initialize(&self, image: &MetadataImage) {
        for (id, registration) in image.brokers().filter(|(id, _)| *id != self.id) {
            if let Some(address) = peer_address(registration) {
                self.shell.peers.set_address(id, Some(address));
            }
        }
        self.controller_changed();
    }

    /// Returns the timeouts of the broker sessions, or `None` if this node tracks no sessions.
    pub(crate) fn active_limits(&self) -> Option<SessionLimits> {
        let mut tracker = self.cell.lock().ok()?;
        tracker.is_active().then(|| tracker.sessions_mut().limits())
    }

    fn limits(&self, image: &MetadataImage) -> SessionLimits {
        session_limits(&image.broker_config(self.id, self.view.static_config()))
    }

    fn arm_timer(&self, tracker: &mut BrokerSessionTracker) {
        if let Some(next) = tracker.deadline_to_arm() {
            let me: Weak<dyn DeadlineHandler> = self.me.clone();
            self.shell.control_timers.arm(next, me);
        }
    }

    fn with_tracker<R>(&self, action: impl FnOnce(&mut BrokerSessionTracker) -> R) -> Option<R> {
        let mut tracker = self.cell.lock().ok()?;
        let result = action(&mut tracker);
        self.arm_timer(&mut tracker);
        Some(result)
    }

    fn handle_request(&self, requester: ReceivedBrokerRequest) {
        let Some(image) = self.controller.committed_image() else { return };
        let now = self.shell.control_clock().mono();
        if matches!(requester.request.body, BrokerRequestBody::Register(_)) {
            // The request can overtake the notification that this node has become the active controller.
            self.controller_changed();
            if self.with_tracker(|tracker| requester.should_defer(tracker.sessions_mut())) == Some(true) {
                return self.reply(&requester, Err(NotController));
            }
        }
        let is_alive = self
            .with_tracker(|tracker| requester.record_heartbeat(now, tracker.sessions_mut(), &image))
            .unwrap_or(false);
        let (me, planner) = (self.me.clone(), requester.clone());
        self.controller.submit(
            |controller| planner.plan(controller, self.view.plan_context(), is_alive),
            move |outcome| {
                if let Some(me) = me.upgrade() {
                    me.reply(&requester, outcome);
                }
            },
        );
    }

    fn reply(&self, requester: &ReceivedBrokerRequest, outcome: Result<PlannedBrokerResult, NotController>) {
        let Some(image) = self.controller.committed_image() else { return };
        let now = self.shell.control_clock().mono();
        let is_followed = self.controller.has_leader_lease();
        let reply = self.with_tracker(|tracker| {
            requester.reply(now, tracker.sessions_mut(), (&image, is_followed), outcome)
        });
        let Some(reply) = reply else { return };
        let broker = requester.from.0;
        let is_registration = matches!(requester.request.body, BrokerRequestBody::Register(_));
        match &reply.body {
            BrokerReplyBody::Registered { broker_epoch } => {
                tracing::info!(broker, broker_epoch = broker_epoch.0, "a broker has registered");
            }
            BrokerReplyBody::Rejected(reason) if is_registration => {
                tracing::warn!(broker, why = %reason, "rejected a broker's registration");
            }
            BrokerReplyBody::Rejected(reason) => {
                tracing::warn!(broker, why = %reason, "rejected a broker's request; the broker must register again");
            }
            _ => {}
        }
        let frame = Frame::new(FrameKind::BrokerReply, BROKER_MESSAGE_VERSION, reply.encode());
        if let Err(error) = self.shell.peers.send(requester.from, TrafficClass::Control, frame) {
            tracing::debug!(broker, %error, "cannot send a reply to a broker");
        }
    }

    fn fence(&self, expired: Vec<ExpiredSession>) {
        let brokers: Vec<BrokerId> = expired.iter().map(|expired| expired.id).collect();
        let image = self.view.image();
        let was_stopping =
            move |id| image.broker(id).is_some_and(|broker| broker.state == BrokerState::Stopping);
        self.controller.submit(
            |controller| controller.plan_fence_brokers(self.view.plan_context(), &brokers),
            move |fenced| {
                let Ok(fenced) = fenced else { return };
                for expired in expired.iter().filter(|expired| fenced.contains(&expired.id)) {
                    let broker = expired.id.0;
                    if was_stopping(expired.id) {
                        tracing::info!(
                            broker,
                            "a broker has shut down cleanly; it no longer led any partition"
                        );
                        continue;
                    }
                    let reason = match expired.is_refused {
                        true => "its host refuses connections, so the process has exited",
                        false => "its session has timed out",
                    };
                    tracing::warn!(
                        broker,
                        silent_ms = expired.idle_time.as_millis(),
                        why = reason,
                        "a broker is fenced: it leads nothing and is in no ISR until it returns"
                    );
                }
            },
        );
    }

    /// Makes the controller re-evaluate the leaders and eligible leader replicas (ELR) of all partitions under
    /// the current settings. A partition should have an ELR only while its ISR is below `min.insync.replicas`
    /// and its leader commits nothing, so an ELR that was decided under outdated settings could lack committed
    /// records.
    fn reconsider_elections(&self) {
        let context = self.view.plan_context();
        self.controller.submit(|controller| controller.plan_reconsider_elections(context), |_| {});
    }

    fn rebalance_leaders(&self) {
        self.controller.submit(
            |controller| controller.plan_rebalance_leaders(self.view.plan_context()),
            |moved| {
                if let Ok(moved @ 1..) = moved {
                    tracing::info!(partitions = moved, "leadership has returned to preferred replicas");
                }
            },
        );
    }
}

/// Returns the heartbeat interval, and the session timeouts after which the controller fences a broker.
pub fn session_limits(config: &BrokerConfig) -> SessionLimits {
    let millis = |ms: i32| Duration::from_millis(u64::try_from(ms).unwrap_or(0));
    let session_timeout = millis(config.broker_session_timeout_ms);
    SessionLimits {
        session_timeout,
        refused_session_timeout: session_timeout / CONNECTION_REFUSED_TIMEOUT_DIVISOR,
        heartbeat_interval: millis(config.broker_heartbeat_interval_ms),
    }
}

/// Returns the interval between preferred leader elections, or `None` if automatic leader rebalancing is
/// disabled.
pub fn rebalance_interval(config: &BrokerConfig) -> Option<Duration> {
    let seconds = u64::try_from(config.leader_imbalance_check_interval_seconds).unwrap_or(0);
    config.auto_leader_rebalance.then(|| Duration::from_secs(seconds.max(1)))
}

impl FrameHandler for BrokerRegistrar {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        let request = match BrokerRequest::decode(frame.version, &frame.header) {
            Ok(request) => request,
            Err(error) => {
                return tracing::warn!(broker = from.id.0, %error, "dropping a broker's request that cannot be decoded");
            }
        };
        // Drop a request that an earlier process of the sending node created: it is no evidence that the
        // current process is alive (CQ-10).
        if request.incarnation != from.incarnation {
            return tracing::warn!(
                broker = from.id.0,
                "dropping a request that names a process other than its sender"
            );
        }
        if let BrokerRequestBody::Storage(report) = request.body {
            return self.healing.record_report(from.id, request.incarnation, report);
        }
        let requester = ReceivedBrokerRequest { from: from.id, request: Arc::new(request) };
        if self.controller.is_active() {
            self.controller_changed();
            self.handle_request(requester);
        } else {
            self.reply(&requester, Err(NotController));
        }
    }
}

impl LinkWatcher for BrokerRegistrar {
    fn link_changed(&self, peer: BrokerId, link: LinkEvent) {
        let Some(image) = self.controller.committed_image() else { return };
        let now = self.shell.control_clock().mono();
        self.with_tracker(|tracker| {
            tracker.sessions_mut().sync_registrations(&image);
            tracker.handle_link_event(now, peer, link);
        });
    }
}

impl DeadlineHandler for BrokerRegistrar {
    fn on_deadline(&self, at: Instant) {
        let now = self.shell.control_clock().mono();
        if let Ok(mut tracker) = self.cell.lock() {
            tracker.handle_deadline(at);
        }
        if self.controller.is_active() {
            let interval = rebalance_interval(&self.view.broker_config());
            while let Some(task) =
                self.cell.lock().ok().and_then(|mut tracker| tracker.take_due_task(now, interval))
            {
                match task {
                    ControllerTask::Fence(expired) => self.fence(expired),
                    ControllerTask::RebalanceLeaders => self.rebalance_leaders(),
                }
            }
        } else {
            self.controller_changed();
        }
        self.with_tracker(|_| ());
    }
}
