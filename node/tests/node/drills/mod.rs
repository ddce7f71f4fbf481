//! Drills: seeded sequences of operator actions and mistakes, on small clusters of the real program.
//! `docs/internals/drills.md` explains how to run them.
//!
//! The simulators inject machine faults. A drill instead runs commands, changes settings and swaps disks. The seed
//! determines its steps, but not the timing of the processes.

mod audit;
mod backup;
mod claims;
mod copies;
mod drill;
mod failure;
mod http;
mod ledger;
mod migration;
mod options;
mod plan;
mod recovery;
mod shell;
mod shrink;
mod steps;
mod store;
mod views;

use drill::Drill;
use failure::{DrillResult, Failure, Oracle};
use options::{Options, print_uncaptured};
use plan::{ClusterConfig, PlannedStep, Rng};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The shrinker starts no new attempt after this duration.
const SHRINKING_MAX: Duration = Duration::from_secs(600);

struct FailedDrill {
    failure: Failure,
    /// The steps that had started when the drill failed.
    steps: Vec<PlannedStep>,
    commands: Vec<String>,
    /// The directory with the command trace and the nodes' logs.
    dir: PathBuf,
}

fn run(options: &Options, config: ClusterConfig, steps: &[PlannedStep]) -> Option<FailedDrill> {
    let mut drill = Drill::new(options, config);
    let mut started_steps = Vec::new();
    let mut run_steps = || -> DrillResult {
        steps::create_cluster(&mut drill)?;
        if config.has_mirror {
            steps::create_source(&mut drill)?;
        }
        for planned in steps {
            started_steps.push(*planned);
            drill.commands.push(format!("# {planned}"));
            drill.shell.run(&format!(": {planned}"));
            (planned.step.run)(&mut drill, &mut Rng::new(planned.seed))?;
        }
        drill.commands.push("# recovery".to_owned());
        recovery::recover(&mut drill)?;
        if config.has_mirror {
            migration::finish(&mut drill)?;
        }
        audit::audit(&mut drill)?;
        steps::check_writable(&mut drill)?;
        if config.has_http {
            http::audit(&mut drill)?;
        }
        if config.has_store {
            drill.commands.push("# the last restore".to_owned());
            steps::last_restore(&mut drill)?;
        }
        Ok(())
    };
    let failure = run_steps().err()?;
    Some(FailedDrill { failure, steps: started_steps, dir: drill.shell.keep(), commands: drill.commands })
}

fn shrink_failure(options: &Options, config: ClusterConfig, mut failed: FailedDrill) -> FailedDrill {
    let started = Instant::now();
    shrink::shrink(failed.steps.clone(), |fewer| {
        if started.elapsed() > SHRINKING_MAX {
            return false;
        }
        let Some(mut other) = run(options, config, fewer) else { return false };
        let is_same = other.failure.kind == failed.failure.kind;
        if is_same {
            std::mem::swap(&mut failed, &mut other);
        }
        std::fs::remove_dir_all(other.dir).expect("its nodes have ended");
        is_same
    });
    failed
}

fn report(options: &Options, seed: u64, failed: &FailedDrill) -> String {
    let steps: Vec<String> = failed.steps.iter().map(PlannedStep::to_string).collect();
    let shell = if options.has_mounts { shell::UNSHARE.join(" ") + " bash" } else { "bash".to_owned() };
    let lines = [
        format!("drill {seed} FAILED: {}", failed.failure),
        format!("the trace and the nodes' logs: {}", failed.dir.display()),
        format!(
            "again: DRILL_SEEDS={seed} DRILL_STEPS='{}' cargo test --test node drills::seeded",
            steps.join(" ")
        ),
        format!("or start `{shell}` in the repository, and paste:\n"),
        format!(
            "PATH={}/bin:$PATH; . node/tests/node/drills/shell.sh; cd \"$(mktemp -d)\"",
            failed.dir.display()
        ),
        failed.commands.join("\n"),
    ];
    lines.join("\n") + "\n"
}

/// Runs the drill of `seed` and prints its result. Returns a report if the drill failed.
fn drill_seed(options: &Options, seed: u64) -> Option<String> {
    let started = Instant::now();
    let config = plan::config(seed);
    let steps = options.steps.clone().unwrap_or_else(|| plan::steps(seed));
    let failed = run(options, config, &steps);
    let verdict = failed.as_ref().map_or("passed", |failed| failed.failure.kind);
    print_uncaptured(&format!(
        "drill {seed}, {} nodes, {} s: {verdict}",
        config.nodes,
        started.elapsed().as_secs()
    ));
    let mut failed = failed?;
    if options.should_shrink {
        print_uncaptured(&format!("drill {seed}: looking for steps that the failure does not need"));
        failed = shrink_failure(options, config, failed);
    }
    Some(report(options, seed, &failed))
}

#[test]
fn seeded_drills_lose_no_data_report_no_false_success_and_recover() {
    let options = Options::from_env();
    let next = AtomicUsize::new(0);
    let should_stop = AtomicBool::new(false);
    let work = || {
        let mut failed = Vec::new();
        while let Some(seed) = options.seeds.get(next.fetch_add(1, Relaxed)) {
            if should_stop.load(Relaxed) {
                break;
            }
            if let Some(report) = drill_seed(&options, *seed) {
                print_uncaptured(&report);
                failed.push(*seed);
                should_stop.store(!options.should_keep_going, Relaxed);
            }
        }
        failed
    };
    let failed: Vec<u64> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..options.jobs.max(1)).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("a drill does not panic")).collect()
    });
    assert!(failed.is_empty(), "the drills of these seeds have failed, as reported above: {failed:?}");
}

/// The cluster on which the oracles themselves are tested.
const ONE_NODE: ClusterConfig = ClusterConfig {
    nodes: 1,
    min_isr: 1,
    focus_node: 1,
    has_min_isr_override: false,
    has_snapshots: false,
    has_store: false,
    has_mirror: false,
    has_http: false,
};

/// Makes a real node violate each guarantee, without recording the change in the ledger.
#[test]
fn each_oracle_detects_its_violation() {
    let options = Options { has_mounts: false, ..Options::from_env() };
    let drill = &mut Drill::new(&options, ONE_NODE);
    steps::create_cluster(drill).unwrap();
    steps::check_writable(drill).unwrap();
    audit::audit(drill).unwrap();
    drill.staleness_max = Duration::ZERO;
    let violated_oracle = |result: DrillResult| result.unwrap_err().oracle;

    drill.require(&drill::highwater("topic delete pairs --if-exists")).unwrap();
    drill.require(&drill::highwater("topic create pairs --partitions 1 --if-not-exists")).unwrap();
    assert_eq!(violated_oracle(recovery::recover(drill)), Oracle::NoDataLoss);
    assert_eq!(violated_oracle(audit::audit(drill)), Oracle::NoDataLoss);

    let voters = drill.retry(options.timeout, |drill| views::voters(drill).ok_or(())).unwrap();
    let claim = claims::confirm(drill, |_| Some(voters.clone()), |voters| voters.contains(&2));
    assert_eq!(violated_oracle(claim), Oracle::NoFalseSuccess);

    drill.stop(1, true).unwrap();
    drill.run_setup("rm -r d1 && touch d1");
    assert_eq!(violated_oracle(recovery::recover(drill)), Oracle::Recoverability);
}

#[test]
fn an_incomplete_or_stalled_backup_is_detected() {
    let options = Options { has_mounts: false, ..Options::from_env() };
    let drill = &mut Drill::new(&options, ClusterConfig { has_store: true, ..ONE_NODE });
    steps::create_cluster(drill).unwrap();
    backup::catch_up(drill).unwrap();
    backup::confirm_complete(drill).unwrap();

    backup::pause_uploads(drill).unwrap();
    steps::check_writable(drill).unwrap();
    assert_eq!(backup::confirm_complete(drill).unwrap_err().oracle, Oracle::NoFalseSuccess);
    drill.timeout = Duration::from_secs(2);
    assert_eq!(backup::catch_up(drill).unwrap_err().oracle, Oracle::Recoverability);
}

#[test]
fn a_wrong_acknowledged_offset_and_a_stream_gap_are_detected() {
    let options = Options { has_mounts: false, ..Options::from_env() };
    let drill = &mut Drill::new(&options, ClusterConfig { has_http: true, ..ONE_NODE });
    steps::create_cluster(drill).unwrap();
    let posted = drill.retry(options.timeout, |drill| {
        let output = http::post(drill, "ops", 1, http::FOLLOWED_KEY);
        if http::status(&output) == 200 { Ok(()) } else { Err(output) }
    });
    posted.unwrap();
    http::audit(drill).unwrap();

    drill.timeout = Duration::ZERO;
    drill.http.streams[1].delivered.remove(0);
    assert_eq!(http::audit(drill).unwrap_err().oracle, Oracle::NoDataLoss);
    drill.http.posted[0].1.offset += 1;
    assert_eq!(http::audit(drill).unwrap_err().oracle, Oracle::NoFalseSuccess);
}
