//! Authorizes the operations of one connection's client against the ACLs, and caches the decisions.

use super::NodeSecurity;
use highwater_core::planted;
use highwater_core::security::{AclSubject, Acls, Authorizer, Operation, Resource, ResourceType};
use highwater_core::sorted::SortedMap;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

/// The size in bytes above which a connection's cache of authorization decisions is cleared.
const CACHE_BYTES_MAX: usize = 128 << 10;
/// The bytes that a cached decision counts in addition to its resource name.
const DECISION_OVERHEAD_BYTES: usize = 64;

/// The permissions of one client, identified by its principal and address.
#[derive(Debug)]
pub(crate) struct ConnectionPermissions {
    security: Arc<NodeSecurity>,
    authorizer: Arc<Authorizer>,
    principal: Arc<str>,
    host: IpAddr,
    cache: Mutex<DecisionCache>,
}

#[derive(Debug, Default)]
struct DecisionCache {
    /// The ACLs from which the cached decisions were derived. They are compared with the current ACLs by
    /// address; the weak pointer retains the allocation, so newer ACLs cannot reuse that address.
    acls: Weak<Acls>,
    decisions: SortedMap<(ResourceType, Operation), SortedMap<Box<str>, bool>>,
    bytes: usize,
}

impl ConnectionPermissions {
    pub(super) fn new(
        security: Arc<NodeSecurity>,
        authorizer: Arc<Authorizer>,
        principal: Arc<str>,
        host: IpAddr,
    ) -> Self {
        Self { security, authorizer, principal, host, cache: Mutex::default() }
    }

    fn subject(&self) -> AclSubject<'_> {
        AclSubject { principal: &self.principal, host: self.host }
    }

    /// Whether the current ACLs allow the operation on the resource.
    pub(crate) fn is_allowed(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let image = self.security.view.image();
        let (acls, mut cache) = (&image.security().acls, self.cache.lock());
        let is_current = planted!(DecisionOfPresentRules, true, cache.acls.as_ptr() == Arc::as_ptr(acls));
        if !is_current || cache.bytes > CACHE_BYTES_MAX {
            *cache = DecisionCache { acls: Arc::downgrade(acls), ..DecisionCache::default() };
        }
        let kind = planted!(DecisionForOneKind, ResourceType::Topic, resource.0);
        let decisions = cache.decisions.entry((kind, operation)).or_default();
        if let Some(is_allowed) = decisions.get(resource.1) {
            return *is_allowed;
        }
        let is_allowed = self.authorizer.decide(acls, self.subject(), operation, resource).is_allowed();
        decisions.insert(resource.1.into(), is_allowed);
        cache.bytes += DECISION_OVERHEAD_BYTES + resource.1.len();
        is_allowed
    }

    /// Whether `acls`, which are not in force yet, would allow the operation on the cluster.
    pub(crate) fn would_allow_on_cluster(&self, acls: &Acls, operation: Operation) -> bool {
        self.authorizer.decide(acls, self.subject(), operation, Resource::CLUSTER).is_allowed()
    }

    pub(crate) fn can_write_any_topic(&self) -> bool {
        self.authorizer.can_write_any_topic(&self.security.view.image().security().acls, self.subject())
    }

    /// Counts a denied operation, and logs it unless the same denial was logged recently.
    pub(crate) fn report_denial(&self, request: &str, operation: Operation, resource: Resource<'_>) {
        let NodeSecurity { view, counters, denial_log_limiter, .. } = &*self.security;
        counters.access_denials.fetch_add(1, Relaxed);
        let denial = format!(
            "{} at {} lacks the {} permission on {resource}",
            self.principal.escape_debug(),
            self.host,
            operation.name()
        );
        let Some(suppressed) = denial_log_limiter.lock().try_log(view.clock().mono(), denial.clone()) else {
            return;
        };
        let image = view.image();
        let decision = self.authorizer.decide(&image.security().acls, self.subject(), operation, resource);
        tracing::warn!(request, suppressed, "access denied: {denial}; {decision}");
    }
}
