//! The topic array that Produce and Fetch have in common. Each topic has a name or, from version 13, an id
//! (KIP-516), followed by its partitions. This module reads and writes the array without intermediate copies or
//! allocations.

use std::marker::PhantomData;

use bytes::Bytes;

use crate::Uuid;
use crate::field::{Field, Format};
use crate::reader::{DecodeError, Length, Reader};
use crate::writer::Writer;

/// The first version of Produce and Fetch that identifies topics by id.
pub(crate) const TOPIC_ID_VERSION_MIN: i16 = 13;

/// A topic's name or id, whichever the request's version uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicRef<'a> {
    /// The topic's name, which Produce and Fetch use before version 13.
    Name(&'a str),
    /// The topic's id, which Produce and Fetch use from version 13.
    Id(Uuid),
}

impl<'a> TopicRef<'a> {
    fn read(r: &mut Reader<'a>, format: Format) -> Result<Self, DecodeError> {
        if format.version >= TOPIC_ID_VERSION_MIN {
            return Ok(Self::Id(Uuid(r.take_array()?)));
        }
        let length = if format.flexible { Length::Compact } else { Length::Short };
        let n = r.length(length)?.ok_or(DecodeError::NullNotAllowed)?;
        Ok(Self::Name(r.text(n)?))
    }

    fn write(self, w: &mut Writer, format: Format) {
        match self {
            Self::Id(id) if format.version >= TOPIC_ID_VERSION_MIN => w.put(&id.0),
            Self::Name(name) if format.version < TOPIC_ID_VERSION_MIN => {
                w.put_length(if format.flexible { Length::Compact } else { Length::Short }, Some(name.len()));
                w.put(name.as_bytes());
            }
            other => panic!("version {} cannot name {other:?}", format.version),
        }
    }
}

fn array_length_encoding(format: Format) -> Length {
    if format.flexible { Length::Compact } else { Length::Int }
}

/// One partition entry of a Produce or Fetch request, together with its topic.
#[derive(Clone, Debug, PartialEq)]
pub struct RequestPartition<'a, T> {
    /// The zero-based index of the topic in the request's topic array.
    pub topic_index: usize,
    /// The name or id of the partition's topic.
    pub topic: TopicRef<'a>,
    /// The partition's entry in a Produce or Fetch request, such as its records or its fetch offset.
    pub partition: T,
}

/// The location of a validated topic array in a request frame.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct TopicArray {
    position: usize,
    format: Format,
    /// The number of topics in the Produce or Fetch request's topic array, including topics without partitions.
    pub(crate) count: usize,
}

impl TopicArray {
    /// Reads past the topic array of a Produce or Fetch request, whose partition entries have the type `T`, and
    /// returns its location. Checks that the array is well formed, so that later iterations over it cannot
    /// fail.
    pub(crate) fn validate<T: Field>(r: &mut Reader<'_>, format: Format) -> Result<Self, DecodeError> {
        let position = r.position();
        let mut iter = PartitionIter::<T>::start(r.clone(), format)?;
        let count = iter.topics_remaining;
        while iter.read_next()?.is_some() {}
        *r = iter.reader;
        Ok(Self { position, format, count })
    }

    pub(crate) fn partitions<'a, T: Field>(&self, frame: &'a Bytes) -> PartitionIter<'a, T> {
        PartitionIter::start(Reader::at_position(frame, self.position), self.format).expect(ALREADY_VALIDATED)
    }
}

const ALREADY_VALIDATED: &str = "the array was validated when the request was decoded";

/// An iterator that decodes the partitions of all topics in a Produce or Fetch request, in request order.
#[derive(Debug)]
pub struct PartitionIter<'a, T> {
    reader: Reader<'a>,
    format: Format,
    topics_remaining: usize,
    topics_started: usize,
    topic: TopicRef<'a>,
    partitions_remaining: usize,
    partition: PhantomData<T>,
}

impl<'a, T: Field> PartitionIter<'a, T> {
    fn start(mut reader: Reader<'a>, format: Format) -> Result<Self, DecodeError> {
        let topics_remaining =
            reader.length(array_length_encoding(format))?.ok_or(DecodeError::NullNotAllowed)?;
        Ok(Self {
            reader,
            format,
            topics_remaining,
            topics_started: 0,
            topic: TopicRef::Id(Uuid::ZERO),
            partitions_remaining: 0,
            partition: PhantomData,
        })
    }

    fn read_next(&mut self) -> Result<Option<RequestPartition<'a, T>>, DecodeError> {
        while self.partitions_remaining == 0 {
            if self.topics_started > 0 && self.format.flexible {
                self.reader.skip_tagged_fields()?;
            }
            if self.topics_remaining == 0 {
                // The last topic's tagged fields have been consumed, so a further call must not read them
                // again.
                self.topics_started = 0;
                return Ok(None);
            }
            self.topics_remaining -= 1;
            self.topics_started += 1;
            self.topic = TopicRef::read(&mut self.reader, self.format)?;
            self.partitions_remaining =
                self.reader.length(array_length_encoding(self.format))?.ok_or(DecodeError::NullNotAllowed)?;
        }
        self.partitions_remaining -= 1;
        let partition = T::read(&mut self.reader, self.format)?;
        Ok(Some(RequestPartition { topic_index: self.topics_started - 1, topic: self.topic, partition }))
    }
}

impl<'a, T: Field> Iterator for PartitionIter<'a, T> {
    type Item = RequestPartition<'a, T>;

    fn next(&mut self) -> Option<RequestPartition<'a, T>> {
        self.read_next().expect(ALREADY_VALIDATED)
    }
}

/// Writes the topic array of a Produce or Fetch response. The counts precede the elements on the wire, so the
/// caller announces the numbers of topics and partitions in advance. Panics if the caller then writes a
/// different number.
#[derive(Debug)]
pub(crate) struct TopicsWriter {
    format: Format,
    topics_remaining: usize,
    partitions_remaining: usize,
    in_topic: bool,
}

impl TopicsWriter {
    pub(crate) fn start(w: &mut Writer, format: Format, topics: usize) -> Self {
        w.put_length(array_length_encoding(format), Some(topics));
        Self { format, topics_remaining: topics, partitions_remaining: 0, in_topic: false }
    }

    pub(crate) fn topic(&mut self, w: &mut Writer, topic: TopicRef<'_>, partitions: usize) {
        self.end_topic(w);
        assert!(self.topics_remaining > 0, "more topics than announced");
        self.topics_remaining -= 1;
        self.in_topic = true;
        topic.write(w, self.format);
        w.put_length(array_length_encoding(self.format), Some(partitions));
        self.partitions_remaining = partitions;
    }

    /// Counts one partition of the response's current topic. Must be called before each partition is written.
    /// Panics if the topic already has the number of partitions that was passed to [`Self::topic`].
    pub(crate) fn partition(&mut self) {
        assert!(self.partitions_remaining > 0, "more partitions than announced");
        self.partitions_remaining -= 1;
    }

    pub(crate) fn end(&mut self, w: &mut Writer) {
        self.end_topic(w);
        assert_eq!(self.topics_remaining, 0, "fewer topics than announced");
    }

    fn end_topic(&mut self, w: &mut Writer) {
        assert_eq!(self.partitions_remaining, 0, "fewer partitions than announced");
        if std::mem::take(&mut self.in_topic) && self.format.flexible {
            w.put_uvarint(0);
        }
    }
}
