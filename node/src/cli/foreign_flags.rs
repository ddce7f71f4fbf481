//! Compatibility with the flags of kcat, rpk and Kafka's own tools.
//!
//! A foreign flag with a direct equivalent is translated before parsing. Other known flags get an error with a hint.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use std::ffi::OsString;

/// Command prefixes, foreign flags, and their replacement. An empty replacement means that the flag's value is a
/// positional argument, or that the flag requests the default behaviour.
type FlagAlias = (&'static [&'static str], &'static [&'static str], &'static [&'static str]);

const ANY: &[&str] = &[""];

const FLAG_ALIASES: &[FlagAlias] = &[
    (ANY, &["--bootstrap-server", "--bootstrap-servers", "--brokers"], &["--bootstrap"]),
    (ANY, &["--consumer.config", "--producer.config"], &["--command-config"]),
    (ANY, &["--consumer-property", "--producer-property"], &["--command-property"]),
    (&["produce", "consume"], &["-F"], &["--command-config"]),
    (&["serve", "config explain", "dev"], &["--override"], &["--set"]),
    (&["topic", "produce", "consume"], &["--topic"], &[]),
    (&["produce", "consume"], &["-t"], &[]),
    (&["group describe", "group delete", "group reset-offsets"], &["--group"], &[]),
    (&["group describe"], &["--members", "--offsets", "--state", "--verbose"], &[]),
    (&["consume"], &["--offset", "-o"], &["--from"]),
    (&["consume"], &["--from-beginning"], &["--from", "earliest"]),
    (&["consume"], &["--max-messages", "--num", "-c"], &["--count"]),
    (&["consume"], &["--partitions"], &["--partition"]),
    (&["consume"], &["-G"], &["--group"]),
    (&["consume"], &["-J"], &["--json"]),
    (&["consume"], &["-r"], &["--schema-registry"]),
    (&["consume"], &["--use-schema-registry"], &["--decode"]),
    (&["schema"], &["--schema", "--subject"], &[]),
    (&["schema show", "schema get", "schema delete"], &["--version", "--schema-version"], &[]),
    (&["schema"], &["--references"], &["--reference"]),
    // By default, `consume` stops at the log end and prints records immediately.
    (&["consume"], &["-C", "-e", "-q", "-u"], &[]),
    (&["produce"], &["-l"], &["--file"]),
    (&["produce"], &["-P"], &[]),
    (&["produce"], &["--compression-codec"], &["--compression"]),
    (&["produce"], &["--batch-size"], &["--batch-bytes"]),
    (&["produce"], &["--request-required-acks"], &["--acks"]),
    (&["txn describe", "txn abort"], &["--transactional-id"], &[]),
    (&["consume"], &["--read-committed"], &["--isolation-level", "read_committed"]),
    (&["topic list"], &["--exclude-internal"], &[]),
    (&["topic create"], &["--replicas"], &["--replication-factor"]),
    (&["topic alter"], &["--add-config"], &["--config"]),
    (&["topic alter"], &["--delete-config"], &["--unset"]),
    (&["cluster reassign"], &["--reassignment-json-file"], &["--file"]),
    (&["cluster reassign"], &["--broker-list"], &["--to"]),
    (&["cluster reassign"], &["--execute"], &[]),
    (&["cluster features"], &["--feature"], &[]),
    (&["cluster elect"], &["--topic"], &[]),
    (&["config set"], &["--add-config"], &[]),
    (&["config unset"], &["--delete-config"], &[]),
    (&["config set", "config unset", "config get"], &["--entity-default"], &[]),
];

/// Command prefixes, foreign flags or subcommands, and a hint that names Highwater's equivalent.
type Hint = (&'static [&'static str], &'static [&'static str], &'static str);

const HINTS: &[Hint] = &[
    (
        &["consume"],
        &["--property", "--formatter-property", "-K", "-D"],
        "--format '%k\\t%v\\n' prints keys, too",
    ),
    (&["txn"], &["find-hanging"], "`highwater txn list` shows hanging transactions, too"),
    (
        &["txn abort"],
        &["--topic", "--partition", "--start-offset"],
        "--hanging TOPIC:PARTITION aborts what hangs there",
    ),
    (&["consume"], &["--timeout-ms"], "consume ends at the end by itself, unless --follow is given"),
    (&["consume"], &["--include", "--whitelist"], "consume takes several topics by their names"),
    (&["consume"], &["-Z"], "--format '%S' prints -1 for null, and --json prints null"),
    (&["produce"], &["--property", "--reader-property"], "--key-separator : reads the key from each line"),
    (&["consume"], &["-s"], "keys and values that name a schema are decoded by themselves"),
    (
        &["produce"],
        &["--schema-id", "--schema-key-id"],
        "--schema SUBJECT and --key-schema SUBJECT name the schemas",
    ),
    (&["produce"], &["-T"], "`tee` writes the input somewhere else, too"),
    (&["produce"], &["-c"], "`head -n N` ends the input after N lines"),
    (
        &["serve"],
        &["-d"],
        "serve stays in the foreground; systemd or `nohup highwater serve &` runs it in the background",
    ),
    (
        &["topic"],
        &["--create", "--list", "--describe", "--delete", "--alter"],
        "the verb is a word here: `highwater topic create NAME`",
    ),
    (
        &["group"],
        &["--list", "--describe", "--delete", "--reset-offsets"],
        "the verb is a word here: `highwater group describe NAME`",
    ),
    (&["group"], &["--all-groups"], "`highwater group list` shows all groups and their consumer lag"),
    (&["topic"], &["--under-replicated-partitions"], "`highwater cluster under-replicated` shows those"),
    (&["group"], &["seek"], "`highwater group reset-offsets` moves a group"),
    (
        &["group reset-offsets"],
        &["--to"],
        "--to-earliest, --to-latest, --to-offset and --to-datetime say where to",
    ),
    (
        &["cluster reassign"],
        &["--generate", "--topics-to-move-json-file"],
        "`highwater cluster reassign TOPIC --to 1,2,3 --dry-run` shows a plan",
    ),
    (
        &["cluster"],
        &["info", "status", "health", "metadata"],
        "`highwater cluster nodes` shows the nodes, and `highwater cluster under-replicated` what is amiss",
    ),
    (
        &["cluster"],
        &["config"],
        "`highwater config set NAME=VALUE` changes all brokers, and `highwater config get` shows their settings",
    ),
    (
        &["cluster features"],
        &["--release-version", "--metadata"],
        "`highwater cluster features upgrade` takes every feature to the newest level",
    ),
    (&["cluster elect"], &["--path-to-json-file"], "partitions are named as TOPIC:0,1"),
    (
        &["config"],
        &["--alter", "--describe", "--entity-type", "--entity-name"],
        "`highwater config set NAME=VALUE` changes all brokers; --broker ID, --topic TOPIC and --group GROUP name others",
    ),
    (&["cluster reassign"], &["--verify"], "`highwater cluster reassign --list` shows what is still moving"),
    (
        &["format"],
        &["--add-scram", "--feature", "--release-version"],
        "a new cluster has the newest features; `highwater secure init` makes its first user",
    ),
    (ANY, &["--zookeeper"], "--bootstrap HOST:PORT names a broker; there is no ZooKeeper"),
    (&["user"], &["--password", "-p"], "--password-stdin reads it, so that no list of processes shows it"),
    (
        &["acl"],
        &["create", "add", "--add", "--allow-principal", "--deny-principal", "--producer", "--consumer"],
        "`highwater acl allow --user NAME --operation write --topic TOPIC` adds a rule",
    ),
    (&["acl"], &["--resource-pattern-type"], "--prefix takes the names as beginnings"),
    (
        ANY,
        &["--user", "--password", "--tls-enabled", "--sasl-mechanism"],
        "--config FILE names a client.properties, and -X sasl.username=NAME changes one of its settings",
    ),
];

/// Replaces the foreign flags of a command line with their equivalents.
pub(super) fn translate(args: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let args: Vec<OsString> = args.into_iter().collect();
    let command = command(&args);
    let mut translated = Vec::with_capacity(args.len());
    let mut args = args.into_iter().peekable();
    while let Some(arg) = args.next() {
        if arg == "--" {
            translated.push(arg);
            break;
        }
        let is_format = |next: &OsString| next.to_str().is_some_and(|next| next.contains(['%', '\\']));
        if command == "consume" && arg == "-f" && args.peek().is_some_and(is_format) {
            // No topic has such a name, so this is kcat's and rpk's -f, not ours.
            translated.push("--format".into());
            continue;
        }
        if let Some(inline) = client_file(&command, &arg, args.peek()) {
            translated.push(format!("--command-config{inline}").into());
            continue;
        }
        // Accept rpk's `--format json`, except in `consume`, which has its own `--format`.
        let mut is_json =
            || arg == "--format=json" || (arg == "--format" && args.next_if(|next| next == "json").is_some());
        if command != "consume" && is_json() {
            translated.push("--json".into());
            continue;
        }
        translate_arg(&command, arg, &mut translated);
    }
    translated.extend(args);
    translated
}

/// If `word` is a `--config` that names a client's file, returns its suffix: `=FILE` or an empty string. For some
/// commands, `--config` names a broker's file or `NAME=VALUE` instead.
fn client_file<'a>(command: &str, arg: &'a OsString, next: Option<&OsString>) -> Option<&'a str> {
    let inline = arg.to_str()?.strip_prefix("--config")?;
    let value = if inline.is_empty() { next?.to_str()? } else { inline.strip_prefix('=')? };
    let looks_like_file = !value.contains('=')
        && (value.contains('/') || value.ends_with(".properties") || std::path::Path::new(value).is_file());
    let is_setting = is_in(command, &["topic create", "topic alter", "group alter"]) && !looks_like_file;
    (!is_setting
        && !is_in(command, &["serve", "format", "dev", "health", "config explain", "cluster recover-quorum"]))
    .then_some(inline)
}

fn translate_arg(command: &str, arg: OsString, translated: &mut Vec<OsString>) {
    let Some(text) = arg.to_str().filter(|text| text.starts_with('-')) else { return translated.push(arg) };
    let (flag, value) = match text.split_once('=') {
        Some((flag, value)) => (flag, Some(value)),
        None => (text, None),
    };
    let alias =
        FLAG_ALIASES.iter().find(|(commands, flags, _)| flags.contains(&flag) && is_in(command, commands));
    match alias {
        Some((_, _, native)) => {
            translated.extend(native.iter().map(OsString::from));
            translated.extend(value.map(OsString::from));
        }
        None => translated.push(arg),
    }
}

/// The first words, which name a command: `group describe`.
fn command(args: &[OsString]) -> String {
    let args = args.iter().skip(1).filter_map(|arg| arg.to_str()).skip_while(|arg| *arg == "--json");
    let args: Vec<_> = args.take(2).take_while(|arg| !arg.starts_with('-')).collect();
    match args.as_slice() {
        [group @ ("cluster" | "config" | "group" | "log" | "schema" | "topic" | "txn"), verb] => {
            format!("{group} {verb}")
        }
        [command, ..] => (*command).to_owned(),
        [] => String::new(),
    }
}

fn is_in(command: &str, commands: &[&str]) -> bool {
    commands.iter().any(|of| {
        command.strip_prefix(of).is_some_and(|rest| of.is_empty() || rest.is_empty() || rest.starts_with(' '))
    })
}

/// Adds a hint to `error` if the unknown flag or subcommand belongs to another tool.
pub(super) fn explain(mut error: clap::Error, args: &[OsString]) -> clap::Error {
    let kind = match error.kind() {
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        ErrorKind::InvalidSubcommand => ContextKind::InvalidSubcommand,
        _ => return error,
    };
    let Some(ContextValue::String(unknown)) = error.get(kind) else { return error };
    let unknown = unknown.split('=').next().unwrap_or_default();
    let command = command(args);
    let hint =
        HINTS.iter().find(|(commands, flags, _)| flags.contains(&unknown) && is_in(&command, commands));
    if let Some((_, _, hint)) = hint {
        // Remove clap's suggestions: they have a similar spelling, but a different meaning.
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![(*hint).into()]));
    }
    error
}

#[cfg(test)]
mod tests {
    use super::super::Cli;
    use super::*;
    use clap::{CommandFactory, Parser};

    fn args(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    #[test]
    fn foreign_flags_are_translated() {
        for (typed, native) in [
            ("consume bikes -f %s\\n", "consume bikes --format %s\\n"),
            ("consume bikes -f", "consume bikes -f"),
            (
                "consume --topic bikes --from-beginning --max-messages 3",
                "consume bikes --from earliest --count 3",
            ),
            ("consume -b a:1 -C -t bikes -o -5 -e -J", "consume -b a:1 bikes --from -5 --json"),
            ("--json consume --topic=bikes", "--json consume bikes"),
            ("consume -t bikes -r http://a:8081", "consume bikes --schema-registry http://a:8081"),
            ("schema create bikes-value --schema a.avsc", "schema create bikes-value a.avsc"),
            ("schema delete bikes-value --version 2", "schema delete bikes-value 2"),
            ("produce -P -t bikes -K :", "produce bikes -K :"),
            ("topic create --bootstrap-server a:1 --topic bikes", "topic create --bootstrap a:1 bikes"),
            ("topic list --brokers=a:1", "topic list --bootstrap a:1"),
            ("group describe --group shop --members", "group describe shop"),
            ("group describe shop --format json", "group describe shop --json"),
            ("dlq list --format=json", "dlq list --json"),
            ("consume bikes --format json", "consume bikes --format json"),
            (
                "group reset-offsets --group shop --topic bikes --to-current",
                "group reset-offsets shop --topic bikes --to-current",
            ),
            ("serve a.properties --override node.id=3", "serve a.properties --set node.id=3"),
            ("cluster reassign --reassignment-json-file p.json --execute", "cluster reassign --file p.json"),
            ("cluster nodes --brokers a:1", "cluster nodes --bootstrap a:1"),
            (
                "cluster features upgrade --feature share.version=1",
                "cluster features upgrade share.version=1",
            ),
            (
                "cluster elect --election-type UNCLEAN --topic bikes --partition 0",
                "cluster elect --election-type UNCLEAN bikes --partition 0",
            ),
            ("config set --add-config a=b --entity-default", "config set a=b"),
            ("txn describe --transactional-id billing", "txn describe billing"),
        ] {
            let translated = translate(args(&format!("highwater {typed}")));
            assert_eq!(translated, args(&format!("highwater {native}")), "{typed}");
            Cli::try_parse_from(translated).unwrap_or_else(|error| panic!("{typed}: {error}"));
        }
    }

    #[test]
    fn unsupported_flags_get_a_hint() {
        for (typed, hint) in [
            ("consume bikes --property print.key=true", "--format"),
            ("topic --create --topic bikes", "highwater topic create"),
            ("group seek shop", "reset-offsets"),
            ("topic list --zookeeper a:2181", "--bootstrap"),
            ("serve -daemon a.properties", "foreground"),
        ] {
            let typed = args(&format!("highwater {typed}"));
            let error = Cli::try_parse_from(translate(typed.clone())).expect_err("it is not ours");
            let error = explain(error, &typed).to_string();
            assert!(error.contains(hint), "{typed:?}: {error}");
        }
    }

    #[test]
    fn every_command_with_aliases_is_recognised() {
        for name in FLAG_ALIASES.iter().flat_map(|(commands, ..)| commands.iter()) {
            assert!(is_in(&command(&args(&format!("highwater {name}"))), &[name]), "{name}");
        }
    }

    /// An alias must not shadow a native flag.
    #[test]
    fn no_alias_shadows_a_native_flag() {
        fn check(command: &clap::Command, path: &str) {
            for argument in command.get_arguments() {
                let long = argument.get_long_and_visible_aliases().unwrap_or_default();
                let long = long.into_iter().map(|name| format!("--{name}"));
                for flag in long.chain(argument.get_short().map(|name| format!("-{name}"))) {
                    let hidden = FLAG_ALIASES
                        .iter()
                        .find(|(commands, flags, _)| flags.contains(&flag.as_str()) && is_in(path, commands));
                    assert!(hidden.is_none(), "{path} {flag}");
                }
            }
            for sub in command.get_subcommands() {
                check(sub, format!("{path} {}", sub.get_name()).trim());
            }
        }
        check(&Cli::command(), "");
    }
}
