//! Where a stream stands in each partition, and that as an event's id. The id is all the state that a stream has.
//!
//! An id is URL-safe Base64 of: a version, a checksum of the topic's id, two varints for each partition, and a checksum of all
//! that and of the [`IdScope`]. It grants nothing, so it needs no signature. Clients keep ids, so later releases must read them.

use super::Selection;
use crate::{Code, Problem};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use highwater_core::batch::crc32c;
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use highwater_core::time::Timestamp;

const VERSION: u8 = 1;

/// Asks ListOffsets for the oldest offset.
const LOG_START: Timestamp = Timestamp(-2);

/// Stands in place of the epoch if the number is a timestamp. Each step below it is one offset further back.
const LOOKUP: i32 = -2;

/// The version, the topic's checksum, and for each partition the difference from the previous number, with an epoch.
type Encoded = (u8, [u8; 4], Vec<(i64, i32)>);

/// Where a stream stands in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// The next offset to read, and the epoch of the leader who served what precedes it, if any. A later leader can tell by
    /// that epoch whether its log has those records (KIP-320).
    At(Offset, LeaderEpoch),
    /// At the offset that ListOffsets will give for this timestamp.
    Lookup(Timestamp),
    /// This many offsets before that one, but not before the start of the log.
    Before(Timestamp, i32),
}

impl Place {
    /// At the oldest record that is left.
    pub const EARLIEST: Self = Self::Lookup(LOG_START);

    /// At the beginning of a new partition. Unlike with [`Self::EARLIEST`], deleted records are a gap.
    pub const ZERO: Self = Self::At(Offset::ZERO, LeaderEpoch::NONE);
}

/// Where a stream stands in its partitions, in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cursor(pub Vec<(PartitionIndex, Place)>);

impl Cursor {
    /// Moves a partition that is being read to `offset`, and returns its new place.
    pub fn advance(&mut self, partition: PartitionIndex, offset: Offset) -> Option<Place> {
        let (_, place) = self.0.iter_mut().find(|(index, _)| *index == partition)?;
        if let Place::At(next, _) = place {
            *next = offset;
        }
        Some(*place)
    }
}

/// What an id is valid for: a cluster, a topic and a selection of partitions.
#[derive(Clone, Copy, Debug)]
pub struct IdScope {
    checksum: u32,
    incarnation: [u8; 4],
}

impl IdScope {
    pub fn new(cluster_id: &str, topic: &str, topic_id: TopicId, selection: &Selection) -> Self {
        let mut scope = format!("{cluster_id}/{topic}/").into_bytes();
        scope.extend(selection.named.iter().flat_map(|partition| partition.0.to_be_bytes()));
        Self { checksum: crc32c(&scope), incarnation: crc32c(&topic_id.0).to_be_bytes() }
    }

    /// The id from which a stream resumes at `cursor`.
    pub fn id(self, cursor: &Cursor) -> String {
        let mut previous = 0_i64;
        let places = cursor.0.iter().map(|(_, place)| {
            let (number, epoch) = match place {
                Place::At(offset, epoch) => (offset.0, epoch.0),
                Place::Lookup(time) => (time.0, LOOKUP),
                Place::Before(time, count) => (time.0, LOOKUP.saturating_sub(*count)),
            };
            (number.wrapping_sub(std::mem::replace(&mut previous, number)), epoch)
        });
        let encoded: Encoded = (VERSION, self.incarnation, places.collect());
        let mut bytes = postcard::to_allocvec(&encoded).expect("numbers can be written to memory");
        bytes.extend(self.seal(&bytes));
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Reads an id. `None` means that it belongs to an earlier topic of the same name. Partitions that were added since are
    /// not in the cursor.
    pub fn cursor(self, id: &str, partitions: &[PartitionIndex]) -> Result<Option<Cursor>, Problem> {
        let Some((VERSION, incarnation, numbers)) = self.unseal(id) else { return Err(foreign()) };
        if incarnation != self.incarnation {
            return Ok(None);
        }
        if numbers.len() > partitions.len() {
            let message = "The event id has partitions that this node does not know yet. Try again.";
            return Err(Problem::new(Code::Unavailable, message));
        }
        let mut cursor = Cursor::default();
        let mut number = 0_i64;
        for (partition, (difference, epoch)) in partitions.iter().zip(numbers) {
            number = number.wrapping_add(difference);
            let place = match epoch {
                LOOKUP => Place::Lookup(Timestamp(number)),
                ..LOOKUP => Place::Before(Timestamp(number), LOOKUP - epoch),
                _ => Place::At(Offset(number), LeaderEpoch(epoch)),
            };
            let is_valid = place == Place::EARLIEST || number >= 0;
            if !is_valid {
                return Err(foreign());
            }
            cursor.0.push((*partition, place));
        }
        Ok(Some(cursor))
    }

    fn seal(self, bytes: &[u8]) -> [u8; 4] {
        (crc32c(bytes) ^ self.checksum).to_be_bytes()
    }

    fn unseal(self, id: &str) -> Option<Encoded> {
        let bytes = URL_SAFE_NO_PAD.decode(id).ok()?;
        let (body, seal) = bytes.split_last_chunk::<4>()?;
        if *seal == self.seal(body) { postcard::from_bytes(body).ok() } else { None }
    }
}

fn foreign() -> Problem {
    Problem::new(
        Code::BadRequest,
        "The last event id is damaged, or belongs to another cluster, topic or list of partitions. Leave it out, and \
         choose the start with the parameter from.",
    )
}
