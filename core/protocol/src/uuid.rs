//! Kafka's UUIDs, which identify topics, log directories and group members.

/// A 128-bit id that permanently identifies a topic, a log directory or a similar entity (KIP-516).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Uuid(pub [u8; 16]);

const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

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
        let bits = u128::from_be_bytes(self.0);
        // Write 21 digits of six bits each, then the last two bits as the high bits of a final digit.
        for digit in 0..21 {
            let index = (bits >> (122 - 6 * digit)) & 63;
            write!(f, "{}", char::from(ALPHABET[index as usize]))?;
        }
        write!(f, "{}", char::from(ALPHABET[((bits & 3) << 4) as usize]))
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
        if text.len() != 22 {
            return Err(UuidError);
        }
        let mut bits = 0u128;
        for (i, c) in text.bytes().enumerate() {
            let digit = ALPHABET.iter().position(|a| *a == c).ok_or(UuidError)? as u128;
            bits = match i {
                21 if digit & 15 != 0 => return Err(UuidError),
                21 => (bits << 2) | (digit >> 4),
                _ => (bits << 6) | digit,
            };
        }
        Ok(Self(bits.to_be_bytes()))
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
