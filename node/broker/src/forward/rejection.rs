//! Builds error responses to administrative requests. The response repeats one error for every resource in the
//! request, in the fields that clients read. Closing the connection instead would make clients retry
//! immediately and would hide the reason.

use highwater_core::sorted::SortedSet;
use highwater_protocol::messages::*;
use highwater_protocol::{ErrorCode, RequestBody, ResponseBody};
use std::cell::Cell;

/// An error code and message with which every resource in an administrative request is rejected.
#[derive(Debug)]
pub(crate) struct RequestRejection {
    code: ErrorCode,
    reason: String,
    /// How many error messages the response has needed so far. Only the first `ERROR_MESSAGES_MAX` are written,
    /// which bounds the response to a request with very many resources.
    messages_written: Cell<usize>,
}

/// The maximum number of entries in a response that carry the error message. Further entries carry only the
/// error code.
const ERROR_MESSAGES_MAX: usize = 1000;

impl RequestRejection {
    pub(crate) fn new(code: ErrorCode, reason: impl Into<String>) -> Self {
        Self { code, reason: reason.into(), messages_written: Cell::new(0) }
    }

    /// Creates a rejection with the code REQUEST_TIMED_OUT.
    pub(crate) fn timed_out(reason: &str) -> Self {
        Self::new(ErrorCode::RequestTimedOut, reason)
    }

    /// Returns the error message.
    pub(crate) fn reason(&self) -> &str {
        &self.reason
    }

    /// Returns the error message for the next entry of the response, or `None` after `ERROR_MESSAGES_MAX`
    /// entries.
    fn next_message(&self) -> Option<String> {
        let messages_written = self.messages_written.replace(self.messages_written.get() + 1);
        (messages_written < ERROR_MESSAGES_MAX).then(|| self.reason.clone())
    }

    /// Builds the error response to an administrative request. Returns `None` for other requests.
    pub(crate) fn response_for(&self, request: RequestBody) -> Option<ResponseBody> {
        macro_rules! rejected {
            ($type:ident $(, $message:ident)?) => {{
                #[allow(clippy::needless_update, reason = "most have more fields")]
                let rejected = $type { error_code: self.code, $($message: self.next_message(),)? ..Default::default() };
                rejected
            }};
        }

        Some(match request {
            RequestBody::CreateTopics(request) => self.create_topics(request).into(),
            RequestBody::DeleteTopics(request) => self.delete_topics(request).into(),
            RequestBody::CreatePartitions(request) => self.create_partitions(request).into(),
            RequestBody::AlterConfigs(request) => {
                let resources = request.resources.into_iter().map(|r| (r.resource_type, r.resource_name));
                AlterConfigsResponse { responses: self.configs(resources), ..Default::default() }.into()
            }
            RequestBody::IncrementalAlterConfigs(request) => {
                let resources = request.resources.into_iter().map(|r| (r.resource_type, r.resource_name));
                IncrementalAlterConfigsResponse { responses: self.configs(resources), ..Default::default() }
                    .into()
            }
            RequestBody::DescribeConfigs(request) => self.describe_configs(request).into(),
            RequestBody::AlterClientQuotas(request) => self.client_quotas(request).into(),
            RequestBody::ElectLeaders(request) => self.elect_leaders(request).into(),
            RequestBody::AlterPartitionReassignments(_) => {
                rejected!(AlterPartitionReassignmentsResponse, error_message).into()
            }
            RequestBody::ListPartitionReassignments(_) => {
                rejected!(ListPartitionReassignmentsResponse, error_message).into()
            }
            RequestBody::UpdateFeatures(_) => rejected!(UpdateFeaturesResponse, error_message).into(),
            RequestBody::UnregisterBroker(_) => rejected!(UnregisterBrokerResponse, error_message).into(),
            RequestBody::DescribeQuorum(_) => rejected!(DescribeQuorumResponse, error_message).into(),
            RequestBody::AddRaftVoter(_) => rejected!(AddRaftVoterResponse, error_message).into(),
            RequestBody::RemoveRaftVoter(_) => rejected!(RemoveRaftVoterResponse, error_message).into(),
            RequestBody::DescribeAcls(_) => rejected!(DescribeAclsResponse, error_message).into(),
            RequestBody::DescribeClientQuotas(_) => {
                rejected!(DescribeClientQuotasResponse, error_message).into()
            }
            RequestBody::DescribeUserScramCredentials(_) => {
                rejected!(DescribeUserScramCredentialsResponse, error_message).into()
            }
            RequestBody::DescribeLogDirs(_) => rejected!(DescribeLogDirsResponse).into(),
            RequestBody::ListConfigResources(_) => rejected!(ListConfigResourcesResponse).into(),
            RequestBody::CreateDelegationToken(_) => rejected!(CreateDelegationTokenResponse).into(),
            RequestBody::RenewDelegationToken(_) => rejected!(RenewDelegationTokenResponse).into(),
            RequestBody::ExpireDelegationToken(_) => rejected!(ExpireDelegationTokenResponse).into(),
            RequestBody::DescribeDelegationToken(_) => rejected!(DescribeDelegationTokenResponse).into(),
            RequestBody::CreateAcls(request) => {
                let results = request.creations.iter().map(|_| rejected!(AclCreationResult, error_message));
                CreateAclsResponse { results: results.collect(), ..Default::default() }.into()
            }
            RequestBody::DeleteAcls(request) => {
                let results =
                    request.filters.iter().map(|_| rejected!(DeleteAclsFilterResult, error_message));
                DeleteAclsResponse { filter_results: results.collect(), ..Default::default() }.into()
            }
            RequestBody::AlterUserScramCredentials(request) => self.scram_credentials(request).into(),
            _ => return None,
        })
    }

    fn scram_credentials(
        &self,
        request: AlterUserScramCredentialsRequest,
    ) -> AlterUserScramCredentialsResponse {
        let deleted = request.deletions.into_iter().map(|deletion| deletion.name);
        let users = SortedSet::from_iter(deleted.chain(request.upsertions.into_iter().map(|set| set.name)));
        let results = users.into_iter().map(|user| AlterUserScramCredentialsResult {
            user,
            error_code: self.code,
            error_message: self.next_message(),
        });
        AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
    }

    fn create_topics(&self, request: CreateTopicsRequest) -> CreateTopicsResponse {
        let topics = request.topics.into_iter().map(|topic| CreatableTopicResult {
            name: topic.name,
            error_code: self.code,
            error_message: self.next_message(),
            ..Default::default()
        });
        CreateTopicsResponse { topics: topics.collect(), ..Default::default() }
    }

    fn delete_topics(&self, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
        let by_name = request.topic_names.into_iter().map(|name| (Some(name), Default::default()));
        let topics = request.topics.into_iter().map(|topic| (topic.name, topic.topic_id)).chain(by_name);
        let responses = topics.map(|(name, topic_id)| DeletableTopicResult {
            name,
            topic_id,
            error_code: self.code,
            error_message: self.next_message(),
        });
        DeleteTopicsResponse { responses: responses.collect(), ..Default::default() }
    }

    fn create_partitions(&self, request: CreatePartitionsRequest) -> CreatePartitionsResponse {
        let results = request.topics.into_iter().map(|topic| CreatePartitionsTopicResult {
            name: topic.name,
            error_code: self.code,
            error_message: self.next_message(),
        });
        CreatePartitionsResponse { results: results.collect(), ..Default::default() }
    }

    fn configs(&self, resources: impl Iterator<Item = (i8, String)>) -> Vec<AlterConfigsResourceResponse> {
        let reject = |(resource_type, resource_name)| AlterConfigsResourceResponse {
            error_code: self.code,
            error_message: self.next_message(),
            resource_type,
            resource_name,
        };
        resources.map(reject).collect()
    }

    fn describe_configs(&self, request: DescribeConfigsRequest) -> DescribeConfigsResponse {
        let results = request.resources.into_iter().map(|resource| DescribeConfigsResult {
            error_code: self.code,
            error_message: self.next_message(),
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
            configs: Vec::new(),
        });
        DescribeConfigsResponse { results: results.collect(), ..Default::default() }
    }

    fn client_quotas(&self, request: AlterClientQuotasRequest) -> AlterClientQuotasResponse {
        let entries = request.entries.into_iter().map(|entry| AlterClientQuotasResponseEntryData {
            error_code: self.code,
            error_message: self.next_message(),
            entity: entry.entity,
        });
        AlterClientQuotasResponse { entries: entries.collect(), ..Default::default() }
    }

    /// Builds the error response to ElectLeaders. Each partition repeats the error, because version 0 has no
    /// top-level error code.
    fn elect_leaders(&self, request: ElectLeadersRequest) -> ElectLeadersResponse {
        let reject = |partition_id| PartitionResult {
            partition_id,
            error_code: self.code,
            error_message: self.next_message(),
        };
        let topics = request.topic_partitions.unwrap_or_default();
        let results = topics.into_iter().map(|topic| ReplicaElectionResult {
            topic: topic.topic,
            partition_result: topic.partitions.into_iter().map(reject).collect(),
        });
        ElectLeadersResponse {
            error_code: self.code,
            replica_election_results: results.collect(),
            ..Default::default()
        }
    }
}
