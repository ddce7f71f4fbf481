//! Reports the groups on a standby cluster whose offsets have stopped following the source.

use super::{GroupTopicOffsets, TargetOffsets};
use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};

impl TargetOffsets<'_> {
    /// Asks for a decision about a group that has its own offsets in a standby's copy, whatever their values, unless
    /// one of the findings already `reported` for `pair` makes `verify` fail.
    pub(super) fn standby_finding(
        &self,
        pair: &GroupTopicOffsets<'_>,
        reported: &[MirrorFinding],
    ) -> Option<MirrorFinding> {
        let is_reported =
            reported.iter().any(|it| it.verdict == FindingVerdict::Differs || it.decision().is_some());
        if is_reported || pair.is_writable() || !self.image.mirrors().is_standby(self.mirror) {
            return None;
        }
        let remedy = if pair.source.is_empty() {
            format!("{} discards its offsets, and {}", pair.discard_command(), self.keep_advice(pair))
        } else {
            self.remedy_text(pair)
        };
        let text = format!(
            "the group {} has its own offsets on this standby, which do not follow the source, so it may skip or \
             reread records. Once it has no members here, {remedy}",
            pair.group.id
        );
        Some(MirrorFinding::for_topic(FindingVerdict::Note, pair.topic_name, text).needing(Decision::Offsets))
    }
}
