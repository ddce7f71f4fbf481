//! Plans of reassignments as Kafka's tool writes them: the JSON alone, or all that `--generate` or `--execute` printed.

use super::spread::Move;
use highwater_broker::config::text;
use highwater_command_support::output::note;
use highwater_core::sorted::SortedSet;
use highwater_operations::CliError;
use serde::Deserialize;
use std::path::Path;

/// The approximate size of a plan for the largest number of partitions that a cluster can have.
const PLAN_BYTES_MAX: usize = 256 << 20;

#[derive(Debug, Deserialize)]
struct Plan {
    version: Option<i64>,
    partitions: Vec<Partition>,
}

#[derive(Debug, Deserialize)]
struct Partition {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    #[serde(default)]
    log_dirs: Vec<String>,
}

/// Reads the moves from a plan file.
pub(super) fn read(path: &Path) -> Result<Vec<Move>, CliError> {
    let text = text::read_file(path, PLAN_BYTES_MAX);
    let moves = text.map_err(CliError::usage).and_then(|text| moves(find(&text)?));
    moves.map_err(|reason| CliError::usage(format!("{}: {reason}", path.display())))
}

/// Finds the plan in the tool's output. `--generate` prints the current assignment before the proposed one.
fn find(text: &str) -> Result<Plan, CliError> {
    let mut found: Vec<(bool, Plan)> = Vec::new();
    let mut rest = text;
    while let Some(at) = document(rest) {
        let is_proposal = rest[..at].contains("Proposed");
        let mut documents = serde_json::Deserializer::from_str(&rest[at..]).into_iter::<Plan>();
        let plan = documents.next().expect("there is an opening brace");
        found.push((is_proposal, plan.map_err(CliError::usage)?));
        rest = &rest[at + documents.byte_offset()..];
    }
    let count = found.len();
    let chosen = found.into_iter().rfind(|(is_proposal, _)| *is_proposal || count == 1);
    match chosen {
        Some((_, plan)) => Ok(plan),
        None if count == 0 => {
            Err(CliError::usage("there is no plan in it: a plan is JSON and begins with {"))
        }
        None => Err(CliError::usage(format!("there are {count} plans in it; leave the one that is meant"))),
    }
}

/// Returns the position of the first opening brace that begins a line.
fn document(text: &str) -> Option<usize> {
    let braces = text.match_indices('{').map(|(at, _)| at);
    let mut first =
        braces.filter(|at| text[..*at].rsplit('\n').next().is_some_and(|line| line.trim().is_empty()));
    first.next()
}

fn moves(plan: Plan) -> Result<Vec<Move>, CliError> {
    if let Some(version) = plan.version.filter(|version| *version != 1) {
        return Err(CliError::usage(format!("version {version} of plans is not known, only 1")));
    }
    if plan.partitions.is_empty() {
        return Err(CliError::usage("the plan has no partitions"));
    }
    let mut seen = SortedSet::new();
    for Partition { topic, partition, replicas, .. } in &plan.partitions {
        let distinct: SortedSet<_> = replicas.iter().collect();
        if replicas.is_empty() || distinct.len() < replicas.len() {
            return Err(CliError::usage(format!(
                "{topic}-{partition} needs replicas on different brokers, not {replicas:?}"
            )));
        }
        if !seen.insert((topic, partition)) {
            return Err(CliError::usage(format!("the plan has {topic}-{partition} twice")));
        }
    }
    if plan.partitions.iter().flat_map(|partition| &partition.log_dirs).any(|dir| dir != "any") {
        note("log_dirs has no effect: a node keeps its data in one directory");
    }
    let as_move = |p: Partition| Move { topic: p.topic, index: p.partition, replicas: p.replicas };
    Ok(plan.partitions.into_iter().map(as_move).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<(i32, Vec<i32>)>, CliError> {
        let moves = find(text).and_then(moves)?;
        Ok(moves.into_iter().map(|a| (a.index, a.replicas)).collect())
    }

    fn plan(partition: i32, replicas: &str) -> String {
        format!(
            r#"{{"version":1,"partitions":[{{"topic":"t","partition":{partition},"replicas":[{replicas}],"log_dirs":["any"]}}]}}"#
        )
    }

    #[test]
    fn plans_are_read_as_kafkas_tool_prints_them() {
        assert_eq!(read(&plan(3, "2,1")).unwrap(), vec![(3, vec![2, 1])]);
        assert_eq!(
            read(r#"{"partitions":[{"topic":"t","partition":0,"replicas":[1]}]}"#).unwrap(),
            vec![(0, vec![1])]
        );
        let generated = format!(
            "Current partition replica assignment\n{}\n\nProposed partition reassignment configuration\n{}\n",
            plan(0, "1"),
            plan(0, "2")
        );
        assert_eq!(read(&generated).unwrap(), vec![(0, vec![2])]);
        let executed = format!("Current partition replica assignment\n\n{}\n\nSave this\n", plan(0, "1"));
        assert_eq!(read(&executed).unwrap(), vec![(0, vec![1])], "the way back");
    }

    #[test]
    fn invalid_plans_are_refused() {
        for (text, reason) in [
            ("", "there is no plan"),
            ("{}", "missing field `partitions`"),
            (r#"{"partitions":[]}"#, "no partitions"),
            (&plan(0, ""), "needs replicas"),
            (&plan(0, "1,1"), "on different brokers"),
            (&plan(0, "1").replace("\"version\":1", "\"version\":2"), "version 2"),
            (&format!("{}\n{}", plan(0, "1"), plan(0, "2")), "2 plans"),
            (
                r#"{"partitions":[{"topic":"t","partition":0,"replicas":[1]},{"topic":"t","partition":0,"replicas":[2]}]}"#,
                "twice",
            ),
        ] {
            let error = read(text).expect_err(text).to_string();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
