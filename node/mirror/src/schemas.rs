//! The task in which the active controller copies the source's schema registry.
//!
//! The task is separate from [`syncing`](crate::syncing), so that a slow registry does not delay group offsets.
//! A registry has no call that lists changes, and a full read takes five calls for each subject. So each round
//! makes only two calls, which detect new subjects and the next schema id. A full copy runs when those calls
//! find something, before a promotion, and periodically to pick up settings and deletions.

use crate::source::request_timeout;
use crate::{MirrorRun, MirrorService};
use bytes::Bytes;
use highwater_core::config::ConfigMap;
use highwater_core::metadata::{MetadataImage, Mirror};
use highwater_mirror::finding::{FindingVerdict, MirrorFinding, format_findings};
use highwater_mirror::message::{MirrorRejection, decode_client_settings};
pub use highwater_mirror::ownership::TargetTopics;
use highwater_mirror::plan::{self, format_name_list, mirrored_topics};
pub use highwater_mirror::promotion::NewerVersions;
pub use highwater_mirror::registry_settings::GlobalSettingDifference;
use highwater_mirror::registry_settings::{read_only_subjects_finding, registry_mode_finding};
pub use highwater_mirror::schema_deletions::{LeftoverDeletion, StagedDeletions};
use highwater_mirror::schema_deletions::{
    deferred_conflict_finding, deleted_subjects_finding, hidden_subjects_finding,
    possibly_lost_subjects_finding, target_only_subjects_finding, unresolved_ids_finding,
};
pub use highwater_mirror::schema_levels::{CopiedLevels, LevelDifference, LevelDifferenceCause, ScopeLevel};
use highwater_mirror::selection::is_topic_left_out;
use highwater_mirror::source_damage::SourceDamage;
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// The minimum pause between two full copies of a schema registry that shows no changes, as a multiple of the
/// mirror's sync interval. For a large registry the pause is longer: [`PAUSE_TO_COPY_RATIO`] times the duration
/// of the last copy, up to `COPY_PAUSE_MAX`.
const IDLE_ROUNDS_MIN: u32 = 6;
const PAUSE_TO_COPY_RATIO: u32 = 100;
const COPY_PAUSE_MAX: Duration = Duration::from_secs(3600);

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The maximum number of conflicting subjects that the mirror's status lists individually.
const CONFLICTS_LISTED_MAX: usize = 100;

/// The boxed future of a call to a schema registry.
pub type RegistryFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A function that calls this cluster's schema registry with a node's permissions. It takes the HTTP method,
/// request target and body, and returns the response's status and body.
pub type LocalRegistry =
    Arc<dyn Fn(&'static str, String, String) -> RegistryFuture<'static, (u16, Bytes)> + Send + Sync>;

/// A function that creates the copier for the source registry at a URL, with the credentials and trusted
/// certificates from Kafka client settings. The copier connects on first use.
pub type OpenRegistry = fn(&str, &ConfigMap, LocalRegistry) -> Result<Box<dyn SchemaCopier>, String>;

/// The differences that remain between the source and target registries after a copy.
#[derive(Debug)]
pub struct SchemaReport {
    /// The subjects that cannot be copied to the target's schema registry.
    pub conflicts: Vec<SchemaConflict>,
    /// The subjects that no promoted topic needs, and whose latest version exists only in the target.
    pub newer_versions: Vec<NewerVersions>,
    /// The levels that differ from the source's, because of a local change or after a complete rollback.
    pub level_differences: Vec<LevelDifference>,
    /// The level that each scope has now got from the source, or `None` if it has got none.
    pub copied_levels: Vec<(String, Option<String>)>,
    /// The versions of shared subjects that only one cluster has deleted after a complete rollback.
    pub leftover_deletions: Vec<LeftoverDeletion>,
    /// The subjects that several stages may use, and that only the target has soft-deleted entirely.
    pub deleted_subjects: Vec<String>,
    /// The live subjects that name no topic of the target, and that the source lacks.
    pub target_only_subjects: Vec<String>,
    /// The deletions that may affect the clients of another stage.
    pub staged_deletions: StagedDeletions,
    /// The source's ids that do not denote the same schema in the target, each with its subject.
    pub unresolved_ids: Vec<String>,
    /// Whether the source's registry reports subjects that the mirror's user may not describe.
    pub has_hidden_subjects: bool,
    /// The subjects for which the target retains versions, deletions or settings that differ from the source.
    pub deviations: Vec<String>,
    /// The global mode of the target's registry, if it rejects registrations and differs from the source's.
    pub restrictive_mode: Option<String>,
    /// The subjects whose copied mode rejects new versions.
    pub read_only_subjects: Vec<String>,
    /// The other global settings that differ from the source's.
    pub global_settings: Vec<GlobalSettingDifference>,
}

impl SchemaReport {
    /// Removes and returns the subjects whose versions the source may lack only because of its `damage`.
    fn take_possibly_lost_subjects(&mut self, damage: &SourceDamage) -> Vec<String> {
        let newer = self.newer_versions.extract_if(.., |it| damage.affects_subjects_of(it.topic.as_deref()));
        let mut subjects = Vec::from_iter(newer.map(|it| it.subject));
        if damage.affects_subjects_of(None) {
            subjects.append(&mut self.target_only_subjects);
        }
        subjects
    }
}

/// A subject or setting that cannot be copied.
#[derive(Debug, PartialEq, Eq)]
pub struct SchemaConflict {
    /// The topic that the subject names. `None` if the records of any topic may depend on it.
    pub topic: Option<String>,
    /// The topic that the subject's name suggests, even if the target has no such topic.
    pub named_topic: Option<String>,
    /// A sentence for the operator.
    pub description: String,
}

/// Copies a source schema registry into this cluster's registry. Each error is a message for the operator, and
/// contains no secret.
pub trait SchemaCopier: Send {
    /// Checks cheaply whether the source registry has a subject or schema id that the last full copy did not
    /// see.
    fn has_updates(&mut self) -> RegistryFuture<'_, Result<bool, String>>;

    /// Whether the source registry is known to be this cluster's own registry.
    fn is_local(&self) -> RegistryFuture<'_, bool>;

    /// Returns the id of the Kafka cluster that stores the source registry's schemas, if the registry reports it.
    fn cluster_id(&self) -> RegistryFuture<'_, Option<String>>;

    /// Reads the entire source registry, and updates the target registry to match, as far as `topics` allows.
    /// Keeps the target's compatibility levels that differ from `levels`.
    fn copy(
        &mut self,
        topics: TargetTopics,
        levels: CopiedLevels,
    ) -> RegistryFuture<'_, Result<SchemaReport, String>>;
}

/// The state that a mirror's task for copying schemas shares with mirror commands, and the notifier that wakes
/// the task.
#[derive(Default)]
pub(crate) struct SchemaTaskHandle {
    state: Mutex<SchemaCopyState>,
    notifier: Notify,
}

#[derive(Default)]
struct SchemaCopyState {
    /// The start time and duration of the last successful full copy of the source's schema registry. `None` if
    /// this node has completed none since it became the active controller.
    last_copy: Option<(Instant, Duration)>,
    /// The latest time after which a promotion or comparison needs a full copy of the source's schema registry
    /// to start. It remains set after such a copy has completed.
    requested_after: Option<Instant>,
    conflicts: Vec<SchemaConflict>,
    /// The differences that the operator must resolve or accept.
    decisions: Vec<MirrorFinding>,
    notes: Vec<MirrorFinding>,
    deviations: Vec<String>,
    failure: Option<String>,
}

impl SchemaCopyState {
    fn is_copied_after(&self, time: Instant) -> bool {
        self.last_copy.is_some_and(|(started_at, _)| started_at >= time)
    }

    fn is_requested(&self) -> bool {
        self.requested_after.is_some_and(|time| !self.is_copied_after(time))
    }

    fn is_due(&self, now: Instant, interval: Duration) -> bool {
        let is_old = self.last_copy.is_none_or(|(started_at, duration)| {
            let pause = (duration * PAUSE_TO_COPY_RATIO).min(COPY_PAUSE_MAX).max(interval * IDLE_ROUNDS_MIN);
            now >= started_at + duration + pause
        });
        is_old || self.failure.is_some() || self.is_requested()
    }
}

impl SchemaTaskHandle {
    pub(crate) fn conflict_descriptions(&self) -> Vec<String> {
        self.state.lock().conflicts.iter().map(|conflict| conflict.description.clone()).collect()
    }

    /// Returns findings (messages for the operator) for the differences between the source and target schema
    /// registries as of the last copy, and for a current failure to copy. `is_left_out` accepts the source's topics
    /// that are not part of the stage.
    fn findings(&self, mirror: &str, is_left_out: impl Fn(&str) -> bool) -> Vec<MirrorFinding> {
        let remedy = format!(
            "If the version's number is taken here, delete that version permanently with `highwater schema delete`. Its \
             records still decode if a deleted subject __highwater_mirror_id_ID has its id. An id stays taken. `highwater mirror create {mirror} --schemas none` leaves the registry \
             behind, so records whose schemas are not copied by then do not decode here."
        );
        let state = self.state.lock();
        let failure = state.failure.iter().map(|error| {
            MirrorFinding::new(FindingVerdict::Unknown, format!("Schemas cannot be copied now: {error}."))
        });
        let conflicts = state.conflicts.iter().map(|conflict| {
            if let Some(topic) = conflict.named_topic.as_deref().filter(|topic| is_left_out(topic)) {
                return deferred_conflict_finding(&conflict.description, topic);
            }
            MirrorFinding::new(FindingVerdict::Differs, format!("{} {remedy}", conflict.description))
                .with_topics(&conflict.topic)
        });
        let deviations = (!state.deviations.is_empty()).then(|| {
            let summary = "The schema registry keeps other versions or settings here than at the source";
            let subjects = format_name_list(&state.deviations);
            MirrorFinding::new(FindingVerdict::Note, format!("{summary}: {subjects}."))
        });
        failure
            .chain(conflicts)
            .chain(state.decisions.iter().chain(&state.notes).cloned())
            .chain(deviations)
            .collect()
    }
}

impl MirrorService {
    /// Returns the running mirror that copies the schemas for the topics of the mirror `run`: that mirror
    /// itself, or else another mirror of the same source. `None` if none of them copies a registry.
    pub(crate) fn schema_copying_run(&self, run: &MirrorRun) -> Option<Arc<MirrorRun>> {
        let image = self.host.image();
        let names = std::iter::once(run.name.as_str()).chain(image.mirrors().siblings(&run.name));
        names.filter_map(|name| self.find_run(name)).find(|run| run.mirror.schemas_url.is_some())
    }

    /// Returns the schema differences and copy failures that affect the mirror `run`. Another mirror of the
    /// same source may be the one that copies the schemas.
    pub(crate) fn schema_findings(&self, run: &MirrorRun) -> Vec<MirrorFinding> {
        let image = self.host.image();
        let catalog = run.syncing.last_round.lock().catalog.clone();
        let is_left_out =
            |topic: &str| catalog.as_ref().is_some_and(|it| is_topic_left_out(&image, &run.name, it, topic));
        let Some(copying_run) = self.schema_copying_run(run) else { return Vec::new() };
        let mut findings = copying_run.schemas.findings(&copying_run.name, is_left_out);
        if !should_copy_schemas(&image, &copying_run.name) {
            findings.extend(copying_run.mirror.schemas_url.as_deref().map(copy_ended_finding));
        }
        findings
    }

    /// Describes the conflicts that may keep records in the read-only topics of the mirror `run` from decoding.
    pub(crate) fn schema_conflicts(&self, run: &MirrorRun) -> Vec<String> {
        let image = self.host.image();
        if !should_copy_schemas(&image, &run.name) {
            return Vec::new();
        }
        let topics = mirrored_topics(&image, &run.name);
        let is_copy =
            |name: &str| topics.iter().any(|(topic, copy)| &*topic.name == name && !copy.phase.is_writable());
        let findings =
            Vec::from_iter(self.schema_findings(run).iter().filter_map(|it| it.restricted_to(is_copy)));
        format_findings(&findings, |verdict| verdict == FindingVerdict::Differs)
    }
}

pub(crate) fn copy_ended_finding(url: &str) -> MirrorFinding {
    let sentence = format!(
        "Schemas are no longer copied or compared, because all topics are writable here. If the source has \
         registered more since then, `highwater schema import --from {url} --merge` imports them."
    );
    MirrorFinding::new(FindingVerdict::Note, sentence)
}

/// Requests a full schema copy that starts after `time`, and waits for it. Returns early if copying fails or
/// has ended, or if this node is no longer the active controller.
pub(crate) async fn wait_for_copy_after(mirrors: &MirrorService, run: &MirrorRun, time: Instant) {
    // Changing a mirror replaces its run, and only the new run copies.
    while let Some(run) = mirrors.find_run(&run.name)
        && mirrors.host.is_active_controller()
        && should_copy_schemas(&mirrors.host.image(), &run.name)
        && request_copy_after(&run, time).is_some()
        && run.schemas.state.lock().failure.is_none()
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether the named mirror must still copy schemas from the source's registry. This is true in three cases:
///
/// - The mirror has no topics yet.
/// - One of its topics is not writable on the target yet.
/// - Another mirror of the same source has such a topic, and copies no registry itself.
pub(crate) fn should_copy_schemas(image: &MetadataImage, mirror: &str) -> bool {
    let has_no_topic = image.mirrors().topics_of(mirror).next().is_none();
    has_no_topic || has_copies(image, mirror) || dependent_siblings(image, mirror).next().is_some()
}

/// Iterates over the other mirrors of the source that are copying topics, and copy no registry themselves.
fn dependent_siblings<'a>(image: &'a MetadataImage, mirror: &'a str) -> impl Iterator<Item = &'a str> {
    let mirrors = image.mirrors();
    let lacks_registry = |name: &str| mirrors.get(name).is_some_and(|it| it.schemas_url.is_none());
    mirrors.siblings(mirror).filter(move |name| lacks_registry(name) && has_copies(image, name))
}

fn has_copies(image: &MetadataImage, mirror: &str) -> bool {
    image.mirrors().topics_of(mirror).any(|(_, copy)| !copy.phase.is_writable())
}

/// Requests a full copy of the source's schema registry that starts after `time`, so that the target has the
/// schemas of all records up to then. Returns the reason why a promotion must still wait, or `None` once that
/// copy is complete or if the mirror copies no registry.
pub(crate) fn request_copy_after(run: &MirrorRun, time: Instant) -> Option<String> {
    let mut state = run.schemas.state.lock();
    if run.mirror.schemas_url.is_none() || state.is_copied_after(time) {
        return None;
    }
    if state.requested_after < Some(time) || state.failure.is_some() {
        run.schemas.notifier.notify_one();
    }
    state.requested_after = state.requested_after.max(Some(time));
    Some(match &state.failure {
        Some(error) => format!("schemas cannot be copied: {error}"),
        None => "the source's schemas are read once more".to_owned(),
    })
}

impl MirrorService {
    /// Checks that the source registry of a new mirror responds and is not this cluster's own registry.
    /// Succeeds if the mirror names no registry. Returns the registry's [`SchemaCopier::cluster_id`].
    pub(crate) async fn check_registry(&self, mirror: &Mirror) -> Result<Option<String>, String> {
        let Some(url) = &mirror.schemas_url else { return Ok(None) };
        if url.contains('@') {
            let error = "its address is shown by `status`, so the credentials belong in basic.auth.user.info";
            return Err(error.to_owned());
        }
        let mut copier = self.open_registry(url, mirror)?;
        let settings = decode_client_settings(&mirror.client).unwrap_or_default();
        let call_timeout = request_timeout(&settings).map_err(|error| error.to_string())?;
        let result = timeout(call_timeout, copier.has_updates()).await;
        result.unwrap_or_else(|_| Err("it does not answer in time".to_owned()))?;
        if timeout(call_timeout, copier.is_local()).await.unwrap_or(false) {
            return Err(format!(
                "{url} is this cluster's own registry. Give --schemas that of the source, or none."
            ));
        }
        Ok(timeout(call_timeout, copier.cluster_id()).await.unwrap_or_default())
    }

    fn open_registry(&self, url: &str, mirror: &Mirror) -> Result<Box<dyn SchemaCopier>, String> {
        let settings =
            decode_client_settings(&mirror.client).ok_or("the settings of the connection cannot be read")?;
        self.host.open_registry(url, &settings)
    }
}

pub(crate) async fn run(mirrors: Arc<MirrorService>, run: Arc<MirrorRun>) {
    let Some(url) = &run.mirror.schemas_url else { return };
    let interval = Duration::from_millis(run.mirror.interval_ms.into());
    let mut copier = None;
    loop {
        if mirrors.host.is_active_controller() {
            let failure = run_round(&mirrors, &run, url, &mut copier).await.err();
            let mut state = run.schemas.state.lock();
            if let (None, Some(error)) = (&state.failure, &failure) {
                tracing::warn!(mirror = run.name, "failed to copy schemas, will retry: {error}");
            }
            state.failure = failure;
        } else {
            // Another node updates the target registry in the meantime, so this node's cached state would be
            // stale.
            copier = None;
            *run.schemas.state.lock() = SchemaCopyState::default();
        }
        // The next round starts after a notification or after the interval.
        let _ = timeout(interval, run.schemas.notifier.notified()).await;
    }
}

async fn run_round(
    mirrors: &Arc<MirrorService>,
    run: &MirrorRun,
    url: &str,
    copier: &mut Option<Box<dyn SchemaCopier>>,
) -> Result<(), String> {
    if !should_copy_schemas(&mirrors.host.image(), &run.name) {
        // After the last promotion, nothing is left to decide.
        run.schemas.state.lock().decisions.clear();
        return Ok(());
    }
    if !can_copy_now(mirrors, run) {
        return Ok(());
    }
    // Settings that are rejected for the source's brokers, such as a file name, are also rejected for its
    // registry.
    run.source().map_err(|error| error.to_string())?;
    let copier = match copier {
        Some(copier) => copier,
        None => copier.insert(mirrors.open_registry(url, &run.mirror)?),
    };
    let started_at = Instant::now();
    let has_updates = copier.has_updates().await?;
    let interval = Duration::from_millis(run.mirror.interval_ms.into());
    if !has_updates && !run.schemas.state.lock().is_due(Instant::now(), interval) {
        return Ok(());
    }
    let damage = mirrors.source_damage(run).await.map_err(|error| error.to_string())?;
    let registry_id = copier.cluster_id().await;
    confirm_registry(mirrors, run, registry_id.as_deref()).await.map_err(|error| error.message)?;
    let image = mirrors.host.image();
    let cluster_id = &run.mirror.cluster_id;
    let topics = TargetTopics::new(&image, cluster_id)
        .with_purpose_of(&image, &run.name, cluster_id)
        .with_damage(damage.clone());
    let mut report = copier.copy(topics, CopiedLevels::new(&image, cluster_id)).await?;
    let record_levels =
        |image: &MetadataImage| CopiedLevels::record(image, cluster_id, &report.copied_levels);
    if !record_levels(&mirrors.host.image()).is_empty() {
        mirrors.commit(|image| Ok((record_levels(image), ()))).await.map_err(|error| error.message)?;
    }
    let possibly_lost = report.take_possibly_lost_subjects(&damage);
    publish_report(mirrors, run, report, &possibly_lost, started_at);
    Ok(())
}

/// Fails if the mirror's URL now leads to another registry, and otherwise remembers the registry.
async fn confirm_registry(
    mirrors: &MirrorService,
    run: &MirrorRun,
    registry_id: Option<&str>,
) -> Result<(), MirrorRejection> {
    let plan = |image: &MetadataImage| plan::confirm_registry(image, &run.mirror, registry_id);
    if !plan(&mirrors.host.image())?.is_empty() {
        mirrors.commit(|image| Ok((plan(image)?, ()))).await?;
    }
    Ok(())
}

/// Makes the outcome of the full copy that began at `started_at` available to the mirror's commands.
fn publish_report(
    mirrors: &MirrorService,
    run: &MirrorRun,
    report: SchemaReport,
    possibly_lost: &[String],
    started_at: Instant,
) {
    let SchemaReport {
        mut conflicts,
        newer_versions,
        level_differences,
        copied_levels: _,
        leftover_deletions,
        deleted_subjects,
        target_only_subjects,
        staged_deletions,
        unresolved_ids,
        has_hidden_subjects,
        deviations,
        restrictive_mode,
        read_only_subjects,
        global_settings,
    } = report;
    if conflicts.len() > CONFLICTS_LISTED_MAX {
        let more = conflicts.split_off(CONFLICTS_LISTED_MAX).len();
        conflicts.push(SchemaConflict {
            topic: None,
            named_topic: None,
            description: format!("{more} more subjects are not copied."),
        });
    }
    let image = mirrors.host.image();
    let topics = TargetTopics::new(&image, &run.mirror.cluster_id);
    let mut state = run.schemas.state.lock();
    for conflict in conflicts.iter().filter(|conflict| !state.conflicts.contains(conflict)) {
        tracing::warn!(mirror = run.name, "{}", conflict.description);
    }
    state.conflicts = conflicts;
    state.decisions = newer_versions.iter().map(NewerVersions::finding).collect();
    state.decisions.extend(level_differences.iter().map(LevelDifference::finding));
    state.decisions.extend(leftover_deletions.iter().map(LeftoverDeletion::finding));
    state.decisions.extend(possibly_lost_subjects_finding(possibly_lost));
    state.decisions.extend(deleted_subjects_finding(&deleted_subjects));
    state.decisions.extend(target_only_subjects_finding(&target_only_subjects, &topics));
    state.decisions.extend(restrictive_mode.as_deref().map(registry_mode_finding));
    state.decisions.extend(global_settings.iter().map(GlobalSettingDifference::finding));
    state.decisions.extend(unresolved_ids_finding(&unresolved_ids));
    state.decisions.extend(has_hidden_subjects.then(hidden_subjects_finding));
    state.notes = staged_deletions.findings();
    state.notes.extend(read_only_subjects_finding(&read_only_subjects));
    state.deviations = deviations;
    state.last_copy = Some((started_at, started_at.elapsed()));
}

/// Whether the mirror exists and may copy schemas. A paused mirror copies them only at a command's request, or for a
/// running mirror whose records need them.
fn can_copy_now(mirrors: &MirrorService, run: &MirrorRun) -> bool {
    let image = mirrors.host.image();
    let is_running = |name: &str| image.mirrors().get(name).is_some_and(|it| !it.is_paused);
    let is_needed = is_running(&run.name)
        || run.schemas.state.lock().is_requested()
        || dependent_siblings(&image, &run.name).any(is_running);
    is_needed && image.mirrors().get(&run.name).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unchanged_registry_is_copied_after_six_intervals_or_later_if_copying_is_slow() {
        let (started_at, interval) = (Instant::now(), Duration::from_secs(10));
        for (copy_seconds, due_seconds) in [(0, 60), (2, 202), (100, 3700)] {
            let state = SchemaCopyState {
                last_copy: Some((started_at, Duration::from_secs(copy_seconds))),
                ..SchemaCopyState::default()
            };
            let is_due = |seconds| state.is_due(started_at + Duration::from_secs(seconds), interval);
            assert_eq!([due_seconds - 1, due_seconds].map(is_due), [false, true], "{copy_seconds} s");
        }
    }
}
