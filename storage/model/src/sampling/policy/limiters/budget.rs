//! The daily budgets of tenants. A node earns its part of each continuously, and thins the traces that the policy keeps
//! to the rate that it can afford. So a budget never stops for the rest of a day, and nodes need no coordination.

#![allow(clippy::cast_precision_loss)] // bytes and seconds in estimates

use std::collections::BTreeMap;

use super::allocation::Allocation;
use super::contexts::Paid;
use super::rarity::KeyCounts;
use super::rate::{Minutes, Rate, Seconds};
use crate::ids::{TenantId, UnixNanos};
use crate::limits::BATCH_SECONDS;
use crate::limits::{LEAST_PAID_CONTEXTS, PAID_CONTEXTS};
use crate::policy::decide::facts::TraceFacts;
use crate::policy::decide::keys::Sources;
use crate::policy::decide::probability::from_fraction;
use crate::verdict::CERTAIN;

const DAY_SECONDS: f64 = 86_400.0;
/// An account begins with the earnings of this many seconds, and stops thinning when it has as much again.
const FIRST_SAVINGS_SECONDS: f64 = 60.0;
/// It begins to thin when it has less than this: a batch of traffic within the budget leaves more.
const LOW_SAVINGS_SECONDS: f64 = FIRST_SAVINGS_SECONDS - BATCH_SECONDS as f64;
/// It also begins with the earnings of this many seconds for resources and scopes alone, because those of all running
/// processes are due at once.
const FIRST_CONTEXT_SECONDS: f64 = 1_800.0;
/// It saves the earnings of at most this many seconds, so a day exceeds its budget by at most a 24th for them.
const MOST_SAVINGS_SECONDS: f64 = 3_600.0;
/// Savings are spent, and debts repaid, at the rate that would take this many seconds.
const SPENDING_SECONDS: f64 = 60.0;
/// The share of the earned rate that is allowed whatever the debts.
const LEAST_SHARE: f64 = 0.1;
/// The share of the allowed rate that traces with errors may take while the others need the rest.
const ERROR_SHARE: f64 = 0.8;
/// An account is forgotten after this time without a trace, so that those of deleted tenants go.
const FORGOTTEN_AFTER_NANOS: u64 = 2 * 86_400 * UnixNanos::PER_SECOND;

/// The accounts of the tenants that have a budget. Every method does nothing for a trace without one.
#[derive(Debug, Clone)]
pub(super) struct Budgets {
    /// The node's part of each budget.
    pub(super) part: f64,
    now: UnixNanos,
    minutes: Minutes,
    counts: KeyCounts,
    accounts: BTreeMap<TenantId, Account>,
}

#[derive(Debug, Clone)]
struct Account {
    /// Bytes a second.
    earned: f64,
    /// Bytes; negative for a debt.
    savings: f64,
    is_thinning: bool,
    /// Bytes that are left of [`FIRST_CONTEXT_SECONDS`]. They give way to savings, and count to their limit.
    context_savings: f64,
    /// Bytes of their share that traces with errors have not used lately. While some are left, these traces are not
    /// thinned: a few of them in the same second would look like an outage to the rates.
    error_allowance: f64,
    advanced_to: UnixNanos,
    seconds: Seconds,
    /// Healthy traces, and those with errors.
    demands: [Demand; 2],
    paid: Paid,
}

/// The bytes a second that the policy keeps of healthy traces, or of those with errors.
#[derive(Debug, Clone, Default)]
struct Demand {
    /// Bytes that traces had at their decision.
    decided: Rate,
    /// Bytes that were kept without the budget's consent.
    charged: Rate,
    allocation: Allocation,
}

impl Demand {
    fn per_second(&self) -> f64 {
        self.decided.per_second() + self.charged.per_second()
    }
}

impl Account {
    fn advance(&mut self, earned: f64, now: UnixNanos) {
        let elapsed = now.since(self.advanced_to) as f64 / UnixNanos::PER_SECOND as f64;
        if now > self.advanced_to || self.advanced_to.leaps_from(now) {
            self.advanced_to = now;
        }
        self.earned = earned;
        self.savings = (self.savings + earned * elapsed)
            .clamp(-earned * DAY_SECONDS, earned * MOST_SAVINGS_SECONDS);
        self.is_thinning |= self.savings < earned * LOW_SAVINGS_SECONDS;
        self.is_thinning &= self.savings < earned * FIRST_SAVINGS_SECONDS;
        let room = earned * MOST_SAVINGS_SECONDS - self.savings.max(0.0);
        self.context_savings = self.context_savings.min(room);
        let for_errors = earned * ERROR_SHARE;
        let most = for_errors * SPENDING_SECONDS;
        self.error_allowance = (self.error_allowance + for_errors * elapsed).clamp(-most, most);
        let seconds = self.seconds.advance(now);
        for demand in self.demands.iter_mut().filter(|_| seconds > 0) {
            demand.decided.close(seconds);
            demand.charged.close(seconds);
            demand.allocation.close(seconds);
        }
    }

    /// Bytes a second.
    fn allowed(&self) -> f64 {
        (self.earned + self.savings / SPENDING_SECONDS).max(self.earned * LEAST_SHARE)
    }

    /// The share of the traces with errors, or of the healthy ones, that the account can afford; 1 or more for all.
    fn affordable_share(&self, is_error: bool) -> f64 {
        // A burst that the savings cover is no reason to thin, however high its rate is.
        if !self.is_thinning {
            return 1.0;
        }
        let [healthy, errors] = self.demands.each_ref().map(Demand::per_second);
        let allowed = self.allowed();
        let for_errors = (allowed * ERROR_SHARE).max(allowed - healthy);
        match is_error {
            true if self.error_allowance > 0.0 => 1.0,
            true => for_errors / errors,
            false => (allowed - errors.min(for_errors)) / healthy,
        }
    }

    /// The bytes that keeping a trace would take from the savings.
    fn price(&self, facts: &TraceFacts<'_>) -> u64 {
        let spans = facts.bytes.saturating_sub(facts.context_bytes);
        spans.saturating_add(self.due_for_contexts(facts))
    }

    /// The bytes of its new resources and scopes, as far as the savings for them fall short.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // these savings are never negative
    fn due_for_contexts(&self, facts: &TraceFacts<'_>) -> u64 {
        let due = facts.contexts.map_or(0, |contexts| self.paid.due(contexts));
        due.saturating_sub(self.context_savings as u64)
    }

    fn pay(&mut self, bytes: u64, facts: &TraceFacts<'_>) {
        self.savings -= bytes as f64;
        if facts.error {
            self.error_allowance -= bytes as f64;
        }
        if let Some(contexts) = facts.contexts {
            let due = self.paid.due(contexts) as f64;
            self.context_savings = (self.context_savings - due).max(0.0);
            self.paid.add(contexts);
        }
    }

    /// The greatest probability for a trace of its size. Rates say nothing about large traces that come minutes apart.
    fn affordable_probability(&self, facts: &TraceFacts<'_>) -> f64 {
        self.allowed() * SPENDING_SECONDS / self.price(facts).max(1) as f64
    }
}

impl Budgets {
    pub(super) fn new() -> Self {
        Self {
            part: 1.0,
            now: UnixNanos(0),
            minutes: Minutes::default(),
            counts: KeyCounts::new(Sources::ALL),
            accounts: BTreeMap::new(),
        }
    }

    pub(super) fn advance(&mut self, now: UnixNanos) {
        self.now = now;
        self.counts.advance(now);
        if self.minutes.advance(now) > 0 {
            let accounts = &mut self.accounts;
            accounts.retain(|_, account| now.since(account.advanced_to) < FORGOTTEN_AFTER_NANOS);
        }
    }

    /// The account of the trace's tenant as of now, with the counts of keys.
    fn account(&mut self, facts: &TraceFacts<'_>) -> Option<(&mut Account, &mut KeyCounts)> {
        let earned = facts.budget?.max(1) as f64 * self.part / DAY_SECONDS;
        let most_paid = (PAID_CONTEXTS / self.accounts.len().max(1)).max(LEAST_PAID_CONTEXTS);
        let account = super::entry_of(&mut self.accounts, facts.tenant, || Account {
            earned,
            savings: earned * FIRST_SAVINGS_SECONDS,
            is_thinning: false,
            context_savings: earned * FIRST_CONTEXT_SECONDS,
            error_allowance: 0.0,
            advanced_to: self.now,
            seconds: Seconds::default(),
            demands: Default::default(),
            paid: Paid::default(),
        });
        account.advance(earned, self.now);
        account.paid.advance(self.now, most_paid);
        Some((account, &mut self.counts))
    }

    /// True if the factor of this trace, or of others like it, is below 1.
    pub(super) fn thins(&mut self, facts: &TraceFacts<'_>) -> bool {
        self.account(facts).is_some_and(|(account, _)| {
            account.affordable_share(facts.error) < 1.0
                || account.affordable_probability(facts) < 1.0
        })
    }

    /// The factor for the probability of a trace that the policy keeps, in 2^-32.
    pub(super) fn factor(&mut self, facts: &TraceFacts<'_>) -> u64 {
        let Some((account, counts)) = self.account(facts) else {
            return CERTAIN;
        };
        let mut factor = account.affordable_probability(facts);
        let even = account.affordable_share(facts.error);
        if even < 1.0 {
            let demand = &mut account.demands[usize::from(facts.error)];
            let (rarity, target) = (counts.rarity(facts), even * demand.decided.per_second());
            factor = factor.min(demand.allocation.probability(rarity, even, target));
        }
        from_fraction(factor)
    }

    /// Counts a trace that the policy keeps, and pays for it if the budget has kept it too.
    pub(super) fn count(&mut self, facts: &TraceFacts<'_>, is_kept: bool) {
        if let Some((account, counts)) = self.account(facts) {
            let bytes = account.price(facts);
            let demand = &mut account.demands[usize::from(facts.error)];
            demand.decided.add(bytes);
            demand.allocation.add(counts.count(facts), bytes);
            if is_kept {
                account.pay(bytes, facts);
            }
        }
    }

    /// Pays for bytes of spans that are kept in any case, and for the contexts of their trace.
    pub(super) fn charge(&mut self, facts: &TraceFacts<'_>, bytes: u64) {
        if let Some((account, _)) = self.account(facts) {
            let bytes = bytes + account.due_for_contexts(facts);
            account.demands[usize::from(facts.error)].charged.add(bytes);
            account.pay(bytes, facts);
        }
    }
}
