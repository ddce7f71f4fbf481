//! Executes the commands of `highwater mirror` on the active controller.

use crate::groups::{self, Held, Unheld};
use crate::jobs::Place;
use crate::syncing::{self, Round};
use crate::{Mirrors, Running, not_controller, schemas};
use bytes::Bytes;
use highwater_core::sorted::SortedSet;
use highwater_mirror::copy::check_cluster;
use highwater_mirror::error::SourceError;
use highwater_mirror::message::{Answer, Command, Refusal, Scope, decode, encode};
use highwater_mirror::offsets::Here;
use highwater_mirror::plan::{self, Truncation};
use highwater_mirror::status::{Failure, MirrorStatus};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::MirrorResponse;
use std::sync::Arc;
use tokio::time::Instant;

/// The maximum size of an encoded mirror command. The largest commands contain a mirror's definition or many
/// topic names.
const COMMAND_BYTES_MAX: usize = 4 << 20;
/// The maximum size of an encoded read-only command, which contains at most one mirror name.
const ASKING_BYTES_MAX: usize = 64 << 10;
/// The maximum number of mirror commands that a node executes concurrently. Each command may send requests to
/// all brokers and to the source.
pub(crate) const COMMANDS_MAX: usize = 16;
/// The maximum number of notes in the reply to one command. Further notes are only counted.
const SENTENCES_MAX: usize = 100;

impl Mirrors {
    /// Whether the encoded command is read-only. Returns false for a command that changes something or cannot
    /// be decoded.
    pub fn only_asks(command: &[u8]) -> bool {
        command.len() <= ASKING_BYTES_MAX
            && matches!(
                decode(command),
                Some(Command::Status { .. } | Command::Describe { .. } | Command::Compare { .. })
            )
    }

    /// Executes an encoded command in the background, and passes the response to `on_response`. The caller must
    /// have authorized the command.
    pub fn serve(self: &Arc<Self>, command: Bytes, then: Box<dyn FnOnce(MirrorResponse) + Send>) {
        let Ok(permit) = self.commands.clone().try_acquire_owned() else {
            let why = "The controller is busy with other commands about mirrors.".to_owned();
            return then(MirrorResponse::refused(ErrorCode::RequestTimedOut, why));
        };
        let me = self.clone();
        self.runtime.spawn(async move {
            let answer =
                match Some(&command).filter(|it| it.len() <= COMMAND_BYTES_MAX).and_then(|it| decode(it)) {
                    Some(decoded) => me.carry_out(decoded, command).await,
                    None => Err(Refusal::invalid(
                        "The request cannot be read: run the command of the same release as the nodes.",
                    )),
                };
            drop(permit);
            then(match answer {
                Ok(answer) => {
                    MirrorResponse { error_code: ErrorCode::None, answer: encode(&shortened(answer)) }
                }
                Err(Refusal { code, message }) => MirrorResponse::refused(code, message),
            });
        });
    }

    /// Executes a decoded command. A command that reads the source runs as a job, and its encoded `bytes` are
    /// the key by which a retry finds that job.
    async fn carry_out(self: &Arc<Self>, command: Command, bytes: Bytes) -> Result<Answer, Refusal> {
        let (me, jobs) = (self.clone(), &self.jobs);
        match command {
            Command::Status { name } => self.statuses(name).await.map(Answer::Status),
            Command::Describe { name } => self.statuses(name).await.map(described),
            Command::Pause(scope) => self.commit(|image| plan::pause(image, &scope)).await.map(Answer::Done),
            Command::Promote { scope, fences } => {
                self.promote(&self.started(&scope.mirror)?, &scope, fences).await
            }
            Command::Failover(scope) => self.fail_over(&*self.started(&scope.mirror)?, &scope).await,
            Command::Delete { name, deletes_topics } => {
                self.commit(|image| plan::delete(image, &name, deletes_topics)).await.map(Answer::Done)
            }
            Command::AcceptMissed(scope) => {
                let reports = self.reports(&scope.mirror).await;
                self.commit(|image| plan::accept_missed(image, &scope, &reports)).await.map(Answer::Done)
            }
            Command::Create { name, mirror } => {
                jobs.join(bytes, Place::Any, me.create(name, *mirror, None)).await
            }
            Command::Define { name, mirror, options } => {
                jobs.join(bytes, Place::Any, me.create(name, *mirror, Some(*options))).await
            }
            Command::Preview { mirror, options, catalog } => {
                jobs.join(bytes, Place::Any, me.preview(*mirror, *options, *catalog)).await
            }
            Command::Resume { scope, truncates } => {
                jobs.join(bytes, Place::Any, me.resume(scope, truncates)).await
            }
            Command::Compare { name, .. } => jobs.join(bytes, Place::Spare, me.compare(name)).await,
            Command::Attach { mirror, groups, executes } => {
                let run = self.started(&mirror)?;
                jobs.join(bytes, Place::Any, async move { me.attach(&run, &groups, executes).await }).await
            }
        }
    }

    /// Returns the run of the named mirror. Fails if the mirror does not exist, and fails retriably if its
    /// tasks do not use its current definition yet.
    fn started(&self, name: &str) -> Result<Arc<Running>, Refusal> {
        let image = self.host.image();
        plan::mirror_of(&image, name)?;
        self.run_of(name)
            .filter(|run| run.is_current(&image))
            .ok_or_else(|| Refusal::for_now("The mirror is starting."))
    }

    async fn compare(self: Arc<Self>, name: String) -> Result<Answer, Refusal> {
        let (run, begun) = (self.started(&name)?, Instant::now());
        let failure = syncing::round(&self, &run, Round::Complete).await.err();
        if failure.is_none()
            && let Some(copier) = self.schema_copier(&run)
        {
            schemas::compare_since(&self, &copier, begun).await;
        }
        if !self.host.is_active_controller() {
            return Err(not_controller());
        }
        if !self.started(&name).is_ok_and(|now| Arc::ptr_eq(&now, &run)) {
            return Err(Refusal::for_now("The mirror has changed meanwhile."));
        }
        let mut statuses = self.statuses(Some(name)).await?;
        for (status, why) in statuses.iter_mut().zip(failure) {
            // A regular round of a paused mirror may have cleared the failure since, without reading the
            // source.
            status.trouble.get_or_insert(Failure { since: status.now, why: why.to_string() });
        }
        Ok(described(statuses))
    }

    async fn statuses(self: &Arc<Self>, name: Option<String>) -> Result<Vec<MirrorStatus>, Refusal> {
        // Committing an empty plan waits until all earlier plans are committed.
        let names = self.commit(|image| match name {
            Some(name) => plan::mirror_of(image, &name).map(|_| (Vec::new(), vec![name.clone()])),
            None => Ok((Vec::new(), image.mirrors().iter().map(|(name, _)| name.to_owned()).collect())),
        });
        let mut asking = Vec::new();
        for name in names.await? {
            let me = self.clone();
            asking.push(tokio::spawn(async move {
                let reports = me.reports(&name).await;
                me.status(&me.host.image(), &name, &reports)
            }));
        }
        let mut statuses = Vec::new();
        for task in asking {
            statuses.extend(task.await.ok().flatten());
        }
        Ok(statuses)
    }

    async fn resume(self: Arc<Self>, scope: Scope, truncates: bool) -> Result<Answer, Refusal> {
        let (run, scope) = (self.started(&scope.mirror)?, &scope);
        let mut catalog = None;
        if truncates {
            // Truncate only if the source is available to copy the records again.
            let read = async {
                let (source, selection) = run.source()?;
                let image = self.host.image();
                let copies = SortedSet::from_iter(
                    plan::members(&image, &run.name).iter().map(|(it, _)| it.name.to_string()),
                );
                let catalog = source.topics(selection, &copies).await?;
                check_cluster(&run.mirror.cluster_id, &catalog.cluster_id)?;
                Ok::<_, SourceError>(catalog)
            };
            catalog = Some(
                read.await.map_err(|why| Refusal::invalid(format!("The source cannot be read: {why}")))?,
            );
        }
        // Lock out sync rounds, because a round in progress would overwrite the new offset conflicts.
        let _turn = if truncates { Some(run.syncing.turn.lock().await) } else { None };
        let held = if truncates { groups::held(&self, &run.name).await } else { Ok(Held::new()) };
        if matches!(held, Err(Unheld::Coordinator(_))) {
            return Err(Refusal::for_now("A coordinator of groups does not answer."));
        }
        let held = held.unwrap_or_default();
        let reports = self.reports(&scope.mirror).await;
        let cut = catalog.as_ref().map(|catalog| Truncation { catalog, now: self.host.now().wall });
        let notes = self.commit(|image| {
            let (mut records, mut notes) = plan::resume(image, scope, &reports, cut)?;
            let here = Here { image, mirror: &run.name, reports: &reports, held: &held };
            notes.extend(plan::doubt_truncated_groups(here, &mut records));
            Ok((records, notes))
        });
        let notes = notes.await?;
        for note in notes.iter().take(SENTENCES_MAX) {
            tracing::info!(mirror = scope.mirror, "resumed: {note}");
        }
        Ok(Answer::Done(notes))
    }
}

fn described(statuses: Vec<MirrorStatus>) -> Answer {
    let apart = |mut status: MirrorStatus| {
        let details = std::mem::take(&mut status.details);
        (status, details)
    };
    Answer::Described(statuses.into_iter().map(apart).collect())
}

pub(crate) fn first_sentences(mut sentences: Vec<String>) -> Vec<String> {
    if sentences.len() > SENTENCES_MAX {
        let more = sentences.split_off(SENTENCES_MAX).len();
        sentences.push(format!("There are {more} more."));
    }
    sentences
}

fn shortened(answer: Answer) -> Answer {
    match answer {
        Answer::Done(notes) => Answer::Done(first_sentences(notes)),
        Answer::Waiting(waits) => Answer::Waiting(first_sentences(waits)),
        other => other,
    }
}
