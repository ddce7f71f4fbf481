//! Formats a set of partitions for one log line: their number, and the names of the first few.

use highwater_core::ids::PartitionIndex;
use std::fmt;

/// The maximum number of partition names in one log line.
const NAMES_MAX: usize = 3;

/// A set of partitions for a log line. Displays as their number and the names of the first few.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PartitionSummary {
    count: usize,
    first_names: Vec<String>,
}

impl PartitionSummary {
    /// Adds a partition to the summary for a log line. Duplicates are detected only among the first `NAMES_MAX`
    /// partitions, whose names are stored.
    pub(crate) fn add(&mut self, topic: &str, partition: PartitionIndex) {
        let name = format!("{topic}-{}", partition.0);
        if self.first_names.contains(&name) {
            return;
        }
        self.count += 1;
        if self.first_names.len() < NAMES_MAX {
            self.first_names.push(name);
        }
    }

    /// Whether no partition was added.
    pub(crate) const fn is_empty(&self) -> bool {
        self.count == 0
    }
}

impl fmt::Display for PartitionSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.first_names.join(", ");
        match self.count {
            1 => f.write_str(&names),
            count if count <= self.first_names.len() => write!(f, "{count} partitions ({names})"),
            count => write!(f, "{count} partitions ({names}, ..)"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_first_partitions_and_counts_the_rest() {
        let mut summary = PartitionSummary::default();
        assert!(summary.is_empty());
        let mut lines = Vec::new();
        for partition in [0, 0, 1, 2, 3] {
            summary.add("orders", PartitionIndex(partition));
            lines.push(summary.to_string());
        }
        assert_eq!(lines[..2], ["orders-0", "orders-0"]);
        assert_eq!(lines[2], "2 partitions (orders-0, orders-1)");
        assert_eq!(lines[4], "4 partitions (orders-0, orders-1, orders-2, ..)");
    }
}
