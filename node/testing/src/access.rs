//! Client security of a test cluster. The proxies terminate TLS, and the brokers check SASL credentials.

use crate::nodes::{ClientRole, DIRECT_LISTENER};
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

/// The access options that `highwater test` sets. They are internal, and not part of a replay file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Access {
    /// If set, clients must use TLS.
    pub tls: Option<TlsAcceptor>,
    /// If set, clients must authenticate with these credentials, by PLAIN or SCRAM.
    pub login: Option<Account>,
    /// Whether the command serves the web UI, which needs the direct listeners.
    pub has_page: bool,
}

/// The credentials of a cluster's initial user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    user: String,
    password: String,
    /// Already hashed. Otherwise each new controller would block its only thread, and might lose the next election.
    scram_entries: String,
}

/// A client's connection, with or without TLS.
pub trait ClientStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> ClientStream for S {}

/// A TLS handshake in progress.
pub type Handshake = Pin<Box<dyn Future<Output = io::Result<Box<dyn ClientStream>>> + Send>>;

/// Performs the server side of TLS handshakes. The command supplies it, because this crate also runs in the
/// simulator, which has no TLS.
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
    /// Fails if the brokers would reject the user name or the password.
    pub fn new(user: &str, password: &str) -> Result<Self, Error> {
        if user.chars().chain(password.chars()).any(char::is_control) {
            return Err(Error::new("the user or the password has a control character, such as a line break"));
        }
        let plain_entries = Hash::ALL.map(|hash| first_users::format_entry(hash, user, password)).join(";");
        let users = first_users::parse(&plain_entries, "").map_err(Error::new)?;
        let scram_entries = Vec::from_iter(users.iter().map(first_users::FirstUser::to_entry)).join(";");
        Ok(Self { user: user.to_owned(), password: password.to_owned(), scram_entries })
    }

    /// The user's name.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// The password.
    pub fn password(&self) -> &str {
        &self.password
    }
}

impl Access {
    /// Whether the cluster's own clients need the direct listener.
    pub(crate) const fn needs_direct_listener(&self) -> bool {
        self.tls.is_some() || self.login.is_some() || self.has_page
    }

    /// Whether `node` can check the credentials. The first controller creates the user shortly after its election.
    pub(crate) fn is_known_to(&self, node: &Node) -> bool {
        let Some(account) = &self.login else { return true };
        let image = node.image();
        Hash::ALL
            .iter()
            .all(|hash| image.security().credentials.get(&(*hash, account.user.clone())).is_some())
    }

    /// Adds the brokers' SASL settings. They need no TLS settings, because the proxies terminate TLS.
    pub(crate) fn add_settings(&self, settings: &mut ConfigMap) {
        let Some(account) = &self.login else { return };
        let protocols = ClientRole::ALL.map(|role| format!("{}:SASL_PLAINTEXT", role.listener())).join(",");
        let protocols = format!("{protocols},{DIRECT_LISTENER}:PLAINTEXT");
        let plain = format!(
            "org.apache.kafka.common.security.plain.PlainLoginModule required {}={};",
            jaas::quote(&format!("user_{}", account.user)),
            jaas::quote(&account.password)
        );
        // Only the cluster's internal clients are anonymous now. As super users, they need no entry in a test's
        // ACLs.
        let super_users = match settings.get("super.users") {
            Some(others) => format!("{others};{ANONYMOUS}"),
            None => ANONYMOUS.to_owned(),
        };
        let added = [
            ("listener.security.protocol.map", protocols),
            ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512".to_owned()),
            ("sasl.jaas.config", plain),
            (first_users::SETTING, account.scram_entries.clone()),
            ("super.users", super_users),
        ];
        settings.extend(added.map(|(name, value)| (name.to_owned(), value)));
    }
}

impl World {
    /// The bootstrap addresses for the cluster's internal clients: the direct listeners, if they exist.
    #[doc(hidden)]
    pub fn direct_bootstrap(&self) -> String {
        self.plaintext_bootstrap(ClientRole::Default)
    }

    /// Returns the first node that is running and not isolated, to serve the web UI.
    #[doc(hidden)]
    pub fn node_for_page(&self) -> Option<(Arc<Node>, Server<NodeService>)> {
        let mut connected = self.shared.machines.iter().filter(|it| !self.shared.network.is_isolated(it.id));
        connected.find_map(|machine| machine.node_and_server())
    }
}
