//! A node's authentication and ACL enforcement. The decision logic is in [`highwater_core::security`].

mod admission;
mod attempts;
mod bound_users;
mod diagnostics;
mod dynamic_settings;
mod http;
mod permissions;
mod revocation;
mod sasl_session;
mod tokens;
mod ui_user;

pub use attempts::FailedAuthAttempts;
pub(crate) use dynamic_settings::check_security_changes;
pub use http::{HTTP_CLIENT_ID, HttpClient, HttpCredentials, HttpLogin};
pub(crate) use permissions::ConnectionPermissions;
pub(crate) use sasl_session::SaslSession;
pub use ui_user::{UiIdentity, UiUser, UserPermissions};

use crate::runtime::counters::NodeCounters;
use crate::view::{NodeView, UNREGISTERED};
use bound_users::{AnnouncedBoundUsers, ClusterValidator};
use highwater_core::config::ConfigMap;
use highwater_core::ids::BrokerId;
use highwater_core::log_limiter::LogRateLimiter;
use highwater_core::metadata::{Endpoint, FeatureRange, MetadataChanges, MetadataImage, Record};
use highwater_core::planted;
use highwater_core::security::anonymous::{self, BypassedRestriction, HttpApi};
use highwater_core::security::sasl::BearerValidator;
use highwater_core::security::sasl::Mechanism;
use highwater_core::security::scram::Hash;
use highwater_core::security::{ANONYMOUS, Authorizer, ListenerSettings, jaas};
use highwater_core::sorted::SortedMap;
use parking_lot::Mutex;
use revocation::{AccountStatus, ActiveAccounts, AuthenticatedAccount, UserPasswords};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The reason given for closing a connection while [`NodeSecurity::has_current_metadata`] is false. Clients
/// reconnect after a close, whereas they treat a rejection as fatal.
pub(crate) const STALE_METADATA_REASON: &str =
    "this broker has just started, and waits for the present users and ACLs from the controller";

/// The authentication and authorization state that all connections of a node share.
#[derive(Debug)]
pub struct NodeSecurity {
    view: Arc<NodeView>,
    counters: Arc<NodeCounters>,
    authorizer: Option<Arc<Authorizer>>,
    has_current_metadata: AtomicBool,
    bearer_validators: Mutex<SortedMap<String, Arc<dyn BearerValidator>>>,
    listeners_without_keys: Mutex<Vec<String>>,
    bound_users: Arc<AnnouncedBoundUsers>,
    certificate_expiry: Mutex<Option<i64>>,
    is_reload_failing: AtomicBool,
    failed_attempts: Mutex<FailedAuthAttempts>,
    denial_log_limiter: Mutex<LogRateLimiter<String>>,
    active_accounts: Mutex<ActiveAccounts>,
    verified_passwords: Mutex<http::VerifiedPasswords>,
    has_warned_of_acls: AtomicBool,
    diagnostics: Mutex<Option<diagnostics::Diagnostics>>,
}

impl NodeSecurity {
    pub(crate) fn new(view: Arc<NodeView>, counters: Arc<NodeCounters>) -> Arc<Self> {
        let security = Arc::new(Self {
            authorizer: Authorizer::from_config(view.static_config()).map(Arc::new),
            view,
            counters,
            has_current_metadata: AtomicBool::new(false),
            bearer_validators: Mutex::default(),
            listeners_without_keys: Mutex::default(),
            bound_users: Arc::default(),
            certificate_expiry: Mutex::default(),
            is_reload_failing: AtomicBool::new(false),
            failed_attempts: Mutex::default(),
            denial_log_limiter: Mutex::default(),
            active_accounts: Mutex::default(),
            verified_passwords: Mutex::default(),
            has_warned_of_acls: AtomicBool::new(false),
            diagnostics: Mutex::default(),
        });
        security.bound_users.update(&security.view.image(), security.view.id());
        security.warn_of_ignored_acls();
        security
    }

    /// Applies the security effects of metadata `records`, whose image is already published: revokes the logins
    /// whose credentials have changed, and warns once if the cluster uses ACLs that this node does not enforce.
    pub(crate) fn apply_records(&self, records: &[Record], changes: &MetadataChanges) {
        if changes.has_availability_change || changes.has_registration_change {
            self.bound_users.update(&self.view.image(), self.view.id());
        }
        let has_security_record = records.iter().any(|record| matches!(record, Record::Security(_)));
        if planted!(RemovedAccountEnds, false, has_security_record) || changes.has_settings_change {
            let mut active_accounts = self.active_accounts.lock();
            active_accounts.revoke_unless(self.account_exists_in(&self.view.image()));
        }
        if has_security_record || changes.has_availability_change || changes.has_registration_change {
            self.warn_of_ignored_acls();
        }
        if changes.has_settings_change || changes.has_availability_change || changes.has_registration_change {
            self.log_new_warnings();
        }
    }

    /// Registers an account with which a client has authenticated, and returns the revocation flag that all its
    /// connections share. The flag is set when the account is removed, or at once if it no longer exists.
    fn register_account(&self, account: AuthenticatedAccount) -> Arc<AccountStatus> {
        let mut active_accounts = self.active_accounts.lock();
        // The account may have been removed since its password was checked.
        if self.account_exists_in(&self.view.image())(&account) {
            return active_accounts.register(account);
        }
        let status = AccountStatus::default();
        status.revoke();
        Arc::new(status)
    }

    /// Returns a predicate that tests whether a login's credential is still valid in `image`.
    fn account_exists_in<'a>(
        &'a self,
        image: &'a MetadataImage,
    ) -> impl FnMut(&AuthenticatedAccount) -> bool + 'a {
        let mut jaas_options = SortedMap::new();
        move |account| match account {
            AuthenticatedAccount::Password { passwords, digest } => {
                self.password_digest(image, passwords, &mut jaas_options) == *digest
            }
            AuthenticatedAccount::Token { id } => image
                .security()
                .tokens
                .get(id)
                .is_some_and(|token| self.view.clock().now().wall < token.expires),
            AuthenticatedAccount::HttpAdmission(admission) => self.still_admits(image, admission),
        }
    }

    fn plain_jaas_options(&self, image: &MetadataImage, listener: &str) -> ConfigMap {
        let entry = self.settings(image, listener).with_mechanism(Mechanism::Plain).text("sasl.jaas.config");
        jaas::options(entry.unwrap_or_default()).unwrap_or_default()
    }

    /// Like [`Self::register_account`], for a login by password. `image` must be the one against which the password was
    /// checked, so that a concurrent change of the password revokes the login.
    fn register_password(&self, image: &MetadataImage, passwords: UserPasswords) -> Arc<AccountStatus> {
        let digest = self.password_digest(image, &passwords, &mut SortedMap::new());
        self.register_account(AuthenticatedAccount::Password { passwords, digest })
    }

    /// Hashes the values of `passwords` in `image`. `jaas_options` caches the parsed JAAS entry of each listener.
    fn password_digest(
        &self,
        image: &MetadataImage,
        passwords: &UserPasswords,
        jaas_options: &mut SortedMap<Arc<str>, ConfigMap>,
    ) -> Vec<u8> {
        let UserPasswords { user, scram_hashes, plain_listeners } = passwords;
        let scram = Vec::from_iter(
            scram_hashes.iter().map(|hash| image.security().credentials.get(&(*hash, user.clone()))),
        );
        let plain = Vec::from_iter(plain_listeners.iter().map(|listener| {
            let options = jaas_options
                .entry(listener.clone())
                .or_insert_with(|| self.plain_jaas_options(image, listener));
            options.get(&format!("user_{user}")).cloned()
        }));
        let values = serde_json::to_vec(&(scram, plain)).expect("credentials consist of strings and numbers");
        Hash::Sha256.salted_password(&values, user.as_bytes(), 1)
    }

    /// Returns a warning if this node has no authorizer although its cluster uses ACLs, so that clients can
    /// bypass them through this node.
    pub fn ignored_acls_warning(&self) -> Option<String> {
        if self.has_authorizer() {
            return None;
        }
        let image = self.view.image();
        let evidence = match self.acl_enforcing_broker() {
            Some(id) => format!("broker {id} checks ACLs"),
            None => image.security().acls.iter().next().map(|_| "the cluster has ACLs".to_owned())?,
        };
        Some(format!(
            "{evidence}, but this node has no authorizer. Its clients may do everything, and while it is the active \
             controller every client may change topics, settings and users: set \
             authorizer.class.name=StandardAuthorizer here, too"
        ))
    }

    /// Returns another broker that enforces ACLs, if this node has no authorizer. Otherwise returns `None`.
    pub fn acl_enforcing_broker(&self) -> Option<BrokerId> {
        if self.has_authorizer() {
            return None;
        }
        anonymous::acl_enforcing_brokers(&self.view.image(), self.view.id()).next()
    }

    /// Returns a broker's restriction that this node would bypass if it served anonymous callers of `api`.
    pub fn bypassed_restriction(&self, api: HttpApi) -> Option<BypassedRestriction> {
        anonymous::bypassed_restriction(&self.view.image(), self.view.id(), api)
            .or_else(|| self.bypassed_acls(ANONYMOUS))
    }

    /// Returns the restriction that `principal` would bypass because this node has no authorizer.
    pub(crate) fn bypassed_acls(&self, principal: &str) -> Option<BypassedRestriction> {
        // The metadata cannot tell whether a dedicated controller has an authorizer.
        if self.has_authorizer() {
            return None;
        }
        anonymous::bypassed_acls(&self.view.image(), self.view.id(), principal)
    }

    fn warn_of_ignored_acls(&self) {
        if !self.has_warned_of_acls.load(Relaxed)
            && let Some(warning) = self.ignored_acls_warning()
        {
            self.has_warned_of_acls.store(true, Relaxed);
            tracing::warn!("{warning}");
        }
    }

    /// Sets the token validator with which clients of `listener` authenticate through OAUTHBEARER.
    pub fn set_bearer_validator(&self, listener: &str, validator: Arc<dyn BearerValidator>) {
        let validator = ClusterValidator { local: validator, bound_users: self.bound_users.clone() };
        self.bearer_validators.lock().insert(listener.to_owned(), Arc::new(validator));
    }

    /// Records the listeners whose validators currently have no key of their OAuth provider.
    pub fn set_listeners_without_keys(&self, listeners: Vec<String>) {
        *self.listeners_without_keys.lock() = listeners;
    }

    /// Records when the first of the node's TLS certificates expires, in seconds since the Unix epoch.
    pub fn set_certificate_expiry(&self, expiry: Option<i64>) {
        *self.certificate_expiry.lock() = expiry;
    }

    pub(crate) fn certificate_expiry(&self) -> Option<i64> {
        *self.certificate_expiry.lock()
    }

    pub(crate) const fn has_authorizer(&self) -> bool {
        self.authorizer.is_some()
    }

    /// Returns a client's permissions, or `None` if it may do everything because it is a super user or there is
    /// no authorizer.
    pub(crate) fn permissions(
        self: &Arc<Self>,
        principal: &Arc<str>,
        host: IpAddr,
    ) -> Option<Arc<ConnectionPermissions>> {
        let authorizer = self.authorizer.clone().filter(|authorizer| !authorizer.is_super_user(principal))?;
        Some(Arc::new(ConnectionPermissions::new(self.clone(), authorizer, principal.clone(), host)))
    }

    /// Counts and logs, with a rate limit, the denial of an HTTP request whose bearer token is restricted to
    /// one record key and does not permit `action`. The key is user data and is never logged.
    pub fn report_bound_token(&self, principal: &str, host: IpAddr, action: &str) {
        self.counters.access_denials.fetch_add(1, Relaxed);
        let denial = format!(
            "{} at {host} has a token that is bound to a key, and cannot {action}",
            principal.escape_debug()
        );
        let due = self.denial_log_limiter.lock().try_log(self.view.clock().mono(), denial.clone());
        if let Some(suppressed) = due {
            tracing::warn!(request = "HTTP", suppressed, "access denied: {denial}");
        }
    }

    /// Whether the metadata has caught up with this process's registration. Older metadata may lack a user, or
    /// contain a permission that was since revoked.
    pub fn has_current_metadata(&self) -> bool {
        self.has_current_metadata.load(Relaxed) || {
            let (epoch, image) = (self.view.broker_epoch(), self.view.image());
            let has_current_metadata = epoch != UNREGISTERED
                && image.broker(self.view.id()).is_some_and(|registration| registration.epoch >= epoch);
            self.has_current_metadata.fetch_or(has_current_metadata, Relaxed);
            has_current_metadata
        }
    }

    pub(crate) fn settings<'a>(
        &'a self,
        image: &'a MetadataImage,
        listener: &'a str,
    ) -> ListenerSettings<'a> {
        ListenerSettings::new(image.layers(self.view.id(), self.view.static_config()), listener)
    }
}

/// Returns the flags with which a broker announces its bound users, and what its ports lack. `endpoints` are those of
/// its client listeners.
pub(crate) fn announce_authentication(fixed: &ConfigMap, endpoints: &[Endpoint]) -> Vec<FeatureRange> {
    let listeners = Vec::from_iter(endpoints.iter().map(|endpoint| endpoint.listener.clone()));
    let flags = dynamic_settings::flags(fixed, &listeners).into_iter().chain(bound_users::flag(fixed));
    flags.map(|name| FeatureRange { name, min: 0, max: 0 }).collect()
}

fn has_plain_users(settings: ListenerSettings<'_>) -> bool {
    let entry = settings.with_mechanism(Mechanism::Plain).text("sasl.jaas.config").unwrap_or_default();
    jaas::options(entry).is_ok_and(|options| options.keys().any(|name| name.starts_with("user_")))
}
