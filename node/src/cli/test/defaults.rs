//! `highwater-test.toml`: the flags that a project always needs.

use super::supervisor::ServiceCommand;
use super::variables::Variable;
use super::{CliError, TestArgs, secured, values};
use highwater_broker::config::text;
use highwater_command_support::output::note;
use highwater_test::{Selector, Setup};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use toml::{Table, Value};

const FILE_NAME: &str = "highwater-test.toml";
const FILE_BYTES_MAX: usize = 1 << 20;
const KEYS: &str = "nodes, first-node-id, port, topic, env, service, without, keep-going, no-shrink, jobs, \
                    timeout, timeline, out, junit, spare, only, beyond-client-limits, tls, credentials and set";

/// Applies the defaults from the project's file. The flags and the replay file take precedence.
pub(super) fn apply(args: &mut TestArgs, replay: Option<&Setup>) -> Result<(), CliError> {
    let Some(path) = find() else { return Ok(()) };
    let invalid = |error: &dyn std::fmt::Display| CliError::usage(format!("{}: {error}", path.display()));
    let text = text::read_file(&path, FILE_BYTES_MAX).map_err(|error| invalid(&error))?;
    let table: Table = text.parse().map_err(|error| invalid(&error))?;
    let explicit = args.clone();
    let directory = path.parent().unwrap_or(Path::new(""));
    for (key, value) in &table {
        apply_key(args, &key.replace('_', "-"), value, directory)
            .map_err(|error| error.context(key).context(path.display()))?;
    }
    if let Some(replay) = replay {
        (args.nodes, args.first_node_id) =
            (explicit.nodes, explicit.first_node_id.or(replay.first_node_id).or(args.first_node_id));
        args.timeout = if replay.timeout_ms.is_some() { explicit.timeout } else { args.timeout };
        args.set
            .retain(|setting| explicit.set.contains(setting) || !replay.settings.contains_key(&setting.0));
    }
    note(format!("using the defaults of {}", path.display()));
    Ok(())
}

/// Searches the current directory and its ancestors up to the repository's root. The file can name programs to run, so
/// one outside the repository is ignored.
fn find() -> Option<PathBuf> {
    let current = std::env::current_dir().ok()?;
    let levels_to_root =
        current.ancestors().position(|directory| directory.join(".git").exists()).unwrap_or(0);
    let candidates = (0..=levels_to_root).map(|levels| PathBuf::from("../".repeat(levels)).join(FILE_NAME));
    candidates.into_iter().find(|path| path.exists())
}

/// Applies one key of the file. Lists begin with the file's entries, so that the flags override them.
fn apply_key(args: &mut TestArgs, key: &str, value: &Value, directory: &Path) -> Result<(), CliError> {
    let path = || Ok::<_, CliError>(directory.join(scalar(value)?));
    let selector = |text: &str| text.parse::<Selector>().map_err(CliError::invalid_input);
    match key {
        "nodes" => args.nodes = args.nodes.or(Some(number(value)?)),
        "first-node-id" => args.first_node_id = args.first_node_id.or(Some(number(value)?)),
        "port" => args.port = args.port.or(Some(number(value)?)),
        "jobs" => args.jobs = args.jobs.or(Some(number(value)?)),
        "timeout" => args.timeout = args.timeout.or(Some(values::timeout(&scalar(value)?)?)),
        "out" => args.out = args.out.take().or(Some(path()?)),
        "junit" => args.junit = args.junit.take().or(Some(path()?)),
        "keep-going" => args.keep_going |= boolean(value)?,
        "no-shrink" => args.no_shrink |= boolean(value)?,
        "beyond-client-limits" => args.beyond_client_limits |= boolean(value)?,
        "tls" => args.tls |= boolean(value)?,
        "login" | "credentials" => {
            args.credentials = args.credentials.take().or(Some(secured::account(&scalar(value)?)?));
        }
        "timeline" => args.timeline |= boolean(value)?,
        "topic" | "topics" => prepend(&mut args.topics, &list(value, Some(':'))?, values::topic)?,
        "env" => prepend(&mut args.variables, &list(value, Some('='))?, Variable::parse)?,
        "set" | "settings" => prepend(&mut args.set, &list(value, Some('='))?, values::setting)?,
        "without" => prepend(&mut args.without, &list(value, None)?, values::kind)?,
        "spare" => prepend(&mut args.spare, &list(value, None)?, selector)?,
        "only" if !args.only.is_empty() => {}
        "only" => prepend(&mut args.only, &list(value, None)?, selector)?,
        // Services on the command line replace those of the file.
        "service" | "services" if !args.services.is_empty() => {}
        "service" | "services" => {
            let service = |text: &str| Ok(ServiceCommand::parse(text)?.in_directory(directory));
            prepend(&mut args.services, &list(value, None)?, service)?;
        }
        "seeds" | "replay" => {
            return Err(CliError::usage(
                "this belongs on the command line, since it differs from run to run",
            ));
        }
        _ => return Err(CliError::usage(format!("there is no such key; the file may have {KEYS}"))),
    }
    Ok(())
}

fn prepend<T>(
    all: &mut Vec<T>,
    texts: &[String],
    read: impl Fn(&str) -> Result<T, CliError>,
) -> Result<(), CliError> {
    let read = |text: &String| read(text).map_err(|error| error.context(format!("{text:?}")));
    let first = texts.iter().map(read).collect::<Result<Vec<_>, _>>()?;
    all.splice(..0, first);
    Ok(())
}

/// One value, a list of values, or a table whose names and values are joined by `separator`.
fn list(value: &Value, separator: Option<char>) -> Result<Vec<String>, CliError> {
    match (value, separator) {
        (Value::Array(values), _) => values.iter().map(scalar).collect(),
        (Value::Table(table), Some(separator)) => {
            let mut entries = Vec::new();
            flatten("", table, separator, &mut entries)?;
            Ok(entries)
        }
        (one, _) => Ok(vec![scalar(one)?]),
    }
}

/// TOML reads `num.partitions = 3` without quotes as a table within a table.
fn flatten(prefix: &str, table: &Table, separator: char, entries: &mut Vec<String>) -> Result<(), CliError> {
    for (name, value) in table {
        match value {
            Value::Table(inner) => flatten(&format!("{prefix}{name}."), inner, separator, entries)?,
            one => entries.push(format!("{prefix}{name}{separator}{}", scalar(one)?)),
        }
    }
    Ok(())
}

fn scalar(value: &Value) -> Result<String, CliError> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Integer(number) => Ok(number.to_string()),
        Value::Float(number) => Ok(number.to_string()),
        Value::Boolean(boolean) => Ok(boolean.to_string()),
        other => Err(CliError::usage(format!("write a string or a number, not this {}", other.type_str()))),
    }
}

fn number<T: FromStr<Err: std::error::Error + Send + Sync + 'static>>(value: &Value) -> Result<T, CliError> {
    let text = scalar(value)?;
    text.trim()
        .parse()
        .map_err(|error| CliError::invalid_input(error).context(format!("{text:?} is not a valid number")))
}

fn boolean(value: &Value) -> Result<bool, CliError> {
    scalar(value)?
        .trim()
        .to_ascii_lowercase()
        .parse()
        .map_err(|error| CliError::usage("write true or false").with_source(error))
}
