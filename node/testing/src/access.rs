//! How clients get into a test cluster: TLS, which the proxies end, and a login, which the brokers check.

use crate::nodes::{DIRECT_LISTENER, LISTENER, SERVICE_LISTENER};
use crate::{Error, World};
use highwater_broker::api::NodeService;
use highwater_broker::node::Node;
use highwater_core::config::ConfigMap;
use highwater_core::security::scram::Hash;
use highwater_core::security::{ANONYMOUS, first_users, jaas};
use highwater_net_tcp::Server;
use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// What `highwater test` adds to a cluster. It is no part of a replay file, and changes without notice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Access {
    /// Clients must speak TLS.
    pub tls: Option<TlsAcceptor>,
    /// Clients must log in so, by PLAIN or SCRAM.
    pub login: Option<Account>,
    /// The command shows the page, which needs a way to the nodes.
    pub has_page: bool,
}

/// The one user of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    user: String,
    password: String,
}

/// A client's connection, with or without TLS.
pub trait ClientStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> ClientStream for S {}

/// A handshake of TLS that is under way.
pub type Handshake = Pin<Box<dyn Future<Output = io::Result<Box<dyn ClientStream>>> + Send>>;

/// Takes the server's part in handshakes. The command brings it, because this crate also runs in the simulator, which
/// has no TLS.
#[derive(Clone)]
pub struct TlsAcceptor(pub Arc<dyn Fn(TcpStream) -> Handshake + Send + Sync>);

impl fmt::Debug for TlsAcceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsAcceptor")
    }
}

impl PartialEq for TlsAcceptor {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for TlsAcceptor {}

impl Account {
    /// Refuses what a cluster would not take as a user.
    pub fn new(user: &str, password: &str) -> Result<Self, Error> {
        let account = Self { user: user.to_owned(), password: password.to_owned() };
        if user.chars().chain(password.chars()).any(char::is_control) {
            return Err(Error::new("the user or the password has a control character, such as a line break"));
        }
        first_users::parse(&account.scram_entries(), "").map_err(Error::new)?;
        Ok(account)
    }

    /// The user's name.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// The password.
    pub fn password(&self) -> &str {
        &self.password
    }

    fn scram_entries(&self) -> String {
        Hash::ALL.map(|hash| first_users::format_entry(hash, &self.user, &self.password)).join(";")
    }
}

impl Access {
    /// Whether the cluster's own clients need the direct listener.
    pub(crate) const fn needs_direct_listener(&self) -> bool {
        self.tls.is_some() || self.login.is_some() || self.has_page
    }

    /// Whether a node can check the login. The first controller creates the user a moment after its election.
    pub(crate) fn is_known_to(&self, node: &Node) -> bool {
        let Some(account) = &self.login else { return true };
        let image = node.image();
        Hash::ALL
            .iter()
            .all(|hash| image.security().credentials.get(&(*hash, account.user.clone())).is_some())
    }

    /// Adds what the brokers need for the login. They see no TLS.
    pub(crate) fn add_settings(&self, settings: &mut ConfigMap) {
        let Some(account) = &self.login else { return };
        let protocols = format!(
            "{LISTENER}:SASL_PLAINTEXT,{SERVICE_LISTENER}:SASL_PLAINTEXT,{DIRECT_LISTENER}:PLAINTEXT"
        );
        let plain = format!(
            "org.apache.kafka.common.security.plain.PlainLoginModule required {}={};",
            jaas::quote(&format!("user_{}", account.user)),
            jaas::quote(&account.password)
        );
        // Every other client has a name now, so a test's ACLs need not make room for the cluster's own clients.
        let super_users = match settings.get("super.users") {
            Some(others) => format!("{others};{ANONYMOUS}"),
            None => ANONYMOUS.to_owned(),
        };
        let added = [
            ("listener.security.protocol.map", protocols),
            ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512".to_owned()),
            ("sasl.jaas.config", plain),
            (first_users::SETTING, account.scram_entries()),
            ("super.users", super_users),
        ];
        settings.extend(added.map(|(name, value)| (name.to_owned(), value)));
    }
}

impl World {
    /// Where the cluster's own clients connect: at the direct listeners, if it has them.
    #[doc(hidden)]
    pub fn direct_bootstrap(&self) -> String {
        let machines = self.shared.machines.iter();
        Vec::from_iter(machines.map(|it| it.direct_address.unwrap_or(it.address).to_string())).join(",")
    }

    /// The first node that runs and is not cut off.
    #[doc(hidden)]
    pub fn node_for_page(&self) -> Option<(Arc<Node>, Server<NodeService>)> {
        let mut connected = self.shared.machines.iter().filter(|it| !self.shared.network.is_cut(it.id));
        connected.find_map(|machine| machine.node_and_server())
    }
}
