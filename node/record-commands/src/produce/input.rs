//! Reads the input on a thread of its own, because reading may block for ever.

use bytes::Bytes;
use highwater_command_support::output::note;
use highwater_input::text::{self, BomStrippingReader};
use highwater_operations::CliError;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

/// A longer record is a mistake, because no broker accepts it.
const RECORD_BYTES_MAX: usize = 256 << 20;
/// The size of one read. A chunk consists of the records that one read completes.
const CHUNK_BYTES: usize = 64 << 10;
/// The reader and the sender each hold one more chunk, and each chunk can start with a record of [`RECORD_BYTES_MAX`].
const QUEUED_CHUNKS_MAX: usize = 1;
/// How long the reader withholds a pipe's unterminated last record. Ctrl-C also kills the pipe's writer, perhaps in the
/// middle of a record. The delay lets the command notice the signal before it would send the truncated record.
const PIPE_END_DELAY: Duration = Duration::from_millis(50);

/// How the input becomes records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    /// Each line is a record. Strips line endings (LF or CR LF) and a byte-order mark, and converts UTF-16.
    Lines,
    /// This delimiter separates the records.
    At(Vec<u8>),
    /// The whole input is one record.
    Whole,
}

/// Where records come from.
pub(super) struct Input {
    name: String,
    reader: Box<dyn Read + Send>,
    /// Its size, if it is a file.
    pub(super) len: Option<u64>,
}

/// Some records, or the error that ended the input.
pub(super) type Chunk = Result<Vec<Bytes>, CliError>;

/// The records that the reader thread has read.
pub(super) struct Source {
    pub(super) chunks: mpsc::Receiver<Chunk>,
    read: Arc<AtomicU64>,
}

impl Source {
    /// The number of complete records taken from the input, including those that `chunks` has yet to return.
    pub(super) fn records_read(&self) -> u64 {
        self.read.load(Ordering::Relaxed)
    }
}

/// The reader thread's end of a [`Source`].
struct Sink {
    chunks: mpsc::Sender<Chunk>,
    read: Arc<AtomicU64>,
    is_interrupted: Box<dyn Fn() -> bool + Send>,
    /// See [`PIPE_END_DELAY`].
    end_delay: Duration,
}

impl Sink {
    /// Hands over `records`, and returns whether to continue reading.
    fn send(&self, records: Vec<Bytes>) -> bool {
        self.read.fetch_add(records.len() as u64, Ordering::Relaxed);
        self.chunks.blocking_send(Ok(records)).is_ok() && !(self.is_interrupted)()
    }

    /// Waits for a signal that may have ended the input in the middle of a record.
    fn is_truncated(&self) -> bool {
        std::thread::sleep(self.end_delay);
        (self.is_interrupted)()
    }
}

impl Input {
    /// A file, else standard input. `-` is standard input, too.
    pub(super) fn open(path: Option<&Path>) -> Result<Self, CliError> {
        let path = path.unwrap_or(Path::new("-"));
        let name = if path == Path::new("-") { "standard input".into() } else { path.display().to_string() };
        let reader = text::open(path).map_err(|error| CliError::usage(format!("--file {name}: {error}")))?;
        let metadata = std::fs::metadata(path).ok().filter(std::fs::Metadata::is_file);
        Ok(Self { name, reader, len: metadata.map(|metadata| metadata.len()) })
    }

    /// Starts the reader thread, which reads until the input ends or `is_interrupted` returns true.
    pub(super) fn records(
        self,
        framing: Framing,
        is_interrupted: impl Fn() -> bool + Send + 'static,
    ) -> Source {
        let (chunks, records) = mpsc::channel(QUEUED_CHUNKS_MAX);
        let end_delay = if self.len.is_some() { Duration::ZERO } else { PIPE_END_DELAY };
        let read = Arc::new(AtomicU64::new(0));
        let sink =
            Sink { chunks, read: Arc::clone(&read), is_interrupted: Box::new(is_interrupted), end_delay };
        std::thread::spawn(move || {
            let Self { name, reader, .. } = self;
            let failed = match framing {
                Framing::Whole => read_whole(reader, &sink),
                Framing::At(end) => Records::new(reader, end, false).read(&sink),
                Framing::Lines => {
                    Records::new(BomStrippingReader::new(reader), vec![b'\n'], true).read(&sink)
                }
            };
            if let Err(error) = failed {
                // The command may have ended before its input.
                let _ = sink.chunks.blocking_send(Err(CliError::new(format!("{name}: {error}"))));
            }
        });
        Source { chunks: records, read }
    }
}

fn read_whole(reader: impl Read, sink: &Sink) -> Result<(), CliError> {
    let mut record = Vec::new();
    reader.take(RECORD_BYTES_MAX as u64 + 1).read_to_end(&mut record).map_err(unreadable)?;
    if record.len() > RECORD_BYTES_MAX {
        return Err(too_long(1));
    }
    if !sink.is_truncated() {
        sink.send(vec![record.into()]);
    }
    Ok(())
}

fn unreadable(error: io::Error) -> CliError {
    CliError::new(format!("the input cannot be read: {error}"))
}

fn too_long(number: u64) -> CliError {
    CliError::new(format!("record {number} has more than {} MiB", RECORD_BYTES_MAX >> 20))
}

/// Returns the encoding's name if `head` starts with ASCII text in UTF-16. Lines may hold any bytes, so without
/// this check such input would become records in which every second byte is zero.
fn unmarked_utf16(head: &[u8]) -> Option<&'static str> {
    const SAMPLE_BYTES: usize = 32;
    let (units, _) = head[..head.len().min(SAMPLE_BYTES)].as_chunks::<2>();
    let is_ascii = |decode: fn([u8; 2]) -> u16| {
        units.len() >= 2 && units.iter().all(|unit| matches!(decode(*unit), 0x09 | 0x0a | 0x0d | 0x20..=0x7e))
    };
    if is_ascii(u16::from_le_bytes) {
        Some("UTF-16LE")
    } else {
        is_ascii(u16::from_be_bytes).then_some("UTF-16BE")
    }
}

struct Records<R> {
    reader: BufReader<R>,
    end: Vec<u8>,
    is_text: bool,
    /// The number of records read so far.
    read: u64,
}

impl<R: Read> Records<R> {
    fn new(reader: R, end: Vec<u8>, is_text: bool) -> Self {
        Self { reader: BufReader::with_capacity(CHUNK_BYTES, reader), end, is_text, read: 0 }
    }

    fn read(mut self, sink: &Sink) -> Result<(), CliError> {
        let head = if self.is_text { self.reader.fill_buf().map_err(unreadable)? } else { &[] };
        if let Some(encoding) = unmarked_utf16(head) {
            return Err(CliError::new(format!(
                "the input is {encoding} without a byte-order mark; `iconv -f {encoding} -t UTF-8` converts it\n  \
                 --delimiter '\\n' sends its bytes as they are"
            )));
        }
        let mut records = Vec::new();
        while let Some(record) = self.next(sink)? {
            records.push(record);
            // The next read may block or fail, so hand over the complete records first.
            if !self.has_buffered_record() && !sink.send(std::mem::take(&mut records)) {
                break;
            }
        }
        Ok(())
    }

    fn has_buffered_record(&self) -> bool {
        let buffer = self.reader.buffer();
        match self.end.as_slice() {
            [byte] => buffer.contains(byte),
            end => buffer.windows(end.len()).any(|window| window == end),
        }
    }

    fn next(&mut self, sink: &Sink) -> Result<Option<Bytes>, CliError> {
        let mut record = Vec::new();
        let last = *self.end.last().expect("a separator has at least one byte");
        let is_ended = loop {
            let capacity = (RECORD_BYTES_MAX + self.end.len() + 1 - record.len()) as u64;
            let read = (&mut self.reader).take(capacity).read_until(last, &mut record).map_err(unreadable)?;
            let is_ended = record.ends_with(&self.end);
            if record.len() > RECORD_BYTES_MAX + self.end.len() {
                return Err(too_long(self.read + 1));
            }
            if is_ended || read == 0 {
                break is_ended;
            }
        };
        if record.is_empty() {
            return Ok(None);
        }
        if is_ended {
            record.truncate(record.len() - self.end.len());
        } else if sink.is_truncated() {
            return Ok(None);
        }
        self.read += 1;
        if self.is_text {
            if record.last() == Some(&b'\r') {
                record.pop();
            }
            if !is_ended && self.read == 1 && record.contains(&b'\r') {
                note(
                    "the input has carriage returns and no line feed, so it is one record; --delimiter '\\r' cuts it",
                );
            }
        }
        Ok(Some(record.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(input: &'static [u8], framing: Framing) -> Result<Vec<Bytes>, CliError> {
        let input = Input { name: "input".into(), reader: Box::new(input), len: None };
        let mut chunks = input.records(framing, || false).chunks;
        let mut records = Vec::new();
        while let Some(chunk) = chunks.blocking_recv() {
            records.extend(chunk?);
        }
        Ok(records)
    }

    #[test]
    fn lines_are_records_however_a_file_writes_them() {
        let expect = [&b"a"[..], b"", b"b:\xc3\xa9"];
        for input in [
            &b"a\n\nb:\xc3\xa9"[..],
            b"a\n\nb:\xc3\xa9\n",
            b"a\r\n\r\nb:\xc3\xa9\r\n",
            b"\xef\xbb\xbfa\r\n\nb:\xc3\xa9\r",
            b"\xff\xfea\0\n\0\n\0b\0:\0\xe9\0",
        ] {
            assert_eq!(records(input, Framing::Lines).expect("it is text"), expect, "{input:x?}");
        }
        assert!(records(b"", Framing::Lines).unwrap().is_empty());
        assert_eq!(records(b"\xff\n", Framing::Lines).expect("bytes are values, too"), [&b"\xff"[..]]);
        let refused =
            records(b"a\0b\0\n\0", Framing::Lines).expect_err("half of it would be zeros").to_string();
        assert!(refused.contains("UTF-16LE") && refused.contains("iconv"), "{refused}");
    }

    #[test]
    fn long_lines_form_small_chunks() {
        let line = "x".repeat(CHUNK_BYTES / 2 - 1) + "\n";
        let input =
            Input { name: "input".into(), reader: Box::new(io::Cursor::new(line.repeat(5))), len: None };
        let mut chunks = input.records(Framing::Lines, || false).chunks;
        let read_ahead = (chunks.max_capacity() + 2) * (CHUNK_BYTES + RECORD_BYTES_MAX);
        assert!(read_ahead < 1 << 30, "the longest lines take {read_ahead} bytes");
        let lengths = std::iter::from_fn(|| chunks.blocking_recv()).map(|chunk| chunk.unwrap().len());
        assert_eq!(Vec::from_iter(lengths), [2, 2, 1]);
    }

    #[test]
    fn bytes_between_separators_stay_as_they_are() {
        let at = |end: &[u8]| Framing::At(end.to_vec());
        assert_eq!(records(b"\xef\xbb\xbfa\r\nb\n", at(b"\n")).unwrap(), [&b"\xef\xbb\xbfa\r"[..], b"b"]);
        assert_eq!(records(b"a=b=>c=>", at(b"=>")).unwrap(), [&b"a=b"[..], b"c"]);
        assert_eq!(records(b"a\r\n", Framing::Whole).unwrap(), [&b"a\r\n"[..]]);
    }
}
