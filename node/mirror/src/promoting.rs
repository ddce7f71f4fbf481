//! Executes `highwater mirror promote` and `failover` on the active controller.
//!
//! Each command commits two batches of metadata. The first moves the topics to the phase `Promoting` or
//! `FailingOver`. The second moves them to `Promoted` or `FailedOver`, which makes them writable. If the
//! command dies in between, the first phase expires and copying resumes.
//!
//! A [job](crate::jobs) reads the source, which may be slow. The job only prepares a promotion, and only a
//! command that is still waiting commits it.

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

/// How long a successful readiness check stays valid. If the command receives an older result, the source is
/// read again.
const READY_TIME_MAX: Duration = Duration::from_secs(1);
/// How long a failover waits for the partition leaders to report the offsets at which they stopped copying.
const STOP_TIME_MAX: Duration = Duration::from_secs(3);
const STOP_PAUSE: Duration = Duration::from_millis(30);
const LAPSE_TICK: Duration = Duration::from_secs(1);

/// The state that persists between the attempts of promotions and failovers of one mirror.
#[derive(Default)]
pub(crate) struct Attempts {
    /// When a command last requested the promotion or failover of each topic. The operation expires if no
    /// command renews it.
    asked_at: SortedMap<TopicId, Instant>,
    /// Each topic's end offsets at the source, and the time since which they have been unchanged.
    ends: SortedMap<TopicId, (SourceEnds, Instant)>,
    fenced: SortedSet<TopicId>,
}

/// The topics of a promotion or failover command that are not writable yet.
#[derive(Clone)]
struct Closed {
    ids: Vec<TopicId>,
    names: Vec<String>,
    /// Whether the command named no topics, and so applies to all topics of the source.
    means_all: bool,
}

/// The result of one attempt to prepare a promotion: the conditions that it still waits for, or readiness.
enum Prepared {
    Waiting(Vec<String>),
    /// The copy was complete at the given time, so the topics can be promoted. Also holds the source's end
    /// offsets and the leaders' reports from that check.
    Ready(Instant, Vec<(TopicId, SourceEnds)>, Reports),
}

impl Mirrors {
    /// Records that a command is still waiting for the topics in `scope`, which postpones the expiry. Returns
    /// the topics that are not writable yet.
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
                "promoted with no missing records: {}",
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

    /// Makes one attempt to prepare a promotion. A problem that only an operator can fix is a rejection instead
    /// of a reason to wait, because producers are stopped while the command waits.
    async fn prepare(
        self: &Arc<Self>,
        run: &Running,
        closed: &Closed,
        fences: bool,
    ) -> Result<Prepared, Refusal> {
        let attempt = async {
            if fences && !closed.ids.iter().all(|id| run.syncing.attempts.lock().fenced.contains(id)) {
                // Do not fence the source's producers for a promotion that cannot succeed.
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

    /// Runs a sync round, and returns the findings that block the promotion of the `pending` topics.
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

    /// Checks whether the `pending` topics are ready for promotion. The outer error means that the source could
    /// not be read, and the inner error holds the findings that block the promotion.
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
        // Name the topics explicitly, because a topic that the mirror created in the meantime is not in the
        // `FailingOver` phase.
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

    /// Polls the leaders until all partitions of the `pending` topics have stopped copying, or
    /// `STOP_REPORT_TIMEOUT` has passed. Returns the reports of the partitions that stopped.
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

/// Records the latest end offsets at the source, and returns the topics whose end offsets have not been
/// unchanged for `STILLNESS` yet.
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

/// Returns the time since which the source's end offsets of all `pending` topics have been unchanged.
fn still_since(run: &Running, closed: &Closed) -> Option<Instant> {
    let attempts = run.syncing.attempts.lock();
    closed.ids.iter().filter_map(|id| Some(attempts.ends.get(id)?.1)).max()
}

/// The task that cancels a promotion or failover whose command has stopped retrying, so that copying resumes.
/// Sleeps without a timer while none is in progress.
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
                "cancelled a promotion because its command is no longer waiting; copying resumes"
            );
        }
        sleep(LAPSE_TICK).await;
    }
}
