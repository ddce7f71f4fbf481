//! Remembers the topic settings that the target controlled in a deleted copy, and that a new copy does not get from
//! the source. The mirror restores only a longer retention, because a trial's other values could delete records. `promote`
//! asks for a decision about the rest.

use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::message::MirrorRejection;
use crate::plan::{MirrorPlanResult, source_record};
use crate::rollback::source_and_name;
use crate::settings::TargetTopic;
use highwater_core::config::ConfigMap;
use highwater_core::ids::TopicId;
use highwater_core::metadata::{
    ConfigResource, CopiedRule, MetadataImage, MirrorOptions, MirrorPhase, Record, SettingRule, SourceRecord,
    is_lower_limit,
};
use highwater_core::text::shell_quote;

fn setting_record(cluster_id: &str, topic: &str, (name, value): (&str, &str), is_present: bool) -> Record {
    let rule = CopiedRule::SavedSetting(topic.to_owned(), name.to_owned(), value.to_owned());
    source_record(SourceRecord::Rule(cluster_id.to_owned(), rule, is_present))
}

/// Plans to save the settings of `topics`, which are about to be deleted. A setting that an earlier deletion has
/// saved stays, unless the topic's value supersedes it.
pub fn save(image: &MetadataImage, topics: &[TopicId]) -> Vec<Record> {
    let mut records = Vec::new();
    for &id in topics {
        let Some((cluster_id, topic)) = source_and_name(image, id) else { continue };
        let mut own = image.config(&ConfigResource::Topic(id)).clone();
        own.retain(|name, _| may_be_own_setting(image, id, name));
        let saved = image.mirrors().history().saved_settings(&cluster_id, &topic);
        own.retain(|name, value| {
            saved.iter().all(|(other, earlier)| other != name || supersedes(name, value, earlier))
        });
        let replaced = saved.into_iter().filter(|(name, _)| own.contains_key(*name));
        records.extend(replaced.map(|setting| setting_record(&cluster_id, &topic, setting, false)));
        records
            .extend(own.iter().map(|(name, value)| setting_record(&cluster_id, &topic, (name, value), true)));
    }
    records
}

/// Whether a copy's `value` replaces the `earlier` one, about which the operator has not decided yet. Unless the setting is
/// never copied, the value may be the source's, which the next copy gets anyway.
fn supersedes(name: &str, value: &str, earlier: &str) -> bool {
    let is_never_copied =
        SettingRule::for_setting(name, false, &MirrorOptions::default()) == SettingRule::Local;
    is_never_copied || (name.starts_with("retention.") && is_lower_limit(earlier, value))
}

/// The options of a deleted mirror are unknown, so any setting of its topics may have been excluded. After a
/// promotion, an operator may have changed any setting. A replication throttle belongs to a reassignment, and ends with the topic.
fn may_be_own_setting(image: &MetadataImage, id: TopicId, name: &str) -> bool {
    let mirrors = image.mirrors();
    let is_following = mirrors.topic(id).is_some_and(|copy| {
        let has_local_retention = mirrors.get(&copy.mirror).is_some_and(|it| it.has_local_retention);
        let rule = SettingRule::for_setting(name, has_local_retention, &mirrors.options(&copy.mirror));
        rule == SettingRule::Follows && !matches!(copy.phase, MirrorPhase::Promoted(_))
    });
    !is_following && !name.ends_with(".throttled.replicas")
}

/// Plans to drop the saved settings of `topic`, for the batch that makes it writable.
pub(crate) fn discard(image: &MetadataImage, cluster_id: &str, topic: &str) -> Vec<Record> {
    let saved = image.mirrors().history().saved_settings(cluster_id, topic);
    saved.into_iter().map(|setting| setting_record(cluster_id, topic, setting, false)).collect()
}

/// Plans `mirror forget --settings`, which discards the settings that were saved from a deleted copy of `topic`.
pub fn forget(image: &MetadataImage, cluster_id: &str, topic: &str) -> MirrorPlanResult {
    let saved = image.mirrors().history().saved_settings(cluster_id, topic);
    if saved.is_empty() {
        return Err(MirrorRejection::invalid(
            "No settings are saved for that source and topic. `highwater mirror status` names the saved ones.",
        ));
    }
    let settings = Vec::from_iter(saved.iter().map(|(name, value)| format!("{name}={value}")));
    let note = format!("The saved settings were {}. An existing copy keeps its own.", settings.join(", "));
    Ok((discard(image, cluster_id, topic), vec![note]))
}

/// The settings that were saved from the deleted copies of one topic.
pub(crate) struct SavedSettings<'a> {
    cluster_id: &'a str,
    topic: &'a str,
    values: Vec<(&'a str, &'a str)>,
}

impl<'a> SavedSettings<'a> {
    pub(crate) fn new(image: &'a MetadataImage, cluster_id: &'a str, topic: &'a str) -> Self {
        Self { cluster_id, topic, values: image.mirrors().history().saved_settings(cluster_id, topic) }
    }

    /// Adds to the `settings` of a new copy each saved retention limit that is longer, and that the target controls. A
    /// failover asks for no decision, and would apply the shorter limit to what may be the only copy of the records.
    ///
    /// Plans to drop the saved settings that the copy then has, so that they do not contradict a later change.
    pub(crate) fn restore(&self, target: &TargetTopic<'_>, settings: &mut ConfigMap) -> Vec<Record> {
        for (name, value) in &self.values {
            if !target.is_following(name) && target.is_longer_retention(settings, name, value) {
                settings.insert((*name).to_owned(), (*value).to_owned());
            }
        }
        let present = self.values.iter().filter(|(name, value)| target.has_value(settings, name, value));
        present.map(|setting| setting_record(self.cluster_id, self.topic, *setting, false)).collect()
    }

    /// Requires a decision about the saved settings that the copy lacks, given its explicit `settings`.
    pub(crate) fn finding(&self, target: &TargetTopic<'_>, settings: &ConfigMap) -> Option<MirrorFinding> {
        let mut lost = self.values.clone();
        lost.retain(|(name, value)| target.has_lost_setting(settings, name, value));
        if lost.is_empty() {
            return None;
        }
        let flags = String::from_iter(
            lost.iter().map(|(name, value)| format!(" --config {name}={}", shell_quote(value))),
        );
        let following =
            Vec::from_iter(lost.iter().map(|(name, _)| *name).filter(|name| target.is_following(name)));
        let prerequisite = if following.is_empty() {
            String::new()
        } else {
            let is_retention = following.iter().all(|name| name.starts_with("retention."));
            let alternative = if is_retention { "--keep-longer or " } else { "" };
            format!(
                "repeat `mirror create` with {alternative}--exclude-settings {} (for all its topics), and ",
                following.join(",")
            )
        };
        let text = format!(
            "a deleted copy had settings that this copy lacks. To restore them, {prerequisite}run `highwater topic alter \
             TOPIC{flags}` here. If they were a trial's, or the source has changed them since, `highwater mirror forget {} \
             --settings TOPIC --execute` discards them.",
            self.cluster_id
        );
        Some(MirrorFinding::for_topic(FindingVerdict::Note, self.topic, text).needing(Decision::Settings))
    }
}
