//! Compares the target with the source's catalog: its topics, settings, ACLs and quotas. Each difference
//! produces either metadata records that remove it or a finding for the operator.
//!
//! Each change passes the controller's usual validation, as if an operator had requested it.

use super::acl_orphans::Orphans;
use super::acl_stages::compile_exclusion;
use super::{history, mirrored_topics, source_record, topic_record};
use crate::awaited_copies::reserved_by_siblings;
use crate::catalog::{SourceCatalog, SourceTopic};
use crate::finding::{
    COPY_PAUSED, DELETED_AT_SOURCE, FindingVerdict, IN_OTHER_MIRROR, MOVED_EARLIER, MirrorFinding,
    NAME_TAKEN, ONLY_AT_SOURCE, RECREATED_AT_SOURCE, REGISTRY_TOPIC_UNUSED, STANDBY_NOT_COPYING,
    STANDBY_NOTE, STANDBY_SUSPENDED, merge_findings,
};
use crate::ownership::{TargetTopics, TopicOrigin, was_promoted};
use crate::saved_settings::SavedSettings;
use crate::selection::{TopicDecision, selection_of};
use crate::settings::TargetTopic;
use crate::source_damage::SourceDamage;
use crate::unread_records;
use highwater_core::config::{ConfigMap, REMOTE_STORAGE};
use highwater_core::ids::TopicId;
use highwater_core::metadata::{
    ConfigResource, Controller, CopiedRule, MetadataImage, Mirror, MirrorOptions, MirrorPhase, MirrorRecord,
    MirrorTopic, PlanContext, Record, SourceRecord, Topic, resource_type,
};
use highwater_core::sorted::SortedSet;
use highwater_core::time::Timestamp;
use highwater_protocol::messages::{CreatableTopic, CreateTopicsRequest};
use std::sync::Arc;

/// The maximum number of mirror topics that one batch of metadata records creates. The next batch follows
/// immediately.
pub const NEW_TOPICS_MAX: usize = 200;

/// Planning stops adding changes to a batch of metadata records once the batch has this many records, because
/// the controller does nothing else while it plans.
pub(crate) const RECORDS_MAX: usize = 5000;

const SETTINGS_REMEDY: &str = "--exclude-settings leaves a setting out.";
const TIERING_REMEDY: &str = "`highwater topic alter` sets its local.retention.bytes or local.retention.ms, or keeps it on \
                           the disks with remote.storage.enable=false.";

/// The topic in which Confluent's schema registry and Karapace store their schemas.
pub const REGISTRY_TOPIC: &str = "_schemas";

/// Plans one batch of metadata records that gives the target the topics, settings, ACLs and quotas that
/// `catalog` lists for the source. Commit the records and call it again until it returns none; the returned
/// findings then list all remaining differences.
///
/// `ids` must contain [`NEW_TOPICS_MAX`] fresh random topic ids.
pub fn follow(
    image: &MetadataImage,
    context: PlanContext<'_>,
    name: &str,
    catalog: &SourceCatalog,
    creation: (&[TopicId], Timestamp),
) -> (Vec<Record>, Vec<MirrorFinding>) {
    let Some(mirror) = image.mirrors().get(name).filter(|it| it.cluster_id == catalog.cluster_id) else {
        return (
            Vec::new(),
            vec![MirrorFinding::new(FindingVerdict::Unknown, "The mirror has changed meanwhile.")],
        );
    };
    let (records, findings) = plan_batch(image, context, (name, mirror, None), catalog, creation);
    if !records.iter().any(|record| catalog.damage.may_have_caused(record)) {
        return (records, findings);
    }
    // Withhold the entire batch, because a new topic must not appear without the ACLs that protect it.
    let paused = Mirror { is_paused: true, ..Mirror::clone(mirror) };
    plan_batch(image, context, (name, &paused, Some(&catalog.damage)), catalog, creation)
}

/// Plans the batch for [`follow`]. `damage` is the reason why `mirror` counts as paused, unless an operator has paused it.
fn plan_batch(
    image: &MetadataImage,
    context: PlanContext<'_>,
    (name, mirror, damage): (&str, &Mirror, Option<&SourceDamage>),
    catalog: &SourceCatalog,
    (mut ids, now): (&[TopicId], Timestamp),
) -> (Vec<Record>, Vec<MirrorFinding>) {
    let inherited_rules = history::inherited_rules(image, name, mirror, catalog);
    let topics = TargetTopics::with_catalog(image, name, catalog);
    let mut draft = SyncDraft {
        controller: Controller::new(image.clone()),
        context,
        name,
        mirror,
        damage,
        options: image.mirrors().options(name),
        copied_rules: image.mirrors().rules_of(name).chain(&inherited_rules).cloned().collect(),
        inherited_rules,
        copied_by_siblings: image
            .mirrors()
            .siblings(name)
            .flat_map(|it| image.mirrors().rules_of(it))
            .cloned()
            .collect(),
        is_add_only: image.mirrors().is_add_only(name) && !topics.should_follow_after_failover(),
        is_source_promoted: catalog.has_promoted_topic,
        may_source_be_closed: catalog.may_source_be_closed,
        orphans: Orphans::find(image, name, catalog),
        consumed_topics: unread_records::consumed_topics(image, name),
        records: history::record_migrated_names(image, &mirror.cluster_id, &topics),
        findings: Vec::new(),
    };
    let was_deleted = |name: &str| draft.inherited_rules.contains(&CopiedRule::DeletedCopy(name.to_owned()));
    let is_repeating_copy = topics.has_repeated_copy() || topics.names(TopicOrigin::Planned).any(was_deleted);
    if is_repeating_copy && draft.copied_rules.insert(CopiedRule::RepeatedCopy) {
        draft.records.push(draft.rule_record(CopiedRule::RepeatedCopy, true));
    }
    draft.track_deleted_common_grants();
    // ACLs are created before the topics that they protect, and their plan depends on the topics that existed
    // before this batch.
    if let Some(acls) = &catalog.acls {
        draft.follow_acls(acls, &catalog.excluded_acls, &topics);
    }
    draft.report_leftover_grants(catalog, &topics);
    draft.report_revoked_administrators(catalog, &topics);
    draft.report_applied_blocks(&topics);
    draft.follow_values(catalog, &topics);
    let reserved = reserved_by_siblings(image, name);
    for source in &catalog.topics {
        match (image.topic(&source.name), reserved.get(&source.name)) {
            _ if draft.is_full() => break,
            (Some(topic), _) => draft.follow_topic(source, topic),
            (None, Some(owner)) => draft.report_reserved_name(&source.name, owner),
            (None, None) => draft.create_topic(source, &mut ids, now),
        }
    }
    if image.mirrors().is_standby(name) {
        draft.findings.push(MirrorFinding::new(FindingVerdict::Note, STANDBY_NOTE));
        draft.report_idle_topics(image, catalog);
        for topic in topics.live_topics(image, &catalog.cluster_id) {
            draft.findings.push(MirrorFinding::for_topic(FindingVerdict::Note, topic, STANDBY_SUSPENDED));
        }
    }
    draft.report_former_options();
    draft.report_excluded_copies();
    draft.report_dead_letter_topics(catalog);
    draft.report_blocking_quotas(catalog, &topics);
    draft.report_catalog_findings(catalog);
    (draft.records, merge_findings(draft.findings))
}

/// The working state of `follow` while it plans how to make the target match the source: the metadata records
/// planned so far, and the differences to report to the operator.
pub(super) struct SyncDraft<'a> {
    /// A scratch controller that validates each planned change against the earlier ones. It has applied the
    /// planned changes to topics, settings and quotas, but not those to ACLs or `CopiedRule` entries.
    pub(super) controller: Controller,
    pub(super) context: PlanContext<'a>,
    pub(super) name: &'a str,
    pub(super) mirror: &'a Mirror,
    /// The damage at the source because of which this batch treats the mirror as paused.
    damage: Option<&'a SourceDamage>,
    pub(super) options: Arc<MirrorOptions>,
    /// This mirror's entries in the metadata before the current batch: the ACLs, quotas and group settings that
    /// it has copied, and markers such as the groups that consume in the target.
    pub(super) copied_rules: SortedSet<CopiedRule>,
    /// The part of `copied_rules` that this mirror has inherited from deleted mirrors of the same source.
    pub(super) inherited_rules: SortedSet<CopiedRule>,
    /// The metadata entries of the other mirrors of the same source: the ACLs, quotas and group settings that
    /// they have copied, and other facts such as the groups that consume in the target. If such a copied item
    /// is missing in the target, an operator has removed it.
    pub(super) copied_by_siblings: SortedSet<CopiedRule>,
    /// Whether the mirror only adds quotas and group settings, and no longer changes or removes any. Set
    /// once any mirror of the same source has made a topic writable. Decommissioning the source must not revoke
    /// the permissions of applications that run in the target.
    pub(super) is_add_only: bool,
    /// Whether the source's topics were once copies, perhaps of the target's.
    pub(super) is_source_promoted: bool,
    /// Whether a resource without ACLs is open to everybody in the target, but perhaps not at the source.
    pub(super) may_source_be_closed: bool,
    pub(super) orphans: Orphans,
    /// The copies that keep unread records for the groups that consume them.
    consumed_topics: SortedSet<TopicId>,
    pub(super) records: Vec<Record>,
    pub(super) findings: Vec<MirrorFinding>,
}

impl SyncDraft<'_> {
    pub(super) fn image(&self) -> &MetadataImage {
        self.controller.latest()
    }

    pub(super) fn is_full(&self) -> bool {
        self.records.len() >= RECORDS_MAX
    }

    pub(super) fn add_records(&mut self, records: Vec<Record>) {
        assert!(!self.mirror.is_paused, "a paused mirror changes nothing");
        self.controller = Controller::new(self.image().replayed(&records));
        self.records.extend(records);
    }

    pub(super) fn rule_record(&self, rule: CopiedRule, is_copied: bool) -> Record {
        if !is_copied && self.inherited_rules.contains(&rule) {
            return source_record(SourceRecord::Rule(self.mirror.cluster_id.clone(), rule, false));
        }
        Record::Mirror(MirrorRecord::Rule(self.name.to_owned(), rule, is_copied))
    }

    /// Formats the message for the operator about a `difference` from the source that is not copied because the
    /// mirror or topic is paused. The message names the command that resumes copying.
    pub(super) fn paused_text(&self, difference: &str) -> String {
        match self.damage {
            Some(damage) => {
                format!("{difference}, and that is not copied. {}", damage.explanation(self.name))
            }
            None => format!("{difference}{COPY_PAUSED} `highwater mirror resume {}` goes on.", self.name),
        }
    }

    fn add_topic_finding(&mut self, verdict: FindingVerdict, topic: &str, text: impl Into<String>) {
        self.findings.push(MirrorFinding::for_topic(verdict, topic, text));
    }

    fn exclude_command(&self) -> String {
        format!("`highwater mirror create {} --exclude-topics TOPIC`", self.name)
    }

    /// Reports the selected topics that a standby has stopped copying. These notes must not block a promotion, so only
    /// `escalate_for_standby` turns them into differences.
    fn report_idle_topics(&mut self, image: &MetadataImage, catalog: &SourceCatalog) {
        let Some(selection) = selection_of(image, self.name) else { return };
        let mirrors = image.mirrors();
        let came_from_source = |topic: &Topic| mirrors.topic(topic.id).is_some() || was_promoted(topic);
        for topic in catalog.topics.iter().filter_map(|source| image.topic(&source.name)) {
            // The catalog includes the mirror's topics even if they are no longer selected.
            if !matches!(selection.decide_topic(&topic.name, false), TopicDecision::Copied) {
                continue;
            }
            let copy = mirrors
                .topic(topic.id)
                .filter(|it| !it.phase.is_writable() && it.phase != MirrorPhase::FailingOver);
            let reason = match copy {
                Some(copy) if copy.is_paused || mirrors.get(&copy.mirror).is_some_and(|it| it.is_paused) => {
                    format!("it is paused. `highwater mirror resume {}` resumes it.", copy.mirror)
                }
                Some(_) => continue,
                None if !came_from_source(topic) => {
                    format!(
                        "this cluster has its own topic of that name. {} leaves it out.",
                        self.exclude_command()
                    )
                }
                None => format!(
                    "it is writable here. That is expected after a real failover. After a rehearsal, `highwater topic \
                     delete TOPIC` here discards it and its records so that it is copied again, or {} leaves it out.",
                    self.exclude_command()
                ),
            };
            self.add_topic_finding(
                FindingVerdict::Note,
                &topic.name,
                format!("{STANDBY_NOT_COPYING}, because {reason}"),
            );
        }
    }

    /// Plans the creation of the mirror topic for `source`, with its settings and the target's default
    /// replication factor, and consumes one id from `ids`. Does nothing if `ids` is empty. If the mirror is
    /// paused or the controller rejects the topic, reports that to the operator instead.
    fn create_topic(&mut self, source: &SourceTopic, ids: &mut &[TopicId], now: Timestamp) {
        if self.mirror.is_paused {
            return self.add_topic_finding(
                FindingVerdict::Differs,
                &source.name,
                self.paused_text(ONLY_AT_SOURCE),
            );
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
            let reason = plan.response.topics.pop().and_then(|topic| topic.error_message).unwrap_or_default();
            let text =
                format!("it cannot be created here: {reason} {} leaves it out.", self.exclude_command());
            return self.add_topic_finding(FindingVerdict::Differs, &source.name, text);
        }
        *ids = other_ids;
        let mirror_topic = MirrorTopic {
            mirror: self.name.to_owned(),
            source_id: source.id,
            phase: MirrorPhase::Copying,
            is_paused: false,
            is_fenced: false,
            attempt: 0,
            caught_up_at: Some(now),
            truncations: Vec::new(),
        };
        plan.records.push(topic_record(id, mirror_topic));
        self.add_records(plan.records);
        let topic = self.image().topic_by_id(id).expect("the draft has created it").clone();
        self.follow_settings(source, &topic, None, false);
    }

    /// Reports a `topic` that is missing until the mirror `owner`, which had the deleted copy, copies it again.
    fn report_reserved_name(&mut self, topic: &str, owner: &str) {
        let is_paused = self.image().mirrors().get(owner).is_some_and(|it| it.is_paused);
        let verdict = if is_paused { FindingVerdict::Differs } else { FindingVerdict::Pending };
        let text = format!(
            "it waits for the mirror {owner}, which had its last copy. Resume that mirror if it is paused, or hand the \
             topic over with `highwater mirror create {owner} --exclude-topics TOPIC`."
        );
        self.add_topic_finding(verdict, topic, text);
    }

    fn follow_topic(&mut self, source: &SourceTopic, topic: &Topic) {
        let mirror_topic = self.image().mirrors().topic(topic.id).cloned();
        let Some(mirror_topic) = mirror_topic.clone().filter(|mirror_topic| mirror_topic.mirror == self.name)
        else {
            return self.report_name_conflict(topic, mirror_topic.as_deref());
        };
        if mirror_topic.phase.is_writable() || mirror_topic.phase == MirrorPhase::FailingOver {
            return;
        }
        if mirror_topic.source_id != source.id && mirror_topic.source_id != TopicId::ZERO {
            let remedy = if super::pausing::is_tiered(self.image(), topic) {
                "After `highwater topic delete --force` the mirror".to_owned()
            } else {
                format!("`highwater mirror resume {} {} --truncate --execute`", self.name, source.name)
            };
            let text = format!("{RECREATED_AT_SOURCE} {remedy} copies the new topic.");
            return self.add_topic_finding(FindingVerdict::Differs, &source.name, text);
        }
        let is_paused = self.mirror.is_paused || mirror_topic.is_paused;
        if source.partitions > topic.partition_count() && is_paused {
            self.add_topic_finding(
                FindingVerdict::Differs,
                &source.name,
                self.paused_text("the source has more partitions"),
            );
        } else if source.partitions > topic.partition_count() {
            match self.controller.plan_mirror_partitions(&source.name, source.partitions) {
                Ok(records) => self.add_records(records),
                Err(reason) => self.add_topic_finding(
                    FindingVerdict::Differs,
                    &source.name,
                    format!("it cannot get its new partitions: {reason}"),
                ),
            }
        }
        let current = self.image().config(&ConfigResource::Topic(topic.id)).clone();
        self.follow_settings(source, topic, Some(&current), is_paused);
    }

    /// Reports to the operator that a source topic is not copied because the target already has `topic`, which
    /// has the same name and does not belong to this mirror. `mirror_topic` is the mirroring state of `topic`
    /// if another mirror owns it.
    fn report_name_conflict(&mut self, topic: &Topic, mirror_topic: Option<&MirrorTopic>) {
        let name = &*topic.name;
        let mirror = mirror_topic.and_then(|mirror_topic| {
            Some((&mirror_topic.mirror, self.image().mirrors().get(&mirror_topic.mirror)?))
        });
        if let Some((other, _)) = mirror.filter(|(_, other)| other.cluster_id == self.mirror.cluster_id) {
            return self.add_topic_finding(
                FindingVerdict::Excluded,
                name,
                format!("the mirror {other}{IN_OTHER_MIRROR}"),
            );
        }
        let promoted = CopiedRule::Promoted(topic.id);
        if self.image().mirrors().history().is_migrated_from(topic.id, &self.mirror.cluster_id)
            || self.copied_rules.contains(&promoted)
            || self.copied_by_siblings.contains(&promoted)
        {
            return self.add_topic_finding(FindingVerdict::Excluded, name, MOVED_EARLIER);
        }
        let advice = if was_promoted(topic) {
            "It was promoted, so it may have records that exist nowhere else. If you have rolled the migration \
             back and saved those records, delete the topic here, and it is copied again. Otherwise, leave"
        } else if mirror_topic.is_some() {
            "It is a copy from another source. Leave"
        } else {
            "Delete it here if nobody needs its records, or leave"
        };
        let text = format!("{NAME_TAKEN} {advice} it out with {}.", self.exclude_command());
        self.add_topic_finding(FindingVerdict::Differs, name, text);
    }

    fn follow_settings(
        &mut self,
        source: &SourceTopic,
        topic: &Topic,
        current: Option<&ConfigMap>,
        is_paused: bool,
    ) {
        let target = TargetTopic {
            layers: &self.image().layers(self.context.node, self.context.static_config),
            current,
            replicas: topic.partitions.values().map(|state| state.replicas.len()).min().unwrap_or(1),
            has_local_retention: self.mirror.has_local_retention,
            has_moved_groups: self.consumed_topics.contains(&topic.id),
            options: &self.options,
        };
        let mut translated = if self.is_source_promoted {
            target.translate_former_copy(source)
        } else {
            target.translate(source)
        };
        let saved = SavedSettings::new(self.image(), &self.mirror.cluster_id, &source.name);
        let settled =
            if current.is_none() { saved.restore(&target, &mut translated.settings) } else { Vec::new() };
        let lost = saved.finding(&target, &translated.settings);
        self.records.extend(settled);
        self.findings.extend(translated.findings.into_iter().chain(lost));
        let mut settings = translated.settings;
        if current != Some(&settings) && is_paused {
            return self.add_topic_finding(
                FindingVerdict::Differs,
                &source.name,
                self.paused_text("the source has other settings"),
            );
        }
        let is_copied = current == Some(&settings)
            || self.try_set_settings(source, &settings, "its settings cannot be copied", SETTINGS_REMEDY);
        // Compaction needs all records on the local disk.
        let should_tier =
            self.options.is_tiered && !source.is_compacted() && !settings.contains_key(REMOTE_STORAGE);
        if is_copied && should_tier && !is_paused {
            settings.insert(REMOTE_STORAGE.to_owned(), "true".to_owned());
            self.try_set_settings(source, &settings, "it cannot be tiered", TIERING_REMEDY);
        }
    }

    /// Plans replacing the mirror topic's settings, and returns `true`. If the controller rejects them, returns
    /// `false` and reports its reason to the operator, between the texts `failure` and `remedy`.
    fn try_set_settings(
        &mut self,
        source: &SourceTopic,
        settings: &ConfigMap,
        failure: &str,
        remedy: &str,
    ) -> bool {
        let resource = (resource_type::TOPIC, source.name.clone());
        match self.controller.plan_mirrored_settings(self.context, resource, settings) {
            Ok(records) => {
                self.add_records(records);
                true
            }
            Err(reason) => {
                self.add_topic_finding(
                    FindingVerdict::Differs,
                    &source.name,
                    format!("{failure}: {}. {remedy}", reason.trim_end_matches('.')),
                );
                false
            }
        }
    }

    /// Reports the copies that were created before `--exclude-topics` matched them.
    fn report_excluded_copies(&mut self) {
        const TEXT: &str = "excluded, but its copy continues until `highwater topic delete TOPIC` here. `promote` skips it \
            unless you name it.";
        let Some(exclusion) = compile_exclusion(&self.options.excluded_topics) else { return };
        let image = self.image().clone();
        for (topic, mirror_topic) in mirrored_topics(&image, self.name) {
            if !mirror_topic.phase.is_writable() && exclusion.matches(&topic.name) {
                self.add_topic_finding(FindingVerdict::Note, &topic.name, TEXT);
            }
        }
    }

    /// Reports these problems to the operator:
    ///
    /// - the problems found while reading the source's `catalog`, except those about topics that are already
    ///   writable;
    /// - each copied topic that the source has deleted. A topic counts as deleted if the catalog lacks it and
    ///   no problem that blocks a promotion names it;
    /// - a `_schemas` topic that is copied without its schema registry.
    fn report_catalog_findings(&mut self, catalog: &SourceCatalog) {
        let image = self.image().clone();
        let mirror_topic_named =
            |name: &str| image.topic(name).and_then(|topic| image.mirrors().topic(topic.id));
        let is_promoted = |name: &str| {
            mirror_topic_named(name).is_some_and(|mirror_topic| mirror_topic.phase.is_writable())
        };
        let catalog_findings = catalog.missing_permissions.iter().chain(&catalog.findings);
        let catalog_findings = Vec::from_iter(
            catalog_findings.filter_map(|finding| finding.restricted_to(|name| !is_promoted(name))),
        );
        let explained = catalog_findings.iter().filter(|finding| finding.verdict.blocks_promotion());
        let explained =
            SortedSet::from_iter(explained.flat_map(|finding| finding.topics.iter().map(String::as_str)));
        let mut deleted = SortedSet::new();
        for (topic, mirror_topic) in mirrored_topics(&image, self.name) {
            if !mirror_topic.phase.is_writable()
                && catalog.topic(&topic.name).is_none()
                && !explained.contains(&*topic.name)
            {
                let text = format!(
                    "{DELETED_AT_SOURCE} `highwater mirror failover {0} {1}` keeps the copy as an ordinary topic, \
                     and `highwater topic delete {1} --force` drops it.",
                    self.name, topic.name
                );
                self.add_topic_finding(FindingVerdict::Differs, &topic.name, text);
                deleted.insert(&*topic.name);
            }
        }
        self.record_retired_names(&deleted, catalog);
        if self.mirror.schemas_url.is_none() && catalog.topic(REGISTRY_TOPIC).is_some() {
            self.add_topic_finding(FindingVerdict::Note, REGISTRY_TOPIC, REGISTRY_TOPIC_UNUSED);
        }
        self.findings.extend(catalog_findings);
        let mirrors = image.mirrors();
        if mirrors.siblings(self.name).filter_map(|name| mirrors.get(name)).any(|it| it.schemas_url.is_some())
        {
            self.findings.retain(|finding| !finding.is_uncopied_registry());
        }
        self.findings.extend(history::schema_conflict_findings(&image, self.mirror));
    }
}
