//! Describes what a `mirror create` changes in the target, for its output and its dry run.

use super::{format_name_list, mirrored_topics};
use highwater_core::config::{ConfigMap, GROUP, TOPIC};
use highwater_core::metadata::{ConfigResource, MetadataImage, MirrorOptions};
use highwater_core::quota::QuotaKind;
use highwater_core::sorted::SortedSet;

/// Describes each ACL that `image` has and `other` lacks.
pub fn acls_only_in(image: &MetadataImage, other: &MetadataImage) -> Vec<String> {
    let acls = image.security().acls.iter().filter(|acl| !other.security().acls.contains(acl));
    acls.map(ToString::to_string).collect()
}

/// Describes each setting of the mirror `name`'s existing topics that differs between `before` and `after`.
pub fn changed_settings(before: &MetadataImage, after: &MetadataImage, name: &str) -> Vec<String> {
    let mut changes = Vec::new();
    for (topic, _) in mirrored_topics(before, name) {
        let [old, new] = [before, after].map(|image| image.config(&ConfigResource::Topic(topic.id)));
        let keys = SortedSet::from_iter(old.keys().chain(new.keys()));
        for key in keys.into_iter().filter(|key| old.get(*key) != new.get(*key)) {
            let value = |config: &ConfigMap| config.get(key).map_or("the default", String::as_str).to_owned();
            changes.push(format!("{key} of {} from {} to {}", topic.name, value(old), value(new)));
        }
    }
    changes
}

/// Returns a note about the names in `--exclude-settings` that denote no topic setting, group setting or quota.
pub fn unknown_settings_note(options: &MirrorOptions) -> Option<String> {
    let is_known = |name: &str| {
        TOPIC.definition(name).is_some()
            || GROUP.definition(name).is_some()
            || QuotaKind::from_key(name).is_some()
    };
    let unknown = Vec::from_iter(options.excluded_settings.iter().filter(|name| !is_known(name)));
    (!unknown.is_empty()).then(|| {
        format!(
            "--exclude-settings names settings that this cluster does not have: {}. Check their spelling.",
            format_name_list(&unknown)
        )
    })
}
