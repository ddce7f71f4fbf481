//! The metrics of `/metrics`, which each scrape reads from the node's components. The number of series for topics and
//! groups is limited, which bounds the size of a scrape.

mod healing;
mod health;
mod http;
mod latency;
mod mirrors;
mod quorum;
mod store;
mod topics;

use crate::label::LabelValue;
use crate::lag::GroupLags;
use crate::process::Process;
use crate::{Running, Stage};
use highwater_broker::api::NodeService;
use highwater_broker::node::Node;
use highwater_broker::storage::integrity::IntegrityStats;
use highwater_core::coordinator::internal_topics::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use highwater_core::coordinator::transaction::TransactionCoordinator;
use highwater_core::metadata::{BrokerState, leader_imbalance};
use highwater_core::share::ShareStats;
use highwater_core::sorted::SortedMap;
use highwater_net_tcp::{CloseReason, Server};
use highwater_platform::NodeCredentials;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeCounterValue, EncodeGaugeValue, EncodeMetric, MetricEncoder, NoLabelSet,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::info::Info;
use std::cmp::Reverse;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The text form that [`prometheus_client`] writes.
pub(crate) const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Maximum number of topics or groups with their own series in a metric. Those with the highest values are selected.
const SERIES_MAX: usize = 200;

/// The label for the sum of all values without their own series. Counters omit this sum, because it would appear to
/// reset when a name leaves it.
const OTHERS: &str = "(others)";

/// One part of a scrape.
#[derive(Debug)]
pub(crate) struct Metrics {
    stage: Stage,
    part: Part,
}

/// The two parts of a scrape.
#[derive(Debug)]
pub(crate) enum Part {
    /// Metrics that need neither the disk nor a lock that is held during a write.
    Counters { process: Process, partitions_age: Duration },
    /// All other metrics.
    Partitions(GroupLags),
}

impl Metrics {
    pub(crate) const fn new(stage: Stage, part: Part) -> Self {
        Self { stage, part }
    }
}

impl Collector for Metrics {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut writer = MetricsWriter { encoder };
        match &self.part {
            Part::Counters { process, partitions_age } => {
                writer.build()?;
                writer.process(process)?;
                let Some(Running { node, server, viewer }) = self.stage.running() else { return Ok(()) };
                let help = "Age of this node's partition metrics, and of other metrics that a slow disk can delay. The node \
                    omits those metrics once they are more than 120 seconds old";
                writer.gauge("highwater_metrics_age_seconds", help, partitions_age.as_secs_f64())?;
                writer.requests(node)?;
                writer.latencies(node)?;
                writer.disk_faults(node)?;
                writer.connections(server)?;
                writer.security(node, server, &viewer.keys)?;
                writer.http(node)?;
                writer.healing(node)?;
                writer.peers(node)?;
                writer.cluster(node)
            }
            Part::Partitions(lags) => {
                let Some(Running { node, .. }) = self.stage.running() else { return Ok(()) };
                writer.node(node)?;
                writer.quorum(node)?;
                writer.risks(node)?;
                writer.findings(node)?;
                writer.topics(node)?;
                writer.replication(node)?;
                writer.groups(node)?;
                writer.lags(node, lags)?;
                writer.share_groups(node)?;
                writer.transactions(node)?;
                writer.schemas(node)?;
                writer.disk(node)?;
                writer.store(node)?;
                writer.mirrors(node)
            }
        }
    }
}

struct MetricsWriter<'a> {
    encoder: DescriptorEncoder<'a>,
}

impl MetricsWriter<'_> {
    fn build(&mut self) -> fmt::Result {
        let info = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
        let metric = self.encoder.encode_descriptor(
            "highwater_build",
            "Highwater version that this node runs",
            None,
            MetricType::Info,
        )?;
        info.encode(metric)
    }

    fn process(&mut self, process: &Process) -> fmt::Result {
        let started = process.start_time_seconds();
        self.gauge("process_start_time_seconds", "When the process started, in seconds since 1970", started)?;
        if let Some(bytes) = process.resident_bytes() {
            self.gauge("process_resident_memory_bytes", "Memory that the process uses", as_gauge(bytes))?;
        }
        if let Some(seconds) = process.cpu_seconds() {
            self.counter("process_cpu_seconds", "Processor time that the process has used", seconds)?;
        }
        if let Some(count) = process.open_fds() {
            self.gauge("process_open_fds", "Files and sockets that are open", as_gauge(count))?;
        }
        let help =
            "Log lines that the node dropped because the program reading its standard error was too slow";
        self.counter("highwater_log_lines_lost", help, process.log_lines_lost())
    }

    fn requests(&mut self, node: &Node) -> fmt::Result {
        use std::sync::atomic::Ordering::Relaxed;
        let counters = node.counters();
        let by_api = counters.requests().map(|(key, count)| (key.name(), count));
        self.counters(
            "highwater_requests",
            "Requests that this node has received from clients",
            "api",
            by_api,
        )?;
        let produced = counters.bytes_in.load(Relaxed);
        self.counter(
            "highwater_produced_bytes",
            "Bytes of record batches that producers sent to this broker",
            produced,
        )?;
        let fetched = counters.bytes_out.load(Relaxed);
        self.counter("highwater_fetched_bytes", "Bytes of record batches that consumers read", fetched)?;
        let refused = counters.produce_errors.load(Relaxed);
        self.counter(
            "highwater_produce_errors",
            "Record batches that producers sent and this broker rejected",
            refused,
        )?;
        let pauses = counters.produce_pauses.load(Relaxed);
        self.counter(
            "highwater_produce_pauses",
            "Number of times that this node paused a producer because the disk could not keep \
             up",
            pauses,
        )?;
        self.counter(
            "highwater_fetch_pauses",
            "Always 0. This metric remains only for compatibility with earlier releases",
            0_u64,
        )?;
        let dead_letters = counters.dead_letters.load(Relaxed);
        self.counter(
            "highwater_dead_letters",
            "Records that were written to a dead-letter queue because a share group could not \
             process them",
            dead_letters,
        )
    }

    fn security(
        &mut self,
        node: &Node,
        server: &Server<NodeService>,
        credentials: &NodeCredentials,
    ) -> fmt::Result {
        let counters = node.counters();
        self.counter(
            "highwater_tls_handshakes_failed",
            "TLS handshakes of clients that failed",
            server.counters().handshakes_failed(),
        )?;
        self.counter(
            "highwater_logins_failed",
            "SASL authentications that failed",
            counters.failed_authentications.load(Relaxed),
        )?;
        self.counter(
            "highwater_access_denials",
            "Operations that ACLs refused",
            counters.access_denials.load(Relaxed),
        )?;
        self.gauge(
            "highwater_credential_reload_errors",
            "TLS configurations and OAuth key sets that the node cannot reload",
            as_gauge(credentials.reload_errors()),
        )?;
        let help = "Earliest expiry time among the node's certificates, in seconds since 1970";
        let expiry = credentials.expiry();
        expiry.map_or(Ok(()), |expiry| self.gauge("highwater_certificate_expiry_time_seconds", help, expiry))
    }

    fn connections(&mut self, server: &Server<NodeService>) -> fmt::Result {
        let snapshot = server.counters().snapshot();
        let open = as_gauge(snapshot.connections_open());
        self.gauge("highwater_connections_open", "Client connections that are open", open)?;
        self.counter(
            "highwater_connections_accepted",
            "Client connections that were accepted",
            snapshot.connections_accepted,
        )?;
        let refused = snapshot.connections_refused;
        self.counter(
            "highwater_connections_refused",
            "Client connections that were refused because their IP address had reached \
             `max.connections.per.ip`",
            refused,
        )?;
        let throttled = snapshot.connections_throttled;
        self.counter(
            "highwater_connections_throttled",
            "Client connections that were closed because their IP address was opening \
             connections too quickly",
            throttled,
        )?;
        let by_reason =
            (0..CloseReason::KINDS).map(|kind| (CloseReason::kind_name(kind), snapshot.closed[kind]));
        self.counters("highwater_connections_closed", "Client connections that ended", "reason", by_reason)?;
        self.counter(
            "highwater_accept_errors",
            "Connections that this node could not accept, for example because it ran out of \
             file descriptors",
            snapshot.accept_errors,
        )?;
        self.counter("highwater_network_received_bytes", "Bytes read from clients", snapshot.bytes_in)?;
        self.counter("highwater_network_sent_bytes", "Bytes written to clients", snapshot.bytes_out)?;
        self.counter(
            "highwater_replies_throttled",
            "Number of times that a client had to pause because it exceeded a quota",
            snapshot.throttles,
        )
    }

    fn peers(&mut self, node: &Node) -> fmt::Result {
        let snapshot = node.peers().counters().snapshot();
        let open = as_gauge(snapshot.links_open());
        self.gauge("highwater_peer_connections_open", "Connections with other nodes that are open", open)?;
        let made = [("dialed", snapshot.links_dialed), ("accepted", snapshot.links_accepted)];
        self.counters(
            "highwater_peer_connections_made",
            "Connections that were made with other nodes",
            "by",
            made,
        )?;
        let help = "Failed attempts to connect to another node";
        self.counter("highwater_peer_dials_failed", help, snapshot.dials_failed)?;
        let help = "Connections between nodes that either side refused";
        self.counter("highwater_peer_hellos_refused", help, snapshot.hellos_refused)?;
        let help = "Connections with other nodes that ended because of damaged data";
        self.counter("highwater_peer_frames_corrupt", help, snapshot.frames_corrupt)?;
        let frames = [("received", snapshot.frames_in), ("sent", snapshot.frames_out)];
        self.counters("highwater_peer_frames", "Messages between nodes", "direction", frames)?;
        let not_sent = [("refused", snapshot.frames_not_sent), ("lost", snapshot.frames_lost)];
        let help = "Messages that could not be sent to other nodes, because the send queue was full \
             (`refused`) or the connection was lost (`lost`)";
        self.counters("highwater_peer_frames_not_sent", help, "why", not_sent)?;
        self.counter("highwater_peer_received_bytes", "Bytes read from other nodes", snapshot.bytes_in)?;
        self.counter("highwater_peer_sent_bytes", "Bytes written to other nodes", snapshot.bytes_out)
    }

    fn node(&mut self, node: &Node) -> fmt::Result {
        let (online, offline) = node.partition_table().counts();
        let states = [("online", online), ("offline", offline)];
        self.gauges("highwater_partitions", "Partition replicas of this node", "state", states)?;
        self.integrity(&node.shell().integrity)?;
        let (sessions, partitions) = node.fetch_sessions().counts();
        self.gauge(
            "highwater_fetch_sessions",
            "Incremental fetch sessions (KIP-227) that consumers have open on this broker",
            as_gauge(sessions),
        )?;
        let help = "Partitions in the fetch sessions of consumers";
        self.gauge("highwater_fetch_session_partitions", help, as_gauge(partitions))
    }

    /// Writes the results of the integrity checks of stored records.
    fn integrity(&mut self, integrity: &IntegrityStats) -> fmt::Result {
        let help = "Damaged ranges that this node has found while reading its partition logs";
        self.counter("highwater_log_damages", help, integrity.damaged_ranges.load(Relaxed))?;
        let help = "Partitions with lost records. A record is lost if this node cannot read it and no \
            other in-sync replica has a copy";
        self.gauge("highwater_lost_records_partitions", help, as_gauge(integrity.lost_ranges().len()))?;
        let help = "Bytes that this node has scrubbed. Scrubbing rereads closed log segments to detect \
            damage";
        self.counter("highwater_scrubbed_bytes", help, integrity.scrubbed_bytes.load(Relaxed))?;
        // The timestamp is absent until a pass has completed.
        let Some(at) = integrity.last_scrub_pass() else { return Ok(()) };
        let help = "When this node last finished checking all its closed log segments for damage, in \
            seconds since 1970";
        self.gauge("highwater_scrub_last_pass_timestamp_seconds", help, at.0 / 1000)
    }

    /// Writes the state of the local leaders' followers, and the replication traffic.
    fn replication(&mut self, node: &Node) -> fmt::Result {
        let (mut leaders, mut under_replicated, mut under_min_isr, mut lag_records) = (0, 0, 0, 0);
        for view in node.partition_table().all().iter().filter_map(|partition| partition.replication_stats())
        {
            leaders += 1;
            under_replicated += usize::from(view.isr < view.replicas);
            under_min_isr += usize::from(view.isr < view.min_isr);
            lag_records = lag_records.max(view.lag_records_max);
        }
        self.gauge("highwater_leader_partitions", "Partitions that this broker leads", as_gauge(leaders))?;
        let help = "Partitions led by this broker that have a replica out of sync";
        self.gauge("highwater_under_replicated_partitions", help, as_gauge(under_replicated))?;
        let help = "Partitions led by this broker that refuse acks=all because too few replicas are in sync";
        self.gauge("highwater_under_min_isr_partitions", help, as_gauge(under_min_isr))?;
        let help = "Records that the slowest follower still has to copy from this broker";
        self.gauge("highwater_replication_lag_records_max", help, lag_records)?;
        let (followed, following) = node.replication().partition_counts();
        let help = "Follower replicas on this broker, which copy from leaders on other brokers";
        self.gauge("highwater_follower_partitions", help, as_gauge(followed))?;
        let help = "Follower replicas on other brokers that copy from this broker";
        self.gauge("highwater_followed_partitions", help, as_gauge(following))?;
        let counters = node.replication().counters();
        let totals = [
            (
                "highwater_isr_shrinks",
                "Number of times that a partition's set of in-sync replicas shrank",
                &counters.isr_shrinks,
            ),
            (
                "highwater_isr_expands",
                "Number of times that a partition's set of in-sync replicas grew",
                &counters.isr_expands,
            ),
            (
                "highwater_isr_refusals",
                "Number of times that the controller refused to change a partition's set of \
                 in-sync replicas",
                &counters.isr_failures,
            ),
            (
                "highwater_replication_sent_bytes",
                "Bytes of record batches sent to followers",
                &counters.bytes_out,
            ),
            (
                "highwater_replication_received_bytes",
                "Bytes of record batches copied from leaders",
                &counters.bytes_in,
            ),
        ];
        for (name, help, total) in totals {
            self.counter(name, help, total.load(Relaxed))?;
        }
        let [leader, follower] = node.replication().throttle_totals();
        let help = "Bytes of record batches that counted against a replication throttle (KIP-73)";
        let bytes = [("leader", leader.0), ("follower", follower.0)];
        self.counters("highwater_replication_throttled_bytes", help, "side", bytes)?;
        let help = "Number of times that a throttle delayed replication";
        let holds = [("leader", leader.1), ("follower", follower.1)];
        self.counters("highwater_replication_throttle_holds", help, "side", holds)
    }

    fn groups(&mut self, node: &Node) -> fmt::Result {
        let image = node.image();
        let topic = image.topic(OFFSETS_TOPIC).map(|topic| node.partition_table().topic_partitions(topic.id));
        let mut rebalances: SortedMap<Arc<str>, u64> = SortedMap::new();
        for partition in topic.unwrap_or_default() {
            partition.inspect_coordinator(|shard, _| {
                let Some(groups) = shard.volatile() else { return };
                for id in groups.classic_group_ids() {
                    // Each rebalance is a generation.
                    let generation = groups.classic_group(id).map_or(0, |group| group.generation());
                    rebalances.insert(id.into(), u64::try_from(generation).unwrap_or(0));
                }
            });
        }
        let help = "Rebalances of the groups that this broker coordinates";
        self.counters("highwater_group_rebalances", help, "group", highest(rebalances).0)
    }

    /// Only the leader of the schema registry reports the numbers of subjects and versions.
    fn schemas(&mut self, node: &Node) -> fmt::Result {
        let responses =
            node.schemas().response_counts().into_iter().map(|(status, count)| (status.to_string(), count));
        let help = "Requests that the schema registry has answered on this node";
        self.counters("highwater_schema_requests", help, "status", responses)?;
        let Some(counts) = node.schemas().counts() else { return Ok(()) };
        let help = "Subjects in the schema registry, excluding deleted subjects. Only the broker that \
            leads the registry exports this metric";
        self.gauge("highwater_schema_subjects", help, as_gauge(counts.subjects))?;
        let states = [("live", counts.versions), ("deleted", counts.deleted_versions)];
        self.gauges(
            "highwater_schema_versions",
            "Schema versions in the registry. Only the broker that leads the registry exports \
             this metric",
            "state",
            states,
        )
    }

    /// The open transactions that this broker coordinates. While a coordinator loads they are unknown, and left out.
    fn transactions(&mut self, node: &Node) -> fmt::Result {
        let topic = node
            .image()
            .topic(TRANSACTIONS_TOPIC)
            .map(|topic| node.partition_table().topic_partitions(topic.id));
        let mut started = Vec::new();
        for partition in topic.unwrap_or_default() {
            let is_known = partition.inspect_coordinators(|coordinators, _| {
                let shard = coordinators
                    .get::<TransactionCoordinator>()
                    .filter(|shard| shard.leader_epoch().is_some());
                let durable = shard.and_then(|shard| shard.durable());
                started.extend(
                    durable
                        .into_iter()
                        .flat_map(|durable| durable.open_transactions())
                        .map(|(_, open)| open.started_at),
                );
                shard.is_none() || durable.is_some()
            });
            if matches!(is_known, Ok(false)) {
                return Ok(());
            }
        }
        self.gauge(
            "highwater_open_transactions",
            "Open transactions that this broker coordinates",
            as_gauge(started.len()),
        )?;
        let age_ms =
            started.into_iter().min().map_or(0, |oldest| node.clock().timestamp().ms_since(oldest).max(0));
        let help = "Age of the oldest open transaction that this broker coordinates, or 0 if no \
            transaction is open";
        self.gauge("highwater_oldest_open_transaction_seconds", help, age_ms as f64 / 1000.0)
    }

    /// Writes the lag of the groups that this broker coordinates, and the records that groups have lost on it.
    fn lags(&mut self, node: &Node, lags: &GroupLags) -> fmt::Result {
        let records = lags.iter().filter_map(|(group, lag)| {
            let records = u64::try_from(lag.records?).ok()?;
            Some((group.clone(), records))
        });
        let named = highest(records.collect()).0;
        let mut expired = SortedMap::from_iter(named.iter().map(|(group, _)| (group.clone(), 0)));
        expired.extend(node.shell().retention.lock().expired_unread.clone());
        let help =
            "Records that were deleted before a group had finished them. The partitions' leaders count them";
        self.counters("highwater_group_expired_unread_records", help, "group", highest(expired).0)?;
        let help = "Records that a group has yet to consume. The group's coordinator exports this metric";
        self.gauges("highwater_group_lag_records", help, "group", named.iter().cloned())?;
        let help = "Age of the oldest record that a group has not committed, or 0 if the group is caught \
            up. The group's coordinator exports this metric";
        let mut metric =
            self.encoder.encode_descriptor("highwater_group_lag_seconds", help, None, MetricType::Gauge)?;
        for (group, _) in named {
            let Some(seconds) = lags.get(&group).and_then(|lag| lag.seconds) else { continue };
            line(&mut metric, ("group", &group), |line| line.encode_gauge(&seconds))?;
        }
        Ok(())
    }

    /// Writes share group metrics for the partitions that this broker leads. The sum over all nodes is a group's total.
    fn share_groups(&mut self, node: &Node) -> fmt::Result {
        let stats = node.shares().stats();
        type Getter<T> = fn(&ShareStats) -> T;
        let counts: [(&str, &str, Getter<usize>); 3] = [
            (
                "highwater_share_group_in_flight_records",
                "Records that a share group's members have acquired for processing from this \
                 broker",
                |stats| stats.acquired,
            ),
            (
                "highwater_share_group_retrying_records",
                "Records on this broker that are waiting to be redelivered to a share group",
                |stats| stats.backing_off,
            ),
            (
                "highwater_share_group_letters_due",
                "Failed records on this broker that are waiting to be written to a share \
                 group's dead-letter queue",
                |stats| stats.dead_lettering,
            ),
        ];
        for (name, help, getter) in counts {
            let by_group = stats.iter().map(|(group, stats)| (group.as_str().into(), getter(stats) as u64));
            self.gauges(name, help, "group", highest(by_group.collect()).0)?;
        }
        let times: [(&str, &str, Getter<Option<Duration>>); 2] = [
            (
                "highwater_share_group_in_flight_seconds_max",
                "Age of the oldest lock that a share group holds on a record on this broker, or \
                 0 if the group holds no locks",
                |stats| stats.oldest_lock_age,
            ),
            (
                "highwater_share_group_paused_seconds",
                "Time until a share group resumes its paused partitions on this broker, or 0 if none is \
                 paused. A group pauses a partition when too many of the partition's records go to the \
                 dead-letter queue",
                |stats| stats.pause_remaining,
            ),
        ];
        for (name, help, getter) in times {
            let mut metric = self.encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (group, stats) in stats.iter().take(SERIES_MAX) {
                let seconds = getter(stats).map_or(0.0, |time| time.as_secs_f64());
                line(&mut metric, ("group", group), |line| line.encode_gauge(&seconds))?;
            }
        }
        Ok(())
    }

    /// Only the active controller reports cluster-wide gauges, so that a sum over all nodes gives the cluster's value.
    fn cluster(&mut self, node: &Node) -> fmt::Result {
        let is_active = node.controller().is_active();
        let help = "Whether this node is the active controller";
        self.gauge("highwater_active_controller", help, i64::from(is_active))?;
        let help = "Unclean leader elections that this node performed as the controller. After an unclean \
            election, the new leader may be missing acknowledged records";
        let unclean = node.counters().unclean_elections.load(std::sync::atomic::Ordering::Relaxed);
        self.counter("highwater_unclean_elections", help, unclean)?;
        if !is_active {
            return Ok(());
        }
        let image = node.image();
        let in_state = |state| image.brokers().filter(|(_, broker)| broker.state == state).count();
        let states = [
            ("active", in_state(BrokerState::Active)),
            ("fenced", in_state(BrokerState::Fenced)),
            ("stopping", in_state(BrokerState::Stopping)),
        ];
        self.gauges("highwater_brokers", "Registered brokers", "state", states)?;
        let (mut leaderless, mut reassigned) = (0, 0);
        for state in image.topics().flat_map(|topic| topic.partitions.values()) {
            leaderless += usize::from(state.leader.is_none());
            reassigned += usize::from(state.is_reassigning());
        }
        let help = "Partitions without a leader";
        self.gauge("highwater_leaderless_partitions", help, as_gauge(leaderless))?;
        let help = "Partitions whose replicas are being reassigned";
        self.gauge("highwater_reassigned_partitions", help, as_gauge(reassigned))?;
        let elsewhere: usize = leader_imbalance(&image).values().sum();
        let help = "Partitions that are not led by their preferred leader, which is the first replica in \
            their assignment";
        self.gauge("highwater_preferred_leader_imbalance", help, as_gauge(elsewhere))
    }

    fn disk_faults(&mut self, node: &Node) -> fmt::Result {
        let is_full = !node.data_dir().spare_space().has_free_space();
        let help = "Whether the disk is full. While the disk is full, this node rejects new records from \
            producers";
        self.gauge("highwater_disk_full", help, i64::from(is_full))?;
        let help = "Percentage of the journal that is in use. The journal speeds up writes that must be synced to \
            disk, and checkpoints free its space. At 100%, such writes bypass the journal and are slower";
        let used_percent = node.data_dir().journal().used_percent();
        self.gauge("highwater_journal_used_percent", help, used_percent.cast_signed())?;
        let is_stalled = node.counters().is_disk_stalled.load(Relaxed);
        let help = "Whether the disk is stalled, which means that a write or sync has been blocked for \
            `highwater.disk.stall.ms`";
        self.gauge("highwater_disk_stalled", help, i64::from(is_stalled))
    }

    fn disk(&mut self, node: &Node) -> fmt::Result {
        // A disk error omits these metrics instead of failing the scrape.
        let Ok(space) = node.data_dir().space() else { return Ok(()) };
        self.gauge(
            "highwater_disk_total_bytes",
            "Size of the disk with the data directory",
            as_gauge(space.total),
        )?;
        let help = "Free space on the disk with the data directory";
        self.gauge("highwater_disk_available_bytes", help, as_gauge(space.available))
    }

    fn gauge(&mut self, name: &str, help: &str, value: impl EncodeGaugeValue) -> fmt::Result {
        self.encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)
    }

    fn gauges(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        values: impl IntoIterator<Item = (impl AsRef<str>, impl TryInto<i64>)>,
    ) -> fmt::Result {
        let mut metric = self.encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (label_value, value) in values {
            line(&mut metric, (label, label_value.as_ref()), |line| line.encode_gauge(&as_gauge(value)))?;
        }
        Ok(())
    }

    /// The encoder appends `_total` to the name.
    fn counter(&mut self, name: &str, help: &str, value: impl EncodeCounterValue) -> fmt::Result {
        let mut metric = self.encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        metric.encode_counter::<NoLabelSet, _, u64>(&value, None)
    }

    fn counters(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        values: impl IntoIterator<Item = (impl AsRef<str>, u64)>,
    ) -> fmt::Result {
        let mut metric = self.encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (label_value, value) in values {
            line(&mut metric, (label, label_value.as_ref()), |line| {
                line.encode_counter::<NoLabelSet, _, u64>(&value, None)
            })?;
        }
        Ok(())
    }
}

/// Writes the series for one label value. Escapes the value, because it may be a name that a user has chosen.
fn line(
    metric: &mut MetricEncoder<'_>,
    (label, value): (&str, &str),
    write: impl FnOnce(&mut MetricEncoder<'_>) -> fmt::Result,
) -> fmt::Result {
    write(&mut metric.encode_family(&[(label, LabelValue(value))])?)
}

/// Returns the [`SERIES_MAX`] highest values with their names, and the sum of the remaining values if there are any.
fn highest(stats: SortedMap<Arc<str>, u64>) -> (Vec<(Arc<str>, u64)>, Option<u64>) {
    highest_of_list(stats.into_iter().collect())
}

/// As [`highest`], for a list that has each name once.
fn highest_of_list(mut stats: Vec<(Arc<str>, u64)>) -> (Vec<(Arc<str>, u64)>, Option<u64>) {
    if stats.len() <= SERIES_MAX {
        return (stats, None);
    }
    stats.sort_by_key(|(_, value)| Reverse(*value));
    let others = stats.drain(SERIES_MAX..).map(|(_, value)| value).sum();
    (stats, Some(others))
}

fn as_gauge(value: impl TryInto<i64>) -> i64 {
    value.try_into().unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_series_is_bounded() {
        let stats = |count: u64| (0..count).map(|n| (n.to_string().into(), n)).collect();
        assert_eq!(highest(stats(3)).0.len(), 3);
        let (named, others) = highest(stats(1000));
        assert_eq!(named.len(), SERIES_MAX);
        assert_eq!(named[0], ("999".into(), 999), "the highest have lines of their own");
        assert_eq!(others, Some((0..800).sum()));
    }
}
