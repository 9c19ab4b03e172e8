//! A survey of the archives: a search whose results are counted. Archives have no index, so of many parts it reads an even
//! sample.

use std::collections::BTreeSet;

use spandrel_model::ids::Bucket;
use spandrel_model::survey::{Survey, SurveyAnswer, SurveyRequest};

use super::{HotPage, Search};
use crate::cold::reads::{ArchiveReader, ColdFailure};
use crate::found::Reached;
use crate::limits::{MAX_OPENED_ARCHIVES, SURVEYED_PARTS};
use crate::planned::PlannedSearch;

/// Counts the traces that have spans in moved hours. `first` is the first bucket that may have some.
pub(crate) async fn survey(
    reader: &ArchiveReader,
    request: &SurveyRequest,
    first: Bucket,
) -> SurveyAnswer {
    let hot = HotPage {
        keys: BTreeSet::new(),
        reached: Reached::End,
    };
    let mut search = Search::new(reader, (PlannedSearch::for_survey(request), first), hot);
    search.surveyed = Some((Survey::new(request), 1.0));
    let stopped = search.count().await.err();
    let survey = search
        .surveyed
        .take()
        .map_or_else(|| Survey::new(request), |(survey, _)| survey);
    let mut receipt = search.answer(first, stopped).part.answer.receipt;
    receipt.cold = receipt.cold.map(|_| reader.reads());
    SurveyAnswer { survey, receipt }
}

impl Search<'_> {
    /// Opens some archives at a time, because their heads are large, and gives them their share of the parts to read.
    async fn count(&mut self) -> Result<(), ColdFailure> {
        while self.latest_unlisted().is_some() {
            self.list().await;
        }
        self.widths.0 = MAX_OPENED_ARCHIVES;
        let mut parts_left = SURVEYED_PARTS;
        while self.next().is_some() {
            let archives = self.unopened.len();
            self.open().await?;
            let later = std::mem::take(&mut self.unopened);
            self.thin_out(parts_left * (archives - later.len()) / archives.max(1));
            parts_left = parts_left.saturating_sub(self.unscanned.len());
            let counted = self.run().await;
            self.unopened = later;
            counted?;
        }
        Ok(())
    }

    /// Leaves at most so many of the unscanned parts, and at least one. Their traces then stand for those of all.
    fn thin_out(&mut self, most: usize) {
        let spans = |search: &Self| -> f64 {
            let parts = search
                .unscanned
                .values()
                .filter_map(|one| one.place.head.parts.get(one.place.part));
            parts.map(|part| f64::from(part.spans)).sum()
        };
        let (all, stride) = (
            spans(self),
            self.unscanned.len().div_ceil(most.max(1)).max(1),
        );
        self.unscanned = std::mem::take(&mut self.unscanned)
            .into_iter()
            .skip(stride / 2)
            .step_by(stride)
            .collect();
        let left = spans(self);
        if let Some((survey, weight)) = &mut self.surveyed {
            *weight = all.max(1.0) / left.max(1.0);
            survey.is_approximate |= stride > 1;
        }
    }
}
