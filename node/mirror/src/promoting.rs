//! `promote` and `failover` on the active controller. Each is two batches of metadata: one that closes the topics, and one that
//! lets producers in. A command that dies in between leaves nothing but the first, which lapses.

use crate::syncing::follow_catalog;
use crate::{Mirrors, Running};
use highwater_core::ids::TopicId;
use highwater_core::metadata::MirrorPhase;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::message::{Answer, Refusal, Scope};
use highwater_mirror::plan;
use highwater_mirror::promotion::{LAPSE, STILLNESS, SourceEnds, hindrances};
use highwater_mirror::status::{CopyState, Reports};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// An attempt ends before the node that has forwarded it would send it again.
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(8);
/// How long a failover waits for leaders to say where they have stopped.
const STOP_TIME_MAX: Duration = Duration::from_secs(3);
const STOP_PAUSE: Duration = Duration::from_millis(30);
const LAPSE_TICK: Duration = Duration::from_secs(1);

/// What attempts remember of each other.
#[derive(Default)]
pub(crate) struct Attempts {
    /// When a command last asked for each closed topic.
    asked_at: SortedMap<TopicId, Instant>,
    /// The source's ends, and since when they stand still.
    ends: SortedMap<TopicId, (SourceEnds, Instant)>,
    fenced: SortedSet<TopicId>,
}

/// The topics of a command that are not promoted yet.
struct Closed {
    ids: Vec<TopicId>,
    names: Vec<String>,
}

impl Mirrors {
    /// Notes that a command still waits for these topics. Returns those that are not promoted yet.
    fn renew(&self, run: &Running, scope: &Scope) -> Result<Closed, Refusal> {
        let image = self.host.image();
        let topics = plan::in_scope(&image, scope)?.into_iter().filter(|(_, copy)| !copy.phase.is_own());
        let (ids, names): (Vec<_>, _) = topics.map(|(topic, _)| (topic.id, topic.name.to_string())).unzip();
        run.syncing.attempts.lock().asked_at.extend(ids.iter().map(|id| (*id, Instant::now())));
        Ok(Closed { ids, names })
    }

    pub(crate) async fn promote(
        self: &Arc<Self>,
        run: &Running,
        scope: &Scope,
        fences: bool,
    ) -> Result<Answer, Refusal> {
        self.renew(run, scope)?;
        self.commit(|image| plan::begin_promotion(image, scope, fences)).await?;
        let closed = self.renew(run, scope)?;
        if !closed.ids.is_empty() {
            if fences {
                fence(run, &closed).await?;
            }
            let attempt = timeout(ATTEMPT_TIME_MAX, self.try_promotion(run, &closed)).await;
            let waits = attempt.unwrap_or_else(|_| Err("the source does not answer in time".to_owned()));
            let waits = waits.unwrap_or_else(|why| vec![why]);
            if !waits.is_empty() {
                return Ok(Answer::Waiting(waits));
            }
            tracing::info!(
                mirror = run.name,
                "promoted, with nothing missing: {}",
                plan::listed(&closed.names)
            );
        }
        let image = self.host.image();
        let topics = plan::in_scope(&image, scope)?;
        let is_promoted = |(_, copy): &&plan::Member<'_>| matches!(copy.phase, MirrorPhase::Promoted(_));
        if let Some((topic, _)) =
            topics.iter().find(|member| !is_promoted(member) && !scope.topics.is_empty())
        {
            let why = format!(
                "{} takes writes since a failover, so records of the source may be missing.",
                topic.name
            );
            return Err(Refusal::invalid(why));
        }
        Ok(Answer::Promoted(
            topics.iter().filter(is_promoted).map(|(topic, _)| topic.name.to_string()).collect(),
        ))
    }

    /// Returns what the promotion waits for; nothing once it is committed.
    async fn try_promotion(self: &Arc<Self>, run: &Running, closed: &Closed) -> Result<Vec<String>, String> {
        let ends = source_ends(run, closed).await?;
        let moving = moving(run, closed, &ends);
        let (reports, image) = (self.reports(&run.name).await, self.host.image());
        let mut waits =
            Vec::from_iter(ends.iter().flat_map(|(id, ends)| hindrances(&image, *id, ends, &reports)));
        if !moving.is_empty() {
            waits.insert(
                0,
                format!("the source must have no new records for a second: {}", plan::listed(&moving)),
            );
        }
        waits.extend(still_since(run, closed).and_then(|since| crate::schemas::hindrance(run, since)));
        if !waits.is_empty() {
            return Ok(waits);
        }

        let mut memory = run.syncing.turn.lock().await;
        let (_, has_changed) = follow_catalog(self, run, &mut memory).await?;
        if has_changed {
            // A new topic may belong to this promotion.
            return Ok(vec!["topics or settings have just changed at the source".to_owned()]);
        }
        let failures = crate::groups::copy(self, run, &mut memory.groups, &reports, &closed.names).await?;
        if !failures.is_empty() {
            return Ok(failures);
        }
        if source_ends(run, closed).await? != ends {
            return Ok(vec!["the source has just got new records".to_owned()]);
        }
        let promoted = self.commit(|image| plan::promote(image, &ends, &reports));
        promoted.await.map_err(|refusal| refusal.message)
    }

    pub(crate) async fn fail_over(self: &Arc<Self>, run: &Running, scope: &Scope) -> Result<Answer, Refusal> {
        self.renew(run, scope)?;
        self.commit(|image| plan::begin_failover(image, scope)).await?;
        let closed = self.renew(run, scope)?;
        let reports = self.last_reports(run, &closed).await;
        // A topic that the mirror has created meanwhile was not closed.
        let named = Scope { mirror: scope.mirror.clone(), topics: closed.names };
        if !named.topics.is_empty() {
            self.commit(|image| plan::fail_over(image, &named, &reports)).await?;
            let topics = plan::listed(&named.topics);
            tracing::warn!(
                mirror = run.name,
                "failed over, so the source's last records may be missing: {topics}"
            );
        }
        let mut status =
            self.status(&self.host.image(), &run.name, &reports).ok_or_else(crate::not_controller)?;
        let asked = SortedSet::from_iter(&scope.topics);
        status
            .topics
            .retain(|topic| topic.phase.is_own() && (asked.is_empty() || asked.contains(&topic.name)));
        Ok(Answer::FailedOver(Box::new(status)))
    }

    /// The reports of the leaders that have stopped copying these topics in time.
    async fn last_reports(self: &Arc<Self>, run: &Running, closed: &Closed) -> Reports {
        let (deadline, image) = (Instant::now() + STOP_TIME_MAX, self.host.image());
        let ids = SortedSet::from_iter(closed.ids.iter().copied());
        let topics = closed.ids.iter().filter_map(|id| image.topic_by_id(*id));
        let partitions: usize = topics.map(|topic| topic.partitions.len()).sum();
        loop {
            let mut reports = self.reports(&run.name).await;
            reports.retain(|partition, report| {
                ids.contains(&partition.topic_id)
                    && matches!(report.state, CopyState::Paused | CopyState::Stopped(_))
            });
            if reports.len() >= partitions || Instant::now() >= deadline {
                return reports;
            }
            sleep(STOP_PAUSE).await;
        }
    }
}

async fn fence(run: &Running, closed: &Closed) -> Result<(), Refusal> {
    if closed.ids.iter().all(|id| run.syncing.attempts.lock().fenced.contains(id)) {
        return Ok(());
    }
    let fenced = async { run.source.as_ref()?.0.fence(&closed.names).await }.await;
    fenced.map_err(|why| Refusal::invalid(format!("Writes at the source cannot be denied: {why}")))?;
    run.syncing.attempts.lock().fenced.extend(closed.ids.iter().copied());
    Ok(())
}

async fn source_ends(run: &Running, closed: &Closed) -> Result<Vec<(TopicId, SourceEnds)>, String> {
    let mut found = run.source.as_ref()?.0.ends(&closed.names).await?;
    let mut ends = Vec::new();
    for (id, name) in closed.ids.iter().zip(&closed.names) {
        let of_topic = found.remove(name).unwrap_or_else(|| Err("the source leaves it out".to_owned()));
        ends.push((*id, of_topic.map_err(|why| format!("{name}: {why}"))?));
    }
    Ok(ends)
}

/// The topics whose ends have not stood still for long enough.
fn moving<'a>(run: &Running, closed: &'a Closed, ends: &[(TopicId, SourceEnds)]) -> Vec<&'a String> {
    let mut attempts = run.syncing.attempts.lock();
    let mut moving = Vec::new();
    for (name, (id, now)) in closed.names.iter().zip(ends) {
        let (known, since) = attempts.ends.entry(*id).or_insert_with(|| (now.clone(), Instant::now()));
        if known != now {
            (*known, *since) = (now.clone(), Instant::now());
        }
        if since.elapsed() < STILLNESS {
            moving.push(name);
        }
    }
    moving
}

/// Since when the ends of all these topics stand still.
fn still_since(run: &Running, closed: &Closed) -> Option<Instant> {
    let attempts = run.syncing.attempts.lock();
    closed.ids.iter().filter_map(|id| Some(attempts.ends.get(id)?.1)).max()
}

/// Opens the topics to the mirror again whose command is gone. Rests without a timer while no topic is closed.
pub(crate) async fn watch_lapses(mirrors: Arc<Mirrors>, run: Arc<Running>) {
    loop {
        let image = mirrors.host.image();
        let is_closed =
            |phase: &MirrorPhase| matches!(phase, MirrorPhase::Promoting | MirrorPhase::FailingOver);
        let topics = image.mirrors().topics_of(&run.name);
        let closed = Vec::from_iter(topics.filter(|(_, copy)| is_closed(&copy.phase)).map(|(id, _)| id));
        if closed.is_empty() || !mirrors.host.is_active_controller() {
            *run.syncing.attempts.lock() = Attempts::default();
            run.syncing.lapse_bell.notified().await;
            continue;
        }
        let has_lapsed = |id: &TopicId| {
            run.syncing.attempts.lock().asked_at.entry(*id).or_insert_with(Instant::now).elapsed() >= LAPSE
        };
        let lapsed = Vec::from_iter(closed.into_iter().filter(has_lapsed));
        if !lapsed.is_empty() && mirrors.commit(|image| Ok((plan::lapse(image, &lapsed), ()))).await.is_ok() {
            let topics = lapsed.len();
            tracing::warn!(
                mirror = run.name,
                topics,
                "a promotion is given up, as its command is gone; the copy goes on"
            );
        }
        sleep(LAPSE_TICK).await;
    }
}
