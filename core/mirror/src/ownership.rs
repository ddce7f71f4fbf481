//! Decides which cluster controls an ACL or a schema subject, from the topics that it concerns.

use crate::catalog::SourceCatalog;
use crate::source_damage::SourceDamage;
use highwater_core::metadata::{CopiedRule, MetadataImage, Topic};
use highwater_core::replica::is_promoted;
use highwater_core::security::{Acl, Operation, PatternType, Permission, ResourceType, WILDCARD};
use highwater_core::sorted::{SortedMap, SortedSet};

/// How a topic name in the target relates to a source cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicOrigin {
    /// The mirror is about to create the topic.
    Planned,
    Copied,
    /// A mirror made the topic writable. An operator may have deleted or recreated it since.
    Promoted,
    /// A failover has kept the copy of a topic that the source had deleted.
    Retired,
    /// The topic is not known to come from this source cluster.
    Unrelated,
}

/// What `--standby` and earlier failovers and promotions show about the target's purpose.
#[derive(Clone, Copy, Debug, Default)]
struct FailoverTraces {
    /// Whether topics have failed over, but no application can depend on the target as a result.
    has_only_unused_failovers: bool,
    /// Whether the mirror has `--standby`, such a mirror copies a topic of the source or is about to, and no
    /// failed-over topic is in use.
    is_declared_standby: bool,
}

/// What the target has from the other source clusters.
#[derive(Debug, Default)]
struct OtherSources {
    /// Whether a copied or promoted topic exists. A standby's copies have no applications, and do not count.
    has_topic: bool,
    /// The ACLs that their mirrors and histories record.
    acls: SortedSet<Acl>,
    /// The [`CopiedRule::Value`] entries of their mirrors and histories.
    values: SortedSet<CopiedRule>,
}

impl OtherSources {
    fn new(image: &MetadataImage, cluster_id: &str) -> Self {
        let mirrors = image.mirrors();
        let history = mirrors.history();
        let mut has_topic = false;
        let mut rules = Vec::new();
        for (name, _) in mirrors.iter().filter(|(_, mirror)| mirror.cluster_id != cluster_id) {
            let is_standby = mirrors.is_standby(name);
            has_topic |= mirrors.topics_of(name).any(|(_, copy)| !is_standby || copy.phase.is_writable());
            rules.extend(mirrors.rules_of(name));
        }
        for id in history.cluster_ids().into_iter().filter(|id| *id != cluster_id) {
            let is_recreated = |name: &str| {
                image
                    .topic(name)
                    .is_some_and(|it| mirrors.topic(it.id).is_none() && history.topic(it.id).is_none())
            };
            has_topic |=
                history.topics_of(id).next().is_some() || history.migrated_names(id).any(is_recreated);
            rules.extend(history.rules_of(id));
        }
        let values =
            rules.iter().copied().filter(|rule| matches!(rule, CopiedRule::Value(..))).cloned().collect();
        let acls = rules.into_iter().filter_map(|rule| match rule {
            CopiedRule::Acl(acl) | CopiedRule::ReleasedAcl(acl) => Some(acl.clone()),
            _ => None,
        });
        Self { has_topic, acls: acls.collect(), values }
    }
}

/// Whether a promotion or a failover has made `topic` writable. Its leader epochs show that even without a history.
pub(crate) fn was_promoted(topic: &Topic) -> bool {
    topic.partitions.values().any(|partition| is_promoted(partition.leader_epoch))
}

/// The cluster that controls an ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AclOwner {
    /// The mirror copies the ACL and its removal.
    Source,
    /// The ACL covers only the target's own topics. The mirror neither creates nor removes it.
    Target,
    /// Applications in both clusters may depend on the ACL. The mirror copies it, and reports its removal.
    Shared,
}

/// The target's non-internal topics by name, each with its relation to one source cluster. By default there are
/// none, and everything follows the source.
#[derive(Debug, Default)]
pub struct TargetTopics {
    origins: SortedMap<String, TopicOrigin>,
    /// The promoted topics that no longer belong to a mirror.
    earlier_stages: SortedSet<String>,
    has_migrated: bool,
    /// Whether a topic with a promoted name exists.
    has_promoted_topic: bool,
    /// Whether a mirror without `--standby` has deleted a copy, or copies a topic for the second time.
    has_repeated_attempt: bool,
    /// The topics that were promoted from a source that the metadata no longer names.
    forgotten_promotions: SortedSet<String>,
    traces: FailoverTraces,
    other_sources: OtherSources,
    damage: SourceDamage,
}

impl TargetTopics {
    /// Classifies the topics of `image` for the source cluster `cluster_id`.
    pub fn new(image: &MetadataImage, cluster_id: &str) -> Self {
        let mirrors = image.mirrors();
        let migrated = mirrors.history().migrated_names(cluster_id);
        let mut origins = SortedMap::from_iter(migrated.map(|name| (name.to_owned(), TopicOrigin::Promoted)));
        let has_same_source = |name: &str| mirrors.get(name).is_some_and(|it| it.cluster_id == cluster_id);
        let mut forgotten_promotions = SortedSet::new();
        for topic in image.topics().filter(|topic| !topic.is_internal()) {
            let origin = origins.entry(topic.name.to_string()).or_insert(TopicOrigin::Unrelated);
            match mirrors.topic(topic.id) {
                Some(copy) if has_same_source(&copy.mirror) => {
                    *origin =
                        if copy.phase.is_writable() { TopicOrigin::Promoted } else { TopicOrigin::Copied };
                }
                None if mirrors.history().topic(topic.id).is_none() => {
                    forgotten_promotions.extend(was_promoted(topic).then(|| topic.name.to_string()));
                }
                _ => {}
            }
        }
        let is_mirrored = |name: &str| image.topic(name).is_some_and(|it| mirrors.topic(it.id).is_some());
        let migrated = mirrors.history().migrated_names(cluster_id);
        let earlier_stages = migrated.filter(|name| !is_mirrored(name)).map(str::to_owned).collect();
        let has_promoted_topic = origins
            .iter()
            .any(|(name, origin)| *origin == TopicOrigin::Promoted && image.topic(name.as_str()).is_some());
        let has_repeated_attempt = mirrors.iter().any(|(name, mirror)| {
            mirror.cluster_id == cluster_id
                && !mirrors.is_standby(name)
                && mirrors.rules_of(name).any(|rule| *rule == CopiedRule::RepeatedCopy)
        });
        Self {
            origins,
            has_promoted_topic,
            has_repeated_attempt,
            earlier_stages,
            has_migrated: mirrors.has_migrated_from(cluster_id),
            forgotten_promotions,
            traces: FailoverTraces::default(),
            other_sources: OtherSources::new(image, cluster_id),
            damage: SourceDamage::default(),
        }
    }

    /// Like `new`, and includes the topics of `catalog` that the target still lacks.
    pub(crate) fn with_catalog(image: &MetadataImage, mirror: &str, catalog: &SourceCatalog) -> Self {
        let mut topics = Self::new(image, &catalog.cluster_id);
        for topic in catalog.topics.iter().filter(|topic| image.topic(&topic.name).is_none()) {
            topics.origins.insert(topic.name.clone(), TopicOrigin::Planned);
        }
        // The history keeps a promoted topic's name until its new copy exists, but the rollback is complete now.
        if image.mirrors().history().migrated_names(&catalog.cluster_id).next().is_some() {
            let has_discounted = topics.discount_failovers(image, &catalog.cluster_id);
            let has_promoted_name = topics.names(TopicOrigin::Promoted).next().is_some();
            topics.has_migrated = has_promoted_name || topics.has_unattributed_promotion();
            topics.traces.has_only_unused_failovers = has_discounted && !topics.has_migrated;
        }
        topics.with_purpose_of(image, mirror, &catalog.cluster_id)
    }

    /// Returns the classification as it applies to `mirror`, which may have `--standby`.
    pub fn with_purpose_of(mut self, image: &MetadataImage, mirror: &str, cluster_id: &str) -> Self {
        let mirrors = image.mirrors();
        let is_copying = |name: &str| {
            mirrors.is_standby(name) && mirrors.topics_of(name).any(|(_, copy)| !copy.phase.is_writable())
        };
        self.traces.is_declared_standby = mirrors.is_standby(mirror)
            && !self.has_live_topic(image, cluster_id)
            && (self.names(TopicOrigin::Planned).next().is_some()
                || mirrors.siblings(mirror).chain([mirror]).any(is_copying));
        self
    }

    /// Returns the classification for a source with this `damage`. The affected subjects then only get new versions.
    pub fn with_damage(self, damage: SourceDamage) -> Self {
        Self { damage, ..self }
    }

    /// Whether applications may be using a topic that was promoted or has failed over.
    fn has_live_topic(&self, image: &MetadataImage, cluster_id: &str) -> bool {
        !self.live_topics(image, cluster_id).is_empty()
    }

    /// Returns the promoted and failed-over topics that still exist and are not retired.
    pub(crate) fn live_topics(&self, image: &MetadataImage, cluster_id: &str) -> Vec<&str> {
        let history = image.mirrors().history();
        self.names(TopicOrigin::Promoted)
            .filter(|name| image.topic(name).is_some() && !history.has_retired_name(cluster_id, name))
            .collect()
    }

    /// Stops counting retired and deleted topics as promoted if they failed over, the copying continues, and no other
    /// writable topic exists. A standby must withhold no change for them, because its next failover asks for no
    /// decision. Returns whether there was such a topic.
    fn discount_failovers(&mut self, image: &MetadataImage, cluster_id: &str) -> bool {
        let history = image.mirrors().history();
        if !self.is_copying() || self.has_live_topic(image, cluster_id) {
            return false;
        }
        let names =
            self.names(TopicOrigin::Promoted).filter(|name| history.has_failed_over_name(cluster_id, name));
        let names = Vec::from_iter(names.map(str::to_owned));
        for name in &names {
            if image.topic(name).is_some() {
                self.origins.insert(name.clone(), TopicOrigin::Retired);
            } else {
                self.origins.remove(name);
            }
        }
        !names.is_empty()
    }

    /// Whether any mirror copies a topic of the source, or is about to.
    pub(crate) fn is_copying(&self) -> bool {
        self.origins.values().any(|it| matches!(it, TopicOrigin::Copied | TopicOrigin::Planned))
    }

    /// Whether a topic exists that was, or may have been, promoted from the source.
    pub(crate) const fn has_topic_in_use(&self) -> bool {
        self.has_promoted_topic || self.has_unattributed_promotion()
    }

    /// Whether a topic exists that was promoted from a source that the metadata no longer names.
    pub(crate) const fn has_unattributed_promotion(&self) -> bool {
        !self.forgotten_promotions.is_empty()
    }

    /// Iterates over the topics that were promoted from a source that the metadata no longer names.
    pub(crate) fn forgotten_promotions(&self) -> impl Iterator<Item = &str> {
        self.forgotten_promotions.iter().map(String::as_str)
    }

    /// Whether changes follow the source even though topics have become writable.
    pub(crate) const fn should_follow_after_failover(&self) -> bool {
        self.traces.has_only_unused_failovers || self.traces.is_declared_standby
    }

    /// Whether the mirror makes no exception for clients that move to the target.
    pub const fn is_declared_standby(&self) -> bool {
        self.traces.is_declared_standby
    }

    /// Whether the registry's own settings, and the subjects that name no topic, follow the source.
    pub fn is_registry_following(&self) -> bool {
        // A standby has no topic in use, even if it keeps a topic that the source has retired.
        (!self.has_migrated || self.is_declared_standby())
            && !self.has_unattributed_promotion()
            && !self.serves_other_source()
            && !self.damage.affects_entire_source()
    }

    /// Whether the applications of another source may depend on subjects, quotas and settings that belong to no topic.
    pub(crate) const fn serves_other_source(&self) -> bool {
        self.other_sources.has_topic
    }

    /// Iterates over the quotas and group settings that were copied from other sources, such as that of a rehearsal, if
    /// none of those has a topic here.
    pub(crate) fn values_left_by_other_sources(&self) -> impl Iterator<Item = &CopiedRule> {
        let values = (!self.serves_other_source()).then_some(&self.other_sources.values);
        values.into_iter().flatten()
    }

    pub(crate) fn is_recorded_by_other_source(&self, acl: &Acl) -> bool {
        self.other_sources.acls.contains(acl)
    }

    /// Says why topics that the source does not have may depend on `acl`.
    pub(crate) fn unrelated_use(&self, image: &MetadataImage, acl: &Acl) -> Option<&'static str> {
        let has_topic = |origin| self.names(origin).next().is_some();
        if has_topic(TopicOrigin::Unrelated) && self.is_recorded_by_other_source(acl) {
            return Some("another source has had it too");
        }
        let operation = match acl.resource_type {
            ResourceType::Group => Operation::Read,
            ResourceType::TransactionalId => Operation::Write,
            _ => return None,
        };
        let is_grant = |it: &Acl| {
            it.permission == Permission::Allow && [operation, Operation::All].contains(&it.operation)
        };
        let may_use = |origin| {
            let mut grants =
                image.security().acls.iter().filter(|it| it.principal == acl.principal && is_grant(it));
            has_topic(origin)
                && is_grant(acl)
                && grants.any(|it| self.is_covered(it, origin) && self.owner(it) == AclOwner::Target)
        };
        if may_use(TopicOrigin::Retired) {
            return Some("its user has a grant on a failed-over topic that the source has deleted");
        }
        let is_used = !self.is_declared_standby() && may_use(TopicOrigin::Unrelated);
        is_used.then_some("its user has a grant on a topic that did not come from this source")
    }

    /// Whether all topics that were promoted from the source have been deleted since. The registry then keeps its
    /// shared subjects and settings, because an operator may be about to recreate a topic, but they may be a trial's.
    /// Returns `false` if they may be another source's.
    pub const fn is_rolled_back(&self) -> bool {
        self.has_only_deleted_promotions() && !self.serves_other_source()
    }

    pub(crate) const fn has_only_deleted_promotions(&self) -> bool {
        self.has_migrated && !self.has_promoted_topic && !self.has_unattributed_promotion()
    }

    /// Whether a subject names no topic, and may have a trial's changes that the mirror does not undo. A trial can also
    /// leave topics behind, which then look like the target's own. `subject` has no context prefix.
    pub fn is_subject_left_by_rollback(&self, subject: &str) -> bool {
        let is_retained_for_own_topics = self.is_registry_following() && self.may_have_own_applications();
        (self.is_rolled_back() || is_retained_for_own_topics) && self.is_subject_unattributed(subject)
    }

    /// Whether a subject names no topic of the target. `subject` has no context prefix.
    pub fn is_subject_unattributed(&self, subject: &str) -> bool {
        self.origin_of_subject(subject).is_none()
    }

    /// Whether a subject that only the target has may be left from an earlier attempt, and no promoted topic or other
    /// source can need it.
    pub const fn may_have_leftover_subjects(&self) -> bool {
        self.has_repeated_attempt && !self.has_topic_in_use() && !self.serves_other_source()
    }

    /// Whether a subject names no topic, so that both promoted topics and copies may use it. `subject` has no context
    /// prefix.
    pub fn is_subject_shared_by_stages(&self, subject: &str) -> bool {
        self.has_promoted_topic && self.is_subject_unattributed(subject)
    }

    /// Whether a version that the target lacks may have been permanently deleted after a promotion from this source.
    /// `subject` has no context prefix.
    pub fn may_have_purged(&self, subject: &str) -> bool {
        match self.origin_of_subject(subject) {
            Some(origin) => !matches!(origin, TopicOrigin::Planned | TopicOrigin::Copied),
            None => self.has_topic_in_use(),
        }
    }

    fn origin_of_subject(&self, subject: &str) -> Option<TopicOrigin> {
        let (topic, suffix) = subject.rsplit_once('-')?;
        let is_guess = !matches!(suffix, "key" | "value") && self.may_belong_to_copy(subject);
        if is_guess { None } else { self.origins.get(topic).copied() }
    }

    /// Whether a subject has the form `TOPIC-SUFFIX` for a current or planned copy. `subject` has no context prefix.
    pub fn may_belong_to_copy(&self, subject: &str) -> bool {
        let origin = subject.rsplit_once('-').and_then(|(topic, _)| self.origins.get(topic));
        matches!(origin, Some(TopicOrigin::Planned | TopicOrigin::Copied))
    }

    /// Whether a subject's deletions and settings follow the source. `subject` has no context prefix. It belongs to
    /// a copy only if its name is `TOPIC-key` or `TOPIC-value`, because `orders-common` may be shared with other topics.
    pub fn is_subject_following(&self, subject: &str) -> bool {
        match self.origin_of_subject(subject) {
            // A copy that outlives its original still needs its subjects after a failover.
            Some(TopicOrigin::Planned | TopicOrigin::Copied) => {
                !self.damage.affects_subjects_of(self.topic_of_subject(subject))
            }
            Some(TopicOrigin::Promoted | TopicOrigin::Retired | TopicOrigin::Unrelated) => false,
            None => self.is_registry_following() && !self.may_have_own_applications(),
        }
    }

    /// Whether the target has topics of its own, whose applications may use any subject that names no topic.
    pub(crate) fn may_have_own_applications(&self) -> bool {
        self.names(TopicOrigin::Unrelated).next().is_some() && !self.is_declared_standby()
    }

    /// Whether `topic` is promoted and no longer belongs to a mirror.
    pub(crate) fn is_of_earlier_stage(&self, topic: &str) -> bool {
        self.earlier_stages.contains(topic)
    }

    /// Whether a subject names a promoted topic that no longer belongs to a mirror. `subject` has no context prefix.
    pub fn is_subject_of_earlier_stage(&self, subject: &str) -> bool {
        self.topic_of_subject(subject).is_some_and(|topic| self.is_of_earlier_stage(topic))
    }

    /// Returns the copied or promoted topic that a subject names. `subject` has no context prefix.
    pub fn topic_of_subject<'a>(&self, subject: &'a str) -> Option<&'a str> {
        let (topic, _) = subject.rsplit_once('-')?;
        matches!(self.origins.get(topic)?, TopicOrigin::Copied | TopicOrigin::Promoted).then_some(topic)
    }

    /// Returns the copied topics whose promotion must wait for a decision about a grant that may be revoked.
    /// A grant on a group or transactional id is attributed to an earlier stage only while one has a topic.
    pub(crate) fn exposed_by(&self, image: &MetadataImage, grant: &Acl) -> Vec<&str> {
        let has_earlier_stage = || {
            self.has_unattributed_promotion()
                || self.names(TopicOrigin::Promoted).any(|name| image.topic(name).is_some())
        };
        match grant.resource_type {
            ResourceType::Topic => self.covered_by(grant, TopicOrigin::Copied),
            other if other != ResourceType::Cluster && has_earlier_stage() => Vec::new(),
            _ => self.names(TopicOrigin::Copied).collect(),
        }
    }

    /// Whether `acl` covers a current or planned copy, and no promoted topic that exists.
    pub(crate) fn covers_copy_without_promoted_topic(&self, image: &MetadataImage, acl: &Acl) -> bool {
        (self.is_covered(acl, TopicOrigin::Copied) || self.is_covered(acl, TopicOrigin::Planned))
            && self.covered_by(acl, TopicOrigin::Promoted).into_iter().all(|name| image.topic(name).is_none())
    }

    /// Whether `acl` applies to topics, none of which exists.
    pub(crate) fn covers_only_missing_topics(&self, image: &MetadataImage, acl: &Acl) -> bool {
        acl.resource_type == ResourceType::Topic
            && self.covered(acl).all(|(name, _)| image.topic(name).is_none())
    }

    pub(crate) fn owner(&self, acl: &Acl) -> AclOwner {
        let is_used_at_source = acl.resource_type != ResourceType::Topic
            || self.is_covered(acl, TopicOrigin::Copied)
            || self.is_covered(acl, TopicOrigin::Planned);
        match (is_used_at_source, self.is_used_after_migration(acl)) {
            (true, true) if self.is_declared_standby() => AclOwner::Source,
            (true, true) => AclOwner::Shared,
            (false, true) => AclOwner::Target,
            // One local topic must not keep a standby from following the revocation of a wildcard.
            (false, false)
                if self.is_covered(acl, TopicOrigin::Unrelated)
                    || self.is_covered(acl, TopicOrigin::Retired) =>
            {
                AclOwner::Target
            }
            (_, false) => AclOwner::Source,
        }
    }

    /// Whether the applications of a promoted topic may depend on `acl`.
    pub(crate) fn is_used_after_migration(&self, acl: &Acl) -> bool {
        match acl.resource_type {
            ResourceType::Topic => self.is_covered(acl, TopicOrigin::Promoted),
            _ => self.has_migrated && !self.is_restarting(),
        }
    }

    /// Whether a copy is about to start after a complete rollback. Until then, a promoted topic may be missing only
    /// because an operator is recreating it.
    pub(crate) fn is_restarting(&self) -> bool {
        self.has_only_deleted_promotions() && self.names(TopicOrigin::Planned).next().is_some()
    }

    /// Whether the mirror is about to copy a promoted topic again.
    pub(crate) fn has_repeated_copy(&self) -> bool {
        self.names(TopicOrigin::Planned).any(|name| self.earlier_stages.contains(name))
    }

    /// Whether `acl` may affect a promoted topic that was deleted, and that the mirror is about to copy again.
    pub(crate) fn affects_repeated_copy(&self, acl: &Acl) -> bool {
        self.affected_by(acl, TopicOrigin::Planned).into_iter().any(|name| self.earlier_stages.contains(name))
    }

    /// Returns the topics of this origin whose clients may depend on `acl`.
    pub(crate) fn affected_by(&self, acl: &Acl, origin: TopicOrigin) -> Vec<&str> {
        if acl.resource_type == ResourceType::Topic {
            self.covered_by(acl, origin)
        } else {
            self.names(origin).collect()
        }
    }

    pub(crate) fn has_only_planned(&self) -> bool {
        self.origins.values().all(|origin| *origin == TopicOrigin::Planned)
    }

    pub(crate) fn names(&self, origin: TopicOrigin) -> impl Iterator<Item = &str> {
        self.origins.iter().filter(move |(_, other)| **other == origin).map(|(name, _)| name.as_str())
    }

    fn is_covered(&self, acl: &Acl, origin: TopicOrigin) -> bool {
        !self.covered_by(acl, origin).is_empty()
    }

    /// Returns the names of the topics of this origin to which `acl` applies.
    pub(crate) fn covered_by(&self, acl: &Acl, origin: TopicOrigin) -> Vec<&str> {
        if acl.resource_type != ResourceType::Topic {
            return Vec::new();
        }
        self.covered(acl).filter(|(_, other)| *other == origin).map(|(name, _)| name).collect()
    }

    fn covered(&self, acl: &Acl) -> impl Iterator<Item = (&str, TopicOrigin)> {
        let first = if acl.pattern == PatternType::Literal && acl.name == WILDCARD { "" } else { &acl.name };
        let covered = self.origins.range(first.to_owned()..).take_while(|(name, _)| acl.covers_name(name));
        covered.map(|(name, origin)| (name.as_str(), *origin))
    }
}
