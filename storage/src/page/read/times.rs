//! Reads the starts and ends of a page's spans, or only those of some rows.

use spandrel_model::evaluate::all_rows;
use spandrel_model::varint::{undelta, unzigzag};

use super::reader::PageReader;
use super::varints::Varints;
use crate::page::error::{PageError, corrupt};
use crate::page::field::{self, Step};

/// Start and end of each row.
#[derive(Debug)]
pub(crate) struct Times {
    pub(crate) starts: Vec<u64>,
    pub(crate) ends: Vec<u64>,
}

fn malformed() -> PageError {
    corrupt("times")
}

impl PageReader<'_> {
    /// Starts and ends of the rows.
    pub(crate) fn times(&mut self) -> Result<&Times, PageError> {
        if self.times.is_none() {
            self.times = Some(self.times_of(&all_rows(self.span_count() as usize))?);
        }
        self.times.as_ref().ok_or_else(malformed)
    }

    fn times_of(&mut self, wanted: &[u32]) -> Result<Times, PageError> {
        let (starts, mut ends) = (self.starts_of(wanted)?, self.stored_ends(wanted)?);
        for (end, start) in ends.iter_mut().zip(&starts) {
            *end = undelta(*start, *end);
        }
        Ok(Times { starts, ends })
    }

    /// The starts of some rows, which ascend. Each is stored as its distance from the one before it in its fragment.
    pub(crate) fn starts_of(&mut self, wanted: &[u32]) -> Result<Vec<u64>, PageError> {
        let (deltas, earliest) = (self.varints(field::START)?, self.head.counts.min_start);
        let (mut starts, mut fragments) = (vec![0; wanted.len()], self.listed_fragments()?.iter());
        let (mut next, mut end, mut start) = (0, 0, earliest);
        for (found, &row) in starts.iter_mut().zip(wanted) {
            while row >= end {
                let fragment = fragments.next().ok_or_else(malformed)?;
                (next, end, start) = (
                    fragment.first_row,
                    fragment.first_row + fragment.rows,
                    earliest,
                );
            }
            while next <= row {
                start = undelta(start, deltas.get(next).ok_or_else(malformed)?);
                next += 1;
            }
            *found = start;
        }
        Ok(starts)
    }

    /// The durations of some rows; 0 for a span that ends before it starts.
    pub(crate) fn durations_of(&mut self, wanted: &[u32]) -> Result<Vec<u64>, PageError> {
        let mut durations = self.stored_ends(wanted)?;
        let mut bits = self.head.counts.max_start;
        for duration in &mut durations {
            *duration = unzigzag(*duration).cast_unsigned();
            bits |= *duration;
        }
        // Differences wrap, so only the starts tell what a negative or a huge one means.
        if bits.cast_signed() < 0 {
            let Times { starts, ends } = self.times_of(wanted)?;
            durations = ends
                .iter()
                .zip(starts)
                .map(|(end, start)| end.saturating_sub(start))
                .collect();
        }
        Ok(durations)
    }

    /// The coded distance of each end from its start.
    fn stored_ends(&mut self, wanted: &[u32]) -> Result<Vec<u64>, PageError> {
        let (all, mut ends) = (self.varints(field::END)?, vec![0; wanted.len()]);
        for (end, row) in ends.iter_mut().zip(wanted) {
            *end = all.get(*row).ok_or_else(malformed)?;
        }
        Ok(ends)
    }

    fn varints(&mut self, step: Step) -> Result<Varints, PageError> {
        Varints::new(self.column(step)?, self.span_count() as usize).ok_or_else(malformed)
    }
}
