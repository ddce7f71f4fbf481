//! Decodes user-supplied text: UTF-8, or UTF-16 with a byte-order mark (BOM).
//!
//! All files that users write, such as settings, plans and records, are read through this module. The callers
//! parse the decoded text.

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The reason why bytes cannot be decoded as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextDecodeError {
    /// The input starts as UTF-16, but contains an incomplete character.
    #[error("the text is damaged UTF-16: half a character is missing")]
    InvalidUtf16,
    /// The input is not valid UTF-8. Holds the first invalid byte and its line number, counted from 1.
    #[error(
        "the text is not UTF-8: line {1} has the byte 0x{0:02x}, as Latin-1 and Windows code pages \
         do; save it as UTF-8"
    )]
    InvalidUtf8(u8, usize),
    /// The text contains a NUL character. Holds the line number, counted from 1.
    #[error(
        "the text cannot be read: line {0} has a zero byte, so it is binary, UTF-32, or UTF-16 without a \
         byte-order mark; save it as UTF-8"
    )]
    Binary(usize),
}

/// The reason why [`read_file`] failed.
#[derive(Debug, thiserror::Error)]
pub enum TextFileError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the file is larger than {bytes_max} bytes")]
    TooLarge { bytes_max: usize },
    #[error(transparent)]
    Decode(#[from] TextDecodeError),
}

/// Opens a file, or standard input for `-`.
pub fn open(path: &Path) -> io::Result<Box<dyn Read + Send>> {
    Ok(if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(path)?) })
}

/// Reads and decodes a text file, or standard input for `-`. Fails if the input exceeds `bytes_max` bytes. The
/// error does not name the file.
pub fn read_file(path: &Path, bytes_max: usize) -> Result<String, TextFileError> {
    let file = open(path)?;
    let mut bytes = Vec::new();
    // The file's reported size cannot enforce the limit, because devices and pipes report none.
    file.take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > bytes_max {
        return Err(TextFileError::TooLarge { bytes_max });
    }
    Ok(decode(&bytes)?)
}

/// Decodes `bytes` as UTF-8, or as UTF-16 if a byte-order mark says so, and strips the mark. Rejects malformed
/// input, and text that contains a NUL character.
pub fn decode(bytes: &[u8]) -> Result<String, TextDecodeError> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    // UTF-32 and unmarked UTF-16 can be well-formed in the assumed encoding. Their zero bytes reveal them.
    if let Some(position) = text.find('\0') {
        return Err(TextDecodeError::Binary(line_number_at(text.as_bytes(), position)));
    }
    if !is_malformed {
        Ok(text.into_owned())
    } else if encoding == UTF_8 {
        let position = Encoding::utf8_valid_up_to(bytes);
        Err(TextDecodeError::InvalidUtf8(bytes[position], line_number_at(bytes, position)))
    } else {
        Err(TextDecodeError::InvalidUtf16)
    }
}

fn line_number_at(text: &[u8], position: usize) -> usize {
    1 + text[..position].iter().filter(|byte| **byte == b'\n').count()
}

/// A reader that strips a leading byte-order mark, and transcodes the stream to UTF-8 if the mark indicates
/// UTF-16. All other input passes through unchanged.
pub struct BomStrippingReader<R> {
    source: R,
    has_checked_bom: bool,
    /// The bytes that were read to detect the byte-order mark and have not been consumed yet.
    head: ReadBuffer,
    /// The UTF-16 decoder, or `None` if the stream is not UTF-16.
    decoder: Option<Decoder>,
    decoded: ReadBuffer,
    is_at_end: bool,
}

/// A byte buffer that successive reads consume.
#[derive(Default)]
struct ReadBuffer {
    bytes: Vec<u8>,
    position: usize,
}

impl ReadBuffer {
    fn new(bytes: Vec<u8>) -> Self {
        Self { bytes, position: 0 }
    }

    fn is_empty(&self) -> bool {
        self.position == self.bytes.len()
    }

    fn read_into(&mut self, out: &mut [u8]) -> usize {
        let rest = &self.bytes[self.position..];
        let n = rest.len().min(out.len());
        out[..n].copy_from_slice(&rest[..n]);
        self.position += n;
        n
    }
}

impl<R: Read> BomStrippingReader<R> {
    /// Creates a reader that strips the byte-order mark from `source`, which must be at the start of its
    /// stream.
    pub fn new(source: R) -> Self {
        let (head, decoded) = (ReadBuffer::default(), ReadBuffer::default());
        Self { source, has_checked_bom: false, head, decoder: None, decoded, is_at_end: false }
    }

    /// Reads the start of the stream and strips a byte-order mark. Reads again only while the bytes so far
    /// could be an incomplete mark, so that interactive input does not block.
    fn detect_bom(&mut self) -> io::Result<()> {
        const BOMS: [&[u8]; 3] = [&[0xef, 0xbb, 0xbf], &[0xff, 0xfe], &[0xfe, 0xff]];
        self.has_checked_bom = true;
        let mut head = Vec::new();
        while BOMS.iter().any(|mark| mark.len() > head.len() && mark.starts_with(&head)) {
            let mut more = vec![0; READ_CHUNK_BYTES];
            let read = read_retrying_interrupts(&mut self.source, &mut more)?;
            if read == 0 {
                break;
            }
            head.extend_from_slice(&more[..read]);
        }
        if let Some((encoding, bom_bytes)) = Encoding::for_bom(&head) {
            head.drain(..bom_bytes);
            self.decoder = (encoding != UTF_8).then(|| encoding.new_decoder_without_bom_handling());
        }
        self.head = ReadBuffer::new(head);
        Ok(())
    }

    fn read_raw(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.head.is_empty() {
            read_retrying_interrupts(&mut self.source, out)
        } else {
            Ok(self.head.read_into(out))
        }
    }

    fn decode_more(&mut self) -> io::Result<()> {
        while self.decoded.is_empty() && !self.is_at_end {
            let mut chunk = vec![0; READ_CHUNK_BYTES];
            let read = self.read_raw(&mut chunk)?;
            self.is_at_end = read == 0;
            let Some(decoder) = &mut self.decoder else { return Ok(()) };
            let capacity = decoder.max_utf8_buffer_length_without_replacement(read);
            let mut text = vec![0; capacity.expect("a chunk is too small to overflow the length")];
            let (result, _, written) =
                decoder.decode_to_utf8_without_replacement(&chunk[..read], &mut text, self.is_at_end);
            if result != DecoderResult::InputEmpty {
                return Err(io::Error::new(io::ErrorKind::InvalidData, TextDecodeError::InvalidUtf16));
            }
            text.truncate(written);
            self.decoded = ReadBuffer::new(text);
        }
        Ok(())
    }
}

/// The number of bytes to request in one read from the underlying stream.
const READ_CHUNK_BYTES: usize = 64 << 10;

fn read_retrying_interrupts(source: &mut impl Read, out: &mut [u8]) -> io::Result<usize> {
    loop {
        match source.read(out) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            read => return read,
        }
    }
}

impl<R: Read> Read for BomStrippingReader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if !self.has_checked_bom {
            self.detect_bom()?;
        }
        if self.decoder.is_none() {
            return self.read_raw(out);
        }
        self.decode_more()?;
        Ok(self.decoded.read_into(out))
    }
}

impl<R> fmt::Debug for BomStrippingReader<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BomStrippingReader")
            .field("encoding", &self.decoder.as_ref().map(Decoder::encoding))
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn every_encoding_decodes_to_the_same_text() {
        let text = "log.dirs=/données\r\n# 😀\n";
        let with_bom = |text: &str| format!("\u{feff}{text}");
        for bytes in [
            text.as_bytes().to_vec(),
            with_bom(text).into_bytes(),
            utf16(&with_bom(text), u16::to_le_bytes),
            utf16(&with_bom(text), u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:x?}");
            let mut read = String::new();
            BomStrippingReader::new(bytes.as_slice()).read_to_string(&mut read).expect("it is text");
            assert_eq!(read, text, "{bytes:x?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn invalid_text_is_rejected_with_a_specific_error() {
        for (bytes, error) in [
            (&b"{}\n\xe9"[..], TextDecodeError::InvalidUtf8(0xe9, 2)),
            (b"\xef\xbb\xbf\xe9", TextDecodeError::InvalidUtf8(0xe9, 1)),
            // UTF-32 and unmarked UTF-16, in both byte orders.
            (b"\xff\xfe\0\0a\0\0\0", TextDecodeError::Binary(1)),
            (b"\0\0\xfe\xff\0\0\0a", TextDecodeError::Binary(1)),
            (b"a\0\xe9\0", TextDecodeError::Binary(1)),
            (b"\0a\0b", TextDecodeError::Binary(1)),
            (b"\xff\xfea\0b", TextDecodeError::InvalidUtf16),
            (b"\xff\xfe\x3d\xd8a\0", TextDecodeError::InvalidUtf16),
            (b"\x7fELF\n\x02\0\x01", TextDecodeError::Binary(2)),
        ] {
            assert_eq!(decode(bytes), Err(error), "{bytes:x?}");
        }
        let broken = BomStrippingReader::new(&b"\xff\xfea\0b"[..]).read_to_end(&mut Vec::new());
        assert!(broken.expect_err("half a character").to_string().contains("UTF-16"));
    }

    #[test]
    fn stream_without_bom_passes_through_unchanged() {
        for bytes in [&b"\xef\xbbx\0\xff"[..], b"\xff", b"", b"a\r\n\xfe\xff"] {
            let mut read = Vec::new();
            BomStrippingReader::new(bytes).read_to_end(&mut read).expect("all of it is read");
            assert_eq!(read, bytes);
        }
    }

    #[test]
    fn endless_file_is_rejected() {
        let error = read_file(Path::new("/dev/zero"), 1000).expect_err("it has no end");
        assert!(error.to_string().contains("larger than 1000 bytes"), "{error}");
    }
}
