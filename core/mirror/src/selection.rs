//! Decides which topics, groups and ACLs of the source a mirror copies, from the patterns in the mirror's
//! definition.

use crate::catalog::SourceCatalog;
use crate::finding::{FindingVerdict, MirrorFinding, NOTHING_TO_COPY};
use crate::message::MirrorRejection;
use crate::status::MirrorStatus;
use highwater_core::metadata::{MetadataImage, Mirror, MirrorOptions, is_internal, validate_topic_name};
use highwater_core::pattern::{Pattern, PatternLimits};
use highwater_core::security::{Acl, PatternType, ResourceType, WILDCARD};
use highwater_core::sorted::SortedSet;

/// The pattern of a mirror that was created without `--topics` or `--groups`.
pub const SELECT_ALL: &str = ".*";

/// The metadata topic of Kafka's tiered storage. Kafka does not flag it as internal, but a mirror treats it as
/// internal.
const REMOTE_LOG_METADATA: &str = "__remote_log_metadata";

/// Pairs of a topic name prefix and a vendor, for topics that the vendor's own software writes as long as the
/// source cluster runs.
const VENDOR_PREFIXES: [(&str, &str); 10] = [
    ("__amazon_msk_", "Amazon MSK"),
    ("_confluent", "Confluent"),
    ("__confluent", "Confluent"),
    ("confluent-audit-log-events", "Confluent"),
    ("_redpanda", "Redpanda"),
    ("__redpanda", "Redpanda"),
    ("__strimzi", "Strimzi"),
    ("strimzi.cruisecontrol.", "Cruise Control"),
    ("__CruiseControl", "Cruise Control"),
    ("__KafkaCruiseControl", "Cruise Control"),
];

/// The compiled patterns that select the topics, groups and ACLs that a mirror copies.
#[derive(Clone, Debug)]
pub struct MirrorSelection {
    topics: Pattern,
    groups: Pattern,
    excluded_topics: Option<Pattern>,
    excluded_groups: Option<Pattern>,
    excluded_acls: Option<Pattern>,
    /// The literal prefix of each `|` alternative in the `--topics` pattern. A topic that belongs to a vendor's
    /// own software, such as `_confluent-metrics`, is copied only if it starts with one of these prefixes.
    literal_prefixes: Vec<String>,
    /// The topics that the topic pattern names literally. The mirror queries them by name, because the source
    /// lists only the topics that the mirror's user may describe.
    pub named_topics: Vec<String>,
    /// The groups that the group pattern names literally.
    named_groups: Vec<String>,
    /// Whether the mirror copies ACLs and quotas.
    pub copy_acls_and_quotas: bool,
    /// Whether the mirror copies a schema registry.
    pub copy_schemas: bool,
}

/// The decision to copy a topic of the source, or the reason why the mirror does not copy it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicDecision {
    Copied,
    /// The topic is not copied because it is internal: each cluster has its own.
    Internal,
    /// The topic is not copied because it does not match `--topics`, or matches `--exclude-topics`.
    Excluded,
    /// The topic is not copied because it belongs to the software of the named vendor, such as Confluent, and
    /// the operator has not selected it explicitly.
    Vendor(&'static str),
}

impl MirrorSelection {
    /// Compiles the regular expressions with which a mirror selects topics, groups and ACLs. Returns a
    /// rejection if one of them is invalid.
    pub fn compile(mirror: &Mirror, options: &MirrorOptions) -> Result<Self, MirrorRejection> {
        let compile_pattern = |subject: &str, text: &str| {
            Pattern::compile(text, PatternLimits::FILTER).map_err(|error| {
                MirrorRejection::invalid(format!(
                    "The pattern for {subject} is no regular expression: {error}"
                ))
            })
        };
        let optional =
            |subject, text: &str| (!text.is_empty()).then(|| compile_pattern(subject, text)).transpose();
        let topics = compile_pattern("topics", &mirror.topics)?;
        let alternatives = || mirror.topics.split('|').map(|alternative| alternative.replace("\\.", "."));
        let is_literal =
            |character: &char| character.is_ascii_alphanumeric() || matches!(character, '_' | '-');
        let literal_prefixes =
            alternatives().map(|alternative| String::from_iter(alternative.chars().take_while(is_literal)));
        let groups = compile_pattern("groups", &mirror.groups)?;
        let group_names = mirror.groups.split('|').map(|alternative| alternative.replace("\\.", "."));
        Ok(Self {
            named_groups: group_names.filter(|id| !id.contains('*') && groups.matches(id)).collect(),
            named_topics: alternatives()
                .filter(|name| validate_topic_name(name).is_ok() && topics.matches(name))
                .collect(),
            literal_prefixes: literal_prefixes.filter(|prefix| !prefix.is_empty()).collect(),
            topics,
            groups,
            excluded_topics: optional("excluded topics", &options.excluded_topics)?,
            excluded_groups: optional("excluded groups", &options.excluded_groups)?,
            excluded_acls: optional("excluded ACLs", &options.excluded_acls)?,
            copy_acls_and_quotas: mirror.should_copy_rules,
            copy_schemas: mirror.schemas_url.is_some(),
        })
    }

    /// Decides whether the mirror copies the topic `name`. `has_mirror_maker` indicates whether the source has
    /// any [MirrorMaker state topic](is_mirror_maker_topic).
    pub fn decide_topic(&self, name: &str, has_mirror_maker: bool) -> TopicDecision {
        if is_internal(name) || name == REMOTE_LOG_METADATA {
            return TopicDecision::Internal;
        }
        if !self.topics.matches(name) || self.is_topic_excluded(name) {
            return TopicDecision::Excluded;
        }
        self.vendor_unless_named(name, has_mirror_maker).map_or(TopicDecision::Copied, TopicDecision::Vendor)
    }

    /// Whether this selection copies `topic`, and the mirror's `previous` selection does not.
    pub fn adds_topic(&self, topic: &str, previous: Option<&Self>) -> bool {
        let selects = |selection: &Self| selection.decide_topic(topic, false) == TopicDecision::Copied;
        selects(self) && !previous.is_some_and(selects)
    }

    /// Returns the findings that keep the mirror from catching up: a topic that `--topics` names literally cannot be
    /// copied, or a selected topic is already writable and lacks records, or its name is taken here, or the mirror is
    /// paused and has not created it, or the source has hidden it since an earlier attempt.
    pub fn uncopied_topics(&self, status: &MirrorStatus) -> Vec<MirrorFinding> {
        let findings = status.findings();
        let is_selected = |name: &String| self.decide_topic(name, false) == TopicDecision::Copied;
        let other_stages =
            Vec::from_iter(findings.iter().filter(|it| it.is_in_other_mirror() || it.is_moved_earlier()));
        let is_missing = |name: &String| {
            self.named_topics.contains(name)
                && status.topics.iter().all(|topic| topic.name != *name)
                && !other_stages.iter().any(|it| it.topics.contains(name))
        };
        let is_obstacle = |it: &&MirrorFinding| {
            let is_uncopied = it.is_missing_records()
                || it.is_name_taken()
                || it.is_missing_while_paused()
                || it.is_hidden_since_earlier_copy();
            it.verdict == FindingVerdict::Differs
                && it.topics.iter().any(|name| is_selected(name) && (is_uncopied || is_missing(name)))
        };
        findings.iter().filter(is_obstacle).cloned().collect()
    }

    /// Whether `--exclude-topics` matches a topic. Returns `false` for a topic that merely does not match
    /// `--topics`, such as a topic from an earlier wave of the migration.
    pub fn is_topic_excluded(&self, name: &str) -> bool {
        matches(self.excluded_topics.as_ref(), name)
    }

    /// Returns the vendor, such as Confluent or MirrorMaker, whose own software writes the topic `name`.
    /// Returns `None` for other topics, and if `--topics` selects the topic explicitly by its name or a literal
    /// prefix.
    ///
    /// `has_mirror_maker` indicates that the source has MirrorMaker's state topics. Only then does a
    /// `heartbeats` topic count as MirrorMaker's.
    pub fn vendor_unless_named(&self, name: &str, has_mirror_maker: bool) -> Option<&'static str> {
        // Applications also use the name `heartbeats`, so it indicates MirrorMaker only if the source has
        // MirrorMaker's other topics.
        let is_heartbeats = has_mirror_maker && name.rsplit('.').next() == Some("heartbeats");
        let vendor = if is_heartbeats || is_mirror_maker_topic(name) {
            "MirrorMaker"
        } else {
            VENDOR_PREFIXES.iter().find(|(prefix, _)| name.starts_with(prefix))?.1
        };
        let is_named =
            self.topics.matches(name) && self.literal_prefixes.iter().any(|it| name.starts_with(it));
        (!is_named).then_some(vendor)
    }

    /// Whether the mirror copies the offsets and settings of this group.
    pub fn is_group_selected(&self, id: &str) -> bool {
        self.groups.matches(id) && !matches(self.excluded_groups.as_ref(), id)
    }

    /// Whether a group matches neither `--groups` nor `--exclude-groups`, so that it is not copied although the
    /// operator has not excluded it explicitly.
    pub fn is_group_unmatched(&self, id: &str) -> bool {
        !self.groups.matches(id) && !matches(self.excluded_groups.as_ref(), id)
    }

    /// Whether `--groups` may have a typing error, given the `selected` groups that the source has: the pattern matches
    /// none, or names one that is missing.
    pub(crate) fn may_have_mistyped_group(&self, selected: &SortedSet<String>) -> bool {
        selected.is_empty()
            || self.named_groups.iter().any(|id| self.is_group_selected(id) && !selected.contains(id))
    }

    /// Returns the selected topics that `acl` suggests and `--topics` does not name, each as a name to request from the
    /// source and a label for the operator. A prefix is completed with `suffix`.
    pub fn topics_suggested_by(&self, acl: &Acl, suffix: &str) -> Vec<(String, String)> {
        if acl.resource_type != ResourceType::Topic {
            return Vec::new();
        }
        let mut topics = if acl.pattern == PatternType::Literal && acl.name != WILDCARD {
            vec![(acl.name.clone(), acl.name.clone())]
        } else {
            let narrower = self.literal_prefixes.iter().map(String::as_str).filter(|it| acl.covers_name(it));
            let prefixes = narrower.chain([if acl.name == WILDCARD { "" } else { acl.name.as_str() }]);
            prefixes.map(|prefix| (format!("{prefix}{suffix}"), format!("{prefix}*"))).collect()
        };
        topics.retain(|(name, _)| {
            self.decide_topic(name, false) == TopicDecision::Copied && !self.named_topics.contains(name)
        });
        topics
    }

    /// Whether the mirror copies an ACL: `--exclude-acls` matches neither its principal nor its resource name.
    pub fn is_acl_selected(&self, acl: &Acl) -> bool {
        !self.excluded_acls.as_ref().is_some_and(|pattern| matches_acl(pattern, acl))
    }
}

/// Compiles the selection of the mirror `name`, if that mirror exists.
pub(crate) fn selection_of(image: &MetadataImage, name: &str) -> Option<MirrorSelection> {
    MirrorSelection::compile(image.mirrors().get(name)?, &image.mirrors().options(name)).ok()
}

/// Explains why `mirror` has nothing to copy, if its `--topics` matches no topic of `catalog`. A mirror of all topics may
/// have an empty source.
pub fn unmatched_selection_reason(mirror: &Mirror, catalog: &SourceCatalog) -> Option<String> {
    if mirror.topics == SELECT_ALL || !catalog.topics.is_empty() {
        return None;
    }
    let mut reason = format!(
        "{NOTHING_TO_COPY}, because --topics matches no topic that the mirror's user may describe at the source. Correct \
         --topics, or leave out --wait to mirror topics that are created later."
    );
    let findings = catalog.missing_permissions.iter().chain(&catalog.findings);
    reason.extend(findings.filter(|it| it.verdict == FindingVerdict::Differs).map(|it| format!("\n  {it}")));
    Some(reason)
}

/// Whether the source has `topic`, and `mirror` neither selects it nor has a copy of it.
pub fn is_topic_left_out(image: &MetadataImage, mirror: &str, catalog: &SourceCatalog, topic: &str) -> bool {
    let copy = image.topic(topic).and_then(|it| image.mirrors().topic(it.id));
    copy.is_none_or(|it| it.mirror != mirror) && is_topic_unselected(catalog, topic)
}

/// Whether the source has `topic`, and the selection with which `catalog` was read leaves it out.
pub fn is_topic_unselected(catalog: &SourceCatalog, topic: &str) -> bool {
    let exclusion = TopicDecision::Excluded.finding(topic);
    catalog.findings.iter().any(|it| it.restricted_to(|name| name == topic) == exclusion)
}

/// Explains why the missing topic `name` must not be created automatically, if a mirror selects it and it was migrated
/// from that mirror's source. A client that still runs after a rollback would otherwise prevent the new copy.
pub fn auto_creation_refusal(image: &MetadataImage, name: &str) -> Option<String> {
    let mirrors = image.mirrors();
    let (mirror, _) = mirrors.iter().find(|(mirror, definition)| {
        mirrors.history().has_migrated_name(&definition.cluster_id, name)
            && selection_of(image, mirror)
                .is_some_and(|it| it.decide_topic(name, false) == TopicDecision::Copied)
    })?;
    Some(format!(
        "The mirror {mirror} reserves this name to copy the topic again. `highwater topic create {name}` creates it anyway."
    ))
}

/// Whether an `--exclude-acls` pattern matches the ACL's principal or resource name.
pub(crate) fn matches_acl(pattern: &Pattern, acl: &Acl) -> bool {
    matches_user(pattern, acl) || pattern.matches(&acl.name)
}

/// Whether `pattern` matches the ACL's principal, with or without the type `User:`.
pub(crate) fn matches_user(pattern: &Pattern, acl: &Acl) -> bool {
    pattern.matches(&acl.principal)
        || acl.principal.strip_prefix("User:").is_some_and(|user| pattern.matches(user))
}

impl TopicDecision {
    /// Returns the message for the operator that explains why the mirror does not copy `topic`, or `None` for a
    /// copied or internal topic.
    pub fn finding(self, topic: &str) -> Option<MirrorFinding> {
        let (verdict, text) = match self {
            Self::Copied | Self::Internal => return None,
            Self::Excluded => {
                (FindingVerdict::Excluded, "left out by --topics or --exclude-topics.".to_owned())
            }
            Self::Vendor(vendor) => (
                FindingVerdict::Note,
                format!(
                    "left behind as a part of {vendor}. To copy such a topic, name it: --topics '*,TOPIC'."
                ),
            ),
        };
        Some(MirrorFinding::for_topic(verdict, topic, text))
    }
}

/// Whether `name` is one of the topics in which MirrorMaker 2 stores its state.
pub fn is_mirror_maker_topic(name: &str) -> bool {
    name.ends_with(".checkpoints.internal") || (name.starts_with("mm2-") && name.ends_with(".internal"))
}

fn matches(pattern: Option<&Pattern>, text: &str) -> bool {
    pattern.is_some_and(|pattern| pattern.matches(text))
}
