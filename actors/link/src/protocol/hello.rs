//! The handshake of two nodes. It takes place on the bare stream, before ractor_cluster sees it: a refused node never
//! reaches the parser of ractor_cluster, and the certificate of the stream is available. `docs/internals/formats.md` describes
//! the bytes.
//!
//! ractor_cluster does not tell a receiving actor which session a message came from, and its cookie proves no identity.
//! So each side issues a random token per session, and every call carries the receiver's token.
//!
//! A node that was removed from the cluster is refused. An unknown node is accepted if it proves the link secret:
//! this node may have been away and not know the current leaders. Each service checks the permissions of its callers.

use std::io;

use spandrel_model::ids::NodeId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::LinkClass;
use crate::keys::Proof;
use crate::limits::{MAX_LINK_ADDRESS_BYTES, MAX_LINK_PROOFS, MAX_LINK_REASON_BYTES};

/// The protocol between nodes. Nodes form a cluster only if they speak the same one. Any change of a message or of its
/// meaning needs the next number, and so does an incompatible ractor_cluster.
pub const PROTOCOL: u16 = 7;
/// What an operator must do when two nodes speak different protocols.
pub const OTHER_PROTOCOL_ADVICE: &str = "stop all nodes, then start the new program on each";

const MAGIC: [u8; 8] = *b"SPANLINK";
/// Bytes before the body: magic, the protocol twice, the length of the body. No protocol may change them.
const PREFIX_BYTES: usize = 14;
/// Longest accepted body in bytes.
const MAX_BODY_BYTES: usize = 1_024;

const STATUS_ACCEPTED: u8 = 0;
const STATUS_REFUSED: u8 = 1;
const STATUS_NO_COMMON_KEY: u8 = 2;

/// Identifies a session at the side that issued it. A secret: its holder can send calls in the session's name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Token(pub(crate) [u8; 16]);

impl std::fmt::Debug for Token {
    /// Hides the secret from logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token")
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// One of the two sessions between members.
    Member(LinkClass),
    /// A short connection to an address, for the calls of a node that joins or looks for members.
    SingleCall,
}

impl Purpose {
    fn number(self) -> u8 {
        match self {
            Self::Member(LinkClass::Control) => 1,
            Self::Member(LinkClass::Bulk) => 2,
            Self::SingleCall => 3,
        }
    }

    fn from_number(number: u8) -> Option<Self> {
        Some(match number {
            1 => Self::Member(LinkClass::Control),
            2 => Self::Member(LinkClass::Bulk),
            3 => Self::SingleCall,
            _ => return None,
        })
    }

    /// The class whose limits apply.
    pub(crate) fn class(self) -> LinkClass {
        match self {
            Self::Member(class) => class,
            Self::SingleCall => LinkClass::Control,
        }
    }
}

/// The first message of the dialling side.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) purpose: Purpose,
    /// The sender's cluster; 0 while it joins.
    pub(crate) cluster_id: u64,
    /// The sender; `None` while it joins.
    pub(crate) node: Option<NodeId>,
    /// The expected receiver; `None` if the sender knows only an address.
    pub(crate) to: Option<NodeId>,
    /// Counts the starts of the sender's data directory.
    pub(crate) boot: u64,
    /// Counts the connections that the sender's process has opened.
    pub(crate) sequence: u64,
    /// The token for calls to the sender.
    pub(crate) token: Token,
    /// Actor id of the sender's gateway.
    pub(crate) gateway: u64,
    /// The address that the sender advertises.
    pub(crate) address: String,
    /// A proof for each key that the sender offers.
    pub(crate) proofs: Vec<Proof>,
}

/// The response to a hello.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum HelloAnswer {
    /// The session begins.
    Accepted(Accepted),
    /// The connection is closed.
    Refused {
        /// The reason, for people.
        reason: String,
    },
    /// The connection is closed, because the hello has proved no key that this side accepts.
    NoCommonKey,
}

/// The accepting side of a new session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Accepted {
    pub(crate) cluster_id: u64,
    pub(crate) node: NodeId,
    pub(crate) boot: u64,
    /// The token for calls to this side.
    pub(crate) token: Token,
    /// Actor id of this side's gateway.
    pub(crate) gateway: u64,
    /// The proof of the key that this side has accepted.
    pub(crate) proof: Proof,
}

/// The other side speaks this protocol, so the rest of its message cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it speaks protocol {0}")]
pub(crate) struct OtherProtocol(pub(crate) u16);

impl Hello {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let address = truncate(&self.address, MAX_LINK_ADDRESS_BYTES);
        let mut body = Vec::new();
        body.push(self.purpose.number());
        let id = |node: Option<NodeId>| node.map_or(0, |node| node.0);
        for number in [
            self.cluster_id,
            id(self.node),
            id(self.to),
            self.boot,
            self.sequence,
            self.gateway,
        ] {
            body.extend_from_slice(&number.to_le_bytes());
        }
        body.extend_from_slice(&self.token.0);
        body.extend_from_slice(&length(address.len()));
        body.extend_from_slice(address.as_bytes());
        body.extend(self.proofs.iter().flat_map(|proof| proof.0));
        frame(&body)
    }

    pub(crate) async fn read(
        stream: &mut (impl AsyncRead + Unpin),
    ) -> io::Result<Result<Self, OtherProtocol>> {
        read_frame(stream, Self::decode).await
    }

    fn decode(mut rest: Reader<'_>) -> io::Result<Self> {
        let id = |number: u64| (number != 0).then_some(NodeId(number));
        Ok(Self {
            purpose: Purpose::from_number(rest.byte()?)
                .ok_or_else(|| malformed("a purpose that is not known"))?,
            cluster_id: rest.number()?,
            node: id(rest.number()?),
            to: id(rest.number()?),
            boot: rest.number()?,
            sequence: rest.number()?,
            gateway: rest.number()?,
            token: Token(rest.take()?),
            address: match usize::from(u16::from_le_bytes(rest.take()?)) {
                bytes @ ..=MAX_LINK_ADDRESS_BYTES => rest.text(bytes)?,
                _ => return Err(malformed("an address that is too long")),
            },
            proofs: match rest.0.as_chunks() {
                (proofs, []) if proofs.len() <= MAX_LINK_PROOFS => {
                    proofs.iter().copied().map(Proof).collect()
                }
                _ => return Err(malformed("proofs that are too many or cut")),
            },
        })
    }
}

impl HelloAnswer {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut body = Vec::new();
        match self {
            Self::Accepted(accepted) => {
                body.push(STATUS_ACCEPTED);
                for number in [
                    accepted.cluster_id,
                    accepted.node.0,
                    accepted.boot,
                    accepted.gateway,
                ] {
                    body.extend_from_slice(&number.to_le_bytes());
                }
                body.extend_from_slice(&accepted.token.0);
                body.extend_from_slice(&accepted.proof.0);
            }
            Self::NoCommonKey => body.push(STATUS_NO_COMMON_KEY),
            Self::Refused { reason } => {
                body.push(STATUS_REFUSED);
                body.extend_from_slice(truncate(reason, MAX_LINK_REASON_BYTES).as_bytes());
            }
        }
        frame(&body)
    }

    pub(crate) async fn read(
        stream: &mut (impl AsyncRead + Unpin),
    ) -> io::Result<Result<Self, OtherProtocol>> {
        read_frame(stream, Self::decode).await
    }

    fn decode(mut rest: Reader<'_>) -> io::Result<Self> {
        match rest.byte()? {
            STATUS_ACCEPTED => Ok(Self::Accepted(Accepted {
                cluster_id: rest.number()?,
                node: NodeId(rest.number()?),
                boot: rest.number()?,
                gateway: rest.number()?,
                token: Token(rest.take()?),
                proof: Proof(rest.take()?),
            })),
            STATUS_NO_COMMON_KEY => Ok(Self::NoCommonKey),
            STATUS_REFUSED => Ok(Self::Refused {
                reason: rest.text(rest.0.len())?,
            }),
            _ => Err(malformed("a status that is not known")),
        }
    }
}

/// Sends a message without a body, and returns the protocol of the answer if that is another.
pub(crate) async fn ask_protocol(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> Option<OtherProtocol> {
    write_message(stream, &frame(&[])).await.ok()?;
    read_frame(stream, |_| Ok(())).await.ok()?.err()
}

pub(crate) async fn write_message(
    stream: &mut (impl AsyncWrite + Unpin),
    bytes: &[u8],
) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

fn frame(body: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + body.len());
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&PROTOCOL.to_le_bytes());
    bytes.extend_from_slice(&PROTOCOL.to_le_bytes());
    bytes.extend_from_slice(&length(body.len()));
    bytes.extend_from_slice(body);
    bytes
}

async fn read_frame<T>(
    stream: &mut (impl AsyncRead + Unpin),
    decode: fn(Reader<'_>) -> io::Result<T>,
) -> io::Result<Result<T, OtherProtocol>> {
    let mut prefix = [0; PREFIX_BYTES];
    stream.read_exact(&mut prefix).await?;
    let mut rest = Reader(&prefix);
    if rest.take()? != MAGIC {
        return Err(malformed("something that is no link of Spandrel"));
    }
    let [_, _, protocol @ ..] = rest.take::<4>()?;
    let bytes = usize::from(u16::from_le_bytes(rest.take()?));
    if bytes > MAX_BODY_BYTES {
        return Err(malformed("more bytes than a handshake has"));
    }
    let mut body = vec![0; bytes];
    stream.read_exact(&mut body).await?;
    match u16::from_le_bytes(protocol) {
        PROTOCOL => decode(Reader(&body)).map(Ok),
        other => Ok(Err(OtherProtocol(other))),
    }
}

/// A length as two bytes; all lengths here are far below 64 KiB.
fn length(bytes: usize) -> [u8; 2] {
    u16::try_from(bytes).unwrap_or(u16::MAX).to_le_bytes()
}

/// Cuts a text to a number of bytes, at the end of a character.
fn truncate(text: &str, bytes: usize) -> &str {
    text.get(..text.floor_char_boundary(bytes)).unwrap_or(text)
}

fn malformed(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the other side has sent {what}"),
    )
}

/// The unread part of a body.
struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn take<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let (taken, rest) = self
            .0
            .split_first_chunk::<N>()
            .ok_or_else(|| malformed("too few bytes"))?;
        self.0 = rest;
        Ok(*taken)
    }

    fn byte(&mut self) -> io::Result<u8> {
        self.take::<1>().map(|[byte]| byte)
    }

    fn number(&mut self) -> io::Result<u64> {
        self.take().map(u64::from_le_bytes)
    }

    fn text(&mut self, bytes: usize) -> io::Result<String> {
        let taken = self
            .0
            .split_at_checked(bytes)
            .ok_or_else(|| malformed("too few bytes"))?;
        self.0 = taken.1;
        String::from_utf8(taken.0.to_vec()).map_err(|_| malformed("a text that is not UTF-8"))
    }
}
