//! The tables of steps, and the setup and final checks of every drill.
//!
//! A step is a small function. It makes choices with its own random generator, runs shell lines through the drill, and
//! records acknowledgements in the ledger. It must work in any cluster state and configuration, if only by doing
//! nothing.

mod backups;
mod cluster;
mod data;
mod disks;
mod healing;
mod health;
mod http;
mod mirror_attempts;
mod mirrors;
mod nodes;
mod restores;
mod second_attempts;
mod second_cluster;
mod store_faults;
mod strays;

use super::drill::{Drill, highwater};
use super::failure::DrillResult;
use super::ledger::{Key, Value};
use super::plan::Rng;
use super::views::join_ids;
use super::{recovery, store};
use crate::ports::cluster_ports;

pub(super) use data::require_record;
pub(super) use mirrors::create_source;
pub(super) use restores::last_restore;

type Run = fn(&mut Drill, &mut Rng) -> DrillResult;

pub(super) struct Step {
    pub(super) name: &'static str,
    /// The relative probability of choosing this step.
    pub(super) weight: u32,
    /// Whether the step is a single command, which a drill may repeat immediately with different flags.
    pub(super) is_command: bool,
    pub(super) run: Run,
}

const fn command(name: &'static str, weight: u32, run: Run) -> Step {
    Step { name, weight, is_command: true, run }
}

const fn event(name: &'static str, weight: u32, run: Run) -> Step {
    Step { name, weight, is_command: false, run }
}

/// The steps of all drills without a mirror.
pub(super) const STEPS: &[Step] = &[
    command("produce", 6, data::produce),
    command("offset", 3, data::offset),
    command("schema", 3, data::schema),
    command("setting", 2, data::setting),
    command("acl", 2, data::acl),
    command("topic", 3, data::topic),
    command("reassign", 4, cluster::reassign),
    command("balance", 3, cluster::balance),
    command("healing", 1, healing::forecast),
    command("drain", 2, cluster::drain),
    command("voter", 3, cluster::voter),
    command("decommission", 1, cluster::decommission),
    command("elect-unclean", 1, cluster::elect_unclean),
    command("gate", 1, cluster::gate),
    event("stop", 3, nodes::stop),
    event("start", 3, nodes::start),
    event("restart", 2, nodes::restart),
    event("other-settings", 3, nodes::other_settings),
    event("trust-syncz", 2, nodes::trust_syncz),
    event("outage", 7, nodes::outage),
    event("empty-disk", 3, disks::empty),
    event("old-copy", 2, disks::old_copy),
    event("full-disk", 2, disks::full),
    event("remount", 1, disks::remount),
    event("flip", 4, disks::flip),
    event("foreign-log", 1, strays::foreign_log),
    event("lose-quorum", 1, disks::lose_quorum),
    event("lose-internal-topic", 1, disks::lose_internal_topic),
];

/// The steps that need an object store. Drills with one draw from both tables.
pub(super) const STORE_STEPS: &[Step] = &[
    event("backup-now", 2, backups::now),
    event("backup-status", 2, backups::status),
    event("tier", 1, backups::tier),
    event("sweep", 2, backups::collect_garbage),
    event("lose-only-replica", 3, backups::lose_only_replica),
    event("unmount-store", 2, store_faults::unmount),
    event("full-store", 2, store_faults::full),
    event("forget-store", 2, store_faults::unconfigure),
    event("empty-store", 2, store_faults::empty),
    event("lose-manifest", 2, store_faults::lose_manifest),
    event("move-cluster", 3, restores::after_clean_stop),
    event("lose-all-disks", 2, restores::after_backup_now),
    event("lose-last-minutes", 2, restores::with_old_backup),
    event("shorter-retention", 2, restores::with_shorter_retention),
    event("restore-deleted", 2, restores::deleted_topic),
    event("restore-beside", 2, restores::existing_topic),
    event("restore-cluster-again", 3, second_attempts::cluster),
    event("restore-topic-again", 3, second_attempts::topic),
    event("restore-between-uploads", 2, second_attempts::between_uploads),
    event("repair-busy-topic", 2, second_attempts::busy_repair),
    event("staging", 3, second_cluster::staging),
    event("rival", 2, second_cluster::takeover),
    event("read-only", 2, second_cluster::read_only),
];

/// The steps of drills that mirror another cluster.
pub(super) const MIRROR_STEPS: &[Step] = &[
    command("mirror-create", 3, mirrors::create),
    command("mirror-verify", 4, mirrors::verify),
    command("mirror-promote", 2, mirrors::promote),
    command("mirror-move-topic", 2, mirrors::move_topic),
    command("mirror-pause", 3, mirrors::pause_or_resume),
    event("mirror-after-trial", 1, mirror_attempts::repeat_after_trial),
    event("mirror-second-stage", 1, mirror_attempts::start_second_stage),
    event("squat", 1, mirrors::create_conflicting_topic),
    event("source-produce", 2, mirrors::produce),
    event("source-topic", 4, mirrors::change_topic),
    event("source-purge", 1, mirrors::purge),
    event("source-group", 3, mirrors::source_group),
    event("source-acl", 2, mirrors::acl),
    event("source-restart", 1, mirrors::restart_source),
    event("group-here", 2, mirrors::target_group),
    event("setting-here", 1, mirrors::target_setting),
    event("mirror-restart", 2, nodes::restart),
];

/// The steps that need the HTTP port. Drills with one draw from this table and from [`STEPS`].
pub(super) const HTTP_STEPS: &[Step] = &[
    command("http-post", 4, http::post),
    command("http-mistake", 2, http::post_invalid),
    event("http-follow", 4, http::follow),
    event("http-interrupt", 4, http::interrupt),
    command("http-permissions", 2, http::permissions),
    event("http-crowd", 1, http::idle_streams),
];

/// The first steps of every drill, which create the data that later steps put at risk.
pub(super) const OPENING: [&str; 5] = ["produce", "offset", "schema", "setting", "acl"];

/// The partitions of every drill. `orders` has three replicas and `pairs` two, if there are enough nodes.
const PARTITIONS: [(&str, i64); 3] = [("orders", 0), ("orders", 1), ("pairs", 0)];

/// Starts the nodes and creates the topics, with the same replica assignment in each run.
pub(super) fn create_cluster(drill: &mut Drill) -> DrillResult {
    let config = drill.config;
    let mut line =
        format!("drill {} {} --set min.insync.replicas={}", cluster_ports(), config.nodes, config.min_isr);
    if config.has_snapshots {
        line.push_str(" --set metadata.log.max.record.bytes.between.snapshots=2048");
    }
    drill.run_setup(&line);
    if config.has_http {
        drill.run_setup(&format!("http_port={}", cluster_ports()));
    }
    if drill.has_mounts {
        drill.run_setup(&format!("volume {}", join_ids(&drill.nodes()).replace(',', " ")));
    }
    if config.has_store {
        store::create(drill);
    }
    if config.has_min_isr_override {
        drill
            .setting_overrides
            .insert(config.focus_node, format!("min.insync.replicas={}", 3 - config.min_isr));
    }
    recovery::recover(drill)?;
    // The focus node leads `orders-0` and `pairs-0`.
    let mut ring = drill.nodes();
    ring.rotate_left(config.focus_node as usize - 1);
    let orders_replicas = ring.len().min(3);
    let pairs_replicas = ring.len().min(2);
    for (topic, partitions, replicas) in [("orders", 2, orders_replicas), ("pairs", 1, pairs_replicas)] {
        drill.require(&highwater(&format!(
            "topic create {topic} -p {partitions} -r {replicas} --if-not-exists"
        )))?;
        drill.ledger.acknowledge(Key::Topic(topic.to_owned()), Value::of(partitions));
    }
    if config.nodes > 1 {
        let backwards: Vec<i64> = ring.iter().rev().copied().collect();
        let assignments = [
            ("orders", 0, &ring[..orders_replicas]),
            ("orders", 1, &backwards[..orders_replicas]),
            ("pairs", 0, &ring[..pairs_replicas]),
        ];
        drill.require(&reassign_command(&assignments))?;
        drill.require(&highwater("cluster elect --all"))?;
    }
    Ok(())
}

/// Checks that the cluster accepts records and metadata changes.
pub(super) fn check_writable(drill: &mut Drill) -> DrillResult {
    data::require_records(drill)?;
    data::require_setting(drill)
}

/// Returns the shell line that reassigns partitions to exactly these replicas.
fn reassign_command(assignments: &[(&str, i64, &[i64])]) -> String {
    let entry = |(topic, partition, replicas): &(&str, i64, &[i64])| serde_json::json!({ "topic": topic, "partition": partition, "replicas": replicas });
    let plan =
        serde_json::json!({ "version": 1, "partitions": Vec::from_iter(assignments.iter().map(entry)) });
    format!("echo '{plan}' >plan.json; {}", highwater("cluster reassign --file plan.json"))
}
