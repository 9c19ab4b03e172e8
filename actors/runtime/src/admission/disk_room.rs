//! Free disk space in relation to the reserve, which is kept for verdicts, pages, deletes and the settings. Pure,
//! except for [`Watermarks`], which hold the last result.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

/// The level of free space. The lower mark is one and a half times the reserve, the upper mark twice the reserve. On a
/// small disk they exceed the reserve by at most an eighth and a quarter of the remaining space.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskRoom {
    #[default]
    Enough,
    /// Below the lower mark; lasts until free space is above the upper mark. Other nodes should take over the shards.
    Short,
    /// Less than the reserve.
    Reserve,
    /// Less than half of the reserve.
    HalfReserve,
}

impl DiskRoom {
    /// The level for `free` of `total` bytes; `before` is the previous one.
    pub fn of(free: u64, total: u64, reserve: u64, before: Self) -> Self {
        let above = total.saturating_sub(reserve);
        let lower = reserve.saturating_add((reserve / 2).min(above / 8));
        let upper = upper_mark(total, reserve);
        match free {
            _ if free < reserve / 2 => Self::HalfReserve,
            _ if free < reserve => Self::Reserve,
            _ if free < lower => Self::Short,
            // Giving shards away frees a little space: they must not return because of that.
            _ if free < upper && before != Self::Enough => Self::Short,
            _ => Self::Enough,
        }
    }

    /// Whether spans are refused. While other nodes can take over the shards, the first half of the reserve covers the
    /// time that this takes.
    pub fn refuses(self, others_can: bool) -> bool {
        match self {
            Self::Enough | Self::Short => false,
            Self::Reserve => !others_can,
            Self::HalfReserve => true,
        }
    }
}

fn upper_mark(total: u64, reserve: u64) -> u64 {
    reserve.saturating_add(reserve.min(total.saturating_sub(reserve) / 4))
}

/// The state of this node's disk, for all actors.
#[derive(Debug, Default)]
pub struct Watermarks {
    short: AtomicBool,
    refuses: AtomicBool,
    fill: Mutex<(u64, u64)>,
}

impl Watermarks {
    pub fn set(&self, room: DiskRoom, others_can: bool) {
        self.short.store(room >= DiskRoom::Short, Ordering::Relaxed);
        self.refuses
            .store(room.refuses(others_can), Ordering::Relaxed);
    }

    pub fn set_fill(&self, free: u64, total: u64, reserve: u64) {
        let usable = total.saturating_sub(upper_mark(total, reserve));
        *self.fill.lock() = (total.saturating_sub(free), usable);
    }

    /// The bytes in use, and those up to the upper mark; zeros before the first check.
    pub fn fill(&self) -> (u64, u64) {
        *self.fill.lock()
    }

    /// Whether the node should give its shards away.
    pub fn is_short(&self) -> bool {
        self.short.load(Ordering::Relaxed)
    }

    /// Whether the node refuses spans.
    pub fn refuses(&self) -> bool {
        self.refuses.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_leave_before_the_reserve_and_return_late() {
        let room = |free, before| DiskRoom::of(free, 1_000, 100, before);
        assert_eq!(room(150, DiskRoom::Enough), DiskRoom::Enough);
        assert_eq!(room(149, DiskRoom::Enough), DiskRoom::Short);
        assert_eq!(room(199, DiskRoom::Short), DiskRoom::Short);
        assert_eq!(room(199, DiskRoom::HalfReserve), DiskRoom::Short);
        assert_eq!(room(200, DiskRoom::Short), DiskRoom::Enough);
        assert_eq!(room(99, DiskRoom::Short), DiskRoom::Reserve);
        assert_eq!(room(49, DiskRoom::Short), DiskRoom::HalfReserve);
        assert_eq!(
            DiskRoom::of(0, 1_000, 0, DiskRoom::Enough),
            DiskRoom::Enough
        );
    }

    #[test]
    fn an_empty_small_disk_has_enough_room() {
        for (total, short, enough) in [(400, 224, 250), (220, 202, 205)] {
            let room = |free, before| DiskRoom::of(free, total, 200, before);
            assert_eq!(room(total, DiskRoom::Short), DiskRoom::Enough);
            assert_eq!(room(short, DiskRoom::Short), DiskRoom::Short);
            assert_eq!(room(enough, DiskRoom::Short), DiskRoom::Enough);
        }
        assert_eq!(
            DiskRoom::of(150, 150, 200, DiskRoom::Enough),
            DiskRoom::Reserve
        );
    }

    #[test]
    fn the_reserve_covers_only_moving_shards_away() {
        assert!(!DiskRoom::Short.refuses(false));
        assert!(!DiskRoom::Reserve.refuses(true));
        assert!(DiskRoom::Reserve.refuses(false));
        assert!(DiskRoom::HalfReserve.refuses(true));
    }
}
