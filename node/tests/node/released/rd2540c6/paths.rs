//! Every path by which this release exported a stable item.

same_item!(highwater::background::Workers, highwater_broker::runtime::background::Workers);
same_item!(highwater::broker::Broker, highwater_broker::broker::Broker);
same_item!(highwater::clock::Clock, highwater_broker::runtime::clock::Clock);
same_item!(highwater::clock::FastForward, highwater_broker::runtime::clock::FastForward);
same_item!(highwater::config::Roles, highwater_broker::config::Roles);
same_item!(highwater::controller::InitialController, highwater_broker::controller::InitialController);
same_item!(
    highwater::controller::InitialControllerError,
    highwater_broker::controller::InitialControllerError
);
same_item!(highwater::controller::MetadataError, highwater_broker::controller::MetadataError);
same_item!(highwater::disk::Completion, highwater_broker::storage::disk::Completion);
same_item!(highwater::disk::DirEntry, highwater_broker::storage::disk::DirEntry);
same_item!(highwater::disk::DirLock, highwater_broker::storage::disk::DirLock);
same_item!(highwater::disk::DirtyMemory, highwater_broker::storage::disk::DirtyMemory);
same_item!(highwater::disk::Disk, highwater_broker::storage::disk::Disk);
same_item!(highwater::disk::DiskFile, highwater_broker::storage::disk::DiskFile);
same_item!(highwater::disk::EntryKind, highwater_broker::storage::disk::EntryKind);
same_item!(highwater::disk::OpId, highwater_broker::storage::disk::OpId);
same_item!(highwater::disk::OpenMode, highwater_broker::storage::disk::OpenMode);
same_item!(highwater::disk::RealDisk, highwater_broker::storage::disk::RealDisk);
same_item!(highwater::disk::Space, highwater_broker::storage::disk::Space);
same_item!(highwater::disk::Submitted, highwater_broker::storage::disk::Submitted);
same_item!(highwater::log::Corruption, highwater_broker::storage::log::Corruption);
same_item!(highwater::log::DataDirError, highwater_broker::storage::log::DataDirError);
same_item!(highwater::log::LogError, highwater_broker::storage::log::LogError);
same_item!(highwater::meta_store::MetaStore, highwater_broker::storage::meta_store::MetaStore);
same_item!(highwater::meta_store::MetaStoreError, highwater_broker::storage::meta_store::MetaStoreError);
same_item!(highwater::meta_store::Put, highwater_broker::storage::meta_store::Put);
same_item!(highwater::meta_store::SledMeta, highwater::platform::SledMeta, highwater_platform::SledMeta);
same_item!(highwater::node::Node, highwater_broker::node::Node);
same_item!(
    highwater::node::NodeSetup,
    highwater::setup::NodeSetup,
    highwater_broker::node::NodeSetup,
    highwater_broker::start::setup::NodeSetup
);
same_item!(
    highwater::node::OpenMetaStore,
    highwater::setup::OpenMetaStore,
    highwater_broker::node::OpenMetaStore,
    highwater_broker::start::setup::OpenMetaStore
);
same_item!(
    highwater::node::Platform,
    highwater::setup::Platform,
    highwater_broker::node::Platform,
    highwater_broker::start::setup::Platform
);
same_item!(
    highwater::node::StartError,
    highwater::setup::StartError,
    highwater_broker::node::StartError,
    highwater_broker::start::setup::StartError
);
same_item!(highwater::peers::MoveDoor, highwater_broker::peers::MoveDoor);
same_item!(highwater::peers::OpenPeers, highwater_broker::peers::OpenPeers);
same_item!(highwater::peers::PeersSetup, highwater_broker::peers::PeersSetup);
same_item!(highwater::peers::alone, highwater_broker::peers::alone);
same_item!(highwater::peers::over, highwater_broker::peers::over);
same_item!(
    highwater::platform::SendfileListen,
    highwater::sendfile::SendfileListen,
    highwater::platform::sendfile::SendfileListen,
    highwater_platform::SendfileListen,
    highwater_platform::sendfile::SendfileListen
);
same_item!(highwater_broker::runtime::Runtime);
same_item!(
    highwater_client::AcknowledgeType,
    highwater_net_tcp::client::AcknowledgeType,
    highwater_core::client::share::AcknowledgeType
);
same_item!(highwater_client::Acks, highwater_net_tcp::client::Acks);
same_item!(highwater_client::ApiKey, highwater_protocol::ApiKey);
same_item!(highwater_client::Awaited, highwater_net_tcp::client::Awaited);
same_item!(highwater_client::BrokerAddress);
same_item!(highwater_client::BrokerId, highwater_core::ids::BrokerId, highwater_core::batch::ids::BrokerId);
same_item!(highwater_client::ClientError);
same_item!(highwater_client::ClientOptions, highwater_net_tcp::client::ClientOptions);
same_item!(highwater_client::Cluster);
same_item!(highwater_client::ClusterOptions, highwater_net_tcp::client::ClusterOptions);
same_item!(highwater_client::Codec, highwater_core::batch::Codec);
same_item!(highwater_client::Compression, highwater_core::batch::Compression);
same_item!(highwater_client::Connection);
same_item!(highwater_client::ConsumedRecord, highwater_net_tcp::client::ConsumedRecord);
same_item!(highwater_client::Consumer);
same_item!(highwater_client::ConsumerOptions);
same_item!(highwater_client::DecodeError, highwater_protocol::DecodeError);
same_item!(highwater_client::Delivery, highwater_core::client::share::Delivery);
same_item!(highwater_client::DeliveryError, highwater_core::client::producer::DeliveryError);
same_item!(highwater_client::Dial, highwater_net_tcp::client::Dial);
same_item!(highwater_client::EncodeError, highwater_protocol::EncodeError);
same_item!(highwater_client::ErrorCode, highwater_protocol::ErrorCode, highwater_core::error_code::ErrorCode);
same_item!(highwater_client::FailureCause, highwater_core::client::producer::FailureCause);
same_item!(
    highwater_client::FailureReason,
    highwater_core::share::FailureReason,
    highwater_net_tcp::client::FailureReason
);
same_item!(
    highwater_client::FilePart,
    highwater_net_tcp::FilePart,
    highwater_core::transport::FilePart,
    highwater_net_tcp::client::FilePart
);
same_item!(highwater_client::GroupOffsets, highwater_net_tcp::client::GroupOffsets);
same_item!(highwater_client::Header, highwater_core::batch::Header);
same_item!(highwater_client::InFlight);
same_item!(highwater_client::Isolation, highwater_core::replica::Isolation);
same_item!(highwater_client::Lane, highwater_core::client::producer::Lane);
same_item!(
    highwater_client::LeaderEpoch,
    highwater_core::ids::LeaderEpoch,
    highwater_core::batch::ids::LeaderEpoch
);
same_item!(highwater_client::Login, highwater_net_tcp::client::Login);
same_item!(
    highwater_client::LostAcknowledgement,
    highwater_net_tcp::client::LostAcknowledgement,
    highwater_core::client::share::LostAcknowledgement
);
same_item!(highwater_client::LostRecords, highwater_net_tcp::client::LostRecords);
same_item!(highwater_client::MembershipOptions, highwater_net_tcp::client::MembershipOptions);
same_item!(highwater_client::Message, highwater_protocol::Message);
same_item!(highwater_client::NewRecord, highwater_core::client::producer::NewRecord);
same_item!(highwater_client::Offset, highwater_core::ids::Offset, highwater_core::batch::ids::Offset);
same_item!(highwater_client::Partition, highwater_net_tcp::client::Partition);
same_item!(
    highwater_client::PartitionIndex,
    highwater_core::ids::PartitionIndex,
    highwater_core::batch::ids::PartitionIndex
);
same_item!(highwater_client::Pending);
same_item!(highwater_client::Position, highwater_core::client::consumer::Position);
same_item!(highwater_client::Producer);
same_item!(highwater_client::ProducerOptions, highwater_net_tcp::client::ProducerOptions);
same_item!(highwater_client::ProducerSettings, highwater_core::client::producer::Settings);
same_item!(highwater_client::RecordMetadata, highwater_net_tcp::client::RecordMetadata);
same_item!(highwater_client::Request, highwater_protocol::Request);
same_item!(highwater_client::Reset, highwater_net_tcp::client::Reset);
same_item!(highwater_client::ScramHash, highwater_core::security::scram::Hash);
same_item!(highwater_client::Secret, highwater_core::security::Secret);
same_item!(highwater_client::SendError);
same_item!(highwater_client::ShareConsumer);
same_item!(highwater_client::ShareOptions, highwater_net_tcp::client::ShareOptions);
same_item!(
    highwater_client::SharedRecord,
    highwater_net_tcp::client::SharedRecord,
    highwater_core::client::share::SharedRecord
);
same_item!(highwater_client::Stream, highwater_net_tcp::Stream, highwater_net_tcp::client::Stream);
same_item!(highwater_client::TcpDial, highwater_net_tcp::client::TcpDial);
same_item!(
    highwater_client::Timestamp,
    highwater_core::time::Timestamp,
    highwater_core::batch::time::Timestamp
);
same_item!(highwater_client::TokenSource, highwater_net_tcp::client::TokenSource);
same_item!(highwater_client::Topic);
same_item!(highwater_client::Transaction, highwater_net_tcp::client::Transaction);
same_item!(highwater_client::TransactionOptions, highwater_net_tcp::client::TransactionOptions);
same_item!(highwater_client::TransactionalProducer, highwater_net_tcp::client::TransactionalProducer);
same_item!(highwater_client::Uuid, highwater_protocol::Uuid);
same_item!(highwater_client::Wait, highwater_net_tcp::client::Wait);
same_item!(highwater_client::messages::MetadataResponse, highwater_protocol::messages::MetadataResponse);
same_item!(
    highwater_client::messages::MetadataResponseBroker,
    highwater_protocol::messages::MetadataResponseBroker
);
same_item!(
    highwater_client::messages::MetadataResponsePartition,
    highwater_protocol::messages::MetadataResponsePartition
);
same_item!(
    highwater_client::messages::MetadataResponseTopic,
    highwater_protocol::messages::MetadataResponseTopic
);
same_item!(highwater_client::offsets::EARLIEST, highwater_net_tcp::client::offsets::EARLIEST);
same_item!(highwater_client::offsets::FoundOffset, highwater_net_tcp::client::offsets::FoundOffset);
same_item!(highwater_client::offsets::FoundOffsets);
same_item!(highwater_client::offsets::LATEST, highwater_net_tcp::client::offsets::LATEST);
same_item!(highwater_client::offsets::list);
same_item!(highwater_client::offsets::list_all);
same_item!(highwater_client::offsets::list_readable);
same_item!(highwater_client::random_text, highwater_net_tcp::client::random_text);
same_item!(highwater_core::batch::BatchError);
same_item!(highwater_core::batch::RecordError);
same_item!(highwater_core::ids::DirectoryId, highwater_core::batch::ids::DirectoryId);
same_item!(highwater_core::metadata::Endpoint);
same_item!(highwater_core::metadata::RecordError);
same_item!(highwater_core::time::Instant, highwater_core::batch::time::Instant);
same_item!(highwater_core::time::Now, highwater_core::batch::time::Now);
same_item!(highwater_core::transport::PeerAddress);
same_item!(highwater_core::transport::PeerTransport);
same_item!(highwater_net_tcp::Listen);
same_item!(highwater_net_tcp::SocketOptions);
same_item!(highwater_net_tcp::TcpListen);
same_item!(highwater_net_tcp::client::BrokerAddress);
same_item!(highwater_net_tcp::client::ClientError);
same_item!(highwater_net_tcp::client::Cluster);
same_item!(highwater_net_tcp::client::Connection);
same_item!(highwater_net_tcp::client::Consumer);
same_item!(highwater_net_tcp::client::ConsumerOptions);
same_item!(highwater_net_tcp::client::DeliveryError);
same_item!(highwater_net_tcp::client::InFlight);
same_item!(highwater_net_tcp::client::Pending);
same_item!(highwater_net_tcp::client::Producer);
same_item!(highwater_net_tcp::client::SendError);
same_item!(highwater_net_tcp::client::ShareConsumer);
same_item!(highwater_net_tcp::client::Topic);
same_item!(highwater_net_tcp::client::offsets::FoundOffsets);
same_item!(highwater_net_tcp::client::offsets::list);
same_item!(highwater_net_tcp::client::offsets::list_all);
same_item!(highwater_protocol::Length);
same_item!(highwater_protocol::Reader);
same_item!(highwater_protocol::UuidError);
same_item!(highwater_protocol::Writer);
same_item!(highwater_protocol::field::Field);
same_item!(highwater_protocol::field::Format);
same_item!(highwater_protocol::schema::FieldSchema);
same_item!(highwater_protocol::schema::Schema);
same_item!(highwater_protocol::schema::Type);
same_item!(highwater_protocol::schema::VersionRange);
same_item!(highwater_security::CLIENT_SETTINGS);
same_item!(highwater_security::ConfigMap, highwater_core::config::ConfigMap);
same_item!(highwater_security::SecureDial);
same_item!(highwater_security::SecurityProtocol, highwater_core::security::SecurityProtocol);
same_item!(highwater_test::Cluster);
same_item!(highwater_test::Effect);
same_item!(highwater_test::Error);
same_item!(highwater_test::Fault);
same_item!(highwater_test::FaultEffect);
same_item!(highwater_test::Options);
same_item!(highwater_test::Request);
same_item!(highwater_test::Runner);
same_item!(highwater_test::Service);
same_item!(highwater_test::Setup);
same_item!(highwater_test::Timeline, highwater_test::timeline::Timeline);
same_item!(highwater_test::Trouble);
same_item!(highwater_test::World);
same_item!(highwater_test::timeline::Finding);
same_item!(highwater_test::timeline::Lane);
same_item!(highwater_test::timeline::Step);
same_item!(highwater_test::timeline::Visit);
same_item!(highwater_test::timeline::Way);
same_item!(highwater_client::Bytes, bytes::Bytes);
same_item!(highwater_client::messages, highwater_protocol::messages);
