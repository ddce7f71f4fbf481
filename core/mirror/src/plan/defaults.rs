//! Protects mirror topics when a node restarts with different default settings. This works even while the
//! source is unreachable and cannot supply the correct values.

use super::mirrored_topics;
use highwater_core::config::{ConfigMap, TOPIC};
use highwater_core::metadata::{
    ConfigResource, CopiedRule, MetadataImage, MirrorRecord, PlanContext, Record, SettingRule,
};

/// Plans the metadata records that protect the topics of the mirror `name` from a change to the target's
/// defaults for the settings that delete records, such as `retention.ms`. The records persist the current
/// defaults, so that a later call detects a change.
///
/// After a change, each topic that is still being copied and relies on the default gets the old value as an
/// explicit setting. This does not apply to a setting that the mirror does not copy, or to a limit that has
/// risen under `--keep-longer`.
pub fn preserve_defaults(image: &MetadataImage, context: PlanContext<'_>, name: &str) -> Vec<Record> {
    let mut records = Vec::new();
    let Some(mirror) = image.mirrors().get(name) else { return records };
    if !image.supports_mirror_options() {
        return records;
    }
    let persisted = ConfigMap::from_iter(image.mirrors().rules_of(name).filter_map(|rule| match rule {
        CopiedRule::Default(setting, value) => Some((setting.clone(), value.clone())),
        _ => None,
    }));
    let layers = image.layers(context.node, context.static_config);
    for setting in SettingRule::DELETION_SETTINGS {
        let definition = TOPIC.definition(setting).expect("the name is a known topic setting");
        let new = layers.topic(&ConfigMap::new(), definition).text.unwrap_or_default().into_owned();
        let old = persisted.get(setting);
        if old == Some(&new) {
            continue;
        }
        let default_record = |value: &str, is_present| {
            let rule = CopiedRule::Default(setting.to_owned(), value.to_owned());
            Record::Mirror(MirrorRecord::Rule(name.to_owned(), rule, is_present))
        };
        records.extend(old.map(|old| default_record(old, false)));
        records.push(default_record(&new, true));
        let rule =
            SettingRule::for_setting(setting, mirror.has_local_retention, &image.mirrors().options(name));
        let Some(old) = old.filter(|old| rule.should_retain_old_default(old, &new)) else { continue };
        for (topic, mirror_topic) in mirrored_topics(image, name) {
            let resource = ConfigResource::Topic(topic.id);
            if !mirror_topic.phase.is_writable() && !image.config(&resource).contains_key(setting) {
                records.push(Record::Config { resource, name: setting.to_owned(), value: Some(old.clone()) });
            }
        }
    }
    records
}
