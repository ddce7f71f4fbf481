//! One request and its answer, with the trouble that they meet.

use super::watched::{AnyRequest, ResponseSummary};
use super::{Connection, Proxy};
use crate::nodes::Running;
use crate::timeline::Fact;
use crate::trouble::plan::Sighting;
use crate::{Effect, Request, Trouble};
use bytes::Bytes;
use highwater_protocol::{ErrorCode, RequestHeader};

struct Exchange<'a> {
    frame: &'a Bytes,
    header: &'a RequestHeader,
    request: &'a dyn AnyRequest,
    seen: Sighting<'a>,
    trouble: Option<Trouble>,
    /// Empty if the request needs none; `None` if the connection breaks.
    answer: Option<Bytes>,
    outcome: ResponseSummary,
}

impl Exchange<'_> {
    fn effect(&self) -> Option<Effect> {
        self.trouble.as_ref().map(|trouble| trouble.effect)
    }

    fn sighting(&self) -> Sighting<'_> {
        Sighting { facts: &self.outcome.facts, ..self.seen }
    }

    const fn is_fetch(&self) -> bool {
        matches!(self.seen.request, Request::Fetch | Request::ShareFetch)
    }

    /// Errors and empty fetches come as often as timing has it, so nothing counts them.
    const fn counts(&self) -> bool {
        let is_idle = self.is_fetch() && self.outcome.facts.is_empty();
        self.answer.is_some() && !self.outcome.error.is_error() && !is_idle
    }

    fn is_heard(&self) -> bool {
        matches!(self.effect(), None | Some(Effect::Delay | Effect::Duplicate | Effect::Rebalance))
    }

    fn mishap(&self) -> Option<String> {
        match &self.trouble {
            Some(trouble) => Some(trouble.fate()),
            None if self.answer.is_none() => Some("gets no answer: its connection ends".to_owned()),
            // It is how every member learns its id.
            None if matches!(self.outcome.error, ErrorCode::None | ErrorCode::MemberIdRequired) => None,
            None => Some(format!("is answered with {}", self.outcome.error.name())),
        }
    }
}

const fn comes_first(effect: Effect) -> bool {
    matches!(effect, Effect::Refuse | Effect::LoseRequest | Effect::Rebalance)
}

impl Connection {
    pub(super) async fn exchange(
        &mut self,
        frame: &Bytes,
        header: &RequestHeader,
        request: &dyn AnyRequest,
    ) -> Option<()> {
        let (client, group) =
            (header.client_id.as_deref().unwrap_or_default(), request.sender().map(|it| it.0));
        let seen =
            Sighting { request: request.kind(), client, group, facts: &[], connection: 0, is_service: false };
        let mut it = Exchange {
            frame,
            header,
            request,
            seen,
            trouble: None,
            answer: None,
            outcome: ResponseSummary::default(),
        };
        self.meet_trouble(&mut it).await;
        if it.is_heard() {
            self.carry_out(&mut it).await?;
        }
        if it.counts() {
            let mut plan = self.proxy.shared.plan.lock();
            if it.trouble.is_none() {
                // Only its answer shows whether a fetch counts. It changes nothing, so it can still be refused.
                it.trouble =
                    plan.due(it.sighting(), |effect| !comes_first(effect) || seen.request == Request::Fetch);
            }
            if it.is_heard() {
                plan.succeeded(it.sighting());
            }
        }
        Self::record(&self.proxy, &self.context.running, &mut it).await;
        self.answer(it).await
    }

    /// Before the broker sees the request.
    async fn meet_trouble(&mut self, it: &mut Exchange<'_>) {
        let plan = &self.proxy.shared.plan;
        if it.seen.request == Request::Fetch || plan.lock().is_empty() {
            return;
        }
        it.outcome = it.request.refused(ErrorCode::NotEnoughReplicas, &mut self.context);
        let member = it.request.sender().filter(|(_, member)| !member.is_empty());
        it.trouble = plan.lock().due(it.sighting(), |effect| {
            comes_first(effect) && (effect != Effect::Rebalance || member.is_some())
        });
        if let (Some(Effect::Rebalance), Some((group, member))) = (it.effect(), member) {
            self.context.running.expire(group, member).await;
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
        if let Some((group, member)) =
            it.request.sender().filter(|(_, member)| it.counts() && !member.is_empty())
        {
            shared
                .members
                .lock()
                .entry(group.to_owned())
                .or_default()
                .insert(member.to_owned(), it.seen.client.to_owned());
        }
        if mishap.is_none() && it.outcome.facts.is_empty() {
            return;
        }
        let is_routine = mishap.is_none() && it.outcome.facts.iter().all(|fact| fact.place().is_some());
        if let Some(group) = it.seen.group.filter(|_| !is_routine) {
            shared.note_rebalances(running, group).await;
        }
        let mut facts = std::mem::take(&mut it.outcome.facts);
        facts.retain(|fact| it.is_heard() || !matches!(fact, Fact::Read { .. } | Fact::Assigned(_)));
        let mut journal = shared.journal.lock();
        journal.see_node(&running.node);
        journal.request(
            it.seen,
            proxy.machine.id,
            facts,
            mishap,
            it.trouble.as_ref().map(Trouble::to_string),
        );
    }

    async fn answer(&mut self, mut it: Exchange<'_>) -> Option<()> {
        if let Some(trouble) = it.trouble.clone() {
            match trouble.effect {
                // Kafka closes the connection of a producer that wants no answers.
                Effect::Refuse | Effect::TimeOut => {
                    it.answer = it
                        .request
                        .refusal_frame(it.header, trouble.code())
                        .filter(|_| it.request.awaits_answer());
                }
                Effect::LoseRequest | Effect::LoseAnswer => return None,
                Effect::Delay => tokio::time::sleep(trouble.time()).await,
                Effect::Duplicate => {
                    self.carry_out(&mut it).await?;
                    Self::record(&self.proxy, &self.context.running, &mut it).await;
                }
                Effect::KillNode => {
                    self.proxy.clone().kill_for(trouble.time());
                    return None;
                }
                Effect::Rebalance => {}
            }
        }
        self.client.send(&it.answer?).await
    }
}
