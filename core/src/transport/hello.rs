//! The handshake on a connection between nodes, which establishes both identities, the cluster and the frame
//! format.
//!
//! The dialer sends a [`Hello`], and the listener replies. Each side validates the other, and sends any
//! rejection before it closes the connection, so that both nodes can log the reason. The encoding must stay the
//! same in all releases:
//!
//! ```text
//!  "HWP1" │ length u16, big-endian │ fields in postcard
//! ```
//!
//! New fields may only be appended. A receiver ignores trailing fields that it does not know.

use super::{Class, FORMATS, Format, FormatRange, PeerAddress, PeerIdentity};
use crate::guard;
use crate::ids::BrokerId;
use bytes::{BufMut, Bytes, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The magic bytes at the start of a hello and of its reply.
const MAGIC: [u8; 4] = *b"HWP1";
/// The size of the magic bytes plus the length field.
const PREFIX_BYTES: usize = 6;
/// The maximum size of a hello or its reply, including the prefix.
pub const HELLO_BYTES_MAX: usize = 1 << 10;
/// The maximum length of a cluster id. Kafka's ids have 22 characters.
pub const CLUSTER_ID_BYTES_MAX: usize = 128;
/// The maximum length of a host name in a handshake message, which is also the limit of DNS.
pub(super) const HOST_BYTES_MAX: usize = 255;

/// The handshake message that the dialer sends first on a peer connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The frame formats that the dialer supports.
    pub formats: FormatRange,
    /// The dialer's cluster id, or `None` if it has not joined a cluster yet.
    pub cluster_id: Option<String>,
    /// The dialer's identity.
    pub from: PeerIdentity,
    /// The id of the node that the dialer expects at this address.
    pub to: BrokerId,
    /// The traffic class that the connection will carry.
    pub class: Class,
    /// The dialer's own listening address, if it announces one, so that a receiver with an outdated address can
    /// switch immediately. It is encoded after the other fields, where older releases ignore it.
    #[serde(skip)]
    pub address: Option<PeerAddress>,
}

/// The listener's reply to a [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HelloAnswer {
    /// The listener accepts the connection, and frames may follow.
    Accepted {
        /// The negotiated format version for all frames on this connection.
        format: u8,
        /// The listener's cluster id, or `None` if it has not joined a cluster yet.
        cluster_id: Option<String>,
        /// The listener's identity.
        from: PeerIdentity,
    },
    /// The listener rejects the hello and closes the connection.
    Refused(HandshakeRefusal),
}

/// A decoded hello reply, the addresses of other nodes that follow its fields, and the total size in bytes.
///
/// A node includes these addresses in its reply to a discovery hello ([`super::ANY_PEER`]). A new node can thus
/// find the entire quorum from one address, as with `controller.quorum.bootstrap.servers` in KIP-853.
pub type Answered = (HelloAnswer, Vec<(BrokerId, PeerAddress)>, usize);

/// The reason why a node rejects a peer handshake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HandshakeRefusal {
    /// The two nodes belong to different clusters.
    ForeignCluster {
        /// The cluster id of the rejecting node.
        ours: String,
    },
    /// A live node on a different data directory already uses the same node id.
    IdInUse {
        id: BrokerId,
        /// The data directory id of the live node that uses the node id.
        directory_id: [u8; 16],
    },
    /// The two nodes have no frame format in common.
    UnsupportedFormat {
        /// The frame formats that the rejecting node supports.
        ours: FormatRange,
    },
    /// The node at the dialled address is not the one that the dialer expected.
    WrongNode {
        /// The id of the node that actually listens at the address.
        id: BrokerId,
    },
    /// The handshake message cannot be parsed, or exceeds a limit.
    Malformed,
    /// The node is stopping.
    Stopping,
    /// The node has reached its connection limit.
    Busy,
}

impl fmt::Display for HandshakeRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ForeignCluster { ours } => {
                write!(f, "the refusing node belongs to another cluster, {ours}")
            }
            Self::IdInUse { id, directory_id } => {
                let directory = crate::ids::TopicId(*directory_id);
                write!(f, "another node with id {id} is alive, on the data directory with id {directory}")
            }
            Self::UnsupportedFormat { ours } => {
                write!(f, "the refusing node speaks frame formats {ours}, of which the other has none")
            }
            Self::WrongNode { id } => write!(f, "the node at this address has id {id}"),
            Self::Malformed => f.write_str("the hello is malformed"),
            Self::Stopping => f.write_str("the node is stopping"),
            Self::Busy => f.write_str("the node has as many connections as it takes"),
        }
    }
}

/// An error in decoding a hello or its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HelloError {
    /// The message does not start with the magic bytes. The sender uses another protocol, and may be a Kafka
    /// client.
    #[error("it begins with {0:02x?}, not as a Highwater node does")]
    Magic([u8; 4]),
    /// The declared length exceeds [`HELLO_BYTES_MAX`].
    #[error("a hello of {0} bytes is beyond {HELLO_BYTES_MAX}")]
    Length(usize),
    /// The message's fields cannot be parsed.
    #[error("the hello does not parse")]
    Malformed,
}

/// Returns the total size of the hello or reply at the start of `bytes`, or `None` if the prefix is still
/// incomplete. Rejects a wrong magic or an excessive length before the caller waits for more bytes or
/// allocates.
pub fn hello_bytes(bytes: &[u8]) -> Result<Option<usize>, HelloError> {
    let known = bytes.len().min(MAGIC.len());
    if bytes[..known] != MAGIC[..known] {
        let mut first = [0; 4];
        first[..known].copy_from_slice(&bytes[..known]);
        return Err(HelloError::Magic(first));
    }
    let Some(prefix) = bytes.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
    let whole = PREFIX_BYTES + usize::from(u16::from_be_bytes([prefix[4], prefix[5]]));
    if whole > HELLO_BYTES_MAX { Err(HelloError::Length(whole)) } else { Ok(Some(whole)) }
}

fn fields(message: &impl Serialize) -> Vec<u8> {
    postcard::to_allocvec(message).expect("serialising to a vector cannot fail")
}

fn enclose(fields: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(PREFIX_BYTES + fields.len());
    bytes.put_slice(&MAGIC);
    bytes.put_u16(u16::try_from(fields.len()).expect("variable-length fields are bounded"));
    bytes.put_slice(fields);
    bytes.freeze()
}

/// A decoded handshake message, the trailing bytes after its known fields, and the total size in bytes.
type Decoded<'a, T> = (T, &'a [u8], usize);

/// Decodes the handshake message at the start of `bytes`. Returns `None` while it is incomplete.
fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<Option<Decoded<'_, T>>, HelloError> {
    let Some(whole) = hello_bytes(bytes)? else { return Ok(None) };
    let Some(fields) = bytes.get(PREFIX_BYTES..whole) else { return Ok(None) };
    // Fields that a later release appended remain in the trailing bytes.
    let (message, later) = postcard::take_from_bytes(fields).map_err(|_| HelloError::Malformed)?;
    Ok(Some((message, later, whole)))
}

impl Hello {
    /// Encodes the hello, including its magic and length prefix.
    pub fn encode(&self) -> Bytes {
        let mut fields = fields(self);
        if let Some(address) = self.address.as_ref().filter(|address| address.host.len() <= HOST_BYTES_MAX) {
            fields.extend(self::fields(address));
        }
        enclose(&fields)
    }

    /// Decodes the hello at the start of `bytes`, and returns it with its size in bytes. Returns `None` while
    /// it is incomplete.
    pub fn decode(bytes: &[u8]) -> Result<Option<(Self, usize)>, HelloError> {
        let Some((hello, later, whole)) = decode::<Self>(bytes)? else { return Ok(None) };
        let address = postcard::take_from_bytes(later).ok().map(|(address, _)| address);
        Ok(Some((Self { address, ..hello }, whole)))
    }
}

impl HelloAnswer {
    /// Encodes the reply, followed by as many addresses of `other_peers` as fit within [`HELLO_BYTES_MAX`].
    pub fn encode<'a>(&self, others: impl IntoIterator<Item = (BrokerId, &'a PeerAddress)>) -> Bytes {
        let mut fields = fields(self);
        for other in others.into_iter().filter(|(_, address)| address.host.len() <= HOST_BYTES_MAX) {
            let other = self::fields(&other);
            if PREFIX_BYTES + fields.len() + other.len() > HELLO_BYTES_MAX {
                break;
            }
            fields.extend(other);
        }
        enclose(&fields)
    }

    /// Decodes the reply at the start of `bytes`, and returns it with any addresses of other nodes and the
    /// total size in bytes. Returns `None` while it is incomplete.
    pub fn decode(bytes: &[u8]) -> Result<Option<Answered>, HelloError> {
        let Some((answer, mut later, whole)) = decode(bytes)? else { return Ok(None) };
        let mut others = Vec::new();
        while let Ok((other, rest)) = postcard::take_from_bytes(later) {
            others.push(other);
            later = rest;
        }
        Ok(Some((answer, others, whole)))
    }
}

/// The result of a successful peer handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Accepted {
    /// The negotiated format for all frames on the connection.
    pub format: Format,
    /// The identity of the remote node.
    pub peer: PeerIdentity,
}

/// The local node's side of peer handshakes. It builds and validates the messages; the owner of the connection
/// sends them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalPeer {
    /// The local node's identity.
    pub identity: PeerIdentity,
    /// The local node's cluster id, or `None` until it has joined a cluster.
    pub cluster_id: Option<String>,
    /// The address at which peers can reach the local node.
    pub address: Option<PeerAddress>,
}

impl LocalPeer {
    /// Builds the hello that this node sends when it connects to node `to`.
    pub fn hello(&self, to: BrokerId, class: Class) -> Hello {
        let (cluster_id, address) = (self.cluster_id.clone(), self.address.clone());
        Hello { formats: FORMATS, cluster_id, from: self.identity, to, class, address }
    }

    /// Validates a received hello and negotiates the frame format. `connected_peer` is the currently connected
    /// peer with the sender's node id, if any.
    pub fn accept(&self, hello: &Hello, alive: Option<&PeerIdentity>) -> Result<Accepted, HandshakeRefusal> {
        self.accept_in(FORMATS, hello, alive)
    }

    fn accept_in(
        &self,
        ours: FormatRange,
        hello: &Hello,
        alive: Option<&PeerIdentity>,
    ) -> Result<Accepted, HandshakeRefusal> {
        let newest = ours.newest_common(hello.formats);
        let format = newest.and_then(Format::of).ok_or(HandshakeRefusal::UnsupportedFormat { ours })?;
        if hello.to != self.identity.id {
            // A discovery hello skips the cluster check: the dialer only wants to learn this node's id.
            if hello.to != super::WHOEVER {
                self.check_cluster(hello.cluster_id.as_deref())?;
            }
            return Err(HandshakeRefusal::WrongNode { id: self.identity.id });
        }
        self.check(hello.cluster_id.as_deref(), &hello.from, alive)?;
        Ok(Accepted { format, peer: hello.from })
    }

    /// Builds the reply to a hello that this node has accepted.
    pub fn answer(&self, accepted: Accepted) -> HelloAnswer {
        HelloAnswer::Accepted {
            format: accepted.format.version(),
            cluster_id: self.cluster_id.clone(),
            from: self.identity,
        }
    }

    /// Validates the reply to a hello that was sent to node `to`. The flag in an error is `true` if the peer
    /// rejected the hello, and `false` if this node rejects the reply, in which case the caller must send the
    /// rejection to the peer.
    pub fn conclude(
        &self,
        to: BrokerId,
        answer: &HelloAnswer,
        alive: Option<&PeerIdentity>,
    ) -> Result<Accepted, (HandshakeRefusal, bool)> {
        let (format, cluster_id, from) = match answer {
            HelloAnswer::Refused(refusal) => return Err((refusal.clone(), true)),
            HelloAnswer::Accepted { format, cluster_id, from } => (*format, cluster_id.as_deref(), from),
        };
        let known = Format::of(format).filter(|_| (FORMATS.min..=FORMATS.max).contains(&format));
        let format = known.ok_or((HandshakeRefusal::UnsupportedFormat { ours: FORMATS }, false))?;
        if from.id != to {
            return Err((HandshakeRefusal::WrongNode { id: from.id }, false));
        }
        self.check(cluster_id, from, alive).map_err(|refusal| (refusal, false))?;
        Ok(Accepted { format, peer: *from })
    }

    fn check_cluster(&self, cluster_id: Option<&str>) -> Result<(), HandshakeRefusal> {
        if cluster_id.is_some_and(|id| id.len() > CLUSTER_ID_BYTES_MAX) {
            return Err(HandshakeRefusal::Malformed);
        }
        match (self.cluster_id.as_deref(), cluster_id) {
            (Some(ours), Some(theirs)) if !guard!(PeerClusterId, ours == theirs) => {
                Err(HandshakeRefusal::ForeignCluster { ours: ours.to_owned() })
            }
            _ => Ok(()),
        }
    }

    /// Performs the checks that dialer and listener share: the cluster ids must match, and the peer's node id
    /// must not be in use on another data directory.
    fn check(
        &self,
        cluster_id: Option<&str>,
        from: &PeerIdentity,
        alive: Option<&PeerIdentity>,
    ) -> Result<(), HandshakeRefusal> {
        self.check_cluster(cluster_id)?;
        // A peer that presents this node's id is another node that was configured with the same id.
        let holder = if from.id == self.identity.id { Some(&self.identity) } else { alive };
        match holder {
            Some(holder) if !guard!(PeerDirectoryId, holder.directory_id == from.directory_id) => {
                Err(HandshakeRefusal::IdInUse { id: from.id, directory_id: holder.directory_id })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::{Frame, FrameKind};

    fn identity(id: i32, directory: u8) -> PeerIdentity {
        PeerIdentity { id: BrokerId(id), incarnation: [9; 16], directory_id: [directory; 16] }
    }

    fn local(id: i32, cluster: Option<&str>) -> LocalPeer {
        let cluster_id = cluster.map(str::to_owned);
        LocalPeer { identity: identity(id, id as u8), cluster_id, address: None }
    }

    /// Runs a handshake between two builds that support the given formats. `FrameFormat::Next` represents the
    /// next release.
    fn meeting(dialer: FormatRange, listener: FormatRange) -> Result<Format, HandshakeRefusal> {
        let hello = Hello { formats: dialer, ..local(1, Some("c")).hello(BrokerId(2), Class::Bulk) };
        local(2, Some("c")).accept_in(listener, &hello, None).map(|accepted| accepted.format)
    }

    #[test]
    fn two_releases_find_the_newest_format_that_both_speak() {
        let this = FORMATS;
        let next = FormatRange { min: 1, max: 2 };
        let after = FormatRange { min: 2, max: 2 };
        assert_eq!(meeting(this, this), Ok(Format::V1));
        assert_eq!(meeting(next, this), Ok(Format::V1), "only the dialer is upgraded");
        assert_eq!(meeting(this, next), Ok(Format::V1), "only the listener is upgraded");
        assert_eq!(meeting(next, next), Ok(Format::Next), "both nodes are upgraded");
        assert_eq!(
            meeting(after, this),
            Err(HandshakeRefusal::UnsupportedFormat { ours: this }),
            "a release was skipped"
        );
        assert_eq!(meeting(this, after), Err(HandshakeRefusal::UnsupportedFormat { ours: after }));
    }

    #[test]
    fn formats_differ_in_bytes_and_not_in_what_arrives() {
        let frame =
            Frame::with_payload(FrameKind::Forward, 4, &b"header"[..], vec![Bytes::from_static(b"body")]);
        let [this, next] = [Format::V1, Format::Next].map(|format| format.encode(&frame).slice(4..));
        assert_ne!(this, next);
        assert_eq!(Format::V1.decode(this.clone()).as_ref(), Ok(&frame));
        assert_eq!(Format::Next.decode(next.clone()), Ok(frame));
        assert!(Format::V1.decode(next).is_err() && Format::Next.decode(this).is_err());
    }

    #[test]
    fn an_answer_in_a_format_never_offered_is_refused() {
        let (one, two) = (local(1, None), local(2, None));
        let accepted = Accepted { format: Format::Next, peer: one.identity };
        let refused = one.conclude(BrokerId(2), &two.answer(accepted), None);
        assert_eq!(refused, Err((HandshakeRefusal::UnsupportedFormat { ours: FORMATS }, false)));
    }

    #[test]
    fn who_is_refused_and_why() {
        let listener = local(2, Some("here"));
        let hello = |cluster: Option<&str>, from: PeerIdentity, to: i32| Hello {
            from,
            ..LocalPeer { identity: from, cluster_id: cluster.map(str::to_owned), address: None }
                .hello(BrokerId(to), Class::Control)
        };
        let alive = identity(1, 1);
        let in_use =
            |id, directory: u8| HandshakeRefusal::IdInUse { id: BrokerId(id), directory_id: [directory; 16] };
        let long = "x".repeat(CLUSTER_ID_BYTES_MAX + 1);
        let cases = [
            ("the same cluster", hello(Some("here"), identity(1, 1), 2), None),
            ("a node that joins", hello(None, identity(1, 1), 2), None),
            (
                "a foreign cluster",
                hello(Some("there"), identity(1, 1), 2),
                Some(HandshakeRefusal::ForeignCluster { ours: "here".into() }),
            ),
            ("an id that is in use", hello(Some("here"), identity(1, 7), 2), Some(in_use(1, 1))),
            ("our own id", hello(Some("here"), identity(2, 7), 2), Some(in_use(2, 2))),
            (
                "an old address",
                hello(Some("here"), identity(1, 1), 3),
                Some(HandshakeRefusal::WrongNode { id: BrokerId(2) }),
            ),
            ("an endless name", hello(Some(&long), identity(1, 1), 2), Some(HandshakeRefusal::Malformed)),
        ];
        for (story, hello, refusal) in cases {
            assert_eq!(listener.accept(&hello, Some(&alive)).err(), refusal, "{story}");
        }
        let reformatted = hello(Some("here"), identity(1, 7), 2);
        assert!(listener.accept(&reformatted, None).is_ok(), "a new disk is accepted once the old node has disconnected");
    }

    #[test]
    fn the_side_that_connects_judges_too() {
        let one = local(1, Some("here"));
        let answer = |cluster: Option<&str>, from: PeerIdentity| HelloAnswer::Accepted {
            format: 1,
            cluster_id: cluster.map(str::to_owned),
            from,
        };
        let ours = |refusal| Err((refusal, false));
        let two = identity(2, 2);
        let conclude =
            |answer: HelloAnswer, alive: Option<&PeerIdentity>| one.conclude(BrokerId(2), &answer, alive);
        let accepted = Ok(Accepted { format: Format::V1, peer: two });
        assert_eq!(conclude(answer(Some("here"), two), Some(&two)), accepted);
        assert_eq!(conclude(answer(None, two), None), accepted, "the peer has not joined a cluster yet");
        let foreign = ours(HandshakeRefusal::ForeignCluster { ours: "here".into() });
        assert_eq!(conclude(answer(Some("there"), two), None), foreign);
        let wrong = ours(HandshakeRefusal::WrongNode { id: BrokerId(3) });
        assert_eq!(conclude(answer(Some("here"), identity(3, 3)), None), wrong);
        let reused = ours(HandshakeRefusal::IdInUse { id: BrokerId(2), directory_id: [2; 16] });
        assert_eq!(conclude(answer(Some("here"), identity(2, 9)), Some(&two)), reused);
        let theirs = Err((HandshakeRefusal::Stopping, true));
        assert_eq!(conclude(HelloAnswer::Refused(HandshakeRefusal::Stopping), None), theirs);
    }

    #[test]
    fn a_later_release_may_say_more() {
        let hello = local(1, Some("c")).hello(BrokerId(2), Class::Bulk);
        let mut bytes = hello.encode().to_vec();
        bytes.extend_from_slice(b"what only a later release knows");
        let length = (bytes.len() - PREFIX_BYTES) as u16;
        bytes[4..6].copy_from_slice(&length.to_be_bytes());
        assert_eq!(Hello::decode(&bytes), Ok(Some((hello, bytes.len()))));
    }
}
