//! Checks with a million malformed requests that no decoder panics or allocates more memory than the input size
//! justifies.
//!
//! The limit is the reader's own guarantee: arrays stay within [`Reader::memory_max`], and strings and byte
//! fields are copies of the input, so together they are no larger than the input. This test binary's global
//! allocator counts the allocated bytes per thread.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use crate::common::{MessageCodec, MessageGenerator, codecs};
use bytes::Bytes;
use highwater_protocol::messages::{MetadataRequest, MetadataRequestTopic};
use highwater_protocol::{Api, DecodeError, IncomingRequest, Message, Reader, RequestError};

thread_local! {
    static ALLOCATED_BYTES: Cell<isize> = const { Cell::new(0) };
    static PEAK_ALLOCATED_BYTES: Cell<isize> = const { Cell::new(0) };
}

struct CountingAllocator;

fn track_allocation(delta_bytes: isize) {
    ALLOCATED_BYTES.set(ALLOCATED_BYTES.get() + delta_bytes);
    PEAK_ALLOCATED_BYTES.set(PEAK_ALLOCATED_BYTES.get().max(ALLOCATED_BYTES.get()));
}

// SAFETY: every call is forwarded unchanged to the system allocator.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        track_allocation(layout.size() as isize);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        track_allocation(-(layout.size() as isize));
        unsafe { System.dealloc(ptr, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// Runs `work`, and returns its result and the peak number of bytes that it had allocated.
fn measure<T>(work: impl FnOnce() -> T) -> (T, usize) {
    ALLOCATED_BYTES.set(0);
    PEAK_ALLOCATED_BYTES.set(0);
    let result = work();
    (result, usize::try_from(PEAK_ALLOCATED_BYTES.get()).expect("the peak starts at 0"))
}

/// Returns the most bytes that a decoder may allocate for an input of `len` bytes.
fn allocation_limit(len: usize) -> usize {
    Reader::memory_max(len) + len
}

/// A small pseudorandom generator (xorshift64*). Tests use a fixed seed, so failures are reproducible.
struct XorShiftRng(u64);

impl XorShiftRng {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        self.0.wrapping_mul(0x2545_f491_4f6c_dd1d)
    }

    fn next_below(&mut self, n: usize) -> usize {
        (self.next() >> 33) as usize % n.max(1)
    }

    fn bytes(&mut self, n: usize) -> Vec<u8> {
        (0..n).map(|_| self.next() as u8).collect()
    }
}

/// Encoded boundary values that `mutate` writes into a message to corrupt its lengths and counts.
const EXTREME_LENGTHS: [&[u8]; 12] = [
    b"\x7f\xff\xff\xff",
    b"\x7f\xff\xff\xf0",
    b"\xff\xff\xff\xff",
    b"\xff\xff\xff\xfe",
    b"\x80\0\0\0",
    b"\0\x10\0\0",
    b"\0\0\x10\0",
    b"\x7f\xff",
    b"\xff\xff",
    b"\xff\xff\xff\xff\x0f",
    b"\xff\xff\xff\xff\xff\x01",
    b"\x80\x80\x01",
];

fn mutate(message: &mut Vec<u8>, random: &mut XorShiftRng) {
    let position = random.next_below(message.len() + 1);
    match random.next_below(8) {
        0 if position < message.len() => message[position] ^= 1 << random.next_below(8),
        1 if position < message.len() => {
            message[position] = [0, 1, 2, 0x7f, 0x80, 0xff][random.next_below(6)];
        }
        2 | 3 => {
            let length = EXTREME_LENGTHS[random.next_below(EXTREME_LENGTHS.len())];
            let end = (position + length.len()).min(message.len());
            message.splice(position..end, length.iter().copied());
        }
        4 => message.truncate(position),
        5 => {
            let n = random.next_below(9);
            message.splice(position..position, random.bytes(n));
        }
        6 => {
            // Repeat a slice many times, to resemble the elements of a long array.
            let part = message[position..(position + 1 + random.next_below(12)).min(message.len())].to_vec();
            message.splice(position..position, part.repeat(random.next_below(40)));
        }
        _ => {
            let n = random.next_below(40);
            message.truncate(position);
            message.extend(random.bytes(n));
        }
    }
}

/// Prefixes `body` with a request header. Returns `None` unless `codec` is the request of an advertised API.
fn frame(codec: &MessageCodec, version: i16, body: &[u8]) -> Option<Bytes> {
    let key = codec.key.filter(|_| codec.is_request)?;
    Api::for_key(key)?.advertised?;
    let mut frame = Vec::with_capacity(body.len() + 12);
    frame.extend(key.code().to_be_bytes());
    frame.extend(version.to_be_bytes());
    frame.extend(b"\0\0\0\x07\xff\xff");
    if codec.flexible.contains(version) {
        frame.push(0);
    }
    frame.extend(body);
    Some(frame.into())
}

/// Decodes `body` with `codec` and returns the result.
///
/// # Panics
///
/// Panics if decoding exceeds the allocation limit, or if a second round of decoding and encoding changes the
/// bytes. For a request of an advertised API, also panics if `IncomingRequest::decode` disagrees with `codec`
/// on whether the input is valid, unless `codec` rejects it as `TooLarge`.
fn check_decoders(codec: &MessageCodec, version: i16, body: Vec<u8>) -> Result<(), DecodeError> {
    let body = Bytes::from(body);
    let (decoded, peak_bytes) = measure(|| (codec.decode)(&body, version));
    assert!(
        peak_bytes <= allocation_limit(body.len()),
        "{} {version} allocated {peak_bytes} bytes for {body:?}",
        codec.name
    );
    if decoded.is_ok() {
        let once = (codec.reencode)(&body, version).expect("the body was just decoded").bytes;
        let twice = (codec.reencode)(&once, version).expect("an encoded message can be decoded").bytes;
        assert_eq!(once, twice, "{} {version}", codec.name);
    }
    if let Some(frame) = frame(codec, version, &body) {
        let (incoming, peak_bytes) = measure(|| IncomingRequest::decode(&frame));
        assert!(
            peak_bytes <= allocation_limit(frame.len()),
            "{} {version} allocated {peak_bytes} bytes for {frame:?}",
            codec.name
        );
        match decoded {
            // A zero-copy view allocates nothing, so it may accept a message that is too large for the derived
            // decoder.
            Err(DecodeError::TooLarge) => {}
            Err(_) => {
                assert!(matches!(incoming, Err(RequestError::Malformed(_))), "{} {version}", codec.name);
            }
            Ok(()) => assert!(incoming.is_ok(), "{} {version}: {incoming:?} for {frame:?}", codec.name),
        }
    }
    decoded
}

/// Generates `inputs` valid messages, taking each version of each of `codecs` in turn, corrupts them at random,
/// and checks them with `check_decoders`. Returns the number of messages that still decoded successfully.
fn check_mutations(codecs: &[MessageCodec], inputs: usize, seed: u64) -> usize {
    let mut random = XorShiftRng(seed);
    let codec_versions: Vec<_> =
        codecs.iter().flat_map(|codec| codec.versions.iter().map(move |v| (codec, v))).collect();
    let mut accepted = 0;
    let mut choices = Vec::new();
    for i in 0..inputs {
        let (codec, version) = codec_versions[i % codec_versions.len()];
        if i % (4 * codec_versions.len()) < codec_versions.len() {
            let n = random.next_below(200);
            choices = random.bytes(n);
        }
        let mut message = MessageGenerator::message(codec, version, &choices, false);
        for _ in 0..=random.next_below(3) {
            mutate(&mut message, &mut random);
        }
        accepted += usize::from(check_decoders(codec, version, message).is_ok());
    }
    accepted
}

#[test]
fn a_million_malformed_requests_cause_no_panic_or_excess_allocation() {
    let requests: Vec<_> = codecs().into_iter().filter(|codec| codec.is_request).collect();
    let accepted = check_mutations(&requests, 1_000_000, 1);
    // If nearly all or nearly none were accepted, the mutations would be too weak or too destructive to test
    // anything.
    assert!((50_000..950_000).contains(&accepted), "{accepted} were accepted");
}

#[test]
fn malformed_responses_and_records_cause_no_panic_or_excess_allocation() {
    let others: Vec<_> = codecs().into_iter().filter(|codec| !codec.is_request).collect();
    let accepted = check_mutations(&others, 200_000, 2);
    assert!((10_000..190_000).contains(&accepted), "{accepted} were accepted");
}

#[test]
fn long_arrays_of_empty_elements_stay_within_the_limit() {
    for codec in codecs() {
        for version in codec.versions.iter() {
            let mut array_indexes = 0..;
            while let Some(message) =
                MessageGenerator::long_array(&codec, version, array_indexes.next().unwrap(), 3000)
            {
                match check_decoders(&codec, version, message) {
                    Ok(()) | Err(DecodeError::TooLarge) => {}
                    Err(e) => panic!("{} version {version}: {e}", codec.name),
                }
            }
        }
    }
}

#[test]
fn a_large_message_of_empty_elements_is_rejected() {
    let topics = |n| {
        let topic = MetadataRequestTopic { name: Some(String::new()), ..Default::default() };
        MetadataRequest { topics: Some(vec![topic; n]), ..Default::default() }.to_bytes(9).unwrap()
    };
    let decode = |bytes: &Bytes| measure(|| MetadataRequest::from_bytes(bytes, 9).map(drop));
    let small = topics(1_000);
    let (decoded, peak_bytes) = decode(&small);
    assert_eq!(decoded, Ok(()));
    assert!(peak_bytes > 10 * small.len(), "the allocator counted {peak_bytes} bytes");
    let large = topics(1_000_000);
    let (decoded, peak_bytes) = decode(&large);
    assert_eq!(decoded, Err(DecodeError::TooLarge));
    assert!(peak_bytes < 1024, "rejected only after allocating {peak_bytes} bytes");
}

#[test]
fn an_inflated_array_length_allocates_nothing() {
    // These 4 bytes make the kafka-protocol crate try to allocate 155 GB.
    let (decoded, peak_bytes) =
        measure(|| MetadataRequest::from_bytes(&Bytes::from_static(b"\x7f\xff\xff\xf0"), 5));
    assert_eq!((decoded, peak_bytes), (Err(DecodeError::Truncated), 0));
}
