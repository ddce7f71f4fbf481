//! Describes what a `mirror create` changes in the target, for its output and its dry run.

use super::history::value_key;
use super::values::{current_value, describe_value};
use super::{format_name_list, mirrored_topics};
use highwater_core::config::{GROUP, TOPIC};
use highwater_core::metadata::{ConfigResource, MetadataImage, MirrorOptions};
use highwater_core::quota::QuotaKind;
use highwater_core::sorted::SortedSet;

/// Describes each ACL that `image` has and `other` lacks.
pub fn acls_only_in(image: &MetadataImage, other: &MetadataImage) -> Vec<String> {
    let acls = image.security().acls.iter().filter(|acl| !other.security().acls.contains(acl));
    acls.map(ToString::to_string).collect()
}

/// Describes what differs between `before` and `after` in the settings of the mirror `name`'s existing topics, and in the
/// quotas and group settings that it copies.
pub fn changed_settings(before: &MetadataImage, after: &MetadataImage, name: &str) -> Vec<String> {
    let mut changes = Vec::new();
    let mut compare = |setting: String, old: Option<&str>, new: Option<&str>| {
        if old != new {
            let [old, new] = [old, new].map(|value| value.unwrap_or("the default"));
            changes.push(format!("{setting} from {old} to {new}"));
        }
    };
    for (topic, _) in mirrored_topics(before, name) {
        let [old, new] = [before, after].map(|image| image.config(&ConfigResource::Topic(topic.id)));
        for key in SortedSet::from_iter(old.keys().chain(new.keys())) {
            let [old, new] = [old, new].map(|config| config.get(key).map(String::as_str));
            compare(format!("{key} of {}", topic.name), old, new);
        }
    }
    let Some(mirror) = after.mirrors().get(name) else { return changes };
    let inherited = before.mirrors().history().rules_of(&mirror.cluster_id);
    let rules = inherited.chain(before.mirrors().rules_of(name)).chain(after.mirrors().rules_of(name));
    for (owner, key) in SortedSet::from_iter(rules.filter_map(value_key)) {
        let [old, new] = [before, after].map(|image| current_value(image, &owner, key));
        compare(describe_value(&owner, key), old.as_deref(), new.as_deref());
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
