//! Runs one single-node simulation, and provides the harness that cluster runs also use. The seed determines
//! the configuration, the faults and the workload. The result contains the trace's hash and the first
//! violation, if any.

use crate::shared::disk::DiskFaults;
use crate::shared::request_coverage::RequestCoverage;
use crate::shared::rng::Rng;
use crate::whole::client::SimWorld;
use crate::whole::client_host::ClientHost;
use crate::whole::history::{OracleViolation, RunTotals};
use crate::whole::logs;
use crate::whole::machine::{CrashKind, SimMachine};
use crate::whole::network::NetFaults;
use crate::whole::workload;
use highwater_core::config::ConfigMap;
use highwater_core::guard::{Guard, run as guards};
use highwater_core::sorted::SortedMap;
use madsim::runtime::{Handle, Runtime};
use parking_lot::Mutex;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

/// The limit on the simulated duration of a run. A share group can need many minutes to read its backlog from
/// the object store in the smallest blocks.
const RUN_TIME_MAX: Duration = Duration::from_secs(1800);

/// The inputs of a single-node run. Together with the build, they completely determine the run.
#[derive(Clone, Debug, Default)]
pub struct SingleNodePlan {
    /// The seed for all random choices in the run.
    pub seed: u64,
    /// The guards (safety checks in the broker) that are disabled for this run.
    pub disabled_guards: Vec<Guard>,
    /// Whether acks=all waits for a disk sync. `None` lets the seed decide.
    pub durable: Option<bool>,
    /// Whether to print each trace event as it happens.
    pub is_printing: bool,
}

impl SingleNodePlan {
    /// Returns the default plan for `seed`, in which none of the broker's safety checks is disabled.
    pub fn for_seed(seed: u64) -> Self {
        Self { seed, ..Self::default() }
    }
}

/// The result of one simulation run: its hashes, its counters and the first violation, if any.
#[derive(Clone, Debug)]
pub struct RunResult {
    /// The run's seed.
    pub seed: u64,
    /// The hash of the times and numbers in the run's trace, which does not depend on names or wording (O42).
    pub hash: u64,
    /// The hash of the complete text of the run's trace (O42).
    pub text_hash: u64,
    /// The first violation that an oracle reported, or `None` if the run passed.
    pub violation: Option<OracleViolation>,
    /// The run's event counters.
    pub totals: RunTotals,
    /// How often each guard (a named safety check in the broker) accepted and rejected an operation.
    pub guards: SortedMap<Guard, guards::GuardCounts>,
    /// The simulated time from the start of the run to its last trace event.
    pub simulated: Duration,
    /// The number of reads from simulated connections that returned data.
    pub data_read_count: u64,
    /// The request variants that the clients sent.
    pub request_coverage: RequestCoverage,
    /// The most recent trace events that may explain a violation: node faults and the nodes' important log
    /// messages.
    pub key_events: Vec<String>,
    /// The last lines of the run's trace.
    pub tail: Vec<String>,
    /// The shell command that reproduces the run.
    pub repro_command: String,
}

impl RunResult {
    /// Formats a failure report with the seed, the violation, the preceding events and the command that
    /// reproduces the run.
    pub fn report(&self) -> String {
        let Some(violation) = &self.violation else { return format!("seed {}: no violation", self.seed) };
        format!(
            "seed {}: {} {}\n  before that:\n    {}\n  last events:\n    {}\n  again: {} -- --nocapture\n  \
             HIGHWATER_TRACE=1 prints every event",
            self.seed,
            violation.oracle,
            violation.description,
            self.key_events.join("\n    "),
            self.tail.join("\n    "),
            self.repro_command
        )
    }
}

/// The place where a run stores its `SimWorld`, the state shared by its clients and oracles. It outlives the
/// run, so that the trace and history can be reported even after a panic.
pub(crate) type WorldSlot = Arc<Mutex<Option<Arc<SimWorld>>>>;

/// Runs a single-node simulation on a dedicated thread.
pub fn run(plan: &SingleNodePlan) -> RunResult {
    let owned_plan = plan.clone();
    let repro_command = format!(
        "{} cargo sim --test seeds",
        repro_env_vars("HIGHWATER_SEED", plan.seed, &plan.disabled_guards)
    );
    RunResult {
        repro_command,
        ..run_on_new_thread(plan.seed, &plan.disabled_guards, move |world_slot| {
            simulate_single_node(owned_plan, world_slot)
        })
    }
}

/// Returns the environment variable assignments that make a test run only `seed`, with the given guards (safety
/// checks in the broker) disabled.
pub(crate) fn repro_env_vars(seed_variable: &str, seed: u64, disabled_guards: &[Guard]) -> String {
    if disabled_guards.is_empty() {
        return format!("{seed_variable}={seed}");
    }
    let names: Vec<&str> = disabled_guards.iter().map(|guard| guard.name()).collect();
    format!("{seed_variable}={seed} HIGHWATER_OFF={}", names.join(","))
}

/// Runs a simulation on a new thread with the given guards (safety checks in the broker) disabled, and waits
/// for its result. The new thread prevents the standard library's thread-local state from leaking between runs.
pub(crate) fn run_on_new_thread<F: Future<Output = ()> + 'static>(
    seed: u64,
    disabled_guards: &[Guard],
    simulate: impl FnOnce(WorldSlot) -> F + Send + 'static,
) -> RunResult {
    let disabled_guards = disabled_guards.to_vec();
    let thread = std::thread::Builder::new().name(format!("seed-{seed}"));
    let running = thread
        .spawn(move || run_on_current_thread(seed, disabled_guards, simulate))
        .expect("a thread starts");
    running.join().expect("panics of the run are caught inside")
}

/// Calls `simulate` while the real tokio draws this thread's random numbers from `seed`.
///
/// madsim does not replace tokio's `watch` channel, which wakes its receivers in a random order. By default a
/// process-wide counter seeds that generator, so a run would depend on the runs before it. Only entering a runtime
/// reseeds the generator; this one executes no tasks.
fn with_seeded_tokio(seed: u64, simulate: impl FnOnce()) {
    let runtime = real_tokio::runtime::Builder::new_current_thread()
        .rng_seed(real_tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()))
        .build()
        .expect("a runtime without drivers needs no resources");
    // The whole simulation is a single poll, which would soon exhaust tokio's cooperative budget. `Runtime::block_on`
    // would also defer the wake-up of each `yield_now` until that poll ends; the handle's method does not.
    runtime.handle().block_on(real_tokio::task::coop::unconstrained(async { simulate() }));
}

fn run_on_current_thread<F: Future<Output = ()> + 'static>(
    seed: u64,
    disabled_guards: Vec<Guard>,
    simulate: impl FnOnce(WorldSlot) -> F,
) -> RunResult {
    guards::start(disabled_guards);
    let world_slot = WorldSlot::default();
    let _log_guard = logs::capture_node_logs(&world_slot);
    let result = catch_unwind(AssertUnwindSafe(|| {
        let mut runtime = Runtime::with_seed_and_config(seed, madsim::Config::default());
        runtime.set_time_limit(RUN_TIME_MAX);
        with_seeded_tokio(seed, || runtime.block_on(simulate(world_slot.clone())));
    }));
    crate::shared::guard_proofs::record_run();
    let world = world_slot.lock().take();
    let world = world.expect("a run creates its world before anything else");
    if let Err(payload) = result {
        let text = payload.downcast_ref::<String>().cloned();
        let text = text.or_else(|| payload.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        world.history().report_violation("panic", text.unwrap_or_else(|| "no message".to_owned()));
    }
    let (hash, text_hash, key_events, tail, simulated) = {
        let trace = world.trace();
        (trace.hash(), trace.text_hash(), trace.key_events(), trace.tail(), trace.simulated())
    };
    let history = world.history();
    RunResult {
        seed,
        hash,
        text_hash,
        violation: history.violation.clone(),
        totals: history.totals,
        guards: guards::counts(),
        simulated,
        data_read_count: world.net.data_read_count(),
        request_coverage: world.net.request_coverage(),
        key_events,
        tail,
        repro_command: String::new(),
    }
}

async fn simulate_single_node(plan: SingleNodePlan, world_slot: WorldSlot) {
    let mut rng = Rng::new(plan.seed);
    let random_durability = rng.happens(500);
    let is_durable = plan.durable.unwrap_or(random_durability);
    let reset_permille = *rng.pick(&[0, 0, 5, 30]);
    let net = NetFaults::new(rng.fork(), reset_permille);
    let world = SimWorld::new(1, net, is_durable, plan.is_printing);
    *world_slot.lock() = Some(world.clone());
    let config = random_config(&mut rng, is_durable);
    world.record_key_event(format_args!(
        "seed {}, durable {is_durable}, resets {reset_permille}, {config:?}",
        plan.seed
    ));
    let mut machine = SimMachine::new(&world, rng.fork(), 1, config);
    let clients = ClientHost::create();
    if !machine.start().await {
        world.history().report_violation("start", "the node does not start on an empty disk");
    }
    let tasks = workload::start(&world, &clients, &mut rng).await.tasks;
    inject_faults(&world, &mut machine, &mut rng).await;
    world.net.heal();
    machine.inject_disk_faults(DiskFaults::default());
    tokio::time::sleep(Duration::from_millis(300)).await;
    world.request_stop();
    for task in tasks {
        if tokio::time::timeout(Duration::from_secs(60), task).await.is_err() {
            world
                .history()
                .report_violation("L8", "a client's call is still waiting a minute after the faults ended");
        }
    }
    crash_and_start(&world, &mut machine, CrashKind::Kill).await;
    machine.check();
    // The live tasks of a dropped runtime leak, so kill them and give madsim time to clean up.
    Handle::current().kill(clients.id());
    machine.crash(CrashKind::Kill);
    tokio::time::sleep(Duration::from_millis(5)).await;
}

/// Picks a random broker configuration with small segments, small caches and short intervals, so that events
/// that are rare in production happen constantly. With `is_durable`, acks=all waits for a disk sync.
pub(crate) fn random_config(rng: &mut Rng, is_durable: bool) -> ConfigMap {
    let mut config = ConfigMap::new();
    let mut set = |name: &str, values: &[&str]| {
        config.insert(name.to_owned(), (*rng.pick(values)).to_owned());
    };
    set("highwater.acks.durable", if is_durable { &["true"] } else { &["false"] });
    set("log.segment.bytes", &["1024", "4096", "1048576"]);
    set("log.index.interval.bytes", &["0", "200", "4096"]);
    set("log.segment.delete.delay.ms", &["0", "500"]);
    set("log.initial.task.delay.ms", &["50"]);
    set("log.retention.check.interval.ms", &["300"]);
    set("log.cleaner.backoff.ms", &["200", "5000"]);
    set("max.incremental.fetch.session.cache.slots", &["0", "1", "2", "1000"]);
    set("offsets.topic.num.partitions", &["1", "2"]);
    set("offsets.topic.segment.bytes", &["1024", "104857600"]);
    set("group.initial.rebalance.delay.ms", &["0", "100"]);
    set("group.min.session.timeout.ms", &["100"]);
    config
}

/// Injects faults from a random subset of the fault kinds, in random order and separated by fault-free periods.
async fn inject_faults(world: &Arc<SimWorld>, machine: &mut SimMachine, rng: &mut Rng) {
    let rounds = rng.within(2, 5);
    // About half of the fault kinds are disabled in each run.
    let kinds: Vec<u64> = (0..10).filter(|_| rng.happens(550)).collect();
    for _ in 0..rounds {
        run_undisturbed(world, machine, rng, 30, 350).await;
        if world.is_stopping() || kinds.is_empty() {
            continue;
        }
        match *rng.pick(&kinds) {
            0 => crash_and_start(world, machine, CrashKind::Kill).await,
            1 => crash_and_start(world, machine, CrashKind::PowerLoss).await,
            kind @ (2 | 3) => {
                freeze_disk(machine, rng).await;
                crash_and_start(
                    world,
                    machine,
                    if kind == 2 { CrashKind::Kill } else { CrashKind::PowerLoss },
                )
                .await;
            }
            4 => {
                let ms = rng.within(20, 2500);
                machine.pause(ms).await;
            }
            5 => {
                machine.stop().await;
                let crash_kind = *rng.pick(&[CrashKind::Kill, CrashKind::PowerLoss]);
                crash_and_start(world, machine, crash_kind).await;
            }
            6 => crash_while_starting(world, machine, rng).await,
            9 => slow_disk(world, machine, rng).await,
            kind => {
                let faults = random_disk_faults(machine, rng, kind == 7);
                machine.inject_disk_faults(faults);
                run_undisturbed(world, machine, rng, 30, 200).await;
                machine.inject_disk_faults(DiskFaults::default());
                let crash_kind = *rng.pick(&[CrashKind::Kill, CrashKind::PowerLoss]);
                crash_and_start(world, machine, crash_kind).await;
            }
        }
    }
    run_undisturbed(world, machine, rng, 30, 350).await;
}

async fn run_undisturbed(
    world: &SimWorld,
    machine: &mut SimMachine,
    rng: &mut Rng,
    min_ms: u64,
    max_ms: u64,
) {
    let steps = rng.within(min_ms, max_ms) / 10;
    for _ in 0..steps {
        if world.is_stopping() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
        machine.record_flushed_offsets();
    }
}

/// Slows the disk down for a while and then possibly stalls it. Sometimes the node crashes while its disk
/// operations are still pending.
async fn slow_disk(world: &Arc<SimWorld>, machine: &mut SimMachine, rng: &mut Rng) {
    let slow = DiskFaults { slow_permille: *rng.pick(&[50, 500, 1000]), ..DiskFaults::default() };
    machine.inject_disk_faults(slow.clone());
    run_undisturbed(world, machine, rng, 30, 200).await;
    if rng.happens(500) {
        machine.inject_disk_faults(DiskFaults { is_stalled: true, ..slow });
        run_undisturbed(world, machine, rng, 10, 300).await;
    }
    let should_crash = rng.happens(500);
    if !should_crash {
        machine.inject_disk_faults(DiskFaults::default());
        return;
    }
    match rng.below(3) {
        0 => crash_and_start(world, machine, CrashKind::Kill).await,
        1 => crash_and_start(world, machine, CrashKind::PowerLoss).await,
        _ => {
            machine.stop().await;
            crash_and_start(world, machine, *rng.pick(&[CrashKind::Kill, CrashKind::PowerLoss])).await;
        }
    }
    machine.inject_disk_faults(DiskFaults::default());
}

/// Makes the disk stop persisting writes after a random number of operations, so that the caller's crash takes
/// effect between two disk operations. Waits up to 200 ms for that point, and then up to 20 ms longer.
async fn freeze_disk(machine: &mut SimMachine, rng: &mut Rng) {
    let range = *rng.pick(&[3, 30, 200]);
    machine.disk().freeze_after(rng.below(range));
    for _ in 0..200 {
        if machine.disk().is_frozen() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
        machine.record_flushed_offsets();
    }
    let linger = rng.below(20);
    tokio::time::sleep(Duration::from_millis(linger)).await;
}

async fn crash_and_start(world: &SimWorld, machine: &mut SimMachine, crash_kind: CrashKind) {
    machine.check();
    machine.crash(crash_kind);
    if machine.start().await {
        machine.reset_baseline();
    } else {
        let reason = machine.start_error().unwrap_or_else(|| "the start timed out".to_owned());
        world.history().report_violation("start", format_args!("the node does not start: {reason}"));
    }
}

/// Tests crashes during recovery. Crashes the node, and then starts and crashes it repeatedly, each time with a
/// disk that soon stops persisting writes. Reports a violation if the node then fails to start normally.
async fn crash_while_starting(world: &Arc<SimWorld>, machine: &mut SimMachine, rng: &mut Rng) {
    machine.crash(*rng.pick(&[CrashKind::Kill, CrashKind::PowerLoss]));
    for _ in 0..rng.within(1, 3) {
        machine.disk().freeze_after(rng.below(40));
        machine.start().await;
        machine.crash(*rng.pick(&[CrashKind::Kill, CrashKind::PowerLoss]));
    }
    if machine.start().await {
        machine.reset_baseline();
    } else {
        let reason = machine.start_error().unwrap_or_else(|| "the start timed out".to_owned());
        world.history().report_violation("start", format_args!("the node does not start: {reason}"));
    }
}

fn random_disk_faults(machine: &SimMachine, rng: &mut Rng, is_full: bool) -> DiskFaults {
    if is_full {
        let used = machine.disk().used_bytes();
        return DiskFaults { capacity_bytes: Some(used + rng.below(20_000)), ..DiskFaults::default() };
    }
    match rng.below(2) {
        0 => DiskFaults { append_error_permille: *rng.pick(&[20, 200]), ..DiskFaults::default() },
        _ => DiskFaults { sync_error_permille: *rng.pick(&[50, 500]), ..DiskFaults::default() },
    }
}
