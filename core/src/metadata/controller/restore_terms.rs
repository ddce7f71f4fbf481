//! A restore compares the old cluster with the new one: a backup has the settings that were made while the cluster ran, and
//! the nodes' files may differ.

use super::{ApiError, Controller, PlanContext};
use crate::config::agreed::AGREED;
use crate::config::{ConfigMap, TopicConfig};
use crate::metadata::records::Record;
use crate::metadata::restoration::{Restoration, RestoredTopic, Terms};
use crate::metadata::{CHECKS_ACLS, topic_name};
use crate::security::SecurityRecord;
use crate::tier::Pointer;
use highwater_protocol::ErrorCode;

/// The defaults that decide which records stay, each by its names for brokers and for topics.
const KEEP_RECORDS: [(&str, &str); 5] = [
    ("log.retention.ms", "retention.ms"),
    ("log.retention.bytes", "retention.bytes"),
    ("log.cleanup.policy", "cleanup.policy"),
    ("log.cleaner.delete.retention.ms", "delete.retention.ms"),
    ("log.cleaner.min.compaction.lag.ms", "min.compaction.lag.ms"),
];

/// With a lower value, restored groups lose their offsets. No topic can set it.
const OFFSETS_RETENTION: &str = "offsets.retention.minutes";

/// A setting whose value in the old cluster was safer, or decided otherwise which records stay.
struct Weaker {
    name: &'static str,
    old: String,
    new: String,
}

/// What the comparison has found.
#[derive(Default)]
pub(super) struct Compared {
    weaker: Vec<Weaker>,
    pub(super) notes: Vec<String>,
}

impl Controller {
    /// Compares the settings of all brokers, once those of the backup are added.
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

    fn unenforced_acls(&self, restoration: &Restoration) -> Option<String> {
        let is_acl = |record: &Record| matches!(record, Record::Security(SecurityRecord::Acl(..)));
        let open = self.latest.brokers_announcing(CHECKS_ACLS, false);
        let first = open.first().filter(|_| restoration.records.iter().any(is_acl))?;
        Some(format!(
            "The backup has ACLs, but broker {first} has no authorizer.class.name, so it would let everybody do anything."
        ))
    }
}

/// What the settings of a restored topic do to its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retained {
    /// They stay for now.
    All,
    /// Some expire at once, as they would have in the old cluster.
    AsBefore,
    /// Some expire at once by a default of this cluster, and nobody knows the old one.
    Unknown,
}

impl Compared {
    /// Gives a topic the old defaults as settings of its own. Returns those that it has added.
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

/// Judges a topic that gets these `settings`, which with the defaults amount to `config`.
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
