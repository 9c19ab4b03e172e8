//! Passes over blocks that earlier releases have written.

pub(super) mod misfiled;
mod nested_keys;
