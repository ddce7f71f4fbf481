//! Property tests that compare `SortedMap` and `SortedSet` with the standard library's B-trees, operation by
//! operation.

use super::map::CHUNK_ENTRIES_MAX;
use super::{SortedMap, SortedSet};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeBounds};

/// The number of distinct keys from which the generated operations choose: small enough for keys to repeat, and
/// large enough to fill about a dozen of the map's chunks.
const KEYS: u16 = 700;

#[derive(Clone, Debug)]
enum MapOperation {
    /// Inserts consecutive keys, given as the first key and a count, so that chunks fill up.
    Insert(u16, u16),
    Remove(u16, u16),
    Increment(u16),
    PopFirst,
    PopFirstBelow(u16),
    PopLast,
    RetainMultiples(u16),
    TakeBetween(u16, u16),
    SplitAndAppend(u16),
    /// Iterates over a key range. Each bit of the `u32` selects the end from which the next entry is read.
    Range(Bound<u16>, Bound<u16>, u32),
}

fn any_operation() -> impl Strategy<Value = MapOperation> {
    let bound = || prop_oneof![1 => Just(Bound::Unbounded), 3 => (0..KEYS).prop_map(Bound::Included), 3 => (0..KEYS).prop_map(Bound::Excluded)];
    prop_oneof![
        8 => (0..KEYS, 1..100_u16).prop_map(|(first, count)| MapOperation::Insert(first, count)),
        4 => (0..KEYS, 1..100_u16).prop_map(|(first, count)| MapOperation::Remove(first, count)),
        4 => (0..KEYS).prop_map(MapOperation::Increment),
        2 => Just(MapOperation::PopFirst),
        1 => (0..KEYS).prop_map(MapOperation::PopFirstBelow),
        2 => Just(MapOperation::PopLast),
        1 => (1..40_u16).prop_map(MapOperation::RetainMultiples),
        1 => (0..KEYS, 0..KEYS).prop_map(|(from, to)| MapOperation::TakeBetween(from, to)),
        2 => (0..KEYS).prop_map(MapOperation::SplitAndAppend),
        6 => (bound(), bound(), any::<u32>()).prop_map(|(start, end, ends)| MapOperation::Range(start, end, ends)),
    ]
}

/// Drains `entries` from both ends. Successive bits of `ends` select the front (0) or the back (1).
fn from_both_ends<T>(mut entries: impl DoubleEndedIterator<Item = T>, mut ends: u32) -> Vec<T> {
    let next = || {
        ends = ends.rotate_left(1);
        if ends & 1 == 0 { entries.next() } else { entries.next_back() }
    };
    std::iter::from_fn(next).collect()
}

fn assert_same(map: &SortedMap<u16, usize>, model: &BTreeMap<u16, usize>) {
    assert_eq!(map.len(), model.len());
    assert!(map.iter().eq(model), "{map:?}");
    assert_eq!(map.first_key_value(), model.first_key_value());
    assert_eq!(map.last_key_value(), model.last_key_value());
    assert!(map.chunks.iter().all(|chunk| chunk.len() <= CHUNK_ENTRIES_MAX));
    assert!(map.chunks.len() <= 1 || map.chunks.iter().all(|chunk| !chunk.is_empty()));
}

fn apply_operation(
    operation: MapOperation,
    value: usize,
    map: &mut SortedMap<u16, usize>,
    model: &mut BTreeMap<u16, usize>,
) {
    match operation {
        MapOperation::Insert(first, count) => {
            for key in first..first + count {
                assert_eq!(map.insert(key, value), model.insert(key, value));
            }
        }
        MapOperation::Remove(first, count) => {
            for key in first..first + count {
                assert_eq!(map.get(&key), model.get(&key));
                assert_eq!(map.remove(&key), model.remove(&key));
            }
        }
        MapOperation::Increment(key) => {
            *map.entry(key).and_modify(|value| *value += 2).or_default() += 1;
            *model.entry(key).and_modify(|value| *value += 2).or_default() += 1;
        }
        MapOperation::PopFirst => assert_eq!(map.pop_first(), model.pop_first()),
        MapOperation::PopFirstBelow(end) => {
            assert_eq!(map.pop_first_if(|key| *key < end), model.extract_if(..end, |_, _| true).next());
        }
        MapOperation::PopLast => assert_eq!(map.pop_last(), model.pop_last()),
        MapOperation::RetainMultiples(divisor) => {
            map.retain(|key, _| key % divisor == 0);
            model.retain(|key, _| key % divisor == 0);
        }
        MapOperation::TakeBetween(from, to) => {
            let is_between = |key: &u16, _: &mut usize| (from..to).contains(key);
            assert_eq!(map.take_if(is_between), Vec::from_iter(model.extract_if(.., is_between)));
        }
        MapOperation::SplitAndAppend(key) => {
            let mut upper = map.split_off(&key);
            let mut model_upper = model.split_off(&key);
            assert_same(map, model);
            assert_same(&upper, &model_upper);
            map.append(&mut upper);
            model.append(&mut model_upper);
        }
        MapOperation::Range(start, end, ends) => {
            let is_inside = |key: &u16| (start, end).contains(key);
            let expected = from_both_ends(model.iter().filter(|(key, _)| is_inside(key)), ends);
            assert_eq!(from_both_ends(map.range((start, end)), ends), expected);
            map.range_mut((start, end)).for_each(|(_, value)| *value += 1);
            model.iter_mut().filter(|(key, _)| is_inside(key)).for_each(|(_, value)| *value += 1);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: RngSeed::Fixed(41), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_map_behaves_as_a_btree_map(operations in prop::collection::vec(any_operation(), 0..120), ends: u32) {
        let mut map = SortedMap::new();
        let mut model = BTreeMap::new();
        for (value, operation) in operations.into_iter().enumerate() {
            apply_operation(operation, value, &mut map, &mut model);
            assert_same(&map, &model);
        }
        // Maps with the same entries are equal even if their chunks differ.
        assert_eq!(map, map.clone().into_iter().rev().collect());
        assert_eq!(format!("{map:?}"), format!("{model:?}"));

        // Snapshots and peer frames contain maps that earlier releases serialised as B-trees.
        let bytes = postcard::to_vec(&model).unwrap();
        assert_eq!(postcard::to_vec(&map).unwrap(), bytes);
        assert_eq!(postcard::from_bytes::<SortedMap<u16, usize>>(&bytes).unwrap(), map);
        assert_eq!(from_both_ends(map.into_iter(), ends), from_both_ends(model.into_iter(), ends));
    }

    #[test]
    fn a_set_behaves_as_a_btree_set(
        a in prop::collection::vec(0..8_u8, 0..8),
        b in prop::collection::vec(0..8_u8, 0..16),
    ) {
        let [set_a, set_b] = [&a, &b].map(|members| SortedSet::from_iter(members.iter().copied()));
        let [model_a, model_b] = [a, b].map(BTreeSet::from_iter);
        assert!(set_a.difference(&set_b).eq(model_a.difference(&model_b)));
        assert_eq!(set_a.is_subset(&set_b), model_a.is_subset(&model_b));
        assert_eq!(set_a.cmp(&set_b), model_a.cmp(&model_b));
        assert_eq!(format!("{set_a:?}"), format!("{model_a:?}"));

        let bytes = postcard::to_vec(&model_a).unwrap();
        assert_eq!(postcard::to_vec(&set_a).unwrap(), bytes);
        assert_eq!(postcard::from_bytes::<SortedSet<u8>>(&bytes).unwrap(), set_a);
    }
}

#[test]
fn ascending_inserts_fill_chunks_and_removals_merge_them() {
    let entries = 100 * CHUNK_ENTRIES_MAX;
    let mut map: SortedMap<usize, ()> = (0..entries).map(|key| (key, ())).collect();
    assert_eq!(map.chunks.len(), 100);
    for key in (0..entries).filter(|key| key % CHUNK_ENTRIES_MAX != 0) {
        map.remove(&key);
    }
    assert_eq!(map.len(), 100);
    assert!(map.chunks.len() <= 8, "{} chunks for 100 entries", map.chunks.len());
}
