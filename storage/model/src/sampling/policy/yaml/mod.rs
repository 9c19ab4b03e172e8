//! Reads YAML with the position of every value, and its fields by their types.

pub(crate) mod fields;
pub(crate) mod tree;
