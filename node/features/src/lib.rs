//! Has no code. Cargo builds a dependency with the features that the chosen crates ask for, so `cargo test -p NAME` would
//! build most dependencies a second time. Every crate has this crate as a dev-dependency, and so asks for all features.
