//! A test cluster and its clients in madsim, where a seed decides everything and waiting takes no time.

use crate::{Options, Setup, World};
use madsim::runtime::Runtime;
use std::net::{IpAddr, Ipv4Addr};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

const BROKERS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
const CLIENTS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2));
/// The limit on a test's simulated time, excluding the time that `advance` skips.
const TIME_MAX: Duration = Duration::from_secs(3600);

/// Runs a test against three nodes, with the faults of the seed. The same seed gives the same run.
///
/// If the test panics or exceeds a simulated hour, this function saves the timeline and panics.
pub fn simulate<F>(seed: u64, test: impl FnOnce(World) -> F) -> F::Output
where
    F: Future<Output: Send> + Send + 'static,
{
    let setup = Setup { nodes: 3, seed: Some(seed), is_duplication_limited: true, ..Setup::default() };
    simulate_from(seed, setup, test)
}

/// As [`simulate`], with the faults of the options. `seed` decides time and network.
pub fn simulate_with<F>(seed: u64, options: Options, test: impl FnOnce(World) -> F) -> F::Output
where
    F: Future<Output: Send> + Send + 'static,
{
    simulate_from(seed, options.into(), test)
}

/// Like [`simulate_with`], with a full [`Setup`]. Also panics if that is a replay file of which no fault fires.
pub fn simulate_from<F>(seed: u64, setup: Setup, test: impl FnOnce(World) -> F) -> F::Output
where
    F: Future<Output: Send> + Send + 'static,
{
    let mut runtime = Runtime::with_seed_and_config(seed, madsim::Config::default());
    runtime.set_time_limit(TIME_MAX);
    let [brokers, clients] = [BROKERS, CLIENTS].map(|ip| runtime.create_node().ip(ip).build());
    let started = runtime.block_on(brokers.spawn(World::start(setup, BROKERS)));
    let world = started.expect("nothing kills the proxies").unwrap_or_else(|error| panic!("{error}"));
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        runtime.block_on(async {
            let outcome = clients.spawn(test(world.clone())).await.expect("nothing kills the clients");
            world.stop();
            outcome
        })
    }));
    let output = outcome.unwrap_or_else(|panic| {
        let name = std::thread::current().name().unwrap_or("test").to_owned();
        world.shared.journal.lock().mark_failed(&name);
        let report = world.save_failure(&name);
        eprintln!("Seed {seed} fails.\n{report}");
        resume_unwind(panic)
    });
    let replay_error = world.shared.plan.lock().replay_error();
    if let Some(error) = replay_error {
        panic!("{error}");
    }
    output
}
