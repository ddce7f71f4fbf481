//! Who sends a request, and what that user may do.
//!
//! The node's own clients may do everything, so no broker checks anything behind this port. Handlers ask the [`Caller`] before
//! they look whether a topic or a group exists.

mod allowance;
mod contact;
mod creation;
mod quotas;

pub(crate) use allowance::{Allowance, Limit, Share, counted};
pub(crate) use contact::Contact;

use super::Gateway;
use highwater_broker::node::Node;
use highwater_broker::requests::pauses::QuotaPayer;
use highwater_broker::security::{HttpClient, HttpCredentials, HttpLogin, UserPermissions};
use highwater_core::metadata::{is_internal, is_read_only};
use highwater_core::security::anonymous::HttpApi;
use highwater_core::security::sasl::KEY_CLAIM;
use highwater_core::security::{ANONYMOUS, Operation, Resource, quoted};
use highwater_rest::write::RecordDraft;
use highwater_rest::{QueryParameters, RestApiError, RestErrorCode, Route, key};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// The query parameter for a token (RFC 6750, section 2.3). A browser's `EventSource` cannot send headers.
const URL_TOKEN: &str = "access_token";

/// See the [module](self).
#[derive(Clone)]
pub(crate) struct Caller(Arc<Identified>);

struct Identified {
    node: Arc<Node>,
    login: HttpLogin,
    payer: QuotaPayer,
    contact: Contact,
    host: IpAddr,
    permissions: UserPermissions,
}

/// Authenticates a request. `credentials` are those of its header `Authorization`.
pub(crate) async fn identify(
    gateway: &Arc<Gateway>,
    client: &HttpClient,
    credentials: Option<HttpCredentials>,
    route: &Route,
    query: &QueryParameters,
) -> Result<Caller, RestApiError> {
    require_cluster_rules(gateway)?;
    let is_anonymous =
        !gateway.access.needs_login && credentials.is_none() && client.certificate_user.is_none();
    let login = match query.bytes(URL_TOKEN) {
        Some(_) if credentials.is_some() => {
            let message = format!("Send either the header Authorization or {URL_TOKEN}, not both.");
            return Err(RestApiError::new(RestErrorCode::BadRequest, message));
        }
        Some(token) => log_in_by_url(gateway, client, token).await?,
        None if is_anonymous => HttpLogin::permanent(ANONYMOUS.into()),
        None => log_in(gateway, client, credentials).await?,
    };
    let caller = Caller::new(gateway, login, client.host);
    caller.check_anonymous_access()?;
    let checks_keys = matches!(route, Route::Produce { .. } | Route::ProduceV3 { .. } | Route::Events { .. });
    if !checks_keys {
        caller.require_unbound("use this route")?;
    }
    Ok(caller)
}

/// Refuses while this node cannot decide as the others would. Metadata from before its start may have a revoked permission.
fn require_cluster_rules(Gateway { node, contact, .. }: &Gateway) -> Result<(), RestApiError> {
    contact.require()?;
    if node.security().has_current_metadata() {
        return require_authorizer(node);
    }
    Err(RestApiError::new(
        RestErrorCode::Unavailable,
        "This node has just started, and waits for its controller. Try again.",
    ))
}

/// Through this port a node reaches the partitions of all brokers, so it must not be a way around their ACLs.
fn require_authorizer(node: &Node) -> Result<(), RestApiError> {
    let Some(broker) = node.security().acl_enforcing_broker() else { return Ok(()) };
    let message = format!(
        "Broker {broker} checks ACLs, but this node has no authorizer. Use another node, or give this one the cluster's \
         authorizer.class.name and other security settings."
    );
    Err(RestApiError::new(RestErrorCode::Unavailable, message))
}

async fn log_in(
    gateway: &Gateway,
    client: &HttpClient,
    credentials: Option<HttpCredentials>,
) -> Result<HttpLogin, RestApiError> {
    let login = Box::pin(gateway.node.schemas().authenticate(&gateway.access, client, credentials)).await;
    login.map_err(|problem| {
        let is_verdict = problem.code == highwater_registry::RegistryErrorCode::Unauthenticated;
        RestApiError::new(
            if is_verdict { RestErrorCode::Unauthenticated } else { RestErrorCode::Unavailable },
            problem.message,
        )
    })
}

async fn log_in_by_url(
    gateway: &Gateway,
    client: &HttpClient,
    token: &[u8],
) -> Result<HttpLogin, RestApiError> {
    let token = HttpCredentials::Bearer(String::from_utf8_lossy(token).trim().to_owned());
    let login = log_in(gateway, client, Some(token)).await?;
    if login.key.is_none() {
        let message = format!(
            "Proxies and browsers keep URLs, so {URL_TOKEN} takes only a token with the claim {KEY_CLAIM}. Send this one in the \
             header Authorization."
        );
        return Err(RestApiError::new(RestErrorCode::Unauthenticated, message));
    }
    Ok(login)
}

impl Caller {
    fn new(Gateway { node, contact, .. }: &Gateway, login: HttpLogin, host: IpAddr) -> Self {
        let host = host.to_canonical();
        let permissions = UserPermissions::for_client(&login.principal, host, node.security());
        let payer =
            QuotaPayer { principal: login.principal.clone(), key: login.key.as_deref().map(Arc::from) };
        Self(Arc::new(Identified {
            node: node.clone(),
            contact: contact.clone(),
            login,
            payer,
            host,
            permissions,
        }))
    }

    /// The caller of one request that another node has authenticated.
    pub(crate) fn passed_on(
        gateway: &Gateway,
        principal: Arc<str>,
        host: IpAddr,
    ) -> Result<Self, RestApiError> {
        require_cluster_rules(gateway)?;
        Ok(Self::new(gateway, HttpLogin::permanent(principal), host))
    }

    pub(crate) fn principal(&self) -> &Arc<str> {
        &self.0.login.principal
    }

    pub(crate) fn host(&self) -> IpAddr {
        self.0.host
    }

    /// The [name](key::name) of the only key that the caller may write and follow.
    pub(crate) fn bound_key(&self) -> Option<&str> {
        self.0.login.key.as_deref()
    }

    /// Decides by the present ACLs. A denial is neither logged nor counted, so this is for what the caller has not named.
    pub(crate) fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.0.permissions.is_allowed(operation, resource)
    }

    /// Checks a permission on a resource that the caller has named.
    pub(crate) fn check(&self, operation: Operation, resource: Resource<'_>) -> Result<(), RestApiError> {
        if self.allows(operation, resource) {
            return Ok(());
        }
        self.0.permissions.report_denial("HTTP", operation, resource);
        let message = format!(
            "{} lacks the {} permission on {resource}. An administrator can see why with `highwater acl explain`.",
            self.principal(),
            operation.name()
        );
        Err(RestApiError::new(RestErrorCode::Forbidden, message))
    }

    /// Refuses an anonymous caller if another broker would.
    fn check_anonymous_access(&self) -> Result<(), RestApiError> {
        if **self.principal() == *ANONYMOUS
            && let Some(restriction) = self.0.node.security().bypassed_restriction(HttpApi::Records)
        {
            let message = format!("This node refuses anonymous callers, because {restriction}.");
            return Err(RestApiError::new(RestErrorCode::Unavailable, message));
        }
        Ok(())
    }

    /// Checks that the caller's authentication is still valid. Streams and polls repeat this check.
    pub(crate) fn check_login(&self) -> Result<(), RestApiError> {
        self.check_anonymous_access()?;
        let Identified { login, node, .. } = &*self.0;
        if !login.has_credentials() || login.is_valid(node.clock().timestamp()) {
            return Ok(());
        }
        let message = if login.is_signing_key_withdrawn() {
            "The OAuth provider has withdrawn the key that signed the token. Connect again with a new token."
        } else if login.is_token_based() {
            "The token has expired. Connect again with a new one."
        } else {
            "The user was removed. Connect again as another one."
        };
        Err(RestApiError::new(RestErrorCode::Unauthenticated, message))
    }

    /// Whether the caller may read a topic now.
    pub(crate) fn check_read(&self, topic: &str) -> Result<(), RestApiError> {
        self.check_records(Operation::Read, topic)
    }

    /// Whether the caller may write to a topic now.
    pub(crate) fn check_write(&self, topic: &str) -> Result<(), RestApiError> {
        self.check_records(Operation::Write, topic)?;
        let is_for_brokers = is_internal(topic)
            && self.0.node.image().topic(topic).is_none_or(|known| is_read_only(topic, known.id));
        if is_for_brokers {
            let message = format!(
                "Only the cluster itself writes to the internal topic {topic}. Choose another topic."
            );
            return Err(RestApiError::new(RestErrorCode::Forbidden, message));
        }
        Ok(())
    }

    fn check_records(&self, operation: Operation, topic: &str) -> Result<(), RestApiError> {
        self.0.contact.require()?;
        require_authorizer(&self.0.node)?;
        self.check_login()?;
        self.check(operation, Resource::topic(topic))?;
        // A Kafka client finds the leaders first, and an ACL can deny just that.
        self.check(Operation::Describe, Resource::topic(topic))?;
        if is_internal(topic) {
            self.require_unbound("use an internal topic")?;
        }
        Ok(())
    }

    /// Whether the caller may write a record as it has sent it, before a schema encodes its key.
    pub(crate) fn check_sent(&self, draft: &RecordDraft) -> Result<(), RestApiError> {
        let Some(own) = self.bound_key() else { return Ok(()) };
        let wish = match draft.record.key.as_deref() {
            None => "write a record without a key",
            Some(sent) if !key::is_usual_spelling(sent, own) => "write another key",
            // With another schema, the same bytes are another key.
            Some(_) if key::has_schema_header(&draft.record.headers) => "name the key's schema in a header",
            // A tombstone would not reach the key there.
            Some(_) if draft.partition.is_some() => "choose a partition",
            Some(_) => return Ok(()),
        };
        Err(self.beyond_key(own, wish))
    }

    /// Whether streams will take a key that is stored as these bytes for the caller's.
    pub(crate) fn check_key(&self, stored: Option<&[u8]>) -> Result<(), RestApiError> {
        let Some(own) = self.bound_key() else { return Ok(()) };
        if stored.is_some_and(|stored| *key::name(stored) == *own.as_bytes()) {
            return Ok(());
        }
        Err(self.beyond_key(own, "write a key whose schema is not a plain string"))
    }

    /// The [name](key::name) of the key that a stream shows; `None` if it shows all.
    pub(crate) fn key_to_follow(&self, asked: Option<&[u8]>) -> Result<Option<Vec<u8>>, RestApiError> {
        let Some(own) = self.bound_key() else { return Ok(asked.map(|asked| key::name(asked).into_owned())) };
        let is_own = |asked: &[u8]| asked == own.as_bytes() || *key::name(asked) == *own.as_bytes();
        if asked.is_none_or(is_own) {
            return Ok(Some(own.into()));
        }
        Err(self.beyond_key(own, "follow another key"))
    }

    /// Refuses a bound token. `wish` completes "it cannot".
    pub(crate) fn require_unbound(&self, wish: &'static str) -> Result<(), RestApiError> {
        self.bound_key().map_or(Ok(()), |own| Err(self.beyond_key(own, wish)))
    }

    fn beyond_key(&self, own: &str, wish: &'static str) -> RestApiError {
        self.0.node.security().report_bound_token(self.principal(), self.host(), wish);
        let message = format!(
            "This token can only write and follow the key {}. To {wish}, use a token without the claim {KEY_CLAIM}.",
            quoted(own)
        );
        RestApiError::new(RestErrorCode::Forbidden, message)
    }
}

impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.principal(), self.host())
    }
}
