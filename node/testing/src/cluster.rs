//! A test cluster on real threads and ports, for tests with and without a runtime.

use crate::faults::armed::Origin;
use crate::nodes::host::Host;
use crate::sweep::{Link, Report};
use crate::world::TestResult;
use crate::{Error, Expectation, Fault, Options, Record, RecordPosition, Setup, StoredRecord, World, http};
use parking_lot::Mutex;
use std::io::Write;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;
use std::{fmt, io, thread};

/// A cluster in the test's own process, which stops on drop. If the test panics, the cluster saves its timeline.
///
/// It has all methods of [`World`], with blocking versions of the asynchronous ones.
pub struct Cluster {
    world: World,
    proxies: Host,
    schema_registry: String,
    rest_proxy: String,
    runner: Option<Link>,
    failed_test: Mutex<Option<String>>,
    /// If a test returns this error early, the panic for its unfinished replay would otherwise hide it.
    last_error: Mutex<Option<Error>>,
    owner: ClusterOwner,
}

/// Determines who reports failures and faults that never fired.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClusterOwner {
    RustTest,
    /// A fixture in another process, through `highwater test --serve`.
    Fixture,
    /// `highwater test`, for its command.
    Runner,
}

impl Cluster {
    /// Starts one node, without faults.
    pub fn start() -> Result<Self, Error> {
        Self::start_with(Options::default())
    }

    /// Under `highwater test` the cluster takes that run's faults, and at least its number of nodes.
    pub fn start_with(options: Options) -> Result<Self, Error> {
        Self::start_from(options.into())
    }

    /// Starts a cluster with the faults of a replay file. It panics on drop if none of them has fired, because the
    /// test has then tested nothing.
    pub fn replay(path: impl AsRef<Path>) -> Result<Self, Error> {
        Self::start_from(Setup::read(path)?)
    }

    /// Like [`Cluster::start_with`], with a full [`Setup`].
    pub fn start_from(mut setup: Setup) -> Result<Self, Error> {
        let runner = Link::open(&mut setup)?;
        let proxies = Host::start("hw-proxies".to_owned())?;
        let access = setup.access.clone();
        let world = proxies.block_on(World::start(setup, Ipv4Addr::LOCALHOST.into()))?;
        let schema_registry = proxies.block_on(http::open_registry(world.clone(), access.clone()))?;
        let rest_proxy = proxies.block_on(http::open_records(world.clone(), access))?;
        if let Some(test) = test_of_thread() {
            world.begin_test(&test);
            world.shared.plan.lock().usage.implicit_test = Some(test);
        }
        Ok(Self {
            world,
            proxies,
            schema_registry,
            rest_proxy,
            runner,
            failed_test: Mutex::default(),
            last_error: Mutex::default(),
            owner: ClusterOwner::RustTest,
        })
    }

    /// The `schema.registry.url`. The address stays the same when nodes die.
    pub fn schema_registry(&self) -> &str {
        &self.schema_registry
    }

    /// The URL for records over HTTP. The address stays the same when nodes die.
    pub fn rest_proxy(&self) -> &str {
        &self.rest_proxy
    }

    /// Leaves all reporting to `highwater test`, which owns this cluster.
    #[doc(hidden)]
    pub const fn keep_quiet(&mut self) {
        self.owner = ClusterOwner::Runner;
    }

    /// Prevents the panic on drop after a replay without faults. The fixture checks [`Cluster::replay_error`] instead.
    #[doc(hidden)]
    pub const fn leave_replay_check_to_fixture(&mut self) {
        self.owner = ClusterOwner::Fixture;
    }

    /// Returns a failure message if the test started this cluster from a replay file, and no fault has fired so far.
    #[doc(hidden)]
    pub fn replay_error(&self) -> Option<String> {
        if self.owner == ClusterOwner::Runner { None } else { self.shared.plan.lock().replay_error() }
    }

    fn block_on<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        self.proxies.block_on(work).inspect_err(|error| *self.last_error.lock() = Some(error.clone()))
    }

    /// See [`World::send`].
    pub fn send(&self, record: Record) -> Result<RecordPosition, Error> {
        let world = self.world.clone();
        self.block_on(async move { world.send(record).await })
    }

    /// See [`World::wait_for`]. In an asynchronous test, await that method instead, so that other tasks keep running.
    pub fn wait_for(&self, expectation: Expectation) -> Result<Vec<StoredRecord>, Error> {
        let world = self.world.clone();
        let expectation = self.for_calling_test(expectation);
        self.block_on(async move { world.wait_for(expectation).await })
    }

    /// See [`World::assert_at_least_once`]. It blocks like [`Cluster::wait_for`].
    pub fn assert_at_least_once(&self, expectation: Expectation) -> Result<Vec<StoredRecord>, Error> {
        let world = self.world.clone();
        let expectation = self.for_calling_test(expectation);
        self.block_on(async move { world.assert_at_least_once(expectation).await })
    }

    /// Attributes an expectation to the test of this thread, unless that only encloses explicitly marked tests.
    fn for_calling_test(&self, mut expectation: Expectation) -> Expectation {
        let test = test_of_thread();
        if test != self.shared.plan.lock().usage.implicit_test {
            expectation.test = expectation.test.or(test);
        }
        expectation
    }

    /// See [`World::end_faults`].
    pub fn end_faults(&self) -> Result<(), Error> {
        let world = self.world.clone();
        self.block_on(async move { world.end_faults().await })
    }

    /// See [`World::end_test`]. Also restores the nodes that the test killed or isolated, and waits for them.
    pub fn end_test(&self, test: &str, has_failed: bool) -> Vec<Fault> {
        let world = self.world.clone();
        let unfired = world.end_test(test, has_failed);
        if let Err(error) = self.block_on(async move { world.recover().await }) {
            warn(&format!("the cluster has not recovered from {test}: {error}"));
        }
        unfired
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
        self.block_on(self.world.create_topic_with(name, partitions, settings))
    }

    /// See [`World::leader`].
    pub fn leader(&self, topic: &str, partition: i32) -> Result<i32, Error> {
        let world = self.world.clone();
        let topic = topic.to_owned();
        self.block_on(async move { world.leader(&topic, partition).await })
    }

    /// See [`World::restart`].
    pub fn restart(&self, node: i32) -> Result<(), Error> {
        let world = self.world.clone();
        self.block_on(async move { world.restart(node).await })
    }

    /// See [`World::heal`].
    pub fn heal(&self, node: i32) -> Result<(), Error> {
        let world = self.world.clone();
        self.block_on(async move { world.heal(node).await })
    }

    /// See [`World::expire_member`].
    pub fn expire_member(&self, group: &str, member: &str) -> Result<(), Error> {
        let world = self.world.clone();
        let group = group.to_owned();
        let member = member.to_owned();
        self.block_on(async move { world.expire_member(&group, &member).await })
    }

    /// See [`World::advance`].
    pub fn advance(&self, by: Duration) -> Result<(), Error> {
        let world = self.world.clone();
        self.block_on(async move { world.advance(by).await })
    }

    /// Saves a failed test's timeline, and returns the text to print. Under `highwater test`, the runner does both.
    pub fn report_failure(&self, test: &str) -> String {
        *self.failed_test.lock() = Some(test.to_owned());
        self.shared.tests.lock().results.insert(test.to_owned(), TestResult::Failed);
        self.shared.journal.lock().mark_failed(test);
        if self.runner.is_some() || self.owner == ClusterOwner::Runner {
            String::new()
        } else {
            self.save_failure(test)
        }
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
        let test = thread::current().name().unwrap_or("test").to_owned();
        let should_check_replay = self.owner == ClusterOwner::RustTest && !thread::panicking();
        let mut replay_error = if should_check_replay { self.replay_error() } else { None };
        if let Some(error) = &mut replay_error {
            if let Some(last_error) = self.last_error.lock().take() {
                *error =
                    format!("{error}\nThe last error that the cluster returned to the test: {last_error}");
            }
            self.record_error(&test, error);
        }
        if thread::panicking() || replay_error.is_some() {
            eprintln!("{}", self.report_failure(&test));
        }
        if let Some(runner) = self.runner.take() {
            runner.announce_report();
            let mut report = Report::of(self);
            report.timeline.failed_test = self.failed_test.lock().take();
            // The implicit test has not hung, but its result is unknown: it may still return an error.
            let implicit_test = self.shared.plan.lock().usage.implicit_test.clone();
            report.running_tests.retain(|test| Some(test) != implicit_test.as_ref());
            runner.send(&report);
        } else if self.owner != ClusterOwner::Runner && replay_error.is_none() {
            let is_unreported = |origin: &Origin| matches!(origin, Origin::Setup | Origin::Test(_));
            let unfired = self.shared.plan.lock().unfired(is_unreported);
            unfired.iter().for_each(|fault| warn(&fault.unfired_warning()));
        }
        self.world.stop();
        if let Some(error) = replay_error {
            panic!("{error}");
        }
    }
}

/// `cargo test` runs each test on a thread with the test's name.
fn test_of_thread() -> Option<String> {
    thread::current().name().filter(|name| *name != "main").map(str::to_owned)
}

fn warn(message: &str) {
    // `cargo test` would hide the output of `eprintln!` when the test passes.
    let _ = writeln!(io::stderr(), "highwater: {message}");
}
