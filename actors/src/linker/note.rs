//! The notes that linkers exchange, and their form on the links.

use spandrel_assembler::LinkedKeep;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_runtime::wire::FlowNote;

/// The answers to `KeepLinked`, in the order of their numbers from 1 on.
const ANSWERS: [LinkedKeep; 7] = [
    LinkedKeep::Kept,
    LinkedKeep::AlreadyKept,
    LinkedKeep::Vetoed,
    LinkedKeep::Gone,
    LinkedKeep::Limited,
    LinkedKeep::Open,
    LinkedKeep::Unknown,
];

/// An announcement of a trace whose consumers a job wants, or a match: a trace with a link to an announced one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Note {
    pub(super) tenant: TenantId,
    pub(super) trace_id: TraceId,
    pub(super) job: u64,
    /// The links between the job's seed and the announced trace.
    pub(super) hop: u32,
}

impl Note {
    pub(super) fn encode(&self) -> FlowNote {
        FlowNote {
            tenant: self.tenant.to_string(),
            trace_id: self.trace_id.0.to_vec().into(),
            job: self.job,
            hop: self.hop,
        }
    }

    pub(super) fn decode(note: &FlowNote) -> Option<Self> {
        let (tenant, trace_id) = decode_trace(&note.tenant, &note.trace_id)?;
        Some(Self {
            tenant,
            trace_id,
            job: note.job,
            hop: note.hop,
        })
    }
}

pub(super) fn decode_trace(tenant: &str, trace_id: &[u8]) -> Option<(TenantId, TraceId)> {
    Some((tenant.parse().ok()?, TraceId(trace_id.try_into().ok()?)))
}

pub(super) fn encode_answer(answer: LinkedKeep) -> u32 {
    let found = (1..).zip(ANSWERS).find(|(_, known)| *known == answer);
    found.map_or(0, |(number, _)| number)
}

pub(super) fn decode_answer(number: u32) -> Option<LinkedKeep> {
    ANSWERS.get(number.checked_sub(1)? as usize).copied()
}
