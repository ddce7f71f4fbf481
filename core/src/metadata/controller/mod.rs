//! The controller, which plans changes to the metadata and replays them.
//!
//! A change passes through these steps:
//!
//! 1. A `plan_...` method takes a request and returns a [`Plan`] with records and a response. Nothing has
//!    changed yet.
//! 2. The code that drives the controller appends the records to the metadata log and calls
//!    [`Controller::on_appended`]. Later plans see them.
//! 3. When the log has committed the records, [`Controller::on_committed`] returns the new image, and the
//!    driving code sends the response.
//!
//! If this node stops being the active controller before the commit, [`Controller::discard_pending`] drops the
//! records.

mod absent_copies;
mod acls;
mod adoption;
mod brokers;
mod changes;
mod client_metrics;
mod comparison;
mod configs;
mod disks;
mod election;
mod failures;
mod features;
mod group_settings;
mod healing;
mod internal_topics;
mod isr;
mod leaders;
mod liveness;
mod log_ends;
mod mirror_defaults;
mod partitions;
mod pointers;
mod quotas;
mod reassignment;
mod restore;
mod restore_access;
mod restore_conditions;
mod retention_floors;
mod revocations;
mod sessions;
mod store_mark;
mod tiering_settings;
mod tokens;
mod topics;
mod users;

use super::image::MetadataImage;
use super::records::{BrokerState, Record};
use crate::config::{BrokerConfig, ConfigLayers, ConfigMap};
use crate::ids::{BrokerId, Offset};
use crate::planted;
use crate::sorted::SortedMap;
use highwater_protocol::ErrorCode;
use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;

pub use brokers::{BrokerRegistrationAttempt, ProducerIdBlock};
pub(crate) use changes::drained_brokers;
pub use configs::resource_type;
pub use isr::AlteredPartitions;
pub use leaders::leader_imbalance;
pub use log_ends::{ElectionPreview, PreviewElections, preview_elections};
pub use reassignment::describe_reassignments;
pub use retention_floors::RetentionFloor;
pub use sessions::{BrokerSessions, ExpiredSession, SessionLimits};
pub use tokens::{TokenContext, TokenExpiryChange};

/// The controller's decision on a request: records to append to the metadata log, and the response to send once
/// they are committed.
///
/// A plan has no records if nothing changes, everything was rejected, or the request is read-only. Its response
/// may still depend on earlier uncommitted records, so it is sent only once those are committed.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan<R> {
    /// The records to append to the metadata log as one batch.
    pub records: Vec<Record>,
    /// The response to send once the records are committed.
    pub response: R,
}

impl<R> Plan<R> {
    /// Transforms the plan's response and leaves its records unchanged.
    pub fn map<T>(self, map_response: impl FnOnce(R) -> T) -> Plan<T> {
        Plan { records: self.records, response: map_response(self.response) }
    }
}

/// The id and static settings of the node that runs the controller. The controller resolves broker and topic
/// defaults from them when it plans a change.
#[derive(Clone, Copy, Debug)]
pub struct PlanContext<'a> {
    /// The id of the node that runs the controller.
    pub node: BrokerId,
    /// The node's static settings, from its configuration file, environment and command line.
    pub static_config: &'a ConfigMap,
}

/// The error code and message with which the controller rejects one item of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ApiError {
    pub(super) code: ErrorCode,
    pub(super) message: String,
}

impl ApiError {
    pub(super) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}

/// A newly committed metadata image and the records that led to it, as returned by
/// [`Controller::on_committed`].
#[derive(Clone, Debug)]
pub struct CommittedMetadata {
    /// The new committed image, which replaces the previous one for all readers.
    pub image: Arc<MetadataImage>,
    /// The records committed since the previous image, for components that react to changes, such as by opening
    /// or deleting partitions.
    pub records: Vec<Record>,
}

/// A batch that was appended to the metadata log and is not committed yet.
#[derive(Clone, Debug)]
struct PendingMetadataBatch {
    records: Vec<Record>,
    /// The number of quorum control records in the batch. They occupy offsets but do not change the metadata.
    control_records: i64,
    /// The metadata image after this batch.
    image: MetadataImage,
}

/// The controller's metadata state: the committed image, the appended batches that still await their commit,
/// and the latest image, which includes those batches and on which plans are based.
#[derive(Clone, Debug, Default)]
pub struct Controller {
    /// The image of all appended records, including uncommitted ones. Plans are based on this image.
    latest: MetadataImage,
    /// The image of all committed records. Read-only requests are served from this image.
    committed: Arc<MetadataImage>,
    /// The batches that are appended but not yet committed, oldest first.
    pending: VecDeque<PendingMetadataBatch>,
    /// For each broker, the end offset of the metadata batch that last fenced it. The broker is not unfenced
    /// until it has applied the log up to this offset. A broker without an entry was last fenced at or before
    /// `replayed_from`.
    fenced_at: SortedMap<BrokerId, Offset>,
    /// The offset of the metadata image from which the controller was created or last restored. It substitutes
    /// for the unknown offsets at which brokers were fenced earlier.
    replayed_from: Offset,
}

impl Controller {
    /// Creates a controller that continues from `image`, the result of replaying the committed log.
    pub fn new(image: MetadataImage) -> Self {
        Self {
            committed: Arc::new(image.clone()),
            replayed_from: image.offset(),
            latest: image,
            ..Self::default()
        }
    }

    /// Returns the image of all appended records, including uncommitted ones. Plans are based on this image.
    pub const fn latest(&self) -> &MetadataImage {
        &self.latest
    }

    /// Returns the image of all committed records. Read-only requests are served from this image.
    pub const fn image(&self) -> &Arc<MetadataImage> {
        &self.committed
    }

    /// Registers `records` as one batch that was appended to the metadata log and is not committed yet. Later
    /// `plan_...` calls see their effect. Returns the batch's end offset, which must be committed before the
    /// caller responds to the request that produced the records.
    pub fn on_appended(&mut self, records: Vec<Record>) -> Offset {
        self.latest = self.latest.replayed(&records);
        for record in &records {
            if let Record::BrokerChange { id, state: BrokerState::Fenced, .. } = record {
                self.fenced_at.insert(*id, self.latest.offset());
            }
        }
        self.pending.push_back(PendingMetadataBatch {
            records,
            control_records: 0,
            image: self.latest.clone(),
        });
        self.latest.offset()
    }

    /// Registers a batch of quorum control records that was appended to the metadata log. `records` is their
    /// count. They change no metadata, so this only advances the offset of the uncommitted metadata image.
    pub(crate) fn on_control_batch_appended(&mut self, records: i64) {
        self.latest.skip_records(records);
        self.pending.push_back(PendingMetadataBatch {
            records: Vec::new(),
            control_records: records,
            image: self.latest.clone(),
        });
    }

    /// Replaces the controller's entire state with the snapshot `image` and discards uncommitted batches. Used
    /// when the metadata log no longer has the records between the current state and the snapshot. Returns the
    /// new image and records that describe its differences from the previous committed image.
    pub fn restore(&mut self, image: MetadataImage) -> CommittedMetadata {
        let records = image.changes_since(&self.committed);
        self.pending.clear();
        self.fenced_at.clear();
        self.replayed_from = image.offset();
        self.committed = Arc::new(image.clone());
        self.latest = image;
        CommittedMetadata { image: Arc::clone(&self.committed), records }
    }

    /// Commits the pending batches that end at or before `through`. Returns the new image and its records, or
    /// `None` if no batch was committed.
    pub fn on_committed(&mut self, through: Offset) -> Option<CommittedMetadata> {
        let mut records = Vec::new();
        let mut image = None;
        while self.pending.front().is_some_and(|batch| batch.image.offset() <= through) {
            let batch = self.pending.pop_front().expect("the loop condition checked the front");
            records.extend(batch.records);
            image = Some(batch.image);
        }
        self.committed = Arc::new(image?);
        Some(CommittedMetadata { image: Arc::clone(&self.committed), records })
    }

    /// Discards all uncommitted batches. Called when an append failed or another controller was elected.
    pub fn discard_pending(&mut self) {
        self.pending.clear();
        self.latest = (*self.committed).clone();
        // The log may not grow for a long time, so a fenced broker must not wait for an offset beyond its end.
        for fence_offset in self.fenced_at.values_mut() {
            *fence_offset = self.latest.offset().min(*fence_offset);
        }
    }

    /// Panics if the controller's state is inconsistent.
    pub fn assert_invariants(&self) {
        self.latest.assert_invariants();
        assert!(
            self.committed.offset() <= self.latest.offset(),
            "the committed offset must not exceed the appended offset"
        );
        let mut replayed = (*self.committed).clone();
        for batch in &self.pending {
            replayed = replayed.replayed(&batch.records);
            replayed.skip_records(batch.control_records);
        }
        assert_eq!(replayed, self.latest, "the image is the replay of the log");
    }

    /// Returns the controller's static settings, with the values on which the brokers have agreed in place of its
    /// own. Topics inherit those values, so every plan must resolve settings against them.
    fn agreed_static_config<'a>(&self, context: PlanContext<'a>) -> Cow<'a, ConfigMap> {
        planted!(
            ControllerUsesAgreedSettings,
            Cow::Borrowed(context.static_config),
            self.latest.with_agreed_values(context.static_config)
        )
    }

    /// Calls `resolve` with the controller's layers of settings, in which the agreed values replace its own.
    fn with_layers<T>(&self, context: PlanContext<'_>, resolve: impl FnOnce(&ConfigLayers<'_>) -> T) -> T {
        resolve(&self.latest.layers(context.node, &self.agreed_static_config(context)))
    }

    fn broker_config(&self, context: PlanContext<'_>) -> BrokerConfig {
        self.with_layers(context, BrokerConfig::resolve)
    }
}

/// Returns the items that occur more than once.
fn duplicates<'a, T: Ord>(items: impl Iterator<Item = &'a T>) -> crate::sorted::SortedSet<&'a T> {
    let mut seen = crate::sorted::SortedSet::new();
    items.filter(|item| !seen.insert(*item)).collect()
}
