//! Generates `docs/commands.md` from the clap definitions of all commands and flags.

use super::markdown::{code, prose, table, title};
use clap::{Arg, ArgAction, Command, CommandFactory};
use highwater::cli::Cli;
use std::fmt::Write;

const INFALLIBLE_WRITE: &str = "writing to a String cannot fail";

/// Flags that every command has.
const GLOBAL_FLAGS: [&str; 3] = ["json", "help", "version"];

const INTRODUCTION: &str = "
Use this page to look up any command or flag. `--help` shows the same text in a terminal, for example
`highwater topic create --help`. Every command accepts `--json`, `--help` and `--version`, so the tables omit these flags.
";

pub(crate) fn page() -> String {
    let mut root = Cli::command();
    root.build();
    let mut page = title("Commands");
    page.push_str(INTRODUCTION);
    page.push_str(&contents(&root));
    examples(&mut page, &root);
    root.get_subcommands()
        .filter(|command| !is_help(command))
        .for_each(|command| describe(&mut page, command, 2));
    page
}

fn is_help(command: &Command) -> bool {
    command.get_name() == "help"
}

/// Appends the section of `command`, followed by those of its subcommands.
fn describe(page: &mut String, command: &Command, level: usize) {
    let name = command.get_bin_name().unwrap_or(command.get_name());
    let about = command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default();
    write!(page, "\n{} {name}\n\n{}.\n", "#".repeat(level), prose(about.trim_end_matches('.')))
        .expect(INFALLIBLE_WRITE);
    if command.has_subcommands() {
        page.push_str(&contents(command));
    } else {
        let usage = command.clone().render_usage().to_string();
        write!(page, "\n```text\n{}\n```\n", usage.trim_start_matches("Usage: ")).expect(INFALLIBLE_WRITE);
    }
    let args: Vec<&Arg> = command
        .get_arguments()
        .filter(|arg| !arg.is_hide_set() && !GLOBAL_FLAGS.contains(&arg.get_id().as_str()))
        .collect();
    if !args.is_empty() {
        let row = |arg: &&Arg| [flag(arg), help_text(arg)];
        page.push_str(&table(["Argument", "What it does"], args.iter().map(row)));
    }
    examples(page, command);
    command.get_subcommands().filter(|command| !is_help(command)).for_each(|c| describe(page, c, level + 1));
}

/// Returns a table that links to the subcommands of `command`.
fn contents(command: &Command) -> String {
    let row = |command: &Command| {
        let name = command.get_bin_name().unwrap_or(command.get_name());
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        [format!("[{}](#{})", code(name), name.replace(' ', "-")), prose(&about)]
    };
    table(["Command", "What it does"], command.get_subcommands().filter(|command| !is_help(command)).map(row))
}

/// Appends the text that `--help` prints after the flags.
fn examples(page: &mut String, command: &Command) {
    if let Some(text) = command.get_after_long_help().or(command.get_after_help()) {
        write!(page, "\n```text\n{}\n```\n", text.to_string().trim_end()).expect(INFALLIBLE_WRITE);
    }
}

/// Formats a flag, such as `-b`, `--bootstrap HOST:PORT`, or the name of a positional argument.
fn flag(arg: &Arg) -> String {
    let names = arg.get_value_names().unwrap_or_default().iter().map(ToString::to_string);
    let value = names.collect::<Vec<_>>().join(" ");
    let takes_value = matches!(arg.get_action(), ArgAction::Set | ArgAction::Append);
    let Some(long) = arg.get_long() else { return code(&value) };
    let long = if takes_value { format!("--{long} {value}") } else { format!("--{long}") };
    let short = arg.get_short().map_or_else(String::new, |short| format!("`-{short}`, "));
    short + &code(&long)
}

/// Converts `[default...]` to parentheses. Help texts imitate clap's brackets for defaults that clap cannot know.
fn without_brackets(help: &str) -> String {
    match help.split_once(" [default").and_then(|(before, rest)| Some((before, rest.split_once(']')?))) {
        Some((before, (default, after))) => format!("{before} (default{default}){after}"),
        None => help.to_owned(),
    }
}

/// Returns the help text of `arg`, with its possible values, its default and its environment variable.
fn help_text(arg: &Arg) -> String {
    let help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
    let mut text = prose(without_brackets(&help).trim_end_matches('.')) + ".";
    let takes_value = matches!(arg.get_action(), ArgAction::Set | ArgAction::Append);
    let possible: Vec<_> =
        arg.get_possible_values().into_iter().filter(|value| !value.is_hide_set()).collect();
    if takes_value && !possible.is_empty() {
        let value = |value: &clap::builder::PossibleValue| match value.get_help() {
            Some(help) => format!("{} ({})", code(value.get_name()), prose(&help.to_string())),
            None => code(value.get_name()),
        };
        write!(text, " One of {}.", possible.iter().map(value).collect::<Vec<_>>().join(", "))
            .expect(INFALLIBLE_WRITE);
    }
    let defaults: Vec<_> =
        arg.get_default_values().iter().map(|value| code(&value.to_string_lossy())).collect();
    if takes_value && !defaults.is_empty() && !arg.is_hide_default_value_set() {
        write!(text, " Default: {}.", defaults.join(" ")).expect(INFALLIBLE_WRITE);
    }
    if let Some(variable) = arg.get_env() {
        write!(text, " Environment variable: {}.", code(&variable.to_string_lossy()))
            .expect(INFALLIBLE_WRITE);
    }
    text
}
