//! SCRAM authentication between nodes. It runs after the TLS handshake, if there is one, and before the peer
//! hello.
//!
//! ```text
//!  caller                                       node
//!    MAGIC, mechanism, first message of SCRAM ─▶
//!                                             ◀─ challenge
//!    proof                                    ─▶
//!                                             ◀─ the node's own proof
//! ```
//!
//! Each message consists of a two-byte length and text. Instead of its next message, the accepting node may
//! send `e=` followed by the reason for a rejection. SCRAM sends no password, and proves to the caller that the
//! accepting node also knows the password. A node verifies its own account and the super users of PLAIN without
//! any metadata, so that controllers can authenticate before a quorum exists.

use highwater_broker::config::{EnforcementLevel, NodeAccount, NodeConfig};
use highwater_broker::view::NodeView;
use highwater_client::random_text;
use highwater_core::config::ConfigMap;
use highwater_core::security::sasl::{AuthenticationContext, Mechanism, SaslExchange, SaslStep};
use highwater_core::security::scram::{ClientFirstMessage, Hash, ScramCredential};
use highwater_core::security::{
    Authorizer, ListenerSettings, Secret, SecurityMetadata, is_placeholder, jaas, quoted,
};
use highwater_core::time::Timestamp;
use highwater_security::MaybeTlsStream;
use parking_lot::Mutex;
use std::io;
use std::sync::Weak;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

/// The first bytes of a peer authentication exchange. No peer hello and no Kafka request starts with these
/// bytes.
pub(crate) const MAGIC: [u8; 4] = *b"HWL1";
const REJECTION_PREFIX: &str = "e=";
const AUTHENTICATION_DISABLED: &str = "highwater.peer.login is none on the node that is called";
const MESSAGE_BYTES_MAX: usize = 2048;
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node delays its rejection of a peer that failed to authenticate.
const REJECTION_DELAY: Duration = Duration::from_millis(500);

/// Authenticates this node to its peers, and verifies the peers that connect to this node.
#[derive(Debug)]
pub(crate) struct PeerAuthenticator {
    pub(crate) enforcement: EnforcementLevel,
    account: NodeAccount,
    /// The SCRAM credentials against which this node verifies its peers, keyed by hash function and user name.
    /// They are derived from the passwords in the node's settings.
    credentials: Vec<((Hash, String), ScramCredential)>,
    super_users: Vec<String>,
    /// A weak reference to the node's view of the metadata, from which the super users' SCRAM credentials are
    /// read. It cannot be upgraded until the node runs.
    pub(crate) view: Mutex<Weak<NodeView>>,
}

impl PeerAuthenticator {
    /// Creates the authenticator from the node's settings. Returns `None` if authentication between nodes is
    /// off.
    pub(crate) fn from_config(config: &NodeConfig) -> Option<Self> {
        let access = &config.access.nodes;
        if access.login == EnforcementLevel::None {
            return None;
        }
        // Without a configured account, only this process can authenticate to its own peer port, as the web UI
        // does.
        let account = access.account.clone().unwrap_or_else(|| NodeAccount {
            user: format!("node-{}", config.node_id),
            password: random_text().as_str().into(),
            hash: Hash::Sha512,
        });
        let super_users = Authorizer::super_users(&config.fixed);
        let plain = ListenerSettings::from_static_config(&config.fixed, &access.login_listener)
            .with_mechanism(Mechanism::Plain);
        let options = jaas::options(plain.text("sasl.jaas.config").unwrap_or_default()).unwrap_or_default();
        let mut passwords: Vec<(&str, Secret)> = Vec::new();
        for user in super_users.iter().filter_map(|principal| principal.strip_prefix("User:")) {
            let password = options.get(&format!("user_{user}"));
            if let Some(password) = password.filter(|text| !text.is_empty() && !is_placeholder(text)) {
                passwords.push((user, password.as_str().into()));
            }
        }
        // The last entry for a user takes precedence.
        passwords.push((&account.user, account.password.clone()));
        let mut credentials = Vec::new();
        for (user, password) in passwords {
            for hash in Hash::ALL {
                let credential = ScramCredential::from_password(hash, &password, random_text().as_bytes());
                credentials.push(((hash, user.to_owned()), credential));
            }
        }
        Some(Self { enforcement: access.login, account, credentials, super_users, view: Mutex::default() })
    }

    /// Authenticates this node on an outgoing connection. Fails with `Unsupported` if the remote node has peer
    /// authentication switched off.
    pub(crate) async fn authenticate(&self, stream: &mut MaybeTlsStream) -> io::Result<()> {
        let NodeAccount { user, password, hash } = &self.account;
        let first = ClientFirstMessage::new(user, false, random_text());
        let opening = [
            MAGIC.to_vec(),
            with_length_prefix(Mechanism::Scram(*hash).name()),
            with_length_prefix(&first.message()),
        ];
        stream.write_all(&opening.concat()).await?;
        stream.flush().await?;
        let impostor_error = || rejection("it has not proved that it knows the password of the nodes");
        let challenge = receive_reply(stream, user).await?;
        let (proof, expected) = first.prove(*hash, password, &challenge).ok_or_else(impostor_error)?;
        send(stream, &proof).await?;
        if receive_reply(stream, user).await? == expected { Ok(()) } else { Err(impostor_error()) }
    }

    /// Authenticates an incoming connection whose first bytes are [`MAGIC`]. The error gives the reason for a
    /// rejection. If `authenticator` is `None`, every attempt is rejected.
    pub(crate) async fn accept(authenticator: Option<&Self>, stream: &mut MaybeTlsStream) -> io::Result<()> {
        let exchange = async {
            stream.read_exact(&mut [0; MAGIC.len()]).await?;
            let mechanism = receive(stream).await?;
            let first = receive(stream).await?;
            let Some(authenticator) = authenticator else {
                send(stream, &format!("{REJECTION_PREFIX}{AUTHENTICATION_DISABLED}")).await?;
                return Err(rejection("it wants to authenticate, and highwater.peer.login is none here"));
            };
            authenticator.verify_peer(stream, &mechanism, first).await
        };
        timeout(AUTHENTICATION_TIMEOUT, exchange)
            .await
            .unwrap_or_else(|_| Err(rejection("its authentication takes too long")))
    }

    async fn verify_peer(
        &self,
        stream: &mut MaybeTlsStream,
        mechanism: &str,
        mut message: String,
    ) -> io::Result<()> {
        let Ok(mechanism @ Mechanism::Scram(_)) = Mechanism::from_name(mechanism) else {
            return Err(rejection("it names an unknown mechanism for its authentication"));
        };
        let (security, nonce) = (self.security_metadata(), random_text());
        // Without settings there are no delegation tokens, and so nothing depends on the time.
        let no_settings = ConfigMap::new();
        let settings = ListenerSettings::from_static_config(&no_settings, "");
        let context = AuthenticationContext {
            settings,
            security: &security,
            bearer_validator: None,
            now: Timestamp(0),
            nonce: &nonce,
        };
        let mut exchange = SaslExchange::new(mechanism);
        let (client_message, cause) = loop {
            match exchange.step(context, message.as_bytes()) {
                Ok(SaslStep::Challenge(challenge)) => {
                    send(stream, &challenge).await?;
                    message = receive(stream).await?;
                }
                Ok(SaslStep::Authenticated(proven)) => {
                    if exchange.user == self.account.user || self.super_users.contains(&proven.principal) {
                        return send(stream, &proven.message).await;
                    }
                    let reason = "it is not known as a node; if it is one, add it to super.users".to_owned();
                    break (reason.clone(), reason);
                }
                Err(failure) => break (failure.client_message, failure.cause),
            }
        };
        sleep(REJECTION_DELAY).await;
        // Ignore a failure to send, so that the cause is logged even if the peer has already disconnected.
        let _ = send(stream, &format!("{REJECTION_PREFIX}{client_message}")).await;
        Err(rejection(format!(
            "authentication failed for user {}: {cause}; nodes need the same account, or accounts of super users",
            quoted(&exchange.user)
        )))
    }

    fn security_metadata(&self) -> SecurityMetadata {
        let view = self.view.lock().upgrade();
        let mut security = view.map(|view| view.image().security().clone()).unwrap_or_default();
        for (user, credential) in &self.credentials {
            security.credentials.insert(user.clone(), credential.clone());
        }
        security
    }
}

/// Creates the `InvalidData` error for an authentication between nodes that was rejected, was malformed or took
/// too long.
fn rejection(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.into())
}

fn with_length_prefix(message: &str) -> Vec<u8> {
    // The receiver rejects an oversized message from its length prefix alone.
    let length = u16::try_from(message.len()).unwrap_or(u16::MAX);
    [&length.to_be_bytes(), message.as_bytes()].concat()
}

async fn send(stream: &mut MaybeTlsStream, message: &str) -> io::Result<()> {
    stream.write_all(&with_length_prefix(message)).await?;
    stream.flush().await
}

async fn receive(stream: &mut MaybeTlsStream) -> io::Result<String> {
    let length = usize::from(stream.read_u16().await?);
    if length > MESSAGE_BYTES_MAX {
        return Err(rejection("an authentication message is too long"));
    }
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).await?;
    String::from_utf8(bytes).map_err(|_| rejection("an authentication message is not text"))
}

/// Receives the next authentication message from the accepting node, and converts a rejection into an error.
async fn receive_reply(stream: &mut MaybeTlsStream, user: &str) -> io::Result<String> {
    let message = receive(stream).await.map_err(|error| match error.kind() {
        kind @ (io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => io::Error::new(
            kind,
            "it closed the connection during our authentication; while nodes of an older release run, set highwater.peer.login=accepted",
        ),
        _ => error,
    })?;
    match message.strip_prefix(REJECTION_PREFIX) {
        None => Ok(message),
        Some(AUTHENTICATION_DISABLED) => {
            Err(io::Error::new(io::ErrorKind::Unsupported, AUTHENTICATION_DISABLED))
        }
        Some(reason) => {
            Err(rejection(format!("it refuses our authentication as {}: {}", quoted(user), quoted(reason))))
        }
    }
}
