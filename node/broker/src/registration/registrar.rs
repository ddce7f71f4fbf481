//! The controller's side of registration. [`BrokerRegistrar`] replies to brokers' requests and fences brokers
//! whose sessions expire.
//!
//! Sessions and replies are based on the committed metadata, not on the node's view. The view waits for the
//! disk, so it may still show a fenced broker as active, and that broker would then be granted a lease.

use super::report;
use super::{is_alone, peer_address};
use crate::controller::ControllerCell;
use crate::partition::Shell;
use crate::peers::{FrameHandler, LinkWatcher};
use crate::runtime::cell::CellLock;
use crate::runtime::counters::Counters;
use crate::runtime::timers::Timed;
use crate::view::View;
use highwater_core::cell::quorum::NotController;
use highwater_core::config::BrokerConfig;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::peer::{
    BROKER_MESSAGE_VERSION, BrokerReplyBody, BrokerRequest, BrokerRequestBody,
};
use highwater_core::metadata::{BrokerState, Committed, Expired, MetadataImage, Record, SessionLimits};
use highwater_core::registration::desk::{Asker, Duty, RegistrationResult, Seat};
use highwater_core::time::Instant;
use highwater_core::transport::{Class, Frame, FrameKind, LinkEvent, PeerIdentity};
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The session timeout is divided by this number for a broker whose peer address refuses connections, so that a
/// dead process is fenced sooner.
const REFUSED_SHARE: u32 = 3;

/// Handles brokers' registrations, heartbeats and other requests on the active controller, and tracks their
/// sessions.
pub(crate) struct BrokerRegistrar {
    id: BrokerId,
    me: Weak<Self>,
    shell: Arc<Shell>,
    view: Arc<View>,
    controller: Arc<ControllerCell>,
    counters: Arc<Counters>,
    cell: CellLock<Seat>,
}

impl fmt::Debug for BrokerRegistrar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrokerRegistrar").field("id", &self.id).finish_non_exhaustive()
    }
}

impl BrokerRegistrar {
    /// Creates the registrar and registers it with the peers. It registers no broker until this node is the
    /// active controller.
    pub(crate) fn new(
        shell: Arc<Shell>,
        view: Arc<View>,
        controller: Arc<ControllerCell>,
        counters: Arc<Counters>,
    ) -> Arc<Self> {
        let registrar = Arc::new_cyclic(|me: &Weak<Self>| Self {
            id: view.id(),
            me: me.clone(),
            shell,
            view,
            controller,
            counters,
            cell: CellLock::new(Seat::default()),
        });
        let handler: Weak<dyn FrameHandler> = registrar.me.clone();
        registrar.shell.peers.handle(FrameKind::BrokerRequest, handler);
        let watcher: Weak<dyn LinkWatcher> = registrar.me.clone();
        registrar.shell.peers.watch_links(watcher);
        registrar
    }

    /// Handles a possible change of the active controller. Starts new sessions for all brokers if this node
    /// became active, and ends them if it no longer is.
    pub(crate) fn controller_changed(&self) {
        // The order matters: the metadata of an active controller include everything that its predecessors
        // committed.
        let is_active = self.controller.is_active();
        let Some(image) = self.controller.committed_image() else { return };
        let sits = is_active && !is_alone(&image, self.id);
        if self.cell.lock().is_ok_and(|seat| sits == seat.is_taken()) {
            return;
        }
        let limits = self.limits(&image);
        let silent = self.controller.silent_predecessor();
        let now = self.shell.control_clock().mono();
        let Ok(mut seat) = self.cell.lock() else { return };
        if sits == seat.is_taken() {
            return;
        }
        if sits {
            seat.take(now, limits, (&image, silent), rebalance_interval(&self.view.broker_config()));
        } else {
            seat.leave();
        }
        self.arm(&mut seat);
        drop(seat);
        if sits {
            tracing::debug!("starting new sessions for all brokers");
            self.reconsider_elections();
        }
    }

    /// Handles the `committed` metadata that were applied to the image `before`: updates peer addresses and
    /// session timeouts, and logs failures and elections.
    pub(crate) fn applied(&self, before: &MetadataImage, committed: &Committed) {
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
        if committed.image.has_other_agreement(before)
            && let Some(image) = self.controller.committed_image()
        {
            // Update the limits before replying to the broker that announced a longer timeout, because the
            // reply grants it a lease of that length.
            let limits = self.limits(&image);
            self.with_seat(|seat| seat.sessions().configure(limits));
            self.reconsider_elections();
        }
        if self.controller.is_active() && self.controller.is_news(committed) {
            report::failures(committed);
            report::elections(before, committed, &self.counters);
        }
    }

    /// Initializes the peer addresses of all other brokers from the metadata image at the node's start.
    pub(crate) fn started(&self, image: &MetadataImage) {
        for (id, registration) in image.brokers().filter(|(id, _)| *id != self.id) {
            if let Some(address) = peer_address(registration) {
                self.shell.peers.set_address(id, Some(address));
            }
        }
        self.controller_changed();
    }

    fn limits(&self, image: &MetadataImage) -> SessionLimits {
        session_limits(&image.broker_config(self.id, self.view.fixed()))
    }

    fn arm(&self, seat: &mut Seat) {
        if let Some(next) = seat.deadline_to_arm() {
            let me: Weak<dyn Timed> = self.me.clone();
            self.shell.control_timers.arm(next, me);
        }
    }

    fn with_seat<R>(&self, then: impl FnOnce(&mut Seat) -> R) -> Option<R> {
        let mut seat = self.cell.lock().ok()?;
        let result = then(&mut seat);
        self.arm(&mut seat);
        Some(result)
    }

    fn answer(&self, asker: Asker) {
        let Some(image) = self.controller.committed_image() else { return };
        let now = self.shell.control_clock().mono();
        let is_alive = self.with_seat(|seat| asker.note(now, seat.sessions(), &image)).unwrap_or(false);
        let (me, asking) = (self.me.clone(), asker.clone());
        self.controller.submit(
            |controller| asking.plan(controller, self.view.plan_context(), is_alive),
            move |outcome| {
                if let Some(me) = me.upgrade() {
                    me.reply(&asker, outcome);
                }
            },
        );
    }

    fn reply(&self, asker: &Asker, outcome: Result<RegistrationResult, NotController>) {
        let Some(image) = self.controller.committed_image() else { return };
        let now = self.shell.control_clock().mono();
        let is_followed = self.controller.is_followed();
        let reply = self.with_seat(|seat| asker.reply(now, seat.sessions(), (&image, is_followed), outcome));
        let Some(reply) = reply else { return };
        let broker = asker.from.0;
        let is_registration = matches!(asker.request.body, BrokerRequestBody::Register(_));
        match &reply.body {
            BrokerReplyBody::Registered { broker_epoch } => {
                tracing::info!(broker, broker_epoch = broker_epoch.0, "a broker has registered");
            }
            BrokerReplyBody::Refused(why) if is_registration => {
                tracing::warn!(broker, %why, "rejected a broker's registration");
            }
            BrokerReplyBody::Refused(why) => {
                tracing::warn!(broker, %why, "a broker's request is refused; it has to register anew");
            }
            _ => {}
        }
        let frame = Frame::new(FrameKind::BrokerReply, BROKER_MESSAGE_VERSION, reply.encode());
        if let Err(error) = self.shell.peers.send(asker.from, Class::Control, frame) {
            tracing::debug!(broker, %error, "cannot send a reply to a broker");
        }
    }

    fn fence(&self, expired: Vec<Expired>) {
        let silent: Vec<BrokerId> = expired.iter().map(|expired| expired.id).collect();
        let image = self.view.image();
        let was_stopping =
            move |id| image.broker(id).is_some_and(|broker| broker.state == BrokerState::Stopping);
        self.controller.submit(
            |controller| controller.plan_fence_brokers(self.view.plan_context(), &silent),
            move |fenced| {
                let Ok(fenced) = fenced else { return };
                for expired in expired.iter().filter(|expired| fenced.contains(&expired.id)) {
                    let broker = expired.id.0;
                    if was_stopping(expired.id) {
                        tracing::info!(broker, "a broker has shut down cleanly; it no longer led any partition");
                        continue;
                    }
                    let why = match expired.is_refused {
                        true => "its machine refuses connections: the process is gone",
                        false => "nothing was heard of it for too long",
                    };
                    tracing::warn!(
                        broker,
                        silent_ms = expired.silence.as_millis(),
                        why,
                        "a broker is fenced: it leads nothing and is in no ISR until it returns"
                    );
                }
            },
        );
    }

    /// Makes the controller re-evaluate elections under the current settings. A leader commits nothing while a
    /// partition has an eligible leader replica (ELR), so no replica may stay eligible because of outdated
    /// settings.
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
    let silence_max = millis(config.broker_session_timeout_ms);
    SessionLimits {
        silence_max,
        refused_silence_max: silence_max / REFUSED_SHARE,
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
        // A request from an earlier incarnation of the node says nothing about the current incarnation (CQ-10).
        if request.incarnation != from.incarnation {
            return tracing::warn!(
                broker = from.id.0,
                "a request of another process than the one that sent it is dropped"
            );
        }
        let asker = Asker { from: from.id, request: Arc::new(request) };
        if self.controller.is_active() {
            self.controller_changed();
            self.answer(asker);
        } else {
            self.reply(&asker, Err(NotController));
        }
    }
}

impl LinkWatcher for BrokerRegistrar {
    fn link(&self, peer: BrokerId, link: LinkEvent) {
        let Some(image) = self.controller.committed_image() else { return };
        let now = self.shell.control_clock().mono();
        self.with_seat(|seat| {
            seat.sessions().note_registrations(&image);
            seat.link(now, peer, link);
        });
    }
}

impl Timed for BrokerRegistrar {
    fn due(&self, at: Instant) {
        let now = self.shell.control_clock().mono();
        if let Ok(mut seat) = self.cell.lock() {
            seat.due(at);
        }
        if self.controller.is_active() {
            let interval = rebalance_interval(&self.view.broker_config());
            while let Some(duty) = self.cell.lock().ok().and_then(|mut seat| seat.duty(now, interval)) {
                match duty {
                    Duty::Fence(expired) => self.fence(expired),
                    Duty::RebalanceLeaders => self.rebalance_leaders(),
                }
            }
        } else {
            self.controller_changed();
        }
        self.with_seat(|_| ());
    }
}
