//! Double-ended iterators over the entries of a `SortedMap`.

use std::{slice, vec};

/// Iterates over the entries of a sequence of chunks. It replaces `Iterator::flatten`, which generates several
/// times as much code.
#[derive(Clone, Debug, Default)]
pub(super) struct FlattenChunks<Chunks, Entries> {
    /// The remaining entries of the chunk that `next` is reading. A chunk is one of the vectors in which a
    /// `SortedMap` stores its entries.
    pub(super) front: Entries,
    /// The chunks (vectors of map entries) that neither `next` nor `next_back` has started to read.
    pub(super) middle: Chunks,
    /// The remaining entries of the chunk that `next_back` is reading. A chunk is one of the vectors in which a
    /// `SortedMap` stores its entries.
    pub(super) back: Entries,
}

impl<Chunks, Entries> FlattenChunks<Chunks, Entries>
where
    Chunks: DoubleEndedIterator<Item: IntoIterator<IntoIter = Entries>>,
    Entries: DoubleEndedIterator + ExactSizeIterator + Default,
{
    pub(super) fn new(chunks: Chunks) -> Self {
        Self { front: Entries::default(), middle: chunks, back: Entries::default() }
    }

    fn next(&mut self) -> Option<Entries::Item> {
        while self.front.len() == 0 {
            match self.middle.next() {
                Some(chunk) => self.front = chunk.into_iter(),
                None => return self.back.next(),
            }
        }
        self.front.next()
    }

    fn next_back(&mut self) -> Option<Entries::Item> {
        while self.back.len() == 0 {
            match self.middle.next_back() {
                Some(chunk) => self.back = chunk.into_iter(),
                None => return self.front.next_back(),
            }
        }
        self.back.next_back()
    }
}

type BorrowedEntries<'a, T> = FlattenChunks<slice::Iter<'a, Vec<T>>, slice::Iter<'a, T>>;
type BorrowedEntriesMut<'a, T> = FlattenChunks<slice::IterMut<'a, Vec<T>>, slice::IterMut<'a, T>>;
type OwnedEntries<T> = FlattenChunks<vec::IntoIter<Vec<T>>, vec::IntoIter<T>>;

/// An iterator over the entries of a `SortedMap`, in key order.
#[derive(Debug)]
pub struct Iter<'a, K, V>(pub(super) BorrowedEntries<'a, (K, V)>);

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        let (key, value) = self.0.next()?;
        Some((key, value))
    }

    fn last(mut self) -> Option<Self::Item> {
        self.next_back()
    }
}

impl<K, V> DoubleEndedIterator for Iter<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        let (key, value) = self.0.next_back()?;
        Some((key, value))
    }
}

/// An iterator over the entries of a `SortedMap`, in key order, with mutable references to the values.
#[derive(Debug)]
pub struct IterMut<'a, K, V>(pub(super) BorrowedEntriesMut<'a, (K, V)>);

impl<'a, K, V> Iterator for IterMut<'a, K, V> {
    type Item = (&'a K, &'a mut V);

    fn next(&mut self) -> Option<Self::Item> {
        let (key, value) = self.0.next()?;
        Some((key, value))
    }
}

impl<K, V> DoubleEndedIterator for IterMut<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        let (key, value) = self.0.next_back()?;
        Some((key, value))
    }
}

/// An owning iterator over the entries of a `SortedMap`, in key order.
#[derive(Debug)]
pub struct IntoIter<K, V>(pub(super) OwnedEntries<(K, V)>);

impl<K, V> Iterator for IntoIter<K, V> {
    type Item = (K, V);

    fn next(&mut self) -> Option<(K, V)> {
        self.0.next()
    }
}

impl<K, V> DoubleEndedIterator for IntoIter<K, V> {
    fn next_back(&mut self) -> Option<(K, V)> {
        self.0.next_back()
    }
}
