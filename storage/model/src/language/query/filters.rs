//! Walks the conditions on spans of a query.

use super::{Function, Metrics, MetricsQuery, Spansets};
use crate::predicate::Predicate;

/// A query with conditions on spans.
pub trait Filters {
    /// Calls `visit` with each of these conditions.
    fn visit_filters(&mut self, visit: &mut dyn FnMut(&mut Predicate));
}

impl Filters for Spansets {
    fn visit_filters(&mut self, visit: &mut dyn FnMut(&mut Predicate)) {
        match self {
            Self::Filter(predicate) => visit(predicate),
            Self::Join(left, _, right) => {
                left.visit_filters(visit);
                right.visit_filters(visit);
            }
            Self::Pipeline(stages) => stages.iter_mut().for_each(|one| one.visit_filters(visit)),
            Self::Aggregate(..) | Self::By(_) | Self::Coalesce | Self::Select(_) => {}
        }
    }
}

impl Filters for Metrics {
    fn visit_filters(&mut self, visit: &mut dyn FnMut(&mut Predicate)) {
        match self {
            Self::Aggregation(aggregation) => {
                aggregation.spans.visit_filters(visit);
                if let Function::Compare(selection) = &mut aggregation.function {
                    visit(&mut selection.predicate);
                }
            }
            Self::Constant(_) => {}
            Self::Arithmetic(left, _, right) => {
                left.visit_filters(visit);
                right.visit_filters(visit);
            }
            Self::Rank(series, ..) | Self::Filter(series, ..) => series.visit_filters(visit),
        }
    }
}

impl Filters for MetricsQuery {
    fn visit_filters(&mut self, visit: &mut dyn FnMut(&mut Predicate)) {
        self.metrics.visit_filters(visit);
    }
}
