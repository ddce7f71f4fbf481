//! Handles `--dry-run`: plans a command as usual, and describes its effects instead of committing them.

use crate::MirrorService;
use crate::creating::Purpose;
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::MetadataImage;
use highwater_mirror::message::{DryRunRequest, MirrorControlReply, MirrorRejection, MirrorScope};
use highwater_mirror::plan::{self, format_name_list};
use highwater_mirror::selection::MirrorSelection;
use highwater_mirror::status::{CopyState, PartitionReport};
use std::sync::Arc;

impl MirrorService {
    pub(crate) async fn dry_run(
        self: Arc<Self>,
        request: DryRunRequest,
    ) -> Result<MirrorControlReply, MirrorRejection> {
        let image = self.host.image();
        let notes = match request {
            DryRunRequest::Define(name, mirror, options) => {
                self.preview_definition(&name, *mirror, &options, Purpose::Unchanged).await?
            }
            DryRunRequest::DefineStandby(name, mirror, options) => {
                self.preview_definition(&name, *mirror, &options, Purpose::Standby).await?
            }
            DryRunRequest::MovedConsumers(name, mirror, options, groups) => {
                self.moved_consumers(&name, *mirror, &options, &groups).await?
            }
            DryRunRequest::RemainingExclusions(name, mut mirror, options, ended) => {
                let prepared = self.prepare_definition(&image, &name, &mut mirror, &options).await?;
                plan::remaining_exclusions(&self.host.image(), &name, &prepared.catalog, &ended)
            }
            DryRunRequest::DroppedRestrictions(..) if !plan::has_former_restrictions(&image) => Vec::new(),
            DryRunRequest::DroppedRestrictions(name, mut mirror, options, lifted) => {
                let prepared = self.prepare_definition(&image, &name, &mut mirror, &options).await?;
                let selection = MirrorSelection::compile(&mirror, &options)?;
                plan::dropped_restrictions(&image, &selection, &prepared.catalog, lifted)
            }
            DryRunRequest::RevokedAccess(name) => {
                let catalog =
                    self.find_run(&name).and_then(|run| run.syncing.last_round.lock().catalog.clone());
                catalog
                    .map(|it| plan::revoked_access(&image, self.plan_context(), &name, &it))
                    .unwrap_or_default()
            }
            DryRunRequest::Pause(scope) => {
                [vec![headline(&image, &scope, "pause")?], plan::pause(&image, &scope)?.1].concat()
            }
            DryRunRequest::Resume(scope) => {
                let reports = self.collect_reports(&scope.mirror).await;
                [vec![headline(&image, &scope, "resume")?], plan::resume(&image, &scope, &reports, None)?.1]
                    .concat()
            }
            DryRunRequest::AcceptMissed(scope) => {
                let reports = self.collect_reports(&scope.mirror).await;
                let (_, notes) = plan::accept_missed(&image, &scope, &reports)?;
                let effect =
                    if notes.is_empty() { "no missed offsets count" } else { "would accept these losses:" };
                [vec![effect.to_owned()], notes].concat()
            }
            DryRunRequest::Promote(scope) => self.preview_promotion(&scope).await?.notes,
            DryRunRequest::FenceAndPromote(scope) => self.preview_fenced_promotion(&scope).await?,
            DryRunRequest::Failover(scope) => self.preview_failover(&image, &scope).await?,
        };
        Ok(MirrorControlReply::Done(notes))
    }

    async fn preview_fenced_promotion(
        self: &Arc<Self>,
        scope: &MirrorScope,
    ) -> Result<Vec<String>, MirrorRejection> {
        let run = self.current_run(&scope.mirror)?;
        crate::promoting::check_late_fence(&run, &self.host.image(), scope).await?;
        let mut preview = self.preview_promotion(scope).await?;
        if !preview.topics.is_empty() {
            let checked = async { run.source()?.0.check_fence(&preview.topics).await };
            checked.await.map_err(|error| MirrorRejection::invalid(error.to_string()))?;
            let note = "would first deny writes at the source; whether it accepts that ACL is not checked";
            preview.notes.insert(1, note.to_owned());
        }
        Ok(preview.notes)
    }

    async fn preview_failover(
        self: &Arc<Self>,
        image: &MetadataImage,
        scope: &MirrorScope,
    ) -> Result<Vec<String>, MirrorRejection> {
        let mut notes = vec![headline(image, scope, "fail over")?];
        let reports = self.collect_reports(&scope.mirror).await;
        let mut topics = plan::topics_in_scope(image, scope)?;
        topics.retain(|(_, copy)| !copy.phase.is_writable());
        for (topic, _) in topics {
            for (&partition, _) in topic.partitions.iter() {
                let report = reports.get(&TopicPartition { topic_id: topic.id, partition });
                let loss =
                    report.map_or_else(|| "its leader here has not reported".to_owned(), describe_loss);
                notes.push(format!("{} partition {partition}: {loss}", topic.name));
            }
        }
        notes.extend(self.missing_topics_note(scope));
        if image.mirrors().get(&scope.mirror).is_some_and(|mirror| mirror.is_paused) {
            notes.push(format!(
                "The mirror is paused, so these figures count no later record or topic. If the source is reachable, \
                 first run `highwater mirror resume {}`.",
                scope.mirror
            ));
        }
        Ok(notes)
    }
}

fn describe_loss(report: &PartitionReport) -> String {
    let missing = match (&report.state, report.lag_records()) {
        (CopyState::Stopped(_), _) | (_, None) => "unknown".to_owned(),
        (_, Some(lag)) => lag.to_string(),
    };
    let open = report.open_transactions.len();
    format!("would end at offset {}; known missing: {missing}; transactions to abort: {open}", report.end)
}

/// Returns the first line of a dry run, which names the topics in `scope` that are not writable yet.
pub(crate) fn headline(
    image: &MetadataImage,
    scope: &MirrorScope,
    verb: &str,
) -> Result<String, MirrorRejection> {
    let topics = plan::topics_in_scope(image, scope)?;
    let copies = topics.iter().filter(|(_, copy)| !copy.phase.is_writable());
    let names = Vec::from_iter(copies.map(|(topic, _)| &*topic.name));
    let names = if names.is_empty() { "no copied topic".to_owned() } else { format_name_list(&names) };
    Ok(format!("would {verb} mirror {}: {names}", scope.mirror))
}
