//! Structs and fields of `highwater_client::messages`, for the APIs from A to D.

use highwater_client::messages::*;
use highwater_client::{Bytes, ErrorCode, Request, Uuid};

has_fields!(AddOffsetsToTxnRequest {
    transactional_id: String,
    producer_id: i64,
    producer_epoch: i16,
    group_id: String,
});
has_traits!(AddOffsetsToTxnRequest: Request<Response = AddOffsetsToTxnResponse>);
has_fields!(AddOffsetsToTxnResponse { throttle_time_ms: i32, error_code: ErrorCode });
has_fields!(AddPartitionsToTxnRequest {
    transactions: Vec<AddPartitionsToTxnTransaction>, v3_and_below_transactional_id: String,
    v3_and_below_producer_id: i64, v3_and_below_producer_epoch: i16,
    v3_and_below_topics: Vec<AddPartitionsToTxnTopic>,
});
has_traits!(AddPartitionsToTxnRequest: Request<Response = AddPartitionsToTxnResponse>);
has_fields!(AddPartitionsToTxnTransaction {
    transactional_id: String, producer_id: i64, producer_epoch: i16, verify_only: bool,
    topics: Vec<AddPartitionsToTxnTopic>,
});
has_fields!(AddPartitionsToTxnTopic { name: String, partitions: Vec<i32> });
has_fields!(AddPartitionsToTxnResponse {
    throttle_time_ms: i32, error_code: ErrorCode, results_by_transaction: Vec<AddPartitionsToTxnResult>,
    results_by_topic_v3_and_below: Vec<AddPartitionsToTxnTopicResult>,
});
has_fields!(AddPartitionsToTxnResult {
    transactional_id: String, topic_results: Vec<AddPartitionsToTxnTopicResult>,
});
has_fields!(AddPartitionsToTxnTopicResult {
    name: String, results_by_partition: Vec<AddPartitionsToTxnPartitionResult>,
});
has_fields!(AddPartitionsToTxnPartitionResult { partition_index: i32, partition_error_code: ErrorCode });
has_fields!(AddRaftVoterRequest {
    cluster_id: Option<String>, timeout_ms: i32, voter_id: i32, voter_directory_id: Uuid,
    listeners: Vec<Listener>, ack_when_committed: bool,
});
has_traits!(AddRaftVoterRequest: Request<Response = AddRaftVoterResponse>);
has_fields!(AddRaftVoterResponse {
    throttle_time_ms: i32, error_code: ErrorCode, error_message: Option<String>,
});
has_fields!(AlterClientQuotasRequest {
    entries: Vec<AlterClientQuotasRequestEntryData>, validate_only: bool,
});
has_traits!(AlterClientQuotasRequest: Request<Response = AlterClientQuotasResponse>);
has_fields!(AlterClientQuotasRequestEntryData { entity: Vec<EntityData>, ops: Vec<OpData> });
has_fields!(OpData { key: String, value: f64, remove: bool });
has_fields!(AlterClientQuotasResponse {
    throttle_time_ms: i32, entries: Vec<AlterClientQuotasResponseEntryData>,
});
has_fields!(AlterClientQuotasResponseEntryData {
    error_code: ErrorCode, error_message: Option<String>, entity: Vec<EntityData>,
});
has_fields!(AlterConfigsRequest { resources: Vec<AlterConfigsResource>, validate_only: bool });
has_traits!(AlterConfigsRequest: Request<Response = AlterConfigsResponse>);
has_fields!(AlterConfigsResource { resource_type: i8, resource_name: String, configs: Vec<AlterableConfig> });
has_fields!(AlterableConfig { name: String, value: Option<String> });
has_fields!(AlterConfigsResponse { throttle_time_ms: i32, responses: Vec<AlterConfigsResourceResponse> });
has_fields!(AlterConfigsResourceResponse {
    error_code: ErrorCode, error_message: Option<String>, resource_type: i8, resource_name: String,
});
has_fields!(AlterPartitionReassignmentsRequest {
    timeout_ms: i32, allow_replication_factor_change: bool, topics: Vec<ReassignableTopic>,
});
has_traits!(AlterPartitionReassignmentsRequest: Request<Response = AlterPartitionReassignmentsResponse>);
has_fields!(ReassignableTopic { name: String, partitions: Vec<ReassignablePartition> });
has_fields!(ReassignablePartition { partition_index: i32, replicas: Option<Vec<i32>> });
has_fields!(AlterPartitionReassignmentsResponse {
    throttle_time_ms: i32, allow_replication_factor_change: bool, error_code: ErrorCode,
    error_message: Option<String>, responses: Vec<ReassignableTopicResponse>,
});
has_fields!(ReassignableTopicResponse { name: String, partitions: Vec<ReassignablePartitionResponse> });
has_fields!(ReassignablePartitionResponse {
    partition_index: i32, error_code: ErrorCode, error_message: Option<String>,
});
has_fields!(AlterReplicaLogDirsRequest { dirs: Vec<AlterReplicaLogDir> });
has_traits!(AlterReplicaLogDirsRequest: Request<Response = AlterReplicaLogDirsResponse>);
has_fields!(AlterReplicaLogDir { path: String, topics: Vec<AlterReplicaLogDirTopic> });
has_fields!(AlterReplicaLogDirTopic { name: String, partitions: Vec<i32> });
has_fields!(AlterReplicaLogDirsResponse {
    throttle_time_ms: i32, results: Vec<AlterReplicaLogDirTopicResult>,
});
has_fields!(AlterReplicaLogDirTopicResult {
    topic_name: String, partitions: Vec<AlterReplicaLogDirPartitionResult>,
});
has_fields!(AlterReplicaLogDirPartitionResult { partition_index: i32, error_code: ErrorCode });
has_fields!(AlterShareGroupOffsetsRequest {
    group_id: String, topics: Vec<AlterShareGroupOffsetsRequestTopic>,
});
has_traits!(AlterShareGroupOffsetsRequest: Request<Response = AlterShareGroupOffsetsResponse>);
has_fields!(AlterShareGroupOffsetsRequestTopic {
    topic_name: String, partitions: Vec<AlterShareGroupOffsetsRequestPartition>,
});
has_fields!(AlterShareGroupOffsetsRequestPartition { partition_index: i32, start_offset: i64 });
has_fields!(AlterShareGroupOffsetsResponse {
    throttle_time_ms: i32, error_code: ErrorCode, error_message: Option<String>,
    responses: Vec<AlterShareGroupOffsetsResponseTopic>,
});
has_fields!(AlterShareGroupOffsetsResponseTopic {
    topic_name: String, topic_id: Uuid, partitions: Vec<AlterShareGroupOffsetsResponsePartition>,
});
has_fields!(AlterShareGroupOffsetsResponsePartition {
    partition_index: i32, error_code: ErrorCode, error_message: Option<String>,
});
has_fields!(AlterUserScramCredentialsRequest {
    deletions: Vec<ScramCredentialDeletion>, upsertions: Vec<ScramCredentialUpsertion>,
});
has_traits!(AlterUserScramCredentialsRequest: Request<Response = AlterUserScramCredentialsResponse>);
has_fields!(ScramCredentialDeletion { name: String, mechanism: i8 });
has_fields!(ScramCredentialUpsertion {
    name: String,
    mechanism: i8,
    iterations: i32,
    salt: Bytes,
    salted_password: Bytes,
});
has_fields!(AlterUserScramCredentialsResponse {
    throttle_time_ms: i32, results: Vec<AlterUserScramCredentialsResult>,
});
has_fields!(AlterUserScramCredentialsResult {
    user: String, error_code: ErrorCode, error_message: Option<String>,
});
has_fields!(ApiVersionsRequest { client_software_name: String, client_software_version: String });
has_traits!(ApiVersionsRequest: Request<Response = ApiVersionsResponse>);
has_fields!(ApiVersionsResponse {
    error_code: ErrorCode, api_keys: Vec<ApiVersion>, throttle_time_ms: i32,
    supported_features: Vec<SupportedFeatureKey>, finalized_features_epoch: i64,
    finalized_features: Vec<FinalizedFeatureKey>, zk_migration_ready: bool,
});
has_fields!(ApiVersion { api_key: i16, min_version: i16, max_version: i16 });
has_fields!(SupportedFeatureKey { name: String, min_version: i16, max_version: i16 });
has_fields!(FinalizedFeatureKey { name: String, max_version_level: i16, min_version_level: i16 });
has_fields!(ConsumerGroupDescribeRequest { group_ids: Vec<String>, include_authorized_operations: bool });
has_traits!(ConsumerGroupDescribeRequest: Request<Response = ConsumerGroupDescribeResponse>);
has_fields!(ConsumerGroupDescribeResponse {
    throttle_time_ms: i32, groups: Vec<ConsumerGroupDescribeResponseDescribedGroup>,
});
has_fields!(ConsumerGroupDescribeResponseDescribedGroup {
    error_code: ErrorCode, error_message: Option<String>, group_id: String, group_state: String,
    group_epoch: i32, assignment_epoch: i32, assignor_name: String,
    members: Vec<ConsumerGroupDescribeResponseMember>, authorized_operations: i32,
});
has_fields!(ConsumerGroupDescribeResponseMember {
    member_id: String, instance_id: Option<String>, rack_id: Option<String>, member_epoch: i32,
    client_id: String, client_host: String, subscribed_topic_names: Vec<String>,
    subscribed_topic_regex: Option<String>, assignment: ConsumerGroupDescribeResponseAssignment,
    target_assignment: ConsumerGroupDescribeResponseAssignment, member_type: i8,
});
has_fields!(ConsumerGroupDescribeResponseAssignment {
    topic_partitions: Vec<ConsumerGroupDescribeResponseTopicPartitions>,
});
has_fields!(ConsumerGroupDescribeResponseTopicPartitions {
    topic_id: Uuid, topic_name: String, partitions: Vec<i32>,
});
has_fields!(ConsumerGroupHeartbeatRequest {
    group_id: String, member_id: String, member_epoch: i32, instance_id: Option<String>,
    rack_id: Option<String>, rebalance_timeout_ms: i32, subscribed_topic_names: Option<Vec<String>>,
    subscribed_topic_regex: Option<String>, server_assignor: Option<String>,
    topic_partitions: Option<Vec<TopicPartitions>>,
});
has_traits!(ConsumerGroupHeartbeatRequest: Request<Response = ConsumerGroupHeartbeatResponse>);
has_fields!(TopicPartitions { topic_id: Uuid, partitions: Vec<i32> });
has_fields!(ConsumerGroupHeartbeatResponse {
    throttle_time_ms: i32, error_code: ErrorCode, error_message: Option<String>, member_id: Option<String>,
    member_epoch: i32, heartbeat_interval_ms: i32, assignment: Option<Assignment>,
});
has_fields!(Assignment { topic_partitions: Vec<TopicPartitions> });
has_fields!(ConsumerProtocolSubscription {
    topics: Vec<String>, user_data: Option<Bytes>, owned_partitions: Vec<ConsumerProtocolTopicPartition>,
    generation_id: i32, rack_id: Option<String>,
});
has_fields!(ConsumerProtocolTopicPartition { topic: String, partitions: Vec<i32> });
has_fields!(ConsumerProtocolAssignment {
    assigned_partitions: Vec<ConsumerProtocolTopicPartition>, user_data: Option<Bytes>,
});
has_fields!(CreateAclsRequest { creations: Vec<AclCreation> });
has_traits!(CreateAclsRequest: Request<Response = CreateAclsResponse>);
has_fields!(AclCreation {
    resource_type: i8,
    resource_name: String,
    resource_pattern_type: i8,
    principal: String,
    host: String,
    operation: i8,
    permission_type: i8,
});
has_fields!(CreateAclsResponse { throttle_time_ms: i32, results: Vec<AclCreationResult> });
has_fields!(AclCreationResult { error_code: ErrorCode, error_message: Option<String> });
has_fields!(CreateDelegationTokenRequest {
    owner_principal_type: Option<String>, owner_principal_name: Option<String>,
    renewers: Vec<CreatableRenewers>, max_lifetime_ms: i64,
});
has_traits!(CreateDelegationTokenRequest: Request<Response = CreateDelegationTokenResponse>);
has_fields!(CreatableRenewers { principal_type: String, principal_name: String });
has_fields!(CreateDelegationTokenResponse {
    error_code: ErrorCode,
    principal_type: String,
    principal_name: String,
    token_requester_principal_type: String,
    token_requester_principal_name: String,
    issue_timestamp_ms: i64,
    expiry_timestamp_ms: i64,
    max_timestamp_ms: i64,
    token_id: String,
    hmac: Bytes,
    throttle_time_ms: i32,
});
has_fields!(CreatePartitionsRequest {
    topics: Vec<CreatePartitionsTopic>, timeout_ms: i32, validate_only: bool,
});
has_traits!(CreatePartitionsRequest: Request<Response = CreatePartitionsResponse>);
has_fields!(CreatePartitionsTopic {
    name: String, count: i32, assignments: Option<Vec<CreatePartitionsAssignment>>,
});
has_fields!(CreatePartitionsAssignment { broker_ids: Vec<i32> });
has_fields!(CreatePartitionsResponse { throttle_time_ms: i32, results: Vec<CreatePartitionsTopicResult> });
has_fields!(CreatePartitionsTopicResult {
    name: String, error_code: ErrorCode, error_message: Option<String>,
});
has_fields!(CreateTopicsRequest { topics: Vec<CreatableTopic>, timeout_ms: i32, validate_only: bool });
has_traits!(CreateTopicsRequest: Request<Response = CreateTopicsResponse>);
has_fields!(CreatableTopic {
    name: String, num_partitions: i32, replication_factor: i16, assignments: Vec<CreatableReplicaAssignment>,
    configs: Vec<CreatableTopicConfig>,
});
has_fields!(CreatableReplicaAssignment { partition_index: i32, broker_ids: Vec<i32> });
has_fields!(CreatableTopicConfig { name: String, value: Option<String> });
has_fields!(CreateTopicsResponse { throttle_time_ms: i32, topics: Vec<CreatableTopicResult> });
has_fields!(CreatableTopicResult {
    name: String, topic_id: Uuid, error_code: ErrorCode, error_message: Option<String>,
    topic_config_error_code: ErrorCode, num_partitions: i32, replication_factor: i16,
    configs: Option<Vec<CreatableTopicConfigs>>,
});
has_fields!(CreatableTopicConfigs {
    name: String, value: Option<String>, read_only: bool, config_source: i8, is_sensitive: bool,
});
has_fields!(DeleteAclsRequest { filters: Vec<DeleteAclsFilter> });
has_traits!(DeleteAclsRequest: Request<Response = DeleteAclsResponse>);
has_fields!(DeleteAclsFilter {
    resource_type_filter: i8, resource_name_filter: Option<String>, pattern_type_filter: i8,
    principal_filter: Option<String>, host_filter: Option<String>, operation: i8, permission_type: i8,
});
has_fields!(DeleteAclsResponse { throttle_time_ms: i32, filter_results: Vec<DeleteAclsFilterResult> });
has_fields!(DeleteAclsFilterResult {
    error_code: ErrorCode, error_message: Option<String>, matching_acls: Vec<DeleteAclsMatchingAcl>,
});
has_fields!(DeleteAclsMatchingAcl {
    error_code: ErrorCode, error_message: Option<String>, resource_type: i8, resource_name: String,
    pattern_type: i8, principal: String, host: String, operation: i8, permission_type: i8,
});
has_fields!(DeleteGroupsRequest { groups_names: Vec<String> });
has_traits!(DeleteGroupsRequest: Request<Response = DeleteGroupsResponse>);
has_fields!(DeleteGroupsResponse { throttle_time_ms: i32, results: Vec<DeletableGroupResult> });
has_fields!(DeletableGroupResult { group_id: String, error_code: ErrorCode });
has_fields!(DeleteRecordsRequest { topics: Vec<DeleteRecordsTopic>, timeout_ms: i32 });
has_traits!(DeleteRecordsRequest: Request<Response = DeleteRecordsResponse>);
has_fields!(DeleteRecordsTopic { name: String, partitions: Vec<DeleteRecordsPartition> });
has_fields!(DeleteRecordsPartition { partition_index: i32, offset: i64 });
has_fields!(DeleteRecordsResponse { throttle_time_ms: i32, topics: Vec<DeleteRecordsTopicResult> });
has_fields!(DeleteRecordsTopicResult { name: String, partitions: Vec<DeleteRecordsPartitionResult> });
has_fields!(DeleteRecordsPartitionResult { partition_index: i32, low_watermark: i64, error_code: ErrorCode });
has_fields!(DeleteShareGroupOffsetsRequest {
    group_id: String, topics: Vec<DeleteShareGroupOffsetsRequestTopic>,
});
has_traits!(DeleteShareGroupOffsetsRequest: Request<Response = DeleteShareGroupOffsetsResponse>);
has_fields!(DeleteShareGroupOffsetsRequestTopic { topic_name: String });
has_fields!(DeleteShareGroupOffsetsResponse {
    throttle_time_ms: i32, error_code: ErrorCode, error_message: Option<String>,
    responses: Vec<DeleteShareGroupOffsetsResponseTopic>,
});
has_fields!(DeleteShareGroupOffsetsResponseTopic {
    topic_name: String, topic_id: Uuid, error_code: ErrorCode, error_message: Option<String>,
});
has_fields!(DeleteTopicsRequest { topics: Vec<DeleteTopicState>, topic_names: Vec<String>, timeout_ms: i32 });
has_traits!(DeleteTopicsRequest: Request<Response = DeleteTopicsResponse>);
has_fields!(DeleteTopicState { name: Option<String>, topic_id: Uuid });
has_fields!(DeleteTopicsResponse { throttle_time_ms: i32, responses: Vec<DeletableTopicResult> });
has_fields!(DeletableTopicResult {
    name: Option<String>, topic_id: Uuid, error_code: ErrorCode, error_message: Option<String>,
});
has_fields!(DescribeAclsRequest {
    resource_type_filter: i8, resource_name_filter: Option<String>, pattern_type_filter: i8,
    principal_filter: Option<String>, host_filter: Option<String>, operation: i8, permission_type: i8,
});
has_traits!(DescribeAclsRequest: Request<Response = DescribeAclsResponse>);
has_fields!(DescribeAclsResponse {
    throttle_time_ms: i32, error_code: ErrorCode, error_message: Option<String>,
    resources: Vec<DescribeAclsResource>,
});
has_fields!(DescribeAclsResource {
    resource_type: i8, resource_name: String, pattern_type: i8, acls: Vec<AclDescription>,
});
has_fields!(AclDescription { principal: String, host: String, operation: i8, permission_type: i8 });
has_fields!(DescribeClientQuotasRequest { components: Vec<ComponentData>, strict: bool });
has_traits!(DescribeClientQuotasRequest: Request<Response = DescribeClientQuotasResponse>);
has_fields!(ComponentData { entity_type: String, match_type: i8, r#match: Option<String> });
has_fields!(DescribeClientQuotasResponse {
    throttle_time_ms: i32, error_code: ErrorCode, error_message: Option<String>,
    entries: Option<Vec<DescribeClientQuotasResponseEntryData>>,
});
has_fields!(DescribeClientQuotasResponseEntryData { entity: Vec<EntityData>, values: Vec<ValueData> });
has_fields!(EntityData { entity_type: String, entity_name: Option<String> });
has_fields!(ValueData { key: String, value: f64 });
has_fields!(DescribeClusterRequest {
    include_cluster_authorized_operations: bool,
    endpoint_type: i8,
    include_fenced_brokers: bool,
});
has_traits!(DescribeClusterRequest: Request<Response = DescribeClusterResponse>);
has_fields!(DescribeClusterResponse {
    throttle_time_ms: i32, error_code: ErrorCode, error_message: Option<String>, endpoint_type: i8,
    cluster_id: String, controller_id: i32, brokers: Vec<DescribeClusterBroker>,
    cluster_authorized_operations: i32,
});
has_fields!(DescribeClusterBroker {
    broker_id: i32, host: String, port: i32, rack: Option<String>, is_fenced: bool,
});
has_fields!(DescribeConfigsRequest {
    resources: Vec<DescribeConfigsResource>, include_synonyms: bool, include_documentation: bool,
});
has_traits!(DescribeConfigsRequest: Request<Response = DescribeConfigsResponse>);
has_fields!(DescribeConfigsResource {
    resource_type: i8, resource_name: String, configuration_keys: Option<Vec<String>>,
});
has_fields!(DescribeConfigsResponse { throttle_time_ms: i32, results: Vec<DescribeConfigsResult> });
has_fields!(DescribeConfigsResult {
    error_code: ErrorCode, error_message: Option<String>, resource_type: i8, resource_name: String,
    configs: Vec<DescribeConfigsResourceResult>,
});
has_fields!(DescribeConfigsResourceResult {
    name: String, value: Option<String>, read_only: bool, config_source: i8, is_sensitive: bool,
    synonyms: Vec<DescribeConfigsSynonym>, config_type: i8, documentation: Option<String>,
});
has_fields!(DescribeConfigsSynonym { name: String, value: Option<String>, source: i8 });
has_fields!(DescribeDelegationTokenRequest { owners: Option<Vec<DescribeDelegationTokenOwner>> });
has_traits!(DescribeDelegationTokenRequest: Request<Response = DescribeDelegationTokenResponse>);
has_fields!(DescribeDelegationTokenOwner { principal_type: String, principal_name: String });
has_fields!(DescribeDelegationTokenResponse {
    error_code: ErrorCode, tokens: Vec<DescribedDelegationToken>, throttle_time_ms: i32,
});
has_fields!(DescribedDelegationToken {
    principal_type: String, principal_name: String, token_requester_principal_type: String,
    token_requester_principal_name: String, issue_timestamp: i64, expiry_timestamp: i64, max_timestamp: i64,
    token_id: String, hmac: Bytes, renewers: Vec<DescribedDelegationTokenRenewer>,
});
has_fields!(DescribedDelegationTokenRenewer { principal_type: String, principal_name: String });
has_fields!(DescribeGroupsRequest {
    groups: Vec<String>, include_authorized_operations: bool, include_rebalances: bool,
});
has_traits!(DescribeGroupsRequest: Request<Response = DescribeGroupsResponse>);
has_fields!(DescribeGroupsResponse { throttle_time_ms: i32, groups: Vec<DescribedGroup> });
has_fields!(DescribedGroup {
    error_code: ErrorCode, error_message: Option<String>, group_id: String, group_state: String,
    protocol_type: String, protocol_data: String, members: Vec<DescribedGroupMember>,
    authorized_operations: i32, rebalances: Vec<DescribedRebalance>, group_type: String, obstacle: String,
});
has_fields!(DescribedRebalance {
    timestamp_ms: i64,
    generation: i32,
    member_id: String,
    cause: String,
    duration_ms: i64,
    is_pause: bool,
});
has_fields!(DescribedGroupMember {
    member_id: String, group_instance_id: Option<String>, client_id: String, client_host: String,
    member_metadata: Bytes, member_assignment: Bytes, target_assignment: Bytes, awaited_ms: i64,
    is_away: bool,
});
has_fields!(DescribeLogDirsRequest { topics: Option<Vec<DescribableLogDirTopic>>, include_activity: bool });
has_traits!(DescribeLogDirsRequest: Request<Response = DescribeLogDirsResponse>);
has_fields!(DescribableLogDirTopic { topic: String, partitions: Vec<i32> });
has_fields!(DescribeLogDirsResponse {
    throttle_time_ms: i32, error_code: ErrorCode, results: Vec<DescribeLogDirsResult>,
});
has_fields!(DescribeLogDirsResult {
    error_code: ErrorCode, log_dir: String, topics: Vec<DescribeLogDirsTopic>, total_bytes: i64,
    usable_bytes: i64, is_cordoned: bool, activity: Vec<BrokerActivity>,
});
has_fields!(BrokerActivity {
    connections: i64,
    produced_bytes: i64,
    fetched_bytes: i64,
    store_trouble: String,
});
has_fields!(DescribeLogDirsTopic { name: String, partitions: Vec<DescribeLogDirsPartition> });
has_fields!(DescribeLogDirsPartition {
    partition_index: i32, partition_size: i64, offset_lag: i64, is_future_key: bool, high_watermark: i64,
    tiers: Vec<PartitionTiers>,
});
has_fields!(DescribeProducersRequest { topics: Vec<DescribeProducersRequestTopicRequest> });
has_traits!(DescribeProducersRequest: Request<Response = DescribeProducersResponse>);
has_fields!(DescribeProducersRequestTopicRequest { name: String, partition_indexes: Vec<i32> });
has_fields!(DescribeProducersResponse { throttle_time_ms: i32, topics: Vec<TopicResponse> });
has_fields!(TopicResponse { name: String, partitions: Vec<PartitionResponse> });
has_fields!(PartitionResponse {
    partition_index: i32, error_code: ErrorCode, error_message: Option<String>,
    active_producers: Vec<ProducerState>,
});
has_fields!(ProducerState {
    producer_id: i64,
    producer_epoch: i32,
    last_sequence: i32,
    last_timestamp: i64,
    coordinator_epoch: i32,
    current_txn_start_offset: i64,
});
has_fields!(DescribeQuorumRequest { topics: Vec<DescribeQuorumRequestTopicData> });
has_traits!(DescribeQuorumRequest: Request<Response = DescribeQuorumResponse>);
has_fields!(DescribeQuorumRequestTopicData {
    topic_name: String, partitions: Vec<DescribeQuorumRequestPartitionData>,
});
has_fields!(DescribeQuorumRequestPartitionData { partition_index: i32 });
has_fields!(DescribeQuorumResponse {
    error_code: ErrorCode, error_message: Option<String>, topics: Vec<DescribeQuorumResponseTopicData>,
    nodes: Vec<Node>,
});
has_fields!(DescribeQuorumResponseTopicData {
    topic_name: String, partitions: Vec<DescribeQuorumResponsePartitionData>,
});
has_fields!(DescribeQuorumResponsePartitionData {
    partition_index: i32, error_code: ErrorCode, error_message: Option<String>, leader_id: i32,
    leader_epoch: i32, high_watermark: i64, current_voters: Vec<DescribeQuorumResponseReplicaState>,
    observers: Vec<DescribeQuorumResponseReplicaState>,
});
has_fields!(DescribeQuorumResponseReplicaState {
    replica_id: i32,
    replica_directory_id: Uuid,
    log_end_offset: i64,
    last_fetch_timestamp: i64,
    last_caught_up_timestamp: i64,
});
has_fields!(Node { node_id: i32, listeners: Vec<Listener> });
has_fields!(Listener { name: String, host: String, port: u16 });
has_fields!(DescribeShareGroupOffsetsRequest { groups: Vec<DescribeShareGroupOffsetsRequestGroup> });
has_traits!(DescribeShareGroupOffsetsRequest: Request<Response = DescribeShareGroupOffsetsResponse>);
has_fields!(DescribeShareGroupOffsetsRequestGroup {
    group_id: String, topics: Option<Vec<DescribeShareGroupOffsetsRequestTopic>>, include_figures: bool,
});
has_fields!(DescribeShareGroupOffsetsRequestTopic { topic_name: String, partitions: Vec<i32> });
has_fields!(DescribeShareGroupOffsetsResponse {
    throttle_time_ms: i32, groups: Vec<DescribeShareGroupOffsetsResponseGroup>,
});
has_fields!(DescribeShareGroupOffsetsResponseGroup {
    group_id: String, topics: Vec<DescribeShareGroupOffsetsResponseTopic>, error_code: ErrorCode,
    error_message: Option<String>,
});
has_fields!(DescribeShareGroupOffsetsResponseTopic {
    topic_name: String, topic_id: Uuid, partitions: Vec<DescribeShareGroupOffsetsResponsePartition>,
});
has_fields!(DescribeShareGroupOffsetsResponsePartition {
    partition_index: i32, start_offset: i64, leader_epoch: i32, lag: i64, error_code: ErrorCode,
    error_message: Option<String>, figures: Vec<SharePartitionFigures>,
});
has_fields!(DescribeTopicPartitionsRequest {
    topics: Vec<DescribeTopicPartitionsRequestTopicRequest>, response_partition_limit: i32,
    cursor: Option<Cursor>,
});
has_traits!(DescribeTopicPartitionsRequest: Request<Response = DescribeTopicPartitionsResponse>);
has_fields!(DescribeTopicPartitionsRequestTopicRequest { name: String });
has_fields!(Cursor { topic_name: String, partition_index: i32 });
has_fields!(DescribeTopicPartitionsResponse {
    throttle_time_ms: i32, topics: Vec<DescribeTopicPartitionsResponseTopic>, next_cursor: Option<Cursor>,
});
has_fields!(DescribeTopicPartitionsResponseTopic {
    error_code: ErrorCode, name: Option<String>, topic_id: Uuid, is_internal: bool,
    partitions: Vec<DescribeTopicPartitionsResponsePartition>, topic_authorized_operations: i32,
});
has_fields!(DescribeTopicPartitionsResponsePartition {
    error_code: ErrorCode, partition_index: i32, leader_id: i32, leader_epoch: i32, replica_nodes: Vec<i32>,
    isr_nodes: Vec<i32>, eligible_leader_replicas: Option<Vec<i32>>, last_known_elr: Option<Vec<i32>>,
    offline_replicas: Vec<i32>,
});
has_fields!(DescribeTransactionsRequest { transactional_ids: Vec<String> });
has_traits!(DescribeTransactionsRequest: Request<Response = DescribeTransactionsResponse>);
has_fields!(DescribeTransactionsResponse {
    throttle_time_ms: i32, transaction_states: Vec<DescribeTransactionsResponseTransactionState>,
});
has_fields!(DescribeTransactionsResponseTransactionState {
    error_code: ErrorCode, transactional_id: String, transaction_state: String, transaction_timeout_ms: i32,
    transaction_start_time_ms: i64, producer_id: i64, producer_epoch: i16,
    topics: Vec<DescribeTransactionsResponseTopicData>, client: String,
});
has_fields!(DescribeTransactionsResponseTopicData { topic: String, partitions: Vec<i32> });
has_fields!(DescribeUserScramCredentialsRequest { users: Option<Vec<UserName>> });
has_traits!(DescribeUserScramCredentialsRequest: Request<Response = DescribeUserScramCredentialsResponse>);
has_fields!(UserName { name: String });
has_fields!(DescribeUserScramCredentialsResponse {
    throttle_time_ms: i32, error_code: ErrorCode, error_message: Option<String>,
    results: Vec<DescribeUserScramCredentialsResult>,
});
has_fields!(DescribeUserScramCredentialsResult {
    user: String, error_code: ErrorCode, error_message: Option<String>, credential_infos: Vec<CredentialInfo>,
});
has_fields!(CredentialInfo { mechanism: i8, iterations: i32 });
