//! Forwards one request and its response, and applies the fault that is due.

use super::upstream::is_long_poll;
use super::watched::{AnyRequest, ResponseSummary};
use super::{Connection, Proxy, hold};
use crate::faults::RequestInfo;
use crate::faults::armed::Injection;
use crate::faults::usage::SenderInfo;
use crate::nodes::RunningNode;
use crate::timeline::{Disruption, Fact, Failure, Rejoin};
use crate::{FaultEffect as Effect, Request};
use bytes::Bytes;
use highwater_protocol::{ErrorCode, RequestHeader};
use std::time::Duration;
use tokio::time::sleep;

/// A client whose records are withheld fetches again at once. This pause keeps it from spinning.
const HOLD_PAUSE: Duration = Duration::from_millis(50);

struct Exchange<'a> {
    frame: &'a Bytes,
    header: &'a RequestHeader,
    request: &'a dyn AnyRequest,
    info: RequestInfo<'a>,
    injection: Option<Injection>,
    /// Empty if the request needs none; `None` if the connection breaks.
    response: Option<Bytes>,
    summary: ResponseSummary,
}

impl Exchange<'_> {
    fn effect(&self) -> Option<Effect> {
        self.injection.as_ref().map(|injection| injection.fault.effect)
    }

    fn request_info(&self) -> RequestInfo<'_> {
        RequestInfo { facts: &self.summary.facts, ..self.info }
    }

    /// The member id in the request, if any.
    fn member(&self) -> Option<&str> {
        self.request.sender().map(|(_, member)| member).filter(|member| !member.is_empty())
    }

    const fn is_fetch(&self) -> bool {
        matches!(self.info.request, Request::Fetch | Request::ShareFetch)
    }

    /// Whether the request counts for `nth`. Errors and empty fetches do not, because their number depends on
    /// timing.
    const fn is_counted(&self) -> bool {
        let is_idle = self.is_fetch() && self.summary.facts.is_empty();
        self.response.is_some() && !self.summary.error.is_error() && !is_idle
    }

    fn is_response_delivered(&self) -> bool {
        !self.effect().is_some_and(Effect::withholds_response)
    }

    /// The injection that the timeline shows at this request. A `hold` appears only at its first request.
    fn displayed_injection(&self) -> Option<&Injection> {
        self.injection
            .as_ref()
            .filter(|injection| injection.is_first || injection.fault.effect != Effect::Hold)
    }

    fn disruption(&self) -> Disruption {
        let failure = match self.summary.error {
            _ if self.response.is_none() => Some(Failure::ConnectionEnded),
            // Every new member receives its id through this error.
            ErrorCode::None | ErrorCode::MemberIdRequired => None,
            code => Some(Failure::Error(code)),
        };
        let partitions =
            self.displayed_injection().map(|injection| injection.partitions.clone()).unwrap_or_default();
        Disruption {
            fault: self.displayed_injection().map(|injection| Box::new(injection.fault.clone())),
            position: self.injection.as_ref().map_or(0, |injection| injection.position),
            partitions,
            failure,
        }
    }

    /// A broker takes any sequence from a producer that it does not know yet, as Kafka does. So if a later write overtook a
    /// producer's first one, even an idempotent producer would lose its order.
    fn is_first_write_of_producer(&self) -> bool {
        self.summary.facts.iter().any(|fact| matches!(fact, Fact::Wrote(write) if write.is_first_of_producer))
    }
}

const fn precedes_execution(effect: Effect) -> bool {
    use Effect::{KillService, LoseRequest, Rebalance, Refuse, RefuseLate};
    matches!(effect, Refuse | RefuseLate | LoseRequest | Rebalance | KillService)
}

impl Connection {
    /// Describes a request from its connection and header alone.
    pub(super) fn request_info<'a>(&self, request: Request, header: &'a RequestHeader) -> RequestInfo<'a> {
        RequestInfo {
            request,
            client: header.client_id.as_deref().unwrap_or_default(),
            group: None,
            facts: &[],
            connection: self.id,
            role: self.proxy.role,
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
        let info = RequestInfo {
            group: request.sender().map(|(group, _)| group),
            ..self.request_info(request.kind(), header)
        };
        self.proxy.shared.journal.lock().request_received(info);
        let summary = ResponseSummary::default();
        let mut exchange =
            Exchange { frame, header, request, info, injection: None, response: None, summary };
        if info.request == Request::JoinGroup {
            let rejoin = if exchange.member().is_some() { Rejoin::SameMember } else { Rejoin::NewMember };
            self.proxy.shared.journal.lock().join_started(info, rejoin);
        }
        self.kill_state.lock().has_unrecorded_request = !is_long_poll(header.key);
        self.inject_before_execution(&mut exchange).await;
        if exchange.is_response_delivered() {
            self.execute(&mut exchange).await?;
        }
        let is_alive = !self.kill_state.lock().is_service_killed;
        if is_alive && exchange.is_counted() && exchange.injection.is_none() {
            self.inject_after_execution(&mut exchange);
        }
        if is_alive && exchange.is_counted() && exchange.is_response_delivered() {
            self.count_success(&exchange);
        }
        let dropped = match exchange.effect() {
            Some(Effect::Rebalance) if info.request == Request::Fetch => {
                self.proxy.shared.consumers.lock().senders_of(exchange.request_info())
            }
            _ => Vec::new(),
        };
        Self::record(&self.proxy, &self.context.running, &mut exchange).await;
        self.kill_state.lock().has_unrecorded_request = false;
        if self.kill_state.lock().is_service_killed {
            self.proxy.shared.services.wait_until_killed().await;
            return None;
        }
        self.proxy.shared.expire(dropped).await;
        self.respond(exchange).await
    }

    fn count_success(&self, exchange: &Exchange<'_>) {
        let info = exchange.request_info();
        let mut plan = self.proxy.shared.plan.lock();
        let sender = self.proxy.shared.consumers.lock().observe(info, exchange.member());
        plan.count_success(info, SenderInfo { has_weak_acks: exchange.request.has_weak_acks(), ..sender });
    }

    async fn inject_before_execution(&mut self, exchange: &mut Exchange<'_>) {
        let shared = &self.proxy.shared;
        if exchange.info.request == Request::Fetch || shared.plan.lock().is_empty() {
            return;
        }
        exchange.summary = exchange.request.summarize_error(ErrorCode::NotEnoughReplicas, &mut self.context);
        exchange.injection = shared.plan.lock().fire_due(exchange.request_info(), |effect| match effect {
            Effect::Rebalance => exchange.member().is_some(),
            Effect::RefuseLate => !exchange.is_first_write_of_producer(),
            Effect::KillService => shared.services.has_any(),
            other => precedes_execution(other),
        });
        if let (Some(Effect::Rebalance), Some((group, member))) =
            (exchange.effect(), exchange.request.sender())
        {
            self.context.running.expire(group, member).await;
        }
    }

    fn inject_after_execution(&self, exchange: &mut Exchange<'_>) {
        let shared = &self.proxy.shared;
        let is_fetch = exchange.info.request == Request::Fetch;
        let has_member = is_fetch && !shared.consumers.lock().senders_of(exchange.request_info()).is_empty();
        // Only the response shows whether a fetch counts. A fetch has no side effects, so it can still be refused.
        exchange.injection = shared.plan.lock().fire_due(exchange.request_info(), |effect| match effect {
            Effect::Rebalance => has_member,
            Effect::KillService => is_fetch && shared.services.has_any(),
            Effect::KillServiceAfter => shared.services.has_any(),
            other => is_fetch || !precedes_execution(other),
        });
        if let Some(injection) =
            exchange.injection.as_ref().filter(|injection| injection.fault.effect == Effect::Hold)
        {
            exchange.response = exchange.response.as_ref().map(|response| {
                hold::without(&injection.partitions, exchange.header, response, &self.context)
            });
            exchange.summary.facts.retain(|fact| {
                fact.partition().is_none_or(|partition| !injection.partitions.contains(partition))
            });
        }
    }

    async fn execute(&mut self, exchange: &mut Exchange<'_>) -> Option<()> {
        exchange.response = match exchange.request.expects_response() {
            false => self.broker.send(exchange.frame).await.map(|()| Bytes::new()),
            true => tokio::select! {
                biased;
                response = self.broker.round_trip(exchange.frame, Some(exchange.header)) => response,
                // Records do not count as delivered if the client has disconnected.
                () = self.client.closed(), if exchange.is_fetch() => return None,
            },
        };
        // A fault-free connection may have moved to a new incarnation of the node.
        self.context.running = self.broker.running.clone();
        exchange.summary = match &exchange.response {
            Some(response) if response.is_empty() => {
                exchange.request.summarize_error(ErrorCode::None, &mut self.context)
            }
            Some(response) => {
                exchange.request.summarize_response(exchange.header, response, &mut self.context)
            }
            None => exchange.request.summarize_error(ErrorCode::RequestTimedOut, &mut self.context),
        };
        Some(())
    }

    async fn record(proxy: &Proxy, running: &RunningNode, exchange: &mut Exchange<'_>) {
        let shared = &proxy.shared;
        let disruption = exchange.disruption();
        if exchange.is_counted()
            && let Some((group, member)) = exchange.info.group.zip(exchange.member())
        {
            let mut members = shared.members.lock();
            members
                .entry(group.to_owned())
                .or_default()
                .insert(member.to_owned(), exchange.info.client.to_owned());
        }
        let has_succeeded = disruption.describe().is_none();
        if has_succeeded && exchange.summary.facts.is_empty() {
            return;
        }
        let is_routine =
            has_succeeded && exchange.summary.facts.iter().all(|fact| fact.partition().is_some());
        if !is_routine && let Some(group) = exchange.info.group {
            shared.record_rebalances(running, group).await;
        }
        let mut facts = std::mem::take(&mut exchange.summary.facts);
        facts.retain(|fact| {
            exchange.is_response_delivered() || !matches!(fact, Fact::Read { .. } | Fact::Assigned(_))
        });
        shared.decode(&mut facts).await;
        let mut journal = shared.journal.lock();
        journal.observe_node(&running.node);
        journal.request(exchange.info, proxy.machine.id, facts, disruption);
    }

    async fn respond(&mut self, mut exchange: Exchange<'_>) -> Option<()> {
        let Some(injection) = exchange.injection.clone() else {
            return self.client.send(&exchange.response?).await;
        };
        self.proxy.shared.journal.lock().fault_applied();
        match injection.fault.effect {
            Effect::Refuse | Effect::RefuseLate | Effect::TimeOut => {
                if injection.fault.effect == Effect::RefuseLate {
                    injection.sleep().await;
                }
                // With `acks=0`, Kafka signals an error by closing the connection.
                if !exchange.request.expects_response() {
                    return None;
                }
                let code = injection.fault.error_code();
                exchange.response = match exchange.info.request {
                    Request::Fetch => Some(hold::refused(code, exchange.header, &exchange.response?)),
                    _ => exchange.request.refusal_frame(exchange.header, code),
                };
            }
            Effect::LoseRequest | Effect::LoseResponse => return None,
            Effect::Delay => injection.sleep().await,
            Effect::Hold => sleep(HOLD_PAUSE).await,
            Effect::Duplicate => {
                self.execute(&mut exchange).await?;
                Self::record(&self.proxy, &self.context.running, &mut exchange).await;
            }
            Effect::KillNode => {
                drop(exchange);
                self.proxy.clone().kill_node(injection).await;
                return None;
            }
            Effect::KillService | Effect::KillServiceAfter => {
                self.proxy.shared.kill_services();
                self.proxy.shared.services.wait_until_killed().await;
                return None;
            }
            Effect::Rebalance | Effect::MorePartitions => {}
        }
        // The effect has lasted until now.
        self.proxy.shared.journal.lock().fault_applied();
        self.client.send(&exchange.response?).await
    }
}
