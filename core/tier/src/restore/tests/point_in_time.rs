//! Compares restores to a point in time with a model, for random logs with transactions and skewed clocks.

use super::*;
use highwater_core::batch::{BatchHeader, complete_batches, records};
use highwater_core::metadata::restoration::RETIRED_PRODUCER_BIT;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

/// One batch of a generated log.
#[derive(Clone, Debug)]
enum Write {
    Records { producer: Option<i64>, times: Vec<i64> },
    Marker { producer: i64, marker: TransactionMarker, time: i64 },
}

impl Write {
    fn times(&self) -> Vec<i64> {
        match self {
            Self::Records { times, .. } => times.clone(),
            Self::Marker { time, .. } => vec![*time],
        }
    }

    fn to_batch(&self, number: i32) -> ValidBatch {
        match *self {
            Self::Records { producer, ref times } => {
                let mut builder =
                    BatchBuilder::new(if times.len() % 2 == 0 { Codec::Lz4 } else { Codec::None });
                if let Some(id) = producer {
                    builder =
                        builder.idempotent(ProducerId(id), ProducerEpoch(0), Sequence(0)).transactional();
                }
                times.iter().for_each(|time| builder.push(Timestamp(*time), None, Some(b"value"), &[]));
                builder.build()
            }
            Self::Marker { producer, marker, time } => {
                let number =
                    TransactionNumber { coordinator_epoch: LeaderEpoch(3), number: Sequence(number) };
                marker.batch((ProducerId(producer), ProducerEpoch(0)), number, Timestamp(time))
            }
        }
    }
}

/// Generates a log whose timestamps rise with some skew, and which ends all of its transactions.
fn logs() -> impl Strategy<Value = Vec<Write>> {
    let step = (0..5, 1..3i64, prop::collection::vec(0..25i64, 1..4));
    prop::collection::vec(step, 1..16).prop_map(|steps| {
        let writes = steps.into_iter().zip(0..).map(|((kind, producer, skews), index)| {
            let times = Vec::from_iter(skews.iter().map(|skew| index * 10 + skew));
            match kind {
                0 => Write::Marker { producer, marker: TransactionMarker::Commit, time: times[0] },
                1 => Write::Marker { producer, marker: TransactionMarker::Abort, time: times[0] },
                _ => Write::Records { producer: (kind > 2).then_some(producer), times },
            }
        });
        writes
            .chain([1, 2].map(|producer| Write::Marker {
                producer,
                marker: TransactionMarker::Commit,
                time: 190,
            }))
            .collect()
    })
}

/// Returns the offsets that a `read_committed` consumer must get, if the backup has the first `saved` writes.
fn model(log: &[Write], saved: usize, at: i64) -> Vec<i64> {
    let all = log
        .iter()
        .enumerate()
        .flat_map(|(index, write)| write.times().into_iter().map(move |time| (index, time)));
    let mut open: SortedMap<Option<i64>, Vec<i64>> = SortedMap::new();
    let mut visible = Vec::new();
    for ((index, _), offset) in all.take_while(|(index, time)| *index < saved || *time <= at).zip(0..) {
        match log[index] {
            Write::Records { producer, .. } => open.entry(producer).or_default().push(offset),
            Write::Marker { producer, marker, .. } => {
                let ended = open.remove(&Some(producer)).unwrap_or_default();
                if marker == TransactionMarker::Commit {
                    visible.extend(ended);
                }
            }
        }
    }
    visible.extend(open.remove(&None).unwrap_or_default());
    visible.sort_unstable();
    visible
}

fn point_at(at: i64, next: Option<MetadataImage>) -> PointInTime {
    let mut uploads = crate::history::UploadFilter::default();
    uploads.add_generation(0, None);
    PointInTime { at: Timestamp(at), uploads, next, is_latest: false }
}

impl LostCluster {
    /// Plans a restore to `at` of a topic with one partition for each log. The backup has `saved` writes of each.
    fn plan_at(
        &mut self,
        logs: &[Vec<Write>],
        saved: usize,
        at: i64,
        options: RestoreOptions,
    ) -> RestorePlan {
        let partitions = self.topic("orders", logs.len() as i32, &[]);
        let mut state = RestoreState { image: self.image.clone(), ..RestoreState::default() };
        for (&partition, log) in partitions.iter().zip(logs) {
            let batches = Vec::from_iter(log.iter().zip(0..).map(|(write, number)| write.to_batch(number)));
            if saved > 0 {
                self.save(partition, &batches, saved);
                state
                    .image
                    .replay(&Record::Pointer { partition, pointer: *self.image.pointer(partition).unwrap() });
            }
            for uploaded in [saved.midpoint(log.len()).max(1), log.len()] {
                self.save(partition, &batches, uploaded);
            }
        }
        let point = point_at(at, None);
        self.plan_copy(state, &point, options)
    }

    /// Plans a restore to `at` of a log whose `deleted` writes follow the backup, and were never uploaded.
    fn plan_across(
        &mut self,
        log: &[Write],
        deleted: Range<usize>,
        at: i64,
        options: RestoreOptions,
    ) -> RestorePlan {
        let partition = self.topic("orders", 1, &[])[0];
        let batches = Vec::from_iter(log.iter().zip(0..).map(|(write, number)| write.to_batch(number)));
        self.save(partition, &batches, deleted.start);
        let state = RestoreState { image: self.image.clone(), ..RestoreState::default() };
        self.save_range(partition, &batches, deleted.end..log.len());
        let next = Some(self.image.clone());
        self.plan_copy(state, &point_at(at, next), options)
    }

    fn plan_copy(
        &self,
        mut state: RestoreState,
        point: &PointInTime,
        options: RestoreOptions,
    ) -> RestorePlan {
        let scope = RestoreScope::Topic(self.image.topic("orders").unwrap().id, "copy");
        let progress = RestoreProgress::default();
        run_ready(state.advance(&self.store, point, scope, options, &progress)).unwrap();
        let plan = run_ready(plan(&self.store, &state, scope, options, &progress)).unwrap();
        assert_eq!(plan.damage, []);
        run_ready(plan.write_repairs(&self.store)).unwrap();
        plan
    }

    /// Returns the visible offsets of a restored partition, and the producers that a leader would know. Asserts that
    /// the footers, which cold reads use, agree with the markers, which a downloaded log uses.
    fn read_committed(&self, plan: &RestorePlan, index: usize) -> (Vec<i64>, Vec<ProducerId>) {
        let topic = &plan.restoration.topics[0];
        let partition = TopicPartition { topic_id: topic.id, partition: PartitionIndex(index as i32) };
        let Some(pointer) = topic.partitions[index].pointer else { return Default::default() };
        let no_objects = RepairObjects::new();
        let progress = RestoreProgress::default();
        let mut reader = PartitionObjectReader::new(&self.store, &no_objects, &progress, "copy", partition);
        let manifest = run_ready(reader.manifest(pointer.manifest.unwrap(), &pointer)).unwrap().unwrap();
        let is_aborted = |aborted: Vec<highwater_core::replica::AbortedTxn>, batch: &BatchHeader| {
            aborted.iter().any(|range| range.producer_id == batch.producer_id)
        };
        let mut replayed = Producers::new();
        let mut batches = Vec::new();
        for entry in run_ready(reader.flatten(&manifest.entries, pointer.start)).unwrap() {
            let footer = run_ready(reader.chunk(&entry)).unwrap().unwrap().footer;
            for (header, batch) in
                complete_batches(run_ready(reader.verified_batches(&entry)).unwrap().unwrap())
            {
                replayed.observe(&header, BatchContent::from_batch(&header, &batch));
                batches.push((
                    header,
                    batch,
                    is_aborted(footer.aborted_within(header.base_offset, header.next_offset()), &header),
                ));
            }
        }
        assert_eq!(replayed.first_unstable_offset(), None);
        let mut visible = Vec::new();
        for (header, batch, is_hidden) in
            batches.iter().filter(|(header, ..)| !header.attributes.is_control())
        {
            assert_eq!(
                *is_hidden,
                is_aborted(replayed.aborted().overlapping(header.base_offset, header.next_offset()), header)
            );
            if !is_hidden {
                visible.extend(records(batch).unwrap().map(|record| record.unwrap().offset.0));
            }
        }
        let producers = if pointer.is_tiered() { manifest.producer_snapshot.producers } else { replayed };
        (visible, producers.iter().map(|(id, _)| id).collect())
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, rng_seed: RngSeed::Fixed(76), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_restore_and_its_copy_have_the_records_that_were_committed_at_the_time(
        log in logs(), saved in 0..8usize, at in 0..200i64, download_all: bool,
    ) {
        let saved = saved.min(log.len());
        let options = RestoreOptions { download_all, ..OPTIONS };
        let expected = model(&log, saved, at);
        let mut lost = LostCluster::default();
        let mut plan = lost.plan_at(&[log], saved, at, options);
        prop_assert_eq!(&lost.read_committed(&plan, 0).0, &expected);

        plan.rename_topic_id(TopicId([77; 16]));
        let store = &lost.store;
        let progress = &RestoreProgress::default();
        run_ready(plan.copy(CopyParams { source: store, target: store, options, progress, is_same_store: true, catalog: None })).unwrap();
        let (visible, producers) = lost.read_committed(&plan, 0);
        prop_assert_eq!(visible, expected);
        prop_assert!(producers.iter().all(|id| id.0 >= RETIRED_PRODUCER_BIT), "{producers:?}");
    }

    #[test]
    fn a_restore_continues_after_records_that_were_deleted_before_their_upload(
        before in logs(), count in 1..4i64, after in logs(), at in 0..200i64, download_all: bool,
    ) {
        let start = before.iter().map(|write| write.times().len() as i64).sum::<i64>();
        let deleted = before.len()..before.len() + 1;
        let log = [before, vec![Write::Records { producer: None, times: vec![0; count as usize] }], after].concat();
        // The time of the upload proves that the deletion preceded `WRITE_TIME`.
        for (at, missing) in [(at, start..start + count), (WRITE_TIME.0, 0..start + count)] {
            let mut lost = LostCluster::default();
            let plan = lost.plan_across(&log, deleted.clone(), at, RestoreOptions { download_all, ..OPTIONS });
            let mut expected = model(&log, deleted.start, at);
            expected.retain(|offset| !missing.contains(offset));
            prop_assert_eq!(lost.read_committed(&plan, 0).0, expected);

            let cut = plan.partitions[0].cut.as_ref().unwrap();
            let gap = (missing.start > 0).then_some(Offset(missing.start)..Offset(missing.end));
            prop_assert_eq!(cut.deleted_offsets.first(), gap.as_ref());
            prop_assert_eq!(cut.later_start.is_some(), gap.is_some());
            prop_assert!(!cut.was_compacted && plan.partitions[0].gaps.is_empty());
        }
    }
}

#[test]
fn a_transaction_keeps_its_outcome_if_its_marker_was_deleted_before_the_upload() {
    use TransactionMarker::{Abort, Commit};
    for (outcomes, expected) in [([Abort, Commit], [2]), ([Commit, Abort], [0])] {
        let log = outcomes.map(|marker| {
            [
                Write::Records { producer: Some(1), times: vec![10] },
                Write::Marker { producer: 1, marker, time: 10 },
            ]
        });
        let mut lost = LostCluster::default();
        let plan =
            lost.plan_across(&log.concat(), 1..2, 20, RestoreOptions { download_all: true, ..OPTIONS });
        assert_eq!(lost.read_committed(&plan, 0).0, expected);
    }
}

#[test]
fn a_time_between_the_markers_of_a_transaction_does_not_tear_it() {
    let logs = [20, 22].map(|time| {
        vec![
            Write::Records { producer: Some(1), times: vec![10] },
            Write::Marker { producer: 1, marker: TransactionMarker::Commit, time },
        ]
    });
    for (at, expected) in [(19, &[][..]), (21, &[0]), (22, &[0])] {
        let mut lost = LostCluster::default();
        let plan = lost.plan_at(&logs, 0, at, OPTIONS);
        assert_eq!([0, 1].map(|index| lost.read_committed(&plan, index).0), [expected; 2], "at {at}");
    }
}

#[test]
fn a_recreated_topic_replaces_its_namesake_unless_that_has_a_later_record() {
    let log = |time| [Write::Records { producer: None, times: vec![time] }.to_batch(0)];
    for (old_time, expected) in [(10, 1), (40, 0)] {
        let mut lost = LostCluster::default();
        let old = lost.topic("orders", 1, &[])[0];
        let mut state = RestoreState { image: lost.image.clone(), ..RestoreState::default() };
        lost.save(old, &log(old_time), 1);
        // The fixture derives ids from the number of topics.
        lost.topic("empty", 1, &[]);
        let spare = lost.topic("spare", 1, &[])[0];
        lost.topic("other", 1, &[]);
        [old, spare].iter().for_each(|it| lost.replay(&Record::RemoveTopic { id: it.topic_id }));
        let new = lost.topic("orders", 1, &[])[0];
        lost.save(new, &log(20), 1);

        let point = point_at(30, Some(lost.image));
        run_ready(state.advance(
            &lost.store,
            &point,
            RestoreScope::Cluster,
            OPTIONS,
            &RestoreProgress::default(),
        ))
        .unwrap();
        assert_eq!(state.image.topic("orders").unwrap().id, [old, new][expected].topic_id);
    }
}

#[test]
fn further_uploads_matter_only_if_a_log_reaches_the_end_of_the_store() {
    let logs = [20, 30].map(|time| vec![Write::Records { producer: None, times: vec![10, time] }]);
    assert!(LostCluster::default().plan_at(&logs, 0, 15, OPTIONS).is_cut_everywhere());
    assert!(!LostCluster::default().plan_at(&logs, 0, 25, OPTIONS).is_cut_everywhere());
}

#[test]
fn earlier_records_are_found_in_the_chunks_after_the_cut() {
    for (chunks, expected) in [
        ([[90, 90], [10, 30], [30, 30]], true),
        ([[90, 90], [30, 30], [10, 20]], true),
        ([[10, 10], [10, 90], [30, 10]], true),
        ([[10, 10], [90, 90], [21, 30]], false),
    ] {
        let log = chunks.map(|times| Write::Records { producer: None, times: times.to_vec() });
        let plan = LostCluster::default().plan_at(&[log.to_vec()], 0, 20, OPTIONS);
        assert_eq!(plan.partitions[0].cut.as_ref().unwrap().omits_earlier_records, expected, "{chunks:?}");
    }
}

#[test]
fn a_copy_loses_records_only_to_a_retention_that_the_operator_has_chosen() {
    for (bytes, is_chosen, expected) in [("1", false, "-1"), ("1", true, "1"), ("9000", false, "9000")] {
        let log = vec![Write::Records { producer: None, times: vec![WRITE_TIME.0] }; 2];
        let mut plan = LostCluster::default().plan_at(&[log], 0, WRITE_TIME.0, OPTIONS);
        let limit = [("retention.bytes".to_owned(), bytes.to_owned())];
        plan.restoration.conditions.now = Some(WRITE_TIME);
        plan.restoration.topics[0].settings.extend(limit.clone());
        plan.lift_retention(if is_chosen { &limit } else { &[] });
        let settings = &plan.restoration.topics[0].settings;
        assert_eq!(settings["retention.bytes"], expected);
        assert!(!settings.contains_key("retention.ms"));
    }
}

#[test]
fn only_a_restore_to_a_chosen_time_keeps_the_values_that_compaction_has_removed_since_the_backup() {
    for (is_latest, expected) in [(true, vec![1, 3]), (false, vec![0, 1, 3])] {
        let mut lost = LostCluster::default();
        let partition = lost.topic("orders", 1, &[("cleanup.policy", "compact")])[0];
        let log = plain_batches(4);
        lost.save(partition, &log, 2);
        let state = RestoreState { image: lost.image.clone(), ..RestoreState::default() };
        // Offset 2 stands for the tombstone of the value at offset 0.
        lost.save_compacted(partition, &log, 0..4, &[0, 2]);

        let plan = lost.plan_copy(state, &PointInTime { is_latest, ..point_at(WRITE_TIME.0, None) }, OPTIONS);
        assert_eq!(lost.read_committed(&plan, 0).0, expected);
    }
}
