//! Decides whether typed words name a service, are a whole value such as an order id, or are a part of any text.

use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::ports::Query;
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::search::NamesKind;

use super::budget::Budget;
use super::probe::Probe;
use crate::input::conditions::{Condition, Conditions};
use crate::input::query::SearchInput;
use crate::input::series::SeriesInput;
use crate::input::tag::unquoted;
use crate::input::time::now;
use crate::limits::{READING_TIMEOUT_MS, SERVICE_LOOKBACK_NANOS};

/// The share of the remaining time in which an id is looked for as a part of a text, in percent. That reads all spans,
/// and an id that no trace has must not take long.
const PART_SHARE_PERCENT: u32 = 25;
/// The share in which words with a colon are looked for as `key:value`, in percent. Two more probes may follow.
const TAG_SHARE_PERCENT: u32 = 25;

/// Replaces the words of a search by what they mean in its range.
pub(crate) async fn resolve_search(
    query: &dyn Query,
    tenant: &TenantId,
    input: &mut SearchInput,
) -> Result<(), PortError> {
    let probe = Probe {
        include_dropped: input.include_dropped,
        ..probe(query, tenant, input.paged_range()?.with_future(now())?)
    };
    resolve(probe, &mut input.conditions).await;
    Ok(())
}

/// The same for series.
pub(super) async fn resolve_series(
    query: &dyn Query,
    tenant: &TenantId,
    input: &mut SeriesInput,
) -> Result<(), PortError> {
    let probe = probe(query, tenant, input.range.until(now())?);
    resolve(probe, &mut input.conditions).await;
    Ok(())
}

fn probe<'a>(
    query: &'a dyn Query,
    tenant: &'a TenantId,
    range: (UnixNanos, UnixNanos),
) -> Probe<'a> {
    Probe::new(query, tenant, range, Budget::new(READING_TIMEOUT_MS))
}

async fn resolve(probe: Probe<'_>, conditions: &mut Conditions) {
    for condition in &mut conditions.list {
        if let Condition::Words(words) = condition {
            *condition = meaning(probe, &unquoted(words)).await;
        }
    }
}

async fn meaning(probe: Probe<'_>, words: &str) -> Condition {
    if is_service(probe.half(), words).await {
        return Condition::Service(words.to_owned());
    }
    // Messages and addresses have colons too, so `key:value` is a condition only if a span meets it.
    if let Some((key, value)) = words.split_once(':')
        && !words.contains(char::is_whitespace)
        && probe
            .share(TAG_SHARE_PERCENT)
            .finds(Test::tag(key, value).into())
            .await
            == Some(true)
    {
        return Test::tag(key, value).into();
    }
    let (whole, part) = (
        Test::Value(words.to_owned()),
        Test::Contains(words.to_owned()),
    );
    if looks_like_an_id(words) {
        let lacks_whole = probe.finds(whole.clone().into()).await == Some(false);
        let probe = probe.share(PART_SHARE_PERCENT);
        let is_part = lacks_whole && probe.finds(part.clone().into()).await == Some(true);
        return if is_part { part } else { whole }.into();
    }
    // Only a whole value can be found by its hash.
    if probe.query.stored_forms(probe.tenant, words).is_empty() {
        return part.into();
    }
    Condition::Span(Predicate::Any(vec![part.into(), whole.into()]))
}

/// A service that is silent in the range is a service all the same.
async fn is_service(probe: Probe<'_>, name: &str) -> bool {
    let (from, to) = probe.range;
    let range = (from.min(now().minus(SERVICE_LOOKBACK_NANOS)), to);
    // A name sorts before the longer ones that begin with it.
    let probe = Probe { range, ..probe };
    let known = probe.names(NamesKind::Services, name, 1).await;
    known.is_some_and(|known| known.names.iter().any(|one| one.name == name))
}

/// True for one word with a character that ids, addresses and paths have, and the words of messages seldom do.
fn looks_like_an_id(words: &str) -> bool {
    !words.contains(char::is_whitespace)
        && words.contains(|letter: char| letter.is_ascii_digit() || "@/".contains(letter))
}
