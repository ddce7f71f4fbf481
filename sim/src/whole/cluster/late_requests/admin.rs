//! The round of a request that a broker forwards to the active controller.
//!
//! The client requests a change, which the network delays. As an operator would after a timeout, the client then
//! repeats the change, and later reverts it. The reverted state must be final.

use super::round::{Round, RoundConnections, RoundOrigin, active_controller};
use crate::shared::scenario::ForwardedChange;
use crate::whole::workload::patient;
use highwater_client::Connection;
use highwater_core::ids::{BrokerId, LeaderEpoch};
use highwater_core::metadata::resource_type::GROUP;
use highwater_core::metadata::{ConfigResource, MetadataImage};
use highwater_core::security::{Acl, AclFilter, Operation, PatternType, Permission, ResourceType};
use highwater_protocol::{ErrorCode, messages as wire};
use std::time::Duration;

/// The timeout of the delayed request.
const TIMEOUT: Duration = Duration::from_millis(400);

/// The timeout of the client's other requests. They may wait behind the delayed one.
const LONG_TIMEOUT: Duration = Duration::from_secs(3);

/// The delay that the network and timers may add to a deadline.
const SLACK: Duration = Duration::from_millis(300);

/// How long a broker may defer a response until it has applied the change.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// How often the client repeats a request that times out.
const TRIES_MAX: usize = 6;

/// The number of polls, 100 ms apart, for the controller to publish an acknowledged change.
const POLLS_MAX: usize = 30;

const SETTING: &str = "share.delivery.count.limit";

/// The operation of IncrementalAlterConfigs that removes a setting.
const DELETE_OPERATION: i8 = 1;

/// Whether the round's topic, setting or ACL exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Presence {
    Present,
    Absent,
}

/// The active controller and its quorum epoch.
type ControllerTerm = (BrokerId, LeaderEpoch);

pub(super) async fn run(mut round: Round) -> Option<()> {
    let (receiver, _) = controller_term(&round)?;
    let RoundConnections { forwarder, follow_up } = round.connect(receiver).await?;
    let is_deletion = round.fault.change == ForwardedChange::DeleteTopic;
    let [initial, changed] = if is_deletion {
        [Presence::Present, Presence::Absent]
    } else {
        [Presence::Absent, Presence::Present]
    };
    if is_deletion {
        establish(&round, &forwarder, initial).await?;
    }
    let requests = async {
        send_delayed(&round, &forwarder, changed).await?;
        // The forwarder orders its requests only on the connection to one controller.
        let term = controller_term(&round)?;
        establish(&round, &follow_up, changed).await?;
        establish(&round, &follow_up, initial).await?;
        Some(term)
    };
    let term = round.with_fault(requests).await?;
    check_final_state(&round, term, initial).await?;
    if is_deletion {
        // The round is complete even if its topic remains.
        let _ = establish(&round, &follow_up, Presence::Absent).await;
    }
    Some(())
}

fn controller_term(round: &Round) -> Option<ControllerTerm> {
    let node = active_controller(&round.client.world)?;
    Some((node.id(), node.controller().epoch()?))
}

/// Sends the request that the network delays, and checks the time of its response (O96).
async fn send_delayed(round: &Round, connection: &Connection, target: Presence) -> Option<()> {
    let (code, time) = patient::timed(&round.client.world, send(round, connection, target, TIMEOUT)).await;
    let code = code?;
    let is_timeout = code == ErrorCode::RequestTimedOut;
    let is_early = is_timeout && time.elapsed < TIMEOUT;
    // Only scenarios shorten the timeout of the requests that have none of their own.
    let has_timeout = round.origin == RoundOrigin::Scripted
        || matches!(round.fault.change, ForwardedChange::CreateTopic | ForwardedChange::DeleteTopic);
    let limit = if is_timeout { TIMEOUT + SLACK } else { TIMEOUT + APPLY_TIMEOUT + SLACK };
    let is_late = has_timeout && time.exceeds(limit);
    let violation =
        format!("a request with a timeout of {TIMEOUT:?} received {code} after {:?}", time.elapsed);
    round.ensure("O96", !is_early && !is_late, violation)
}

/// Requests the state `target` until a response confirms it. Returns `None` after any error except a timeout.
async fn establish(round: &Round, connection: &Connection, target: Presence) -> Option<()> {
    let redundant = match target {
        Presence::Present => ErrorCode::TopicAlreadyExists,
        Presence::Absent => ErrorCode::UnknownTopicOrPartition,
    };
    for _ in 0..TRIES_MAX {
        let code = send(round, connection, target, LONG_TIMEOUT).await?;
        if code != ErrorCode::RequestTimedOut {
            return (code == ErrorCode::None || code == redundant).then_some(());
        }
    }
    None
}

/// Checks that the resource is in the state that was acknowledged last. Returns `None` without a violation if
/// the controller's term is no longer `term`.
async fn check_final_state(round: &Round, term: ControllerTerm, expected: Presence) -> Option<()> {
    for _ in 0..POLLS_MAX {
        (controller_term(round)? == term).then_some(())?;
        if presence(round, &active_controller(&round.client.world)?.image()) == expected {
            round.client.record(format_args!("{} stays {expected:?}", round.name));
            return Some(());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let violation = format!("a late request has undone the acknowledged change to {expected:?}");
    round.ensure(round.overwrite_oracle(), false, violation)
}

fn presence(round: &Round, image: &MetadataImage) -> Presence {
    let is_present = match round.fault.change {
        ForwardedChange::SetConfig => {
            image.config(&ConfigResource::Group(round.name.clone())).contains_key(SETTING)
        }
        ForwardedChange::CreateAcl => image.security().acls.iter().any(|acl| acl.name == round.name),
        _ => image.topic(&round.name).is_some(),
    };
    if is_present { Presence::Present } else { Presence::Absent }
}

/// Requests the state `target` once, and returns the response's error code. Only requests for topics can carry
/// `timeout`.
async fn send(
    round: &Round,
    connection: &Connection,
    target: Presence,
    timeout: Duration,
) -> Option<ErrorCode> {
    let name = round.name.clone();
    let code = match round.fault.change {
        ForwardedChange::SetConfig => Box::pin(send_setting(connection, name, target)).await,
        ForwardedChange::CreateAcl => Box::pin(send_acl(connection, name, target)).await,
        _ => Box::pin(send_topic(connection, name, target, timeout.as_millis() as i32)).await,
    };
    round.client.record(format_args!("make {} {target:?}: {code:?}", round.name));
    code
}

async fn send_topic(
    connection: &Connection,
    name: String,
    target: Presence,
    timeout_ms: i32,
) -> Option<ErrorCode> {
    if target == Presence::Present {
        let topic =
            wire::CreatableTopic { name, num_partitions: 1, replication_factor: -1, ..Default::default() };
        let request = wire::CreateTopicsRequest { topics: vec![topic], timeout_ms, validate_only: false };
        return Some(connection.send(&request).await.ok()?.topics.first()?.error_code);
    }
    let topics = vec![wire::DeleteTopicState { name: Some(name), ..Default::default() }];
    let request = wire::DeleteTopicsRequest { topics, timeout_ms, ..Default::default() };
    Some(connection.send(&request).await.ok()?.responses.first()?.error_code)
}

/// Sets a setting of the group `resource_name` with AlterConfigs, or removes it with IncrementalAlterConfigs.
async fn send_setting(connection: &Connection, resource_name: String, target: Presence) -> Option<ErrorCode> {
    if target == Presence::Present {
        let configs = vec![wire::AlterableConfig { name: SETTING.into(), value: Some("3".into()) }];
        let resources = vec![wire::AlterConfigsResource { resource_type: GROUP, resource_name, configs }];
        let request = wire::AlterConfigsRequest { resources, validate_only: false };
        return Some(connection.send(&request).await.ok()?.responses.first()?.error_code);
    }
    let configs = vec![wire::IncrementalAlterConfigsRequestAlterableConfig {
        name: SETTING.into(),
        config_operation: DELETE_OPERATION,
        value: None,
    }];
    let resources =
        vec![wire::IncrementalAlterConfigsRequestResource { resource_type: GROUP, resource_name, configs }];
    let request = wire::IncrementalAlterConfigsRequest { resources, validate_only: false };
    Some(connection.send(&request).await.ok()?.responses.first()?.error_code)
}

async fn send_acl(connection: &Connection, name: String, target: Presence) -> Option<ErrorCode> {
    let acl = Acl {
        resource_type: ResourceType::Topic,
        pattern: PatternType::Literal,
        name,
        principal: "User:delayed".into(),
        host: "*".into(),
        operation: Operation::Read,
        permission: Permission::Allow,
    };
    if target == Presence::Present {
        let request = wire::CreateAclsRequest { creations: vec![acl.to_creation()] };
        return Some(connection.send(&request).await.ok()?.results.first()?.error_code);
    }
    let request = wire::DeleteAclsRequest { filters: vec![AclFilter::delete_exactly(&acl)] };
    Some(connection.send(&request).await.ok()?.filter_results.first()?.error_code)
}
