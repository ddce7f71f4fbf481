//! Problems of a node's disk, object store, backups and certificates.

use super::Severity::{Critical, Unknown, Warning};
use super::{Kind, Link, Problem};
use crate::page::overview::nodes::NodeRow;
use highwater_core::health::NodeGauges;
use highwater_core::metadata::DiskFault;
use highwater_operations::groups::lag::duration;
use highwater_operations::words::count;

const DISK_FREE_PERCENT_MIN: i64 = 10;
const BACKUP_LAG_SECONDS_MAX: u64 = 600;
const CERTIFICATE_WARNING_DAYS: i64 = 30;
const CERTIFICATE_CRITICAL_DAYS: i64 = 7;
const SECONDS_PER_DAY: i64 = 86_400;

pub(super) fn disk(node: &NodeRow) -> Option<Problem> {
    const FREE_SPACE: &str =
        "Enlarge the disk, shorten the retention of large topics, or move replicas to other nodes.";
    let problem = |severity, state: &str| {
        Problem::new(
            severity,
            Kind::Disk,
            Link::Node(node.id),
            format!("The disk of node {} is {state}", node.id),
        )
    };
    match (node.details.disk_fault, node.details.disk_available_bytes) {
        (Some(DiskFault::Stalled), _) => Some(
            problem(Critical, "stalled")
                .with_remedy("Check the device: a write or a sync does not complete."),
        ),
        (Some(DiskFault::Full), _) | (None, Some(0)) => {
            Some(problem(Critical, "full").with_remedy(FREE_SPACE))
        }
        (None, available) => {
            let free_percent = available?.checked_div(node.details.disk_total_bytes? / 100)?;
            (free_percent < DISK_FREE_PERCENT_MIN)
                .then(|| problem(Warning, &format!("{}% full", 99 - free_percent)).with_remedy(FREE_SPACE))
        }
    }
}

pub(super) fn object_store(node: &NodeRow) -> Option<Problem> {
    let error = node.details.store_error.as_ref()?;
    let title = format!("Node {} reports a fault of the object store", node.id);
    Some(Problem::new(Warning, Kind::Backup, Link::Node(node.id), title).with_detail(error))
}

pub(super) fn gauges(node: i32, gauges: Option<NodeGauges>) -> Vec<Problem> {
    let Some(gauges) = gauges else {
        let title = format!("Not checked: certificates and backups of node {node}");
        let problem = Problem::new(Unknown, Kind::CheckFailed, Link::Node(node), title);
        return vec![problem.with_detail("The node runs an older release.")];
    };
    let certificate = gauges.certificate_seconds_left.and_then(|seconds| certificate(node, seconds));
    let backup =
        gauges.backup_lag_seconds.filter(|seconds| *seconds > BACKUP_LAG_SECONDS_MAX).map(|seconds| {
            let title = format!("The metadata backup is {} behind", duration(Some(seconds as f64)));
            Problem::new(Warning, Kind::Backup, Link::Node(node), title)
                .with_remedy("`highwater backup status` shows the cause, and what a restore would lose.")
        });
    certificate.into_iter().chain(backup).collect()
}

fn certificate(node: i32, seconds_left: i64) -> Option<Problem> {
    let days = seconds_left.div_euclid(SECONDS_PER_DAY);
    let state = match days {
        CERTIFICATE_WARNING_DAYS.. => return None,
        ..0 => "has expired".to_owned(),
        0 => "expires within a day".to_owned(),
        _ => format!("expires in {}", count(days.unsigned_abs(), "day", "days")),
    };
    let severity = if days < CERTIFICATE_CRITICAL_DAYS { Critical } else { Warning };
    let problem = Problem::new(
        severity,
        Kind::Certificate,
        Link::Node(node),
        format!("A certificate of node {node} {state}"),
    );
    Some(
        problem.with_remedy(
            "Renew the certificate or its issuer, and replace the file. The node needs no restart.",
        ),
    )
}
