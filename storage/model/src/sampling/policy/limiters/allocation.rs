//! Divides a rate among traces of different rarities, in favour of the rare ones.

use super::rarity::RARITIES;
use super::rate::Rate;

/// Bisections of a factor from 2^-64 to 1, by which it is found within 0.1 %.
const BISECTIONS: usize = 16;
const LEAST_FACTOR: f64 = 1.0 / 18_446_744_073_709_551_616.0;

/// The rate of each rarity, and the probabilities with which they meet a target together. A trace of the rarity `n` has
/// `min(1, max(even / 2, factor * 2^n))`, where `even` would meet the target if all traces had it. The floor leaves
/// common traces half of their even part, and so bounds their weights.
///
/// The probabilities depend only on earlier traces, so weighting with their inverse is unbiased.
#[derive(Debug, Clone, Default)]
pub(super) struct Allocation {
    rates: [Rate; RARITIES],
    /// Valid within the second in which it was found, while the traffic stays as it was.
    solution: Option<Solution>,
}

#[derive(Debug, Clone, Copy)]
struct Solution {
    even: f64,
    factor: f64,
    /// The amount that it may still keep. A burst of rare traces uses that up, and so gets a new solution at once.
    left: f64,
}

impl Solution {
    fn probability(&self, rarity: usize) -> f64 {
        let favoured = self.factor * f64::from(1u32 << rarity);
        favoured.max(self.even / 2.0).min(1.0)
    }
}

impl Allocation {
    pub(super) fn close(&mut self, seconds: u64) {
        self.rates.iter_mut().for_each(|rate| rate.close(seconds));
        self.solution = None;
    }

    pub(super) fn is_idle(&self) -> bool {
        self.rates.iter().all(|rate| rate.thousandths() == 0)
    }

    /// Counts the amount of a trace, kept or not.
    #[allow(clippy::cast_precision_loss)] // an estimate
    pub(super) fn add(&mut self, rarity: usize, amount: u64) {
        self.rates[rarity].add(amount);
        if let Some(solution) = &mut self.solution {
            solution.left -= solution.probability(rarity) * amount as f64;
        }
    }

    /// The probability for a trace if `target` a second may be kept, which is the share `even` of all.
    pub(super) fn probability(&mut self, rarity: usize, even: f64, target: f64) -> f64 {
        let holds = |known: &Solution| known.left > 0.0 && (known.even - even).abs() < even / 16.0;
        let solution = self.solution.filter(holds);
        let solution = solution.unwrap_or_else(|| self.solve(even, target));
        self.solution = Some(solution);
        solution.probability(rarity)
    }

    fn solve(&self, even: f64, target: f64) -> Solution {
        let rates = self.rates.map(Rate::per_second);
        let with = |factor| Solution {
            even,
            factor,
            left: target / 4.0,
        };
        let (mut low, mut high) = (LEAST_FACTOR, 1.0);
        for _ in 0..BISECTIONS {
            let tried = with((low * high).sqrt());
            let kept = rates.iter().enumerate();
            let kept = kept.map(|(rarity, rate)| rate * tried.probability(rarity));
            if kept.sum::<f64>() > target {
                high = tried.factor;
            } else {
                low = tried.factor;
            }
        }
        with(low)
    }
}
