//! A node's side of logins and ACLs. The decisions are in [`highwater_core::security`].

mod attempts;
mod login;
mod revocation;
mod rights;

pub use attempts::Attempts;
pub(crate) use login::Session;
pub(crate) use rights::Rights;

use crate::runtime::counters::Counters;
use crate::start::features::CHECKS_ACLS;
use crate::view::{UNREGISTERED, View};
use highwater_core::config::ConfigMap;
use highwater_core::metadata::{Changes, MetadataImage, Record};
use highwater_core::notices::Notices;
use highwater_core::security::sasl::BearerValidator;
use highwater_core::security::sasl::Mechanism;
use highwater_core::security::{Authorizer, ListenerSettings, jaas};
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use revocation::{Account, LoggedIn, Standing};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Why a connection is closed while [`NodeSecurity::is_informed`] is false. Clients connect again; a refusal would end them.
pub(crate) const UNINFORMED: &str =
    "this broker has just started, and waits for the present users and ACLs from the controller";

/// What all connections of a node share.
#[derive(Debug)]
pub struct NodeSecurity {
    view: Arc<View>,
    counters: Arc<Counters>,
    authorizer: Option<Arc<Authorizer>>,
    is_informed: AtomicBool,
    bearers: Mutex<SortedMap<String, Arc<dyn BearerValidator>>>,
    attempts: Mutex<Attempts>,
    refusals: Mutex<Notices<String>>,
}

impl NodeSecurity {
    pub(crate) fn new(view: Arc<View>, counters: Arc<Counters>) -> Arc<Self> {
        Arc::new(Self {
            authorizer: Authorizer::of(view.fixed()).map(Arc::new),
            view,
            counters,
            is_informed: AtomicBool::new(false),
            bearers: Mutex::default(),
            attempts: Mutex::default(),
            refusals: Mutex::default(),
        })
    }

    /// Lets clients of a listener log in by OAUTHBEARER.
    pub fn check_bearers(&self, listener: &str, validator: Arc<dyn BearerValidator>) {
        self.bearers.lock().insert(listener.to_owned(), validator);
    }

    pub(crate) const fn has_acls(&self) -> bool {
        self.authorizer.is_some()
    }

    /// What a client may do; `None` if everything.
    pub(crate) fn rights(self: &Arc<Self>, principal: &Arc<str>, host: IpAddr) -> Option<Arc<Rights>> {
        let authorizer = self.authorizer.clone().filter(|authorizer| !authorizer.is_super_user(principal))?;
        Some(Arc::new(Rights::new(self.clone(), authorizer, principal.clone(), host)))
    }

    /// Whether the metadata are as new as the process. Older ones may lack a user, or have a right that was taken away.
    pub(crate) fn is_informed(&self) -> bool {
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
