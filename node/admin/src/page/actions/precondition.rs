//! Detects changes between an action's preview and its execution. A dialog can stay open for hours, during which its
//! topic or group may change or be recreated.

use highwater_client::ClientError;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::groups::reset::GroupStatus;
use highwater_protocol::ErrorCode;

/// The resource that an action modifies.
pub(super) enum Precondition<'a> {
    Topic(&'a str),
    Group(&'a str),
}

impl Precondition<'_> {
    /// Returns a string that changes when the topic is recreated or the group's offsets change. Returns `None` if that
    /// state is unavailable: ACLs may allow a user to modify a resource but not to describe it.
    async fn fingerprint(&self, cluster: &Client) -> Result<Option<String>, CliError> {
        Ok(match *self {
            Self::Topic(name) => match cluster.refresh(Some(&[name])).await {
                Ok(response) => response.topics.first().map(|topic| topic.topic_id.to_string()),
                Err(ClientError::Kafka(ErrorCode::TopicAuthorizationFailed, _)) => None,
                Err(error) => return Err(CliError::of_topic(name, &error)),
            },
            Self::Group(name) => GroupStatus::of(cluster, name).await.ok().map(|state| {
                let offsets = String::from_iter(
                    state.offsets.iter().map(|(partition, offset)| format!("{partition}@{offset} ")),
                );
                crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, offsets.as_bytes()).to_string()
            }),
        })
    }

    /// Returns the current fingerprint. Fails if it differs from that of the preview.
    pub(super) async fn check(
        &self,
        cluster: &Client,
        previewed: Option<&str>,
    ) -> Result<Option<String>, CliError> {
        let fingerprint = self.fingerprint(cluster).await?;
        if previewed.is_none() || previewed == fingerprint.as_deref() {
            return Ok(fingerprint);
        }
        let change = match self {
            _ if fingerprint.is_none() => "the cluster cannot confirm that nothing has changed".to_owned(),
            Self::Topic(name) => format!("topic {name} was deleted and created again"),
            Self::Group(name) => format!("the offsets of group {name} have changed"),
        };
        Err(CliError::new(format!("{change} since the preview, so nothing was done: check again")))
    }
}
