//! Every type and signature of `highwater-client` that 7e67183 had in another shape, and `SecureDial`.

use highwater_client::offsets::{self, FoundOffset, FoundOffsets};
use highwater_client::{
    AcknowledgeType, Acks, BrokerAddress, ClientError, ClientOptions, Cluster, ClusterOptions, Connection,
    ConsumedRecord, Consumer, ConsumerOptions, Dial, FailureReason, GroupOffsets, InFlight, Login,
    LostAcknowledgement, LostRecords, MembershipOptions, Partition, Pending, Producer, ProducerOptions,
    RecordMetadata, Reset, SendError, ShareConsumer, ShareOptions, SharedRecord, Stream, TcpDial, Topic,
    Wait,
};
use highwater_core::batch::Header;
use highwater_core::client::producer::{DeliveryError, Lane, NewRecord, Settings};
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex};
use highwater_core::replica::Isolation;
use highwater_core::time::Timestamp;
use highwater_protocol::messages::{MetadataRequest, MetadataResponse};
use highwater_protocol::{ApiKey, DecodeError, EncodeError, ErrorCode, Request, Uuid};
use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

has_traits!(ClusterOptions: Clone + std::fmt::Debug + Eq + Default + Send + Sync);

fn cluster_options_shape(it: ClusterOptions) {
    let ClusterOptions { client, call_max, retry_backoff, retry_backoff_max, allow_auto_topic_creation } = it;
    let _: ClientOptions = client;
    let _: Duration = call_max;
    let _: Duration = retry_backoff;
    let _: Duration = retry_backoff_max;
    let _: bool = allow_auto_topic_creation;
}

has_traits!(BrokerAddress: Clone + std::fmt::Debug + Ord + std::fmt::Display + Send + Sync);

fn broker_address_shape(it: BrokerAddress) {
    let BrokerAddress { host, port } = it;
    let _: String = host;
    let _: u16 = port;
}

fn broker_address_parse(address: &str) -> Result<BrokerAddress, ClientError> {
    BrokerAddress::parse(address)
}

has_traits!(Topic: Clone + std::fmt::Debug + Eq + Send + Sync);

fn topic_shape(it: Topic) {
    let Topic { name, id, partitions } = it;
    let _: String = name;
    let _: Uuid = id;
    let _: BTreeMap<PartitionIndex, Partition> = partitions;
}

fn topic_leader(it: &Topic, partition: PartitionIndex) -> Result<(BrokerId, LeaderEpoch), ClientError> {
    Topic::leader(it, partition)
}

has_traits!(Partition: Copy + std::fmt::Debug + Eq + Send + Sync);

fn partition_shape(it: Partition) {
    let Partition { leader, leader_epoch } = it;
    let _: Option<BrokerId> = leader;
    let _: LeaderEpoch = leader_epoch;
}

has_traits!(Cluster<TcpDial>: std::fmt::Debug + Clone + Send + Sync);

fn cluster_new<D: Dial>(
    dial: D,
    bootstrap: &str,
    options: ClusterOptions,
) -> Result<Cluster<D>, ClientError> {
    Cluster::new(dial, bootstrap, options)
}

fn cluster_options<D: Dial>(it: &Cluster<D>) -> &ClusterOptions {
    Cluster::options(it)
}

fn cluster_dialer<D: Dial>(it: &Cluster<D>) -> &D {
    Cluster::dialer(it)
}

fn cluster_cluster_id<D: Dial>(it: &Cluster<D>) -> Option<String> {
    Cluster::cluster_id(it)
}

fn cluster_unreached<D: Dial>(it: &Cluster<D>) -> Option<(Duration, ClientError)> {
    Cluster::unreached(it)
}

fn cluster_waits<D: Dial>(it: &Cluster<D>) -> Vec<Wait> {
    Cluster::waits(it)
}

fn cluster_bootstrap<D: Dial>(it: &Cluster<D>) -> &[BrokerAddress] {
    Cluster::bootstrap(it)
}

fn cluster_brokers<D: Dial>(it: &Cluster<D>) -> BTreeMap<BrokerId, BrokerAddress> {
    Cluster::brokers(it)
}

fn cluster_topic_name<D: Dial>(it: &Cluster<D>, id: Uuid) -> Option<String> {
    Cluster::topic_name(it, id)
}

async fn cluster_send<R: Request + Sync, D: Dial>(
    it: &Cluster<D>,
    request: &R,
) -> Result<R::Response, ClientError> {
    Cluster::send(it, request).await
}

async fn cluster_send_to<R: Request + Sync, D: Dial>(
    it: &Cluster<D>,
    broker: BrokerId,
    request: &R,
) -> Result<R::Response, ClientError> {
    Cluster::send_to(it, broker, request).await
}

async fn cluster_retry<T, F, D: Dial>(it: &Cluster<D>, call: impl FnMut() -> F) -> Result<T, ClientError>
where
    F: Future<Output = Result<T, ClientError>>,
{
    Cluster::retry(it, call).await
}

async fn cluster_broker<D: Dial>(it: &Cluster<D>, broker: BrokerId) -> Result<Connection, ClientError> {
    Cluster::broker(it, broker).await
}

async fn cluster_dedicated<D: Dial>(
    it: &Cluster<D>,
    broker: BrokerId,
    options: ClientOptions,
) -> Result<Connection, ClientError> {
    Cluster::dedicated(it, broker, options).await
}

async fn cluster_send_to_controller<R: Request + Sync, D: Dial>(
    it: &Cluster<D>,
    request: &R,
) -> Result<R::Response, ClientError> {
    Cluster::send_to_controller(it, request).await
}

async fn cluster_any<D: Dial>(it: &Cluster<D>) -> Result<Connection, ClientError> {
    Cluster::any(it).await
}

async fn cluster_topic<D: Dial>(it: &Cluster<D>, name: &str) -> Result<Arc<Topic>, ClientError> {
    Cluster::topic(it, name).await
}

async fn cluster_leader<D: Dial>(
    it: &Cluster<D>,
    topic: &str,
    partition: PartitionIndex,
) -> Result<(BrokerId, LeaderEpoch), ClientError> {
    Cluster::leader(it, topic, partition).await
}

fn cluster_known_leader<D: Dial>(
    it: &Cluster<D>,
    topic: &str,
    partition: PartitionIndex,
) -> Option<(BrokerId, Uuid)> {
    Cluster::known_leader(it, topic, partition)
}

fn cluster_forget<D: Dial>(it: &Cluster<D>, topic: &str) {
    Cluster::forget(it, topic);
}

async fn cluster_refresh<D: Dial>(
    it: &Cluster<D>,
    topics: Option<&[&str]>,
) -> Result<MetadataResponse, ClientError> {
    Cluster::refresh(it, topics).await
}

async fn cluster_coordinator<D: Dial>(it: &Cluster<D>, group: &str) -> Result<BrokerId, ClientError> {
    Cluster::coordinator(it, group).await
}

async fn cluster_transaction_coordinator<D: Dial>(
    it: &Cluster<D>,
    id: &str,
) -> Result<BrokerId, ClientError> {
    Cluster::transaction_coordinator(it, id).await
}

has_traits!(ClientOptions: Clone + std::fmt::Debug + Eq + Default + Send + Sync);

fn client_options_shape(it: ClientOptions) {
    let ClientOptions { client_id, connect_max, request_max, requests_in_flight_max, response_bytes_max } =
        it;
    let _: String = client_id;
    let _: Duration = connect_max;
    let _: Duration = request_max;
    let _: usize = requests_in_flight_max;
    let _: usize = response_bytes_max;
}

has_traits!(Connection: Clone + std::fmt::Debug + Send + Sync);

async fn connection_connect<D: Dial>(
    dial: &D,
    host: &str,
    port: u16,
    options: ClientOptions,
) -> Result<Connection, ClientError> {
    Connection::connect(dial, host, port, options).await
}

async fn connection_open<S: Stream>(stream: S, options: ClientOptions) -> Result<Connection, ClientError> {
    Connection::open(stream, options).await
}

fn connection_log_in<'a>(
    it: &'a Connection,
    login: &'a Login,
) -> Pin<Box<dyn Future<Output = Result<(), ClientError>> + Send + 'a>> {
    Connection::log_in(it, login)
}

fn connection_version<R: Request>(it: &Connection) -> Result<i16, ClientError> {
    Connection::version::<R>(it)
}

async fn connection_send<R: Request>(it: &Connection, request: &R) -> Result<R::Response, ClientError> {
    Connection::send(it, request).await
}

async fn connection_begin<R: Request>(it: &Connection, request: &R) -> Result<Pending<R>, ClientError> {
    Connection::begin(it, request).await
}

async fn connection_begin_in<R: Request>(
    it: &Connection,
    request: &R,
    version: i16,
) -> Result<Pending<R>, ClientError> {
    Connection::begin_in(it, request, version).await
}

fn connection_send_unanswered<R: Request>(it: &Connection, request: &R) -> Result<(), ClientError> {
    Connection::send_unanswered(it, request)
}

fn connection_is_closed(it: &Connection) -> bool {
    Connection::is_closed(it)
}

has_traits!(Pending<MetadataRequest>: std::fmt::Debug + Send + Sync);

async fn pending_answer<R: Request>(it: Pending<R>) -> Result<R::Response, ClientError> {
    Pending::answer(it).await
}

has_traits!(ConsumerOptions: Clone + std::fmt::Debug + Eq + Default + Send + Sync);

fn consumer_options_shape(it: ConsumerOptions) {
    let ConsumerOptions {
        fetch_wait_max,
        fetch_bytes_min,
        fetch_bytes_max,
        partition_bytes_max,
        reset,
        auto_commit,
        skips_lost,
    } = it;
    let _: Duration = fetch_wait_max;
    let _: i32 = fetch_bytes_min;
    let _: i32 = fetch_bytes_max;
    let _: i32 = partition_bytes_max;
    let _: Reset = reset;
    let _: Option<Duration> = auto_commit;
    let _: bool = skips_lost;
}

has_traits!(Reset: Copy + std::fmt::Debug + Eq + Send + Sync);

fn reset_shape(it: Reset) {
    match it {
        Reset::Earliest | Reset::Latest | Reset::Refuse => {}
    }
}

has_traits!(ConsumedRecord: Clone + std::fmt::Debug + Eq + Send + Sync);

fn consumed_record_shape(it: ConsumedRecord) {
    let ConsumedRecord { lane, offset, timestamp, key, value, headers } = it;
    let _: Lane = lane;
    let _: Offset = offset;
    let _: Timestamp = timestamp;
    let _: Option<bytes::Bytes> = key;
    let _: Option<bytes::Bytes> = value;
    let _: Vec<Header> = headers;
}

has_traits!(Consumer<TcpDial>: std::fmt::Debug + Send + Sync);

fn consumer_assign<D: Dial>(
    cluster: Cluster<D>,
    options: ConsumerOptions,
    partitions: impl IntoIterator<Item = (Lane, Option<Offset>)>,
) -> Consumer<D> {
    Consumer::assign(cluster, options, partitions)
}

fn consumer_subscribe<D: Dial>(
    cluster: Cluster<D>,
    options: ConsumerOptions,
    membership: MembershipOptions,
    topics: impl IntoIterator<Item = String>,
) -> Consumer<D> {
    Consumer::subscribe(cluster, options, membership, topics)
}

fn consumer_read_committed<D: Dial>(it: Consumer<D>) -> Consumer<D> {
    Consumer::read_committed(it)
}

fn consumer_group_offsets<D: Dial>(it: &Consumer<D>) -> Option<GroupOffsets> {
    Consumer::group_offsets(it)
}

fn consumer_rewind<D: Dial>(it: &mut Consumer<D>) {
    Consumer::rewind(it);
}

fn consumer_positions<D: Dial>(it: &Consumer<D>) -> impl Iterator<Item = (&Lane, Option<Offset>)> {
    Consumer::positions(it)
}

fn consumer_take_lost<D: Dial>(it: &mut Consumer<D>) -> Vec<LostRecords> {
    Consumer::take_lost(it)
}

fn consumer_seek<D: Dial>(it: &mut Consumer<D>, lane: &Lane, offset: Offset) -> bool {
    Consumer::seek(it, lane, offset)
}

async fn consumer_poll<D: Dial>(it: &mut Consumer<D>) -> Result<Vec<ConsumedRecord>, ClientError> {
    Consumer::poll(it).await
}

async fn consumer_commit<D: Dial>(it: &mut Consumer<D>) -> Result<(), ClientError> {
    Consumer::commit(it).await
}

async fn consumer_close<D: Dial>(it: Consumer<D>) -> Result<(), ClientError> {
    Consumer::close(it).await
}

has_traits!(ClientError: Clone + Eq + std::error::Error + Send + Sync);

fn client_error_shape(it: ClientError) {
    match it {
        ClientError::Io(a) => drop::<io::ErrorKind>(a),
        ClientError::UnsupportedApi(a) => drop::<ApiKey>(a),
        ClientError::Decode(a) => drop::<DecodeError>(a),
        ClientError::Encode(a) => drop::<EncodeError>(a),
        ClientError::FrameLength(a) => drop::<i32>(a),
        ClientError::Kafka(a, b) => drop::<(ErrorCode, Option<String>)>((a, b)),
        ClientError::Lost(a) => drop::<LostRecords>(a),
        ClientError::Address(a) => drop::<String>(a),
        ClientError::WrongAddress { told, by, why } => {
            drop::<(BrokerAddress, BrokerAddress, Box<ClientError>)>((told, by, why));
        }
        ClientError::Security(a) => drop::<String>(a),
        ClientError::TimedOut | ClientError::Closed | ClientError::Correlation => {}
    }
}

fn client_error_kafka(code: ErrorCode) -> ClientError {
    ClientError::kafka(code)
}

fn client_error_is_retriable(it: &ClientError) -> bool {
    ClientError::is_retriable(it)
}

const fn client_error_is_indeterminate(it: &ClientError) -> bool {
    ClientError::is_indeterminate(it)
}

has_traits!(LostRecords: Clone + std::fmt::Debug + Eq + std::fmt::Display + Send + Sync);

fn lost_records_shape(it: LostRecords) {
    let LostRecords { lane, first, next } = it;
    let _: Lane = lane;
    let _: Offset = first;
    let _: Offset = next;
}

has_traits!(MembershipOptions: Clone + std::fmt::Debug + Eq + Send + Sync);

fn membership_options_shape(it: MembershipOptions) {
    let MembershipOptions { group_id, instance_id, session_max, rebalance_max, heartbeat_interval } = it;
    let _: String = group_id;
    let _: Option<String> = instance_id;
    let _: Duration = session_max;
    let _: Duration = rebalance_max;
    let _: Duration = heartbeat_interval;
}

fn membership_options_of_group(group_id: impl Into<String>) -> MembershipOptions {
    MembershipOptions::of_group(group_id)
}

has_traits!(TcpDial: Copy + std::fmt::Debug + Default + Send + Sync);

fn tcp_dial_shape(it: TcpDial) {
    let TcpDial { nodelay } = it;
    let _: bool = nodelay;
}

has_traits!(FoundOffset: Copy + std::fmt::Debug + Eq + Send + Sync);

fn found_offset_shape(it: FoundOffset) {
    let FoundOffset { offset, timestamp, leader_epoch } = it;
    let _: Offset = offset;
    let _: Timestamp = timestamp;
    let _: LeaderEpoch = leader_epoch;
}

has_traits!(FoundOffsets: std::fmt::Debug + Default + Send + Sync);

fn found_offsets_shape(it: FoundOffsets) {
    let FoundOffsets { offsets, failed } = it;
    let _: BTreeMap<Lane, FoundOffset> = offsets;
    let _: Option<ClientError> = failed;
}

async fn list<D: Dial>(
    cluster: &Cluster<D>,
    lane: &Lane,
    timestamp: Timestamp,
) -> Result<FoundOffset, ClientError> {
    offsets::list(cluster, lane, timestamp).await
}

async fn list_all<'a, D: Dial>(
    cluster: &Cluster<D>,
    lanes: impl IntoIterator<Item = &'a Lane>,
    timestamp: Timestamp,
) -> Result<FoundOffsets, ClientError> {
    offsets::list_all(cluster, lanes, timestamp).await
}

async fn list_readable<'a, D: Dial>(
    cluster: &Cluster<D>,
    lanes: impl IntoIterator<Item = &'a Lane>,
    timestamp: Timestamp,
    isolation: Isolation,
) -> Result<FoundOffsets, ClientError> {
    offsets::list_readable(cluster, lanes, timestamp, isolation).await
}

has_traits!(ProducerOptions: Clone + std::fmt::Debug + Default + Send + Sync);

fn producer_options_shape(it: ProducerOptions) {
    let ProducerOptions { settings, idempotent, acks, buffer_bytes_max, partitioner_seed } = it;
    let _: Settings = settings;
    let _: bool = idempotent;
    let _: Acks = acks;
    let _: u32 = buffer_bytes_max;
    let _: u64 = partitioner_seed;
}

has_traits!(Acks: Copy + std::fmt::Debug + Eq + Send + Sync);

fn acks_shape(it: Acks) {
    match it {
        Acks::None | Acks::Leader | Acks::All => {}
    }
}

has_traits!(Producer<TcpDial>: std::fmt::Debug + Clone + Send + Sync);

async fn producer_new<D: Dial>(
    cluster: Cluster<D>,
    options: ProducerOptions,
) -> Result<Producer<D>, ClientError> {
    Producer::new(cluster, options).await
}

async fn producer_send<D: Dial>(
    it: &Producer<D>,
    topic: &str,
    partition: Option<PartitionIndex>,
    record: NewRecord,
) -> Result<InFlight, SendError> {
    Producer::send(it, topic, partition, record).await
}

async fn producer_flush<D: Dial>(it: &Producer<D>) {
    Producer::flush(it).await;
}

has_traits!(RecordMetadata: Copy + std::fmt::Debug + Eq + Send + Sync);

fn record_metadata_shape(it: RecordMetadata) {
    let RecordMetadata { partition, offset } = it;
    let _: PartitionIndex = partition;
    let _: Offset = offset;
}

has_traits!(InFlight: std::fmt::Debug + Send + Sync);

async fn in_flight_delivered(it: InFlight) -> Result<RecordMetadata, SendError> {
    InFlight::delivered(it).await
}

has_traits!(SendError: Clone + Eq + std::error::Error + Send + Sync);

fn send_error_shape(it: SendError) {
    match it {
        SendError::Client(a) => drop::<ClientError>(a),
        SendError::Delivery(a) => drop::<DeliveryError>(a),
    }
}

has_traits!(ShareOptions: Clone + std::fmt::Debug + Eq + Send + Sync);

fn share_options_shape(it: ShareOptions) {
    let ShareOptions {
        group_id,
        member_id,
        records_max,
        wait_max,
        fetch_bytes_max,
        accepts_by_polling,
        renews_locks,
    } = it;
    let _: String = group_id;
    let _: String = member_id;
    let _: usize = records_max;
    let _: Duration = wait_max;
    let _: i32 = fetch_bytes_max;
    let _: bool = accepts_by_polling;
    let _: bool = renews_locks;
}

fn share_options_of_group(group_id: impl Into<String>, member_id: impl Into<String>) -> ShareOptions {
    ShareOptions::of_group(group_id, member_id)
}

has_traits!(ShareConsumer: std::fmt::Debug + Send + Sync);

fn share_consumer_subscribe<D: Dial>(
    cluster: Cluster<D>,
    options: ShareOptions,
    topics: impl IntoIterator<Item = String>,
) -> ShareConsumer {
    ShareConsumer::subscribe(cluster, options, topics)
}

async fn share_consumer_poll(it: &mut ShareConsumer) -> Result<Vec<SharedRecord>, ClientError> {
    ShareConsumer::poll(it).await
}

async fn share_consumer_poll_at_most(
    it: &mut ShareConsumer,
    records_max: usize,
) -> Result<Vec<SharedRecord>, ClientError> {
    ShareConsumer::poll_at_most(it, records_max).await
}

async fn share_consumer_stop_taking(it: &mut ShareConsumer) -> Vec<SharedRecord> {
    ShareConsumer::stop_taking(it).await
}

fn share_consumer_acknowledge(it: &mut ShareConsumer, record: &SharedRecord, kind: AcknowledgeType) {
    ShareConsumer::acknowledge(it, record, kind);
}

fn share_consumer_acknowledge_failed(
    it: &mut ShareConsumer,
    record: &SharedRecord,
    kind: AcknowledgeType,
    reason: FailureReason,
) {
    ShareConsumer::acknowledge_failed(it, record, kind, reason);
}

fn share_consumer_give_back(it: &mut ShareConsumer, record: &SharedRecord) {
    ShareConsumer::give_back(it, record);
}

fn share_consumer_acknowledge_all<'a>(
    it: &mut ShareConsumer,
    records: impl IntoIterator<Item = &'a SharedRecord>,
    kind: AcknowledgeType,
) {
    ShareConsumer::acknowledge_all(it, records, kind);
}

async fn share_consumer_commit(it: &mut ShareConsumer) -> Result<Vec<LostAcknowledgement>, ClientError> {
    ShareConsumer::commit(it).await
}

async fn share_consumer_close(it: ShareConsumer) -> Result<(), ClientError> {
    ShareConsumer::close(it).await
}
