//! The erasure of traces.

use serde::{Deserialize, Serialize};
use spandrel_model::tenancy::{ErasureReport, ErasureStep, ErasureView};

/// `POST /v1/admin/tenants/{tenant}/erasure`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct EraseRequest {
    /// The traces, at most 5,000.
    pub trace_ids: Vec<String>,
    /// It must be true.
    #[serde(default)]
    pub accept_loss: bool,
}

/// `POST /v1/admin/tenants/{tenant}/erasure/names`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct EraseNamesRequest {
    /// Every name that contains one of these texts is erased. At most 100.
    pub names: Vec<String>,
    /// Without it the refusal lists the first names.
    #[serde(default)]
    pub accept_loss: bool,
}

/// The progress of the last erasure, which covers all earlier ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ErasureResponse {
    /// No node has an erased trace, and the store has none.
    pub finished: bool,
    /// The nodes, and last the cold store if there is one.
    pub places: Vec<ErasurePlace>,
    /// The traces of this request whose names may stay in the counts, as when they could not be read.
    #[serde(default)]
    pub unread_traces: usize,
}

/// The progress of a node or of the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ErasurePlace {
    /// The number of the node; `None` for the store.
    pub node: Option<String>,
    /// The node that was asked has no connection to it.
    pub unreachable: bool,
    /// The step under way.
    pub step: ErasureStep,
    /// The files of this step that are finished; for the store, the tenants.
    pub done: u64,
    /// All files or tenants of this step.
    pub total: u64,
    /// The reason why its last attempt has failed.
    pub error: Option<String>,
    /// Its damaged files, which cannot be read and so may still have the traces.
    pub unreadable: Vec<String>,
}

impl From<ErasureView> for ErasureResponse {
    fn from(view: ErasureView) -> Self {
        let place = |node, report: ErasureReport, is_reached: bool| ErasurePlace {
            node,
            unreachable: !is_reached,
            // A node that has joined since has nothing to do.
            step: if view.is_under_way {
                report.step
            } else {
                ErasureStep::Done
            },
            done: report.done,
            total: report.total,
            error: report.error,
            unreadable: report.unreadable,
        };
        let nodes = view.nodes.into_iter();
        let nodes = nodes.map(|(node, (report, is_reached))| {
            place(Some(node.0.to_string()), report, is_reached)
        });
        Self {
            finished: !view.is_under_way,
            unread_traces: 0,
            places: nodes
                .chain(view.store.map(|report| place(None, report, true)))
                .collect(),
        }
    }
}
