//! All of Kafka's error codes as one exhaustive enum. State machines and request handlers use it to report
//! protocol errors.

macro_rules! error_codes {
    ($($(#[$doc:meta])* $variant:ident = $code:literal $name:literal,)*) => {
        /// A Kafka error code, as it appears in responses.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i16)]
        pub enum ErrorCode {
            $($(#[$doc])* $variant = $code,)*
        }

        impl ErrorCode {
            /// All error codes, in numeric order.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// Returns the error code with this number, or `None` if the number is unknown.
            pub const fn from_code(code: i16) -> Option<Self> {
                match code {
                    $($code => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// Returns Kafka's name for the error, such as `UNKNOWN_TOPIC_OR_PARTITION`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

error_codes! {
    /// An unexpected internal error that has no specific code.
    UnknownServerError = -1 "UNKNOWN_SERVER_ERROR",
    /// No error.
    #[default]
    None = 0 "NONE",
    /// The offset is outside the range from the partition's log start offset to its end offset.
    OffsetOutOfRange = 1 "OFFSET_OUT_OF_RANGE",
    /// A record batch is corrupt: its checksum, length or magic byte is invalid. A fetch also fails with this
    /// code if the records at its offset are permanently lost.
    CorruptMessage = 2 "CORRUPT_MESSAGE",
    /// The topic or partition is unknown to this broker.
    UnknownTopicOrPartition = 3 "UNKNOWN_TOPIC_OR_PARTITION",
    /// The fetch size is negative or otherwise invalid.
    InvalidFetchSize = 4 "INVALID_FETCH_SIZE",
    /// The partition currently has no leader, for example during an election.
    LeaderNotAvailable = 5 "LEADER_NOT_AVAILABLE",
    /// This broker is not the leader, or not a replica, of the partition.
    NotLeaderOrFollower = 6 "NOT_LEADER_OR_FOLLOWER",
    /// The broker could not complete the request within its timeout.
    RequestTimedOut = 7 "REQUEST_TIMED_OUT",
    /// The broker is not available.
    BrokerNotAvailable = 8 "BROKER_NOT_AVAILABLE",
    /// The replica is not available.
    ReplicaNotAvailable = 9 "REPLICA_NOT_AVAILABLE",
    /// A batch is larger than `max.message.bytes` allows.
    MessageTooLarge = 10 "MESSAGE_TOO_LARGE",
    /// The request's controller epoch is outdated, because another node has become the controller.
    StaleControllerEpoch = 11 "STALE_CONTROLLER_EPOCH",
    /// The metadata of a committed offset is longer than `offset.metadata.max.bytes`.
    OffsetMetadataTooLarge = 12 "OFFSET_METADATA_TOO_LARGE",
    /// The peer disconnected before it responded.
    NetworkException = 13 "NETWORK_EXCEPTION",
    /// The coordinator is still replaying its log.
    CoordinatorLoadInProgress = 14 "COORDINATOR_LOAD_IN_PROGRESS",
    /// The coordinator is not available, or could not replicate a write to its log.
    CoordinatorNotAvailable = 15 "COORDINATOR_NOT_AVAILABLE",
    /// This broker is not the coordinator for the group or transactional id.
    NotCoordinator = 16 "NOT_COORDINATOR",
    /// The topic name is invalid, or the operation is not allowed on this topic.
    InvalidTopicException = 17 "INVALID_TOPIC_EXCEPTION",
    /// A batch is larger than a segment, or a transaction has too many partitions for its coordinator to store.
    RecordListTooLarge = 18 "RECORD_LIST_TOO_LARGE",
    /// Fewer replicas than `min.insync.replicas` are in sync, so the records were not appended.
    NotEnoughReplicas = 19 "NOT_ENOUGH_REPLICAS",
    /// The records were appended, but to fewer in-sync replicas than `min.insync.replicas`.
    NotEnoughReplicasAfterAppend = 20 "NOT_ENOUGH_REPLICAS_AFTER_APPEND",
    /// `acks` is not -1, 0 or 1.
    InvalidRequiredAcks = 21 "INVALID_REQUIRED_ACKS",
    /// The generation id is not the group's current generation.
    IllegalGeneration = 22 "ILLEGAL_GENERATION",
    /// The member supports none of the group's protocols, or its protocol or protocol type does not match the
    /// group's.
    InconsistentGroupProtocol = 23 "INCONSISTENT_GROUP_PROTOCOL",
    /// The group id is invalid.
    InvalidGroupId = 24 "INVALID_GROUP_ID",
    /// The group has no such member.
    UnknownMemberId = 25 "UNKNOWN_MEMBER_ID",
    /// The session timeout is outside the allowed range.
    InvalidSessionTimeout = 26 "INVALID_SESSION_TIMEOUT",
    /// The group is rebalancing, so the member must rejoin.
    RebalanceInProgress = 27 "REBALANCE_IN_PROGRESS",
    /// The offsets to commit are too large to be stored.
    InvalidCommitOffsetSize = 28 "INVALID_COMMIT_OFFSET_SIZE",
    /// The principal is not authorized for this operation on the topic.
    TopicAuthorizationFailed = 29 "TOPIC_AUTHORIZATION_FAILED",
    /// The principal is not authorized for this operation on the group.
    GroupAuthorizationFailed = 30 "GROUP_AUTHORIZATION_FAILED",
    /// The principal is not authorized for this operation on the cluster.
    ClusterAuthorizationFailed = 31 "CLUSTER_AUTHORIZATION_FAILED",
    /// A record's timestamp is outside the allowed window.
    InvalidTimestamp = 32 "INVALID_TIMESTAMP",
    /// The broker does not support the requested SASL mechanism.
    UnsupportedSaslMechanism = 33 "UNSUPPORTED_SASL_MECHANISM",
    /// The request is not valid in the current state of the SASL exchange.
    IllegalSaslState = 34 "ILLEGAL_SASL_STATE",
    /// The broker does not support this version of the API, or the request needs a feature that the cluster has
    /// not enabled.
    UnsupportedVersion = 35 "UNSUPPORTED_VERSION",
    /// A topic with this name already exists.
    TopicAlreadyExists = 36 "TOPIC_ALREADY_EXISTS",
    /// The requested partition count is invalid: it is less than one, is not greater than the topic's current
    /// count, or exceeds the limit for a topic or a request.
    InvalidPartitions = 37 "INVALID_PARTITIONS",
    /// The replication factor is below one or above the number of brokers, or a reassignment changes it without
    /// allowing that change.
    InvalidReplicationFactor = 38 "INVALID_REPLICATION_FACTOR",
    /// The replica assignment has unknown brokers, duplicate brokers, or different replica counts among
    /// partitions.
    InvalidReplicaAssignment = 39 "INVALID_REPLICA_ASSIGNMENT",
    /// A setting has an invalid value.
    InvalidConfig = 40 "INVALID_CONFIG",
    /// This node is not the active controller.
    NotController = 41 "NOT_CONTROLLER",
    /// The request is inconsistent or incomplete.
    InvalidRequest = 42 "INVALID_REQUEST",
    /// The stored message format does not support this request.
    UnsupportedForMessageFormat = 43 "UNSUPPORTED_FOR_MESSAGE_FORMAT",
    /// The request violates a policy of the cluster.
    PolicyViolation = 44 "POLICY_VIOLATION",
    /// The batch's first sequence number is not the next one that the partition expects from the producer
    /// (KIP-98).
    OutOfOrderSequenceNumber = 45 "OUT_OF_ORDER_SEQUENCE_NUMBER",
    /// The batch is a duplicate whose original offset is no longer known (KIP-98).
    DuplicateSequenceNumber = 46 "DUPLICATE_SEQUENCE_NUMBER",
    /// The producer's epoch is older than the current epoch of its producer id (KIP-98).
    InvalidProducerEpoch = 47 "INVALID_PRODUCER_EPOCH",
    /// The operation is not valid in the transaction's current state.
    InvalidTxnState = 48 "INVALID_TXN_STATE",
    /// The producer id does not belong to the transactional id.
    InvalidProducerIdMapping = 49 "INVALID_PRODUCER_ID_MAPPING",
    /// The transaction timeout is not positive, or exceeds `transaction.max.timeout.ms`.
    InvalidTransactionTimeout = 50 "INVALID_TRANSACTION_TIMEOUT",
    /// Another operation on the same transaction is in progress.
    ConcurrentTransactions = 51 "CONCURRENT_TRANSACTIONS",
    /// A newer transaction coordinator has taken over.
    TransactionCoordinatorFenced = 52 "TRANSACTION_COORDINATOR_FENCED",
    /// The principal may not use the transactional id.
    TransactionalIdAuthorizationFailed = 53 "TRANSACTIONAL_ID_AUTHORIZATION_FAILED",
    /// No authorizer is configured.
    SecurityDisabled = 54 "SECURITY_DISABLED",
    /// This part of the request was not attempted, because another part failed.
    OperationNotAttempted = 55 "OPERATION_NOT_ATTEMPTED",
    /// The broker cannot read or write the partition's log, for example because of a disk error, a full disk,
    /// corrupt records or unavailable tiered storage.
    KafkaStorageError = 56 "KAFKA_STORAGE_ERROR",
    /// There is no such log directory.
    LogDirNotFound = 57 "LOG_DIR_NOT_FOUND",
    /// Authentication failed.
    SaslAuthenticationFailed = 58 "SASL_AUTHENTICATION_FAILED",
    /// The partition has no state for the producer id, possibly because the state has expired.
    UnknownProducerId = 59 "UNKNOWN_PRODUCER_ID",
    /// The partition is being reassigned.
    ReassignmentInProgress = 60 "REASSIGNMENT_IN_PROGRESS",
    /// Delegation tokens are not enabled.
    DelegationTokenAuthDisabled = 61 "DELEGATION_TOKEN_AUTH_DISABLED",
    /// There is no such delegation token.
    DelegationTokenNotFound = 62 "DELEGATION_TOKEN_NOT_FOUND",
    /// The principal is neither the owner nor a renewer of the delegation token.
    DelegationTokenOwnerMismatch = 63 "DELEGATION_TOKEN_OWNER_MISMATCH",
    /// Delegation token requests are not allowed on this connection.
    DelegationTokenRequestNotAllowed = 64 "DELEGATION_TOKEN_REQUEST_NOT_ALLOWED",
    /// The principal is not authorized for this operation on delegation tokens.
    DelegationTokenAuthorizationFailed = 65 "DELEGATION_TOKEN_AUTHORIZATION_FAILED",
    /// The delegation token has expired.
    DelegationTokenExpired = 66 "DELEGATION_TOKEN_EXPIRED",
    /// The principal's type is not supported.
    InvalidPrincipalType = 67 "INVALID_PRINCIPAL_TYPE",
    /// The group still has members.
    NonEmptyGroup = 68 "NON_EMPTY_GROUP",
    /// There is no such group, or the group has another type than the request needs.
    GroupIdNotFound = 69 "GROUP_ID_NOT_FOUND",
    /// There is no such fetch session (KIP-227).
    FetchSessionIdNotFound = 70 "FETCH_SESSION_ID_NOT_FOUND",
    /// The request's epoch does not match the fetch session's epoch (KIP-227).
    InvalidFetchSessionEpoch = 71 "INVALID_FETCH_SESSION_EPOCH",
    /// The leader has no listener with the same name as the listener that received the request.
    ListenerNotFound = 72 "LISTENER_NOT_FOUND",
    /// `delete.topic.enable` is off.
    TopicDeletionDisabled = 73 "TOPIC_DELETION_DISABLED",
    /// The request's leader epoch is older than the broker's (KIP-320).
    FencedLeaderEpoch = 74 "FENCED_LEADER_EPOCH",
    /// The request's leader epoch is newer than the broker's (KIP-320).
    UnknownLeaderEpoch = 75 "UNKNOWN_LEADER_EPOCH",
    /// The compression codec is unknown, or the request's version does not support it.
    UnsupportedCompressionType = 76 "UNSUPPORTED_COMPRESSION_TYPE",
    /// The broker epoch is outdated, because the broker has registered again.
    StaleBrokerEpoch = 77 "STALE_BROKER_EPOCH",
    /// A new leader does not know its high watermark yet (KIP-207).
    OffsetNotAvailable = 78 "OFFSET_NOT_AVAILABLE",
    /// The member must rejoin with the member id in this response (KIP-394).
    MemberIdRequired = 79 "MEMBER_ID_REQUIRED",
    /// The preferred leader cannot be elected.
    PreferredLeaderNotAvailable = 80 "PREFERRED_LEADER_NOT_AVAILABLE",
    /// The group has reached its maximum number of members, such as `group.max.size` for a classic group.
    GroupMaxSizeReached = 81 "GROUP_MAX_SIZE_REACHED",
    /// Another member has taken over the static instance id (KIP-345).
    FencedInstanceId = 82 "FENCED_INSTANCE_ID",
    /// No replica is eligible to become the leader.
    EligibleLeadersNotAvailable = 83 "ELIGIBLE_LEADERS_NOT_AVAILABLE",
    /// The partition already has the leader that the election would choose.
    ElectionNotNeeded = 84 "ELECTION_NOT_NEEDED",
    /// No reassignment of the partition is in progress.
    NoReassignmentInProgress = 85 "NO_REASSIGNMENT_IN_PROGRESS",
    /// The group is subscribed to the topic, so its offsets cannot be deleted.
    GroupSubscribedToTopic = 86 "GROUP_SUBSCRIBED_TO_TOPIC",
    /// A record failed validation (KIP-467).
    InvalidRecord = 87 "INVALID_RECORD",
    /// Offsets of an open transaction are pending (KIP-447).
    UnstableOffsetCommit = 88 "UNSTABLE_OFFSET_COMMIT",
    /// A quota is exceeded, so the client must retry later (KIP-599).
    ThrottlingQuotaExceeded = 89 "THROTTLING_QUOTA_EXCEEDED",
    /// A newer producer has taken over the transactional id.
    ProducerFenced = 90 "PRODUCER_FENCED",
    /// The resource that the request refers to, such as a SCRAM credential, does not exist.
    ResourceNotFound = 91 "RESOURCE_NOT_FOUND",
    /// The request names the same resource twice.
    DuplicateResource = 92 "DUPLICATE_RESOURCE",
    /// The SCRAM credential does not meet the requirements.
    UnacceptableCredential = 93 "UNACCEPTABLE_CREDENTIAL",
    /// The sender or the receiver of a request is not a voter of the metadata quorum.
    InconsistentVoterSet = 94 "INCONSISTENT_VOTER_SET",
    /// The requested feature level is invalid.
    InvalidUpdateVersion = 95 "INVALID_UPDATE_VERSION",
    /// The feature update failed.
    FeatureUpdateFailed = 96 "FEATURE_UPDATE_FAILED",
    /// The principal of a forwarded request cannot be deserialized.
    PrincipalDeserializationFailure = 97 "PRINCIPAL_DESERIALIZATION_FAILURE",
    /// The requested snapshot of the metadata log does not exist.
    SnapshotNotFound = 98 "SNAPSHOT_NOT_FOUND",
    /// The requested byte position is outside the metadata snapshot.
    PositionOutOfRange = 99 "POSITION_OUT_OF_RANGE",
    /// The topic id is unknown to this broker (KIP-516).
    UnknownTopicId = 100 "UNKNOWN_TOPIC_ID",
    /// Another broker is registered with the same broker id.
    DuplicateBrokerRegistration = 101 "DUPLICATE_BROKER_REGISTRATION",
    /// The broker id is not registered.
    BrokerIdNotRegistered = 102 "BROKER_ID_NOT_REGISTERED",
    /// The request's topic id does not match the log's topic id (KIP-516).
    InconsistentTopicId = 103 "INCONSISTENT_TOPIC_ID",
    /// The request's cluster id does not match this cluster's id.
    InconsistentClusterId = 104 "INCONSISTENT_CLUSTER_ID",
    /// There is no such transactional id.
    TransactionalIdNotFound = 105 "TRANSACTIONAL_ID_NOT_FOUND",
    /// A fetch session mixes requests with and without topic ids (KIP-516).
    FetchSessionTopicIdError = 106 "FETCH_SESSION_TOPIC_ID_ERROR",
    /// The proposed ISR contains a replica that is not eligible.
    IneligibleReplica = 107 "INELIGIBLE_REPLICA",
    /// The ISR change succeeded and caused the election of a new leader.
    NewLeaderElected = 108 "NEW_LEADER_ELECTED",
    /// The offset is in tiered storage.
    OffsetMovedToTieredStorage = 109 "OFFSET_MOVED_TO_TIERED_STORAGE",
    /// The coordinator has fenced the member's epoch, so the member must rejoin (KIP-848).
    FencedMemberEpoch = 110 "FENCED_MEMBER_EPOCH",
    /// The instance id is still in use by another member, which must leave first (KIP-848).
    UnreleasedInstanceId = 111 "UNRELEASED_INSTANCE_ID",
    /// The coordinator does not support the requested assignor (KIP-848).
    UnsupportedAssignor = 112 "UNSUPPORTED_ASSIGNOR",
    /// The member epoch is outdated. The member must retry after its next heartbeat (KIP-848).
    StaleMemberEpoch = 113 "STALE_MEMBER_EPOCH",
    /// The request was sent to the wrong type of endpoint, broker or controller (KIP-919).
    MismatchedEndpointType = 114 "MISMATCHED_ENDPOINT_TYPE",
    /// The endpoint type is not supported (KIP-919).
    UnsupportedEndpointType = 115 "UNSUPPORTED_ENDPOINT_TYPE",
    /// There is no such controller.
    UnknownControllerId = 116 "UNKNOWN_CONTROLLER_ID",
    /// The telemetry subscription is unknown or outdated (KIP-714).
    UnknownSubscriptionId = 117 "UNKNOWN_SUBSCRIPTION_ID",
    /// The pushed telemetry data is too large (KIP-714).
    TelemetryTooLarge = 118 "TELEMETRY_TOO_LARGE",
    /// The controller rejected the broker's registration as invalid.
    InvalidRegistration = 119 "INVALID_REGISTRATION",
    /// The transaction has failed and can be aborted (KIP-890).
    TransactionAbortable = 120 "TRANSACTION_ABORTABLE",
    /// The record's delivery state in the share group does not allow the acknowledgement (KIP-932).
    InvalidRecordState = 121 "INVALID_RECORD_STATE",
    /// There is no such share session (KIP-932).
    ShareSessionNotFound = 122 "SHARE_SESSION_NOT_FOUND",
    /// The request's epoch does not match the share session's epoch (KIP-932).
    InvalidShareSessionEpoch = 123 "INVALID_SHARE_SESSION_EPOCH",
    /// The request's state epoch does not match the share group's state epoch (KIP-932).
    FencedStateEpoch = 124 "FENCED_STATE_EPOCH",
    /// The request's voter key (node id and directory id) does not match that of the receiving quorum replica
    /// (KIP-853).
    InvalidVoterKey = 125 "INVALID_VOTER_KEY",
    /// The node is already a voter of the metadata quorum (KIP-853).
    DuplicateVoter = 126 "DUPLICATE_VOTER",
    /// The node is not a voter of the metadata quorum (KIP-853).
    VoterNotFound = 127 "VOTER_NOT_FOUND",
    /// The regular expression does not compile (KIP-848).
    InvalidRegularExpression = 128 "INVALID_REGULAR_EXPRESSION",
    /// The client's metadata is stale, so the client must bootstrap again (KIP-1102).
    RebootstrapRequired = 129 "REBOOTSTRAP_REQUIRED",
    /// The streams topology is invalid (KIP-1071).
    StreamsInvalidTopology = 130 "STREAMS_INVALID_TOPOLOGY",
    /// The epoch of the member's streams topology is invalid (KIP-1071).
    StreamsInvalidTopologyEpoch = 131 "STREAMS_INVALID_TOPOLOGY_EPOCH",
    /// The epoch of the member's streams topology is outdated (KIP-1071).
    StreamsTopologyFenced = 132 "STREAMS_TOPOLOGY_FENCED",
    /// The broker has reached its limit of share sessions (KIP-932).
    ShareSessionLimitReached = 133 "SHARE_SESSION_LIMIT_REACHED",
}

impl ErrorCode {
    /// Returns the number that identifies the error on the wire.
    pub const fn code(self) -> i16 {
        self as i16
    }

    /// Returns true for every code except [`ErrorCode::None`].
    pub const fn is_error(self) -> bool {
        !matches!(self, Self::None)
    }

    /// Returns whether the error means that the coordinator is unavailable, is still loading, or is another
    /// broker. The request may still have taken effect, because a coordinator also returns such an error if a
    /// write to its log times out.
    pub const fn is_coordinator_missing(self) -> bool {
        matches!(self, Self::CoordinatorNotAvailable | Self::CoordinatorLoadInProgress | Self::NotCoordinator)
    }

    /// Returns whether clients automatically retry a request after this error. These errors are Kafka's
    /// `RetriableException`s.
    pub const fn is_retriable(self) -> bool {
        matches!(
            self,
            Self::CorruptMessage
                | Self::UnknownTopicOrPartition
                | Self::LeaderNotAvailable
                | Self::NotLeaderOrFollower
                | Self::RequestTimedOut
                | Self::ReplicaNotAvailable
                | Self::NetworkException
                | Self::CoordinatorLoadInProgress
                | Self::CoordinatorNotAvailable
                | Self::NotCoordinator
                | Self::NotEnoughReplicas
                | Self::NotEnoughReplicasAfterAppend
                | Self::NotController
                | Self::ConcurrentTransactions
                | Self::KafkaStorageError
                | Self::FetchSessionIdNotFound
                | Self::InvalidFetchSessionEpoch
                | Self::ListenerNotFound
                | Self::FencedLeaderEpoch
                | Self::UnknownLeaderEpoch
                | Self::OffsetNotAvailable
                | Self::PreferredLeaderNotAvailable
                | Self::EligibleLeadersNotAvailable
                | Self::ElectionNotNeeded
                | Self::UnstableOffsetCommit
                | Self::ThrottlingQuotaExceeded
                | Self::UnknownTopicId
                | Self::InconsistentTopicId
                | Self::FetchSessionTopicIdError
                | Self::ShareSessionNotFound
                | Self::InvalidShareSessionEpoch
                | Self::ShareSessionLimitReached
        )
    }
}

impl std::fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({})", self.name(), self.code())
    }
}

impl std::error::Error for ErrorCode {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kafka_error_number_has_a_variant() {
        let numbers: Vec<_> = ErrorCode::ALL.iter().map(|error| error.code()).collect();
        assert_eq!(numbers, (-1..=133).collect::<Vec<_>>());
        for error in ErrorCode::ALL {
            assert_eq!(ErrorCode::from_code(error.code()), Some(*error));
        }
        assert_eq!((ErrorCode::from_code(-2), ErrorCode::from_code(134)), (None, None));
    }

    #[test]
    fn errors_display_with_kafka_names() {
        assert_eq!(ErrorCode::NotLeaderOrFollower.to_string(), "NOT_LEADER_OR_FOLLOWER (6)");
        assert!(
            ErrorCode::NotLeaderOrFollower.is_retriable() && !ErrorCode::TopicAlreadyExists.is_retriable()
        );
    }
}
