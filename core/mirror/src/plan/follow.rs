//! Compares the target with the source's catalog. Each difference produces either metadata records that remove
//! it or a finding.
//!
//! Each change passes the controller's usual validation, as if an operator had requested it.

use super::{members, topic_record};
use crate::catalog::{Catalog, SourceTopic};
use crate::finding::{DELETED_AT_SOURCE, Finding, Verdict, merged};
use crate::settings::TopicCopy;
use highwater_core::config::ConfigMap;
use highwater_core::ids::TopicId;
use highwater_core::metadata::{
    ConfigResource, Controller, CopiedRule, MetadataImage, Mirror, MirrorOptions, MirrorPhase, MirrorRecord,
    MirrorTopic, PlanContext, Record, Topic, resource_type,
};
use highwater_core::replica::is_promoted;
use highwater_core::sorted::SortedSet;
use highwater_core::time::Timestamp;
use highwater_protocol::messages::{CreatableTopic, CreateTopicsRequest};
use std::sync::Arc;

/// The maximum number of topics that one metadata batch creates. The next batch follows immediately.
pub const NEW_TOPICS_MAX: usize = 200;

/// A metadata batch is closed once it has this many records, because the controller does nothing else while it
/// plans.
pub(super) const RECORDS_MAX: usize = 5000;

const TIERING: &str = "remote.storage.enable";

const HOW_TO_COPY: &str = "--exclude-settings leaves a setting out.";
const HOW_TO_TIER: &str = "`highwater topic alter` sets its local.retention.bytes or local.retention.ms, or keeps it on \
                           the disks with remote.storage.enable=false.";

/// The topic in which Confluent's schema registry and Karapace store their schemas.
const REGISTRY_TOPIC: &str = "_schemas";

/// Plans one batch of metadata records that applies the source's catalog to the target. Call it again until it
/// returns no records; the findings then list all remaining differences.
///
/// `ids` must contain [`NEW_TOPICS_MAX`] fresh random topic ids.
pub fn follow(
    image: &MetadataImage,
    context: PlanContext<'_>,
    name: &str,
    catalog: &Catalog,
    (mut ids, now): (&[TopicId], Timestamp),
) -> (Vec<Record>, Vec<Finding>) {
    let Some(mirror) = image.mirrors().get(name).filter(|it| it.cluster_id == catalog.cluster_id) else {
        return (Vec::new(), vec![Finding::new(Verdict::Unknown, "The mirror has changed meanwhile.")]);
    };
    let mut draft = Draft {
        controller: Controller::new(image.clone()),
        context,
        name,
        mirror,
        options: image.mirrors().options(name),
        copied: image.mirrors().rules_of(name).cloned().collect(),
        copied_by_siblings: image
            .mirrors()
            .siblings(name)
            .flat_map(|it| image.mirrors().rules_of(it))
            .cloned()
            .collect(),
        only_adds: image.mirrors().only_adds(name),
        records: Vec::new(),
        findings: Vec::new(),
    };
    // ACLs are created before the topics that they protect, and their plan depends on the topics that existed
    // before this batch.
    if let Some(acls) = &catalog.acls {
        draft.follow_acls(acls, &catalog.excluded_acls);
    }
    draft.follow_values(catalog);
    for source in &catalog.topics {
        match image.topic(&source.name) {
            _ if draft.is_full() => break,
            Some(topic) => draft.follow_topic(source, topic),
            None => draft.create(source, &mut ids, now),
        }
    }
    draft.note_dead_letter_topics(catalog);
    draft.note_unread(catalog);
    (draft.records, merged(draft.findings))
}

/// A batch of metadata records, and its findings, while `follow` plans it from the source's catalog.
pub(super) struct Draft<'a> {
    /// A scratch controller with the records planned so far applied, so that each change is validated against
    /// the earlier changes.
    pub(super) controller: Controller,
    pub(super) context: PlanContext<'a>,
    pub(super) name: &'a str,
    pub(super) mirror: &'a Mirror,
    pub(super) options: Arc<MirrorOptions>,
    /// The rules (ACLs, quotas, group settings) that the mirror had copied before this batch.
    pub(super) copied: SortedSet<CopiedRule>,
    /// The rules that other mirrors of the same source have copied. If such a rule is missing in the target, an
    /// operator has removed it.
    pub(super) copied_by_siblings: SortedSet<CopiedRule>,
    /// Whether the mirror only adds ACLs, quotas and group settings, as it does from the first promotion on.
    /// Decommissioning the source must not revoke the permissions of applications that run in the target.
    pub(super) only_adds: bool,
    pub(super) records: Vec<Record>,
    pub(super) findings: Vec<Finding>,
}

impl Draft<'_> {
    pub(super) fn image(&self) -> &MetadataImage {
        self.controller.latest()
    }

    pub(super) fn is_full(&self) -> bool {
        self.records.len() >= RECORDS_MAX
    }

    pub(super) fn add(&mut self, records: Vec<Record>) {
        assert!(!self.mirror.is_paused, "a paused mirror changes nothing");
        self.controller = Controller::new(self.image().replayed(&records));
        self.records.extend(records);
    }

    pub(super) fn rule_record(&self, rule: CopiedRule, is_copied: bool) -> Record {
        Record::Mirror(MirrorRecord::Rule(self.name.to_owned(), rule, is_copied))
    }

    /// Formats the text of a finding for a `difference` that a pause prevents from being copied, including the
    /// command that resumes.
    pub(super) fn while_paused(&self, what: &str) -> String {
        format!("{what}, and the copy is paused. `highwater mirror resume {}` goes on.", self.name)
    }

    fn say(&mut self, verdict: Verdict, topic: &str, text: impl Into<String>) {
        self.findings.push(Finding::of_topic(verdict, topic, text));
    }

    fn how_to_exclude(&self) -> String {
        format!("`highwater mirror create {} --exclude-topics TOPIC`", self.name)
    }

    /// Plans the creation of the mirror topic for `source`, with the target's default replication factor.
    fn create(&mut self, source: &SourceTopic, ids: &mut &[TopicId], now: Timestamp) {
        if self.mirror.is_paused {
            return self.say(Verdict::Differs, &source.name, self.while_paused("only the source has it"));
        }
        let topic = CreatableTopic {
            name: source.name.clone(),
            num_partitions: source.partitions,
            replication_factor: -1,
            ..CreatableTopic::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
        let Some((&id, other_ids)) = ids.split_first() else { return };
        let mut plan = self.controller.plan_create_topics(self.context, &request, &[id]);
        if plan.records.is_empty() {
            let why = plan.response.topics.pop().and_then(|topic| topic.error_message).unwrap_or_default();
            let text = format!("it cannot be created here: {why} {} leaves it out.", self.how_to_exclude());
            return self.say(Verdict::Differs, &source.name, text);
        }
        *ids = other_ids;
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
        let topic = self.image().topic_by_id(id).expect("the draft has created it").clone();
        self.follow_settings(source, &topic, None, false);
    }

    fn follow_topic(&mut self, source: &SourceTopic, topic: &Topic) {
        let copy = self.image().mirrors().topic(topic.id).cloned();
        let Some(copy) = copy.clone().filter(|copy| copy.mirror == self.name) else {
            return self.note_other_topic(topic, copy.as_deref());
        };
        if copy.phase.is_own() || copy.phase == MirrorPhase::FailingOver {
            return;
        }
        if copy.source_id != source.id && copy.source_id != TopicId::ZERO {
            let way_out = if super::pausing::is_tiered(self.image(), topic) {
                "After `highwater topic delete` the mirror".to_owned()
            } else {
                format!("`highwater mirror resume {} --truncate`", self.name)
            };
            let text = format!("deleted and created again at the source. {way_out} copies the new topic.");
            return self.say(Verdict::Differs, &source.name, text);
        }
        let is_paused = self.mirror.is_paused || copy.is_paused;
        if source.partitions > topic.partition_count() && is_paused {
            self.say(Verdict::Differs, &source.name, self.while_paused("the source has more partitions"));
        } else if source.partitions > topic.partition_count() {
            match self.controller.plan_mirror_partitions(&source.name, source.partitions) {
                Ok(records) => self.add(records),
                Err(why) => self.say(
                    Verdict::Differs,
                    &source.name,
                    format!("it cannot get its new partitions: {why}"),
                ),
            }
        }
        let present = self.image().config(&ConfigResource::Topic(topic.id)).clone();
        self.follow_settings(source, topic, Some(&present), is_paused);
    }

    /// Adds the finding for a source topic whose name belongs to a target topic that this mirror does not own.
    fn note_other_topic(&mut self, topic: &Topic, copy: Option<&MirrorTopic>) {
        let name = &*topic.name;
        let mirror = copy.and_then(|copy| Some((&copy.mirror, self.image().mirrors().get(&copy.mirror)?)));
        if let Some((other, _)) = mirror.filter(|(_, other)| other.cluster_id == self.mirror.cluster_id) {
            return self.say(Verdict::Excluded, name, format!("the mirror {other} has it."));
        }
        let promoted = CopiedRule::Promoted(topic.id);
        if self.copied.contains(&promoted) || self.copied_by_siblings.contains(&promoted) {
            return self.say(Verdict::Excluded, name, "an earlier mirror has moved it here.");
        }
        let advice = if topic.partitions.values().any(|state| is_promoted(state.leader_epoch)) {
            "It was promoted, so it may have records that exist nowhere else. Leave"
        } else if copy.is_some() {
            "It is a copy from another source. Leave"
        } else {
            "Delete it here if nobody needs its records, or leave"
        };
        let text = format!(
            "not copied, because a topic of that name exists here already. {advice} it out with {}.",
            self.how_to_exclude()
        );
        self.say(Verdict::Differs, name, text);
    }

    fn follow_settings(
        &mut self,
        source: &SourceTopic,
        topic: &Topic,
        present: Option<&ConfigMap>,
        is_paused: bool,
    ) {
        let copy = TopicCopy {
            layers: &self.image().layers(self.context.node, self.context.fixed),
            present,
            replicas: topic.partitions.values().map(|state| state.replicas.len()).min().unwrap_or(1),
            keeps_longer: self.mirror.keeps_longer,
            options: &self.options,
        };
        let translated = copy.translate(source);
        self.findings.extend(translated.findings);
        let mut settings = translated.settings;
        if present != Some(&settings) && is_paused {
            return self.say(
                Verdict::Differs,
                &source.name,
                self.while_paused("the source has other settings"),
            );
        }
        let is_copied = present == Some(&settings)
            || self.set(source, &settings, "its settings cannot be copied", HOW_TO_COPY);
        // Compaction needs all records on the local disk.
        let is_to_be_tiered = self.options.tiers && !source.is_compacted() && !settings.contains_key(TIERING);
        if is_copied && is_to_be_tiered && !is_paused {
            settings.insert(TIERING.to_owned(), "true".to_owned());
            self.set(source, &settings, "it cannot be tiered", HOW_TO_TIER);
        }
    }

    /// Plans replacing the mirror topic's settings. If the controller rejects them, adds a finding built from
    /// `failure` and `remedy`, and returns `false`.
    fn set(&mut self, source: &SourceTopic, settings: &ConfigMap, failure: &str, remedy: &str) -> bool {
        let resource = (resource_type::TOPIC, source.name.clone());
        match self.controller.plan_mirrored_settings(self.context, resource, settings) {
            Ok(records) => {
                self.add(records);
                true
            }
            Err(why) => {
                self.say(
                    Verdict::Differs,
                    &source.name,
                    format!("{failure}: {}. {remedy}", why.trim_end_matches('.')),
                );
                false
            }
        }
    }

    /// Adds the catalog's own findings, and a finding for each mirror topic whose absence from the catalog they
    /// do not explain, which means that the source has deleted it.
    fn note_unread(&mut self, catalog: &Catalog) {
        let image = self.image().clone();
        let copy_of = |name: &str| image.topic(name).and_then(|topic| image.mirrors().topic(topic.id));
        let is_promoted = |name: &str| copy_of(name).is_some_and(|copy| copy.phase.is_own());
        let unread = catalog.missing_rights.iter().chain(&catalog.findings);
        let unread = Vec::from_iter(unread.filter_map(|finding| finding.within(|name| !is_promoted(name))));
        let explained = unread.iter().filter(|finding| finding.verdict.holds_up());
        let explained =
            SortedSet::from_iter(explained.flat_map(|finding| finding.topics.iter().map(String::as_str)));
        for (topic, copy) in members(&image, self.name) {
            if !copy.phase.is_own()
                && catalog.topic(&topic.name).is_none()
                && !explained.contains(&*topic.name)
            {
                self.say(Verdict::Differs, &topic.name, DELETED_AT_SOURCE);
            }
        }
        if self.mirror.schemas_url.is_none() && catalog.topic(REGISTRY_TOPIC).is_some() {
            let text =
                "the registry of this cluster does not read this topic. --schemas URL copies the schemas.";
            self.say(Verdict::Note, REGISTRY_TOPIC, text);
        }
        self.findings.extend(unread);
    }
}
