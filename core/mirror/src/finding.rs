//! Findings: the differences that a comparison of source and target detects. Every `highwater mirror` command
//! that gives a verdict derives it from findings.

use crate::decision::Decision;
use crate::plan::format_name_list;
use highwater_core::sorted::{SortedMap, SortedSet};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::fmt;

/// The maximum number of individual findings (reported differences between source and target) that
/// [`merge_findings`] returns. It summarises the rest in one finding per severity. Each moved group can have a finding
/// in each of its topics, and every status reply carries all findings.
pub const FINDINGS_MAX: usize = 2000;

/// The text of a summary, before and after its number of findings.
const SUMMARY_START: &str = "There are ";
const SUMMARY_END: &str = " more such findings, which are too many to list.";

/// The placeholder name of the mirror that `highwater mirror check` simulates without creating it. The name
/// appears in the commands that the check suggests to the operator.
pub const PREVIEW_NAME: &str = "NAME";

/// The start of the finding for a mirror topic whose source topic was deleted.
pub(crate) const DELETED_AT_SOURCE: &str = "the source no longer has it.";

/// The start of the finding for a mirror topic whose source topic was recreated.
pub(crate) const RECREATED_AT_SOURCE: &str = "deleted and created again at the source.";

/// The end of the finding for a selected topic that belongs to another mirror of the same source.
pub(crate) const IN_OTHER_MIRROR: &str = " has it.";

/// The part of a finding that follows the name of a group whose saved offsets wait for a new copy.
pub const RESTORE_PENDING: &str = "gets its offsets from the deleted copy back once this copy has caught up";

/// The start of the sentence that lists a group's saved offsets.
pub(crate) const SAVED_OFFSETS_WERE: &str = "They were";

/// The two parts of the finding for a selected topic that a paused mirror has not created.
pub(crate) const ONLY_AT_SOURCE: &str = "only the source has it";
pub(crate) const COPY_PAUSED: &str = ", and the copy is paused.";

/// The start of the finding for a selected topic that the source has hidden since an earlier attempt copied it.
pub(crate) const HIDDEN_SINCE_EARLIER_COPY: &str =
    "an earlier attempt copied it, but the mirror's user may no longer describe it.";

/// The start of the sentence about a pause that keeps a group's offsets from being copied.
pub(crate) const PARTITION_PAUSED: &str = " The partition is paused until ";

/// The part of a finding that follows the offsets that a copy's own retention has deleted too early.
pub(crate) const EXPIRED_EARLY: &str = " were deleted here, and the source keeps them.";

/// The end of the sentence that says that the source has lost data. The operator's choices follow it.
pub(crate) const DAMAGE_SUSPECTED: &str = "so it may run on an empty or an old disk.";

/// The start of the text of [`nothing_to_copy`].
pub const NOTHING_TO_COPY: &str = "There is nothing to copy";

/// The text of the finding for a selected topic that a deleted mirror has made writable.
pub(crate) const MOVED_EARLIER: &str = "an earlier mirror has moved it here.";

/// The start of the finding for a selected topic whose name another topic has in the target.
pub(crate) const NAME_TAKEN: &str = "not copied, because a topic of that name exists here already.";

/// The text of the finding for a source whose registry the mirror does not copy.
pub const REGISTRY_NOT_COPIED: &str =
    "The source has a schema registry. Only a mirror with --schemas URL copies it.";

/// The text of the finding for another registry's topic, if the mirror does not copy that registry.
pub(crate) const REGISTRY_TOPIC_UNUSED: &str =
    "the registry of this cluster does not read this topic. --schemas URL copies the schemas.";

/// The end of the finding for a schema conflict that the operator has left unresolved.
pub(crate) const SCHEMAS_MISSING: &str =
    "--schemas none has left it so, and records that use it may not decode here.";

/// The start of the finding for a topic to which the source denies all writes.
pub(crate) const SOURCE_FENCED: &str = "an ACL denies all writes at the source, and is not copied.";

/// The text of the finding by which the commands recognize a mirror with `--standby`.
pub(crate) const STANDBY_NOTE: &str = "This mirror has --standby: it withholds no ACL change unless it is paused or a failed-over or promoted topic is in use.";

/// The text of the finding for the writable topics that make a standby follow the ACL rules of a migration.
pub(crate) const STANDBY_SUSPENDED: &str = "while it is writable here, even if it is excluded, this standby may withhold \
    the source's ACL revocations and denials. After a rehearsal, `highwater topic delete TOPIC` here ends that, and \
    discards its records (run it before any `highwater mirror delete`).";

/// The start of the finding for a selected topic that is writable or paused on a standby.
pub(crate) const STANDBY_NOT_COPYING: &str = "this standby is not copying it";

/// The start of the finding for an administrator's grant that only the source has revoked.
pub(crate) const REVOKED_ADMINISTRATOR: &str =
    "The source has removed this ACL, and its user still administers this cluster";

/// The start of the finding for an administrator whom only the source denies.
pub(crate) const DENIED_ADMINISTRATOR: &str =
    "Only the source has this ACL, and its user still administers this cluster";

/// The start of the finding for a copied ACL that blocks a producer.
pub(crate) const WRITES_DENIED: &str = "This copied ACL denies writes here, too: ";

/// The end of each finding for a writable topic that lacks records of the source. It warns against deleting the
/// topic to copy it again, because end offsets do not show what the source still has.
pub(crate) const ONLY_COPY_WARNING: &str =
    "If the source has trimmed or recreated a topic, this cluster has the only copy of its older records.";

/// How a difference between a mirror's source and target clusters affects a migration. The variants are ordered
/// by increasing severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FindingVerdict {
    /// The difference exists because the operator chose it, for example by excluding a topic, setting or ACL
    /// from the mirror. It does not block a promotion.
    Excluded,
    /// The difference between source and target is intentional or unavoidable. It does not block a promotion,
    /// which makes the mirror topics writable.
    Note,
    /// The difference between source and target is temporary, and resolves without an operator's action. It
    /// blocks a promotion until then.
    Pending,
    /// The mirror could not compare source and target. This blocks a promotion.
    Unknown,
    /// The difference between source and target remains, and blocks a promotion, until an operator acts.
    Differs,
}

impl FindingVerdict {
    /// Whether a difference with this verdict prevents `mirror promote` from making the affected topics
    /// writable. True for `Pending`, `Unknown` and `Differs`.
    pub fn blocks_promotion(self) -> bool {
        self >= Self::Pending
    }
}

/// A difference between the target and the source cluster, with a verdict and an explanation for the operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorFinding {
    /// The severity of this difference between source and target, which determines whether it blocks a
    /// promotion.
    pub verdict: FindingVerdict,
    /// The names of the affected topics. An empty list means that the finding affects all topics.
    pub topics: Vec<String>,
    text: String,
    /// Whether `Display` prefixes the finding's text with the names of the affected topics.
    has_topic_prefix: bool,
}

impl MirrorFinding {
    /// Creates a finding (a difference between source and target, to report to the operator) that affects all
    /// topics. `sentence` must be a complete sentence.
    pub fn new(verdict: FindingVerdict, sentence: impl Into<String>) -> Self {
        Self { verdict, topics: Vec::new(), text: sentence.into(), has_topic_prefix: false }
    }

    /// Creates a finding (a difference between source and target) for one topic, displayed as `topic: text`.
    /// [`merge_findings`] combines such findings if their verdicts and texts are equal.
    pub fn for_topic(verdict: FindingVerdict, topic: &str, text: impl Into<String>) -> Self {
        Self { verdict, topics: vec![topic.to_owned()], text: text.into(), has_topic_prefix: true }
    }

    /// Returns this finding with `topics` as the affected topics.
    pub fn with_topics<T: AsRef<str>>(self, topics: impl IntoIterator<Item = T>) -> Self {
        Self { topics: topics.into_iter().map(|topic| topic.as_ref().to_owned()).collect(), ..self }
    }

    /// Marks this finding as one that the operator must resolve or accept before a promotion.
    pub fn needing(mut self, decision: Decision) -> Self {
        self.text.push_str(&decision.suffix());
        self
    }

    /// Returns what the operator must decide before the affected topics are promoted.
    pub fn decision(&self) -> Option<Decision> {
        if self.is_uncopied_registry() {
            return Some(Decision::Schemas);
        }
        Decision::ALL.into_iter().find(|decision| decision.is_required_by(&self.text))
    }

    /// Removes the sentence that `needing` has added.
    pub fn without_decision(self) -> Self {
        let text = self.decision().and_then(|decision| self.text.strip_suffix(&decision.suffix()));
        Self { text: text.unwrap_or(&self.text).to_owned(), ..self }
    }

    /// Returns this finding as it applies once all its topics are writable, when nothing is left to decide.
    pub fn after_promotion(mut self) -> Self {
        if self.is_uncopied_registry() {
            self.text.push_str(
                " After the last promotion, use `highwater schema import --from URL --merge` instead.",
            );
        }
        self.without_decision()
    }

    /// Whether this finding says that the source denies all writes to its topics.
    pub fn is_source_fenced(&self) -> bool {
        self.text.starts_with(SOURCE_FENCED)
    }

    /// Whether this finding names an administrator whom only the source has revoked or denied.
    pub fn is_revoked_administrator(&self) -> bool {
        self.text.starts_with(REVOKED_ADMINISTRATOR) || self.text.starts_with(DENIED_ADMINISTRATOR)
    }

    /// Whether this finding names a copied ACL that blocks a producer in the target.
    pub fn is_write_denied(&self) -> bool {
        self.text.starts_with(WRITES_DENIED)
    }

    /// Whether this finding names selected topics that belong to another mirror of the same source.
    pub fn is_in_other_mirror(&self) -> bool {
        self.verdict == FindingVerdict::Excluded && self.text.ends_with(IN_OTHER_MIRROR)
    }

    /// Whether this finding names writable topics that lack records of the source.
    pub fn is_missing_records(&self) -> bool {
        self.text.ends_with(ONLY_COPY_WARNING)
    }

    /// Whether this finding names records that a copy has deleted although the source keeps them.
    pub fn is_expired_early(&self) -> bool {
        self.text.contains(EXPIRED_EARLY)
    }

    /// Whether this finding names topics that are not copied because their names are taken in the target.
    pub fn is_name_taken(&self) -> bool {
        self.text.starts_with(NAME_TAKEN)
    }

    /// Whether this finding names selected topics that the source has hidden since an earlier attempt copied them.
    pub fn is_hidden_since_earlier_copy(&self) -> bool {
        self.text.starts_with(HIDDEN_SINCE_EARLIER_COPY)
    }

    /// Returns this finding as it applies after its topics have failed over. The report that a topic was
    /// deleted at the source is downgraded to `FindingVerdict::Note`, because the copy no longer depends on the
    /// source. So is a pending restore of offsets, which the failover cancels. A recreated topic loses its remedy.
    /// `mirror attach` and `mirror resume` need the source, so the advice is to reset the group instead.
    pub fn after_failover(self) -> Self {
        if let Some((group, details)) = self.text.rsplit_once(RESTORE_PENDING) {
            let offsets = details
                .split_inclusive(". ")
                .find(|it| it.starts_with(SAVED_OFFSETS_WERE))
                .unwrap_or_default();
            let text = format!(
                "{group}was still waiting for its offsets from the deleted copy, and a failover discards them. {offsets}\
                 `highwater group reset-offsets` sets its position."
            );
            return Self { verdict: FindingVerdict::Note, text, ..self };
        }
        let outdated_advice = self.text.split_once(" `highwater mirror attach ");
        if let Some((cause, _)) = outdated_advice.or_else(|| self.text.split_once(PARTITION_PAUSED)) {
            let text = format!(
                "{cause} `highwater group reset-offsets GROUP --topic TOPIC:PARTITION --to-offset OFFSET --execute` \
                 sets its position."
            );
            return Self { text, ..self };
        }
        if let Some((cause, _)) = self.text.split_once(DAMAGE_SUSPECTED) {
            return Self { text: format!("{cause}{DAMAGE_SUSPECTED}"), ..self };
        }
        if let Some((loss, _)) = self.text.split_once(EXPIRED_EARLY) {
            return Self { text: format!("{loss}{EXPIRED_EARLY}"), ..self };
        }
        if self.text.starts_with(RECREATED_AT_SOURCE) {
            return Self { text: RECREATED_AT_SOURCE.to_owned(), ..self };
        }
        if !self.text.starts_with(DELETED_AT_SOURCE) {
            return self;
        }
        Self { verdict: FindingVerdict::Note, text: DELETED_AT_SOURCE.to_owned(), ..self }
    }

    /// Returns this finding without the sentences that recommend commands for its mirror, which is being deleted.
    pub fn after_deletion(self) -> Self {
        let is_applicable = |sentence: &&str| {
            !sentence.contains("`highwater mirror ") || sentence.contains("`highwater mirror forget")
        };
        let mut sentences = self.text.split_inclusive(". ");
        let first = sentences.next();
        let text = String::from_iter(first.into_iter().chain(sentences.filter(is_applicable)));
        Self { text: text.trim_end().to_owned(), ..self }.after_promotion()
    }

    /// Whether this finding names selected topics that a paused mirror has not created.
    pub fn is_missing_while_paused(&self) -> bool {
        self.text.strip_prefix(ONLY_AT_SOURCE).is_some_and(|rest| rest.starts_with(COPY_PAUSED))
    }

    /// Returns the group that this finding reports as still waiting for its offsets from a deleted copy.
    pub fn group_awaiting_restore(&self) -> Option<&str> {
        let (group, _) = self.text.strip_prefix("the group ")?.split_once(RESTORE_PENDING)?;
        group.strip_suffix(' ')
    }

    /// Whether this finding names selected topics that a deleted mirror has made writable.
    pub fn is_moved_earlier(&self) -> bool {
        self.text == MOVED_EARLIER
    }

    /// Returns the number of findings that this one stands for, if it is a summary from [`merge_findings`].
    fn summarised_count(&self) -> Option<usize> {
        self.text.strip_prefix(SUMMARY_START)?.split_once(SUMMARY_END)?.0.parse().ok()
    }

    /// Whether this finding says that its mirror has `--standby`.
    pub(crate) fn is_standby_note(&self) -> bool {
        self.text == STANDBY_NOTE
    }

    /// Whether this finding names a schema conflict that the operator has left unresolved.
    pub fn is_missing_schema(&self) -> bool {
        self.text.ends_with(SCHEMAS_MISSING)
    }

    /// Whether this finding says that the source has a schema registry which the mirror does not copy.
    pub fn is_uncopied_registry(&self) -> bool {
        self.text.starts_with(REGISTRY_NOT_COPIED) || self.text.starts_with(REGISTRY_TOPIC_UNUSED)
    }

    /// Restricts the finding to the topics that `is_selected` accepts. Returns `None` if no affected topic
    /// remains. A finding that affects all topics is returned unchanged.
    pub fn restricted_to(&self, is_selected: impl Fn(&str) -> bool) -> Option<Self> {
        let topics = Vec::from_iter(self.topics.iter().filter(|topic| is_selected(topic)).cloned());
        (self.topics.is_empty() || !topics.is_empty()).then(|| Self { topics, ..self.clone() })
    }
}

impl fmt::Display for MirrorFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.has_topic_prefix {
            return f.write_str(&self.text);
        }
        // The text has a placeholder so that the findings of several topics merge. With one topic, it can be pasted.
        let text = match self.topics.as_slice() {
            [topic] => {
                self.text.replace(" TOPIC ", &format!(" {topic} ")).replace(" TOPIC`", &format!(" {topic}`"))
            }
            _ => self.text.clone(),
        };
        write!(f, "{}: {text}", format_name_list(&self.topics))
    }
}

/// Turns a standby's open decisions about `copies`, its read-only topics, into differences, because `failover` asks
/// for no decision. Does the same for the selected topics that it is not copying. Returns whether `findings` belong to
/// a mirror that has `--standby` and something to copy.
pub fn escalate_for_standby(findings: &mut [MirrorFinding], copies: &SortedSet<String>) -> bool {
    let mut has_uncopied_topic = false;
    for finding in findings.iter_mut().filter(|finding| finding.text.starts_with(STANDBY_NOT_COPYING)) {
        finding.verdict = FindingVerdict::Differs;
        has_uncopied_topic = true;
    }
    if copies.is_empty() || !findings.iter().any(MirrorFinding::is_standby_note) {
        return has_uncopied_topic;
    }
    for finding in findings.iter_mut().filter(|finding| finding.decision().is_some()) {
        if let Some(open) = finding.restricted_to(|topic| copies.contains(topic)) {
            *finding = MirrorFinding { verdict: FindingVerdict::Differs, ..open.without_decision() };
        }
    }
    true
}

/// Explains why a mirror without topics has nothing to copy, if earlier mirrors have moved the selected ones.
pub fn nothing_to_copy(findings: &[MirrorFinding]) -> Option<String> {
    let topics = format_name_list(&findings.iter().find(|finding| finding.is_moved_earlier())?.topics);
    Some(format!(
        "{NOTHING_TO_COPY}, because an earlier mirror has moved {topics} here. Select other --topics. To \
         copy a topic again after a rollback, first run `highwater topic delete TOPIC --dry-run` here, save the records \
         that the source lacks, and then delete the topic here."
    ))
}

/// Explains why a mirror has no topics, if deleted or existing mirrors have taken the selected ones.
pub fn empty_mirror_reason(findings: &[MirrorFinding]) -> Option<String> {
    let taken = Vec::from_iter(findings.iter().filter(|it| it.is_in_other_mirror()).map(ToString::to_string));
    if taken.is_empty() {
        return nothing_to_copy(findings);
    }
    Some(format!(
        "{NOTHING_TO_COPY}. {} Select other --topics, or give that mirror's name to change it.",
        taken.join(" ")
    ))
}

/// Removes the demand for a decision from the findings that affect no copy. `topics` has each topic's name, and
/// whether it is writable.
pub fn drop_past_decisions<'a>(
    findings: &mut [MirrorFinding],
    topics: impl Iterator<Item = (&'a String, bool)>,
) {
    let (writable, copies): (Vec<_>, Vec<_>) = topics.partition(|(_, is_writable)| *is_writable);
    let writable = SortedSet::from_iter(writable.into_iter().map(|(name, _)| name.clone()));
    for finding in findings {
        let is_past = if finding.topics.is_empty() {
            copies.is_empty() && !writable.is_empty()
        } else {
            finding.topics.iter().all(|topic| writable.contains(topic))
        };
        if is_past {
            *finding = finding.clone().after_promotion();
        }
    }
}

/// Merges the findings (reported differences between source and target) that have the same verdict and text,
/// uniting their topics, and sorts them by decreasing severity. Findings beyond [`FINDINGS_MAX`] are replaced by
/// one summary per verdict and decision, which affects the same topics.
pub fn merge_findings(findings: impl IntoIterator<Item = MirrorFinding>) -> Vec<MirrorFinding> {
    let mut by_text: SortedMap<_, SortedSet<String>> = SortedMap::new();
    // Summaries from an earlier merge may have equal texts, and must be added up instead.
    let (mut overflow, findings): (Vec<_>, Vec<_>) =
        findings.into_iter().partition(|it| it.summarised_count().is_some());
    for MirrorFinding { verdict, topics, text, has_topic_prefix } in findings {
        by_text.entry((Reverse(verdict), text, has_topic_prefix)).or_default().extend(topics);
    }
    let mut merged =
        Vec::from_iter(by_text.into_iter().map(|((Reverse(verdict), text, has_topic_prefix), topics)| {
            MirrorFinding { verdict, topics: topics.into_iter().collect(), text, has_topic_prefix }
        }));
    overflow.extend(split_off_excess(&mut merged));
    merged.extend(overflow.extract_if(.., |it| {
        it.text == STANDBY_NOTE || it.text == STANDBY_SUSPENDED || it.text.starts_with(STANDBY_NOT_COPYING)
    }));
    overflow.sort_by_cached_key(|finding| (Reverse(finding.verdict), finding.decision()));
    for same_verdict in overflow.chunk_by(|a, b| a.verdict == b.verdict && a.decision() == b.decision()) {
        let count: usize = same_verdict.iter().map(|it| it.summarised_count().unwrap_or(1)).sum();
        let mut summary =
            MirrorFinding::new(same_verdict[0].verdict, format!("{SUMMARY_START}{count}{SUMMARY_END}"));
        if let Some(decision) = same_verdict[0].decision() {
            summary = summary.needing(decision);
        }
        let affects_all_topics = same_verdict.iter().any(|finding| finding.topics.is_empty());
        let topics = SortedSet::from_iter(same_verdict.iter().flat_map(|finding| &finding.topics));
        merged.push(if affects_all_topics { summary } else { summary.with_topics(topics) });
    }
    merged
}

/// Removes and returns the findings beyond [`FINDINGS_MAX`]. Topics, verdicts and decisions take turns, so that the many
/// findings of one topic do not hide the only one of another. The remaining `findings` keep their order.
fn split_off_excess(findings: &mut Vec<MirrorFinding>) -> Vec<MirrorFinding> {
    if findings.len() <= FINDINGS_MAX {
        return Vec::new();
    }
    let mut counts: SortedMap<_, usize> = SortedMap::new();
    let mut turns = Vec::from_iter(findings.iter().enumerate().map(|(index, finding)| {
        let count = counts.entry((finding.verdict, finding.decision(), &finding.topics)).or_default();
        *count += 1;
        (*count, index)
    }));
    turns.sort_unstable();
    let excess = SortedSet::from_iter(turns[FINDINGS_MAX..].iter().map(|(_, index)| *index));
    let mut indexes = 0..;
    findings.extract_if(.., |_| indexes.next().is_some_and(|index| excess.contains(&index))).collect()
}

/// Formats findings (differences between source and target) as messages for the operator, one per finding.
/// Includes only the findings whose severity `is_selected` accepts.
pub fn format_findings(
    findings: &[MirrorFinding],
    is_selected: impl Fn(FindingVerdict) -> bool,
) -> Vec<String> {
    findings.iter().filter(|finding| is_selected(finding.verdict)).map(MirrorFinding::to_string).collect()
}
