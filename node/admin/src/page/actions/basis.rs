//! What a preview rests on. A dialog may stay open for hours, and its name may mean something else by then.

use highwater_client::ClientError;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::groups::reset::Standing;
use highwater_protocol::ErrorCode;

/// What an action changes.
pub(super) enum Basis<'a> {
    Topic(&'a str),
    Group(&'a str),
}

impl Basis<'_> {
    /// A text that changes if the topic is created again, or if the group's offsets move. `None` if the cluster does not tell:
    /// ACLs may allow a change without a look.
    async fn mark(&self, cluster: &Client) -> Result<Option<String>, CliError> {
        Ok(match *self {
            Self::Topic(name) => match cluster.refresh(Some(&[name])).await {
                Ok(answer) => answer.topics.first().map(|topic| topic.topic_id.to_string()),
                Err(ClientError::Kafka(ErrorCode::TopicAuthorizationFailed, _)) => None,
                Err(error) => return Err(CliError::of_topic(name, &error)),
            },
            Self::Group(name) => Standing::of(cluster, name).await.ok().map(|standing| {
                let offsets =
                    String::from_iter(standing.offsets.iter().map(|(place, at)| format!("{place}@{at} ")));
                crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, offsets.as_bytes()).to_string()
            }),
        })
    }

    /// The present mark. Fails if a preview had another.
    pub(super) async fn check(
        &self,
        cluster: &Client,
        previewed: Option<&str>,
    ) -> Result<Option<String>, CliError> {
        let mark = self.mark(cluster).await?;
        if previewed.is_none() || previewed == mark.as_deref() {
            return Ok(mark);
        }
        let change = match self {
            _ if mark.is_none() => "the cluster does not tell what has changed".to_owned(),
            Self::Topic(name) => format!("topic {name} was deleted and created again"),
            Self::Group(name) => format!("the offsets of group {name} have changed"),
        };
        Err(CliError::new(format!("{change} since the preview, so nothing was done: check again")))
    }
}
