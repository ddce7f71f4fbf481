//! Plans the copying of quotas and group settings. The mirror records each value that it copies, so that it can
//! recognise and keep a value that an operator set in the target.

use super::follow::SyncDraft;
use super::{compile_exclusion, format_name_list};
use crate::catalog::SourceCatalog;
use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::ownership::TargetTopics;
use crate::selection::selection_of;
use highwater_core::metadata::{
    ConfigResource, CopiedRule, MetadataImage, QuotaEntity, Record, ValueOwner, resource_type,
};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::text::shell_quote;
use highwater_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasRequestEntryData, EntityData, OpData,
};

/// The lowest quota, in bytes per second, that an operator plausibly means as a limit and not as a block.
const USABLE_BYTE_RATE_MIN: f64 = 1000.0;

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// Identifies a quota or group setting by the client entity or group that it belongs to, and by its name.
type ValueKey = (ValueOwner, String);

/// The value of a quota or group setting as the mirror last copied it, with the `CopiedRule` that records the
/// copy in the metadata.
struct CopiedValue {
    value: String,
    rule: CopiedRule,
}

/// The quotas and group settings that one round compares, by their origin.
struct ComparedValues {
    source: SortedMap<ValueKey, String>,
    /// The values that this mirror has copied or inherited.
    copied: SortedMap<ValueKey, CopiedValue>,
    copied_by_siblings: SortedMap<ValueKey, CopiedValue>,
    /// The keys that still have the value of another source.
    leftovers: SortedSet<ValueKey>,
}

impl SyncDraft<'_> {
    /// Plans the changes that make the target's quotas and group settings follow the source's, and reports the
    /// differences that remain.
    pub(super) fn follow_values(&mut self, catalog: &SourceCatalog, topics: &TargetTopics) {
        let values = ComparedValues {
            source: source_values(catalog),
            copied: self.copied_values(&self.copied_rules),
            copied_by_siblings: self.copied_values(&self.copied_by_siblings),
            leftovers: self.leftover_values(topics),
        };
        let keys = self.compared_keys(&values, topics);
        if catalog.quotas.is_some() && topics.is_copying() {
            self.findings.extend(self.target_only_quotas_finding(&keys));
        }
        for key in &keys {
            if self.is_full() {
                break;
            }
            let is_read = match key.0 {
                ValueOwner::Clients(_) => catalog.quotas.is_some(),
                ValueOwner::Group(_) => catalog.group_settings.is_some(),
            };
            if is_read && !self.options.excluded_settings.contains(&key.1) {
                self.compare_value(key, &values, topics);
            } else if let Some(copied) = values.copied.get(key) {
                self.findings.extend(self.left_out_finding(key, copied, values.source.get(key), topics));
            }
        }
    }

    /// Returns the keys of `values`, and of the target's own values that may be left from a trial.
    fn compared_keys(&self, values: &ComparedValues, topics: &TargetTopics) -> SortedSet<ValueKey> {
        let mut local =
            if self.may_have_trial_values(topics) { self.selected_group_settings() } else { Vec::new() };
        if self.is_source_promoted || self.copied_rules.contains(&CopiedRule::RepeatedCopy) {
            local.extend(self.quota_keys());
        }
        local.retain(|key| !values.copied_by_siblings.contains_key(key));
        let of_siblings = self.selected_keys(values.copied_by_siblings.keys().cloned());
        let known = values.source.keys().chain(values.copied.keys()).chain(&values.leftovers);
        known.chain(&local).chain(&of_siblings).cloned().collect()
    }

    /// Follows the source's value of `key`, unless the target's value came from another mirror or another source.
    fn compare_value(&mut self, key: &ValueKey, values: &ComparedValues, topics: &TargetTopics) {
        let source_value = values.source.get(key);
        let target_value = self.current_value(key);
        let target_value = target_value.as_ref();
        let own_copy = values.copied.get(key);
        let siblings_copy = if own_copy.is_none() { values.copied_by_siblings.get(key) } else { None };
        let is_leftover = values.leftovers.contains(key) && own_copy.map(|it| &it.value) != target_value;
        if siblings_copy.is_some_and(|it| Some(&it.value) == target_value) {
            self.findings.extend(sibling_value_finding(key, target_value, source_value));
        } else if siblings_copy.is_some() && target_value.is_none() {
            // An operator has removed the value. This record keeps it removed after the other mirror is deleted.
            self.record_copied_value(key, source_value, None);
        } else if is_leftover && target_value != source_value {
            self.findings.push(leftover_finding(key, target_value, source_value));
        } else {
            self.follow_value(key, source_value, own_copy, topics);
        }
    }

    /// Asks for a decision about the copied quotas that are low enough to stop a client. As with a Deny ACL, the source may
    /// have set one only in order to move the client.
    pub(super) fn report_blocking_quotas(&mut self, catalog: &SourceCatalog, topics: &TargetTopics) {
        let mut blocking = Vec::new();
        for ((entity, name), limit) in catalog.quotas.iter().flatten() {
            let owner = ValueOwner::Clients(entity.clone());
            let is_copied =
                || current_value(self.image(), &owner, name).is_some_and(|it| it.parse() == Ok(*limit));
            if name.ends_with("_byte_rate") && *limit < USABLE_BYTE_RATE_MIN && is_copied() {
                blocking.push(format!("{} ({limit})", describe_value(&owner, name)));
            }
        }
        if blocking.is_empty() {
            return;
        }
        let sentence = format!(
            "These quotas of the source let almost no bytes pass, here too: {}. If their only purpose was to move a \
             client, remove them here with `kafka-configs.sh`.",
            format_name_list(&blocking)
        );
        let finding = MirrorFinding::new(FindingVerdict::Note, sentence);
        self.findings.push(if topics.is_declared_standby() {
            finding
        } else {
            finding.needing(Decision::Acls)
        });
    }

    /// Reports to the operator each share group whose dead-letter topic is still being copied by a mirror. If
    /// the group migrates before that topic is promoted (made writable), it cannot write dead letters.
    pub(super) fn report_dead_letter_topics(&mut self, catalog: &SourceCatalog) {
        for ((group, _), name) in
            catalog.group_settings.iter().flatten().filter(|((_, key), _)| key == DEAD_LETTER_TOPIC)
        {
            let is_mirror_topic = self
                .image()
                .topic(name)
                .is_some_and(|topic| self.image().mirrors().role_of(topic.id).is_some());
            if is_mirror_topic {
                let text = format!(
                    "it takes no dead-letter records before its promotion. Move the share group {group} with the producers."
                );
                self.findings.push(MirrorFinding::for_topic(FindingVerdict::Note, name, text));
            }
        }
    }

    /// Names the quotas of the target that are not among the `compared` values. Without a history, those of a trial look
    /// like the operator's own.
    fn target_only_quotas_finding(&self, compared: &SortedSet<ValueKey>) -> Option<MirrorFinding> {
        let is_target_only =
            |key: &ValueKey| !compared.contains(key) && !self.options.excluded_settings.contains(&key.1);
        let quotas = self.quota_keys().filter(is_target_only);
        let quotas = Vec::from_iter(quotas.map(|(owner, name)| describe_value(&owner, &name)));
        (!quotas.is_empty()).then(|| {
            let sentence = format!(
                "Only this cluster has these quotas, which also apply to the clients that move here: {}. If one is from \
                 a trial, `kafka-configs.sh` removes it.",
                format_name_list(&quotas)
            );
            MirrorFinding::new(FindingVerdict::Note, sentence)
        })
    }

    /// Requires a decision about a copied value that is still in effect, although the mirror now leaves it out.
    fn left_out_finding(
        &self,
        key: &ValueKey,
        copied: &CopiedValue,
        source_value: Option<&String>,
        topics: &TargetTopics,
    ) -> Option<MirrorFinding> {
        let is_in_effect = self.current_value(key).as_ref() == Some(&copied.value);
        // A standby cannot accept a difference, so an exclusion is its way to keep a value.
        let is_kept_by_standby = topics.is_declared_standby()
            && (!self.inherited_rules.contains(&copied.rule) || source_value == Some(&copied.value));
        let is_unread_quota = matches!(key.0, ValueOwner::Clients(_)) && !self.mirror.should_copy_rules;
        let is_left_out = is_unread_quota || self.options.excluded_settings.contains(&key.1);
        (is_left_out && is_in_effect && !is_kept_by_standby && !topics.has_topic_in_use()).then(|| {
            let sentence = format!(
                "{} is {} here. It was copied before the mirror left it out, and no longer follows the source. To remove \
                 it, run `{}` here.",
                describe_key(key),
                copied.value,
                alter_command(key, None)
            );
            MirrorFinding::new(FindingVerdict::Note, sentence).needing(Decision::Acls)
        })
    }

    /// Returns the quotas, and the settings of selected groups, that still have the value of another source.
    fn leftover_values(&self, topics: &TargetTopics) -> SortedSet<ValueKey> {
        let leftover = |rule: &CopiedRule| {
            let CopiedRule::Value(owner, name, value) = rule else { return None };
            let is_unchanged = current_value(self.image(), owner, name).as_ref() == Some(value);
            is_unchanged.then(|| (owner.clone(), name.clone()))
        };
        self.selected_keys(topics.values_left_by_other_sources().filter_map(leftover))
    }

    /// Returns `keys` without the settings of the groups that this mirror does not select, and therefore does not read.
    fn selected_keys(&self, keys: impl Iterator<Item = ValueKey>) -> SortedSet<ValueKey> {
        let selection = selection_of(self.image(), self.name);
        let is_selected = |(owner, _): &ValueKey| match owner {
            ValueOwner::Clients(_) => true,
            ValueOwner::Group(id) => selection.as_ref().is_some_and(|it| it.is_group_selected(id)),
        };
        keys.filter(is_selected).collect()
    }

    /// Whether a value that an operator has set in the target may be left over from a rehearsal or, in a failback, from
    /// before the migration.
    fn may_have_trial_values(&self, topics: &TargetTopics) -> bool {
        let has_deleted_trial_mirror = !self.is_add_only
            && self.inherited_rules.iter().any(|rule| matches!(rule, CopiedRule::Value(..)));
        topics.is_declared_standby()
            || self.is_source_promoted
            || has_deleted_trial_mirror
            || self.copied_rules.contains(&CopiedRule::RepeatedCopy)
    }

    /// Iterates over the quotas of the target.
    fn quota_keys(&self) -> impl Iterator<Item = ValueKey> {
        self.image().quotas().flat_map(|(entity, values)| {
            values.keys().map(|name| (ValueOwner::Clients(entity.clone()), name.clone()))
        })
    }

    /// Returns the settings that the selected groups have in the target.
    fn selected_group_settings(&self) -> Vec<ValueKey> {
        let image = self.image();
        let Some(selection) = selection_of(image, self.name) else { return Vec::new() };
        let mut keys = Vec::new();
        for resource in image.config_resources() {
            if let ConfigResource::Group(id) = resource
                && selection.is_group_selected(id)
            {
                keys.extend(
                    image.config(resource).keys().map(|name| (ValueOwner::Group(id.clone()), name.clone())),
                );
            }
        }
        keys
    }

    fn copied_values(&self, rules: &SortedSet<CopiedRule>) -> SortedMap<ValueKey, CopiedValue> {
        let mut copied = SortedMap::new();
        for rule in rules {
            let (key, value) = match rule {
                CopiedRule::Acl(_)
                | CopiedRule::AddOnly
                | CopiedRule::Promoted(_)
                | CopiedRule::Consumer(..)
                | CopiedRule::MigratedName(_)
                | CopiedRule::ExcludedAcls(_)
                | CopiedRule::UnsavedOffsets(_)
                | CopiedRule::ReleasedAcl(_)
                | CopiedRule::SchemaConflict(_)
                | CopiedRule::WithheldBlock(_)
                | CopiedRule::AppliedBlock(_)
                | CopiedRule::LaterSelection
                | CopiedRule::RepeatedCopy
                | CopiedRule::FailedOverName(_)
                | CopiedRule::RetiredName(_)
                | CopiedRule::Standby
                | CopiedRule::MigratedWithoutAcls(_)
                | CopiedRule::ExcludedGroups(..)
                | CopiedRule::RevokedGrant(_)
                | CopiedRule::CompatibilityLevel(..)
                | CopiedRule::SavedSetting(..)
                | CopiedRule::Registry(_)
                | CopiedRule::DeletedCopy(_)
                | CopiedRule::KeepLonger
                | CopiedRule::ExcludedSetting(_)
                | CopiedRule::ReservedName(_)
                | CopiedRule::NoAcls
                | CopiedRule::ExcludedTopics(_)
                | CopiedRule::Default(..) => continue,
                CopiedRule::Value(owner, name, value) => ((owner.clone(), name.clone()), value.clone()),
                // Feature level 6 does not record the value, so any value in the target counts as copied.
                CopiedRule::Quota(entity, name) => {
                    let key = (ValueOwner::Clients(entity.clone()), name.clone());
                    let value = self.current_value(&key).unwrap_or_default();
                    (key, value)
                }
            };
            copied.insert(key, CopiedValue { value, rule: rule.clone() });
        }
        copied
    }

    fn current_value(&self, (owner, name): &ValueKey) -> Option<String> {
        current_value(self.image(), owner, name)
    }

    fn follow_value(
        &mut self,
        key: &ValueKey,
        source_value: Option<&String>,
        copied: Option<&CopiedValue>,
        topics: &TargetTopics,
    ) {
        let target_value = self.current_value(key);
        if target_value.as_ref() == source_value {
            let should_follow = copied.is_some() || topics.is_declared_standby();
            return self.record_copied_value(key, source_value.filter(|_| should_follow), copied);
        }
        let difference = describe_difference(key, target_value.as_ref(), source_value);
        let has_forgotten_stage =
            topics.forgotten_promotions().next().is_some() && !topics.is_declared_standby();
        let may_be_in_use = topics.serves_other_source()
            || has_forgotten_stage
            || (self.is_add_only && !topics.is_restarting());
        let (verdict, sentence) = if target_value.as_ref() != copied.map(|copied| &copied.value) {
            if self.may_have_trial_values(topics) {
                let sentence = format!(
                    "{difference}. It follows again once the values are equal: run `{}` here. --exclude-settings {} \
                     leaves it out.",
                    alter_command(key, source_value),
                    key.1
                );
                return self
                    .findings
                    .push(MirrorFinding::new(FindingVerdict::Note, sentence).needing(Decision::Acls));
            }
            let command = alter_command(key, source_value);
            (
                FindingVerdict::Note,
                format!(
                    "{difference}. What is set here wins. To apply the source's value, run `{command}` here."
                ),
            )
        } else if may_be_in_use && target_value.is_some() {
            let command = alter_command(key, source_value);
            return self.findings.push(withheld_change_finding(&difference, &command, topics));
        } else if let Some(risk) = self.risk_of_new_value(key, may_be_in_use, topics) {
            let sentence = format!(
                "{difference}. {risk}. To apply it, run `{}` here.",
                alter_command(key, source_value)
            );
            return self
                .findings
                .push(MirrorFinding::new(FindingVerdict::Note, sentence).needing(Decision::Acls));
        } else if self.mirror.is_paused {
            (FindingVerdict::Differs, self.paused_text(&difference))
        } else {
            match self.plan_value(key, source_value) {
                Ok(records) => {
                    self.add_records(records);
                    return self.record_copied_value(key, source_value, copied);
                }
                Err(reason) => (
                    FindingVerdict::Differs,
                    format!(
                        "{difference}: {}. Make this cluster accept the value, or leave it out with --exclude-settings {}.",
                        reason.trim_end_matches('.'),
                        key.1
                    ),
                ),
            }
        };
        self.findings.push(MirrorFinding::new(verdict, sentence));
    }

    /// Describes how the source's new value of a quota or setting could disturb the clients of another stage.
    fn risk_of_new_value(
        &self,
        key @ (owner, name): &ValueKey,
        may_be_in_use: bool,
        topics: &TargetTopics,
    ) -> Option<&'static str> {
        match owner {
            _ if self.is_excluded_by_other_stage(name, topics) => {
                Some("Another stage has it in --exclude-settings")
            }
            ValueOwner::Clients(entity)
                if self.current_value(key).is_none() && may_throttle_own_clients(entity, topics) =>
            {
                Some("A new quota could throttle the clients of this cluster's own topics")
            }
            _ if !may_be_in_use => None,
            ValueOwner::Clients(_) => {
                topics.has_topic_in_use().then_some("A new quota could throttle the clients that have moved")
            }
            ValueOwner::Group(_) if topics.forgotten_promotions().next().is_some() => {
                Some("The group may run here since a stage whose history is forgotten")
            }
            ValueOwner::Group(id) => self
                .was_group_excluded(id)
                .then_some("The group was in --exclude-groups when an earlier stage moved, and may run here"),
        }
    }

    /// Whether another mirror of the source excludes the setting `name`, or a deleted one did and a promoted topic exists.
    fn is_excluded_by_other_stage(&self, name: &String, topics: &TargetTopics) -> bool {
        let mirrors = self.image().mirrors();
        let was_excluded = self.inherited_rules.contains(&CopiedRule::ExcludedSetting(name.clone()));
        (was_excluded && topics.has_topic_in_use())
            || mirrors.siblings(self.name).any(|it| mirrors.options(it).excluded_settings.contains(name))
    }

    /// Whether a deleted mirror has excluded `group`, and has promoted a topic that still exists.
    fn was_group_excluded(&self, group: &str) -> bool {
        let patterns = SortedSet::from_iter(self.inherited_rules.iter().filter_map(|rule| match rule {
            CopiedRule::ExcludedGroups(id, pattern) if self.image().topic_by_id(*id).is_some() => {
                Some(pattern)
            }
            _ => None,
        }));
        patterns.iter().filter_map(|text| compile_exclusion(text)).any(|pattern| pattern.matches(group))
    }

    /// Plans the metadata records that mark `value` as the one that the mirror copied for a quota or group
    /// setting, so that an operator's later change is recognised. They replace the earlier mark `before`; a
    /// `value` of `None` only removes it. Plans nothing while the mirror is paused.
    fn record_copied_value(
        &mut self,
        (owner, name): &ValueKey,
        value: Option<&String>,
        before: Option<&CopiedValue>,
    ) {
        let rule = value.and_then(|value| match owner {
            _ if self.image().supports_mirror_options() => {
                Some(CopiedRule::Value(owner.clone(), name.clone(), value.clone()))
            }
            ValueOwner::Clients(entity) => Some(CopiedRule::Quota(entity.clone(), name.clone())),
            ValueOwner::Group(_) => None,
        });
        let before = before.map(|before| before.rule.clone());
        if rule != before && !self.mirror.is_paused {
            let records =
                [before.map(|it| self.rule_record(it, false)), rule.map(|it| self.rule_record(it, true))];
            self.records.extend(records.into_iter().flatten());
        }
    }

    /// Plans the records that set a quota or group setting, or remove it if `value` is `None`. Returns the
    /// controller's error message if the change is invalid.
    fn plan_value(&self, (owner, name): &ValueKey, value: Option<&String>) -> Result<Vec<Record>, String> {
        let group = match owner {
            ValueOwner::Clients(entity) => return self.plan_quota(entity, name, value),
            ValueOwner::Group(group) => group,
        };
        let mut settings = self.image().config(&ConfigResource::Group(group.clone())).clone();
        settings.remove(name);
        settings.extend(value.map(|value| (name.clone(), value.clone())));
        self.controller.plan_mirrored_settings(self.context, (resource_type::GROUP, group.clone()), &settings)
    }

    fn plan_quota(
        &self,
        entity: &QuotaEntity,
        key: &str,
        value: Option<&String>,
    ) -> Result<Vec<Record>, String> {
        let value = value.map(|value| value.parse::<f64>().expect("the value was formatted from a number"));
        let part = |(kind, name): &(String, Option<String>)| EntityData {
            entity_type: kind.clone(),
            entity_name: name.clone(),
        };
        let entry = AlterClientQuotasRequestEntryData {
            entity: entity.0.iter().map(part).collect(),
            ops: vec![OpData {
                key: key.to_owned(),
                value: value.unwrap_or_default(),
                remove: value.is_none(),
            }],
        };
        let request = AlterClientQuotasRequest { entries: vec![entry], validate_only: false };
        let plan = self.controller.plan_alter_client_quotas(&request);
        if plan.records.is_empty() {
            return Err(plan
                .response
                .entries
                .into_iter()
                .filter_map(|result| result.error_message)
                .collect());
        }
        Ok(plan.records)
    }
}

/// Returns the source's quotas and group settings.
fn source_values(catalog: &SourceCatalog) -> SortedMap<ValueKey, String> {
    let quotas = catalog.quotas.iter().flatten();
    let quotas = quotas.map(|((entity, key), value)| {
        ((ValueOwner::Clients(entity.clone()), key.clone()), value.to_string())
    });
    let settings = catalog.group_settings.iter().flatten();
    let settings = settings
        .map(|((group, key), value)| ((ValueOwner::Group(group.clone()), key.clone()), value.clone()));
    quotas.chain(settings).collect()
}

/// Whether a new quota of `entity` may affect the clients of topics that did not come from the source. A default quota
/// applies to all of them. While nothing is being copied, the operator may also have named the wrong topics or cluster.
fn may_throttle_own_clients(entity: &QuotaEntity, topics: &TargetTopics) -> bool {
    let is_default = entity.0.iter().all(|(_, name)| name.is_none());
    topics.may_have_own_applications() && (is_default || !topics.is_copying())
}

/// Returns the target's value of a quota or group setting.
pub(super) fn current_value(image: &MetadataImage, owner: &ValueOwner, name: &str) -> Option<String> {
    match owner {
        ValueOwner::Clients(entity) => image.quota(entity)?.get(name).map(f64::to_string),
        ValueOwner::Group(group) => image.config(&ConfigResource::Group(group.clone())).get(name).cloned(),
    }
}

fn describe_difference(key: &ValueKey, target: Option<&String>, source: Option<&String>) -> String {
    let [target, source] = [target, source].map(|value| value.map_or("not set", String::as_str));
    format!("{} is {target} here, and {source} at the source", describe_key(key))
}

/// Reports a value from another source. The target's own applications may have come to depend on it.
fn leftover_finding(key: &ValueKey, target: Option<&String>, source: Option<&String>) -> MirrorFinding {
    let sentence = format!(
        "{}. The value came from another source cluster, which has no topic here. To apply this source's value, run `{}` here.",
        describe_difference(key, target, source),
        alter_command(key, source)
    );
    MirrorFinding::new(FindingVerdict::Note, sentence).needing(Decision::Acls)
}

/// Requires a decision if a value that another mirror of the source has copied no longer equals the source's.
fn sibling_value_finding(
    key: &ValueKey,
    target: Option<&String>,
    source: Option<&String>,
) -> Option<MirrorFinding> {
    (target != source).then(|| {
        let sentence = format!(
            "{}. Another mirror of this source copied the value, and has not updated it. To apply the source's, run `{}` here.",
            describe_difference(key, target, source),
            alter_command(key, source)
        );
        MirrorFinding::new(FindingVerdict::Note, sentence).needing(Decision::Acls)
    })
}

/// Reports a value that stays for migrated applications. Only the operator knows whether any of them uses it.
fn withheld_change_finding(difference: &str, command: &str, topics: &TargetTopics) -> MirrorFinding {
    if topics.serves_other_source() {
        let sentence = format!(
            "{difference}. Clients of another source's topics may depend on it. If none does, run `{command}` here."
        );
        let finding = MirrorFinding::new(FindingVerdict::Note, sentence);
        return if topics.is_declared_standby() { finding.needing(Decision::Acls) } else { finding };
    }
    let sentence = format!(
        "{difference}. From the first promotion on, the mirror only adds. To apply the source's value, run `{command}` here."
    );
    MirrorFinding::new(FindingVerdict::Note, sentence).needing(Decision::Acls)
}

/// Returns the command that sets a quota or group setting, or removes it if `value` is `None`.
fn alter_command((owner, name): &ValueKey, value: Option<&String>) -> String {
    let change = |set: &str, unset: &str| match value {
        Some(value) => format!("{set} {name}={}", shell_quote(value)),
        None => format!("{unset} {name}"),
    };
    let entity_flags = |(kind, name): &(String, Option<String>)| {
        let kind = kind.trim_end_matches("-id");
        match name {
            Some(name) => format!("--entity-type {kind}s --entity-name {}", shell_quote(name)),
            None => format!("--entity-type {kind}s --entity-default"),
        }
    };
    match owner {
        ValueOwner::Group(group) => {
            format!("highwater group alter {} {}", shell_quote(group), change("--config", "--unset"))
        }
        ValueOwner::Clients(entity) => format!(
            "kafka-configs.sh --bootstrap-server HOST:PORT --alter {} {}",
            Vec::from_iter(entity.0.iter().map(entity_flags)).join(" "),
            change("--add-config", "--delete-config")
        ),
    }
}

fn describe_key((owner, name): &ValueKey) -> String {
    let kind = if matches!(owner, ValueOwner::Group(_)) { "setting" } else { "quota" };
    format!("The {kind} {}", describe_value(owner, name))
}

/// Names a quota or group setting together with its owner.
pub(super) fn describe_value(owner: &ValueOwner, name: &str) -> String {
    match owner {
        ValueOwner::Group(group) => format!("{name} of the group {group}"),
        ValueOwner::Clients(entity) => {
            let part = |(kind, name): &(String, Option<String>)| {
                format!("{kind} {}", name.as_deref().unwrap_or("(default)"))
            };
            format!("{name} of {}", Vec::from_iter(entity.0.iter().map(part)).join(" and "))
        }
    }
}
