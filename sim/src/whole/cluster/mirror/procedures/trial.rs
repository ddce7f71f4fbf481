//! A trial migration of one topic, from which the procedures about rollbacks and stages start.

use super::super::history::ClusterSide::{self, Source, Target};
use super::session::OperatorSession;
use super::{Checked, NodeAction};

/// The end offset of the topic's first partition.
pub(super) const END: i64 = 19;

/// A topic with two partitions. Each offset in the second is one higher than in the first, so that a mix-up of
/// partitions is detected.
pub(super) struct Trial {
    pub(super) topic: &'static str,
    /// The offset at which the groups stop at the source.
    pub(super) source_offset: i64,
    /// The higher offset that the groups reach in the target.
    pub(super) target_offset: i64,
}

impl Trial {
    /// Creates `topic` with offsets of `groups` at the source, and copies it with the session's mirror.
    pub(super) async fn start(
        session: &mut OperatorSession,
        topic: &'static str,
        groups: &[&str],
    ) -> Checked<Self> {
        // A new controller starts comparisons of its own, so it may only take over in `maybe_crash_controller`.
        session.crash_permille = 0;
        session.findings.resolve_all();
        let rng = &mut session.client(Source).rng;
        let trial =
            Self { topic, source_offset: rng.within(2, 7) as i64, target_offset: rng.within(11, 16) as i64 };
        session.create_topic(Source, topic, 2, &[]).await?;
        session.write((topic, 0), END as usize).await?;
        session.write((topic, 1), END as usize + 1).await?;
        trial.commit(session, Source, groups, trial.source_offset).await?;
        trial.copy(session).await?;
        trial.check(session, groups, trial.source_offset).await?;
        Ok(trial)
    }

    /// Defines the mirror, and checks the copy's records and the findings.
    pub(super) async fn copy(&self, session: &mut OperatorSession) -> Checked {
        session.define().await?;
        session.await_copy(self.topic).await?;
        session.verify().await.map(drop)
    }

    pub(super) async fn commit(
        &self,
        session: &mut OperatorSession,
        side: ClusterSide,
        groups: &[&str],
        offset: i64,
    ) -> Checked {
        for group in groups {
            session.commit(side, group, (self.topic, 0), offset).await?;
            session.commit(side, group, (self.topic, 1), offset + 1).await?;
        }
        Ok(())
    }

    pub(super) async fn move_groups(&self, session: &mut OperatorSession, groups: &[&str]) -> Checked {
        self.commit(session, Target, groups, self.target_offset).await
    }

    /// Checks that all `groups` have `offset` in the target.
    pub(super) async fn check(&self, session: &mut OperatorSession, groups: &[&str], offset: i64) -> Checked {
        for group in groups {
            session.check_offsets(group, self.topic, &[offset, offset + 1]).await?;
        }
        Ok(())
    }
}

pub(super) async fn maybe_crash_controller(session: &mut OperatorSession) {
    if session.client(Target).rng.happens(500) {
        session.act(NodeAction::CrashController).await;
    }
}
