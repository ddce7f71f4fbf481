//! What `highwater group describe` prints of a share group.

use highwater_command_support::output::{align_right, count, table, text};
use highwater_operations::groups::describe::Group;
use highwater_operations::groups::describe_share::ShareGroupDetails;
use highwater_operations::groups::lag::duration;

/// Formats the details of a share group for the terminal.
pub(super) fn human(group: &Group, details: &ShareGroupDetails) -> String {
    let mut out = details.work.lines();
    for (topic, waiting) in &details.dead_letter_topics {
        let letters = waiting.map(|n| count(n.unsigned_abs(), "dead letter", "dead letters"));
        let letters = letters.as_deref().unwrap_or("dead letters that cannot be counted");
        let hint =
            if *waiting == Some(0) { String::new() } else { format!(": `highwater dlq show {topic}`") };
        out.push_str(&format!("{letters} in {topic}{hint}\n"));
    }
    if let Some(reason) = &details.dead_letter_topic_unknown {
        out.push_str(&format!("whether it has a dead-letter queue is unknown: {reason}\n"));
    }
    if !group.partitions.is_empty() {
        let headings = [
            "TOPIC",
            "PARTITION",
            "START OFFSET",
            "LAG",
            "TIME BEHIND",
            "IN FLIGHT",
            "OLDEST",
            "RETRYING",
            "NEXT RETRY",
        ];
        let mut table = table(headings);
        align_right(&mut table, &[1, 2, 3, 4, 5, 6, 7, 8]);
        for p in &group.partitions {
            let or_dash = |n: Option<i64>| n.map_or_else(|| "-".to_owned(), |n| n.to_string());
            let mut row = vec![
                p.topic.clone(),
                p.partition.to_string(),
                or_dash(p.committed_offset),
                or_dash(p.lag),
                duration(p.lag_seconds),
            ];
            row.extend(p.share.clone().unwrap_or_default().cells());
            table.add_row(row);
        }
        out.push_str(&text(&table));
    }
    out.extend(details.work.histogram());
    out
}
