//! A test cluster on real threads and ports, for tests with and without a runtime.

use crate::nodes::host::Host;
use crate::sweep::{Link, Report};
use crate::trouble::plan::Origin;
use crate::{Error, Options, Setup, World, http};
use highwater_core::sync::Mutex;
use std::io::Write;
use std::net::Ipv4Addr;
use std::time::Duration;
use std::{fmt, io, thread};

/// A cluster in the test's own process, which ends when this is dropped. If the test panics, its timeline is saved.
///
/// It has the methods of [`World`]; those that wait block here.
pub struct Cluster {
    world: World,
    proxies: Host,
    schema_registry: String,
    rest_proxy: String,
    runner: Option<Link>,
    failed_test: Mutex<Option<String>>,
    tells_unmet: bool,
}

impl Cluster {
    /// One node, without faults.
    pub fn start() -> Result<Self, Error> {
        Self::start_with(Options::default())
    }

    /// Under `highwater test` the cluster takes that run's faults, and at least its number of nodes.
    pub fn start_with(options: Options) -> Result<Self, Error> {
        Self::start_from(options.into())
    }

    /// As [`Cluster::start_with`], with all that a replay file can say.
    pub fn start_from(mut setup: Setup) -> Result<Self, Error> {
        let runner = Link::open(&mut setup)?;
        let proxies = Host::start("hw-proxies".to_owned())?;
        let access = setup.access.clone();
        let world = proxies.wait_for(World::start(setup, Ipv4Addr::LOCALHOST.into()))?;
        let schema_registry = proxies.wait_for(http::open_registry(world.clone(), access.clone()))?;
        let rest_proxy = proxies.wait_for(http::open_records(world.clone(), access))?;
        // `cargo test` gives each test a thread with its name.
        if let Some(test) = thread::current().name().filter(|name| *name != "main") {
            world.begin_test(test);
        }
        Ok(Self {
            world,
            proxies,
            schema_registry,
            rest_proxy,
            runner,
            failed_test: Mutex::default(),
            tells_unmet: true,
        })
    }

    /// For `schema.registry.url`. The address stays the same when nodes die.
    pub fn schema_registry(&self) -> &str {
        &self.schema_registry
    }

    /// The URL for records over HTTP. The address stays the same when nodes die.
    pub fn rest_proxy(&self) -> &str {
        &self.rest_proxy
    }

    /// For `highwater test`, which tells of faults that met no request by itself.
    #[doc(hidden)]
    pub const fn keep_quiet(&mut self) {
        self.tells_unmet = false;
    }

    /// See [`World::create_topic`].
    pub fn create_topic(&self, name: &str, partitions: i32) -> Result<(), Error> {
        self.create_topic_with(name, partitions, &[])
    }

    /// See [`World::create_topic_with`].
    pub fn create_topic_with(
        &self,
        name: &str,
        partitions: i32,
        settings: &[(&str, &str)],
    ) -> Result<(), Error> {
        self.proxies.wait_for(self.world.create_topic_with(name, partitions, settings))
    }

    /// See [`World::leader`].
    pub fn leader(&self, topic: &str, partition: i32) -> Result<i32, Error> {
        let (world, topic) = (self.world.clone(), topic.to_owned());
        self.proxies.wait_for(async move { world.leader(&topic, partition).await })
    }

    /// See [`World::restart`].
    pub fn restart(&self, node: i32) -> Result<(), Error> {
        let world = self.world.clone();
        self.proxies.wait_for(async move { world.restart(node).await })
    }

    /// See [`World::heal`].
    pub fn heal(&self, node: i32) -> Result<(), Error> {
        let world = self.world.clone();
        self.proxies.wait_for(async move { world.heal(node).await })
    }

    /// See [`World::expire_member`].
    pub fn expire_member(&self, group: &str, member: &str) -> Result<(), Error> {
        let (world, group, member) = (self.world.clone(), group.to_owned(), member.to_owned());
        self.proxies.wait_for(async move { world.expire_member(&group, &member).await })
    }

    /// See [`World::advance`].
    pub fn advance(&self, by: Duration) -> Result<(), Error> {
        let world = self.world.clone();
        self.proxies.wait_for(async move { world.advance(by).await })
    }

    /// Saves the timeline of a test that has failed, and returns what to print. Under `highwater test` the runner does both.
    pub fn report_failure(&self, test: &str) -> String {
        *self.failed_test.lock() = Some(test.to_owned());
        self.shared.failed_tests.lock().insert(test.to_owned());
        if self.runner.is_some() { String::new() } else { self.save_failure(test) }
    }
}

impl std::ops::Deref for Cluster {
    type Target = World;

    fn deref(&self) -> &World {
        &self.world
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Cluster").field(&self.bootstrap()).finish()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{}", self.report_failure(thread::current().name().unwrap_or("test")));
        }
        if let Some(runner) = self.runner.take() {
            let mut report = Report::of(self);
            report.timeline.failed_test = self.failed_test.lock().take();
            runner.send(&report);
        } else if self.tells_unmet {
            let is_untold = |origin: &Origin| matches!(origin, Origin::Setup | Origin::Test(_));
            let unmet = self.shared.plan.lock().unmet(is_untold);
            for fault in unmet {
                // Not `eprintln!`, whose output `cargo test` hides when the test passes.
                let _ = writeln!(io::stderr(), "highwater: {}", fault.as_unmet());
            }
        }
        self.world.stop();
    }
}
