//! The answers to queries over all that some replicas have counted.

use spandrel_model::services::{
    CallCounts, CountRange, Grouping, KindFilter, Minute, RowKey, Scoping, StatisticsRequest,
    StatisticsSums,
};

use super::*;

fn visit<'a>(
    shards: impl IntoIterator<Item = &'a mut CountingShard>,
    subject: Subject,
    mut take: impl FnMut(RowKey<'_>, &CallCounts),
) {
    for shard in shards {
        shard.sums();
        let sheets = shard.sheets.iter().filter(|it| it.subject == subject);
        sheets
            .flat_map(|it| it.rows.rows())
            .for_each(|row| take(row.key(), &row.value));
    }
}

pub(super) fn edges_of<'a>(
    shards: impl IntoIterator<Item = &'a mut CountingShard>,
) -> Vec<MapEdge> {
    let mut sums = EdgeSums::new(&Scoping::default(), 1);
    visit(shards, Subject::Edges, |key, tally| sums.add(key, tally));
    sums.finish(None, Receipt::default()).edges
}

pub(super) fn map_of<'a>(shards: impl IntoIterator<Item = &'a mut CountingShard>) -> Sums {
    by_name(edges_of(shards))
}

/// The entry spans by service and operation.
pub(super) fn requests_of<'a>(shards: impl IntoIterator<Item = &'a mut CountingShard>) -> Sums {
    let (from, to) = (Minute(0), Minute(1));
    let request = StatisticsRequest {
        tenant: Default::default(),
        from: from.start(),
        to: to.start(),
        services: Vec::new(),
        kinds: vec![KindFilter::Entry],
        operation: None,
        by: Grouping {
            operation: true,
            ..Grouping::default()
        },
        scoping: Scoping::default(),
        step_minutes: None,
        limit: usize::MAX,
        timeout_ms: 1,
    };
    let mut sums = StatisticsSums::new(
        &request,
        CountRange {
            from,
            to,
            step: None,
        },
        1,
    );
    visit(shards, Subject::Spans, |key, tally| {
        if sums.selects(from, key) {
            sums.add(from, key, tally);
        }
    });
    let series = sums.finish(Receipt::default()).series.into_iter();
    series
        .map(|it| {
            (
                format!("{} {}", it.service, it.operation.unwrap()),
                (it.tally.calls(), it.tally.errors(), it.tally.nanos()),
            )
        })
        .collect()
}
