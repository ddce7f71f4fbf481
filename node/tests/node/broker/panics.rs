//! The effect of a panic on the broker process. Each case runs the test binary again as a child process.

use highwater::cli::serve::{LogOutput, end_on_panic};
use highwater_broker::runtime::cell::CellLock;
use highwater_net_tcp::contain_task;
use std::process::{Command, Output};

const CASE: &str = "PANIC_CASE";

/// The test that the child process runs.
const TEST: &str = "broker::panics::a_panic_exits_the_process_unless_it_affects_only_one_client";

fn run(case: &str) -> Output {
    let test_binary = std::env::current_exe().expect("a running binary");
    Command::new(test_binary)
        .args([TEST, "--exact", "--nocapture"])
        .env(CASE, case)
        .output()
        .expect("the broker starts")
}

/// Runs in the child process. Exits with code 77 if the process survives the panic.
fn panic_in(case: &str) -> ! {
    end_on_panic(LogOutput::start(std::io::stderr()).expect("a thread"));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().expect("threads");
    let shared_state = CellLock::new(());
    let task = match case {
        "client" => runtime.spawn(contain_task("a test", async { panic!("deliberate panic") })),
        "client that holds a cell" => runtime.spawn(contain_task("a test", async move {
            let _guard = shared_state.lock();
            panic!("deliberate panic")
        })),
        _ => runtime.spawn(async { panic!("deliberate panic") }),
    };
    let result: Result<(), _> = runtime.block_on(task);
    assert!(result.is_err());
    std::process::exit(77);
}

#[test]
fn a_panic_exits_the_process_unless_it_affects_only_one_client() {
    if let Ok(case) = std::env::var(CASE) {
        panic_in(&case);
    }
    for (case, code) in [("client", 77), ("client that holds a cell", 1), ("timers", 1)] {
        let result = run(case);
        assert_eq!(result.status.code(), Some(code), "{case}: {result:?}");
    }
}
