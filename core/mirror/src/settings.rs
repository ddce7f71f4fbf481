//! Derives the settings of a mirror topic from the settings of its source topic, and reports the remaining
//! differences as findings.

use crate::catalog::SourceTopic;
use crate::finding::{Finding, Verdict};
use highwater_core::batch::HEADER_BYTES;
use highwater_core::config::{ConfigMap, Layers, TOPIC, list, validate_topic};
use highwater_core::metadata::{MirrorOptions, SettingRule, keeps_less};
use highwater_core::sorted::SortedSet;

/// The settings whose source default becomes an explicit setting of the mirror topic if the target's default
/// differs. Otherwise a migration would silently change how long records are retained, or which records are
/// accepted.
const CARRIED_DEFAULTS: [&str; 11] = [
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
const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// The properties of a mirror topic in the target that determine how the source topic's settings are
/// translated.
#[derive(Clone, Copy, Debug)]
pub struct TopicCopy<'a> {
    /// The configuration layers of the target's brokers, which supply the defaults.
    pub layers: &'a Layers<'a>,
    /// The settings that are currently set explicitly on the mirror topic. `None` while the topic is being
    /// created.
    pub present: Option<&'a ConfigMap>,
    /// The smallest replica count among the mirror topic's partitions.
    pub replicas: usize,
    /// Whether the mirror was created with `--keep-longer`, so that the target's retention deletes records
    /// instead of the source's.
    pub keeps_longer: bool,
    /// The mirror's options, which list the excluded settings.
    pub options: &'a MirrorOptions,
}

/// The result of translating a source topic's settings for its mirror topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Translated {
    /// All settings to set explicitly on the mirror topic.
    pub settings: ConfigMap,
    /// A finding for each difference that remains between the mirror topic and the source topic.
    pub findings: Vec<Finding>,
}

impl TopicCopy<'_> {
    /// Computes the mirror topic's settings from the settings of the `source` topic.
    pub fn translate(&self, source: &SourceTopic) -> Translated {
        let nothing = ConfigMap::new();
        let present = self.present.unwrap_or(&nothing);
        let mut translated = Translated::default();
        for name in
            SortedSet::from_iter(present.keys().chain(source.settings.keys()).chain(source.defaults.keys()))
        {
            let rule = SettingRule::of(name, self.keeps_longer, self.options);
            let (ours, theirs) = (self.value(present, name), source.setting(name));
            let is_longer =
                ours.as_deref().zip(theirs).is_some_and(|(ours, theirs)| keeps_less(ours, theirs));
            let value = match rule {
                SettingRule::Local | SettingRule::Excluded => present.get(name).cloned(),
                _ if is_fence(name, theirs) => present.get(name).cloned(),
                _ if self.present.is_none() => self.copied_value(source, name),
                SettingRule::Follows => self.copied_value(source, name),
                SettingRule::OnlyRises if is_longer => theirs.map(str::to_owned),
                SettingRule::OnlyRises | SettingRule::Once => present.get(name).cloned(),
            };
            translated.settings.extend(value.map(|value| (name.clone(), value)));
        }
        self.drop_invalid(source, &mut translated);
        for name in source.settings.keys().chain(source.defaults.keys()) {
            let found = self.compare(source, &translated.settings, name);
            translated
                .findings
                .extend(found.map(|(verdict, text)| Finding::of_topic(verdict, &source.name, text)));
        }
        if self.replicas < source.replicas {
            let text = format!(
                "each partition has {} here, and {} at the source.",
                replicas(self.replicas),
                source.replicas
            );
            translated.findings.push(Finding::of_topic(Verdict::Note, &source.name, text));
        }
        translated
    }

    /// Returns the effective value of the setting `name` in the target, given the topic's explicit `settings`.
    /// Returns `None` if the target has no such setting.
    fn value(&self, settings: &ConfigMap, name: &str) -> Option<String> {
        Some(self.layers.topic(settings, TOPIC.definition(name)?).text?.trim().to_owned())
    }

    /// Returns the value to set explicitly so that the mirror topic behaves like the source topic, or `None` if
    /// the target's default should apply.
    fn copied_value(&self, source: &SourceTopic, name: &str) -> Option<String> {
        let (theirs, default) = (source.setting(name)?, self.value(&ConfigMap::new(), name));
        let number = |text: &str| text.parse::<usize>().unwrap_or(1);
        let is_carried = source.settings.contains_key(name)
            || default.is_some_and(|default| match name {
                // For the two settings that protect against data loss, the safer of the two defaults applies.
                MIN_INSYNC_REPLICAS => number(theirs) > number(&default),
                UNCLEAN_ELECTION => is_same(theirs, "false") && !is_same(theirs, &default),
                _ => CARRIED_DEFAULTS.contains(&name) && !is_same(theirs, &default),
            });
        if is_carried && name == MIN_INSYNC_REPLICAS && number(theirs) > self.replicas {
            return Some(self.replicas.to_string());
        }
        is_carried.then(|| theirs.to_owned())
    }

    fn drop_invalid(&self, source: &SourceTopic, Translated { settings, findings }: &mut Translated) {
        if validate_topic(self.layers, settings).is_ok() {
            return;
        }
        settings.retain(|name, value| {
            let alone = ConfigMap::from_iter([(name.clone(), value.clone())]);
            let is_ours = self.present.is_some_and(|present| present.get(name) == Some(value));
            let Some(error) = validate_topic(self.layers, &alone).err().filter(|_| !is_ours) else {
                return true;
            };
            let text = format!("the setting {name} stays behind: {error}");
            findings.push(Finding::of_topic(Verdict::Note, &source.name, text));
            false
        });
    }

    /// Returns the verdict and text of a finding if the setting `name` has a different value in the target than
    /// at the source.
    fn compare(&self, source: &SourceTopic, settings: &ConfigMap, name: &str) -> Option<(Verdict, String)> {
        let (ours, theirs) = (self.value(settings, name)?, source.setting(name)?);
        if is_same(&ours, theirs) {
            return None;
        }
        let differs = format!("{name} is {ours} instead of {theirs}");
        match SettingRule::of(name, self.keeps_longer, self.options) {
            SettingRule::Local if !source.settings.contains_key(name) || settings.contains_key(name) => None,
            SettingRule::Local => Some((Verdict::Note, format!("the setting {name} stays behind."))),
            _ if is_fence(name, Some(theirs)) => {
                Some((Verdict::Note, format!("{differs}, which would shut all producers out.")))
            }
            SettingRule::Excluded
                if name.starts_with("retention.")
                    && !settings.contains_key(name)
                    && keeps_less(&ours, theirs) =>
            {
                let loss = "so this cluster's default deletes records that the source keeps";
                Some((
                    Verdict::Differs,
                    format!(
                        "{differs}, {loss}. Choose a value with `highwater topic alter TOPIC --config {name}=VALUE`."
                    ),
                ))
            }
            SettingRule::Excluded => Some((Verdict::Excluded, format!("{differs}, by --exclude-settings."))),
            SettingRule::OnlyRises => Some((Verdict::Excluded, format!("{differs}, by --keep-longer."))),
            SettingRule::Once if name == CLEANUP_POLICY => Some((
                Verdict::Differs,
                format!(
                    "{differs}, because a change could delete what --keep-longer keeps. Set it here with \
                     `highwater topic alter`, or keep it with --exclude-settings {name}."
                ),
            )),
            SettingRule::Once | SettingRule::Follows if settings.contains_key(name) => {
                Some((Verdict::Note, format!("{differs}.")))
            }
            SettingRule::Once | SettingRule::Follows => {
                Some((Verdict::Note, format!("{differs}, by the default of this cluster.")))
            }
        }
    }
}

/// Whether the setting is a `max.message.bytes` so small that no record fits. Operators use such a value to
/// make a topic read-only.
fn is_fence(name: &str, value: Option<&str>) -> bool {
    name == "max.message.bytes"
        && value.is_some_and(|value| value.parse().is_ok_and(|bytes: usize| bytes <= HEADER_BYTES))
}

/// Whether two setting values are equivalent, ignoring the case and order of list items and the formatting of
/// fractions.
fn is_same(one: &str, other: &str) -> bool {
    let words = |text| SortedSet::from_iter(list(text).map(str::to_ascii_lowercase));
    let is_fraction = one.contains('.') || other.contains('.');
    let are_equal_numbers = one.parse::<f64>().is_ok_and(|one| other.parse() == Ok(one));
    words(one) == words(other) || (is_fraction && are_equal_numbers)
}

fn replicas(count: usize) -> String {
    if count == 1 { "1 replica".to_owned() } else { format!("{count} replicas") }
}
