//! Compares the settings of the backed-up cluster with those of the new cluster during a restore. A backup
//! restores the dynamic settings, but the nodes' configuration files may differ, and weaker defaults could lose
//! data.

use super::{ApiError, Controller, PlanContext};
use crate::config::agreed::AGREED;
use crate::config::{ConfigMap, TopicConfig};
use crate::metadata::records::Record;
use crate::metadata::restoration::{Restoration, RestoredTopic, Terms};
use crate::metadata::{CHECKS_ACLS, topic_name};
use crate::security::SecurityRecord;
use crate::tier::Pointer;
use highwater_protocol::ErrorCode;

/// The settings that decide which records are retained, as pairs of the broker-level name and the topic-level
/// name.
const KEEP_RECORDS: [(&str, &str); 5] = [
    ("log.retention.ms", "retention.ms"),
    ("log.retention.bytes", "retention.bytes"),
    ("log.cleanup.policy", "cleanup.policy"),
    ("log.cleaner.delete.retention.ms", "delete.retention.ms"),
    ("log.cleaner.min.compaction.lag.ms", "min.compaction.lag.ms"),
];

/// The name of the broker setting for the retention of committed offsets. A lower value in the new cluster
/// makes restored groups lose their offsets, and no topic setting can override it.
const OFFSETS_RETENTION: &str = "offsets.retention.minutes";

/// A broker setting whose value in the backed-up cluster was safer than in the new cluster, or selected a
/// different cleanup policy.
struct Weaker {
    name: &'static str,
    old: String,
    new: String,
}

/// The result of comparing the backed-up cluster's broker defaults with the new cluster's: the weaker settings,
/// and notes for the operator.
#[derive(Default)]
pub(super) struct Compared {
    weaker: Vec<Weaker>,
    pub(super) notes: Vec<String>,
}

impl Controller {
    /// Compares this cluster's broker defaults with those of the backed-up cluster. Call it after adding the
    /// backup's dynamic settings.
    ///
    /// A full-cluster restore fails if ACLs would not be enforced or committed offsets would expire sooner,
    /// unless the operator allows that.
    pub(super) fn compare_with_old(
        &self,
        context: PlanContext<'_>,
        restoration: &Restoration,
    ) -> Result<Compared, ApiError> {
        let Terms { old_defaults, allows_weaker, .. } = &restoration.terms;
        let fixed = self.latest.agreed_instead_of(context.fixed);
        let layers = self.latest.layers(context.node, &fixed);
        let mut compared = Compared::default();
        for setting in AGREED {
            let Some(old) = old_defaults.get(setting.name).filter(|old| setting.takes(old)) else { continue };
            let (old, new) = (setting.safer(old, old), setting.value_under(&layers));
            let is_other_policy = setting.name == "log.cleanup.policy" && old != new;
            if is_other_policy || setting.safer(&old, &new) != new {
                compared.weaker.push(Weaker { name: setting.name, old, new });
            }
        }
        if restoration.generation.is_none() {
            return Ok(compared);
        }
        let mut grave = Vec::from_iter(self.unenforced_acls(restoration));
        for Weaker { name, old, new } in &compared.weaker {
            let difference = format!("The old cluster had {name}={old}, and this one has {new}.");
            if *name == OFFSETS_RETENTION {
                grave.push(format!("{difference} Idle groups would lose their offsets."));
            } else if KEEP_RECORDS.iter().all(|(keeps, _)| keeps != name) {
                compared.notes.push(difference);
            }
        }
        if !grave.is_empty() && !allows_weaker {
            let message = format!(
                "{} Start the nodes with the old settings, or go on with --allow-weaker-settings.",
                grave.join(" ")
            );
            return Err(ApiError::new(ErrorCode::PolicyViolation, message));
        }
        compared.notes.extend(grave);
        Ok(compared)
    }

    /// Returns a warning if the backup contains ACLs and some broker has no authorizer.
    fn unenforced_acls(&self, restoration: &Restoration) -> Option<String> {
        let is_acl = |record: &Record| matches!(record, Record::Security(SecurityRecord::Acl(..)));
        let open = self.latest.brokers_announcing(CHECKS_ACLS, false);
        let first = open.first().filter(|_| restoration.records.iter().any(is_acl))?;
        Some(format!(
            "The backup has ACLs, but broker {first} has no authorizer.class.name, so it would let everybody do anything."
        ))
    }
}

/// The effect of a restored topic's retention settings on its restored records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retained {
    /// No restored record expires immediately.
    All,
    /// Some restored records expire immediately, as they would have in the old cluster.
    AsBefore,
    /// Some restored records expire immediately because of a default of this cluster, and the old cluster's
    /// default is unknown.
    Unknown,
}

impl Compared {
    /// Adds the old cluster's retention defaults to a topic's `settings`, where the new defaults are weaker and
    /// the topic has no override. Returns the added settings as `name=value`. Internal topics are left
    /// unchanged.
    pub(super) fn keep_old_defaults(&self, topic: &RestoredTopic, settings: &mut ConfigMap) -> Vec<String> {
        let mut added = Vec::new();
        for Weaker { name, old, .. } in self.weaker.iter().filter(|_| !topic_name::is_internal(&topic.name)) {
            let Some((_, of_topics)) = KEEP_RECORDS.iter().find(|(keeps, _)| keeps == name) else { continue };
            if !settings.contains_key(*of_topics) {
                settings.insert((*of_topics).to_owned(), old.clone());
                added.push(format!("{of_topics}={old}"));
            }
        }
        added
    }
}

/// Determines whether retention would immediately delete restored records of `topic`. `settings` are the
/// topic's overrides, and `config` is the result of resolving them with this cluster's defaults.
pub(super) fn retained(
    topic: &RestoredTopic,
    settings: &ConfigMap,
    config: &TopicConfig,
    terms: &Terms,
) -> Retained {
    let Some(now) = terms.now.filter(|_| config.cleanup_policy.delete) else { return Retained::All };
    let any = |expires: &dyn Fn(&Pointer) -> bool| {
        topic.partitions.iter().filter_map(|it| it.pointer).any(|it| it.has_records() && expires(&it))
    };
    let by_age = any(&|it| config.retention_ms.is_some_and(|ms| now.ms_since(it.oldest.ages_from) > ms));
    let by_size = any(&|it| {
        let left = i64::try_from(it.bytes.saturating_sub(it.oldest.bytes)).unwrap_or(i64::MAX);
        config.retention_bytes.is_some_and(|bytes| left >= bytes)
    });
    let is_known = |(of_brokers, of_topics): (&str, &str)| {
        settings.contains_key(of_topics) || terms.old_defaults.contains_key(of_brokers)
    };
    if (by_age && !is_known(KEEP_RECORDS[0])) || (by_size && !is_known(KEEP_RECORDS[1])) {
        Retained::Unknown
    } else if by_age || by_size {
        Retained::AsBefore
    } else {
        Retained::All
    }
}
