//! The replicated settings as this node applies them: policies, attribute rules, samplers and the required link
//! version.

pub(crate) mod derived;
pub mod history;
pub(crate) mod in_force;
pub(crate) mod rules_in_force;
pub mod samplers;
