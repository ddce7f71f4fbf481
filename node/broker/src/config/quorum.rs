//! Parses `controller.quorum.voters` and `controller.quorum.bootstrap.servers`, which give the addresses of the
//! metadata quorum.
//!
//! Kafka's controllers are reached at a listener in `controller.listener.names`. Highwater's nodes communicate
//! through `highwater.peer.listener`, which defaults to the first of those listeners.

use super::listeners::{self, ListenerSettingError};
use super::{InitialController, Roles, effective};
use highwater_core::config::{ConfigMap, split_list};
use highwater_core::ids::BrokerId;
use highwater_input::AddressError;
use highwater_input::HostPort;

const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP: &str = "controller.quorum.bootstrap.servers";

/// An invalid list of voters or bootstrap servers.
#[derive(Debug, thiserror::Error)]
pub(super) enum QuorumSettingError {
    #[error("{VOTERS}: '{entry}' is not ID@HOST:PORT")]
    MalformedVoter { entry: String },
    #[error("{VOTERS} names node {0} twice")]
    DuplicateVoter(BrokerId),
    #[error(
        "process.roles={roles} lets node {id} vote, but it is not one of the voters: {VOTERS}={voter_list}"
    )]
    ControllerNotVoter { id: BrokerId, roles: Roles, voter_list: String },
    #[error(
        "process.roles={roles} does not let node {id} vote, but it is one of the voters: {VOTERS}={voter_list}"
    )]
    VoterNotController { id: BrokerId, roles: Roles, voter_list: String },
    #[error("{BOOTSTRAP}: {0}")]
    MalformedServer(#[source] AddressError),
    #[error("{BOOTSTRAP}: '{entry}' is nowhere to connect to")]
    IncompleteServer { entry: String },
}

/// Parses `controller.quorum.voters` from the node's static settings `fixed`. The result is empty if the
/// setting is unset.
pub(super) fn voters(fixed: &ConfigMap) -> Result<Vec<InitialController>, QuorumSettingError> {
    let mut voters: Vec<InitialController> = Vec::new();
    for entry in split_list(effective(fixed, VOTERS).unwrap_or_default()) {
        let voter: Option<InitialController> = entry.parse().ok();
        let voter = voter
            .filter(|voter| voter.directory_id.is_none())
            .ok_or_else(|| QuorumSettingError::MalformedVoter { entry: entry.to_owned() })?;
        if voters.iter().any(|known| known.id == voter.id) {
            return Err(QuorumSettingError::DuplicateVoter(voter.id));
        }
        voters.push(voter);
    }
    Ok(voters)
}

/// Checks, as Kafka does, that the node is among the configured voters if and only if it has the controller
/// role. An empty voter list always passes. Called only if the id and the roles are both set explicitly.
pub(super) fn check_roles(
    id: BrokerId,
    roles: Roles,
    voters: &[InitialController],
) -> Result<(), QuorumSettingError> {
    let is_voter = voters.iter().any(|voter| voter.id == id);
    let voter_list = InitialController::join(voters);
    match (roles.controller, is_voter) {
        (true, false) if !voters.is_empty() => {
            Err(QuorumSettingError::ControllerNotVoter { id, roles, voter_list })
        }
        (false, true) => Err(QuorumSettingError::VoterNotController { id, roles, voter_list }),
        _ => Ok(()),
    }
}

/// Returns the bind address of the first listener in `controller.listener.names`, and its advertised address if
/// it has one. That listener is the default for connections between nodes. Returns `None` if the node's static
/// settings `fixed` name no controller listener, or `listeners` lacks it.
pub(super) fn controller_listener(
    fixed: &ConfigMap,
) -> Result<Option<(HostPort, Option<HostPort>)>, ListenerSettingError> {
    let text = |name| effective(fixed, name).unwrap_or_default();
    let names: Vec<String> =
        split_list(text("controller.listener.names")).map(str::to_ascii_uppercase).collect();
    let Some(first) = names.first() else { return Ok(None) };
    let address_in = |setting: &'static str| -> Result<Option<HostPort>, ListenerSettingError> {
        // The advertised address may omit the port, but the bind address may not.
        let port = |name: &str| (setting == "advertised.listeners" || name != first).then_some(0);
        let endpoints = listeners::endpoints(setting, text(setting), port)?;
        Ok(endpoints.into_iter().find(|(name, _)| name == first).map(|(_, address_in)| address_in))
    };
    let advertised = address_in("advertised.listeners")?;
    Ok(address_in("listeners")?.map(|bind| (bind, advertised)))
}

/// Parses `controller.quorum.bootstrap.servers` from the node's static settings `fixed`, omitting duplicates
/// and this node's `own` addresses.
pub(super) fn bootstrap_servers(
    fixed: &ConfigMap,
    own: &[&HostPort],
) -> Result<Vec<HostPort>, QuorumSettingError> {
    let mut servers: Vec<HostPort> = Vec::new();
    for entry in split_list(effective(fixed, BOOTSTRAP).unwrap_or_default()) {
        let server = entry.parse::<HostPort>().map_err(QuorumSettingError::MalformedServer)?;
        if server.host.is_empty() || server.port == 0 {
            return Err(QuorumSettingError::IncompleteServer { entry: entry.to_owned() });
        }
        if !own.iter().any(|own| is_own_address(own, &server)) && !servers.contains(&server) {
            servers.push(server);
        }
    }
    Ok(servers)
}

/// Whether `server` names this node's listener `own`. The ports must be equal. The hosts must be equal too,
/// unless `server` is a loopback address and `own` is a loopback or wildcard address. Does not resolve host
/// names.
fn is_own_address(own: &HostPort, server: &HostPort) -> bool {
    let is_loopback = |host: &str| matches!(host, "localhost" | "127.0.0.1" | "::1");
    let (own_host, server_host) = (own.host.to_ascii_lowercase(), server.host.to_ascii_lowercase());
    let is_same_host = own_host == server_host
        || (is_loopback(&server_host) && (is_loopback(&own_host) || own.is_wildcard()));
    own.port == server.port && is_same_host
}
