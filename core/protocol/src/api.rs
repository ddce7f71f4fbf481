//! The table of Kafka APIs with their declared and advertised versions, and the enums of all requests and
//! responses that the broker serves.

use bytes::Bytes;

use crate::fetch::FetchView;
use crate::field::Field;
use crate::header::{RequestError, RequestHeader, ResponseHeader};
use crate::message::{Message, Request};
use crate::messages::*;
use crate::produce::ProduceView;
use crate::reader::Reader;
use crate::schema::{Type, VersionRange};
use crate::writer::EncodeError;
use crate::{ApiKey, ErrorCode};

/// The description of one Kafka API: its key, its versions and the schemas of its messages.
#[derive(Clone, Copy, Debug)]
pub struct Api {
    /// The API key.
    pub key: ApiKey,
    /// The versions of the API that this crate can encode and decode. The broker serves all of them if it
    /// advertises the API.
    pub versions: VersionRange,
    /// The flexible versions, which use compact lengths and tagged fields.
    pub flexible: VersionRange,
    /// The versions of the API that ApiVersions responses advertise, or `None` if the broker does not serve the
    /// API. For Produce, the range includes old versions that the broker rejects, because librdkafka needs them
    /// to enable compression.
    pub advertised: Option<VersionRange>,
    /// The schema of the request.
    pub request: Type,
    /// The schema of the response.
    pub response: Type,
}

impl Api {
    const fn declared<R: Request>() -> Self {
        Self {
            key: R::KEY,
            versions: R::VERSIONS,
            flexible: R::FLEXIBLE,
            advertised: None,
            request: R::TYPE,
            response: R::Response::TYPE,
        }
    }

    const fn served<R: Request>() -> Self {
        let mut api = Self::declared::<R>();
        let mut advertised = api.versions;
        if let ApiKey::Produce = api.key {
            // librdkafka before 2.4 enables a compression codec only if the Produce version that introduced it
            // is advertised. Like Kafka 4, this broker advertises those versions but does not serve them
            // (KIP-896, KAFKA-18659).
            advertised.min = 0;
        }
        api.advertised = Some(advertised);
        api
    }

    /// Looks up the API with this key in [`API_TABLE`]. Returns `None` if this crate declares no messages for
    /// the API.
    pub fn for_key(key: ApiKey) -> Option<&'static Self> {
        API_TABLE.iter().find(|api| api.key == key)
    }
}

/// Invokes the macro `$callback` with the list of all APIs, in two sections. `served` lists the APIs that the
/// broker serves, each with the type into which its request body is decoded. `declared` lists the APIs whose
/// messages are declared but not served yet. Some APIs are served only to return an error in their response,
/// which is more informative for a client than a closed connection.
#[macro_export]
macro_rules! for_each_api {
    ($callback:ident) => {
        $callback! {
            served {
                Produce(ProduceRequest -> ProduceView, ProduceResponse),
                Fetch(FetchRequest -> FetchView, FetchResponse),
                ListOffsets(ListOffsetsRequest -> ListOffsetsRequest, ListOffsetsResponse),
                Metadata(MetadataRequest -> MetadataRequest, MetadataResponse),
                OffsetCommit(OffsetCommitRequest -> OffsetCommitRequest, OffsetCommitResponse),
                OffsetFetch(OffsetFetchRequest -> OffsetFetchRequest, OffsetFetchResponse),
                FindCoordinator(FindCoordinatorRequest -> FindCoordinatorRequest, FindCoordinatorResponse),
                JoinGroup(JoinGroupRequest -> JoinGroupRequest, JoinGroupResponse),
                Heartbeat(HeartbeatRequest -> HeartbeatRequest, HeartbeatResponse),
                LeaveGroup(LeaveGroupRequest -> LeaveGroupRequest, LeaveGroupResponse),
                SyncGroup(SyncGroupRequest -> SyncGroupRequest, SyncGroupResponse),
                DescribeGroups(DescribeGroupsRequest -> DescribeGroupsRequest, DescribeGroupsResponse),
                ListGroups(ListGroupsRequest -> ListGroupsRequest, ListGroupsResponse),
                ApiVersions(ApiVersionsRequest -> ApiVersionsRequest, ApiVersionsResponse),
                CreateTopics(CreateTopicsRequest -> CreateTopicsRequest, CreateTopicsResponse),
                DeleteTopics(DeleteTopicsRequest -> DeleteTopicsRequest, DeleteTopicsResponse),
                DeleteRecords(DeleteRecordsRequest -> DeleteRecordsRequest, DeleteRecordsResponse),
                InitProducerId(InitProducerIdRequest -> InitProducerIdRequest, InitProducerIdResponse),
                OffsetForLeaderEpoch(OffsetForLeaderEpochRequest -> OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse),
                AddPartitionsToTxn(AddPartitionsToTxnRequest -> AddPartitionsToTxnRequest, AddPartitionsToTxnResponse),
                AddOffsetsToTxn(AddOffsetsToTxnRequest -> AddOffsetsToTxnRequest, AddOffsetsToTxnResponse),
                EndTxn(EndTxnRequest -> EndTxnRequest, EndTxnResponse),
                TxnOffsetCommit(TxnOffsetCommitRequest -> TxnOffsetCommitRequest, TxnOffsetCommitResponse),
                WriteTxnMarkers(WriteTxnMarkersRequest -> WriteTxnMarkersRequest, WriteTxnMarkersResponse),
                DescribeTransactions(DescribeTransactionsRequest -> DescribeTransactionsRequest, DescribeTransactionsResponse),
                ListTransactions(ListTransactionsRequest -> ListTransactionsRequest, ListTransactionsResponse),
                DescribeConfigs(DescribeConfigsRequest -> DescribeConfigsRequest, DescribeConfigsResponse),
                AlterConfigs(AlterConfigsRequest -> AlterConfigsRequest, AlterConfigsResponse),
                DescribeLogDirs(DescribeLogDirsRequest -> DescribeLogDirsRequest, DescribeLogDirsResponse),
                CreatePartitions(CreatePartitionsRequest -> CreatePartitionsRequest, CreatePartitionsResponse),
                DeleteGroups(DeleteGroupsRequest -> DeleteGroupsRequest, DeleteGroupsResponse),
                IncrementalAlterConfigs(IncrementalAlterConfigsRequest -> IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse),
                OffsetDelete(OffsetDeleteRequest -> OffsetDeleteRequest, OffsetDeleteResponse),
                DescribeClientQuotas(DescribeClientQuotasRequest -> DescribeClientQuotasRequest, DescribeClientQuotasResponse),
                AlterClientQuotas(AlterClientQuotasRequest -> AlterClientQuotasRequest, AlterClientQuotasResponse),
                DescribeCluster(DescribeClusterRequest -> DescribeClusterRequest, DescribeClusterResponse),
                DescribeProducers(DescribeProducersRequest -> DescribeProducersRequest, DescribeProducersResponse),
                ListConfigResources(ListConfigResourcesRequest -> ListConfigResourcesRequest, ListConfigResourcesResponse),
                DescribeTopicPartitions(DescribeTopicPartitionsRequest -> DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse),
                AlterReplicaLogDirs(AlterReplicaLogDirsRequest -> AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse),
                ElectLeaders(ElectLeadersRequest -> ElectLeadersRequest, ElectLeadersResponse),
                AlterPartitionReassignments(AlterPartitionReassignmentsRequest -> AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse),
                ListPartitionReassignments(ListPartitionReassignmentsRequest -> ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse),
                UpdateFeatures(UpdateFeaturesRequest -> UpdateFeaturesRequest, UpdateFeaturesResponse),
                UnregisterBroker(UnregisterBrokerRequest -> UnregisterBrokerRequest, UnregisterBrokerResponse),
                DescribeQuorum(DescribeQuorumRequest -> DescribeQuorumRequest, DescribeQuorumResponse),
                AddRaftVoter(AddRaftVoterRequest -> AddRaftVoterRequest, AddRaftVoterResponse),
                RemoveRaftVoter(RemoveRaftVoterRequest -> RemoveRaftVoterRequest, RemoveRaftVoterResponse),
                ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest -> ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse),
                ConsumerGroupDescribe(ConsumerGroupDescribeRequest -> ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse),
                StreamsGroupHeartbeat(StreamsGroupHeartbeatRequest -> StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse),
                StreamsGroupDescribe(StreamsGroupDescribeRequest -> StreamsGroupDescribeRequest, StreamsGroupDescribeResponse),
                ShareGroupHeartbeat(ShareGroupHeartbeatRequest -> ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse),
                ShareGroupDescribe(ShareGroupDescribeRequest -> ShareGroupDescribeRequest, ShareGroupDescribeResponse),
                ShareFetch(ShareFetchRequest -> ShareFetchRequest, ShareFetchResponse),
                ShareAcknowledge(ShareAcknowledgeRequest -> ShareAcknowledgeRequest, ShareAcknowledgeResponse),
                DescribeShareGroupOffsets(DescribeShareGroupOffsetsRequest -> DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse),
                AlterShareGroupOffsets(AlterShareGroupOffsetsRequest -> AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse),
                DeleteShareGroupOffsets(DeleteShareGroupOffsetsRequest -> DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse),
                SaslHandshake(SaslHandshakeRequest -> SaslHandshakeRequest, SaslHandshakeResponse),
                SaslAuthenticate(SaslAuthenticateRequest -> SaslAuthenticateRequest, SaslAuthenticateResponse),
                DescribeAcls(DescribeAclsRequest -> DescribeAclsRequest, DescribeAclsResponse),
                CreateAcls(CreateAclsRequest -> CreateAclsRequest, CreateAclsResponse),
                DeleteAcls(DeleteAclsRequest -> DeleteAclsRequest, DeleteAclsResponse),
                DescribeUserScramCredentials(DescribeUserScramCredentialsRequest -> DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse),
                AlterUserScramCredentials(AlterUserScramCredentialsRequest -> AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse),
                CreateDelegationToken(CreateDelegationTokenRequest -> CreateDelegationTokenRequest, CreateDelegationTokenResponse),
                RenewDelegationToken(RenewDelegationTokenRequest -> RenewDelegationTokenRequest, RenewDelegationTokenResponse),
                ExpireDelegationToken(ExpireDelegationTokenRequest -> ExpireDelegationTokenRequest, ExpireDelegationTokenResponse),
                DescribeDelegationToken(DescribeDelegationTokenRequest -> DescribeDelegationTokenRequest, DescribeDelegationTokenResponse),
            }
            declared {}
        }
    };
}

macro_rules! apis {
    (
        served { $($name:ident($request:ident -> $body:ident, $response:ident),)* }
        declared { $($other:ident($other_request:ident, $other_response:ident),)* }
    ) => {
        /// All declared APIs in the order of `for_each_api!`: first the served APIs, then the others.
        pub const API_TABLE: &[Api] =
            &[$(Api::served::<$request>(),)* $(Api::declared::<$other_request>(),)*];

        /// The decoded body of a request to any API that the broker serves. Produce and Fetch bodies refer to
        /// the request frame's bytes instead of copying them.
        #[derive(Clone, Debug, PartialEq)]
        pub enum RequestBody {
            $($name($body),)*
        }

        impl RequestBody {
            /// Decodes the body of a request to the API `key`. Trailing bytes stay in the reader. Fails with
            /// `Unsupported` if the broker does not serve the API.
            pub fn decode(r: &mut Reader<'_>, key: ApiKey, version: i16) -> Result<Self, RequestError> {
                match key {
                    $(ApiKey::$name => Ok(Self::$name($body::decode(r, version)?)),)*
                    _ => Err(RequestError::Unsupported { key: key.code(), version }),
                }
            }

            /// Returns the API key of the request.
            pub fn key(&self) -> ApiKey {
                match self {
                    $(Self::$name(_) => ApiKey::$name,)*
                }
            }
        }

        $(impl From<$body> for RequestBody {
            fn from(body: $body) -> Self {
                Self::$name(body)
            }
        })*

        /// The body of a response of any served API.
        #[derive(Clone, Debug, PartialEq)]
        pub enum ResponseBody {
            $($name($response),)*
        }

        impl ResponseBody {
            /// Returns the API key of the response.
            pub fn key(&self) -> ApiKey {
                match self {
                    $(Self::$name(_) => ApiKey::$name,)*
                }
            }

            /// Encodes the complete response frame, including its length prefix. Panics if `header` belongs to
            /// another API than this response.
            pub fn frame(&self, header: ResponseHeader) -> Result<Bytes, EncodeError> {
                assert_eq!(self.key(), header.key, "the response and its header must have the same API key");
                match self {
                    $(Self::$name(body) => header.frame(body),)*
                }
            }

            /// Sets the response's `throttle_time_ms`, the time for which the client is throttled (KIP-219).
            /// Does nothing if the response has no such field.
            pub fn throttle(&mut self, throttle_time_ms: i32) {
                match self {
                    $(Self::$name(body) => Message::set_throttle_time_ms(body, throttle_time_ms),)*
                }
            }
        }

        $(impl From<$response> for ResponseBody {
            fn from(body: $response) -> Self {
                Self::$name(body)
            }
        })*
    };
}

crate::for_each_api!(apis);

/// A decoded request to an API that the broker serves.
#[derive(Clone, Debug, PartialEq)]
pub struct IncomingRequest {
    /// The request header.
    pub header: RequestHeader,
    /// The request body.
    pub body: RequestBody,
    /// The number of bytes in the request frame after the decoded body. Like Kafka, the broker ignores them.
    pub trailing_bytes: usize,
}

impl IncomingRequest {
    /// Decodes a request from a frame whose length prefix has been removed.
    pub fn decode(frame: &Bytes) -> Result<Self, RequestError> {
        let mut r = Reader::new(frame);
        let header = RequestHeader::decode(&mut r)?;
        let body = RequestBody::decode(&mut r, header.key, header.version)?;
        Ok(Self { header, body, trailing_bytes: r.remaining() })
    }
}

/// The supported and finalized features that a broker reports in ApiVersions responses (KIP-584).
#[derive(Clone, Debug, PartialEq)]
pub struct BrokerFeatures {
    /// The features and level ranges that this broker supports.
    pub supported: Vec<SupportedFeatureKey>,
    /// The epoch of the cluster's finalized feature levels, which is the offset of the metadata log at which
    /// they were read. −1 if it is unknown.
    pub finalized_epoch: i64,
    /// The feature levels that are finalized for the cluster.
    pub finalized: Vec<FinalizedFeatureKey>,
}

impl Default for BrokerFeatures {
    fn default() -> Self {
        Self { supported: Vec::new(), finalized_epoch: -1, finalized: Vec::new() }
    }
}

/// Builds the response to an ApiVersions request of `version`, with the advertised API versions and `features`.
/// Before version 4, omits supported features whose minimum level is 0, because such clients fail on them.
pub fn api_versions_response(version: i16, features: &BrokerFeatures) -> ApiVersionsResponse {
    // Clients before version 4 fail on a feature whose minimum level is 0 (KAFKA-17492).
    let is_compatible = |feature: &&SupportedFeatureKey| version >= 4 || feature.min_version > 0;
    ApiVersionsResponse {
        api_keys: advertised_apis(),
        supported_features: features.supported.iter().filter(is_compatible).cloned().collect(),
        finalized_features_epoch: features.finalized_epoch,
        finalized_features: features.finalized.clone(),
        ..Default::default()
    }
}

/// Builds the response frame for an ApiVersions request of an unsupported version: a version 0 response with
/// `UNSUPPORTED_VERSION` and all advertised APIs (KIP-511).
pub fn api_versions_unsupported(correlation_id: i32) -> Bytes {
    let body = ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion,
        api_keys: advertised_apis(),
        ..Default::default()
    };
    let header = ResponseHeader { key: ApiKey::ApiVersions, version: 0, correlation_id };
    header.frame(&body).expect("no field of this response can be too long")
}

fn advertised_apis() -> Vec<ApiVersion> {
    let mut keys: Vec<_> = API_TABLE
        .iter()
        .filter_map(|api| {
            let VersionRange { min, max } = api.advertised?;
            Some(ApiVersion { api_key: api.key.code(), min_version: min, max_version: max })
        })
        .collect();
    keys.sort_by_key(|api| api.api_key);
    keys
}
