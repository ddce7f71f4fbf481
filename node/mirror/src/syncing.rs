//! The rounds in which the active controller compares both clusters, and copies all but records: topics, settings, ACLs, quotas and
//! the offsets of groups. A task runs them one after the other, and commands that need a verdict run one of their own.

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

/// After a round that has left something to do, the next one comes so soon, a few times.
const HASTY_PAUSE: Duration = Duration::from_millis(300);
const HASTY_ROUNDS_MAX: u32 = 10;

/// What the task shares with commands.
#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) seen: Mutex<Seen>,
    /// Held from reading the source until that is written here, so that older offsets never overtake newer ones.
    pub(crate) turn: tokio::sync::Mutex<Memory>,
    pub(crate) attempts: Mutex<Attempts>,
    pub(crate) lapse_bell: Notify,
    bell: Notify,
}

/// What the last round has found.
#[derive(Clone, Default)]
pub(crate) struct Seen {
    pub(crate) synced_at: Option<Timestamp>,
    pub(crate) trouble: Option<Failure>,
    /// `None` until a round has compared everything.
    pub(crate) findings: Option<Arc<[Finding]>>,
    pub(crate) copied_groups: Vec<String>,
    pub(crate) active_groups: Vec<String>,
    pub(crate) unsettled_groups: Vec<String>,
    pub(crate) moved_groups: Vec<String>,
    pub(crate) writers: Writers,
    pub(crate) reports: Arc<Reports>,
}

/// What one round hands to the next.
#[derive(Default)]
pub(crate) struct Memory {
    listing: Option<Listing>,
    /// The place of the topic whose settings are read again next.
    next_topic: usize,
    /// When the ends of promoted topics were last read.
    writers_at: Option<Instant>,
    pub(crate) movements: Movements,
}

/// The source's catalog, and in what this cluster differed from it then.
struct Listing {
    catalog: Catalog,
    at: Instant,
    findings: Vec<Finding>,
}

/// How much a round reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Round<'a> {
    /// The offsets of groups, and of the rest as much as an idle mirror may cost.
    Regular,
    /// Everything, also while the mirror is paused.
    Complete,
    /// Everything, right before these topics are promoted.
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

/// One round. Returns what differs, but for schemas and for records that came after a promotion.
pub(crate) async fn round(
    mirrors: &Arc<Mirrors>,
    run: &Running,
    round: Round<'_>,
) -> Result<Vec<Finding>, SourceError> {
    let mut memory = run.syncing.turn.lock().await;
    let compared = compare(mirrors, run, &mut memory, round).await;
    let image = mirrors.host.image();
    let members = plan::members(&image, &run.name);
    // After a failover of everything, the source is not expected back.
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
                    "topics, settings and offsets cannot be copied, which is tried again: {why}"
                );
            }
        }
        None if seen.trouble.take().is_some() => tracing::info!(mirror, "the source is copied again"),
        None => {}
    }
    compared
}

/// Returns the findings, and why a part of the source could not be read.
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
            // The copied offsets must not expire meanwhile. If a coordinator does not answer, the next round asks again.
            let held = groups::held(mirrors, &run.name).await;
            let mut seen = run.syncing.seen.lock();
            // A controller that has never read the source does not know which groups still work there.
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
    // The text of a finding may have offsets in it, which change with each round.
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

/// The topics that the mirror copies already. They go on, whatever its patterns say by now.
pub(crate) fn copies(image: &MetadataImage, name: &str) -> SortedSet<String> {
    let members = plan::members(image, name).into_iter().filter(|(_, copy)| !copy.phase.is_own());
    members.map(|(topic, _)| topic.name.to_string()).collect()
}

/// Reads the source's catalog if that is due, and makes this cluster follow. Returns what differs from the last catalog.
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
            // A topic that is about to be created here gets the settings that it has now.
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

/// Commits batches until the catalog asks for no more. Returns what still differs.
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
    // The controller does nothing else while it plans, so it is spared a catalog that asks for nothing.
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
        // A topic that is created now must not get a default of before.
        let defaults = plan::keep_defaults(image, self.context(), name);
        if !defaults.is_empty() {
            return (defaults, Vec::new());
        }
        let ids = Vec::from_iter((0..plan::NEW_TOPICS_MAX).map(|_| self.host.new_topic_id()));
        plan::follow(image, self.context(), name, catalog, (&ids, self.host.now().wall))
    }
}
