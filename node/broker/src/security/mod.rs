//! A node's authentication and ACL enforcement. The decision logic is in [`highwater_core::security`].

mod attempts;
mod http;
mod login;
mod person;
mod revocation;
mod rights;

pub use attempts::Attempts;
pub use http::{HTTP_CLIENT_ID, HttpClient, HttpCredentials, HttpLogin};
pub(crate) use login::Session;
pub use person::{Identity, Permissions, Person};
pub(crate) use rights::Rights;

use crate::runtime::counters::Counters;
use crate::view::{UNREGISTERED, View};
use highwater_core::config::ConfigMap;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::CHECKS_ACLS;
use highwater_core::metadata::{BrokerState, Changes, MetadataImage, Record};
use highwater_core::notices::Notices;
use highwater_core::planted;
use highwater_core::security::sasl::BearerValidator;
use highwater_core::security::sasl::Mechanism;
use highwater_core::security::{Authorizer, ListenerSettings, jaas};
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use revocation::{Account, LoggedIn, Standing};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The reason given for closing a connection while [`NodeSecurity::has_current_metadata`] is false. Clients
/// reconnect after a close, whereas they treat a rejection as fatal.
pub(crate) const UNINFORMED: &str =
    "this broker has just started, and waits for the present users and ACLs from the controller";

/// The authentication and authorization state that all connections of a node share.
#[derive(Debug)]
pub struct NodeSecurity {
    view: Arc<View>,
    counters: Arc<Counters>,
    authorizer: Option<Arc<Authorizer>>,
    is_informed: AtomicBool,
    bearers: Mutex<SortedMap<String, Arc<dyn BearerValidator>>>,
    attempts: Mutex<Attempts>,
    refusals: Mutex<Notices<String>>,
    logged_in: Mutex<LoggedIn>,
    passwords: Mutex<http::KnownPasswords>,
    has_warned_of_acls: AtomicBool,
}

impl NodeSecurity {
    pub(crate) fn new(view: Arc<View>, counters: Arc<Counters>) -> Arc<Self> {
        let security = Arc::new(Self {
            authorizer: Authorizer::of(view.fixed()).map(Arc::new),
            view,
            counters,
            is_informed: AtomicBool::new(false),
            bearers: Mutex::default(),
            attempts: Mutex::default(),
            refusals: Mutex::default(),
            logged_in: Mutex::default(),
            passwords: Mutex::default(),
            has_warned_of_acls: AtomicBool::new(false),
        });
        security.warn_of_ignored_acls();
        security
    }

    /// Reacts to metadata records whose image has been published: revokes removed accounts, and warns if this
    /// node ignores ACLs.
    pub(crate) fn applied(&self, records: &[Record], changes: &Changes) {
        let is_about_security = records.iter().any(|record| matches!(record, Record::Security(_)));
        if planted!(RemovedAccountEnds, false, is_about_security) || changes.are_settings {
            let mut logged_in = self.logged_in.lock();
            logged_in.revoke_unless(self.accounts_of(&self.view.image()));
        }
        if is_about_security || changes.is_activity || changes.is_registration {
            self.warn_of_ignored_acls();
        }
    }

    /// Registers an authenticated account and returns its shared status, which is revoked when the account is
    /// removed.
    fn enter(&self, account: Account) -> Arc<Standing> {
        let mut logged_in = self.logged_in.lock();
        // The account may have been removed since its password was checked.
        if self.accounts_of(&self.view.image())(&account) {
            return logged_in.enter(account);
        }
        let standing = Standing::default();
        standing.revoke();
        Arc::new(standing)
    }

    /// Returns a predicate that tests whether an account exists in `image`.
    fn accounts_of<'a>(&'a self, image: &'a MetadataImage) -> impl FnMut(&Account) -> bool + 'a {
        let mut jaas_options: SortedMap<Arc<str>, ConfigMap> = SortedMap::new();
        move |account| match account {
            Account::Scram { hash, user } => {
                image.security().credentials.contains_key(&(*hash, user.clone()))
            }
            Account::Token { id } => image
                .security()
                .tokens
                .get(id)
                .is_some_and(|token| self.view.clock().now().wall < token.expires),
            Account::Plain { listener, user } => {
                let options = jaas_options.entry(listener.clone()).or_insert_with(|| {
                    let entry =
                        self.settings(image, listener).with(Mechanism::Plain).text("sasl.jaas.config");
                    jaas::options(entry.unwrap_or_default()).unwrap_or_default()
                });
                options.contains_key(&format!("user_{user}"))
            }
        }
    }

    /// Returns a warning if this node has no authorizer although its cluster uses ACLs, so that clients can
    /// bypass them through this node.
    pub fn ignored_acls(&self) -> Option<String> {
        if self.has_acls() {
            return None;
        }
        let image = self.view.image();
        let checker = image.brokers().find(|(id, broker)| {
            *id != self.view.id() && broker.features.iter().any(|feature| feature.name == CHECKS_ACLS)
        });
        let evidence = match checker {
            Some((id, _)) => format!("broker {id} checks ACLs"),
            None => image.security().acls.iter().next().map(|_| "the cluster has ACLs".to_owned())?,
        };
        Some(format!(
            "{evidence}, but this node has no authorizer. Its clients may do everything, and while it is the active \
             controller every client may change topics, settings and users: set \
             authorizer.class.name=StandardAuthorizer here, too"
        ))
    }

    /// Returns an unfenced broker that enforces ACLs, if this node has no authorizer. Otherwise returns `None`.
    pub fn stricter_broker(&self) -> Option<BrokerId> {
        if self.has_acls() {
            return None;
        }
        let image = self.view.image();
        let mut running = image.brokers().filter(|(_, broker)| broker.state != BrokerState::Fenced);
        running
            .find(|(_, broker)| broker.features.iter().any(|feature| feature.name == CHECKS_ACLS))
            .map(|(id, _)| id)
    }

    fn warn_of_ignored_acls(&self) {
        if !self.has_warned_of_acls.load(Relaxed)
            && let Some(why) = self.ignored_acls()
        {
            self.has_warned_of_acls.store(true, Relaxed);
            tracing::warn!("{why}");
        }
    }

    /// Sets the token validator with which clients of `listener` authenticate through OAUTHBEARER.
    pub fn check_bearers(&self, listener: &str, validator: Arc<dyn BearerValidator>) {
        self.bearers.lock().insert(listener.to_owned(), validator);
    }

    pub(crate) const fn has_acls(&self) -> bool {
        self.authorizer.is_some()
    }

    /// Returns a client's permissions, or `None` if it may do everything because it is a super user or there is
    /// no authorizer.
    pub(crate) fn rights(self: &Arc<Self>, principal: &Arc<str>, host: IpAddr) -> Option<Arc<Rights>> {
        let authorizer = self.authorizer.clone().filter(|authorizer| !authorizer.is_super_user(principal))?;
        Some(Arc::new(Rights::new(self.clone(), authorizer, principal.clone(), host)))
    }

    /// Counts the denial of a request that a key-bound token does not cover, and logs it with a rate limit. The
    /// key is user data and is never logged.
    pub fn report_bound_token(&self, principal: &str, host: IpAddr, wish: &str) {
        self.counters.access_denials.fetch_add(1, Relaxed);
        let what = format!(
            "{} at {host} has a token that is bound to a key, and cannot {wish}",
            principal.escape_debug()
        );
        let due = self.refusals.lock().are_due(self.view.clock().mono(), what.clone());
        if let Some(suppressed) = due {
            tracing::warn!(request = "HTTP", suppressed, "access denied: {what}");
        }
    }

    /// Whether the metadata has caught up with this process's registration. Older metadata may lack a user, or
    /// contain a permission that was since revoked.
    pub fn is_informed(&self) -> bool {
        self.is_informed.load(Relaxed) || {
            let (epoch, image) = (self.view.broker_epoch(), self.view.image());
            let is_informed =
                epoch != UNREGISTERED && image.broker(self.view.id()).is_some_and(|own| own.epoch >= epoch);
            self.is_informed.fetch_or(is_informed, Relaxed);
            is_informed
        }
    }

    pub(crate) fn settings<'a>(
        &'a self,
        image: &'a MetadataImage,
        listener: &'a str,
    ) -> ListenerSettings<'a> {
        ListenerSettings::new(image.layers(self.view.id(), self.view.fixed()), listener)
    }
}
