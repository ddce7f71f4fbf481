//! The handshake on a connection between nodes, which establishes both identities, the cluster and the frame
//! format.
//!
//! The dialer (the node that connects) sends a [`Hello`], and the listener (the node that accepts) replies.
//! Each side validates the other, and sends any rejection before it closes the connection, so that both nodes
//! can log the reason. The encoding must stay the same in all releases:
//!
//! ```text
//!  "HWP1" │ length u16, big-endian │ fields in postcard
//! ```
//!
//! New fields may only be appended. A receiver ignores trailing fields that it does not know.

use super::{FORMATS, FormatRange, FrameFormat, PeerAddress, PeerIdentity, TrafficClass};
use crate::guard;
use crate::ids::BrokerId;
use bytes::{BufMut, Bytes, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// The magic bytes at the start of both handshake messages, `Hello` and `HelloReply`.
const MAGIC: [u8; 4] = *b"HWP1";
/// The size of the magic bytes plus the length field.
const PREFIX_BYTES: usize = 6;
/// The maximum encoded size of a handshake message ([`Hello`] or [`HelloReply`]), including its magic bytes and
/// length field.
pub const HELLO_BYTES_MAX: usize = 1 << 10;
/// The maximum length of a cluster id. Kafka's ids have 22 characters.
pub const CLUSTER_ID_BYTES_MAX: usize = 128;
/// The maximum length of a host name in a handshake message, which is also the limit of DNS.
pub(super) const HOST_BYTES_MAX: usize = 255;

/// The first handshake message on a peer connection, sent by the connecting node (the dialer).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The frame format versions that the connecting node supports.
    pub formats: FormatRange,
    /// The connecting node's cluster id, or `None` if it has not joined a cluster yet.
    pub cluster_id: Option<String>,
    /// The connecting node's identity.
    pub from: PeerIdentity,
    /// The id of the node that the connecting node expects at this address, or `ANY_PEER` if it only wants to
    /// discover that id.
    pub to: BrokerId,
    /// The traffic class that the connection will carry.
    pub class: TrafficClass,
    /// The connecting node's own listening address, if it announces one, so that a receiver with an outdated
    /// address can switch immediately. It is encoded after the other fields, where older releases ignore it.
    #[serde(skip)]
    pub address: Option<PeerAddress>,
    /// Whether the connecting node has metadata that list a voter other than the receiver. It is encoded after
    /// `address`, and only with it.
    #[serde(skip)]
    pub has_other_voters: bool,
}

/// The second handshake message on a peer connection: the accepting node's reply to the connecting node's
/// [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HelloReply {
    /// The receiving node accepts the connection, and frames may follow.
    Accepted {
        /// The negotiated format version for all frames on this connection.
        format: u8,
        /// The accepting node's cluster id, or `None` if it has not joined a cluster yet.
        cluster_id: Option<String>,
        /// The accepting node's identity.
        from: PeerIdentity,
    },
    /// The receiving node rejects the handshake for this reason, and closes the connection.
    Rejected(HandshakeRejection),
}

/// A decoded handshake reply, the addresses of other nodes that follow its fields, and the total size in bytes.
///
/// A node includes these addresses when the connecting node does not know its id yet ([`super::ANY_PEER`]). A
/// new node can thus find the entire quorum from one address, as with `controller.quorum.bootstrap.servers` in
/// KIP-853.
pub type DecodedHelloReply = (HelloReply, Vec<(BrokerId, PeerAddress)>, usize);

/// The reason why a node rejects a peer handshake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HandshakeRejection {
    /// The two nodes belong to different clusters.
    ForeignCluster {
        /// The cluster id of the rejecting node.
        cluster_id: String,
    },
    /// A live node on a different data directory already uses the same node id.
    IdInUse {
        id: BrokerId,
        /// The data directory id of the live node that uses the node id.
        directory_id: [u8; 16],
    },
    /// The two nodes support no common version of the wire format for frames.
    UnsupportedFormat {
        /// The frame formats that the rejecting node supports.
        formats: FormatRange,
    },
    /// The node at the dialled address is not the one that the connecting node expected.
    WrongNode {
        /// The id of the node that actually listens at the address.
        id: BrokerId,
    },
    /// The rejecting node received invalid input: a handshake message whose cluster id is too long or, after
    /// the handshake, a malformed or oversized frame.
    Malformed,
    /// The rejecting node is shutting down.
    Stopping,
    /// The rejecting node has reached its limit of peer connections, or does not know yet whether the previous
    /// process with the same node id has exited.
    Busy,
    /// Another process with the same node id is running, and started `holder_uptime` ago.
    DuplicateProcess { holder_uptime: Duration },
}

impl fmt::Display for HandshakeRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ForeignCluster { cluster_id: local } => {
                write!(f, "the refusing node belongs to another cluster, {local}")
            }
            Self::IdInUse { id, directory_id } => {
                let directory = crate::ids::TopicId(*directory_id);
                write!(f, "another node with id {id} is alive, on the data directory with id {directory}")
            }
            Self::UnsupportedFormat { formats: local } => {
                write!(f, "the refusing node speaks frame formats {local}, of which the other has none")
            }
            Self::WrongNode { id } => write!(f, "the node at this address has id {id}"),
            Self::Malformed => f.write_str("the hello is malformed"),
            Self::Stopping => f.write_str("the node is stopping"),
            Self::Busy => f.write_str(
                "the previous process with this id is still connected, or the node has too many connections",
            ),
            Self::DuplicateProcess { .. } => f.write_str("another process with this id is running"),
        }
    }
}

/// An error in decoding a peer handshake message, `Hello` or `HelloReply`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HelloError {
    /// The message does not start with the magic bytes. The sender uses another protocol, and may be a Kafka
    /// client.
    #[error("it begins with {0:02x?}, not as a Highwater node does")]
    Magic([u8; 4]),
    /// The message's total size in bytes, according to its length field, exceeds [`HELLO_BYTES_MAX`].
    #[error("a hello message of {0} bytes exceeds the limit of {HELLO_BYTES_MAX}")]
    Length(usize),
    /// The message's fields cannot be parsed.
    #[error("the hello message is malformed")]
    Malformed,
}

/// Returns the total size of the handshake message at the start of `bytes`, or `None` until its magic bytes and
/// length field have arrived. Rejects a wrong magic or an excessive length before the caller waits for more
/// bytes or allocates.
pub fn hello_bytes(bytes: &[u8]) -> Result<Option<usize>, HelloError> {
    let magic_len = bytes.len().min(MAGIC.len());
    if bytes[..magic_len] != MAGIC[..magic_len] {
        let mut first = [0; 4];
        first[..magic_len].copy_from_slice(&bytes[..magic_len]);
        return Err(HelloError::Magic(first));
    }
    let Some(prefix) = bytes.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
    let total_bytes = PREFIX_BYTES + usize::from(u16::from_be_bytes([prefix[4], prefix[5]]));
    if total_bytes > HELLO_BYTES_MAX { Err(HelloError::Length(total_bytes)) } else { Ok(Some(total_bytes)) }
}

fn encode_fields(message: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(message).expect("serialising to a vector cannot fail")
}

fn add_prefix(fields: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(PREFIX_BYTES + fields.len());
    bytes.put_slice(&MAGIC);
    bytes.put_u16(u16::try_from(fields.len()).expect("variable-length fields are bounded"));
    bytes.put_slice(fields);
    bytes.freeze()
}

/// A decoded handshake message, the trailing bytes after its known fields, and the total size in bytes.
type DecodedMessage<'a, T> = (T, &'a [u8], usize);

/// Decodes the handshake message at the start of `bytes`. Returns `None` while it is incomplete.
fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<Option<DecodedMessage<'_, T>>, HelloError> {
    let Some(total_bytes) = hello_bytes(bytes)? else { return Ok(None) };
    let Some(fields) = bytes.get(PREFIX_BYTES..total_bytes) else { return Ok(None) };
    // Fields that a later release appended remain in the trailing bytes.
    let (message, trailing) = postcard::take_from_bytes(fields).map_err(|_| HelloError::Malformed)?;
    Ok(Some((message, trailing, total_bytes)))
}

impl Hello {
    /// Encodes this handshake request, including its magic bytes and length field.
    pub fn encode(&self) -> Bytes {
        let mut fields = encode_fields(self);
        if let Some(address) = self.address.as_ref().filter(|address| address.host.len() <= HOST_BYTES_MAX) {
            fields.extend(self::encode_fields(address));
            if self.has_other_voters {
                fields.extend(self::encode_fields(&true));
            }
        }
        add_prefix(&fields)
    }

    /// Decodes the handshake request at the start of `bytes`, and returns it with its size in bytes. Returns
    /// `None` while it is incomplete.
    pub fn decode(bytes: &[u8]) -> Result<Option<(Self, usize)>, HelloError> {
        let Some((hello, trailing, total_bytes)) = decode::<Self>(bytes)? else { return Ok(None) };
        let Ok((address, trailing)) = postcard::take_from_bytes(trailing) else {
            return Ok(Some((hello, total_bytes)));
        };
        let has_other_voters = postcard::from_bytes(trailing).unwrap_or(false);
        Ok(Some((Self { address: Some(address), has_other_voters, ..hello }, total_bytes)))
    }
}

impl HelloReply {
    /// Encodes this handshake reply, followed by as many addresses of `other_peers` as fit within
    /// [`HELLO_BYTES_MAX`].
    pub fn encode<'a>(&self, other_peers: impl IntoIterator<Item = (BrokerId, &'a PeerAddress)>) -> Bytes {
        let mut fields = encode_fields(self);
        for other in other_peers.into_iter().filter(|(_, address)| address.host.len() <= HOST_BYTES_MAX) {
            let other = self::encode_fields(&other);
            if PREFIX_BYTES + fields.len() + other.len() > HELLO_BYTES_MAX {
                break;
            }
            fields.extend(other);
        }
        add_prefix(&fields)
    }

    /// Decodes the handshake reply at the start of `bytes`, and returns it with any addresses of other nodes
    /// and the total size in bytes. Returns `None` while it is incomplete.
    pub fn decode(bytes: &[u8]) -> Result<Option<DecodedHelloReply>, HelloError> {
        let Some((reply, mut trailing, total_bytes)) = decode(bytes)? else { return Ok(None) };
        let mut other_peers = Vec::new();
        while let Ok((other, rest)) = postcard::take_from_bytes(trailing) {
            other_peers.push(other);
            trailing = rest;
        }
        Ok(Some((reply, other_peers, total_bytes)))
    }
}

/// The result of a successful peer handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcceptedHandshake {
    /// The negotiated format for all frames on the connection.
    pub format: FrameFormat,
    /// The identity of the remote node.
    pub peer: PeerIdentity,
}

/// The local node's side of peer handshakes. It builds and validates the handshake messages, but does no I/O:
/// the transport sends them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalPeer {
    /// The local node's identity.
    pub identity: PeerIdentity,
    /// The local node's cluster id, or `None` until it has joined a cluster.
    pub cluster_id: Option<String>,
    /// The address at which peers can reach the local node, or `None` if its handshake requests announce no
    /// address.
    pub address: Option<PeerAddress>,
}

impl LocalPeer {
    /// Builds the handshake request that this node sends when it connects to node `to`.
    pub fn hello(&self, to: BrokerId, class: TrafficClass) -> Hello {
        let (cluster_id, address) = (self.cluster_id.clone(), self.address.clone());
        Hello {
            formats: FORMATS,
            cluster_id,
            from: self.identity,
            to,
            class,
            address,
            has_other_voters: false,
        }
    }

    /// Validates a received handshake request and negotiates the frame format. Rejects it if there is no common
    /// format, if it is addressed to another node id, if the cluster ids differ, or if the sender's node id is
    /// in use on another data directory. `connected_peer` is the currently connected peer with the sender's
    /// node id, if any.
    pub fn accept(
        &self,
        hello: &Hello,
        connected_peer: Option<&PeerIdentity>,
    ) -> Result<AcceptedHandshake, HandshakeRejection> {
        self.accept_with_formats(FORMATS, hello, connected_peer)
    }

    fn accept_with_formats(
        &self,
        formats: FormatRange,
        hello: &Hello,
        connected_peer: Option<&PeerIdentity>,
    ) -> Result<AcceptedHandshake, HandshakeRejection> {
        let newest = formats.newest_common(hello.formats);
        let format = newest
            .and_then(FrameFormat::from_version)
            .ok_or(HandshakeRejection::UnsupportedFormat { formats })?;
        if hello.to != self.identity.id {
            // A discovery hello skips the cluster check: the dialer only wants to learn this node's id.
            if hello.to != super::ANY_PEER {
                self.check_cluster(hello.cluster_id.as_deref())?;
            }
            return Err(HandshakeRejection::WrongNode { id: self.identity.id });
        }
        self.check_peer(hello.cluster_id.as_deref(), &hello.from, connected_peer)?;
        Ok(AcceptedHandshake { format, peer: hello.from })
    }

    /// Builds the reply to a handshake request that this node has accepted.
    pub fn reply(&self, accepted: AcceptedHandshake) -> HelloReply {
        HelloReply::Accepted {
            format: accepted.format.version(),
            cluster_id: self.cluster_id.clone(),
            from: self.identity,
        }
    }

    /// Validates the reply to a handshake request that this node sent to node `to`. `connected_peer` is the
    /// currently connected peer with that node id, if any.
    ///
    /// The flag in an error is `true` if the peer rejected the request. It is `false` if this node rejects the
    /// reply, and the caller must then send the rejection to the peer.
    pub fn check_reply(
        &self,
        to: BrokerId,
        reply: &HelloReply,
        connected_peer: Option<&PeerIdentity>,
    ) -> Result<AcceptedHandshake, (HandshakeRejection, bool)> {
        let (format, cluster_id, from) = match reply {
            HelloReply::Rejected(rejection) => return Err((rejection.clone(), true)),
            HelloReply::Accepted { format, cluster_id, from } => (*format, cluster_id.as_deref(), from),
        };
        let supported =
            FrameFormat::from_version(format).filter(|_| (FORMATS.min..=FORMATS.max).contains(&format));
        let format = supported.ok_or((HandshakeRejection::UnsupportedFormat { formats: FORMATS }, false))?;
        if from.id != to {
            return Err((HandshakeRejection::WrongNode { id: from.id }, false));
        }
        self.check_peer(cluster_id, from, connected_peer).map_err(|rejection| (rejection, false))?;
        Ok(AcceptedHandshake { format, peer: *from })
    }

    fn check_cluster(&self, cluster_id: Option<&str>) -> Result<(), HandshakeRejection> {
        if cluster_id.is_some_and(|id| id.len() > CLUSTER_ID_BYTES_MAX) {
            return Err(HandshakeRejection::Malformed);
        }
        match (self.cluster_id.as_deref(), cluster_id) {
            (Some(local_id), Some(remote_id)) if !guard!(PeerClusterId, local_id == remote_id) => {
                Err(HandshakeRejection::ForeignCluster { cluster_id: local_id.to_owned() })
            }
            _ => Ok(()),
        }
    }

    /// Validates the cluster id and identity (`from`) that a peer presents in a handshake, at either end of the
    /// connection. The cluster ids must match if both are known. The peer's node id must not be in use with
    /// another data directory, either by this node or by `connected_peer`, the currently connected peer with
    /// that id.
    fn check_peer(
        &self,
        cluster_id: Option<&str>,
        from: &PeerIdentity,
        connected_peer: Option<&PeerIdentity>,
    ) -> Result<(), HandshakeRejection> {
        self.check_cluster(cluster_id)?;
        // A peer that presents this node's id is another node that was configured with the same id.
        let holder = if from.id == self.identity.id { Some(&self.identity) } else { connected_peer };
        match holder {
            Some(holder) if !guard!(PeerDirectoryId, holder.directory_id == from.directory_id) => {
                Err(HandshakeRejection::IdInUse { id: from.id, directory_id: holder.directory_id })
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
    fn negotiate(dialer: FormatRange, listener: FormatRange) -> Result<FrameFormat, HandshakeRejection> {
        let hello = Hello { formats: dialer, ..local(1, Some("c")).hello(BrokerId(2), TrafficClass::Bulk) };
        local(2, Some("c")).accept_with_formats(listener, &hello, None).map(|accepted| accepted.format)
    }

    #[test]
    fn releases_negotiate_newest_common_format() {
        let current = FORMATS;
        let next = FormatRange { min: 1, max: 2 };
        let next_only = FormatRange { min: 2, max: 2 };
        assert_eq!(negotiate(current, current), Ok(FrameFormat::V1));
        assert_eq!(negotiate(next, current), Ok(FrameFormat::V1), "only the dialer is upgraded");
        assert_eq!(negotiate(current, next), Ok(FrameFormat::V1), "only the listener is upgraded");
        assert_eq!(negotiate(next, next), Ok(FrameFormat::Next), "both nodes are upgraded");
        assert_eq!(
            negotiate(next_only, current),
            Err(HandshakeRejection::UnsupportedFormat { formats: current }),
            "a release was skipped"
        );
        assert_eq!(
            negotiate(current, next_only),
            Err(HandshakeRejection::UnsupportedFormat { formats: next_only })
        );
    }

    #[test]
    fn formats_encode_differently_but_decode_to_same_frame() {
        let frame =
            Frame::with_payload(FrameKind::Forward, 4, &b"header"[..], vec![Bytes::from_static(b"body")]);
        let [current, next] =
            [FrameFormat::V1, FrameFormat::Next].map(|format| format.encode(&frame).slice(4..));
        assert_ne!(current, next);
        assert_eq!(FrameFormat::V1.decode(current.clone()).as_ref(), Ok(&frame));
        assert_eq!(FrameFormat::Next.decode(next.clone()), Ok(frame));
        assert!(FrameFormat::V1.decode(next).is_err() && FrameFormat::Next.decode(current).is_err());
    }

    #[test]
    fn reply_with_unoffered_format_is_rejected() {
        let (one, two) = (local(1, None), local(2, None));
        let accepted = AcceptedHandshake { format: FrameFormat::Next, peer: one.identity };
        let result = one.check_reply(BrokerId(2), &two.reply(accepted), None);
        assert_eq!(result, Err((HandshakeRejection::UnsupportedFormat { formats: FORMATS }, false)));
    }

    #[test]
    fn listener_rejects_invalid_hellos_with_reason() {
        let listener = local(2, Some("here"));
        let hello = |cluster: Option<&str>, from: PeerIdentity, to: i32| Hello {
            from,
            ..LocalPeer { identity: from, cluster_id: cluster.map(str::to_owned), address: None }
                .hello(BrokerId(to), TrafficClass::Control)
        };
        let connected_peer = identity(1, 1);
        let in_use = |id, directory: u8| HandshakeRejection::IdInUse {
            id: BrokerId(id),
            directory_id: [directory; 16],
        };
        let long = "x".repeat(CLUSTER_ID_BYTES_MAX + 1);
        let cases = [
            ("the same cluster", hello(Some("here"), identity(1, 1), 2), None),
            ("a node that joins", hello(None, identity(1, 1), 2), None),
            (
                "a foreign cluster",
                hello(Some("there"), identity(1, 1), 2),
                Some(HandshakeRejection::ForeignCluster { cluster_id: "here".into() }),
            ),
            ("an id that is in use", hello(Some("here"), identity(1, 7), 2), Some(in_use(1, 1))),
            ("our own id", hello(Some("here"), identity(2, 7), 2), Some(in_use(2, 2))),
            (
                "an old address",
                hello(Some("here"), identity(1, 1), 3),
                Some(HandshakeRejection::WrongNode { id: BrokerId(2) }),
            ),
            ("an endless name", hello(Some(&long), identity(1, 1), 2), Some(HandshakeRejection::Malformed)),
        ];
        for (description, hello, rejection) in cases {
            assert_eq!(listener.accept(&hello, Some(&connected_peer)).err(), rejection, "{description}");
        }
        let reformatted = hello(Some("here"), identity(1, 7), 2);
        assert!(
            listener.accept(&reformatted, None).is_ok(),
            "a new disk is accepted once the old node has disconnected"
        );
    }

    #[test]
    fn dialer_validates_the_reply() {
        let one = local(1, Some("here"));
        let reply = |cluster: Option<&str>, from: PeerIdentity| HelloReply::Accepted {
            format: 1,
            cluster_id: cluster.map(str::to_owned),
            from,
        };
        let local_rejection = |rejection| Err((rejection, false));
        let two = identity(2, 2);
        let check_reply = |reply: HelloReply, connected_peer: Option<&PeerIdentity>| {
            one.check_reply(BrokerId(2), &reply, connected_peer)
        };
        let accepted = Ok(AcceptedHandshake { format: FrameFormat::V1, peer: two });
        assert_eq!(check_reply(reply(Some("here"), two), Some(&two)), accepted);
        assert_eq!(check_reply(reply(None, two), None), accepted, "the peer has not joined a cluster yet");
        let foreign = local_rejection(HandshakeRejection::ForeignCluster { cluster_id: "here".into() });
        assert_eq!(check_reply(reply(Some("there"), two), None), foreign);
        let wrong = local_rejection(HandshakeRejection::WrongNode { id: BrokerId(3) });
        assert_eq!(check_reply(reply(Some("here"), identity(3, 3)), None), wrong);
        let reused = local_rejection(HandshakeRejection::IdInUse { id: BrokerId(2), directory_id: [2; 16] });
        assert_eq!(check_reply(reply(Some("here"), identity(2, 9)), Some(&two)), reused);
        let remote_rejection = Err((HandshakeRejection::Stopping, true));
        assert_eq!(check_reply(HelloReply::Rejected(HandshakeRejection::Stopping), None), remote_rejection);
    }

    #[test]
    fn unknown_trailing_fields_are_ignored() {
        let hello = local(1, Some("c")).hello(BrokerId(2), TrafficClass::Bulk);
        let mut bytes = hello.encode().to_vec();
        bytes.extend_from_slice(b"what only a later release knows");
        let length = (bytes.len() - PREFIX_BYTES) as u16;
        bytes[4..6].copy_from_slice(&length.to_be_bytes());
        assert_eq!(Hello::decode(&bytes), Ok(Some((hello, bytes.len()))));
    }
}
