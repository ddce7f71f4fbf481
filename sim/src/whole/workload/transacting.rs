//! Connects the simulated transactional clients to full nodes. Each request uses any API version that belongs
//! to its client's generation of the transaction protocol.

use super::{Workload, admin};
use crate::shared::rng::Rng;
use crate::shared::transactions::{
    Actor, Ask, COPIERS, NamedPartition, PARTITIONS, PAYMENTS, RECEIPTS, Read, Step, TIMEOUT_MS, Told,
    UNANSWERED, What,
};
use crate::whole::client::{Client, To, TopicInfo, World};
use highwater_broker::runtime::clock::Clock;
use highwater_core::batch::{Marker, ValidBatch};
use highwater_core::coordinator::Producer;
use highwater_core::ids::{Offset, ProducerEpoch, ProducerId};
use highwater_core::sorted::SortedSet;
use highwater_protocol::{ErrorCode, Request, messages as wire};
use madsim::runtime::NodeHandle;
use std::sync::Arc;
use std::time::Duration;

/// The longest that the auditing client may take to finish after the faults have ended. Exceeding it violates
/// O31.
const CLOSING_MAX: Duration = Duration::from_secs(50);

type Answer = Result<Told, ErrorCode>;

/// Creates the topics of the transaction workload, and starts its clients.
pub async fn begin(world: &Arc<World>, clients: &NodeHandle, rng: &mut Rng, workload: &mut Workload) {
    let mut setup = Client::new(world, rng.fork(), "setup");
    let compacted = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "1024"),
        ("min.cleanable.dirty.ratio", "0.1"),
        ("delete.retention.ms", *rng.pick(&["0", "1000", "60000"])),
    ];
    let made = clients.spawn(async move {
        while setup.connection(To::Transaction("setup")).await.is_none() && !setup.world.is_stopping() {}
        Some([
            admin::create(&mut setup, PAYMENTS, PARTITIONS, &[]).await?,
            admin::create(&mut setup, RECEIPTS, PARTITIONS, &compacted).await?,
        ])
    });
    let Ok(Some(topics)) = made.await else { return };
    for (number, actor) in Actor::all(rng).into_iter().enumerate() {
        let carrier =
            Carrier { client: Client::new(world, rng.fork(), format!("t{number}")), topics: topics.clone() };
        workload.tasks.push(clients.spawn(carrier.run(actor)));
    }
}

/// Sends the requests of one simulated transactional client to the cluster, and passes the responses back.
struct Carrier {
    client: Client,
    topics: [TopicInfo; 2],
}

impl Carrier {
    async fn run(mut self, mut actor: Actor) {
        let (world, mut calm_since) = (self.client.world.clone(), None);
        loop {
            let step = {
                let mut history = world.history();
                history.transactions.is_calm = world.is_calm();
                if world.is_calm()
                    && calm_since.get_or_insert_with(tokio::time::Instant::now).elapsed() > CLOSING_MAX
                {
                    let awaited = history.transactions.awaited.clone();
                    history.complain("O31", awaited);
                }
                if let Some((oracle, what)) = history.transactions.complaint.take() {
                    history.complain(oracle, what);
                }
                if history.complaint.is_some() {
                    return;
                }
                actor.next(&mut history.transactions, Clock::wall())
            };
            match step {
                None => return Box::pin(self.survey()).await,
                Some(Step::Rest(ms)) => self.client.rest(ms, ms).await,
                Some(Step::Ask(ask) | Step::Abandon(ask)) => {
                    let answer = Box::pin(self.carry(&ask)).await;
                    self.client.heed(answer.as_ref().err().copied().unwrap_or_default());
                    if !matches!(ask.what, What::Read(..)) {
                        self.client.note(format_args!("{ask}: {answer:?}"));
                    }
                    actor.told(&mut world.history().transactions, ask, answer);
                }
            }
        }
    }

    fn topic(&self, name: &str) -> TopicInfo {
        self.topics[usize::from(name == RECEIPTS)].clone()
    }

    async fn ask<R: Request<Response: Send> + Sync>(
        &mut self,
        to: To<'_>,
        request: &R,
        (min, max): (i16, i16),
    ) -> Result<R::Response, ErrorCode> {
        self.client.speak(R::KEY, min, max);
        self.client.ask(to, request).await.ok_or(UNANSWERED)
    }

    async fn carry(&mut self, ask: &Ask) -> Answer {
        let (to, transactional_id) = (To::Transaction(ask.id), ask.id.to_owned());
        let (producer_id, producer_epoch) = (ask.producer.id.0, ask.producer.epoch.0);
        let next = |id, epoch| {
            if id < 0 {
                Told::Done
            } else {
                Told::Producer(Producer { id: ProducerId(id), epoch: ProducerEpoch(epoch) })
            }
        };
        match &ask.what {
            What::Init => {
                let request = wire::InitProducerIdRequest {
                    transactional_id: Some(transactional_id),
                    transaction_timeout_ms: TIMEOUT_MS,
                    producer_id,
                    producer_epoch,
                };
                let answer = self.ask(to, &request, (if producer_id < 0 { 0 } else { 4 }, 5)).await?;
                next(answer.producer_id, answer.producer_epoch).unless(answer.error_code)
            }
            What::AddGroup => {
                let request = wire::AddOffsetsToTxnRequest {
                    transactional_id,
                    producer_id,
                    producer_epoch,
                    group_id: COPIERS.to_owned(),
                };
                Told::Done.unless(self.ask(to, &request, (0, 4)).await?.error_code)
            }
            What::End(marker) => {
                let request = wire::EndTxnRequest {
                    transactional_id,
                    producer_id,
                    producer_epoch,
                    committed: *marker == Marker::Commit,
                };
                let answer = self.ask(to, &request, if ask.is_old { (0, 4) } else { (5, 5) }).await?;
                next(answer.producer_id, answer.producer_epoch).unless(answer.error_code)
            }
            What::Add(lanes) => self.add(ask, lanes).await,
            What::Write(lane, _, batch) => self.write(ask, *lane, batch).await,
            &What::Hold { partition, offset, is_stranger } => {
                self.hold(ask, partition, offset, is_stranger).await
            }
            &What::Offset(partition) => self.offset(partition).await,
            &What::Read(lane, offset) => self.read(lane, offset).await,
        }
    }

    async fn add(&mut self, ask: &Ask, lanes: &SortedSet<NamedPartition>) -> Answer {
        let topic = |name: &str| wire::AddPartitionsToTxnTopic {
            name: name.to_owned(),
            partitions: lanes.iter().filter(|lane| lane.0 == name).map(|lane| lane.1).collect(),
        };
        let request = wire::AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: ask.id.to_owned(),
            v3_and_below_producer_id: ask.producer.id.0,
            v3_and_below_producer_epoch: ask.producer.epoch.0,
            v3_and_below_topics: [PAYMENTS, RECEIPTS]
                .into_iter()
                .map(topic)
                .filter(|topic| !topic.partitions.is_empty())
                .collect(),
            ..Default::default()
        };
        let answer = self.ask(To::Transaction(ask.id), &request, (0, 3)).await?;
        Told::Done
            .unless(answer.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code)
    }

    async fn write(&mut self, ask: &Ask, (topic, index): NamedPartition, batch: &ValidBatch) -> Answer {
        let TopicInfo { name, id, .. } = self.topic(topic);
        let partition_data = vec![wire::PartitionProduceData { index, records: Some(batch.bytes().clone()) }];
        let request = wire::ProduceRequest {
            transactional_id: Some(ask.id.to_owned()),
            acks: -1,
            timeout_ms: 2000,
            topic_data: vec![wire::TopicProduceData { name, topic_id: id, partition_data }],
        };
        let answer =
            self.ask(To::Leader((id, index)), &request, if ask.is_old { (3, 11) } else { (12, 13) }).await?;
        let answer = &answer.responses[0].partition_responses[0];
        Told::Offset(Offset(answer.base_offset)).unless(answer.error_code)
    }

    /// Sends TxnOffsetCommit for `partition` of the payments topic. The request also commits offsets of the
    /// receipts topic, which no client reads.
    async fn hold(&mut self, ask: &Ask, partition: i32, offset: Offset, is_stranger: bool) -> Answer {
        let at = |partition_index| wire::TxnOffsetCommitRequestPartition {
            partition_index,
            committed_offset: offset.0,
            committed_leader_epoch: 1,
            committed_metadata: Some(ask.id.to_owned()),
        };
        let topics = self.topics.iter().zip([vec![at(partition)], vec![at(0), at(1)]]);
        let topics = topics.map(|(topic, partitions)| wire::TxnOffsetCommitRequestTopic {
            name: topic.name.clone(),
            topic_id: topic.id,
            partitions,
        });
        let stranger = is_stranger.then(|| "stranger".to_owned());
        let request = wire::TxnOffsetCommitRequest {
            transactional_id: ask.id.to_owned(),
            group_id: COPIERS.to_owned(),
            producer_id: ask.producer.id.0,
            producer_epoch: ask.producer.epoch.0,
            generation_id: if is_stranger { 1 } else { -1 },
            member_id: stranger.clone().unwrap_or_default(),
            group_instance_id: stranger,
            topics: topics.collect(),
        };
        let versions = if ask.is_old { (if is_stranger { 3 } else { 0 }, 4) } else { (5, 6) };
        let answer = self.ask(To::Coordinator(COPIERS), &request, versions).await?;
        answer.topics.iter().try_fold(Told::Done, |told, topic| told.unless(topic.partitions[0].error_code))
    }

    async fn offset(&mut self, partition: i32) -> Answer {
        let topics = Some(vec![wire::OffsetFetchRequestTopic {
            name: PAYMENTS.to_owned(),
            partition_indexes: vec![partition],
        }]);
        let request = wire::OffsetFetchRequest {
            group_id: COPIERS.to_owned(),
            topics,
            require_stable: true,
            ..Default::default()
        };
        let answer = self.ask(To::Coordinator(COPIERS), &request, (7, 7)).await?;
        let partition = &answer.topics.first().ok_or(answer.error_code)?.partitions[0];
        Told::Offset(Offset(partition.committed_offset))
            .unless(answer.error_code)?
            .unless(partition.error_code)
    }

    /// Sends a `read_committed` fetch. During the faults, a third of these fetches go to a random broker, which
    /// may be a follower.
    async fn read(&mut self, (topic, partition): NamedPartition, offset: Offset) -> Answer {
        let TopicInfo { name, id, .. } = self.topic(topic);
        let partitions = vec![wire::FetchPartition {
            partition,
            fetch_offset: offset.0,
            partition_max_bytes: *self.client.rng.pick(&[400, 1 << 20]),
            ..Default::default()
        }];
        let request = wire::FetchRequest {
            isolation_level: 1,
            max_wait_ms: 30,
            min_bytes: 1,
            topics: vec![wire::FetchTopic { topic: name, topic_id: id, partitions }],
            ..Default::default()
        };
        let to = if self.client.rng.happens(330) && !self.client.world.is_calm() {
            To::Any
        } else {
            To::Leader((id, partition))
        };
        let answer = self.ask(to, &request, (4, i16::MAX)).await?;
        let data = &answer.responses.first().ok_or(answer.error_code)?.partitions[0];
        let aborted = data
            .aborted_transactions
            .iter()
            .flatten()
            .map(|of| (Offset(of.first_offset), ProducerId(of.producer_id)));
        Told::Read(Read {
            batches: data.records.clone().unwrap_or_default(),
            aborted: aborted.collect(),
            last_stable_offset: Offset(data.last_stable_offset),
            high_watermark: Offset(data.high_watermark),
        })
        .unless(data.error_code)
    }

    /// Checks that a transaction coordinator can describe every transactional id that it lists (O24).
    async fn survey(&mut self) {
        let to = To::Transaction("copier");
        let Some(listed) = self.client.ask(to, &wire::ListTransactionsRequest::default()).await else {
            return;
        };
        let transactional_ids =
            listed.transaction_states.into_iter().map(|listed| listed.transactional_id).collect();
        let Some(described) =
            self.client.ask(to, &wire::DescribeTransactionsRequest { transactional_ids }).await
        else {
            return;
        };
        if let Some(lost) = described
            .transaction_states
            .iter()
            .find(|state| state.error_code == ErrorCode::TransactionalIdNotFound)
        {
            self.client
                .world
                .history()
                .complain("O24", format!("{} is listed, and then not found", lost.transactional_id));
        }
    }
}
