//! Flags of the connection that stand before their subcommand, as after `alias prod='highwater -b prod:9092'`.
//!
//! They are not global flags, because a command that connects to nobody must refuse them.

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

/// The same command line with those flags right behind the last word that names a subcommand.
pub(super) fn behind_subcommand(mut command: &clap::Command, words: Vec<OsString>) -> Vec<OsString> {
    let mut words = words.into_iter().peekable();
    let mut path = Vec::from_iter(words.next());
    let mut flags = Vec::new();
    while let Some(word) = words.peek().and_then(|word| word.to_str()) {
        if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
            path.extend(words.next());
        } else if FLAGS.contains(&word) {
            flags.extend(words.by_ref().take(2));
        } else if word == "--json" || FLAGS.iter().any(|flag| has_value(word, flag)) {
            flags.extend(words.next());
        } else {
            if command.has_subcommands() {
                // The error shall be about this word.
                path.extend(words.next());
            }
            break;
        }
    }
    path.into_iter().chain(flags).chain(words).collect()
}

/// Whether the word is the flag together with its value: `--bootstrap=a:1` or `-ba:1`.
fn has_value(word: &str, flag: &str) -> bool {
    word.strip_prefix(flag).is_some_and(|rest| rest.starts_with('=') || !flag.starts_with("--"))
}
