//! Divides the memory and the open files of a process among its parts, and says how much of each a need takes.

pub mod files;
pub mod memory;
