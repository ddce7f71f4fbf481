//! The sync rounds in which the active controller compares source and target, and copies topics, settings,
//! ACLs, quotas and group offsets. Records and schemas are copied by other tasks.
//!
//! One task for each mirror runs rounds periodically, and a command that needs current findings runs an
//! additional round.

use crate::promoting::Attempts;
use crate::writers::Writers;
use crate::{Mirrors, Running, groups, interrupted};
use highwater_core::metadata::{MetadataImage, MirrorPhase, Record};
use highwater_core::sorted::SortedSet;
use highwater_core::sync::Mutex;
use highwater_core::time::Timestamp;
use highwater_mirror::catalog::Catalog;
use highwater_mirror::copy::check_cluster;
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::{Finding, Verdict, merged};
use highwater_mirror::offsets::Movements;
use highwater_mirror::plan;
use highwater_mirror::status::{Failure, Reports};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// The shortened delay after a sync round that left work pending or failed transiently. It applies to at most
/// `FAST_RETRIES_MAX` consecutive rounds.
const HASTY_PAUSE: Duration = Duration::from_millis(300);
const HASTY_ROUNDS_MAX: u32 = 10;

/// The state that a mirror's sync task shares with commands and with the task that expires promotions.
#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) seen: Mutex<Seen>,
    /// The state that carries over between sync rounds. The lock is held from reading the source until the
    /// result is written to the target, so that older offsets never overwrite newer ones.
    pub(crate) turn: tokio::sync::Mutex<Memory>,
    pub(crate) attempts: Mutex<Attempts>,
    pub(crate) lapse_bell: Notify,
    bell: Notify,
}

/// The results of a mirror's most recent sync round, from which its status is built.
#[derive(Clone, Default)]
pub(crate) struct Seen {
    pub(crate) synced_at: Option<Timestamp>,
    pub(crate) trouble: Option<Failure>,
    /// The differences between source and target. `None` until a round has compared everything.
    pub(crate) findings: Option<Arc<[Finding]>>,
    pub(crate) copied_groups: Vec<String>,
    pub(crate) active_groups: Vec<String>,
    pub(crate) unsettled_groups: Vec<String>,
    pub(crate) moved_groups: Vec<String>,
    pub(crate) writers: Writers,
    pub(crate) reports: Arc<Reports>,
}

/// The state that one sync round passes to the next.
#[derive(Default)]
pub(crate) struct Memory {
    listing: Option<Listing>,
    /// The index in the catalog of the next topic whose settings a round re-reads from the source.
    next_topic: usize,
    /// When the source's end offsets of the promoted and failed-over topics were last read.
    writers_at: Option<Instant>,
    pub(crate) movements: Movements,
}

/// The source catalog that was read last, with the time of the read and the differences from the target at that
/// time.
struct Listing {
    catalog: Catalog,
    at: Instant,
    findings: Vec<Finding>,
}

/// The kind of a sync round, which determines how much it reads from the source.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Round<'a> {
    /// A periodic round. It always reads the group offsets, but reads the rest only when due, to limit the cost
    /// of an idle mirror.
    Regular,
    /// A round that reads everything, even while the mirror is paused.
    Complete,
    /// A round that reads everything, immediately before the given topics are promoted.
    Last(&'a [String]),
}

impl Shared {
    pub(crate) fn look_again(&self) {
        self.bell.notify_one();
        self.lapse_bell.notify_one();
    }
}

pub(crate) async fn run(mirrors: Arc<Mirrors>, run: Arc<Running>) {
    let interval = Duration::from_millis(run.mirror.interval_ms.into());
    let mut hasty_rounds = 0;
    loop {
        if !mirrors.host.is_active_controller() {
            *run.syncing.turn.lock().await = Memory::default();
            *run.syncing.seen.lock() = Seen::default();
            hasty_rounds = 0;
            run.syncing.bell.notified().await;
            continue;
        }
        let may_pass_soon = match round(&mirrors, &run, Round::Regular).await {
            Ok(findings) => {
                findings.iter().any(|it| matches!(it.verdict, Verdict::Pending | Verdict::Unknown))
            }
            Err(why) => why.is_transient(),
        };
        hasty_rounds = if may_pass_soon { hasty_rounds + 1 } else { 0 };
        let is_hasty = (1..=HASTY_ROUNDS_MAX).contains(&hasty_rounds);
        sleep(if is_hasty { HASTY_PAUSE.min(interval) } else { interval }).await;
    }
}

/// Runs one sync round, and records and logs its failure or recovery. Returns the differences between source
/// and target, except for schemas and for records that reached the source after a promotion.
pub(crate) async fn round(
    mirrors: &Arc<Mirrors>,
    run: &Running,
    round: Round<'_>,
) -> Result<Vec<Finding>, SourceError> {
    let mut memory = run.syncing.turn.lock().await;
    let compared = compare(mirrors, run, &mut memory, round).await;
    let image = mirrors.host.image();
    let members = plan::members(&image, &run.name);
    // After all topics have failed over, the source is not expected to return, so its failure is not logged.
    let is_left =
        !members.is_empty() && members.iter().all(|(_, it)| matches!(it.phase, MirrorPhase::FailedOver(_)));
    let (compared, failure) = match compared {
        Ok((findings, unread)) => (Ok(findings), unread),
        Err(why) => (Err(why.clone()), Some(why.to_string())),
    };
    let mut seen = run.syncing.seen.lock();
    let mirror = &run.name;
    match failure {
        Some(why) => {
            let is_first = Failure::note(&mut seen.trouble, mirrors.host.now().wall, why.clone());
            if is_first && !is_left {
                tracing::warn!(
                    mirror,
                    "failed to copy topics, settings and offsets, will retry: {why}"
                );
            }
        }
        None if seen.trouble.take().is_some() => tracing::info!(mirror, "copying from the source has recovered"),
        None => {}
    }
    compared
}

/// Compares source and target, and copies what differs. Returns the findings and, if a part of the source could
/// not be read, the reason.
async fn compare(
    mirrors: &Arc<Mirrors>,
    run: &Running,
    memory: &mut Memory,
    round: Round<'_>,
) -> Result<(Vec<Finding>, Option<String>), SourceError> {
    let reports = Arc::new(mirrors.reports(&run.name).await);
    run.syncing.seen.lock().reports = reports.clone();
    let noted = mirrors.commit(|image| {
        let mut records = plan::keep_defaults(image, mirrors.context(), &run.name);
        records.extend(plan::note_progress(image, mirrors.context(), &run.name, &reports));
        Ok((records, ()))
    });
    noted.await.map_err(interrupted)?;

    let is_paused = mirrors.host.image().mirrors().get(&run.name).is_none_or(|mirror| mirror.is_paused);
    let rests = is_paused && round == Round::Regular;
    let read = async {
        look_for_writers(mirrors, run, memory, round).await?;
        if rests { Ok(Vec::new()) } else { follow_catalog(mirrors, run, memory, round).await }
    };
    let mut findings = match read.await {
        Ok(findings) if !rests => findings,
        read => {
            // Query the coordinators anyway, so that the copied offsets do not expire. If a coordinator does
            // not reply, the next round retries.
            let held = groups::held(mirrors, &run.name).await;
            let mut seen = run.syncing.seen.lock();
            // A controller that has never read the source does not know which groups are still active there.
            if let (None, Ok(held), Ok((_, selection))) = (&seen.findings, held, run.source()) {
                seen.unsettled_groups =
                    groups::following(&held, selection).map(|group| group.id.clone()).collect();
            }
            return read.map(|nothing| (nothing, None));
        }
    };
    let promoting = if let Round::Last(topics) = round { topics } else { &[] };
    let groups = groups::copy(mirrors, run, memory, &reports, promoting).await?;
    findings.extend(groups.findings);
    findings.extend(missed(&mirrors.host.image(), &run.name, &reports));
    let findings = merged(findings);
    let unread =
        findings.iter().find(|it| it.verdict == Verdict::Unknown && !is_paused).map(Finding::to_string);

    let mut seen = run.syncing.seen.lock();
    let before = seen.findings.replace(findings.as_slice().into()).unwrap_or_default();
    // Do not compare the texts, which may contain offsets that change with each round.
    let is_new = |finding: &&Finding| {
        !before.iter().any(|it| (it.verdict, &it.topics) == (finding.verdict, &finding.topics))
    };
    for finding in
        findings.iter().filter(|it| matches!(it.verdict, Verdict::Note | Verdict::Differs)).filter(is_new)
    {
        tracing::warn!(mirror = run.name, "{finding}");
    }
    [seen.copied_groups, seen.active_groups, seen.moved_groups] =
        [groups.copied, groups.active, groups.moved].map(Vec::from_iter);
    seen.unsettled_groups = Vec::from_iter(groups.unsettled);
    if unread.is_none() && !is_paused {
        seen.synced_at = Some(mirrors.host.now().wall);
    }
    Ok((findings, unread))
}

fn missed(image: &MetadataImage, name: &str, reports: &Reports) -> Vec<Finding> {
    let text = format!(
        "the source deleted records before they were copied. `highwater mirror resume {name} --accept-missed` ends this note."
    );
    let mut topics = plan::members(image, name);
    topics.retain(|(topic, _)| plan::missed(image, topic, reports).iter().any(|missed| missed.count > 0));
    topics.iter().map(|(topic, _)| Finding::of_topic(Verdict::Note, &topic.name, &text)).collect()
}

async fn look_for_writers(
    mirrors: &Mirrors,
    run: &Running,
    memory: &mut Memory,
    round: Round<'_>,
) -> Result<(), SourceError> {
    let rest = memory.listing.as_ref().map(|listing| listing.catalog.rest()).unwrap_or_default();
    if round == Round::Regular && memory.writers_at.is_some_and(|at| at.elapsed() < rest) {
        return Ok(());
    }
    let before = run.syncing.seen.lock().writers.clone();
    let writers = Writers::read(run.source()?, &mirrors.host.image(), &run.name, &before).await?;
    run.syncing.seen.lock().writers = writers;
    memory.writers_at = Some(Instant::now());
    Ok(())
}

/// Returns the names of the topics that the mirror is already copying. They continue to be copied even if the
/// mirror's patterns no longer match them.
pub(crate) fn copies(image: &MetadataImage, name: &str) -> SortedSet<String> {
    let members = plan::members(image, name).into_iter().filter(|(_, copy)| !copy.phase.is_own());
    members.map(|(topic, _)| topic.name.to_string()).collect()
}

/// Reads the source's catalog if a read is due, and applies it to the target. Returns the differences between
/// the target and the last catalog that was read.
async fn follow_catalog(
    mirrors: &Arc<Mirrors>,
    run: &Running,
    memory: &mut Memory,
    round: Round<'_>,
) -> Result<Vec<Finding>, SourceError> {
    let (source, selection) = run.source()?;
    let copies = copies(&mirrors.host.image(), &run.name);
    let catalog = match memory.listing.as_ref().filter(|_| round == Round::Regular) {
        Some(last) if last.at.elapsed() < last.catalog.rest() => return Ok(last.findings.clone()),
        Some(last) => {
            let mut reread = last.catalog.topics_to_reread(&mut memory.next_topic, last.at.elapsed());
            // Re-read the settings of topics that are about to be created on the target, so that they start
            // with current values.
            let image = mirrors.host.image();
            reread.extend(
                last.catalog
                    .topics
                    .iter()
                    .filter(|it| image.topic(&it.name).is_none())
                    .map(|it| it.name.clone()),
            );
            source.catalog_after(selection, &copies, &last.catalog, &reread).await?
        }
        None => source.catalog(selection, &copies).await?,
    };
    check_cluster(&run.mirror.cluster_id, &catalog.cluster_id)?;
    let findings = follow(mirrors, &run.name, &catalog).await?;
    memory.listing = Some(Listing { catalog, at: Instant::now(), findings: findings.clone() });
    Ok(findings)
}

/// Commits batches of metadata records until the target matches `catalog` as far as it can. Returns the
/// remaining differences.
pub(crate) async fn follow(
    mirrors: &Arc<Mirrors>,
    name: &str,
    catalog: &Catalog,
) -> Result<Vec<Finding>, SourceError> {
    if catalog.acls.is_some()
        && let Ok(held) = groups::held(mirrors, name).await
    {
        mirrors
            .commit(|image| Ok((plan::note_consumers(image, name, &held), ())))
            .await
            .map_err(interrupted)?;
    }
    // Planning inside a commit blocks the controller, so first check outside it whether the catalog requires
    // any change.
    let (records, findings) = mirrors.plan_following(&mirrors.host.image(), name, catalog);
    if records.is_empty() {
        return Ok(findings);
    }
    loop {
        let planned = mirrors.commit(|image| {
            let (records, findings) = mirrors.plan_following(image, name, catalog);
            let last = records.is_empty().then_some(findings);
            Ok((records, last))
        });
        if let Some(findings) = planned.await.map_err(interrupted)? {
            return Ok(findings);
        }
    }
}

impl Mirrors {
    pub(crate) fn plan_following(
        &self,
        image: &MetadataImage,
        name: &str,
        catalog: &Catalog,
    ) -> (Vec<Record>, Vec<Finding>) {
        // Update the defaults first, so that a new topic is not created with an outdated default.
        let defaults = plan::keep_defaults(image, self.context(), name);
        if !defaults.is_empty() {
            return (defaults, Vec::new());
        }
        let ids = Vec::from_iter((0..plan::NEW_TOPICS_MAX).map(|_| self.host.new_topic_id()));
        plan::follow(image, self.context(), name, catalog, (&ids, self.host.now().wall))
    }
}
