//! The time axis of a drawing, on which long gaps may be folded into one column each.

use std::cmp::Reverse;

use spandrel_api::time::format_duration;

use super::bar::bar;
use super::text::{Colour, Style, columns, escape};

/// The column of a folded gap.
pub(super) const FOLD: &str = "┊";
/// Columns of the axis for each gap that may be folded. A narrow drawing folds only its longest gaps.
const COLUMNS_PER_GAP: usize = 4;

/// A part of the axis without a fold.
struct Part {
    from: u128,
    /// The end of its last span.
    to: u128,
    /// The time that its columns stand for.
    length: u128,
    width: usize,
}

/// The axis. All its parts have the same scale.
pub(super) struct Scale {
    parts: Vec<Part>,
    total: u128,
    width: usize,
}

impl Scale {
    /// An axis of `width` columns for `total` nanoseconds, without the gaps between the given starts and ends.
    pub(super) fn new(total: i64, mut gaps: Vec<(i64, i64)>, width: usize) -> Self {
        gaps.sort_by_key(|(from, to)| Reverse(to.saturating_sub(*from)));
        gaps.truncate(width / COLUMNS_PER_GAP);
        gaps.sort_unstable();
        let starts = [0].into_iter().chain(gaps.iter().map(|(_, to)| *to));
        let ends = gaps.iter().map(|(from, _)| *from).chain([total]);
        let ranges = starts.zip(ends);
        let ranges: Vec<_> = ranges
            .map(|(from, to)| (unsigned(from), unsigned(to.max(from))))
            .collect();
        let busy: u128 = ranges.iter().map(|(from, to)| to - from).sum();
        // Each gap takes a column, and rounding up the part behind it may take another.
        let per_column = busy
            .div_ceil((width - 2 * gaps.len()).max(1) as u128)
            .max(1);
        let part = |(from, to): (u128, u128)| {
            let own = (to - from).div_ceil(per_column).max(1);
            let (length, width) = if gaps.is_empty() {
                (to - from, width)
            } else {
                (own * per_column, usize::try_from(own).unwrap_or(1))
            };
            Part {
                from,
                to,
                length,
                width,
            }
        };
        Self {
            parts: ranges.into_iter().map(part).collect(),
            total: unsigned(total),
            width,
        }
    }

    pub(super) fn is_folded(&self) -> bool {
        self.parts.len() > 1
    }

    /// Zero and the whole duration, at the ends of the axis.
    pub(super) fn labels(&self) -> String {
        let end = format_duration(i128::try_from(self.total).unwrap_or(i128::MAX));
        let gap = " ".repeat(self.width.saturating_sub(1 + columns(&end)));
        format!("0{gap}{end}")
    }

    /// The bar of a range of time with the marks of the folds, without spaces at its end. `dress` colours each piece.
    pub(super) fn bar(
        &self,
        (start, duration): (i64, i64),
        colour: Colour,
        dress: impl Fn(&str) -> String,
    ) -> String {
        let from = unsigned(start).min(self.total);
        let to = from + unsigned(duration);
        let piece = |part: &Part| {
            if to < part.from || from > part.to {
                return " ".repeat(part.width);
            }
            let [from, to] = [from, to].map(|at| at.saturating_sub(part.from));
            let bar = bar(from, to, part.length, part.width);
            let before = " ".repeat(bar.len() - bar.trim_start().len());
            let after = " ".repeat(bar.len() - bar.trim_end().len());
            format!("{before}{}{after}", dress(bar.trim()))
        };
        let pieces: Vec<String> = self.parts.iter().map(piece).collect();
        let joined = pieces.join(&colour.paint(Style::Dim, FOLD));
        joined.trim_end().to_owned()
    }
}

/// Names a wait in a queue, whose name may be empty.
pub(super) fn wait_in_queue(nanos: i128, queue: &str) -> String {
    let wait = format_duration(nanos);
    match queue {
        "" => format!("{wait} in a queue"),
        queue => format!("{wait} in queue `{}`", escape(queue)),
    }
}

/// Converts a time after the start of the drawing, which is never negative.
fn unsigned(nanos: i64) -> u128 {
    u128::try_from(nanos).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drawn(scale: &Scale, range: (i64, i64)) -> String {
        scale.bar(range, Colour::Never, str::to_owned)
    }

    #[test]
    fn the_parts_around_a_fold_have_one_scale() {
        let scale = Scale::new(10_020, vec![(40, 10_000)], 8);
        assert_eq!(drawn(&scale, (0, 40)), "████┊");
        assert_eq!(drawn(&scale, (10_000, 20)), "    ┊██");
        assert_eq!(drawn(&scale, (20, 9_990)), "  ██┊█");
    }

    #[test]
    fn every_instant_between_many_gaps_has_a_bar_within_the_width() {
        for (width, length) in [(8, 0), (8, 7), (20, 1), (43, 0), (43, 333), (200, 50)] {
            let gaps = (0..8).map(|at| (at * 1_000 + length, (at + 1) * 1_000));
            let scale = Scale::new(8_000 + length, gaps.collect(), width);
            for start in (0..=8).flat_map(|at| [at * 1_000, at * 1_000 + length]) {
                let bar = drawn(&scale, (start, 0));
                let is_visible = !bar.replace(FOLD, "").trim().is_empty();
                assert!(
                    is_visible && columns(&bar) <= width,
                    "{width} {start} {bar}"
                );
            }
        }
    }
}
