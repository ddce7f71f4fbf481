//! Structs and fields of `highwater_client::messages`, for the APIs from E to Z.

use highwater_client::messages::*;
use highwater_client::{Bytes, ErrorCode, Request, Uuid};

has_fields!(ElectLeadersRequest {
    election_type: i8, topic_partitions: Option<Vec<ElectLeadersRequestTopicPartitions>>, timeout_ms: i32,
});
has_traits!(ElectLeadersRequest: Request<Response = ElectLeadersResponse>);
has_fields!(ElectLeadersRequestTopicPartitions { topic: String, partitions: Vec<i32> });
has_fields!(ElectLeadersResponse {
    throttle_time_ms: i32, error_code: ErrorCode, replica_election_results: Vec<ReplicaElectionResult>,
});
has_fields!(ReplicaElectionResult { topic: String, partition_result: Vec<PartitionResult> });
has_fields!(PartitionResult { partition_id: i32, error_code: ErrorCode, error_message: Option<String> });
has_fields!(EndTxnRequest {
    transactional_id: String,
    producer_id: i64,
    producer_epoch: i16,
    committed: bool,
});
has_traits!(EndTxnRequest: Request<Response = EndTxnResponse>);
has_fields!(EndTxnResponse {
    throttle_time_ms: i32,
    error_code: ErrorCode,
    producer_id: i64,
    producer_epoch: i16,
});
has_fields!(ExpireDelegationTokenRequest { hmac: Bytes, expiry_time_period_ms: i64 });
has_traits!(ExpireDelegationTokenRequest: Request<Response = ExpireDelegationTokenResponse>);
has_fields!(ExpireDelegationTokenResponse {
    error_code: ErrorCode,
    expiry_timestamp_ms: i64,
    throttle_time_ms: i32,
});
has_fields!(FetchRequest {
    cluster_id: Option<String>, replica_id: i32, replica_state: ReplicaState, max_wait_ms: i32,
    min_bytes: i32, max_bytes: i32, isolation_level: i8, session_id: i32, session_epoch: i32,
    topics: Vec<FetchTopic>, forgotten_topics_data: Vec<ForgottenTopic>, rack_id: String,
});
has_traits!(FetchRequest: Request<Response = FetchResponse>);
has_fields!(ReplicaState { replica_id: i32, replica_epoch: i64 });
has_fields!(FetchTopic { topic: String, topic_id: Uuid, partitions: Vec<FetchPartition> });
has_fields!(FetchPartition {
    partition: i32,
    current_leader_epoch: i32,
    fetch_offset: i64,
    last_fetched_epoch: i32,
    log_start_offset: i64,
    partition_max_bytes: i32,
    replica_directory_id: Uuid,
    high_watermark: i64,
});
has_fields!(ForgottenTopic { topic: String, topic_id: Uuid, partitions: Vec<i32> });
has_fields!(FetchResponse {
    throttle_time_ms: i32, error_code: ErrorCode, session_id: i32, responses: Vec<FetchableTopicResponse>,
    node_endpoints: Vec<NodeEndpoint>,
});
has_fields!(FetchableTopicResponse { topic: String, topic_id: Uuid, partitions: Vec<PartitionData> });
has_fields!(PartitionData {
    partition_index: i32, error_code: ErrorCode, high_watermark: i64, last_stable_offset: i64,
    log_start_offset: i64, diverging_epoch: FetchResponseEpochEndOffset, current_leader: LeaderIdAndEpoch,
    snapshot_id: SnapshotId, readable_from: i64, aborted_transactions: Option<Vec<AbortedTransaction>>,
    preferred_read_replica: i32, records: Option<Bytes>,
});
has_fields!(FetchResponseEpochEndOffset { epoch: i32, end_offset: i64 });
has_fields!(SnapshotId { end_offset: i64, epoch: i32 });
has_fields!(AbortedTransaction { producer_id: i64, first_offset: i64 });
has_fields!(FindCoordinatorRequest { key: String, key_type: i8, coordinator_keys: Vec<String> });
has_traits!(FindCoordinatorRequest: Request<Response = FindCoordinatorResponse>);
has_fields!(FindCoordinatorResponse {
    throttle_time_ms: i32, error_code: ErrorCode, error_message: Option<String>, node_id: i32, host: String,
    port: i32, coordinators: Vec<Coordinator>,
});
has_fields!(Coordinator {
    key: String, node_id: i32, host: String, port: i32, error_code: ErrorCode, error_message: Option<String>,
});
has_fields!(OffsetCommitKey { group: String, topic: String, partition: i32 });
has_fields!(OffsetCommitValue {
    offset: i64,
    leader_epoch: i32,
    metadata: String,
    commit_timestamp: i64,
    expire_timestamp: i64,
    topic_id: Uuid,
});
has_fields!(GroupMetadataKey { group: String });
has_fields!(GroupMetadataValue {
    protocol_type: String, generation: i32, protocol: Option<String>, leader: Option<String>,
    current_state_timestamp: i64, members: Vec<MemberMetadata>,
});
has_fields!(MemberMetadata {
    member_id: String, group_instance_id: Option<String>, client_id: String, client_host: String,
    rebalance_timeout: i32, session_timeout: i32, subscription: Bytes, assignment: Bytes,
});
has_fields!(HeartbeatRequest {
    group_id: String, generation_id: i32, member_id: String, group_instance_id: Option<String>,
});
has_traits!(HeartbeatRequest: Request<Response = HeartbeatResponse>);
has_fields!(HeartbeatResponse { throttle_time_ms: i32, error_code: ErrorCode });
has_fields!(IncrementalAlterConfigsRequest {
    resources: Vec<IncrementalAlterConfigsRequestResource>, validate_only: bool,
});
has_traits!(IncrementalAlterConfigsRequest: Request<Response = IncrementalAlterConfigsResponse>);
has_fields!(IncrementalAlterConfigsRequestResource {
    resource_type: i8, resource_name: String, configs: Vec<IncrementalAlterConfigsRequestAlterableConfig>,
});
has_fields!(IncrementalAlterConfigsRequestAlterableConfig {
    name: String, config_operation: i8, value: Option<String>,
});
has_fields!(IncrementalAlterConfigsResponse {
    throttle_time_ms: i32, responses: Vec<AlterConfigsResourceResponse>,
});
has_fields!(InitProducerIdRequest {
    transactional_id: Option<String>, transaction_timeout_ms: i32, producer_id: i64, producer_epoch: i16,
});
has_traits!(InitProducerIdRequest: Request<Response = InitProducerIdResponse>);
has_fields!(InitProducerIdResponse {
    throttle_time_ms: i32,
    error_code: ErrorCode,
    producer_id: i64,
    producer_epoch: i16,
});
has_fields!(JoinGroupRequest {
    group_id: String, session_timeout_ms: i32, rebalance_timeout_ms: i32, member_id: String,
    group_instance_id: Option<String>, protocol_type: String, protocols: Vec<JoinGroupRequestProtocol>,
    reason: Option<String>,
});
has_traits!(JoinGroupRequest: Request<Response = JoinGroupResponse>);
has_fields!(JoinGroupRequestProtocol { name: String, metadata: Bytes });
has_fields!(JoinGroupResponse {
    throttle_time_ms: i32, error_code: ErrorCode, generation_id: i32, protocol_type: Option<String>,
    protocol_name: Option<String>, leader: String, skip_assignment: bool, member_id: String,
    members: Vec<JoinGroupResponseMember>,
});
has_fields!(JoinGroupResponseMember {
    member_id: String, group_instance_id: Option<String>, metadata: Bytes,
});
has_fields!(LeaveGroupRequest { group_id: String, member_id: String, members: Vec<MemberIdentity> });
has_traits!(LeaveGroupRequest: Request<Response = LeaveGroupResponse>);
has_fields!(MemberIdentity { member_id: String, group_instance_id: Option<String>, reason: Option<String> });
has_fields!(LeaveGroupResponse {
    throttle_time_ms: i32, error_code: ErrorCode, members: Vec<MemberResponse>,
});
has_fields!(MemberResponse { member_id: String, group_instance_id: Option<String>, error_code: ErrorCode });
has_fields!(ListConfigResourcesRequest { resource_types: Vec<i8> });
has_traits!(ListConfigResourcesRequest: Request<Response = ListConfigResourcesResponse>);
has_fields!(ListConfigResourcesResponse {
    throttle_time_ms: i32, error_code: ErrorCode, config_resources: Vec<ConfigResource>,
});
has_fields!(ConfigResource { resource_name: String, resource_type: i8 });
has_fields!(ListGroupsRequest { states_filter: Vec<String>, types_filter: Vec<String> });
has_traits!(ListGroupsRequest: Request<Response = ListGroupsResponse>);
has_fields!(ListGroupsResponse { throttle_time_ms: i32, error_code: ErrorCode, groups: Vec<ListedGroup> });
has_fields!(ListedGroup { group_id: String, protocol_type: String, group_state: String, group_type: String });
has_fields!(ListOffsetsRequest {
    replica_id: i32, isolation_level: i8, topics: Vec<ListOffsetsTopic>, timeout_ms: i32, share_group: String,
    include_tiers: bool,
});
has_traits!(ListOffsetsRequest: Request<Response = ListOffsetsResponse>);
has_fields!(ListOffsetsTopic { name: String, partitions: Vec<ListOffsetsPartition> });
has_fields!(ListOffsetsPartition {
    partition_index: i32,
    current_leader_epoch: i32,
    timestamp: i64,
    age_at: i64,
});
has_fields!(ListOffsetsResponse { throttle_time_ms: i32, topics: Vec<ListOffsetsTopicResponse> });
has_fields!(ListOffsetsTopicResponse { name: String, partitions: Vec<ListOffsetsPartitionResponse> });
has_fields!(ListOffsetsPartitionResponse {
    partition_index: i32, error_code: ErrorCode, timestamp: i64, offset: i64, leader_epoch: i32, age_ms: i64,
    share: Vec<SharePartitionFigures>, left: i64, tiers: Vec<PartitionTiers>,
});
has_fields!(PartitionTiers {
    kind: i8,
    local_start: i64,
    local_bytes: i64,
    store_start: i64,
    store_end: i64,
    store_bytes: i64,
    lag_bytes: i64,
    lag_ms: i64,
});
has_fields!(SharePartitionFigures {
    held: i64, held_ms: i64, pausing: i64, next_retry_ms: i64, dying: i64, paused_ms: i64,
    attempts: Vec<ShareAttempts>,
});
has_fields!(ShareAttempts { deliveries: i32, records: i64 });
has_fields!(ListPartitionReassignmentsRequest {
    timeout_ms: i32, topics: Option<Vec<ListPartitionReassignmentsTopics>>,
});
has_traits!(ListPartitionReassignmentsRequest: Request<Response = ListPartitionReassignmentsResponse>);
has_fields!(ListPartitionReassignmentsTopics { name: String, partition_indexes: Vec<i32> });
has_fields!(ListPartitionReassignmentsResponse {
    throttle_time_ms: i32, error_code: ErrorCode, error_message: Option<String>,
    topics: Vec<OngoingTopicReassignment>,
});
has_fields!(OngoingTopicReassignment { name: String, partitions: Vec<OngoingPartitionReassignment> });
has_fields!(OngoingPartitionReassignment {
    partition_index: i32, replicas: Vec<i32>, adding_replicas: Vec<i32>, removing_replicas: Vec<i32>,
});
has_fields!(ListTransactionsRequest {
    state_filters: Vec<String>, producer_id_filters: Vec<i64>, duration_filter: i64,
    transactional_id_pattern: Option<String>,
});
has_traits!(ListTransactionsRequest: Request<Response = ListTransactionsResponse>);
has_fields!(ListTransactionsResponse {
    throttle_time_ms: i32, error_code: ErrorCode, unknown_state_filters: Vec<String>,
    transaction_states: Vec<ListTransactionsResponseTransactionState>,
});
has_fields!(ListTransactionsResponseTransactionState {
    transactional_id: String,
    producer_id: i64,
    transaction_state: String,
});
has_fields!(MetadataRequest {
    topics: Option<Vec<MetadataRequestTopic>>, allow_auto_topic_creation: bool,
    include_cluster_authorized_operations: bool, include_topic_authorized_operations: bool, include_age: bool,
});
has_traits!(MetadataRequest: Request<Response = MetadataResponse>);
has_fields!(MetadataRequestTopic { topic_id: Uuid, name: Option<String> });
has_fields!(MetadataResponse {
    throttle_time_ms: i32, brokers: Vec<MetadataResponseBroker>, cluster_id: Option<String>,
    controller_id: i32, topics: Vec<MetadataResponseTopic>, cluster_authorized_operations: i32,
    error_code: ErrorCode, age_ms: i64,
});
has_fields!(MetadataResponseBroker { node_id: i32, host: String, port: i32, rack: Option<String> });
has_fields!(MetadataResponseTopic {
    error_code: ErrorCode, name: Option<String>, topic_id: Uuid, is_internal: bool,
    partitions: Vec<MetadataResponsePartition>, topic_authorized_operations: i32,
});
has_fields!(MetadataResponsePartition {
    error_code: ErrorCode, partition_index: i32, leader_id: i32, leader_epoch: i32, replica_nodes: Vec<i32>,
    isr_nodes: Vec<i32>, offline_replicas: Vec<i32>,
});
has_fields!(OffsetCommitRequest {
    group_id: String, generation_id_or_member_epoch: i32, member_id: String,
    group_instance_id: Option<String>, retention_time_ms: i64, topics: Vec<OffsetCommitRequestTopic>,
});
has_traits!(OffsetCommitRequest: Request<Response = OffsetCommitResponse>);
has_fields!(OffsetCommitRequestTopic {
    name: String, topic_id: Uuid, partitions: Vec<OffsetCommitRequestPartition>,
});
has_fields!(OffsetCommitRequestPartition {
    partition_index: i32, committed_offset: i64, committed_leader_epoch: i32,
    committed_metadata: Option<String>,
});
has_fields!(OffsetCommitResponse { throttle_time_ms: i32, topics: Vec<OffsetCommitResponseTopic> });
has_fields!(OffsetCommitResponseTopic {
    name: String, topic_id: Uuid, partitions: Vec<OffsetCommitResponsePartition>,
});
has_fields!(OffsetCommitResponsePartition { partition_index: i32, error_code: ErrorCode });
has_fields!(OffsetDeleteRequest { group_id: String, topics: Vec<OffsetDeleteRequestTopic> });
has_traits!(OffsetDeleteRequest: Request<Response = OffsetDeleteResponse>);
has_fields!(OffsetDeleteRequestTopic { name: String, partitions: Vec<OffsetDeleteRequestPartition> });
has_fields!(OffsetDeleteRequestPartition { partition_index: i32 });
has_fields!(OffsetDeleteResponse {
    error_code: ErrorCode, throttle_time_ms: i32, topics: Vec<OffsetDeleteResponseTopic>,
});
has_fields!(OffsetDeleteResponseTopic { name: String, partitions: Vec<OffsetDeleteResponsePartition> });
has_fields!(OffsetDeleteResponsePartition { partition_index: i32, error_code: ErrorCode });
has_fields!(OffsetFetchRequest {
    group_id: String, topics: Option<Vec<OffsetFetchRequestTopic>>, groups: Vec<OffsetFetchRequestGroup>,
    require_stable: bool,
});
has_traits!(OffsetFetchRequest: Request<Response = OffsetFetchResponse>);
has_fields!(OffsetFetchRequestTopic { name: String, partition_indexes: Vec<i32> });
has_fields!(OffsetFetchRequestGroup {
    group_id: String, member_id: Option<String>, member_epoch: i32,
    topics: Option<Vec<OffsetFetchRequestTopics>>,
});
has_fields!(OffsetFetchRequestTopics { name: String, topic_id: Uuid, partition_indexes: Vec<i32> });
has_fields!(OffsetFetchResponse {
    throttle_time_ms: i32, topics: Vec<OffsetFetchResponseTopic>, error_code: ErrorCode,
    groups: Vec<OffsetFetchResponseGroup>,
});
has_fields!(OffsetFetchResponseTopic { name: String, partitions: Vec<OffsetFetchResponsePartition> });
has_fields!(OffsetFetchResponsePartition {
    partition_index: i32, committed_offset: i64, committed_leader_epoch: i32, metadata: Option<String>,
    error_code: ErrorCode,
});
has_fields!(OffsetFetchResponseGroup {
    group_id: String, topics: Vec<OffsetFetchResponseTopics>, error_code: ErrorCode,
});
has_fields!(OffsetFetchResponseTopics {
    name: String, topic_id: Uuid, partitions: Vec<OffsetFetchResponsePartitions>,
});
has_fields!(OffsetFetchResponsePartitions {
    partition_index: i32, committed_offset: i64, committed_leader_epoch: i32, metadata: Option<String>,
    error_code: ErrorCode,
});
has_fields!(OffsetForLeaderEpochRequest { replica_id: i32, topics: Vec<OffsetForLeaderTopic> });
has_traits!(OffsetForLeaderEpochRequest: Request<Response = OffsetForLeaderEpochResponse>);
has_fields!(OffsetForLeaderTopic { topic: String, partitions: Vec<OffsetForLeaderPartition> });
has_fields!(OffsetForLeaderPartition { partition: i32, current_leader_epoch: i32, leader_epoch: i32 });
has_fields!(OffsetForLeaderEpochResponse { throttle_time_ms: i32, topics: Vec<OffsetForLeaderTopicResult> });
has_fields!(OffsetForLeaderTopicResult { topic: String, partitions: Vec<EpochEndOffset> });
has_fields!(EpochEndOffset { error_code: ErrorCode, partition: i32, leader_epoch: i32, end_offset: i64 });
has_fields!(ProduceRequest {
    transactional_id: Option<String>, acks: i16, timeout_ms: i32, topic_data: Vec<TopicProduceData>,
});
has_traits!(ProduceRequest: Request<Response = ProduceResponse>);
has_fields!(TopicProduceData { name: String, topic_id: Uuid, partition_data: Vec<PartitionProduceData> });
has_fields!(PartitionProduceData { index: i32, records: Option<Bytes> });
has_fields!(ProduceResponse {
    responses: Vec<TopicProduceResponse>, throttle_time_ms: i32, node_endpoints: Vec<NodeEndpoint>,
});
has_fields!(TopicProduceResponse {
    name: String, topic_id: Uuid, partition_responses: Vec<PartitionProduceResponse>,
});
has_fields!(PartitionProduceResponse {
    index: i32, error_code: ErrorCode, base_offset: i64, log_append_time_ms: i64, log_start_offset: i64,
    record_errors: Vec<BatchIndexAndErrorMessage>, error_message: Option<String>,
    current_leader: LeaderIdAndEpoch,
});
has_fields!(BatchIndexAndErrorMessage { batch_index: i32, batch_index_error_message: Option<String> });
has_fields!(LeaderIdAndEpoch { leader_id: i32, leader_epoch: i32 });
has_fields!(NodeEndpoint { node_id: i32, host: String, port: i32, rack: Option<String> });
has_fields!(RemoveRaftVoterRequest { cluster_id: Option<String>, voter_id: i32, voter_directory_id: Uuid });
has_traits!(RemoveRaftVoterRequest: Request<Response = RemoveRaftVoterResponse>);
has_fields!(RemoveRaftVoterResponse {
    throttle_time_ms: i32, error_code: ErrorCode, error_message: Option<String>,
});
has_fields!(RenewDelegationTokenRequest { hmac: Bytes, renew_period_ms: i64 });
has_traits!(RenewDelegationTokenRequest: Request<Response = RenewDelegationTokenResponse>);
has_fields!(RenewDelegationTokenResponse {
    error_code: ErrorCode,
    expiry_timestamp_ms: i64,
    throttle_time_ms: i32,
});
has_fields!(SaslAuthenticateRequest { auth_bytes: Bytes });
has_traits!(SaslAuthenticateRequest: Request<Response = SaslAuthenticateResponse>);
has_fields!(SaslAuthenticateResponse {
    error_code: ErrorCode, error_message: Option<String>, auth_bytes: Bytes, session_lifetime_ms: i64,
});
has_fields!(SaslHandshakeRequest { mechanism: String });
has_traits!(SaslHandshakeRequest: Request<Response = SaslHandshakeResponse>);
has_fields!(SaslHandshakeResponse { error_code: ErrorCode, mechanisms: Vec<String> });
has_fields!(ShareAcknowledgeRequest {
    group_id: Option<String>, member_id: Option<String>, share_session_epoch: i32, is_renew_ack: bool,
    topics: Vec<AcknowledgeTopic>,
});
has_traits!(ShareAcknowledgeRequest: Request<Response = ShareAcknowledgeResponse>);
has_fields!(AcknowledgeTopic { topic_id: Uuid, partitions: Vec<AcknowledgePartition> });
has_fields!(AcknowledgePartition {
    partition_index: i32, acknowledgement_batches: Vec<AcknowledgementBatch>,
});
has_fields!(ShareAcknowledgeResponse {
    throttle_time_ms: i32, error_code: ErrorCode, error_message: Option<String>,
    acquisition_lock_timeout_ms: i32, responses: Vec<ShareAcknowledgeTopicResponse>,
    node_endpoints: Vec<NodeEndpoint>,
});
has_fields!(ShareAcknowledgeTopicResponse {
    topic_id: Uuid, partitions: Vec<ShareAcknowledgeResponsePartitionData>,
});
has_fields!(ShareAcknowledgeResponsePartitionData {
    partition_index: i32, error_code: ErrorCode, error_message: Option<String>,
    current_leader: ShareAcknowledgeResponseLeaderIdAndEpoch,
});
has_fields!(ShareAcknowledgeResponseLeaderIdAndEpoch { leader_id: i32, leader_epoch: i32 });
has_fields!(ShareFetchRequest {
    group_id: Option<String>, member_id: Option<String>, share_session_epoch: i32, max_wait_ms: i32,
    min_bytes: i32, max_bytes: i32, max_records: i32, batch_size: i32, share_acquire_mode: i8,
    is_renew_ack: bool, topics: Vec<ShareFetchRequestFetchTopic>,
    forgotten_topics_data: Vec<ShareFetchRequestForgottenTopic>,
});
has_traits!(ShareFetchRequest: Request<Response = ShareFetchResponse>);
has_fields!(ShareFetchRequestFetchTopic { topic_id: Uuid, partitions: Vec<ShareFetchRequestFetchPartition> });
has_fields!(ShareFetchRequestFetchPartition {
    partition_index: i32, acknowledgement_batches: Vec<AcknowledgementBatch>,
});
has_fields!(AcknowledgementBatch {
    first_offset: i64, last_offset: i64, acknowledge_types: Vec<i8>, reason: AcknowledgementReason,
    is_untried: bool,
});
has_fields!(AcknowledgementReason { exit_code: i32, text: String });
has_fields!(ShareFetchRequestForgottenTopic { topic_id: Uuid, partitions: Vec<i32> });
has_fields!(ShareFetchResponse {
    throttle_time_ms: i32, error_code: ErrorCode, error_message: Option<String>,
    acquisition_lock_timeout_ms: i32, responses: Vec<ShareFetchableTopicResponse>,
    node_endpoints: Vec<NodeEndpoint>,
});
has_fields!(ShareFetchableTopicResponse { topic_id: Uuid, partitions: Vec<ShareFetchResponsePartitionData> });
has_fields!(ShareFetchResponsePartitionData {
    partition_index: i32, error_code: ErrorCode, error_message: Option<String>,
    acknowledge_error_code: ErrorCode, acknowledge_error_message: Option<String>,
    current_leader: ShareFetchResponseLeaderIdAndEpoch, records: Bytes,
    acquired_records: Vec<AcquiredRecords>,
});
has_fields!(ShareFetchResponseLeaderIdAndEpoch { leader_id: i32, leader_epoch: i32 });
has_fields!(AcquiredRecords { first_offset: i64, last_offset: i64, delivery_count: i16 });
has_fields!(ShareGroupDescribeRequest { group_ids: Vec<String>, include_authorized_operations: bool });
has_traits!(ShareGroupDescribeRequest: Request<Response = ShareGroupDescribeResponse>);
has_fields!(ShareGroupDescribeResponse {
    throttle_time_ms: i32, groups: Vec<ShareGroupDescribeResponseDescribedGroup>,
});
has_fields!(ShareGroupDescribeResponseDescribedGroup {
    error_code: ErrorCode, error_message: Option<String>, group_id: String, group_state: String,
    group_epoch: i32, assignment_epoch: i32, assignor_name: String,
    members: Vec<ShareGroupDescribeResponseMember>, authorized_operations: i32,
});
has_fields!(ShareGroupDescribeResponseMember {
    member_id: String, rack_id: Option<String>, member_epoch: i32, client_id: String, client_host: String,
    subscribed_topic_names: Vec<String>, assignment: ShareGroupDescribeResponseAssignment,
});
has_fields!(ShareGroupDescribeResponseAssignment {
    topic_partitions: Vec<ShareGroupDescribeResponseTopicPartitions>,
});
has_fields!(ShareGroupDescribeResponseTopicPartitions {
    topic_id: Uuid, topic_name: String, partitions: Vec<i32>,
});
has_fields!(ShareGroupHeartbeatRequest {
    group_id: String, member_id: String, member_epoch: i32, rack_id: Option<String>,
    subscribed_topic_names: Option<Vec<String>>,
});
has_traits!(ShareGroupHeartbeatRequest: Request<Response = ShareGroupHeartbeatResponse>);
has_fields!(ShareGroupHeartbeatResponse {
    throttle_time_ms: i32, error_code: ErrorCode, error_message: Option<String>, member_id: Option<String>,
    member_epoch: i32, heartbeat_interval_ms: i32, assignment: Option<Assignment>,
});
has_fields!(ShareGroupMemberMetadataKey { group_id: String, member_id: String });
has_fields!(ShareGroupMemberMetadataValue {
    rack_id: Option<String>, client_id: String, client_host: String, subscribed_topic_names: Vec<String>,
});
has_fields!(ShareGroupMetadataKey { group_id: String });
has_fields!(ShareGroupMetadataValue { epoch: i32, metadata_hash: i64 });
has_fields!(StreamsGroupDescribeRequest {
    group_ids: Vec<String>, include_authorized_operations: bool, include_topology_description: bool,
});
has_traits!(StreamsGroupDescribeRequest: Request<Response = StreamsGroupDescribeResponse>);
has_fields!(StreamsGroupDescribeResponse { throttle_time_ms: i32, groups: Vec<DescribedStreamsGroup> });
has_fields!(DescribedStreamsGroup {
    error_code: ErrorCode, error_message: Option<String>, group_id: String, group_state: String,
    group_epoch: i32, assignment_epoch: i32, topology: Option<DescribedTopology>,
    members: Vec<DescribedStreamsMember>, authorized_operations: i32,
    topology_description: Option<TopologyDescription>, topology_description_status: i8,
    assignor_name: Option<String>,
});
has_fields!(DescribedTopology { epoch: i32, subtopologies: Option<Vec<DescribedSubtopology>> });
has_fields!(DescribedSubtopology {
    subtopology_id: String, source_topics: Vec<String>, repartition_sink_topics: Vec<String>,
    state_changelog_topics: Vec<StreamsTopicInfo>, repartition_source_topics: Vec<StreamsTopicInfo>,
});
has_fields!(DescribedStreamsMember {
    member_id: String, member_epoch: i32, instance_id: Option<String>, rack_id: Option<String>,
    client_id: String, client_host: String, topology_epoch: i32, process_id: String,
    user_endpoint: Option<StreamsEndpoint>, client_tags: Vec<StreamsKeyValue>,
    task_offsets: Vec<StreamsTaskOffset>, task_end_offsets: Vec<StreamsTaskOffset>,
    assignment: StreamsAssignment, target_assignment: StreamsAssignment, is_classic: bool,
});
has_fields!(StreamsAssignment {
    active_tasks: Vec<StreamsTaskIds>, standby_tasks: Vec<StreamsTaskIds>, warmup_tasks: Vec<StreamsTaskIds>,
});
has_fields!(TopologyDescription {
    subtopologies: Vec<TopologyDescriptionSubtopology>, global_stores: Vec<TopologyDescriptionGlobalStore>,
});
has_fields!(TopologyDescriptionSubtopology { subtopology_id: String, nodes: Vec<TopologyDescriptionNode> });
has_fields!(TopologyDescriptionNode {
    name: String, node_type: i8, source_topics: Vec<String>, sink_topic: Option<String>, stores: Vec<String>,
    successors: Vec<String>,
});
has_fields!(TopologyDescriptionGlobalStore {
    source: TopologyDescriptionNode,
    processor: TopologyDescriptionNode,
});
has_fields!(StreamsGroupHeartbeatRequest {
    group_id: String, member_id: String, member_epoch: i32, endpoint_information_epoch: i32,
    instance_id: Option<String>, rack_id: Option<String>, rebalance_timeout_ms: i32,
    topology: Option<StreamsTopology>, active_tasks: Option<Vec<StreamsTaskIds>>,
    standby_tasks: Option<Vec<StreamsTaskIds>>, warmup_tasks: Option<Vec<StreamsTaskIds>>,
    process_id: Option<String>, user_endpoint: Option<StreamsEndpoint>,
    client_tags: Option<Vec<StreamsKeyValue>>, task_offsets: Option<Vec<StreamsTaskOffset>>,
    task_end_offsets: Option<Vec<StreamsTaskOffset>>, shutdown_application: bool,
});
has_traits!(StreamsGroupHeartbeatRequest: Request<Response = StreamsGroupHeartbeatResponse>);
has_fields!(StreamsTopology { epoch: i32, subtopologies: Vec<StreamsSubtopology> });
has_fields!(StreamsSubtopology {
    subtopology_id: String, source_topics: Vec<String>, source_topic_regex: Vec<String>,
    state_changelog_topics: Vec<StreamsTopicInfo>, repartition_sink_topics: Vec<String>,
    repartition_source_topics: Vec<StreamsTopicInfo>, copartition_groups: Vec<StreamsCopartitionGroup>,
});
has_fields!(StreamsCopartitionGroup {
    source_topics: Vec<i16>, source_topic_regex: Vec<i16>, repartition_source_topics: Vec<i16>,
});
has_fields!(StreamsTopicInfo {
    name: String, partitions: i32, replication_factor: i16, topic_configs: Vec<StreamsKeyValue>,
});
has_fields!(StreamsKeyValue { key: String, value: String });
has_fields!(StreamsEndpoint { host: String, port: u16 });
has_fields!(StreamsTaskOffset { subtopology_id: String, partition: i32, offset: i64 });
has_fields!(StreamsTaskIds { subtopology_id: String, partitions: Vec<i32> });
has_fields!(StreamsGroupHeartbeatResponse {
    throttle_time_ms: i32, error_code: ErrorCode, error_message: Option<String>, member_id: String,
    member_epoch: i32, heartbeat_interval_ms: i32, acceptable_recovery_lag_legacy: i32,
    task_offset_interval_ms: i32, acceptable_recovery_lag: i64, status: Option<Vec<StreamsStatus>>,
    active_tasks: Option<Vec<StreamsTaskIds>>, standby_tasks: Option<Vec<StreamsTaskIds>>,
    warmup_tasks: Option<Vec<StreamsTaskIds>>, topology_description_required: bool,
    endpoint_information_epoch: i32, partitions_by_user_endpoint: Option<Vec<StreamsEndpointPartitions>>,
});
has_fields!(StreamsStatus { status_code: i8, status_detail: String });
has_fields!(StreamsEndpointPartitions {
    user_endpoint: StreamsEndpoint, active_partitions: Vec<StreamsTopicPartitions>,
    standby_partitions: Vec<StreamsTopicPartitions>,
});
has_fields!(StreamsTopicPartitions { topic: String, partitions: Vec<i32> });
has_fields!(SyncGroupRequest {
    group_id: String, generation_id: i32, member_id: String, group_instance_id: Option<String>,
    protocol_type: Option<String>, protocol_name: Option<String>,
    assignments: Vec<SyncGroupRequestAssignment>,
});
has_traits!(SyncGroupRequest: Request<Response = SyncGroupResponse>);
has_fields!(SyncGroupRequestAssignment { member_id: String, assignment: Bytes });
has_fields!(SyncGroupResponse {
    throttle_time_ms: i32, error_code: ErrorCode, protocol_type: Option<String>,
    protocol_name: Option<String>, assignment: Bytes,
});
has_fields!(TransactionLogKey { transactional_id: String });
has_fields!(TransactionLogValue {
    producer_id: i64, previous_producer_id: i64, next_producer_id: i64, producer_epoch: i16,
    next_producer_epoch: i16, transaction_timeout_ms: i32, transaction_status: i8,
    transaction_partitions: Option<Vec<PartitionsSchema>>, transaction_last_update_timestamp_ms: i64,
    transaction_start_timestamp_ms: i64, client_transaction_version: i16, number: i32, metadata_offset: i64,
    former_cause: i8, former_producer_id: i64, former_producer_epoch: i16, client: String,
});
has_fields!(PartitionsSchema { topic: String, partition_ids: Vec<i32>, topic_id: Uuid });
has_fields!(TxnOffsetCommitRequest {
    transactional_id: String, group_id: String, producer_id: i64, producer_epoch: i16, generation_id: i32,
    member_id: String, group_instance_id: Option<String>, topics: Vec<TxnOffsetCommitRequestTopic>,
});
has_traits!(TxnOffsetCommitRequest: Request<Response = TxnOffsetCommitResponse>);
has_fields!(TxnOffsetCommitRequestTopic {
    name: String, topic_id: Uuid, partitions: Vec<TxnOffsetCommitRequestPartition>,
});
has_fields!(TxnOffsetCommitRequestPartition {
    partition_index: i32, committed_offset: i64, committed_leader_epoch: i32,
    committed_metadata: Option<String>,
});
has_fields!(TxnOffsetCommitResponse { throttle_time_ms: i32, topics: Vec<TxnOffsetCommitResponseTopic> });
has_fields!(TxnOffsetCommitResponseTopic {
    name: String, topic_id: Uuid, partitions: Vec<TxnOffsetCommitResponsePartition>,
});
has_fields!(TxnOffsetCommitResponsePartition { partition_index: i32, error_code: ErrorCode });
has_fields!(UnregisterBrokerRequest { broker_id: i32 });
has_traits!(UnregisterBrokerRequest: Request<Response = UnregisterBrokerResponse>);
has_fields!(UnregisterBrokerResponse {
    throttle_time_ms: i32, error_code: ErrorCode, error_message: Option<String>,
});
has_fields!(UpdateFeaturesRequest {
    timeout_ms: i32, feature_updates: Vec<FeatureUpdateKey>, validate_only: bool,
});
has_traits!(UpdateFeaturesRequest: Request<Response = UpdateFeaturesResponse>);
has_fields!(FeatureUpdateKey {
    feature: String,
    max_version_level: i16,
    allow_downgrade: bool,
    upgrade_type: i8,
});
has_fields!(UpdateFeaturesResponse {
    throttle_time_ms: i32, error_code: ErrorCode, error_message: Option<String>,
    results: Vec<UpdatableFeatureResult>,
});
has_fields!(UpdatableFeatureResult { feature: String, error_code: ErrorCode, error_message: Option<String> });
has_fields!(WriteTxnMarkersRequest { markers: Vec<WritableTxnMarker> });
has_traits!(WriteTxnMarkersRequest: Request<Response = WriteTxnMarkersResponse>);
has_fields!(WritableTxnMarker {
    producer_id: i64, producer_epoch: i16, transaction_result: bool, topics: Vec<WritableTxnMarkerTopic>,
    coordinator_epoch: i32, transaction_version: i8,
});
has_fields!(WritableTxnMarkerTopic { name: String, partition_indexes: Vec<i32> });
has_fields!(WriteTxnMarkersResponse { markers: Vec<WritableTxnMarkerResult> });
has_fields!(WritableTxnMarkerResult { producer_id: i64, topics: Vec<WritableTxnMarkerTopicResult> });
has_fields!(WritableTxnMarkerTopicResult { name: String, partitions: Vec<WritableTxnMarkerPartitionResult> });
has_fields!(WritableTxnMarkerPartitionResult { partition_index: i32, error_code: ErrorCode });
