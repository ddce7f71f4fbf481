//! Checks that a dry run predicts the effects of its command, and has none of them in either cluster (O85).

use super::super::history::ClusterSide::{Source, Target};
use super::super::policies::{acls_of, allow};
use super::session::{OperatorSession, summarize_mirrors};
use super::{Checked, check_equal};
use highwater_core::security::{Operation, Resource};
use highwater_mirror::finding::FindingVerdict::Note;
use highwater_mirror::message::DryRunRequest::{
    AcceptMissed, Define, Failover, FenceAndPromote, Pause, Promote, Resume,
};
use highwater_mirror::message::MirrorControlRequest::{self, DryRun};

const TOPIC: &str = "dry-a";

impl OperatorSession {
    /// Sends a command that must succeed with notes that match `pattern`, and must change nothing.
    pub(super) async fn preview(&mut self, command: MirrorControlRequest, pattern: &str) -> Checked {
        let before = self.summarize_clusters().await;
        self.command_with_note(command, pattern).await?;
        check_equal("the clusters after a dry run", self.summarize_clusters().await, before)
    }

    pub(super) async fn preview_definition(&mut self, pattern: &str) -> Checked {
        let define =
            Define(self.name.to_owned(), Box::new(self.mirror.clone()), Box::new(self.options.clone()));
        self.preview(DryRun(define), pattern).await
    }

    /// Describes the mirrors, histories, ACLs and topics of both clusters.
    async fn summarize_clusters(&self) -> Vec<String> {
        let mut summary = Vec::new();
        for side in [Source, Target] {
            let image = self.image(side).await;
            summary.extend(summarize_mirrors(&image));
            summary.push(format!("{:?} {:?}", image.mirrors().history(), acls_of(&image)));
            for topic in image.topics().filter(|topic| !topic.is_internal()) {
                let copy = image.mirrors().topic(topic.id).map(|it| (&it.phase, it.is_fenced, it.attempt));
                summary.push(format!("{} {copy:?}", topic.name));
            }
        }
        summary
    }
}

pub(super) async fn run(session: &mut OperatorSession) -> Checked {
    let count = session.client(Source).rng.within(2, 20) as usize;
    session.create_topic(Source, TOPIC, 1, &[]).await?;
    session.write((TOPIC, 0), count).await?;
    session.select_mirror("dry");
    preview_definitions(session).await?;
    preview_cutovers(session).await?;
    preview_pause_and_loss(session, count).await?;
    session.promote(&[TOPIC]).await?;
    // The dry run of a promotion includes an ordinary comparison, and the first one may update the history.
    session.verify().await?;
    session.preview(DryRun(Promote(session.scope(&[]))), "would promote mirror dry: no copied topic").await?;
    session.expect_refusal(DryRun(FenceAndPromote(session.scope(&[]))), "already promoted").await?;
    session.check_records(TOPIC).await
}

async fn preview_definitions(session: &mut OperatorSession) -> Checked {
    let grant = allow(Operation::Write, Resource::topic(TOPIC), "ada");
    session.add_acls(Source, std::slice::from_ref(&grant)).await?;
    session.mirror.should_copy_rules = true;
    session.preview_definition(&format!("would create mirror dry: {TOPIC} would add ACLs: {grant}")).await?;
    session.define().await?;
    session.options.excluded_acls = "ada".to_owned();
    session
        .preview_definition(&format!("would update mirror dry: {TOPIC} would remove ACLs: {grant}"))
        .await?;
    session.options.excluded_acls.clear();
    session.acls.insert(grant);
    session.verify().await.map(drop)
}

async fn preview_cutovers(session: &mut OperatorSession) -> Checked {
    let end = session.await_copy(TOPIC).await?.end;
    let loss = format!("would end at offset {end}; known missing: 0; transactions to abort: 0");
    session.preview(DryRun(Failover(session.scope(&[]))), &loss).await?;
    session.preview(DryRun(Promote(session.scope(&[]))), "would promote mirror dry: dry-a").await?;
    session.preview(DryRun(FenceAndPromote(session.scope(&[]))), "would first deny writes").await
}

async fn preview_pause_and_loss(session: &mut OperatorSession, missed: usize) -> Checked {
    session.preview(DryRun(AcceptMissed(session.scope(&[]))), "no missed offsets count").await?;
    session.preview(DryRun(Pause(session.scope(&[]))), "would pause mirror dry: dry-a").await?;
    session.write((TOPIC, 0), 1).await?;
    session.await_copy(TOPIC).await?;
    session.pause().await?;
    session.preview(DryRun(Resume(session.scope(&[]))), "would resume mirror dry: dry-a").await?;
    session.expect_refusal(DryRun(Promote(session.scope(&[]))), "dry-a is paused").await?;

    session.write((TOPIC, 0), missed).await?;
    session.delete_records((TOPIC, 0)).await?;
    session.logs.remove(&(TOPIC, 0));
    session.write((TOPIC, 0), 2).await?;
    session.resume().await?;
    session.await_copy(TOPIC).await?;
    let loss = format!("would accept these losses: {TOPIC} has missed {missed} offsets");
    session.preview(DryRun(AcceptMissed(session.scope(&[]))), &loss).await?;
    session.findings.expect(Note, format!("Missed offsets: {missed}."));
    session.verify().await.map(drop)
}
