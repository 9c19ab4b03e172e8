//! Kept traces are written to pages, and reach the followers.

mod shipping;
mod writing;
