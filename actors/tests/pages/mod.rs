//! Kept traces are written to pages, and reach the followers.

mod misfiled;
mod shipping;
mod writing;
