//! Estimates the number of distinct hashes in a fixed amount of memory.

use crate::page::limits::CARDINALITY_REGISTERS;

/// The bits of a hash that select a register.
const REGISTER_BITS: u32 = CARDINALITY_REGISTERS.ilog2();

/// A HyperLogLog sketch (Flajolet, Fusy, Gandouet and Meunier, 2007).
///
/// Invariants: `sum` is that of 2^-rank over the registers, and `empty` counts those of rank 0. So an estimate reads no
/// register.
#[derive(Debug, Clone)]
pub(crate) struct Sketch {
    ranks: Box<[u8; CARDINALITY_REGISTERS]>,
    sum: f64,
    empty: usize,
}

#[allow(clippy::cast_precision_loss)] // numbers of registers are small
impl Sketch {
    pub(crate) fn new() -> Self {
        Self {
            ranks: Box::new([0; CARDINALITY_REGISTERS]),
            sum: CARDINALITY_REGISTERS as f64,
            empty: CARDINALITY_REGISTERS,
        }
    }

    /// Adds a hash whose bits are all evenly distributed.
    pub(crate) fn add(&mut self, hash: u64) {
        let register = usize::try_from(hash % CARDINALITY_REGISTERS as u64).unwrap_or(0);
        // The marker bit ends the run of zeros before the bits that select the register.
        let zeros = (hash | 1 << (REGISTER_BITS - 1)).leading_zeros();
        let rank = u8::try_from(zeros + 1).unwrap_or(u8::MAX);
        if let Some(most) = self.ranks.get_mut(register).filter(|most| **most < rank) {
            self.sum += (-f64::from(rank)).exp2() - (-f64::from(*most)).exp2();
            self.empty -= usize::from(*most == 0);
            *most = rank;
        }
    }

    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // an estimate for people, never negative
    pub(crate) fn estimate(&self) -> u64 {
        let registers = CARDINALITY_REGISTERS as f64;
        let raw = 0.7213 / (1.0 + 1.079 / registers) * registers * registers / self.sum;
        let estimate = if raw <= 2.5 * registers && self.empty > 0 {
            registers * (registers / self.empty as f64).ln()
        } else {
            raw
        };
        estimate.round() as u64
    }
}
