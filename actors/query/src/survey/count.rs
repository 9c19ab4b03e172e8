//! The state of a survey on one node, and the way by which each trace enters it.

use std::ops::Range;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_assembler::SurveyedEntry;
use spandrel_model::error::PortError;
use spandrel_model::ids::{Bucket, TraceId, UnixNanos};
use spandrel_model::predicate::Answer;
use spandrel_model::search::Receipt;
use spandrel_model::survey::{DroppedTraces, Survey, SurveyRequest, SurveyedTrace, fingerprint};
use spandrel_runtime::Shared;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;

use super::matches::Matches;
use super::unverified::Unverified;
use crate::cells::{Cells, CellsPart};
use crate::cold::reads::{ArchiveReader, ColdFailure};
use crate::limits::{RESULT_CREDIT_BYTES, SURVEY_CREDIT_BYTES};
use crate::paid::Paid;
use crate::plan::first_bucket;
use crate::planned::PlannedSearch;
use crate::sources::Candidate;
use crate::verify::Inspected;

/// Traces by their fingerprints, which take half the memory of their ids.
#[derive(Default)]
pub(super) struct TraceSet(HashSet<u64, FixedState>);

impl TraceSet {
    /// Returns false if the set has the trace already.
    pub(super) fn insert(&mut self, trace_id: TraceId) -> bool {
        self.0.insert(fingerprint(trace_id))
    }

    pub(super) fn contains(&self, trace_id: TraceId) -> bool {
        !self.0.is_empty() && self.0.contains(&fingerprint(trace_id))
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}

/// A running survey.
pub(super) struct Count {
    pub(super) shared: Arc<Shared>,
    pub(super) request: Arc<PlannedSearch>,
    pub(super) dropped: DroppedTraces,
    pub(super) cells: Cells,
    pub(super) survey: Survey,
    /// The traces whose newest version was met, if a later step may meet another one.
    pub(super) seen: TraceSet,
    pub(super) matches: Matches,
    /// Entries with late spans, which wait for the scan of the blocks.
    pub(super) late: Vec<SurveyedEntry>,
    /// The candidates without and with a known failure.
    pub(super) unverified: [Unverified; 2],
    pub(super) inspected: Inspected,
    pub(super) receipt: Receipt,
    /// The moved hours.
    moved: Range<Bucket>,
    memory: Paid,
}

impl Count {
    pub(super) fn new(
        shared: &Arc<Shared>,
        (asked, request): (&SurveyRequest, &Arc<PlannedSearch>),
        cells: Cells,
        archives: Option<&ArchiveReader>,
    ) -> Result<Self, PortError> {
        let (from, to) = (request.filter.from, request.filter.to);
        let first = first_bucket(from, shared.storage.bucket_nanos);
        Ok(Self {
            memory: Paid::for_scan(shared, SURVEY_CREDIT_BYTES).map_err(|_| no_memory())?,
            shared: Arc::clone(shared),
            request: Arc::clone(request),
            dropped: asked.dropped,
            cells,
            survey: Survey::new(asked),
            seen: TraceSet::default(),
            matches: Matches::default(),
            late: Vec::new(),
            unverified: Default::default(),
            inspected: Inspected::default(),
            receipt: Receipt {
                // A trace of an unknown archive may count here and there.
                missing: archives
                    .map(|reader| reader.unknown_archives(first, (from, to)))
                    .unwrap_or_default(),
                ..Receipt::empty(from, to)
            },
            moved: archives.map_or(Bucket(0)..Bucket(0), |reader| reader.buckets.clone()),
        })
    }

    /// Counts the newest version of a trace, which lies in `bucket`, or leaves it to be verified.
    pub(super) fn add<Name: AsRef<str>>(
        &mut self,
        (trace, bucket): (&SurveyedTrace<Name>, Bucket),
        answer: Answer,
        candidate: impl FnOnce() -> Candidate,
    ) {
        if answer == Answer::No
            || !self.request.plan.admits_id(trace.trace_id)
            || self.is_archived(trace.trace_id, trace.start, bucket)
        {
            return;
        }
        if answer == Answer::Yes {
            self.survey.add(trace, 1.0);
        } else {
            self.unverified[usize::from(trace.error_count > 0)].add(trace.trace_id, candidate);
        }
    }

    /// Whether the archive of a moved hour has spans of the trace.
    fn is_archived(&mut self, trace_id: TraceId, start: UnixNanos, bucket: Bucket) -> bool {
        let (storage, tenant) = (&self.shared.storage, &self.request.tenant);
        if self.moved.is_empty()
            || (bucket >= self.moved.end && start >= self.moved.end.start(storage.bucket_nanos))
        {
            return false;
        }
        let trace = (tenant, storage.shard(tenant, trace_id), trace_id);
        match self.shared.cold.catalogue.locate(trace, self.moved.clone()) {
            Ok(located) => !located.found.is_empty(),
            Err(error) => {
                self.note_missing(ColdFailure::from(error).to_string());
                false
            }
        }
    }

    pub(super) fn note_missing(&mut self, reason: String) {
        self.receipt.add_reasons(self.shared.node, [reason]);
    }

    /// Takes the credit for what the survey holds now.
    pub(super) fn pay(&mut self) -> Result<(), PortError> {
        let sets = self.seen.0.allocation_size() + self.matches.traces.0.allocation_size();
        let late = self.late.len() * usize::try_from(RESULT_CREDIT_BYTES).unwrap_or_default();
        let candidates: usize = self.unverified.iter().map(Unverified::memory_bytes).sum();
        self.memory
            .resize(SURVEY_CREDIT_BYTES + sets + late + candidates)
            .map_err(|_| no_memory())
    }

    /// The response of this node.
    pub(super) fn part(&mut self, edition: u64) -> CellsPart<Survey> {
        self.receipt
            .add_reasons(self.shared.node, self.inspected.too_large_reason());
        CellsPart {
            sums: self.survey.clone(),
            receipt: Receipt {
                inspected_spans: self.inspected.spans,
                inspected_bytes: self.inspected.bytes,
                ..self.receipt.clone()
            },
            damage: self
                .inspected
                .unreadable
                .damage(self.shared.node, &self.request),
            edition,
        }
    }
}

fn no_memory() -> PortError {
    let message = "no memory left to count these traces: try again, choose a shorter range, or give the node more `--memory`";
    PortError::unavailable("memory", message, PRESSURE_RETRY_MS)
}
