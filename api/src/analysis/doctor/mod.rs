//! The propagation doctor: finds the places where recent traces lose their context.
//!
//! `visit` reads the traces. All else is a pure function of their spans: `spans` reduces a trace to a few numbers for
//! each span, `examination` checks one trace at a time, and `calls` and `strays` compare spans across traces. Ids come
//! from clients and may be repeated or cyclic, so nothing here is recursive.

mod address;
mod calls;
mod check;
mod examination;
mod findings;
mod listing;
mod spans;
mod strays;
mod visit;

#[cfg(test)]
mod examination_test;

pub use self::check::Check;
pub(crate) use self::visit::{Diagnosis, DoctorRequest, diagnose};
