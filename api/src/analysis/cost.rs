//! Lists the largest rows of a tenant's cost, and says what the numbers leave out.

use spandrel_model::amount::counted;
use spandrel_model::edits::Rule;
use spandrel_model::error::PortError;
use spandrel_model::limits::MAX_COST_ROWS;
use spandrel_model::ports::Query;
use spandrel_model::query::Value;
use spandrel_model::search::Receipt;
use spandrel_model::series::{Cost, CostAnswer, CostBy, CostRequest, sample_note};

use super::budget::in_time;
use crate::dto::CostAmount;
use crate::limits::MIN_ADVISED_COST_SHARE;

/// The cost of a tenant. The fields are those of [`CostResponse`](crate::dto::CostResponse).
pub(crate) struct CostReport {
    pub(crate) rows: Vec<(Value, CostAmount)>,
    pub(crate) other: Option<CostAmount>,
    pub(crate) total: CostAmount,
    pub(crate) drop_rule: Option<String>,
    pub(crate) is_estimate: bool,
    pub(crate) read_share: Option<f64>,
    pub(crate) hints: Vec<String>,
    pub(crate) receipt: Receipt,
}

impl CostReport {
    /// Counts, and lists at most `limit` rows.
    pub(crate) async fn compute(
        query: &dyn Query,
        request: &CostRequest,
        limit: usize,
    ) -> Result<Self, PortError> {
        let answer = in_time(request.timeout_ms, query.cost(request.clone())).await?;
        let (hints, costs) = (hints(&answer), answer.costs);
        let (mut rows, mut other) = (costs.rows, costs.merged);
        for (_, cost) in rows.drain(limit.min(rows.len())..) {
            other += cost;
        }
        let whole = request.by.measure(costs.total);
        let amount = |cost: Cost| CostAmount {
            kept_spans: rounded(cost.spans),
            kept_bytes: rounded(cost.bytes),
            disk_bytes: rounded(cost.disk_bytes),
            share: if whole > 0.0 {
                (request.by.measure(cost) / whole).min(1.0)
            } else {
                0.0
            },
        };
        let rule = rows
            .iter()
            .filter(|(_, cost)| amount(*cost).share >= MIN_ADVISED_COST_SHARE)
            .find_map(|(value, _)| match (&request.by, value) {
                (CostBy::Key, Value::Text(key)) => Rule::dropping(key, &request.tenant),
                _ => None,
            });
        Ok(Self {
            rows: Vec::from_iter(rows.into_iter().map(|(value, cost)| (value, amount(cost)))),
            other: (other.spans > 0.0).then(|| amount(other)),
            total: amount(costs.total),
            drop_rule: rule.map(|rule| format!("- {rule}")),
            is_estimate: answer.is_journal_sampled || answer.read_share.is_some(),
            read_share: answer.read_share,
            hints,
            receipt: answer.receipt,
        })
    }
}

#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // amounts are not negative, and the cast saturates
fn rounded(amount: f64) -> u64 {
    amount.round() as u64
}

fn hints(answer: &CostAnswer) -> Vec<String> {
    let (costs, mut hints) = (&answer.costs, Vec::new());
    if costs.total.spans <= 0.0 && answer.receipt.is_complete() {
        hints
            .push("no kept span starts in the range; a trace counts once it is decided".to_owned());
    }
    if costs.total.disk_bytes > 0.0 {
        hints.push("disk bytes are an estimate, without indexes and replicas".to_owned());
    }
    if costs.spans_without_page > 0.0 {
        let spans = counted(rounded(costs.spans_without_page), "span", "spans");
        let reason = match answer.receipt.cold {
            Some(_) => "which wait for their page or lie in several archives",
            None => "which are not compressed yet",
        };
        hints.push(format!("disk bytes leave out {spans}, {reason}"));
    }
    if answer.receipt.cold.is_some() {
        hints.push("the disk bytes of moved hours lie in the cold store".to_owned());
    }
    hints.extend(
        answer
            .read_share
            .map(|share| format!("{}; a longer timeout reads more", sample_note(share))),
    );
    if answer.is_journal_sampled {
        hints.push(
            "the spans that are not compressed yet are estimated from an even sample".to_owned(),
        );
    }
    if costs.merged.spans > 0.0 {
        hints.push(format!(
            "there are more than {MAX_COST_ROWS} values or very long ones, so small rows were summed up while counting; a listed row may lack such a part"
        ));
    }
    hints
}
