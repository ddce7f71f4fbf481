//! The task in which the active controller copies the source's schema registry.
//!
//! The task is separate from [`syncing`](crate::syncing), so that a slow registry does not delay group offsets.
//! A registry has no call that lists changes, and a full read takes five calls for each subject. So each round
//! makes only two calls, which detect new subjects and the next schema id. A full copy runs when those calls
//! find something, before a promotion, and periodically to pick up settings and deletions.

use crate::source::request_timeout;
use crate::{Mirrors, Running};
use bytes::Bytes;
use highwater_core::config::ConfigMap;
use highwater_core::metadata::Mirror;
use highwater_core::sync::Mutex;
use highwater_mirror::finding::{Finding, Verdict};
use highwater_mirror::message::open_client;
use highwater_mirror::plan::listed;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// The minimum number of sync intervals between two full copies of a registry that shows no changes. For a
/// large registry the pause is longer: [`PAUSE_TO_COPY_RATIO`] times the duration of the last copy, up to
/// `COPY_PAUSE_MAX`.
const IDLE_ROUNDS_MIN: u32 = 6;
const REST_PER_READING: u32 = 100;
const REST_MAX: Duration = Duration::from_secs(3600);

const LOOK_PAUSE: Duration = Duration::from_millis(50);
/// The maximum number of conflicting subjects that the mirror's status lists individually.
const NOTES_MAX: usize = 100;

/// The boxed future of a call to a schema registry.
pub type RegistryAnswer<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A function that calls this cluster's schema registry with a node's permissions. It takes the HTTP method,
/// request target and body, and returns the response's status and body.
pub type OwnRegistry =
    Arc<dyn Fn(&'static str, String, String) -> RegistryAnswer<'static, (u16, Bytes)> + Send + Sync>;

/// A function that creates the copier for the source registry at a URL, with the credentials and trusted
/// certificates from Kafka client settings. The copier connects on first use.
pub type OpenRegistry = fn(&str, &ConfigMap, OwnRegistry) -> Result<Box<dyn SchemaCopier>, String>;

/// The kinds of change that a schema copy may make in the target cluster's registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaChanges {
    /// Copy new versions, deletions and settings.
    All,
    /// Add only the schemas that the target lacks. Applications have moved to the target, so their settings and
    /// deletions there are preserved.
    Additions,
}

/// The differences that remain between the source and target registries after a copy.
#[derive(Debug)]
pub struct SchemaReport {
    /// One message for each subject that cannot be copied.
    pub conflicts: Vec<String>,
    /// The subjects for which the target retains versions, deletions or settings that differ from the source.
    pub deviations: Vec<String>,
}

/// Copies a source schema registry into this cluster's registry. Each error is a message for the operator, and
/// contains no secret.
pub trait SchemaCopier: Send {
    /// Checks cheaply whether the source has a subject or schema id that the last copy did not see.
    fn has_news(&mut self) -> RegistryAnswer<'_, Result<bool, String>>;

    /// Whether the source registry is known to be this cluster's own registry.
    fn is_own(&self) -> RegistryAnswer<'_, bool>;

    /// Reads the entire source registry, and updates the target registry to match, as far as `changes` allows.
    fn copy(&mut self, changes: SchemaChanges) -> RegistryAnswer<'_, Result<SchemaReport, String>>;
}

/// The state that a mirror's schema task shares with commands, and the notifier that wakes the task.
#[derive(Default)]
pub(crate) struct Shared {
    state: Mutex<State>,
    bell: Notify,
}

#[derive(Default)]
struct State {
    /// The start time and duration of the last full copy.
    copied: Option<(Instant, Duration)>,
    /// A promotion or comparison is waiting for a full copy that starts at or after this time.
    wanted_after: Option<Instant>,
    conflicts: Vec<String>,
    deviations: Vec<String>,
    failure: Option<String>,
}

impl State {
    fn is_copied_after(&self, time: Instant) -> bool {
        self.copied.is_some_and(|(began, _)| began >= time)
    }

    fn is_wanted(&self) -> bool {
        self.wanted_after.is_some_and(|time| !self.is_copied_after(time))
    }

    fn is_due(&self, now: Instant, interval: Duration) -> bool {
        let is_old = self.copied.is_none_or(|(began, took)| {
            let rest = (took * REST_PER_READING).min(REST_MAX).max(interval * IDLE_ROUNDS_MIN);
            now >= began + took + rest
        });
        is_old || self.failure.is_some() || self.is_wanted()
    }
}

impl Shared {
    /// Returns findings for the differences between the registries as of the last copy, and for a current
    /// failure to copy.
    fn findings(&self, mirror: &str) -> Vec<Finding> {
        let way_out = format!(
            "If the version's number is taken here, delete that version permanently with `highwater schema delete`, unless \
             records use it. An id stays taken. `highwater mirror create {mirror} --schemas none` leaves the registry behind."
        );
        let state = self.state.lock();
        let failure = state
            .failure
            .iter()
            .map(|why| Finding::new(Verdict::Unknown, format!("Schemas cannot be copied now: {why}.")));
        let conflicts = state
            .conflicts
            .iter()
            .map(|conflict| Finding::new(Verdict::Differs, format!("{conflict} {way_out}")));
        let deviations = (!state.deviations.is_empty()).then(|| {
            let what = "The schema registry keeps other versions or settings here than at the source";
            let subjects = listed(&state.deviations);
            Finding::new(Verdict::Note, format!("{what}: {subjects}."))
        });
        failure.chain(conflicts).chain(deviations).collect()
    }
}

impl Mirrors {
    /// Returns the mirror that copies the schemas for the topics of `run`: that mirror itself, or else another
    /// mirror of the same source. `None` if none of them copies a registry.
    pub(crate) fn schema_copier(&self, run: &Running) -> Option<Arc<Running>> {
        let image = self.host.image();
        let names = std::iter::once(run.name.as_str()).chain(image.mirrors().siblings(&run.name));
        names.filter_map(|name| self.run_of(name)).find(|run| run.mirror.schemas_url.is_some())
    }

    /// Returns the schema findings of the mirror that copies the schemas for `run`.
    pub(crate) fn schema_findings(&self, run: &Running) -> Vec<Finding> {
        self.schema_copier(run).map(|copier| copier.schemas.findings(&copier.name)).unwrap_or_default()
    }
}

/// Requests a full schema copy that starts after `time`, and waits for it. Returns early if copying fails or
/// has ended, or if this node is no longer the active controller.
pub(crate) async fn compare_since(mirrors: &Mirrors, run: &Running, time: Instant) {
    let has_failed = || run.schemas.state.lock().failure.is_some();
    let is_copied = || mirrors.host.is_active_controller() && is_still_copied(mirrors, run);
    while is_copied() && hindrance(run, time).is_some() && !has_failed() {
        tokio::time::sleep(LOOK_PAUSE).await;
    }
}

/// Whether the mirror's schemas must still be copied. Copying ends once all topics are writable on the target,
/// including those of later migration waves whose own mirrors copy no registry.
fn is_still_copied(mirrors: &Mirrors, run: &Running) -> bool {
    let image = mirrors.host.image();
    let all = image.mirrors();
    let has_copies = |name: &str| all.topics_of(name).any(|(_, copy)| !copy.phase.is_own());
    let relies_on_this =
        |name: &str| all.get(name).is_some_and(|it| it.schemas_url.is_none()) && has_copies(name);
    let has_no_topic = all.topics_of(&run.name).next().is_none();
    has_no_topic || has_copies(&run.name) || all.siblings(&run.name).any(relies_on_this)
}

/// Asks the schema task for a full copy that starts after `time`, so that the target has the schemas of all
/// records up to then. Returns the reason why a promotion must still wait, or `None` once that copy is complete
/// or if the mirror copies no registry.
pub(crate) fn hindrance(run: &Running, time: Instant) -> Option<String> {
    let mut state = run.schemas.state.lock();
    if run.mirror.schemas_url.is_none() || state.is_copied_after(time) {
        return None;
    }
    if state.wanted_after < Some(time) || state.failure.is_some() {
        run.schemas.bell.notify_one();
    }
    state.wanted_after = state.wanted_after.max(Some(time));
    Some(match &state.failure {
        Some(why) => format!("schemas cannot be copied: {why}"),
        None => "the source's schemas are read once more".to_owned(),
    })
}

impl Mirrors {
    /// Checks that the source registry of a new mirror responds and is not this cluster's own registry.
    /// Succeeds if the mirror names no registry.
    pub(crate) async fn check_registry(&self, mirror: &Mirror) -> Result<(), String> {
        let Some(url) = &mirror.schemas_url else { return Ok(()) };
        if url.contains('@') {
            let why = "its address is shown by `status`, so the credentials belong in basic.auth.user.info";
            return Err(why.to_owned());
        }
        let mut copier = self.open_registry(url, mirror)?;
        let settings = open_client(&mirror.client).unwrap_or_default();
        let time_max = request_timeout(&settings).map_err(|why| why.to_string())?;
        let answer = timeout(time_max, copier.has_news()).await;
        answer.unwrap_or_else(|_| Err("it does not answer in time".to_owned()))?;
        if timeout(time_max, copier.is_own()).await.unwrap_or(false) {
            return Err(format!(
                "{url} is this cluster's own registry. Give --schemas that of the source, or none."
            ));
        }
        Ok(())
    }

    fn open_registry(&self, url: &str, mirror: &Mirror) -> Result<Box<dyn SchemaCopier>, String> {
        let settings = open_client(&mirror.client).ok_or("the settings of the connection cannot be read")?;
        self.host.open_registry(url, &settings)
    }
}

pub(crate) async fn run(mirrors: Arc<Mirrors>, run: Arc<Running>) {
    let Some(url) = &run.mirror.schemas_url else { return };
    let interval = Duration::from_millis(run.mirror.interval_ms.into());
    let mut copier = None;
    loop {
        if mirrors.host.is_active_controller() {
            let failure = round(&mirrors, &run, url, &mut copier).await.err();
            let mut state = run.schemas.state.lock();
            if let (None, Some(why)) = (&state.failure, &failure) {
                tracing::warn!(mirror = run.name, "failed to copy schemas, will retry: {why}");
            }
            state.failure = failure;
        } else {
            // Another node updates the target registry in the meantime, so this node's cached state would be
            // stale.
            copier = None;
            *run.schemas.state.lock() = State::default();
        }
        // The next round starts after a notification or after the interval.
        let _ = timeout(interval, run.schemas.bell.notified()).await;
    }
}

async fn round(
    mirrors: &Mirrors,
    run: &Running,
    url: &str,
    copier: &mut Option<Box<dyn SchemaCopier>>,
) -> Result<(), String> {
    let Some(changes) = allowed_changes(mirrors, run) else { return Ok(()) };
    // Settings that are rejected for the source's brokers, such as a file name, are also rejected for its
    // registry.
    run.source().map_err(|error| error.to_string())?;
    let copier = match copier {
        Some(copier) => copier,
        None => copier.insert(mirrors.open_registry(url, &run.mirror)?),
    };
    let began = Instant::now();
    let has_news = copier.has_news().await?;
    let interval = Duration::from_millis(run.mirror.interval_ms.into());
    if !has_news && !run.schemas.state.lock().is_due(Instant::now(), interval) {
        return Ok(());
    }
    let SchemaReport { mut conflicts, deviations } = copier.copy(changes).await?;
    if conflicts.len() > NOTES_MAX {
        let more = conflicts.split_off(NOTES_MAX).len();
        conflicts.push(format!("{more} more subjects are not copied."));
    }
    let mut state = run.schemas.state.lock();
    for conflict in conflicts.iter().filter(|conflict| !state.conflicts.contains(conflict)) {
        tracing::warn!(mirror = run.name, "{conflict}");
    }
    state.conflicts = conflicts;
    state.deviations = deviations;
    state.copied = Some((began, began.elapsed()));
    Ok(())
}

/// Returns the changes that the next copy may make. Returns `None` while the mirror is paused and no command
/// has requested a copy, and once copying has ended.
fn allowed_changes(mirrors: &Mirrors, run: &Running) -> Option<SchemaChanges> {
    let image = mirrors.host.image();
    let is_paused = image.mirrors().get(&run.name)?.is_paused;
    if is_paused && !run.schemas.state.lock().is_wanted() {
        return None;
    }
    let changes =
        if image.mirrors().only_adds(&run.name) { SchemaChanges::Additions } else { SchemaChanges::All };
    is_still_copied(mirrors, run).then_some(changes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_without_news_is_read_after_six_intervals_or_later_if_that_takes_long() {
        let (began, interval) = (Instant::now(), Duration::from_secs(10));
        for (took_seconds, due_seconds) in [(0, 60), (2, 202), (100, 3700)] {
            let state =
                State { copied: Some((began, Duration::from_secs(took_seconds))), ..State::default() };
            let is_due = |seconds| state.is_due(began + Duration::from_secs(seconds), interval);
            assert_eq!([due_seconds - 1, due_seconds].map(is_due), [false, true], "{took_seconds} s");
        }
    }
}
