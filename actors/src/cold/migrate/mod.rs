//! Passes over archives that earlier releases have written.

mod continued;
mod misfiled;

pub(super) use self::misfiled::Healing;
