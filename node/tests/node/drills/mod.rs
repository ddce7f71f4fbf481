//! Drills: seeded bad days of an operator, on small clusters of the real program. `docs/internals/drills.md` tells how to run them.
//!
//! The simulators inject the faults of machines. A drill types commands, changes settings and swaps disks. A seed fixes what it
//! does, but not the timing of the processes.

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
mod shell;
mod shrink;
mod steps;
mod store;
mod views;
mod way_out;

use drill::Drill;
use failure::{Checked, Failure, Oracle};
use options::{Options, say};
use plan::{Dice, Draw, Shape};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The shrinker begins no attempt after this time.
const SHRINKING_MAX: Duration = Duration::from_secs(600);

/// A drill that has failed.
struct Failed {
    failure: Failure,
    /// The steps that it began.
    steps: Vec<Draw>,
    commands: Vec<String>,
    /// Where its trace and the logs of its nodes are.
    dir: PathBuf,
}

fn run(options: &Options, shape: Shape, steps: &[Draw]) -> Option<Failed> {
    let mut drill = Drill::new(options, shape);
    let mut begun = Vec::new();
    let mut all = || -> Checked {
        steps::found_cluster(&mut drill)?;
        if shape.has_mirror {
            steps::found_source(&mut drill)?;
        }
        for draw in steps {
            begun.push(*draw);
            drill.commands.push(format!("# {draw}"));
            drill.shell.run(&format!(": {draw}"));
            (draw.step.run)(&mut drill, &mut Dice::new(draw.seed))?;
        }
        drill.commands.push("# the way out".to_owned());
        way_out::mend(&mut drill)?;
        if shape.has_mirror {
            migration::finish(&mut drill)?;
        }
        audit::audit(&mut drill)?;
        steps::use_cluster(&mut drill)?;
        if shape.has_http {
            http::audit(&mut drill)?;
        }
        if shape.has_store {
            drill.commands.push("# the last restore".to_owned());
            steps::last_restore(&mut drill)?;
        }
        Ok(())
    };
    let failure = all().err()?;
    Some(Failed { failure, steps: begun, dir: drill.shell.keep(), commands: drill.commands })
}

fn shrunk(options: &Options, shape: Shape, mut failed: Failed) -> Failed {
    let begun = Instant::now();
    shrink::shrink(failed.steps.clone(), |fewer| {
        if begun.elapsed() > SHRINKING_MAX {
            return false;
        }
        let Some(mut other) = run(options, shape, fewer) else { return false };
        let is_same = other.failure.kind == failed.failure.kind;
        if is_same {
            std::mem::swap(&mut failed, &mut other);
        }
        std::fs::remove_dir_all(other.dir).expect("its nodes have ended");
        is_same
    });
    failed
}

fn report(options: &Options, seed: u64, failed: &Failed) -> String {
    let steps: Vec<String> = failed.steps.iter().map(Draw::to_string).collect();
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

/// Runs the drill of a seed, and tells how it went. The report, if it has failed.
fn drill_seed(options: &Options, seed: u64) -> Option<String> {
    let begun = Instant::now();
    let shape = plan::shape(seed);
    let steps = options.steps.clone().unwrap_or_else(|| plan::steps(seed));
    let failed = run(options, shape, &steps);
    let verdict = failed.as_ref().map_or("passed", |failed| failed.failure.kind);
    say(&format!("drill {seed}, {} nodes, {} s: {verdict}", shape.nodes, begun.elapsed().as_secs()));
    let mut failed = failed?;
    if options.shrinks {
        say(&format!("drill {seed}: looking for steps that the failure does not need"));
        failed = shrunk(options, shape, failed);
    }
    Some(report(options, seed, &failed))
}

#[test]
fn seeded_drills_lose_nothing_claim_nothing_false_and_find_a_way_out() {
    let options = Options::from_variables();
    let next = AtomicUsize::new(0);
    let is_over = AtomicBool::new(false);
    let work = || {
        let mut failed = Vec::new();
        while let Some(seed) = options.seeds.get(next.fetch_add(1, Relaxed)) {
            if is_over.load(Relaxed) {
                break;
            }
            if let Some(report) = drill_seed(&options, *seed) {
                say(&report);
                failed.push(*seed);
                is_over.store(!options.keeps_going, Relaxed);
            }
        }
        failed
    };
    let failed: Vec<u64> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..options.side_by_side.max(1)).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("a drill does not panic")).collect()
    });
    assert!(failed.is_empty(), "the drills of these seeds have failed, as told above: {failed:?}");
}

/// The cluster on which the oracles themselves are tested.
const ONE_NODE: Shape = Shape {
    nodes: 1,
    min_isr: 1,
    unlucky: 1,
    has_odd_file: false,
    has_snapshots: false,
    has_store: false,
    has_mirror: false,
    has_http: false,
};

/// Behind the ledger's back, a real node is made to break each promise.
#[test]
fn each_oracle_notices_what_it_is_there_for() {
    let options = Options { has_mounts: false, ..Options::from_variables() };
    let drill = &mut Drill::new(&options, ONE_NODE);
    steps::found_cluster(drill).unwrap();
    steps::use_cluster(drill).unwrap();
    audit::audit(drill).unwrap();
    drill.staleness_max = Duration::ZERO;
    let broken = |checked: Checked| checked.unwrap_err().oracle;

    drill.insist(&drill::highwater("topic delete pairs --if-exists")).unwrap();
    drill.insist(&drill::highwater("topic create pairs --partitions 1 --if-not-exists")).unwrap();
    assert_eq!(broken(way_out::mend(drill)), Oracle::NothingIsLost);
    assert_eq!(broken(audit::audit(drill)), Oracle::NothingIsLost);

    let voters = drill.retry(options.patience, |drill| views::voters(drill).ok_or(())).unwrap();
    let claim = claims::confirm(drill, |_| Some(voters.clone()), |voters| voters.contains(&2));
    assert_eq!(broken(claim), Oracle::SuccessIsTrue);

    drill.end(1, true).unwrap();
    drill.arrange("rm -r d1 && touch d1");
    assert_eq!(broken(way_out::mend(drill)), Oracle::ThereIsAWayOut);
}

#[test]
fn a_backup_that_lacks_records_or_stands_still_is_noticed() {
    let options = Options { has_mounts: false, ..Options::from_variables() };
    let drill = &mut Drill::new(&options, Shape { has_store: true, ..ONE_NODE });
    steps::found_cluster(drill).unwrap();
    backup::catch_up(drill).unwrap();
    backup::confirm_complete(drill).unwrap();

    backup::pause_uploads(drill).unwrap();
    steps::use_cluster(drill).unwrap();
    assert_eq!(backup::confirm_complete(drill).unwrap_err().oracle, Oracle::SuccessIsTrue);
    drill.patience = Duration::from_secs(2);
    assert_eq!(backup::catch_up(drill).unwrap_err().oracle, Oracle::ThereIsAWayOut);
}

#[test]
fn a_wrong_offset_in_an_answer_and_a_gap_in_a_stream_are_noticed() {
    let options = Options { has_mounts: false, ..Options::from_variables() };
    let drill = &mut Drill::new(&options, Shape { has_http: true, ..ONE_NODE });
    steps::found_cluster(drill).unwrap();
    let posted = drill.retry(options.patience, |drill| {
        let ran = http::post(drill, "ops", 1, http::FOLLOWED_KEY);
        if http::status(&ran) == 200 { Ok(()) } else { Err(ran) }
    });
    posted.unwrap();
    http::audit(drill).unwrap();

    drill.patience = Duration::ZERO;
    drill.http.streams[1].shown.remove(0);
    assert_eq!(http::audit(drill).unwrap_err().oracle, Oracle::NothingIsLost);
    drill.http.posted[0].1.offset += 1;
    assert_eq!(http::audit(drill).unwrap_err().oracle, Oracle::SuccessIsTrue);
}
