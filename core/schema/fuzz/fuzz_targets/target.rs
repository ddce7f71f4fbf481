//! The entry point of every fuzz target. The binary's name selects the check. The crate's tests run the same
//! checks on seeded input.
#![no_main]

#[path = "../../tests/schema/fuzz_targets/checks.rs"]
mod checks;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    checks::run(env!("CARGO_BIN_NAME"), data);
});
