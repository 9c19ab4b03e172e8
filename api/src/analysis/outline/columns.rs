//! Converts an outline to the response of the API.

use super::rows::{Content, Outline, Row};
use crate::dto::{
    AnnotatedOutline, FirstErrorRow, FoldColumns, RecoveredRow, RowColumns, RowFlag,
    SegmentColumns, TraceHead, TraceOutline,
};
use crate::input::time::Instant;

impl Outline {
    /// The number of its spans, including those that are left out.
    #[must_use]
    pub fn span_count(&self) -> u32 {
        let is_span = |row: &&Row| matches!(row.content, Content::Span { .. });
        let spans = self.rows.iter().filter(is_span).count() + self.left_out_spans;
        u32::try_from(spans).unwrap_or(u32::MAX)
    }

    /// The response for the trace with this head.
    #[must_use]
    pub fn into_columns(self, mut head: TraceHead) -> AnnotatedOutline {
        head.span_count = self.span_count();
        head.cut_by = self.cut_by;
        let (path, no_critical_path) = match self.critical_path {
            Ok(path) => (path, None),
            Err(reason) => (Vec::new(), Some(reason)),
        };
        let outline = TraceOutline {
            head,
            start_time: Instant(self.start),
            duration_nanos: self.duration_nanos,
            request_nanos: self.request_nanos,
            gaps: self.gaps,
            error_count: self.error_count,
            left_out_spans: self.left_out_spans,
            spans_ahead: self.spans_ahead,
            services: self.services,
            names: self.names,
            first_error: self.first_error.map(|first| FirstErrorRow {
                row: first.row,
                message: first.message,
                exception_type: first.exception_type,
                description: first.description,
            }),
            critical_path: SegmentColumns {
                row: path.iter().map(|segment| segment.row).collect(),
                from_nanos: path.iter().map(|segment| segment.from_nanos).collect(),
                to_nanos: path.iter().map(|segment| segment.to_nanos).collect(),
            },
            no_critical_path,
            folds: fold_columns(&self.rows),
            spans: row_columns(&self.rows),
        };
        let recovered = self.rows.iter().enumerate().filter_map(|(row, it)| {
            Some(RecoveredRow {
                row,
                attempts: it.recovered_attempts?,
            })
        });
        let attempts = self
            .rows
            .iter()
            .enumerate()
            .map(|(row, it)| [row, it.attempt as usize]);
        let labelled = self.rows.iter().filter(|_| !self.labels.is_empty());
        AnnotatedOutline {
            outline,
            row_labels: labelled.map(|row| number(row.label)).collect(),
            labels: self.labels,
            recovered: recovered.collect(),
            attempts: attempts.filter(|[_, number]| *number > 0).collect(),
        }
    }
}

fn fold_columns(rows: &[Row]) -> FoldColumns {
    let mut folds = FoldColumns::default();
    for (at, row) in rows.iter().enumerate() {
        if let Content::Fold { count, total_nanos } = row.content {
            folds.row.push(at);
            folds.count.push(count);
            folds.total_nanos.push(total_nanos);
        }
    }
    folds
}

fn row_columns(rows: &[Row]) -> RowColumns {
    fn column<T>(rows: &[Row], value: impl Fn(&Row) -> T) -> Vec<T> {
        rows.iter().map(value).collect()
    }
    let is_aligned = rows.iter().any(|row| row.clock_nanos != 0);
    RowColumns {
        id: ids(rows),
        parent: column(rows, |row| number(row.parent)),
        start_nanos: column(rows, |row| row.start_nanos),
        duration_nanos: column(rows, |row| row.duration_nanos),
        own_nanos: column(rows, |row| row.own_nanos),
        service: column(rows, |row| number(row.service)),
        name: column(rows, |row| number(row.name)),
        kind: column(rows, |row| row.kind),
        flags: column(rows, flags),
        clock_nanos: if is_aligned {
            column(rows, |row| row.clock_nanos)
        } else {
            Vec::new()
        },
    }
}

fn number(number: Option<usize>) -> i64 {
    number.map_or(-1, |number| i64::try_from(number).unwrap_or(-1))
}

fn ids(rows: &[Row]) -> String {
    let mut ids = String::with_capacity(rows.len() * 16);
    for row in rows {
        let id = match row.content {
            Content::Span { id, .. } | Content::MissingParent(id) => id.0,
            Content::Fold { .. } => [0; 8],
        };
        for byte in id {
            for digit in [byte >> 4, byte & 15] {
                ids.push(char::from_digit(digit.into(), 16).unwrap_or('0'));
            }
        }
    }
    ids
}

fn flags(row: &Row) -> u8 {
    let mut flags = 0;
    let mut set = |flag: RowFlag, is_true: bool| flags |= if is_true { flag as u8 } else { 0 };
    set(RowFlag::Cycle, row.is_cycle);
    set(RowFlag::Early, row.early_nanos > 0);
    match row.content {
        Content::Span {
            is_error,
            is_backwards,
            has_events,
            has_links,
            ..
        } => {
            set(RowFlag::Error, is_error);
            set(RowFlag::Backwards, is_backwards);
            set(RowFlag::Events, has_events);
            set(RowFlag::Links, has_links);
        }
        Content::MissingParent(_) => set(RowFlag::MissingParent, true),
        Content::Fold { .. } => set(RowFlag::Fold, true),
    }
    flags
}
