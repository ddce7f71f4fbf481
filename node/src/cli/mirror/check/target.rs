//! Checks the target cluster of a prospective mirror.

use super::measure::TopicSize;
use crate::cli::mirror::{controller, reading};
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::bytes;
use highwater_core::config::{ConfigLayers, ConfigMap};
use highwater_core::metadata::{Mirror, MirrorOptions};
use highwater_core::sorted::SortedSet;
use highwater_mirror::catalog::SourceCatalog;
use highwater_mirror::finding::{FindingVerdict, MirrorFinding};
use highwater_mirror::message::{MirrorControlReply, MirrorControlRequest};
use highwater_mirror::promotion_points::PromotionPoints;
use highwater_mirror::settings::TargetTopic;
use highwater_mirror_link::source::{DefaultAccess, SourceClient};
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_protocol::messages::DescribeLogDirsRequest;
use highwater_registry_client::Registry;

/// The default replication factor in a cluster with enough brokers.
const USUAL_REPLICAS: usize = 3;
/// The number of topics, with all their settings, that fit into one request.
const PREVIEWED_MAX: usize = 1000;

/// Broker settings that affect clients and have no topic or group override.
const CLIENT_VISIBLE_SETTINGS: [&str; 4] = [
    "auto.create.topics.enable",
    "num.partitions",
    "offsets.retention.minutes",
    "transaction.max.timeout.ms",
];

/// The cluster that would get the copy.
pub(super) struct Target {
    client: Client,
    pub(super) reader: SourceClient,
    topics: SortedSet<String>,
    brokers: usize,
}

pub(super) fn first_line(error: &impl ToString) -> String {
    error.to_string().lines().next().unwrap_or_default().to_owned()
}

impl Target {
    /// Connects to the target. An error explains why `check` skips it.
    pub(super) async fn reach(connect: &ConnectArgs, source_id: &str) -> Result<Self, CliError> {
        let client = connect.connect().await?;
        if client.cluster_id().as_deref() == Some(source_id) {
            return Err(CliError::new(format!("{} is the source itself", client.bootstrap()[0])));
        }
        let reader = reading::own_reader(connect, &client)?;
        let metadata = reader.metadata(None, false).await.map_err(CliError::new)?;
        let topics = metadata.topics.into_iter().filter_map(|topic| topic.name).collect();
        Ok(Self { client, reader, topics, brokers: metadata.brokers.len() })
    }

    /// Returns the target's schema registry.
    pub(super) fn registry(&self) -> Registry {
        Registry::of_cluster(self.client.clone())
    }

    /// Returns the findings for a new mirror, which the controller plans as it would a real one.
    pub(super) async fn preview(
        &self,
        mirror: &Mirror,
        options: &MirrorOptions,
        catalog: &SourceCatalog,
    ) -> Vec<MirrorFinding> {
        let mut findings = Vec::new();
        for topics in catalog.topics.chunks(PREVIEWED_MAX) {
            let part = SourceCatalog {
                cluster_id: catalog.cluster_id.clone(),
                topics: topics.to_vec(),
                acls: catalog.acls.clone(),
                quotas: catalog.quotas.clone(),
                group_settings: catalog.group_settings.clone(),
                ..SourceCatalog::default()
            };
            let (mirror, its_options) = (Box::new(mirror.clone()), Box::new(options.clone()));
            let command =
                MirrorControlRequest::Preview { mirror, options: its_options, catalog: Box::new(part) };
            match controller::send(&self.client, &command).await {
                Ok(MirrorControlReply::Findings(found)) => findings.extend(found),
                response => {
                    return self
                        .without_preview(
                            &response.err().unwrap_or_else(controller::unexpected),
                            options,
                            catalog,
                        )
                        .await;
                }
            }
        }
        findings
    }

    /// Returns where the selected topics that were migrated from the source became writable.
    pub(super) async fn promotion_points(&self, catalog: &SourceCatalog) -> PromotionPoints {
        let existing = self.topics.iter().filter(|name| catalog.topic(name).is_some()).cloned().collect();
        controller::promotion_points(&self.client, existing).await.of_source(&catalog.cluster_id)
    }

    /// Reports name conflicts without a preview, for users who may not create mirrors and for controllers of earlier
    /// releases.
    async fn without_preview(
        &self,
        error: &CliError,
        options: &MirrorOptions,
        catalog: &SourceCatalog,
    ) -> Vec<MirrorFinding> {
        let mirrors = controller::all(&self.client).await.unwrap_or_default();
        let mirrors = mirrors.iter().filter(|status| status.mirror.cluster_id == catalog.cluster_id);
        let copies = SortedSet::from_iter(mirrors.flat_map(|status| &status.topics).map(|topic| &topic.name));
        let taken = catalog
            .topics
            .iter()
            .filter(|topic| self.topics.contains(&topic.name) && !copies.contains(&topic.name));
        let text = "a topic of that name exists here already. Delete it here, or leave it out by --topics.";
        let mut findings = Vec::from_iter(
            taken.map(|topic| MirrorFinding::for_topic(FindingVerdict::Differs, &topic.name, text)),
        );
        findings.extend(by_usual_defaults(catalog, options, self.brokers.min(USUAL_REPLICAS)));
        let sentence = format!("Settings and ACLs are not compared with this cluster: {}", first_line(error));
        findings.push(MirrorFinding::new(FindingVerdict::Note, sentence));
        findings
    }

    /// Reports the client-visible broker settings that differ between the clusters.
    pub(super) async fn other_settings(&self, source: &SourceClient) -> Vec<MirrorFinding> {
        let mut findings = Vec::new();
        for name in CLIENT_VISIBLE_SETTINGS {
            if let Some(remote) = source.broker_setting(name).await
                && let Some(local) = self.reader.broker_setting(name).await
                && local != remote
            {
                let sentence = format!(
                    "The brokers' {name} is {local} here, and {remote} at the source. It is not copied."
                );
                findings.push(MirrorFinding::new(FindingVerdict::Note, sentence));
            }
        }
        findings
    }

    /// Checks that the target has enough disk space for the topics that it does not have yet.
    pub(super) async fn check_disk_space(
        &self,
        topics: &[TopicSize],
        is_tiered: impl Fn(&str) -> bool,
    ) -> Option<MirrorFinding> {
        let new = topics.iter().filter(|topic| !self.topics.contains(&topic.name) && !is_tiered(&topic.name));
        let replicas = self.replication_factor().await.unwrap_or(self.brokers.min(USUAL_REPLICAS) as u64);
        let needed =
            new.filter_map(|topic| topic.bytes).fold(0, u64::saturating_add).saturating_mul(replicas);
        let Some(free) = self.free_bytes().await else {
            return Some(MirrorFinding::new(
                FindingVerdict::Note,
                "It is unknown how much room the disks of this cluster have.",
            ));
        };
        let sentence = format!(
            "The copy needs {} with {replicas} of each partition, and the disks of this cluster have {} free. Add disks, \
             leave topics out, or keep old records in an object store with --tiered.",
            bytes(needed),
            bytes(free)
        );
        (needed > free).then(|| MirrorFinding::new(FindingVerdict::Differs, sentence))
    }

    /// How many replicas a copy gets. `None` if this user may not read the settings of brokers.
    async fn replication_factor(&self) -> Option<u64> {
        self.reader.broker_setting("default.replication.factor").await?.trim().parse().ok()
    }

    /// Replicas are spread evenly, so the fullest disk decides.
    async fn free_bytes(&self) -> Option<u64> {
        let request =
            DescribeLogDirsRequest { topics: Some(Vec::new()), ..DescribeLogDirsRequest::default() };
        let mut least = u64::MAX;
        for broker in self.reader.cluster().brokers().into_keys() {
            let response = self.reader.cluster().send_to(broker, &request).await.ok()?;
            least = least.min(u64::try_from(response.results.first()?.usable_bytes).ok()?);
        }
        Some(least.saturating_mul(self.brokers as u64))
    }
}

/// Returns the findings on topic settings for a target with default settings and the given replication factor.
pub(super) fn by_usual_defaults(
    catalog: &SourceCatalog,
    options: &MirrorOptions,
    replicas: usize,
) -> Vec<MirrorFinding> {
    let nothing = &ConfigMap::new();
    let layers = &ConfigLayers { dynamic: nothing, dynamic_default: nothing, static_config: nothing };
    let copy = TargetTopic {
        layers,
        current: None,
        replicas,
        has_local_retention: false,
        has_moved_groups: false,
        options,
    };
    catalog.topics.iter().flat_map(|topic| copy.translate(topic).findings).collect()
}

/// Returns the findings based on default settings when the target is unavailable.
pub(super) fn without_target(
    reason: &str,
    catalog: &SourceCatalog,
    options: &MirrorOptions,
) -> Vec<MirrorFinding> {
    let sentence = format!(
        "It is unknown which of these topics exist here already, and whether they fit ({reason}); -b HOST:PORT names your Highwater."
    );
    let mut findings = by_usual_defaults(catalog, options, USUAL_REPLICAS);
    findings.push(MirrorFinding::new(FindingVerdict::Note, sentence));
    findings
}

/// Reports how each cluster authorizes access to resources without ACLs.
pub(super) fn access_findings(remote: DefaultAccess, local: DefaultAccess) -> Vec<MirrorFinding> {
    const SETTING: &str = "allow.everyone.if.no.acl.found";
    const WARNING: &str = "The first ACL on a topic or a group locks all its other clients out, so add none for the mirror's user there";
    let of_source = match remote {
        DefaultAccess::Open => Some(format!("The source has {SETTING}=true. {WARNING}.")),
        DefaultAccess::OpenOrSuperUser => Some(format!(
            "The source lets this user use a resource without any ACL. So it has {SETTING}=true, unless this is a super user. {WARNING}."
        )),
        DefaultAccess::Unknown => Some(format!(
            "It is unknown whether the source has {SETTING}=true. Look that up before you add an ACL there."
        )),
        DefaultAccess::Closed => {
            Some(format!("The source has {SETTING}=false, so an ACL for the mirror's user locks nobody out."))
        }
        DefaultAccess::NoAuthorizer => None,
    };
    let of_move = match (remote, local) {
        (DefaultAccess::Closed, DefaultAccess::Open) => Some(format!(
            "This cluster has {SETTING}=true, and the source has not. Topics and groups without an ACL are open to everybody here."
        )),
        (DefaultAccess::Open | DefaultAccess::OpenOrSuperUser | DefaultAccess::NoAuthorizer, DefaultAccess::Closed) => {
            Some("This cluster refuses clients without an ACL, and the source lets them in. They need ACLs before they move.".to_owned())
        }
        _ => None,
    };
    of_source
        .into_iter()
        .chain(of_move)
        .map(|sentence| MirrorFinding::new(FindingVerdict::Note, sentence))
        .collect()
}
