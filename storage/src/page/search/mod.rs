//! A page as a source of the evaluator: it supplies columns, and shows the entries of its dictionaries to probes.

pub(crate) mod columns;
pub(crate) mod compare;
pub(crate) mod contexts;
pub(crate) mod nested;
pub(crate) mod presence;
pub(crate) mod probes;
pub(crate) mod rows;

#[cfg(test)]
mod generated;
#[cfg(test)]
mod naive;
#[cfg(test)]
mod rows_test;
