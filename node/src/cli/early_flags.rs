//! Connection flags that precede their subcommand, as after `alias prod='highwater -b prod:9092'`.
//!
//! They are not global flags, because a command that opens no connection must reject them.

use std::ffi::OsString;

/// Each takes a value.
const FLAGS: &[&str] = &[
    "-b",
    "--bootstrap",
    "--bootstrap-server",
    "--bootstrap-servers",
    "--brokers",
    "--config",
    "--command-config",
    "-X",
    "--command-property",
];

/// Moves the connection flags to directly after the last subcommand name.
pub(super) fn move_after_subcommand(mut command: &clap::Command, args: Vec<OsString>) -> Vec<OsString> {
    let mut args = args.into_iter().peekable();
    let mut path = Vec::from_iter(args.next());
    let mut flags = Vec::new();
    while let Some(arg) = args.peek().and_then(|arg| arg.to_str()) {
        if let Some(subcommand) = command.find_subcommand(arg) {
            command = subcommand;
            path.extend(args.next());
        } else if FLAGS.contains(&arg) {
            flags.extend(args.by_ref().take(2));
        } else if arg == "--json" || FLAGS.iter().any(|flag| has_value(arg, flag)) {
            flags.extend(args.next());
        } else {
            if command.has_subcommands() {
                // Keep the unknown subcommand before the flags, so that clap's error names it.
                path.extend(args.next());
            }
            break;
        }
    }
    path.into_iter().chain(flags).chain(args).collect()
}

/// Whether the word is the flag together with its value: `--bootstrap=a:1` or `-ba:1`.
fn has_value(arg: &str, flag: &str) -> bool {
    arg.strip_prefix(flag).is_some_and(|rest| rest.starts_with('=') || !flag.starts_with("--"))
}
