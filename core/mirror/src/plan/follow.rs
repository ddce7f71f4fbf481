//! The metadata records that make this cluster follow a source's topics, settings, ACLs and quotas.
//!
//! Each change passes the controller's own checks, as if an operator had asked for it.

use super::{members, topic_record};
use crate::catalog::{Catalog, SourceTopic, fence};
use crate::copy::tombstone_ms;
use crate::status::Reports;
use highwater_core::ids::{TopicId, TopicPartition};
use highwater_core::metadata::{
    ConfigResource, Controller, CopiedRule, MetadataImage, MirrorPhase, MirrorRecord, MirrorTopic,
    PlanContext, QuotaEntity, Record, resource_type,
};
use highwater_core::security::{Acl, SecurityRecord};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Timestamp;
use highwater_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasRequestEntryData, AlterConfigsRequest, AlterConfigsResource,
    AlterableConfig, CreatableTopic, CreateTopicsRequest, EntityData, OpData,
};

/// One batch of metadata creates so many topics at most. The next batch follows at once.
pub const NEW_TOPICS_MAX: usize = 200;

/// A batch is closed once it has so many records, because the controller does nothing else while it plans.
const RECORDS_MAX: usize = 5000;

/// Plans what has changed at the source. Returns records, and what cannot come along. Plan again until there are no records.
///
/// `ids` has [`NEW_TOPICS_MAX`] fresh random ids.
pub fn follow(
    image: &MetadataImage,
    context: PlanContext<'_>,
    name: &str,
    catalog: &Catalog,
    (ids, now): (&[TopicId], Timestamp),
) -> (Vec<Record>, Vec<String>) {
    let is_its_source = |cluster_id: &String| *cluster_id == catalog.cluster_id;
    if !image.mirrors().get(name).is_some_and(|it| is_its_source(&it.cluster_id) && !it.is_paused) {
        return (Vec::new(), Vec::new());
    }
    let controller = Controller::new(image.clone());
    let mut draft = Draft { controller, context, name, records: Vec::new(), notes: Vec::new() };
    let mut ids = ids.iter().copied().peekable();
    for source in &catalog.topics {
        if draft.is_full() {
            break;
        }
        if image.topic(&source.name).is_none()
            && let Some(id) = ids.peek().copied()
            && draft.create(source, id, now)
        {
            ids.next();
        }
        draft.follow_topic(source);
    }
    // Once applications work here, taking the old cluster apart must not take their rights away.
    let removes = !image.mirrors().topics_of(name).any(|(_, copy)| copy.phase.is_own());
    let copied = SortedSet::from_iter(image.mirrors().rules_of(name).cloned());
    if let Some(acls) = &catalog.acls {
        draft.follow_acls(acls, &copied, removes);
    }
    if let Some(quotas) = &catalog.quotas {
        draft.follow_quotas(quotas, &copied, removes);
    }
    (draft.records, draft.notes)
}

/// Plans a note of the time at which compacted topics had everything. A new leader goes by it ([`crate::status::Stop::Outdated`]).
pub fn renew_current(
    image: &MetadataImage,
    context: PlanContext<'_>,
    name: &str,
    reports: &Reports,
) -> Vec<Record> {
    let Some(mirror) = image.mirrors().get(name) else { return Vec::new() };
    let mut records = Vec::new();
    for (topic, copy) in members(image, name).into_iter().filter(|(_, copy)| !copy.phase.is_own()) {
        let config = image.topic_config(context.node, context.fixed, topic.id);
        let Some(limit_ms) = tombstone_ms(mirror, &config) else { continue };
        let current_at =
            |index| reports.get(&TopicPartition { topic_id: topic.id, partition: index })?.current_at;
        // `None` is the least: one partition that was never current decides.
        let Some(Some(all_at)) = topic.partitions.iter().map(|(index, _)| current_at(*index)).min() else {
            continue;
        };
        if copy.current_at.is_none_or(|noted| all_at.ms_since(noted) > limit_ms / 4) {
            records.push(topic_record(topic.id, MirrorTopic { current_at: Some(all_at), ..copy.clone() }));
        }
    }
    records
}

/// A batch while it is planned.
struct Draft<'a> {
    /// A copy that has the records so far, so that each step is checked against the steps before it.
    controller: Controller,
    context: PlanContext<'a>,
    name: &'a str,
    records: Vec<Record>,
    notes: Vec<String>,
}

impl Draft<'_> {
    fn image(&self) -> &MetadataImage {
        self.controller.latest()
    }

    fn is_full(&self) -> bool {
        self.records.len() >= RECORDS_MAX
    }

    fn add(&mut self, records: Vec<Record>) {
        self.controller = Controller::new(self.image().replayed(&records));
        self.records.extend(records);
    }

    /// Creates a topic with this cluster's usual number of replicas. Returns whether that worked.
    fn create(&mut self, source: &SourceTopic, id: TopicId, now: Timestamp) -> bool {
        let topic = CreatableTopic {
            name: source.name.clone(),
            num_partitions: source.partitions,
            replication_factor: -1,
            ..CreatableTopic::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
        let mut plan = self.controller.plan_create_topics(self.context, &request, &[id]);
        if plan.records.is_empty() {
            let why = plan.response.topics.pop().and_then(|topic| topic.error_message).unwrap_or_default();
            self.notes.push(format!("{} cannot be created: {why}", source.name));
            return false;
        }
        let copy = MirrorTopic {
            mirror: self.name.to_owned(),
            source_id: source.id,
            phase: MirrorPhase::Copying,
            is_paused: false,
            is_fenced: false,
            attempt: 0,
            current_at: Some(now),
            cuts: Vec::new(),
        };
        plan.records.push(topic_record(id, copy));
        self.add(plan.records);
        true
    }

    fn follow_topic(&mut self, source: &SourceTopic) {
        let Some(topic) = self.image().topic(&source.name).cloned() else { return };
        let copy = self.image().mirrors().topic(topic.id).filter(|copy| copy.mirror == self.name);
        let Some(copy) = copy.cloned() else {
            self.notes.push(format!("{} is not copied: this cluster has a topic of that name.", source.name));
            return;
        };
        let is_same_topic = copy.source_id == source.id || copy.source_id == TopicId::ZERO;
        let is_copied =
            matches!(copy.phase, MirrorPhase::Copying | MirrorPhase::Promoting) && !copy.is_paused;
        if !is_same_topic || !is_copied {
            return;
        }
        if source.partitions > topic.partition_count() {
            match self.controller.plan_mirror_partitions(&source.name, source.partitions) {
                Ok(records) => self.add(records),
                Err(why) => self.notes.push(format!("{} cannot get its new partitions: {why}", source.name)),
            }
        }
        let replicas = topic.partitions.values().map(|state| state.replicas.len()).min().unwrap_or(1);
        self.follow_settings(source, topic.id, replicas);
    }

    fn follow_settings(&mut self, source: &SourceTopic, id: TopicId, replicas: usize) {
        let present = self.image().config(&ConfigResource::Topic(id));
        let translated =
            source.translate(&self.image().layers(self.context.node, self.context.fixed), present, replicas);
        let is_unchanged = translated.settings == *present;
        self.notes.extend(translated.notes);
        if is_unchanged {
            return;
        }
        let configs =
            translated.settings.into_iter().map(|(name, value)| AlterableConfig { name, value: Some(value) });
        let resource = AlterConfigsResource {
            resource_type: resource_type::TOPIC,
            resource_name: source.name.clone(),
            configs: configs.collect(),
        };
        let request = AlterConfigsRequest { resources: vec![resource], validate_only: false };
        let plan = self.controller.plan_alter_configs(self.context, &request);
        let refusals = plan.response.responses.into_iter().filter_map(|answer| answer.error_message);
        self.notes
            .extend(refusals.map(|why| format!("{}: its settings cannot be copied: {why}", source.name)));
        self.add(plan.records);
    }

    fn note_rule(&mut self, rule: CopiedRule, is_copied: bool) {
        self.records.push(Record::Mirror(MirrorRecord::Rule(self.name.to_owned(), rule, is_copied)));
    }

    /// A rule that was made here stays ours, and one that was deleted here does not come back.
    fn follow_acls(&mut self, acls: &SortedSet<Acl>, copied: &SortedSet<CopiedRule>, removes: bool) {
        let image = self.image().clone();
        let is_fence = |acl: &Acl| {
            let copy = image.topic(&acl.name).and_then(|topic| image.mirrors().topic(topic.id));
            copy.is_some_and(|copy| copy.is_fenced || copy.phase != MirrorPhase::Copying)
                && *acl == fence(&acl.name)
        };
        // A denial comes before what it narrows.
        let mut new =
            Vec::from_iter(acls.iter().filter(|acl| !image.security().acls.contains(acl) && !is_fence(acl)));
        new.sort_by_key(|acl| acl.permission as i8);
        for acl in new {
            let rule = CopiedRule::Acl(acl.clone());
            if !self.is_full() && !copied.contains(&rule) {
                self.records.push(Record::Security(SecurityRecord::Acl(acl.clone(), true)));
                self.note_rule(rule, true);
            }
        }
        for rule in copied.iter().filter(|_| removes) {
            if let CopiedRule::Acl(acl) = rule
                && !acls.contains(acl)
                && !self.is_full()
            {
                self.records.push(Record::Security(SecurityRecord::Acl(acl.clone(), false)));
                self.note_rule(rule.clone(), false);
            }
        }
    }

    fn follow_quotas(
        &mut self,
        quotas: &SortedMap<(QuotaEntity, String), f64>,
        copied: &SortedSet<CopiedRule>,
        removes: bool,
    ) {
        for ((entity, key), value) in quotas {
            let rule = CopiedRule::Quota(entity.clone(), key.clone());
            let present = self.image().quota(entity).and_then(|values| values.get(key)).copied();
            let is_new = present.is_none() && !copied.contains(&rule);
            let has_changed = removes && copied.contains(&rule) && present.is_some_and(|it| it != *value);
            if self.is_full() || !(is_new || has_changed) {
                continue;
            }
            let is_taken = self.set_quota(entity, key, *value);
            if is_taken && is_new {
                self.note_rule(rule, true);
            }
        }
        for rule in copied.iter().filter(|_| removes) {
            if let CopiedRule::Quota(entity, key) = rule
                && !quotas.contains_key(&(entity.clone(), key.clone()))
                && !self.is_full()
            {
                self.records.push(Record::ClientQuota {
                    entity: entity.clone(),
                    key: key.clone(),
                    value: None,
                });
                self.note_rule(rule.clone(), false);
            }
        }
    }

    /// Returns whether the controller takes it.
    fn set_quota(&mut self, entity: &QuotaEntity, key: &str, value: f64) -> bool {
        let part = |(kind, name): &(String, Option<String>)| EntityData {
            entity_type: kind.clone(),
            entity_name: name.clone(),
        };
        let entry = AlterClientQuotasRequestEntryData {
            entity: entity.0.iter().map(part).collect(),
            ops: vec![OpData { key: key.to_owned(), value, remove: false }],
        };
        let request = AlterClientQuotasRequest { entries: vec![entry], validate_only: false };
        let plan = self.controller.plan_alter_client_quotas(&request);
        let refusals = plan.response.entries.into_iter().filter_map(|answer| answer.error_message);
        self.notes.extend(refusals.map(|why| format!("A quota cannot be copied: {why}")));
        let is_taken = !plan.records.is_empty();
        self.records.extend(plan.records);
        is_taken
    }
}
