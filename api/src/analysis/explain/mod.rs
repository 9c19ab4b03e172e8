//! Compares a period with an earlier one, and names the origin of what has changed. docs/reference/explain.md has the method.
//!
//! `onset` may move the periods to the trouble.
//! `choice` and `plan` pick the traces, and `reading` fetches them. `measure` reduces each to a few observations in the
//! `record`. `matching`, `mix`, `newcomers` and `sessions` make the periods comparable. `changes`, `canary`, `queues` and
//! `silence` test them, and `blame` gives each change to a service. `answer` writes the response, with the `doubts`.
//!
//! **Invariants.** Equal data gives an equal answer. The verdict is `unchanged` only without any doubt. Pairs have the
//! baseline first.

mod answer;
mod blame;
mod canary;
mod carriers;
mod causes;
mod changes;
mod choice;
mod doubts;
#[cfg(test)]
mod explain_test;
mod failing;
mod matching;
mod measure;
mod mix;
mod newcomers;
mod onset;
mod places;
mod plan;
mod queues;
mod reading;
mod reasons;
mod record;
mod roots;
mod sessions;
mod silence;
mod slower_root;
mod statistics;
mod tables;
mod values;

use std::ops::Range;

use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::limits::EXPORT_DELAY_NANOS;
use spandrel_model::ports::{Admin, Query};
use spandrel_model::predicate::{Check, Comparison, Predicate, Test};
use spandrel_model::query::{Field, Spansets, Statement};
use spandrel_model::search::Receipt;
use spandrel_model::settings::{ClusterSetting, PolicyFile};
use spandrel_model::template::Template;
use spandrel_model::traceql;

use self::choice::Chooser;
use self::plan::Plan;
use self::record::Record;
use super::budget::Budget;
use super::slots::{AnalysisSlots, offloaded};
use super::survey::differences::healthy::{is_about_failure, without};
use crate::dto::Explanation;
use crate::input::scope::ScopeInput;

/// The places of the two sides in a pair.
const BEFORE: usize = 0;
const AFTER: usize = 1;
/// The percent of the remaining time in which traces are read. The rest is for confirming silence.
const READING_PERCENT: u32 = 90;

/// A range of the starts of traces.
pub(crate) type Period = Range<UnixNanos>;

/// The checked question.
#[derive(Debug, Clone, Default)]
pub(crate) struct ExplainRequest {
    pub(crate) tenant: TenantId,
    /// They do not overlap.
    pub(crate) periods: [Period; 2],
    /// The client has named no time, so the periods may shrink to the data.
    pub(crate) are_defaults: bool,
    pub(crate) finds_onset: bool,
    pub(crate) with_calls: bool,
    /// It lacks the scope, as do the queries of the answer.
    pub(crate) query: Spansets,
    pub(crate) scope: ScopeInput,
    pub(crate) service: Option<String>,
    pub(crate) operation: Option<String>,
    pub(crate) timeout_ms: u64,
    pub(crate) now: UnixNanos,
}

/// What the answer says beside its figures.
#[derive(Default)]
struct Notes {
    hints: Vec<String>,
    /// A change may have been missed, for a reason in the hints.
    has_doubt: bool,
    /// A hint names a change that is too uncertain or too small for a cause.
    has_suspicion: bool,
    /// The figures of a root operation that is slower without a cause.
    slower_root: Option<String>,
    /// The traces do not stand for all, so their differences mean nothing.
    is_biased: bool,
    /// All traces end before the period does.
    has_stopped: bool,
    is_cut: bool,
    with_dropped: [bool; 2],
    receipt: Receipt,
}

impl Notes {
    fn doubt(&mut self, reason: impl Into<String>) {
        self.hints.push(reason.into());
        self.has_doubt = true;
    }
}

impl ExplainRequest {
    /// The part of a period whose spans have arrived. Newer traces look as if services were silent.
    fn settled(&self, side: usize) -> Period {
        let Period { start, end } = self.periods[side];
        start
            ..end
                .min(self.now.minus(EXPORT_DELAY_NANOS))
                .max(start.plus(1))
    }

    fn seconds(&self, side: usize) -> f64 {
        seconds(&self.settled(side))
    }

    /// Traces that are chosen by their outcome do not show how many fail or are slow. So such conditions go, with a hint.
    fn widen(&mut self) -> Option<String> {
        self.query = without(&self.query, |it| {
            is_about_failure(it) || is_about_slowness(it)
        })?;
        Some(format!(
            "traces of every outcome are needed, so the conditions for failed or slow ones were left out: {}",
            self.query
        ))
    }

    /// Adds the condition for an operation whose name has gaps in place of ids.
    fn match_gaps(&mut self) -> Result<(), PortError> {
        let Some(name) = self.operation.as_deref().filter(|name| name.contains('…')) else {
            return Ok(());
        };
        let Ok(Statement::Search(named)) =
            traceql::parse(&format!("{{ {} }}", Template::of(name).condition("name")))
        else {
            return Err(PortError::invalid(
                "operation",
                "`operation` is too long, or has too many gaps",
            ));
        };
        self.query = std::mem::take(&mut self.query).and(named);
        Ok(())
    }
}

/// Whether a condition sets a least duration.
fn is_about_slowness(condition: &Predicate) -> bool {
    condition.tests().into_iter().any(|test| match test {
        Test::Duration { min, .. } => *min > 0,
        Test::Field(Field::Duration | Field::TraceDuration, Check::Compare(comparison, _)) => {
            matches!(comparison, Comparison::AtLeast | Comparison::Greater)
        }
        _ => false,
    })
}

fn seconds(period: &Period) -> f64 {
    period.end.since(period.start) as f64 / 1e9
}

/// Answers within the time limit, from as many traces as that allows.
pub(crate) async fn explain(
    query: &dyn Query,
    admin: &dyn Admin,
    slots: &AnalysisSlots,
    mut request: ExplainRequest,
) -> Result<Explanation, PortError> {
    request.match_gaps()?;
    let widened = request.widen();
    let budget = Budget::new(request.timeout_ms);
    let _turn = slots.long_turn(budget.half()).await?;
    let comparer = Comparer {
        query,
        admin,
        slots,
    };
    let mut answer = if request.finds_onset {
        comparer.compare_at_onset(&request, budget).await?
    } else {
        comparer.compare(request, budget).await?.answer
    };
    answer.hints.extend(widened);
    Ok(answer)
}

/// An answer, with what the search for the onset needs to know.
struct Compared {
    answer: Explanation,
    has_suspicion: bool,
    /// The traces suggest these periods instead.
    suggested: Option<[Period; 2]>,
}

struct Comparer<'a> {
    query: &'a dyn Query,
    admin: &'a dyn Admin,
    slots: &'a AnalysisSlots,
}

impl Comparer<'_> {
    async fn compare(
        &self,
        mut request: ExplainRequest,
        budget: Budget,
    ) -> Result<Compared, PortError> {
        let Self {
            query,
            admin,
            slots,
        } = *self;
        let settings = admin.settings();
        let policy = offloaded(move || Ok(PolicyFile::in_force(&*settings))).await?;
        let chooser = Chooser {
            query,
            samplers: policy
                .map(|file| file.policies.samplers(&request.tenant))
                .unwrap_or_default(),
            budget: budget.share(choice::TIME_PERCENT),
            traces: request.scope.narrow(request.query.clone())?,
            request: &mut request,
        };
        let (samples, mut notes) = chooser.choose().await?;
        let plan = Plan::new(samples);
        let record = slots.begin(Record::new(&request)).await?;
        let reading = reading::read(
            query,
            &request.tenant,
            &plan,
            record,
            budget.share(READING_PERCENT),
        );
        let (record, unread) = reading.await?;
        unread.note(admin, &mut notes).await;
        let record = record
            .step(move |record| record.match_periods(&plan))
            .await?;
        let silent = silence::confirmed(query, &request, record.state(), budget, &mut notes).await;
        record
            .finish(move |record| answer::answer(&request, &record, silent, notes))
            .await
    }
}
