//! Keeps a node from opening a port that undoes the security of its other ports.
//!
//! A node whose settings name no other node closes its peer port instead of refusing to start. Only the metadata can
//! show that such a node has a cluster after all, so the start ends with `Node::check_confinement`.

use super::peer_access::{LOGIN, TLS};
use super::{ConfigError, HostPort, InitialController, ListenerAccessTable, NodeConfig, SettingUsage};

const OPEN_PEER_PORT: &str = "clients must authenticate, but anyone could join the cluster through the peer port: set \
    highwater.peer.tls=required or highwater.peer.login=required on all nodes. To leave the port open, set \
    highwater.peer.login=none";
const UNADVERTISED_PEER_PORT: &str = "this node's cluster has other nodes, but its settings name none, so its peer \
    port would listen only on loopback: set highwater.peer.advertised.listener to the address that they connect to";

/// The restrictions of a peer port that only a node without a cluster can work with. Each is the text of the error
/// for a node that has a cluster.
#[derive(Debug)]
pub struct PeerConfinement(pub(crate) Vec<String>);

impl NodeConfig {
    /// Prepares the ports of a node that is about to start. `initial_controllers` are those from the command line.
    ///
    /// Fails if a port accepts OAuth tokens of any issuer, or if the peer port of a cluster bypasses the authentication
    /// of clients, unless a setting says so. Commands that only contact a running node must not call this method.
    pub fn confine_ports(
        &mut self,
        initial_controllers: &[InitialController],
    ) -> Result<PeerConfinement, ConfigError> {
        let mut errors = Vec::from_iter(SettingUsage::from_config(self).unverified_issuers(&self.fixed));
        let controllers = if initial_controllers.is_empty() { &self.voters } else { initial_controllers };
        let is_alone = self.roles.broker
            && self.roles.controller
            && self.bootstrap_servers.is_empty()
            && controllers.iter().all(|controller| controller.id == self.node_id);
        let mut restrictions = Vec::new();
        if is_alone && self.peer.is_wildcard() {
            // An address beyond loopback invites other nodes.
            let listed = controllers.first().map(|own| HostPort { host: own.host.clone(), port: own.port });
            match self.peer_advertised.clone().or(listed) {
                Some(advertised) if advertised.is_loopback() => self.peer.host = advertised.host,
                Some(_) => {}
                None => {
                    self.peer.host = "127.0.0.1".to_owned();
                    restrictions.push(UNADVERTISED_PEER_PORT.to_owned());
                }
            }
        }
        let is_chosen = self.fixed.contains_key(TLS) || self.fixed.contains_key(LOGIN);
        if self.access.must_clients_authenticate && !self.access.nodes.requires_authentication() && !is_chosen
        {
            // Without an account in the settings, only this process knows the password.
            self.fixed.insert(LOGIN.to_owned(), "required".to_owned());
            if is_alone { &mut restrictions } else { &mut errors }.push(OPEN_PEER_PORT.to_owned());
        }
        let outdated = self.access.warning();
        self.warnings.retain(|warning| Some(warning) != outdated.as_ref());
        self.access = ListenerAccessTable::from_config(self);
        self.warnings.extend(self.access.warning());
        if errors.is_empty() { Ok(PeerConfinement(restrictions)) } else { Err(ConfigError(errors)) }
    }
}

#[cfg(test)]
mod tests {
    use super::super::ConfigLoader;
    use super::*;

    const SASL: &str = "listeners=SASL_PLAINTEXT://:1 sasl.enabled.mechanisms=SCRAM-SHA-512";
    const VOTERS: &str = "controller.quorum.voters=1@a:2,2@b:2";
    const ACLS: &str = "authorizer.class.name=StandardAuthorizer";

    fn confined(settings: &str) -> Result<NodeConfig, ConfigError> {
        let mut config =
            settings.split(' ').fold(ConfigLoader::new(), ConfigLoader::set_argument).finish().unwrap();
        config.confine_ports(&[]).map(|_| config)
    }

    #[test]
    fn a_secured_node_of_a_cluster_refuses_an_open_peer_port_that_nobody_chose() {
        let mixed = format!("{SASL} listeners=SASL_PLAINTEXT://:1,PLAINTEXT://:3");
        for settings in [
            format!("{SASL} {VOTERS}"),
            format!("{SASL} controller.quorum.bootstrap.servers=b:2"),
            format!("listeners=SSL://:1 ssl.client.auth=required {VOTERS}"),
            format!("{mixed} {ACLS} {VOTERS}"),
            format!("process.roles=controller {ACLS}"),
        ] {
            assert_eq!(confined(&settings).unwrap_err().to_string(), OPEN_PEER_PORT, "{settings}");
            for choice in ["login=none", "tls=accepted", "login=required"] {
                confined(&format!("{settings} highwater.peer.{choice}")).unwrap();
            }
        }
        for open in [mixed.as_str(), ACLS, "listeners=SSL://:1", "process.roles=controller"] {
            assert!(!confined(&format!("{open} {VOTERS}")).unwrap().access.nodes.requires_authentication());
        }
    }

    #[test]
    fn a_secured_node_without_a_cluster_closes_its_peer_port() {
        for settings in [SASL.to_owned(), format!("{SASL} controller.quorum.voters=1@a:2")] {
            let config = confined(&settings).unwrap();
            assert!(config.access.nodes.requires_authentication());
            assert_eq!(config.warnings, [""; 0]);
        }
    }

    #[test]
    fn only_a_node_that_expects_other_nodes_listens_for_them_on_all_interfaces() {
        for (settings, expected) in [
            ("node.id=1", "127.0.0.1:2"),
            ("controller.quorum.voters=1@localhost:2", "localhost:2"),
            ("controller.quorum.voters=1@a:2", "0.0.0.0:2"),
            ("highwater.peer.advertised.listener=a:2", "0.0.0.0:2"),
            ("controller.quorum.bootstrap.servers=b:2", "0.0.0.0:2"),
            ("process.roles=controller", "0.0.0.0:2"),
            (VOTERS, "0.0.0.0:2"),
        ] {
            let config = confined(&format!("highwater.peer.listener=0.0.0.0:2 {settings}")).unwrap();
            assert_eq!(config.peer.to_string(), expected, "{settings}");
        }
    }
}
