//! Accidents of clocks, directories and nodes, none of which may lose data.

mod clock_leap;
mod directory;
pub(crate) mod hung_disk;
mod leader_change;
mod lost_blocks;
mod new_addresses;
mod outages;
mod uneven_disks;
mod very_late;
