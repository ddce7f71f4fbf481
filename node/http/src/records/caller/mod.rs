//! Authenticates the sender of a request, checks its permissions, and enforces its quotas.
//!
//! The node's own clients have all permissions, so the brokers check nothing for this port. Handlers must check the
//! [`Caller`]'s permissions before they look up whether a topic or a group exists.

mod account;
mod budget;
mod contact;
mod creation;
mod quotas;

pub(crate) use budget::{Budget, BudgetShare, Limit, attach_share};
pub(crate) use contact::ControllerContact;

use super::Gateway;
use highwater_broker::node::Node;
use highwater_broker::requests::pauses::QuotaPayer;
use highwater_broker::security::{HttpClient, HttpCredentials, HttpLogin, UserPermissions};
use highwater_core::metadata::{is_internal, is_read_only};
use highwater_core::security::anonymous::HttpApi;
use highwater_core::security::sasl::KEY_CLAIM;
use highwater_core::security::{ANONYMOUS, Operation, Resource, quoted};
use highwater_rest::write::RecordDraft;
use highwater_rest::{MetadataRoute, QueryParameters, RestApiError, RestErrorCode, Route, key};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// The query parameter for a token (RFC 6750, section 2.3). A browser's `EventSource` cannot send headers.
const URL_TOKEN: &str = "access_token";

/// The authenticated sender of a request. Cloning is cheap.
#[derive(Clone)]
pub(crate) struct Caller(Arc<CallerInner>);

struct CallerInner {
    node: Arc<Node>,
    login: HttpLogin,
    payer: QuotaPayer,
    contact: ControllerContact,
    host: IpAddr,
    permissions: UserPermissions,
}

/// Authenticates a request. `credentials` come from its `Authorization` header.
pub(crate) async fn authenticate(
    gateway: &Arc<Gateway>,
    client: &HttpClient,
    credentials: Option<HttpCredentials>,
    route: &Route,
    query: &QueryParameters,
) -> Result<Caller, RestApiError> {
    require_current_security(gateway)?;
    // With TLS, a dynamic setting can require certificates later, so even an anonymous login must be revocable.
    let is_permanently_anonymous = !gateway.access.needs_login && !gateway.has_tls && credentials.is_none();
    let login = match query.bytes(URL_TOKEN) {
        Some(_) if credentials.is_some() => {
            let message = format!("Send either the header Authorization or {URL_TOKEN}, not both.");
            return Err(RestApiError::new(RestErrorCode::BadRequest, message));
        }
        Some(token) => log_in_by_url(gateway, client, token).await?,
        None if is_permanently_anonymous => HttpLogin::permanent(ANONYMOUS.into()),
        None => log_in(gateway, client, credentials).await?,
    };
    let caller = Caller::new(gateway, login, client.host);
    caller.check_anonymous_access()?;
    // The path of a version 3 write contains the cluster id.
    let supports_bound_tokens = matches!(
        route,
        Route::Produce { .. }
            | Route::ProduceV3 { .. }
            | Route::Events { .. }
            | Route::Metadata(MetadataRoute::Clusters)
    );
    if !supports_bound_tokens {
        caller.require_unbound("use this route")?;
    }
    Ok(caller)
}

/// Fails while this node might authorize differently from the rest of the cluster. For example, metadata from before its
/// start may contain a revoked permission.
fn require_current_security(Gateway { node, contact, .. }: &Gateway) -> Result<(), RestApiError> {
    contact.require_recent()?;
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
        "Broker {broker} checks ACLs, but this node has no authorizer. Use another node, or give this one the \
         cluster's authorizer.class.name and other security settings."
    );
    Err(RestApiError::new(RestErrorCode::Unavailable, message))
}

async fn log_in(
    gateway: &Gateway,
    client: &HttpClient,
    credentials: Option<HttpCredentials>,
) -> Result<HttpLogin, RestApiError> {
    let login = Box::pin(gateway.node.schemas().authenticate(&gateway.access, client, credentials)).await;
    login.map_err(|error| {
        let is_rejected = error.code == highwater_registry::RegistryErrorCode::Unauthenticated;
        RestApiError::new(
            if is_rejected { RestErrorCode::Unauthenticated } else { RestErrorCode::Unavailable },
            error.message,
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
            "Proxies and browsers keep URLs, so {URL_TOKEN} takes only a token with the claim {KEY_CLAIM}. Send this \
             one in the header Authorization."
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
        Self(Arc::new(CallerInner {
            node: node.clone(),
            contact: contact.clone(),
            login,
            payer,
            host,
            permissions,
        }))
    }

    /// The caller of one request that another node has authenticated.
    pub(crate) fn forwarded(
        gateway: &Gateway,
        principal: Arc<str>,
        host: IpAddr,
    ) -> Result<Self, RestApiError> {
        require_current_security(gateway)?;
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

    /// Evaluates the current ACLs without logging or counting a denial. Use it for resources that the caller has not
    /// named.
    pub(crate) fn is_allowed(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.0.permissions.is_allowed(operation, resource)
    }

    /// Checks a permission on a resource that the caller has named.
    pub(crate) fn check(&self, operation: Operation, resource: Resource<'_>) -> Result<(), RestApiError> {
        if self.is_allowed(operation, resource) {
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
        let CallerInner { login, node, .. } = &*self.0;
        if login.is_valid(node.clock().timestamp()) {
            return Ok(());
        }
        let message = if login.is_excluded_by_settings() {
            "The port's authentication settings have changed. Connect again with what it now requires."
        } else if login.is_signing_key_withdrawn() {
            "The OAuth provider has withdrawn the key that signed the token. Connect again with a new token."
        } else if login.is_token_based() {
            "The token has expired. Connect again with a new one."
        } else {
            "The user was removed, or its password has changed. Connect again with current credentials."
        };
        Err(RestApiError::new(RestErrorCode::Unauthenticated, message))
    }

    /// Checks that the caller may currently read `topic`.
    pub(crate) fn check_read(&self, topic: &str) -> Result<(), RestApiError> {
        self.check_records(Operation::Read, topic)
    }

    /// Checks that the caller may currently write to `topic`.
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
        self.0.contact.require_recent()?;
        require_authorizer(&self.0.node)?;
        self.check_login()?;
        self.check(operation, Resource::topic(topic))?;
        // A Kafka client needs `Describe` to find the leaders, and an ACL can deny that operation alone.
        self.check(Operation::Describe, Resource::topic(topic))?;
        if is_internal(topic) {
            self.require_unbound("use an internal topic")?;
        }
        Ok(())
    }

    /// Checks a record against the caller's bound key, before a schema encodes the record's key.
    pub(crate) fn check_draft(&self, draft: &RecordDraft) -> Result<(), RestApiError> {
        let Some(bound_key) = self.bound_key() else { return Ok(()) };
        let action = match draft.record.key.as_deref() {
            None => "write a record without a key",
            Some(sent) if !key::is_usual_spelling(sent, bound_key) => "write another key",
            // With another schema, the same bytes are another key.
            Some(_) if key::has_schema_header(&draft.record.headers) => "name the key's schema in a header",
            // A later tombstone for the key would not reach an explicitly chosen partition.
            Some(_) if draft.partition.is_some() => "choose a partition",
            Some(_) => return Ok(()),
        };
        Err(self.deny_bound_token(bound_key, action))
    }

    /// Checks that streams will recognize the encoded key `stored` as the caller's bound key.
    pub(crate) fn check_key(&self, stored: Option<&[u8]>) -> Result<(), RestApiError> {
        let Some(bound_key) = self.bound_key() else { return Ok(()) };
        if stored.is_some_and(|stored| *key::name(stored) == *bound_key.as_bytes()) {
            return Ok(());
        }
        Err(self.deny_bound_token(bound_key, "write a key whose schema is not a plain string"))
    }

    /// Returns the [name](key::name) of the key by which a stream filters, or `None` for all keys.
    pub(crate) fn key_filter(&self, requested: Option<&[u8]>) -> Result<Option<Vec<u8>>, RestApiError> {
        let Some(bound_key) = self.bound_key() else {
            return Ok(requested.map(|requested| key::name(requested).into_owned()));
        };
        let is_bound_key = |requested: &[u8]| {
            requested == bound_key.as_bytes() || *key::name(requested) == *bound_key.as_bytes()
        };
        if requested.is_none_or(is_bound_key) {
            return Ok(Some(bound_key.into()));
        }
        Err(self.deny_bound_token(bound_key, "follow another key"))
    }

    /// Rejects a key-bound token. `action` is a verb phrase for the error message, such as "use this route".
    pub(crate) fn require_unbound(&self, action: &'static str) -> Result<(), RestApiError> {
        self.bound_key().map_or(Ok(()), |bound_key| Err(self.deny_bound_token(bound_key, action)))
    }

    fn deny_bound_token(&self, bound_key: &str, action: &'static str) -> RestApiError {
        self.0.node.security().report_bound_token(self.principal(), self.host(), action);
        let message = format!(
            "This token can only write and follow the key {}. To {action}, use credentials that are not bound to \
             a key. If this port accepts only tokens with the claim {KEY_CLAIM}, ask the cluster's operator.",
            quoted(bound_key)
        );
        RestApiError::new(RestErrorCode::Forbidden, message)
    }
}

impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.principal(), self.host())
    }
}
