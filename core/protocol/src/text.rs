//! A string type that shares the memory of the frame from which it was decoded.

use bytes::Bytes;

use crate::reader::{DecodeError, Reader};

/// A UTF-8 string that shares its request frame's memory, and so keeps the frame allocated. Convert it to a
/// `String` to retain it beyond the request.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FrameStr(Bytes);

impl FrameStr {
    /// Reads the next `n` bytes as a UTF-8 string, without copying them.
    pub(crate) fn read(r: &mut Reader<'_>, n: usize) -> Result<Self, DecodeError> {
        let bytes = r.take_shared(n)?;
        match std::str::from_utf8(&bytes) {
            Ok(_) => Ok(Self(bytes)),
            Err(_) => Err(DecodeError::InvalidUtf8),
        }
    }
}

impl std::ops::Deref for FrameStr {
    type Target = str;

    fn deref(&self) -> &str {
        std::str::from_utf8(&self.0).expect("the bytes were validated as UTF-8")
    }
}

impl From<&'static str> for FrameStr {
    fn from(text: &'static str) -> Self {
        Self(Bytes::from_static(text.as_bytes()))
    }
}

impl From<String> for FrameStr {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl std::fmt::Display for FrameStr {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(&**self, f)
    }
}

impl std::fmt::Debug for FrameStr {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Debug::fmt(&**self, f)
    }
}
