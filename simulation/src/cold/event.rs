//! The faults of the store, the crashes in moves, and the steps of the cold tier that a run has reached.

/// A fault or a step of the cold tier.
#[allow(missing_docs)] // each variant is described by `ColdEvent::describe`
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ColdEvent {
    SlowRequest,
    HungRequest,
    LostRequest,
    LostAnswer,
    LateWrite,
    DamagedWrite,
    DamagedRead,
    Absent,
    Unmounted,
    Full,
    Denied,
    WriteAfterCrash,
    CrashAtRequest,
    CrashAtManifest,
    CrashAtRemoval,
    CrashAtRelease,
    MoveByCommand,
    MoveByAge,
    BlockMoved,
    HoldersReleased,
    ColdFetch,
    Restore,
    TurnedOff,
    ArchiveExpired,
}

impl ColdEvent {
    /// The faults that a plan gives to the store.
    pub(super) const FAULTS: [Self; 11] = [
        Self::SlowRequest,
        Self::HungRequest,
        Self::LostRequest,
        Self::LostAnswer,
        Self::LateWrite,
        Self::DamagedWrite,
        Self::DamagedRead,
        Self::Absent,
        Self::Unmounted,
        Self::Full,
        Self::Denied,
    ];

    const OTHERS: [Self; 13] = [
        Self::WriteAfterCrash,
        Self::CrashAtRequest,
        Self::CrashAtManifest,
        Self::CrashAtRemoval,
        Self::CrashAtRelease,
        Self::MoveByCommand,
        Self::MoveByAge,
        Self::BlockMoved,
        Self::HoldersReleased,
        Self::ColdFetch,
        Self::Restore,
        Self::TurnedOff,
        Self::ArchiveExpired,
    ];

    /// All of them.
    pub fn all() -> impl Iterator<Item = Self> {
        Self::FAULTS.into_iter().chain(Self::OTHERS)
    }

    /// Whether it lasts for seconds instead of one request.
    pub(super) fn is_outage(self) -> bool {
        matches!(
            self,
            Self::Absent | Self::Unmounted | Self::Full | Self::Denied
        )
    }

    /// Its name, without spaces, and what happens.
    #[must_use]
    pub fn describe(self) -> (&'static str, &'static str) {
        match self {
            Self::SlowRequest => ("store-slow", "a request to the store takes seconds"),
            Self::HungRequest => ("store-hung", "a request to the store gets no answer"),
            Self::LostRequest => ("store-lost-request", "a request fails without an effect"),
            Self::LostAnswer => (
                "store-lost-answer",
                "a write or deletion takes effect, and fails",
            ),
            Self::LateWrite => (
                "store-late-write",
                "a write or deletion fails, and takes effect seconds later",
            ),
            Self::DamagedWrite => (
                "store-damaged-write",
                "a write succeeds with a flipped bit or too few bytes",
            ),
            Self::DamagedRead => (
                "store-damaged-read",
                "a read returns a flipped bit or too few bytes",
            ),
            Self::Absent => ("store-absent", "all requests fail for a while"),
            Self::Unmounted => (
                "store-unmounted",
                "an empty directory takes the place of the store for a while, and accepts writes",
            ),
            Self::Full => ("store-full", "all writes fail for a while"),
            Self::Denied => (
                "store-denied",
                "writes, deletions and lists are denied for a while",
            ),
            Self::WriteAfterCrash => (
                "store-write-after-crash",
                "a write takes effect after its process has ended",
            ),
            Self::CrashAtRequest => (
                "crash-at-request",
                "a node crashes before, in or shortly after a request to the store that is no query's",
            ),
            Self::CrashAtManifest => (
                "crash-at-manifest",
                "a node crashes when a new manifest has just come into force",
            ),
            Self::CrashAtRemoval => (
                "crash-at-removal",
                "the power fails while a moved block is removed",
            ),
            Self::CrashAtRelease => (
                "crash-at-release",
                "a node crashes when records of holders have just been deleted",
            ),
            Self::MoveByCommand => ("move-by-command", "`cold move` succeeds"),
            Self::MoveByAge => (
                "move-by-age",
                "a node learns that hours have reached the age at which they move",
            ),
            Self::BlockMoved => (
                "block-moved",
                "a node removes a block while the cold tier is on",
            ),
            Self::HoldersReleased => (
                "holders-released",
                "a node learns that a moved hour needs fewer holders",
            ),
            Self::ColdFetch => ("cold-fetch", "a fetch returns spans from an archive"),
            Self::Restore => ("restore", "`cold restore` succeeds"),
            Self::TurnedOff => ("cold-off", "`cold off` succeeds"),
            Self::ArchiveExpired => ("archive-expired", "the head of an archive is deleted"),
        }
    }
}
