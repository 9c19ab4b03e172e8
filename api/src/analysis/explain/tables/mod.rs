//! The tables of an answer, which show where time goes whether or not anything has changed.

pub(super) mod calls;
pub(super) mod tree;

fn add<const N: usize>(sums: &mut [f64; N], more: [f64; N], weight: f64) {
    for (sum, more) in sums.iter_mut().zip(more) {
        *sum += weight * more;
    }
}
