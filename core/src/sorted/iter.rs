//! Walks over the chunks of a map, from either end.

use std::{slice, vec};

/// As `Iterator::flatten`, which takes several times the code.
#[derive(Clone, Debug, Default)]
pub(super) struct Flat<Chunks, Entries> {
    /// What is left of the first chunk.
    pub(super) front: Entries,
    /// The chunks between the first and the last.
    pub(super) middle: Chunks,
    /// What is left of the last chunk.
    pub(super) back: Entries,
}

impl<Chunks, Entries> Flat<Chunks, Entries>
where
    Chunks: DoubleEndedIterator<Item: IntoIterator<IntoIter = Entries>>,
    Entries: DoubleEndedIterator + ExactSizeIterator + Default,
{
    pub(super) fn whole(chunks: Chunks) -> Self {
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

type Borrowed<'a, T> = Flat<slice::Iter<'a, Vec<T>>, slice::Iter<'a, T>>;
type BorrowedMut<'a, T> = Flat<slice::IterMut<'a, Vec<T>>, slice::IterMut<'a, T>>;
type Owned<T> = Flat<vec::IntoIter<Vec<T>>, vec::IntoIter<T>>;

/// Entries of a map, in the order of their keys.
#[derive(Debug)]
pub struct Iter<'a, K, V>(pub(super) Borrowed<'a, (K, V)>);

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

/// Entries of a map whose values may be changed, in the order of their keys.
#[derive(Debug)]
pub struct IterMut<'a, K, V>(pub(super) BorrowedMut<'a, (K, V)>);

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

/// The entries of a map that is given up, in the order of their keys.
#[derive(Debug)]
pub struct IntoIter<K, V>(pub(super) Owned<(K, V)>);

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
