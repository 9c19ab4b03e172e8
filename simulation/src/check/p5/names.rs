//! P5 for lists: a complete list of services or operations has those of all kept traces, in whichever tier they are. No
//! list has a name that the tenant has never sent.
//!
//! Not verified: keys and values, prefixes, narrow ranges, and whether names of dropped traces are listed.

use std::collections::BTreeSet;
use std::sync::Arc;

use spandrel_model::ids::UnixNanos;
use spandrel_model::ports::Query;
use spandrel_model::search::{NamesKind, NamesRequest};

use super::search::end_of_time;
use super::truth::Truth;
use crate::check::{Phase, Violation, may_be_unreachable, may_have_gaps, violation};
use crate::history::SpanFacts;
use crate::limits::LISTED_NAMES;
use crate::workload::SERVICES;
use crate::world::World;

pub(in crate::check) async fn lists_are_whole(
    world: &World,
    query: &Arc<dyn Query>,
    truth: &Truth,
) -> Result<(), Violation> {
    let service = SERVICES[0].to_owned();
    for kind in [NamesKind::Services, NamesKind::Operations { service }] {
        let what = format!("list of {kind:?} of tenant {}", truth.tenant);
        let wrong = |problem: String| Err(violation("P5", format!("{what} {problem}")));
        let has_gaps = may_have_gaps(world, Phase::Settled);
        let request = NamesRequest {
            tenant: truth.tenant.clone(),
            kind: kind.clone(),
            from: UnixNanos(0),
            to: end_of_time(world),
            limit: LISTED_NAMES,
            prefix: String::new(),
        };
        let answer = match query.names(request).await {
            Ok(answer) => answer,
            Err(error) if has_gaps && may_be_unreachable(world, &error) => continue,
            Err(error) => return Err(violation("answer", format!("{what}: {error}"))),
        };
        let listed = BTreeSet::from_iter(answer.names.iter().map(|one| one.name.as_str()));
        let history = world.history();
        let sent = history
            .sent(&truth.tenant)
            .into_iter()
            .map(|(span, _)| span);
        if let Some(name) = listed.difference(&names(&kind, sent)).next() {
            return wrong(format!("has `{name}`, which was never sent"));
        }
        if answer.receipt.is_complete() {
            let kept = names(&kind, truth.kept().flat_map(|trace| &trace.spans));
            if let Some(name) = kept.difference(&listed).next() {
                return wrong(format!("lacks `{name}`"));
            }
        } else if !has_gaps {
            return wrong(format!("is not complete: {:?}", answer.receipt.missing));
        }
    }
    Ok(())
}

fn names<'a>(kind: &NamesKind, spans: impl Iterator<Item = &'a SpanFacts>) -> BTreeSet<&'a str> {
    let names = spans.filter_map(|span| match kind {
        NamesKind::Operations { service } => {
            (service == span.service).then_some(span.operation.as_str())
        }
        _ => Some(span.service),
    });
    names.collect()
}
