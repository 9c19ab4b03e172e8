//! Accidents with the cold store lose no data, and each has a way out.

mod denied_deletion;
mod lost_archives;
pub(crate) mod old_copy;
