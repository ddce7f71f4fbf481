//! Derives the settings of a mirror topic from the settings of its source topic, and reports the remaining
//! differences as findings.

use crate::catalog::SourceTopic;
use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use highwater_core::batch::HEADER_BYTES;
use highwater_core::config::{
    ConfigLayers, ConfigMap, MIN_INSYNC_REPLICAS, TOPIC, split_list, validate_topic,
};
use highwater_core::metadata::{MirrorOptions, SettingRule, is_lower_limit};
use highwater_core::sorted::SortedSet;

/// The settings whose source default becomes an explicit setting of the mirror topic if the target's default
/// differs. Otherwise a migration would silently change how long records are retained, or which records are
/// accepted.
const COPIED_DEFAULTS: [&str; 11] = [
    CLEANUP_POLICY,
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

const CLEANUP_POLICY: &str = "cleanup.policy";
const UNLIMITED: &str = "-1";
const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// The properties of a mirror topic in the target that determine how the source topic's settings are
/// translated.
#[derive(Clone, Copy, Debug)]
pub struct TargetTopic<'a> {
    /// The configuration layers of the target's brokers, which supply the defaults.
    pub layers: &'a ConfigLayers<'a>,
    /// The settings that are currently set explicitly on the mirror topic. `None` while the topic is being
    /// created.
    pub current: Option<&'a ConfigMap>,
    /// The smallest replica count among the mirror topic's partitions.
    pub replicas: usize,
    /// Whether the mirror has the option `--keep-longer`, so that the target applies its own retention instead
    /// of deleting records when the source does.
    pub has_local_retention: bool,
    /// Whether the copy keeps records for groups that consume it, so that a shorter retention must not follow the source.
    pub has_moved_groups: bool,
    /// The mirror's options, which list the excluded settings.
    pub options: &'a MirrorOptions,
}

/// The result of translating a source topic's settings for its mirror topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TranslatedSettings {
    /// All settings to set explicitly on the mirror topic.
    pub settings: ConfigMap,
    /// The differences in settings or replica count that remain between the mirror topic and the source topic,
    /// to report to the operator.
    pub findings: Vec<MirrorFinding>,
}

impl TargetTopic<'_> {
    /// Computes the mirror topic's explicit settings from the settings of the `source` topic, and lists the
    /// differences that remain. Drops new settings that are invalid in the target.
    pub fn translate(&self, source: &SourceTopic) -> TranslatedSettings {
        let empty = ConfigMap::new();
        let current = self.current.unwrap_or(&empty);
        let mut translated = TranslatedSettings::default();
        for name in
            SortedSet::from_iter(current.keys().chain(source.settings.keys()).chain(source.defaults.keys()))
        {
            let rule = SettingRule::for_setting(name, self.has_local_retention, self.options);
            let (target_value, source_value) = (self.effective_value(current, name), source.setting(name));
            let source_retains_longer = target_value
                .as_deref()
                .zip(source_value)
                .is_some_and(|(target_value, source_value)| is_lower_limit(target_value, source_value));
            let value = match rule {
                SettingRule::Local | SettingRule::Excluded => current.get(name).cloned(),
                _ if is_write_fence(name, source_value) => current.get(name).cloned(),
                _ if self.current.is_none() => self.copied_value(source, name),
                SettingRule::Follows if self.is_shortening_withheld(source, current, name) => {
                    current.get(name).cloned()
                }
                SettingRule::Follows => self.copied_value(source, name),
                SettingRule::IncreaseOnly
                    if name.starts_with("retention.") && self.expires_alone(source, current) =>
                {
                    Some(UNLIMITED.to_owned())
                }
                SettingRule::IncreaseOnly if source_retains_longer => source_value.map(str::to_owned),
                SettingRule::IncreaseOnly | SettingRule::Once => current.get(name).cloned(),
            };
            translated.settings.extend(value.map(|value| (name.clone(), value)));
        }
        self.drop_invalid(source, &mut translated);
        for name in source.settings.keys().chain(source.defaults.keys()) {
            if self.is_shortening_withheld(source, &translated.settings, name) {
                translated.findings.extend(self.shortening_finding(source, &translated.settings, name));
                continue;
            }
            let difference = self.compare(source, &translated.settings, name);
            translated.findings.extend(
                difference.map(|(verdict, text)| MirrorFinding::for_topic(verdict, &source.name, text)),
            );
        }
        if self.replicas < source.replicas {
            let text = format!(
                "each partition has {} here, and {} at the source.",
                format_replica_count(self.replicas),
                source.replicas
            );
            translated.findings.push(MirrorFinding::for_topic(FindingVerdict::Note, &source.name, text));
        }
        translated
    }

    /// Like `translate`, for a `source` whose `min.insync.replicas` an earlier mirror may have capped at its replica
    /// count. A copy with more replicas does not inherit a value below the target's default.
    pub fn translate_former_copy(&self, source: &SourceTopic) -> TranslatedSettings {
        let default = self.effective_value(&ConfigMap::new(), MIN_INSYNC_REPLICAS);
        let values = source.settings.get(MIN_INSYNC_REPLICAS).zip(default);
        match values {
            Some((value, default)) if self.replicas > source.replicas && is_lower_limit(value, &default) => {
                // The safer of two defaults applies.
                let mut source = source.clone();
                source.settings.remove(MIN_INSYNC_REPLICAS);
                source.defaults.insert(MIN_INSYNC_REPLICAS.to_owned(), value.clone());
                self.translate(&source)
            }
            _ => self.translate(source),
        }
    }

    /// Whether only the copy, with the explicit `settings`, still applies retention limits. `--keep-longer` does not copy
    /// a change of `cleanup.policy`, and the old policy must not delete the records until the operator has decided.
    fn expires_alone(&self, source: &SourceTopic, settings: &ConfigMap) -> bool {
        let rule = SettingRule::for_setting(CLEANUP_POLICY, self.has_local_retention, self.options);
        rule == SettingRule::Once
            && !source.applies_retention()
            && self.effective_value(settings, CLEANUP_POLICY).is_some_and(|policy| policy.contains("delete"))
    }

    /// Whether `name` is a retention limit that the source has lowered, and that a copy with the explicit `settings` keeps.
    /// Operators free the old cluster's disks that way once its consumers have left.
    fn is_shortening_withheld(&self, source: &SourceTopic, settings: &ConfigMap, name: &str) -> bool {
        let is_lowered = || {
            let values = source.setting(name).zip(self.effective_value(settings, name));
            values.is_some_and(|(source_value, target_value)| is_lower_limit(source_value, &target_value))
        };
        self.has_moved_groups && name.starts_with("retention.") && self.is_following(name) && is_lowered()
    }

    fn shortening_finding(
        &self,
        source: &SourceTopic,
        settings: &ConfigMap,
        name: &str,
    ) -> Option<MirrorFinding> {
        let text = format!(
            "{name} is {} at the source, and stays {} here, because groups have moved here. Choose a value \
             with --exclude-settings {name} and `highwater topic alter`, or keep this one.",
            source.setting(name)?,
            self.effective_value(settings, name)?
        );
        Some(MirrorFinding::for_topic(FindingVerdict::Note, &source.name, text).needing(Decision::Settings))
    }

    /// Whether the setting `name` follows the source, so that the target cannot have another value.
    pub(crate) fn is_following(&self, name: &str) -> bool {
        SettingRule::for_setting(name, self.has_local_retention, self.options) == SettingRule::Follows
    }

    /// Whether `value` for the setting `name` retains records that a topic with the explicit `settings` deletes.
    pub(crate) fn is_longer_retention(&self, settings: &ConfigMap, name: &str, value: &str) -> bool {
        name.starts_with("retention.")
            && self.effective_value(settings, name).is_some_and(|current| is_lower_limit(&current, value))
    }

    /// Whether a topic with the explicit `settings` has `value` for the setting `name`.
    pub(crate) fn has_value(&self, settings: &ConfigMap, name: &str, value: &str) -> bool {
        self.effective_value(settings, name).is_some_and(|current| is_equivalent(&current, value))
    }

    /// Whether a copy with the explicit `settings` lacks the `value` that a deleted copy had. A shorter retention does
    /// not count. A setting that is never copied counts as chosen once it has any value.
    pub(crate) fn has_lost_setting(&self, settings: &ConfigMap, name: &str, value: &str) -> bool {
        let Some(current) = self.effective_value(settings, name) else { return false };
        match SettingRule::for_setting(name, self.has_local_retention, self.options) {
            SettingRule::Follows | SettingRule::Excluded if name.starts_with("retention.") => {
                is_lower_limit(&current, value)
            }
            // The deleted copy had this policy from the source, which may have changed it since.
            SettingRule::Once if name == CLEANUP_POLICY => false,
            SettingRule::IncreaseOnly => is_lower_limit(&current, value),
            // An exclusion keeps the value that was copied before it, so a value is no sign of the operator's choice.
            SettingRule::Follows | SettingRule::Once | SettingRule::Excluded => {
                !is_equivalent(&current, value)
            }
            SettingRule::Local => !settings.contains_key(name) && !is_equivalent(&current, value),
        }
    }

    /// Returns the effective value of the setting `name` in the target, given the topic's explicit `settings`.
    /// Returns `None` if the target has no such setting.
    fn effective_value(&self, settings: &ConfigMap, name: &str) -> Option<String> {
        Some(self.layers.topic(settings, TOPIC.definition(name)?).text?.trim().to_owned())
    }

    /// Returns the value of the setting `name` to set explicitly so that the mirror topic behaves like the
    /// source topic, or `None` if the target's default should apply. Caps `min.insync.replicas` at the mirror
    /// topic's replica count.
    fn copied_value(&self, source: &SourceTopic, name: &str) -> Option<String> {
        let (source_value, default) = (source.setting(name)?, self.effective_value(&ConfigMap::new(), name));
        let number = |text: &str| text.parse::<usize>().unwrap_or(1);
        let should_copy = source.settings.contains_key(name)
            || default.is_some_and(|default| match name {
                // For the two settings that protect against data loss, the safer of the two defaults applies.
                MIN_INSYNC_REPLICAS => number(source_value) > number(&default),
                UNCLEAN_ELECTION => {
                    is_equivalent(source_value, "false") && !is_equivalent(source_value, &default)
                }
                _ => COPIED_DEFAULTS.contains(&name) && !is_equivalent(source_value, &default),
            });
        if should_copy && name == MIN_INSYNC_REPLICAS && number(source_value) > self.replicas {
            return Some(self.replicas.to_string());
        }
        should_copy.then(|| source_value.to_owned())
    }

    fn drop_invalid(
        &self,
        source: &SourceTopic,
        TranslatedSettings { settings, findings }: &mut TranslatedSettings,
    ) {
        if validate_topic(self.layers, settings).is_ok() {
            return;
        }
        settings.retain(|name, value| {
            let single_setting = ConfigMap::from_iter([(name.clone(), value.clone())]);
            let is_already_set = self.current.is_some_and(|current| current.get(name) == Some(value));
            let Some(error) = validate_topic(self.layers, &single_setting).err().filter(|_| !is_already_set)
            else {
                return true;
            };
            let text = format!("the setting {name} stays behind: {error}");
            findings.push(MirrorFinding::for_topic(FindingVerdict::Note, &source.name, text));
            false
        });
    }

    /// Returns the severity and text of a message for the operator if the setting `name` has a different
    /// effective value in the target, given the explicit `settings`, than at the source.
    ///
    /// Returns `None` if the values are equivalent or either cluster lacks the setting. A cluster-specific
    /// setting, which is never copied, is reported only if the source topic sets it explicitly and the mirror
    /// topic does not.
    fn compare(
        &self,
        source: &SourceTopic,
        settings: &ConfigMap,
        name: &str,
    ) -> Option<(FindingVerdict, String)> {
        let (target_value, source_value) = (self.effective_value(settings, name)?, source.setting(name)?);
        if is_equivalent(&target_value, source_value) {
            return None;
        }
        let difference = format!("{name} is {target_value} instead of {source_value}");
        match SettingRule::for_setting(name, self.has_local_retention, self.options) {
            SettingRule::Local if !source.settings.contains_key(name) || settings.contains_key(name) => None,
            SettingRule::Local => Some((FindingVerdict::Note, format!("the setting {name} stays behind."))),
            _ if is_write_fence(name, Some(source_value)) => {
                Some((FindingVerdict::Note, format!("{difference}, which would shut all producers out.")))
            }
            SettingRule::Excluded
                if !settings.contains_key(name) && deletes_more(name, &target_value, source_value) =>
            {
                let loss = "so this cluster's default deletes records that the source keeps";
                Some((
                    FindingVerdict::Differs,
                    format!(
                        "{difference}, {loss}. Choose a value with `highwater topic alter TOPIC --config {name}=VALUE`."
                    ),
                ))
            }
            SettingRule::Excluded => {
                Some((FindingVerdict::Excluded, format!("{difference}, by --exclude-settings.")))
            }
            SettingRule::IncreaseOnly => {
                Some((FindingVerdict::Excluded, format!("{difference}, by --keep-longer.")))
            }
            SettingRule::Once if name == CLEANUP_POLICY => Some((
                FindingVerdict::Differs,
                format!(
                    "{difference}, because a change could delete what --keep-longer keeps. Set it here with \
                     `highwater topic alter`, or keep it with --exclude-settings {name}."
                ),
            )),
            SettingRule::Once | SettingRule::Follows if settings.contains_key(name) => {
                Some((FindingVerdict::Note, format!("{difference}.")))
            }
            SettingRule::Once | SettingRule::Follows => {
                Some((FindingVerdict::Note, format!("{difference}, by the default of this cluster.")))
            }
        }
    }
}

/// Whether the setting `name` deletes records with `target_value` that it retains with `source_value`.
pub(crate) fn deletes_more(name: &str, target_value: &str, source_value: &str) -> bool {
    if name == CLEANUP_POLICY {
        let is_at_source = |policy: &str| split_list(source_value).any(|it| it.eq_ignore_ascii_case(policy));
        return !split_list(target_value).all(is_at_source);
    }
    name.starts_with("retention.") && is_lower_limit(target_value, source_value)
}

/// Whether the setting is a `max.message.bytes` so small that no record fits. Operators use such a value to
/// make a topic read-only.
fn is_write_fence(name: &str, value: Option<&str>) -> bool {
    name == "max.message.bytes"
        && value.is_some_and(|value| value.parse().is_ok_and(|bytes: usize| bytes <= HEADER_BYTES))
}

/// Whether two setting values are equivalent, ignoring the case and order of list items and the formatting of
/// fractions.
fn is_equivalent(one: &str, other: &str) -> bool {
    let items = |text| SortedSet::from_iter(split_list(text).map(str::to_ascii_lowercase));
    let is_fraction = one.contains('.') || other.contains('.');
    let are_equal_numbers = one.parse::<f64>().is_ok_and(|one| other.parse() == Ok(one));
    items(one) == items(other) || (is_fraction && are_equal_numbers)
}

fn format_replica_count(count: usize) -> String {
    if count == 1 { "1 replica".to_owned() } else { format!("{count} replicas") }
}
