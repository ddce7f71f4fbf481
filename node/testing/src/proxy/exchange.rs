//! One request and its answer, with the trouble that they meet.

use super::watched::{AnyRequest, ResponseSummary};
use super::{Connection, Proxy, hold};
use crate::nodes::Running;
use crate::timeline::{Fact, Failure, Mishap, Rejoin};
use crate::trouble::plan::{Met, Sighting};
use crate::{FaultEffect as Effect, Request};
use bytes::Bytes;
use highwater_protocol::{ErrorCode, RequestHeader};
use std::time::Duration;
use tokio::time::sleep;

/// A client whose records are held asks again at once. This pause keeps it from spinning.
const HOLD_PAUSE: Duration = Duration::from_millis(50);

struct Exchange<'a> {
    frame: &'a Bytes,
    header: &'a RequestHeader,
    request: &'a dyn AnyRequest,
    seen: Sighting<'a>,
    trouble: Option<Met>,
    /// Empty if the request needs none; `None` if the connection breaks.
    answer: Option<Bytes>,
    outcome: ResponseSummary,
}

impl Exchange<'_> {
    fn effect(&self) -> Option<Effect> {
        self.trouble.as_ref().map(|met| met.fault.effect)
    }

    fn sighting(&self) -> Sighting<'_> {
        Sighting { facts: &self.outcome.facts, ..self.seen }
    }

    /// The id of the member that has sent it.
    fn member(&self) -> Option<&str> {
        self.request.sender().map(|(_, member)| member).filter(|member| !member.is_empty())
    }

    const fn is_fetch(&self) -> bool {
        matches!(self.seen.request, Request::Fetch | Request::ShareFetch)
    }

    /// Errors and empty fetches come as often as timing has it, so nothing counts them.
    const fn counts(&self) -> bool {
        let is_idle = self.is_fetch() && self.outcome.facts.is_empty();
        self.answer.is_some() && !self.outcome.error.is_error() && !is_idle
    }

    /// Whether the client gets the broker's answer.
    fn is_heard(&self) -> bool {
        use Effect::{Delay, Duplicate, Hold, MorePartitions, Rebalance};
        matches!(self.effect(), None | Some(Delay | Duplicate | Rebalance | Hold | MorePartitions))
    }

    /// The trouble that the timeline shows at this request. One that holds records is shown once.
    fn shown_trouble(&self) -> Option<&Met> {
        self.trouble.as_ref().filter(|met| met.is_first || met.fault.effect != Effect::Hold)
    }

    fn mishap(&self) -> Mishap {
        let failure = match self.outcome.error {
            _ if self.answer.is_none() => Some(Failure::ConnectionEnded),
            // It is how every member learns its id.
            ErrorCode::None | ErrorCode::MemberIdRequired => None,
            code => Some(Failure::Error(code)),
        };
        let places = self.shown_trouble().map(|met| met.places.clone()).unwrap_or_default();
        Mishap { trouble: self.shown_trouble().map(|met| Box::new(met.fault.clone())), places, failure }
    }

    /// A broker takes any sequence from a producer that it does not know yet, as Kafka does. So if a later write overtook a
    /// producer's first one, even an idempotent producer would lose its order.
    fn is_first_write_of_producer(&self) -> bool {
        self.outcome.facts.iter().any(|fact| matches!(fact, Fact::Wrote(write) if write.is_first_of_producer))
    }
}

/// Whether the effect comes before the broker sees the request.
const fn comes_first(effect: Effect) -> bool {
    use Effect::{KillService, LoseRequest, Rebalance, Refuse, RefuseLate};
    matches!(effect, Refuse | RefuseLate | LoseRequest | Rebalance | KillService)
}

impl Connection {
    /// What the connection and the header tell about a request.
    pub(super) fn sighting<'a>(&self, request: Request, header: &'a RequestHeader) -> Sighting<'a> {
        Sighting {
            request,
            client: header.client_id.as_deref().unwrap_or_default(),
            group: None,
            facts: &[],
            connection: self.number,
            is_service: self.proxy.is_for_services,
            library: self.library.unwrap_or_default(),
            is_established: self.is_established,
        }
    }

    pub(super) async fn exchange(
        &mut self,
        frame: &Bytes,
        header: &RequestHeader,
        request: &dyn AnyRequest,
    ) -> Option<()> {
        let seen = Sighting {
            group: request.sender().map(|(group, _)| group),
            ..self.sighting(request.kind(), header)
        };
        let outcome = ResponseSummary::default();
        let mut it = Exchange { frame, header, request, seen, trouble: None, answer: None, outcome };
        if seen.request == Request::JoinGroup {
            let rejoin = if it.member().is_some() { Rejoin::SameMember } else { Rejoin::NewMember };
            self.proxy.shared.journal.lock().join_began(seen, rejoin);
        }
        self.meet_trouble_before(&mut it).await;
        if it.is_heard() {
            self.carry_out(&mut it).await?;
        }
        if it.counts() && it.trouble.is_none() {
            self.meet_trouble_after(&mut it);
        }
        if it.counts() && it.is_heard() {
            let sender = self.proxy.shared.readers.lock().see(it.sighting(), it.member());
            self.proxy.shared.plan.lock().succeeded(it.sighting(), sender);
        }
        let dropped = match it.effect() {
            Some(Effect::Rebalance) if seen.request == Request::Fetch => {
                self.proxy.shared.readers.lock().senders_of(it.sighting())
            }
            _ => Vec::new(),
        };
        Self::record(&self.proxy, &self.context.running, &mut it).await;
        self.proxy.shared.expire(dropped).await;
        self.answer(it).await
    }

    /// Before the broker sees the request.
    async fn meet_trouble_before(&mut self, it: &mut Exchange<'_>) {
        let shared = &self.proxy.shared;
        if it.seen.request == Request::Fetch || shared.plan.lock().is_empty() {
            return;
        }
        it.outcome = it.request.refused(ErrorCode::NotEnoughReplicas, &mut self.context);
        it.trouble = shared.plan.lock().due(it.sighting(), |effect| match effect {
            Effect::Rebalance => it.member().is_some(),
            Effect::RefuseLate => !it.is_first_write_of_producer(),
            Effect::KillService => shared.services.has_any(),
            other => comes_first(other),
        });
        if let (Some(Effect::Rebalance), Some((group, member))) = (it.effect(), it.request.sender()) {
            self.context.running.expire(group, member).await;
        }
    }

    /// After the broker has carried out the request.
    fn meet_trouble_after(&self, it: &mut Exchange<'_>) {
        let (shared, is_fetch) = (&self.proxy.shared, it.seen.request == Request::Fetch);
        let has_member = is_fetch && !shared.readers.lock().senders_of(it.sighting()).is_empty();
        // Only its answer shows whether a fetch counts. It changes nothing, so it can still be refused.
        it.trouble = shared.plan.lock().due(it.sighting(), |effect| match effect {
            Effect::Rebalance => has_member,
            Effect::KillService => is_fetch && shared.services.has_any(),
            Effect::KillServiceAfter => shared.services.has_any(),
            other => is_fetch || !comes_first(other),
        });
        if let Some(met) = it.trouble.as_ref().filter(|met| met.fault.effect == Effect::Hold) {
            it.answer =
                it.answer.as_ref().map(|answer| hold::without(&met.places, it.header, answer, &self.context));
            it.outcome.facts.retain(|fact| fact.place().is_none_or(|place| !met.places.contains(place)));
        }
    }

    async fn carry_out(&mut self, it: &mut Exchange<'_>) -> Option<()> {
        it.answer = match it.request.awaits_answer() {
            false => self.broker.send(it.frame).await.map(|()| Bytes::new()),
            true => tokio::select! {
                biased;
                answer = self.broker.ask(it.frame) => answer,
                // Records that reach nobody are not delivered.
                () = self.client.closed(), if it.is_fetch() => return None,
            },
        };
        it.outcome = match &it.answer {
            Some(answer) if answer.is_empty() => it.request.refused(ErrorCode::None, &mut self.context),
            Some(answer) => it.request.answered(it.header, answer, &mut self.context),
            None => it.request.refused(ErrorCode::RequestTimedOut, &mut self.context),
        };
        Some(())
    }

    async fn record(proxy: &Proxy, running: &Running, it: &mut Exchange<'_>) {
        let (shared, mishap) = (&proxy.shared, it.mishap());
        if let (Some(group), Some(member)) = (it.seen.group, it.member().filter(|_| it.counts())) {
            let mut members = shared.members.lock();
            members.entry(group.to_owned()).or_default().insert(member.to_owned(), it.seen.client.to_owned());
        }
        let went_well = mishap.words().is_none();
        if went_well && it.outcome.facts.is_empty() {
            return;
        }
        let is_routine = went_well && it.outcome.facts.iter().all(|fact| fact.place().is_some());
        if let Some(group) = it.seen.group.filter(|_| !is_routine) {
            shared.note_rebalances(running, group).await;
        }
        let mut facts = std::mem::take(&mut it.outcome.facts);
        facts.retain(|fact| it.is_heard() || !matches!(fact, Fact::Read { .. } | Fact::Assigned(_)));
        shared.decode(&mut facts).await;
        let mut journal = shared.journal.lock();
        journal.see_node(&running.node);
        journal.request(it.seen, proxy.machine.id, facts, mishap);
    }

    async fn answer(&mut self, mut it: Exchange<'_>) -> Option<()> {
        let Some(Met { fault, .. }) = it.trouble.clone() else { return self.client.send(&it.answer?).await };
        match fault.effect {
            Effect::Refuse | Effect::RefuseLate | Effect::TimeOut => {
                if fault.effect == Effect::RefuseLate {
                    sleep(fault.time()).await;
                }
                // Kafka closes the connection of a producer that wants no answers.
                it.answer =
                    it.request.refusal_frame(it.header, fault.code()).filter(|_| it.request.awaits_answer());
            }
            Effect::LoseRequest | Effect::LoseAnswer => return None,
            Effect::Delay => sleep(fault.time()).await,
            Effect::Hold => sleep(HOLD_PAUSE).await,
            Effect::Duplicate => {
                self.carry_out(&mut it).await?;
                Self::record(&self.proxy, &self.context.running, &mut it).await;
            }
            Effect::KillNode => {
                self.proxy.clone().kill_for(fault.time());
                return None;
            }
            Effect::KillService | Effect::KillServiceAfter => {
                self.proxy.shared.kill_services();
                self.proxy.shared.services.until_dead().await;
                return None;
            }
            Effect::Rebalance | Effect::MorePartitions => {}
        }
        self.client.send(&it.answer?).await
    }
}
