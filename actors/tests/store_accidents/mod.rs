//! Accidents with the cold store lose no data, and each has a way out.

mod lost_archives;
mod old_copy;
