//! The transactions, logins and waits of `highwater-client`, and `SecureDial`.

use highwater_client::{
    Awaited, BrokerAddress, ClientError, Cluster, Dial, GroupOffsets, InFlight, Login, ProducerOptions,
    SendError, TcpDial, TokenSource, Transaction, TransactionOptions, TransactionalProducer, Wait,
};
use highwater_core::client::consumer::Position;
use highwater_core::client::producer::{Lane, NewRecord};
use highwater_core::config::ConfigMap;
use highwater_core::ids::PartitionIndex;
use highwater_core::security::scram::Hash;
use highwater_core::security::{Secret, SecurityProtocol};
use highwater_protocol::ApiKey;
use highwater_security::SecureDial;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{DuplexStream, duplex};

has_traits!(TransactionOptions: Clone + std::fmt::Debug + Eq + Send + Sync);

fn transaction_options_shape(it: TransactionOptions) {
    let TransactionOptions { transactional_id, timeout } = it;
    let _: String = transactional_id;
    let _: Duration = timeout;
}

fn transaction_options_of_id(id: impl Into<String>) -> TransactionOptions {
    TransactionOptions::of_id(id)
}

has_traits!(GroupOffsets: Clone + std::fmt::Debug + Eq + Send + Sync);

fn group_offsets_without_member(
    group_id: impl Into<String>,
    positions: BTreeMap<Lane, Position>,
) -> GroupOffsets {
    GroupOffsets::without_member(group_id, positions)
}

has_traits!(TransactionalProducer<TcpDial>: std::fmt::Debug + Send + Sync);

async fn transactional_producer_new<D: Dial>(
    cluster: Cluster<D>,
    options: ProducerOptions,
    own: TransactionOptions,
) -> Result<TransactionalProducer<D>, ClientError> {
    TransactionalProducer::new(cluster, options, own).await
}

async fn transactional_producer_begin<D: Dial>(
    it: &mut TransactionalProducer<D>,
) -> Result<Transaction<'_, D>, ClientError> {
    TransactionalProducer::begin(it).await
}

has_traits!(Transaction<'static, TcpDial>: std::fmt::Debug + Send + Sync);

async fn transaction_send<D: Dial>(
    it: &mut Transaction<'_, D>,
    topic: &str,
    partition: Option<PartitionIndex>,
    record: NewRecord,
) -> Result<InFlight, SendError> {
    Transaction::send(it, topic, partition, record).await
}

async fn transaction_send_offsets<D: Dial>(
    it: &mut Transaction<'_, D>,
    offsets: &GroupOffsets,
) -> Result<(), ClientError> {
    Transaction::send_offsets(it, offsets).await
}

async fn transaction_commit<D: Dial>(it: Transaction<'_, D>) -> Result<(), SendError> {
    Transaction::commit(it).await
}

async fn transaction_abort<D: Dial>(it: Transaction<'_, D>) -> Result<(), ClientError> {
    Transaction::abort(it).await
}

has_traits!(Login: Clone + std::fmt::Debug + Send + Sync);

fn login_shape(it: Login) {
    match it {
        Login::Plain(a, b) => drop::<(String, Secret)>((a, b)),
        Login::Scram(a, b, c) => drop::<(Hash, String, Secret)>((a, b, c)),
        Login::DelegationToken(a, b, c) => drop::<(Hash, String, Secret)>((a, b, c)),
        Login::Bearer(a) => drop::<Arc<dyn TokenSource>>(a),
    }
}

fn random_text() -> String {
    highwater_client::random_text()
}

has_traits!(Awaited: Clone + std::fmt::Debug + Ord + Send + Sync);

fn awaited_shape(it: Awaited) {
    match it {
        Awaited::Broker(a) => drop::<BrokerAddress>(a),
        Awaited::Coordinator(a) => drop::<String>(a),
        Awaited::Leader(a, b) => drop::<(String, PartitionIndex)>((a, b)),
        Awaited::Answer(a, b) => drop::<(BrokerAddress, ApiKey)>((a, b)),
        Awaited::TransactionCoordinator(a) => drop::<String>(a),
        Awaited::AnyBroker => {}
    }
}

has_traits!(Wait: Clone + std::fmt::Debug + Eq + Send + Sync);

fn wait_shape(it: Wait) {
    let Wait { what, time, why } = it;
    let _: Awaited = what;
    let _: Duration = time;
    let _: ClientError = why;
}

has_traits!(SecureDial: Clone + std::fmt::Debug + Default + Send + Sync);

fn secure_dial_of_properties(text: &str) -> Result<SecureDial, String> {
    SecureDial::of_properties(text)
}

fn secure_dial_of(settings: &ConfigMap) -> Result<SecureDial, String> {
    SecureDial::of(settings)
}

const fn secure_dial_protocol(it: &SecureDial) -> SecurityProtocol {
    SecureDial::protocol(it)
}

has_traits!(SecureDial: Dial);

/// A program's own dialer and source of tokens need no more methods than these.
#[derive(Debug)]
struct Own;

impl Dial for Own {
    type Stream = DuplexStream;

    async fn dial(&self, _host: &str, _port: u16) -> std::io::Result<DuplexStream> {
        Ok(duplex(1).0)
    }
}

impl TokenSource for Own {
    fn token(self: Arc<Self>) -> Pin<Box<dyn Future<Output = Result<String, String>> + Send>> {
        Box::pin(async { Ok(String::new()) })
    }
}
