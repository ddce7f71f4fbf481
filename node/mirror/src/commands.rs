//! The commands of `highwater mirror`, on the active controller.

use crate::source::Source;
use crate::{Mirrors, Running, syncing};
use bytes::Bytes;
use highwater_core::metadata::Mirror;
use highwater_mirror::catalog::Selection;
use highwater_mirror::copy::check_cluster;
use highwater_mirror::message::{Answer, Command, Refusal, Scope, decode, encode};
use highwater_mirror::plan::{self, Truncation};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::MirrorResponse;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The longest command: a mirror's definition, or the names of many topics.
const COMMAND_BYTES_MAX: usize = 4 << 20;
/// How many commands a node carries out at a time. Each may ask all brokers and the source.
pub(crate) const COMMANDS_MAX: usize = 16;
/// A command that reads the source ends before its client gives up.
const SOURCE_TIME_MAX: Duration = Duration::from_secs(20);
/// The most sentences in one answer.
const SENTENCES_MAX: usize = 100;

impl Mirrors {
    /// Whether a request only asks. Any other one changes something, or cannot be read.
    pub fn only_asks(command: &[u8]) -> bool {
        command.len() <= COMMAND_BYTES_MAX && matches!(decode(command), Some(Command::Status { .. }))
    }

    /// Carries out a command whose rights are checked. `then` gets the response.
    pub fn serve(self: &Arc<Self>, command: Bytes, then: Box<dyn FnOnce(MirrorResponse) + Send>) {
        let Ok(permit) = self.commands.clone().try_acquire_owned() else {
            let why = "The controller is busy with other commands about mirrors.".to_owned();
            return then(MirrorResponse::refused(ErrorCode::RequestTimedOut, why));
        };
        let me = self.clone();
        self.runtime.spawn(async move {
            let command = Some(&command).filter(|it| it.len() <= COMMAND_BYTES_MAX).and_then(|it| decode(it));
            let answer = match command {
                Some(command) => me.carry_out(command).await,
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

    async fn carry_out(self: &Arc<Self>, command: Command) -> Result<Answer, Refusal> {
        match command {
            Command::Create { name, mirror } => self.create(&name, *mirror).await,
            Command::Status { name } => self.statuses(name).await,
            Command::Pause(scope) => self.commit(|image| plan::pause(image, &scope)).await.map(Answer::Done),
            Command::Resume { scope, truncates } => self.resume(&scope, truncates).await,
            Command::Promote { scope, fences } => self.promote(&*self.started(&scope)?, &scope, fences).await,
            Command::Failover(scope) => self.fail_over(&*self.started(&scope)?, &scope).await,
            Command::Delete { name, deletes_topics } => {
                self.commit(|image| plan::delete(image, &name, deletes_topics)).await.map(Answer::Done)
            }
        }
    }

    fn started(&self, scope: &Scope) -> Result<Arc<Running>, Refusal> {
        plan::mirror_of(&self.host.image(), &scope.mirror)?;
        let starts =
            || Refusal { code: ErrorCode::RequestTimedOut, message: "The mirror is starting.".to_owned() };
        self.run_of(&scope.mirror).ok_or_else(starts)
    }

    async fn create(&self, name: &str, mut mirror: Mirror) -> Result<Answer, Refusal> {
        (mirror.cluster_id, mirror.is_paused) = (String::new(), false);
        plan::check_definition(&self.host.image(), name, &mirror)?;
        let selection = Selection::of(&mirror).map_err(Refusal::invalid)?;
        let source = self.open(&mirror).map_err(Refusal::invalid)?;
        let catalog = timeout(SOURCE_TIME_MAX, source.catalog(&selection, mirror.copies_rules)).await;
        let catalog =
            catalog.unwrap_or_else(|_| Err("it does not answer in time".to_owned())).map_err(|why| {
                Refusal::invalid(format!("Node {} cannot read the source: {why}", self.host.id()))
            })?;
        if self.is_this_cluster(&source, &catalog.cluster_id) {
            return Err(Refusal::invalid(format!(
                "{} is this cluster itself. --from names the source, and --bootstrap the cluster that gets the copy.",
                mirror.bootstrap
            )));
        }
        if !catalog.missing_rights.is_empty() {
            return Err(Refusal::invalid(first_sentences(catalog.missing_rights).join("\n")));
        }
        self.check_registry(&mirror).await.map_err(|why| {
            Refusal::invalid(format!(
                "Node {} cannot read the source's schema registry: {why}",
                self.host.id()
            ))
        })?;
        mirror.cluster_id.clone_from(&catalog.cluster_id);
        let mut notes = self.commit(|image| plan::create(image, name, &mirror)).await?;
        if catalog.topics.is_empty() {
            notes.push(
                "No topic of the source matches yet, or the mirror's user may describe none.".to_owned(),
            );
        }
        notes.extend_from_slice(&catalog.notes);
        // The mirror's task would do the same. This way the topics are there when the command ends.
        let followed = syncing::follow(self, name, &catalog).await.map_err(|_| crate::not_controller())?;
        notes.extend(followed.0);
        Ok(Answer::Done(notes))
    }

    /// The id alone does not tell: two clusters that began from one compose file have the same.
    fn is_this_cluster(&self, source: &Source, cluster_id: &str) -> bool {
        let (image, theirs) = (self.host.image(), source.cluster().brokers());
        let mut ours = image.brokers().flat_map(|(_, registration)| &registration.endpoints);
        image.cluster_id() == Some(cluster_id)
            && ours.any(|our| theirs.values().any(|their| their.host == our.host && their.port == our.port))
    }

    async fn statuses(self: &Arc<Self>, name: Option<String>) -> Result<Answer, Refusal> {
        // An empty plan waits until all that was planned before is committed.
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
        Ok(Answer::Status(statuses))
    }

    async fn resume(self: &Arc<Self>, scope: &Scope, truncates: bool) -> Result<Answer, Refusal> {
        let run = self.started(scope)?;
        let mut catalog = None;
        if truncates {
            // Nothing is dropped unless the source is there to fill it again.
            let read = async {
                let (source, selection) = run.source.as_ref()?;
                let catalog = source.catalog(selection, false).await?;
                check_cluster(&run.mirror.cluster_id, &catalog.cluster_id).map(|()| catalog)
            };
            catalog = Some(
                read.await.map_err(|why| Refusal::invalid(format!("The source cannot be read: {why}")))?,
            );
        }
        let reports = self.reports(&scope.mirror).await;
        let cut = catalog.as_ref().map(|catalog| Truncation { catalog, now: self.host.now().wall });
        let notes = self.commit(|image| plan::resume(image, scope, &reports, cut)).await?;
        for note in notes.iter().take(SENTENCES_MAX) {
            tracing::info!(mirror = scope.mirror, "resumed: {note}");
        }
        Ok(Answer::Done(notes))
    }
}

fn first_sentences(mut sentences: Vec<String>) -> Vec<String> {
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
