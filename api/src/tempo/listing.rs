//! The two sources of keys and values: the lists of the stores, and a scan of the spans that meet conditions.

use spandrel_model::error::PortError;
use spandrel_model::predicate::Predicate;
use spandrel_model::query::{Aggregation, Field, Function, Metrics, MetricsQuery, Value};
use spandrel_model::search::{Name, NamesKind, NamesRequest};
use spandrel_model::series::Steps;
use spandrel_model::traceql;

use super::coverage::Coverage;
use super::metrics::compute;
use super::question::{Range, Source, count};
use crate::analysis::search::names;
use crate::limits::MAX_NAMES_LIMIT;
use crate::wire::proto::tempo::MetadataMetrics;

/// A request for keys or values in progress.
pub(super) struct Listing {
    pub(super) source: Source,
    pub(super) range: Range,
    /// The complete conditions of `q`, which the editor sends while it is typed.
    pub(super) conditions: Predicate,
    pub(super) limit: usize,
    pub(super) coverage: Coverage,
}

impl Listing {
    /// Checks a request. A limit of 0 is none.
    pub(super) fn new(
        source: Source,
        q: &str,
        range: Range,
        limit: u32,
    ) -> Result<Self, PortError> {
        Ok(Self {
            source,
            range,
            conditions: traceql::parse_unfinished(q),
            limit: count("limit", limit, MAX_NAMES_LIMIT, MAX_NAMES_LIMIT)?,
            coverage: Coverage::new(),
        })
    }

    /// The names that the stores list, whatever the conditions are.
    pub(super) async fn stored(
        &mut self,
        kind: NamesKind,
        limit: usize,
    ) -> Result<Vec<Name>, PortError> {
        let request = NamesRequest {
            tenant: self.source.tenant.clone(),
            kind,
            from: self.range.start,
            to: self.range.search_end(),
            limit,
            prefix: String::new(),
        };
        let answer = names(self.source.query.as_ref(), request).await?;
        self.coverage.add(answer.receipt);
        Ok(answer.names)
    }

    /// The labels of all series that a function gives for some spans of the range.
    pub(super) async fn labels(
        &mut self,
        spans: Predicate,
        function: Function,
        by: Vec<Field>,
    ) -> Result<Vec<(String, Value)>, PortError> {
        let aggregation = Aggregation {
            spans: spans.into(),
            function,
            by,
        };
        let query = MetricsQuery {
            metrics: Metrics::Aggregation(Box::new(aggregation)),
            extrapolate: false,
            exemplars: false,
            sample: true,
        };
        let steps = Steps::instant(self.range.start.minus(1), self.range.search_end());
        let answer = compute(&self.source, query, steps, 0).await?;
        self.coverage.add(answer.receipt);
        // Only a sample of the spans was read.
        self.coverage.has_more |= answer.is_estimate;
        let series = answer.series.into_iter();
        let counted = series.filter(|series| series.samples.iter().any(|(_, count)| *count > 0.0));
        Ok(counted.flat_map(|series| series.labels).collect())
    }

    /// The first items up to the limit.
    pub(super) fn first<T>(&mut self, items: impl IntoIterator<Item = T>) -> Vec<T> {
        let mut items = items.into_iter();
        let first = items.by_ref().take(self.limit).collect();
        self.coverage.has_more |= items.next().is_some();
        first
    }

    /// The metrics of the response.
    pub(super) fn finish(self, is_empty: bool) -> Result<Option<MetadataMetrics>, PortError> {
        self.coverage.check(is_empty)?;
        Ok(Some(self.coverage.metadata_metrics()))
    }
}
