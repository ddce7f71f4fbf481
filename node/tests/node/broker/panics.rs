//! What a panic does to a broker's process. Each case runs in a process of its own: this test's binary, started again.

use highwater::cell::CellLock;
use highwater::cli::serve::{LogOutput, end_on_panic};
use highwater_net_tcp::contain_task;
use std::process::{Command, Output};

const CASE: &str = "PANIC_CASE";

/// The test that is the child's, too.
const TEST: &str = "broker::panics::a_panic_ends_the_process_unless_one_client_alone_is_concerned";

fn run(case: &str) -> Output {
    let own = std::env::current_exe().expect("a running binary");
    Command::new(own).args([TEST, "--exact", "--nocapture"]).env(CASE, case).output().expect("it starts")
}

/// The child's part.
fn panic_in(case: &str) -> ! {
    end_on_panic(LogOutput::start(std::io::stderr()).expect("a thread"));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().expect("threads");
    let vital = CellLock::new(());
    let task = match case {
        "client" => runtime.spawn(contain_task("a test", async { panic!("as the test asked") })),
        "client that holds a cell" => runtime.spawn(contain_task("a test", async move {
            let _held = vital.lock();
            panic!("as the test asked")
        })),
        _ => runtime.spawn(async { panic!("as the test asked") }),
    };
    let ended: Result<(), _> = runtime.block_on(task);
    assert!(ended.is_err());
    std::process::exit(77);
}

#[test]
fn a_panic_ends_the_process_unless_one_client_alone_is_concerned() {
    if let Ok(case) = std::env::var(CASE) {
        panic_in(&case);
    }
    for (case, code) in [("client", 77), ("client that holds a cell", 1), ("timers", 1)] {
        let ended = run(case);
        assert_eq!(ended.status.code(), Some(code), "{case}: {ended:?}");
    }
}
