//! Fault injection inside the node, for the simulation: rare but permitted behaviour is triggered on purpose
//! ("buggification", Zhou et al., FoundationDB, SIGMOD 2021, section 4). Only the simulation triggers anything, and
//! a release build has none of it.

use std::sync::Arc;

/// A place in the code where rare behaviour can be triggered.
#[allow(missing_docs)] // each variant is described by `Site::describe`
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Site {
    SmallFrame,
    SmallForward,
    SpansNotTaken,
    SpansSentTwice,
    NoticeLate,
    FrameRefused,
    CatchUpFails,
    FillFails,
    OutcomeUnknown,
    FalseAlarm,
    JobLate,
    PressureFelt,
    TrimmedNow,
    PagedNow,
    PagesNotShipped,
    ComparedAgain,
    CopyRefused,
    AnswerSlow,
    QuestionRefused,
    LifeRenewed,
    RunsEarly,
    PagingFails,
}

impl Site {
    pub const ALL: [Self; 22] = [
        Self::SmallFrame,
        Self::SmallForward,
        Self::SpansNotTaken,
        Self::SpansSentTwice,
        Self::NoticeLate,
        Self::FrameRefused,
        Self::CatchUpFails,
        Self::FillFails,
        Self::OutcomeUnknown,
        Self::FalseAlarm,
        Self::JobLate,
        Self::PressureFelt,
        Self::TrimmedNow,
        Self::PagedNow,
        Self::PagesNotShipped,
        Self::ComparedAgain,
        Self::CopyRefused,
        Self::AnswerSlow,
        Self::QuestionRefused,
        Self::LifeRenewed,
        Self::RunsEarly,
        Self::PagingFails,
    ];

    /// A name without spaces, and the behaviour in one sentence.
    #[must_use]
    pub fn describe(self) -> (&'static str, &'static str) {
        match self {
            Self::SmallFrame => (
                "small-frame",
                "a frame contains only the first of the waiting records",
            ),
            Self::SmallForward => (
                "small-forward",
                "a small frame is built for the journal of its primary, which otherwise packs small ones again",
            ),
            Self::SpansNotTaken => (
                "spans-not-taken",
                "a primary refuses spans, as if it no longer led the shard",
            ),
            Self::SpansSentTwice => (
                "spans-sent-twice",
                "an entry node repeats spans that were accepted",
            ),
            Self::NoticeLate => (
                "notice-late",
                "a follower gets no commit positions in this tick",
            ),
            Self::FrameRefused => ("frame-refused", "a follower refuses a valid frame"),
            Self::CatchUpFails => (
                "catch-up-fails",
                "sending a follower its missing records fails, and it starts again",
            ),
            Self::FillFails => (
                "fill-fails",
                "a resync of a joining replica counts as failed after it was sent",
            ),
            Self::OutcomeUnknown => (
                "outcome-unknown",
                "a change of the shard map succeeds, and its proposer gets no result",
            ),
            Self::FalseAlarm => (
                "false-alarm",
                "the Raft leader considers a live node silent",
            ),
            Self::JobLate => ("job-late", "a background job starts a second late"),
            Self::PressureFelt => (
                "pressure-felt",
                "memory counts as short, so that each shard decides a trace early",
            ),
            Self::TrimmedNow => ("trimmed-now", "journal and blocks are trimmed at once"),
            Self::PagedNow => ("paged-now", "pages are written before enough traces wait"),
            Self::PagingFails => (
                "paging-fails",
                "a write of pages fails after some of its traces",
            ),
            Self::PagesNotShipped => (
                "pages-not-shipped",
                "a follower receives no pages and builds them itself",
            ),
            Self::ComparedAgain => (
                "compared-again",
                "nodes compare their data again before a day has passed",
            ),
            Self::CopyRefused => ("copy-refused", "a holder refuses to send older data"),
            Self::AnswerSlow => (
                "answer-slow",
                "a node answers its part of a query a second late, so that another holder is asked",
            ),
            Self::QuestionRefused => (
                "question-refused",
                "a node refuses its part of a query, as if it had too many queries",
            ),
            Self::LifeRenewed => ("life-renewed", "a node renews its start id early"),
            Self::RunsEarly => (
                "runs-early",
                "small blocks change to runs of locators, as large ones do",
            ),
        }
    }
}

/// Decides where rare behaviour occurs. The default: nowhere.
#[derive(Clone, Default)]
pub struct Buggify {
    decide: Option<Arc<dyn Fn(Site) -> bool + Send + Sync>>,
}

impl Buggify {
    /// The node calls `decide` each time that it reaches a site.
    #[must_use]
    pub fn new(decide: impl Fn(Site) -> bool + Send + Sync + 'static) -> Self {
        Self {
            decide: Some(Arc::new(decide)),
        }
    }

    /// Whether the rare behaviour occurs now.
    #[inline]
    #[must_use]
    pub fn triggers(&self, site: Site) -> bool {
        cfg!(debug_assertions) && self.decide.as_ref().is_some_and(|decide| decide(site))
    }

    /// Sleeps for a second if the rare behaviour occurs now.
    pub async fn pause(&self, site: Site) {
        if self.triggers(site) {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn sites_are_listed_once_with_unique_names() {
        let sites: BTreeSet<Site> = Site::ALL.into_iter().collect();
        let names: BTreeSet<&str> = Site::ALL.iter().map(|site| site.describe().0).collect();
        assert_eq!([sites.len(), names.len()], [Site::ALL.len(); 2]);
        assert_eq!(Site::PagingFails as usize + 1, Site::ALL.len());
    }

    #[test]
    fn the_default_triggers_nothing() {
        let none = Buggify::default();
        assert!(!Site::ALL.iter().any(|site| none.triggers(*site)));
    }
}
