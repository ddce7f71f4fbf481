//! Reports the settings and replication factors that may differ from those that the operator expects.

use highwater_core::metadata::{ConfigResource, Record};
use highwater_core::sorted::SortedMap;
use highwater_tier::restore::{LoweredReplication, RestorePlan, SettingChange};

/// Returns one note for each distinct difference, with the topics that it affects.
pub(super) fn notes_on_settings(plan: &RestorePlan) -> Vec<String> {
    let mut notes = Vec::new();
    let mut topics_by_note: SortedMap<String, Vec<String>> = SortedMap::new();
    for change in &plan.setting_changes {
        let note = describe_change(plan, change);
        match &change.topic {
            Some(topic) => topics_by_note.entry(note).or_default().push(topic.clone()),
            None => notes.push(format!("{note} for the cluster.")),
        }
    }
    for lowered in &plan.lowered_replication {
        topics_by_note.entry(describe_replication(lowered)).or_default().push(lowered.topic.clone());
    }
    notes.extend(topics_by_note.into_iter().map(|(note, topics)| format!("{note}: {}.", topics.join(", "))));
    notes
}

fn describe_change(plan: &RestorePlan, change: &SettingChange) -> String {
    let SettingChange { topic, name, before, after } = change;
    let [before, after, restored] =
        [before.as_ref(), after.as_ref(), restored_value(plan, change)].map(|value| match value {
            None => "the default",
            Some(value) if value.is_empty() => "an empty value",
            Some(value) => value.as_str(),
        });
    let flag = if topic.is_some() { " --topic TOPIC" } else { "" };
    format!(
        "Warning: {name} changed from {before} to {after} before the next backup, perhaps before that time. The restore \
         uses {restored}; `highwater config set{flag} {name}=VALUE` changes it"
    )
}

fn restored_value<'a>(plan: &'a RestorePlan, change: &SettingChange) -> Option<&'a String> {
    if let Some(name) = &change.topic {
        let topic = plan.restoration.topics.iter().find(|topic| topic.name == *name)?;
        return topic.settings.get(&change.name);
    }
    plan.restoration.records.iter().find_map(|record| match record {
        Record::Config { resource: ConfigResource::BrokerDefault, name, value } if *name == change.name => {
            value.as_ref()
        }
        _ => None,
    })
}

fn describe_replication(LoweredReplication { requested, is_recovered, .. }: &LoweredReplication) -> String {
    let factor = requested.factor;
    if *is_recovered {
        return format!(
            "The backup's cluster had too few brokers for these topics. As far as this cluster allows, they return to \
             {factor} replicas, and to any min.insync.replicas that an earlier restore lowered"
        );
    }
    let minimum = requested
        .insync_min
        .map(|min| format!(" and `highwater config set --topic TOPIC min.insync.replicas={min}`"));
    format!(
        "Warning: these topics have fewer replicas or a lower min.insync.replicas than before an earlier restore. If that \
         is unintended, run `highwater cluster reassign TOPIC --replication-factor {factor}`{}",
        minimum.unwrap_or_default()
    )
}
