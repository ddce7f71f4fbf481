//! Plans the copying of quotas and group settings. The mirror records each value that it copies, so that it can
//! recognise and keep a value that an operator set in the target.

use super::follow::Draft;
use crate::catalog::Catalog;
use crate::finding::{Finding, Verdict};
use highwater_core::metadata::{ConfigResource, CopiedRule, QuotaEntity, Record, ValueOwner, resource_type};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasRequestEntryData, EntityData, OpData,
};

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// Identifies a quota or group setting by its owner and its name.
type Key = (ValueOwner, String);

/// A quota or group setting as the mirror last copied it, with the metadata rule that records the copy.
struct Brought {
    value: String,
    rule: CopiedRule,
}

impl Draft<'_> {
    pub(super) fn follow_values(&mut self, catalog: &Catalog) {
        let quotas = catalog.quotas.iter().flatten();
        let quotas = quotas.map(|((entity, key), value)| {
            ((ValueOwner::Clients(entity.clone()), key.clone()), value.to_string())
        });
        let settings = catalog.group_settings.iter().flatten();
        let settings = settings
            .map(|((group, key), value)| ((ValueOwner::Group(group.clone()), key.clone()), value.clone()));
        let at_source: SortedMap<Key, String> = quotas.chain(settings).collect();
        let (brought, by_siblings) =
            (self.brought_values(&self.copied), self.brought_values(&self.copied_by_siblings));
        for key in SortedSet::from_iter(at_source.keys().chain(brought.keys())) {
            let is_read = match key.0 {
                ValueOwner::Clients(_) => catalog.quotas.is_some(),
                ValueOwner::Group(_) => catalog.group_settings.is_some(),
            };
            if !is_read || self.options.excluded_settings.contains(&key.1) || self.is_full() {
                continue;
            }
            let was_removed_here = by_siblings.contains_key(key) && self.present_value(key).is_none();
            if was_removed_here && !brought.contains_key(key) {
                self.remember(key, at_source.get(key), None);
            } else {
                self.follow_value(key, at_source.get(key), brought.get(key));
            }
        }
    }

    /// Adds a note for each share group whose dead-letter topic is an unpromoted mirror topic. If the group
    /// migrates before that topic is promoted, it cannot write dead letters.
    pub(super) fn note_dead_letter_topics(&mut self, catalog: &Catalog) {
        for ((group, _), name) in
            catalog.group_settings.iter().flatten().filter(|((_, key), _)| key == DEAD_LETTER_TOPIC)
        {
            let is_copy = self
                .image()
                .topic(name)
                .is_some_and(|topic| self.image().mirrors().role_of(topic.id).is_some());
            if is_copy {
                let text = format!(
                    "it takes no dead-letter records before its promotion. Move the share group {group} with the producers."
                );
                self.findings.push(Finding::of_topic(Verdict::Note, name, text));
            }
        }
    }

    fn brought_values(&self, rules: &SortedSet<CopiedRule>) -> SortedMap<Key, Brought> {
        let mut brought = SortedMap::new();
        for rule in rules {
            let (key, value) = match rule {
                CopiedRule::Acl(_)
                | CopiedRule::OnlyAdds
                | CopiedRule::Promoted(_)
                | CopiedRule::Consumer(..)
                | CopiedRule::Default(..) => continue,
                CopiedRule::Value(owner, name, value) => ((owner.clone(), name.clone()), value.clone()),
                // Feature level 6 does not record the value, so any value in the target counts as copied.
                CopiedRule::Quota(entity, name) => {
                    let key = (ValueOwner::Clients(entity.clone()), name.clone());
                    let value = self.present_value(&key).unwrap_or_default();
                    (key, value)
                }
            };
            brought.insert(key, Brought { value, rule: rule.clone() });
        }
        brought
    }

    fn present_value(&self, (owner, name): &Key) -> Option<String> {
        match owner {
            ValueOwner::Clients(entity) => self.image().quota(entity)?.get(name).map(f64::to_string),
            ValueOwner::Group(group) => {
                self.image().config(&ConfigResource::Group(group.clone())).get(name).cloned()
            }
        }
    }

    fn follow_value(&mut self, key: &Key, theirs: Option<&String>, brought: Option<&Brought>) {
        let ours = self.present_value(key);
        if ours.as_ref() == theirs {
            return self.remember(key, theirs.filter(|_| brought.is_some()), brought);
        }
        let text = |value: Option<&String>| value.map_or("not set".to_owned(), String::clone);
        let differs =
            format!("{} is {} here, and {} at the source", described(key), text(ours.as_ref()), text(theirs));
        let (verdict, sentence) = if ours.as_ref() != brought.map(|brought| &brought.value) {
            (Verdict::Excluded, format!("{differs}. What is set here wins."))
        } else if self.only_adds && ours.is_some() {
            (Verdict::Note, format!("{differs}. From the first promotion on, the mirror only adds."))
        } else if self.mirror.is_paused {
            (Verdict::Differs, self.while_paused(&differs))
        } else {
            match self.plan_value(key, theirs) {
                Ok(records) => {
                    self.add(records);
                    return self.remember(key, theirs, brought);
                }
                Err(why) => (
                    Verdict::Differs,
                    format!("{differs}: {why} --exclude-settings {} leaves it out.", key.1),
                ),
            }
        };
        self.findings.push(Finding::new(verdict, sentence));
    }

    /// Plans the rule records that mark `value` as copied by the mirror, replacing the rule in `before`. `None`
    /// marks no value as copied.
    fn remember(&mut self, (owner, name): &Key, value: Option<&String>, before: Option<&Brought>) {
        let rule = value.and_then(|value| match owner {
            _ if self.image().takes_mirror_options() => {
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
    fn plan_value(&self, (owner, name): &Key, value: Option<&String>) -> Result<Vec<Record>, String> {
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
                .filter_map(|answer| answer.error_message)
                .collect());
        }
        Ok(plan.records)
    }
}

fn described((owner, name): &Key) -> String {
    match owner {
        ValueOwner::Group(group) => format!("The setting {name} of the group {group}"),
        ValueOwner::Clients(entity) => {
            let part = |(kind, name): &(String, Option<String>)| {
                format!("{kind} {}", name.as_deref().unwrap_or("(default)"))
            };
            format!("The quota {name} of {}", Vec::from_iter(entity.0.iter().map(part)).join(" and "))
        }
    }
}
