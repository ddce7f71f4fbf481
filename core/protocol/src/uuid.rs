//! Kafka's UUIDs, which identify topics, log directories and group members.

use base64::display::Base64Display;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};

/// A 128-bit id that permanently identifies a topic, a log directory or a similar entity (KIP-516).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Uuid(pub [u8; 16]);

impl Uuid {
    /// The all-zero value, which means that there is no id.
    pub const ZERO: Self = Self([0; 16]);

    /// Returns whether this is [`Uuid::ZERO`], which means that there is no id.
    pub fn is_zero(self) -> bool {
        self == Self::ZERO
    }
}

impl std::fmt::Display for Uuid {
    /// Formats the id as URL-safe base64 without padding, as Kafka does.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(&Base64Display::new(&self.0, &BASE64_URL_SAFE_NO_PAD), f)
    }
}

impl std::fmt::Debug for Uuid {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

impl std::str::FromStr for Uuid {
    type Err = UuidError;

    /// Parses the base64 form that [`Display`](std::fmt::Display) produces.
    fn from_str(text: &str) -> Result<Self, UuidError> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).map_err(|_| UuidError)?;
        bytes.try_into().map(Self).map_err(|_| UuidError)
    }
}

/// The error for a string that is not a valid [`Uuid`], which has 22 digits of URL-safe base64.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not an id of 22 base64 digits")]
pub struct UuidError;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_and_parses_like_kafka() {
        // Observed in a running Kafka: the cluster metadata topic has the fixed id ...0001.
        let one = Uuid(1u128.to_be_bytes());
        assert_eq!(one.to_string(), "AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!("AAAAAAAAAAAAAAAAAAAAAQ".parse(), Ok(one));
        assert_eq!("AAAAAAAAAAAAAAAAAAAAAR".parse::<Uuid>(), Err(UuidError));
        assert_eq!("short".parse::<Uuid>(), Err(UuidError));
        let all = Uuid([0xff; 16]);
        assert_eq!(all.to_string().parse(), Ok(all));
    }
}
