//! The other end of a span's call, as its attributes name it.

use crate::batch::Slice;

/// The type of a [`Target`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[repr(u8)]
pub enum TargetKind {
    /// The span has no target.
    #[default]
    None = 0,
    /// The queue of a producer or consumer.
    Queue = 1,
    /// The database of a client.
    Database = 2,
    /// The host or service that another client calls.
    Peer = 3,
}

/// The facts of a span that only counting and the linker need. The texts are not checked for UTF-8.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Target {
    /// The meaning of `name`.
    pub kind: TargetKind,
    /// The queue, the database system or the peer. It is empty without a target.
    pub name: Slice,
    /// The namespace of a database, if the span has one.
    pub namespace: Slice,
    /// Fields of the `Span` message, from its first link to its last one. [`crate::otlp::link_targets`] reads them.
    pub links: Slice,
    /// The span has asked a queue for messages, and shows none.
    pub is_poll: bool,
    /// The span stands for one that a limit has rejected, and is not counted.
    pub is_placeholder: bool,
}
