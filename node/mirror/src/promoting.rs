//! `promote` and `failover` on the active controller. Each is two batches of metadata: one that closes the topics, and one that
//! lets producers in. A command that dies in between leaves nothing but the first, which lapses.
//!
//! A slow source is read by a [job](crate::jobs). Only a command that still waits commits what that has prepared.

use crate::jobs::Place;
use crate::source::NoEnds;
use crate::syncing::{self, Round};
use crate::{Mirrors, Running};
use highwater_core::ids::TopicId;
use highwater_core::metadata::{MetadataImage, MirrorPhase};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::{Finding, Verdict, merged, sentences};
use highwater_mirror::message::{Answer, Refusal, STILL_READING, Scope, encode};
use highwater_mirror::plan;
use highwater_mirror::promotion::{LAPSE, STILLNESS, SourceEnds, hindrances, stops};
use highwater_mirror::status::{CopyState, Reports};
use highwater_protocol::ErrorCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// What was read of the source counts for so long.
const READY_TIME_MAX: Duration = Duration::from_secs(1);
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
#[derive(Clone)]
struct Closed {
    ids: Vec<TopicId>,
    names: Vec<String>,
    /// Whether the command has named no topics, and so means all that the source has.
    means_all: bool,
}

/// What an attempt has come to.
enum Prepared {
    Waiting(Vec<String>),
    /// Nothing was missing at this time, when the source had these ends.
    Ready(Instant, Vec<(TopicId, SourceEnds)>, Reports),
}

impl Mirrors {
    /// Notes that a command still waits for these topics. Returns those that are not promoted yet.
    fn renew(&self, run: &Running, scope: &Scope) -> Result<Closed, Refusal> {
        let image = self.host.image();
        let topics = plan::in_scope(&image, scope)?.into_iter().filter(|(_, copy)| !copy.phase.is_own());
        let (ids, names): (Vec<_>, _) = topics.map(|(topic, _)| (topic.id, topic.name.to_string())).unzip();
        run.syncing.attempts.lock().asked_at.extend(ids.iter().map(|id| (*id, Instant::now())));
        Ok(Closed { ids, names, means_all: scope.topics.is_empty() })
    }

    pub(crate) async fn promote(
        self: &Arc<Self>,
        run: &Arc<Running>,
        scope: &Scope,
        fences: bool,
    ) -> Result<Answer, Refusal> {
        let (_, selection) = run.source().map_err(|why| Refusal::invalid(why.to_string()))?;
        let meant = |image: &MetadataImage| plan::promotion_scope(image, scope, selection);
        self.renew(run, &meant(&self.host.image())?)?;
        self.commit(|image| plan::begin_promotion(image, &meant(image)?, fences)).await?;
        let closed =
            Closed { means_all: scope.topics.is_empty(), ..self.renew(run, &meant(&self.host.image())?)? };
        if !closed.ids.is_empty() {
            let key = encode(&(&run.name, &closed.ids, closed.means_all, fences));
            let (me, its_run, its_topics) = (self.clone(), run.clone(), closed.clone());
            let attempt = async move { me.prepare(&its_run, &its_topics, fences).await };
            let waits = match self.jobs.join(key, Place::Any, attempt).await {
                Err(refusal) if refusal.code == STILL_READING => vec![refusal.message],
                Err(refusal) => return Err(refusal),
                Ok(Prepared::Waiting(waits)) => waits,
                Ok(Prepared::Ready(at, ..)) if at.elapsed() > READY_TIME_MAX => {
                    vec!["the source is read once more".to_owned()]
                }
                Ok(Prepared::Ready(_, ends, reports)) => {
                    let planned = self.commit(|image| {
                        let scope = meant(image)?;
                        let open = plan::in_scope(image, &scope)?
                            .into_iter()
                            .filter(|(_, copy)| !copy.phase.is_own());
                        if open.count() > ends.len() {
                            return Ok((Vec::new(), vec!["the source has just got a new topic".to_owned()]));
                        }
                        plan::promote(image, &ends, &reports)
                    });
                    planned.await?
                }
            };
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

    /// One attempt. What only an operator can mend is a refusal, because producers stand still while the command waits.
    async fn prepare(
        self: &Arc<Self>,
        run: &Running,
        closed: &Closed,
        fences: bool,
    ) -> Result<Prepared, Refusal> {
        let attempt = async {
            if fences && !closed.ids.iter().all(|id| run.syncing.attempts.lock().fenced.contains(id)) {
                // Writers are not shut out for a promotion that cannot succeed.
                let findings = self.findings_for(run, closed, Round::Complete).await?;
                if findings.iter().any(|finding| finding.verdict >= Verdict::Unknown) {
                    return Ok(Err(findings));
                }
                fence(run, closed).await?;
            }
            self.try_promotion(run, closed).await
        };
        let refusal = |why: String| Err(Refusal::invalid(format!("Nothing is promoted.\n{why}")));
        match attempt.await {
            Ok(Ok(prepared)) => Ok(prepared),
            Ok(Err(findings)) if findings.iter().any(|finding| finding.verdict == Verdict::Differs) => {
                refusal(sentences(&findings, Verdict::holds_up).join("\n"))
            }
            Ok(Err(findings)) => Ok(Prepared::Waiting(sentences(&findings, Verdict::holds_up))),
            Err(why) if why.is_transient() => Ok(Prepared::Waiting(vec![why.to_string()])),
            Err(why) => refusal(why.to_string()),
        }
    }

    /// Compares both clusters now. Returns what holds these topics up.
    async fn findings_for(
        self: &Arc<Self>,
        run: &Running,
        closed: &Closed,
        round: Round<'_>,
    ) -> Result<Vec<Finding>, SourceError> {
        let mut findings = syncing::round(self, run, round).await?;
        findings.extend(self.schema_findings(run));
        let image = self.host.image();
        let members =
            SortedSet::from_iter(plan::members(&image, &run.name).into_iter().map(|(topic, _)| &*topic.name));
        let names = SortedSet::from_iter(closed.names.iter().map(String::as_str));
        let is_meant = |topic: &str| names.contains(topic) || (closed.means_all && !members.contains(topic));
        Ok(findings.iter().filter(|it| it.verdict.holds_up()).filter_map(|it| it.within(is_meant)).collect())
    }

    /// The inner error has the findings that hold the promotion up.
    async fn try_promotion(
        self: &Arc<Self>,
        run: &Running,
        closed: &Closed,
    ) -> Result<Result<Prepared, Vec<Finding>>, SourceError> {
        let ends = source_ends(run, closed).await;
        let (reports, image) = (self.reports(&run.name).await, self.host.image());
        let stops = Vec::from_iter(closed.ids.iter().flat_map(|id| stops(&image, *id, &reports)));
        if !stops.is_empty() {
            return Ok(Err(merged(stops)));
        }
        let ends = ends?;
        let moving = moving(run, closed, &ends);
        let mut waits =
            Vec::from_iter(ends.iter().flat_map(|(id, ends)| hindrances(&image, *id, ends, &reports)));
        if !moving.is_empty() {
            waits.insert(
                0,
                format!("the source must have no new records for a second: {}", plan::listed(&moving)),
            );
        }
        if let Some((copier, since)) = self.schema_copier(run).zip(still_since(run, closed)) {
            waits.extend(crate::schemas::hindrance(&copier, since));
        }
        if !waits.is_empty() {
            return Ok(Ok(Prepared::Waiting(waits)));
        }
        let findings = self.findings_for(run, closed, Round::Last(&closed.names)).await?;
        if !findings.is_empty() {
            return Ok(Err(findings));
        }
        if source_ends(run, closed).await? != ends {
            return Ok(Ok(Prepared::Waiting(vec!["the source has just got new records".to_owned()])));
        }
        Ok(Ok(Prepared::Ready(Instant::now(), ends, reports)))
    }

    pub(crate) async fn fail_over(self: &Arc<Self>, run: &Running, scope: &Scope) -> Result<Answer, Refusal> {
        self.renew(run, scope)?;
        self.commit(|image| Ok((plan::keep_defaults(image, self.context(), &run.name), ()))).await?;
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

async fn fence(run: &Running, closed: &Closed) -> Result<(), SourceError> {
    run.source()?.0.fence(&closed.names).await?;
    run.syncing.attempts.lock().fenced.extend(closed.ids.iter().copied());
    Ok(())
}

async fn source_ends(run: &Running, closed: &Closed) -> Result<Vec<(TopicId, SourceEnds)>, SourceError> {
    let mut found = run.source()?.0.ends(&closed.names).await?;
    let mut ends = Vec::new();
    for (id, name) in closed.ids.iter().zip(&closed.names) {
        let of_topic = found.remove(name).unwrap_or(Err(NoEnds::Refused(ErrorCode::UnknownServerError)));
        ends.push((*id, of_topic.map_err(|why| why.error(name))?));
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
