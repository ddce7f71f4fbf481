//! Which topics, groups and ACLs of a source a mirror copies.

use crate::finding::{Finding, Verdict};
use crate::message::Refusal;
use highwater_core::metadata::{Mirror, MirrorOptions, is_internal, validate_topic_name};
use highwater_core::pattern::{Pattern, PatternLimits};
use highwater_core::security::Acl;

/// A topic of Kafka's tiering, which Kafka does not call internal.
const REMOTE_LOG_METADATA: &str = "__remote_log_metadata";

/// How the topics begin that a vendor's own software writes for as long as its cluster runs.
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

/// See the [module](self).
#[derive(Clone, Debug)]
pub struct Selection {
    topics: Pattern,
    groups: Pattern,
    excluded_topics: Option<Pattern>,
    excluded_groups: Option<Pattern>,
    excluded_acls: Option<Pattern>,
    /// The plain beginnings of the alternatives in the pattern for topics.
    beginnings: Vec<String>,
    /// The topics that the pattern names in plain words. A source shows others only to those who may describe them.
    pub named_topics: Vec<String>,
    /// Whether ACLs and quotas are copied.
    pub copies_rules: bool,
    /// Whether a schema registry is copied.
    pub copies_schemas: bool,
}

/// What becomes of a topic of the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    Copied,
    /// Each cluster has its own.
    Internal,
    /// The operator has left it out.
    Excluded,
    /// It belongs to this vendor, and the operator has not named it.
    Vendor(&'static str),
}

impl Selection {
    /// Compiles a mirror's patterns.
    pub fn of(mirror: &Mirror, options: &MirrorOptions) -> Result<Self, Refusal> {
        let compile = |what: &str, text: &str| {
            Pattern::compile(text, PatternLimits::FILTER).map_err(|error| {
                Refusal::invalid(format!("The pattern for {what} is no regular expression: {error}"))
            })
        };
        let optional = |what, text: &str| (!text.is_empty()).then(|| compile(what, text)).transpose();
        let topics = compile("topics", &mirror.topics)?;
        let words = || mirror.topics.split('|').map(|word| word.replace("\\.", "."));
        let is_plain = |sign: &char| sign.is_ascii_alphanumeric() || matches!(sign, '_' | '-');
        let beginnings = words().map(|word| String::from_iter(word.chars().take_while(is_plain)));
        Ok(Self {
            named_topics: words()
                .filter(|name| validate_topic_name(name).is_ok() && topics.matches(name))
                .collect(),
            beginnings: beginnings.filter(|beginning| !beginning.is_empty()).collect(),
            topics,
            groups: compile("groups", &mirror.groups)?,
            excluded_topics: optional("excluded topics", &options.excluded_topics)?,
            excluded_groups: optional("excluded groups", &options.excluded_groups)?,
            excluded_acls: optional("excluded ACLs", &options.excluded_acls)?,
            copies_rules: mirror.copies_rules,
            copies_schemas: mirror.schemas_url.is_some(),
        })
    }

    /// What becomes of a topic. `has_mirror_maker` tells whether a topic beside it [is MirrorMaker's](is_of_mirror_maker).
    pub fn choice(&self, name: &str, has_mirror_maker: bool) -> Choice {
        if is_internal(name) || name == REMOTE_LOG_METADATA {
            return Choice::Internal;
        }
        if !self.topics.matches(name) || self.excludes_topic(name) {
            return Choice::Excluded;
        }
        self.unnamed_vendor(name, has_mirror_maker).map_or(Choice::Copied, Choice::Vendor)
    }

    /// Whether `--exclude-topics` names a topic. One of an earlier wave merely no longer matches `--topics`.
    pub fn excludes_topic(&self, name: &str) -> bool {
        matches(self.excluded_topics.as_ref(), name)
    }

    /// The vendor to whom a topic belongs, unless the operator has asked for it by its name or by the beginning of that.
    pub fn unnamed_vendor(&self, name: &str, has_mirror_maker: bool) -> Option<&'static str> {
        // Applications have topics of this name, too.
        let is_heartbeats = has_mirror_maker && name.rsplit('.').next() == Some("heartbeats");
        let vendor = if is_heartbeats || is_of_mirror_maker(name) {
            "MirrorMaker"
        } else {
            VENDOR_PREFIXES.iter().find(|(prefix, _)| name.starts_with(prefix))?.1
        };
        let is_named = self.topics.matches(name) && self.beginnings.iter().any(|it| name.starts_with(it));
        (!is_named).then_some(vendor)
    }

    /// Whether a group's offsets and settings are copied.
    pub fn has_group(&self, id: &str) -> bool {
        self.groups.matches(id) && !matches(self.excluded_groups.as_ref(), id)
    }

    /// Whether `--groups` does not match a group, and `--exclude-groups` does not name it either.
    pub fn overlooks_group(&self, id: &str) -> bool {
        !self.groups.matches(id) && !matches(self.excluded_groups.as_ref(), id)
    }

    /// Whether an ACL is copied.
    pub fn has_acl(&self, acl: &Acl) -> bool {
        let user = acl.principal.strip_prefix("User:").unwrap_or(&acl.principal);
        [&*acl.principal, user, &*acl.name].iter().all(|text| !matches(self.excluded_acls.as_ref(), text))
    }
}

impl Choice {
    /// What is to be said of a topic that is not copied.
    pub fn finding(self, topic: &str) -> Option<Finding> {
        let (verdict, text) = match self {
            Self::Copied | Self::Internal => return None,
            Self::Excluded => (Verdict::Excluded, "left out by --topics or --exclude-topics.".to_owned()),
            Self::Vendor(vendor) => (
                Verdict::Note,
                format!(
                    "left behind as a part of {vendor}. To copy such a topic, name it: --topics '*,TOPIC'."
                ),
            ),
        };
        Some(Finding::of_topic(verdict, topic, text))
    }
}

/// Whether it is one of the topics in which MirrorMaker 2 keeps its state.
pub fn is_of_mirror_maker(name: &str) -> bool {
    name.ends_with(".checkpoints.internal") || (name.starts_with("mm2-") && name.ends_with(".internal"))
}

fn matches(pattern: Option<&Pattern>, text: &str) -> bool {
    pattern.is_some_and(|pattern| pattern.matches(text))
}
