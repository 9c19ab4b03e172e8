//! Asks another node for the sums of some cells.

use bytes::{Bytes, BytesMut};
use spandrel_link::LinkClass;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{NodeId, TraceId};
use spandrel_model::ports::TraceReader;
use spandrel_model::series::SeriesRequest;
use spandrel_runtime::Stage;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use tokio::time::{Instant, timeout_at};

use super::Coordinator;
use super::gathering::Failure;
use super::peer::{PeerError, invalid_answer};
use super::remote_reader::RemoteReader;
use crate::cells::Cells;
use crate::message::{
    CellsRequest, OpenedSums, SERIES_LIMIT, decode_series, decode_sums, encode_series_request,
    malformed,
};
use crate::paid::Paid;
use crate::series::{SeriesPart, Sums};

impl From<PeerError> for Failure {
    fn from(error: PeerError) -> Self {
        match error {
            PeerError::Refused { error, .. } if error.code == SERIES_LIMIT => {
                Self::OfQuery(PortError::invalid("q", error.message))
            }
            PeerError::Refused { node, error } if error.class == ErrorClass::Invalid => {
                Self::OfNode(PeerError::NoSeries { node }.to_string())
            }
            error => Self::OfNode(error.to_string()),
        }
    }
}

impl Coordinator {
    pub(super) async fn count_on_peer(
        &self,
        node: NodeId,
        request: &SeriesRequest,
        (cells, sharers): (&Cells, u32),
        deadline: Instant,
    ) -> Result<SeriesPart, Failure> {
        let asked = CellsRequest {
            request: request.clone(),
            cells: cells.clone(),
            ticket: self.ticket(),
            sharers,
            applied_index: self.index_of_moves(),
        };
        let read = async {
            let opened = self.open_sums(node, &asked, deadline).await?;
            let (bytes, memory) = self.pull_sums(node, &asked, &opened).await?;
            Ok::<_, Failure>((opened, bytes, memory))
        };
        let late = |_| Failure::OfNode(format!("node {} did not answer in time", node.0));
        let (opened, bytes, memory) = timeout_at(deadline, read).await.map_err(late)??;
        let shared = &self.local().shared;
        let mut sums = Sums {
            accumulators: Vec::new(),
            is_weighted: opened.is_weighted,
            is_journal_sampled: opened.is_journal_sampled,
            memory: Paid::for_scan(shared, 0)?,
        };
        let decode = move || {
            let _memory = memory;
            for decoded in decode_sums(bytes, &asked.request).map_err(invalid_answer(node))? {
                sums.accumulators
                    .push(decoded.map_err(invalid_answer(node))?);
                sums.pay()?;
            }
            Ok::<_, Failure>(sums)
        };
        Ok(SeriesPart {
            sums: shared.compute(Stage::Query, opened.bytes, decode).await?,
            receipt: opened.receipt,
            damage: opened.damage,
            edition: opened.edition,
        })
    }

    /// A random id that is not zero. It keeps a node that has restarted from returning pieces of other sums.
    fn ticket(&self) -> TraceId {
        let random = self.local().shared.env.random_number();
        TraceId((u128::from(random) << 64 | 1).to_be_bytes())
    }

    async fn open_sums(
        &self,
        node: NodeId,
        asked: &CellsRequest,
        deadline: Instant,
    ) -> Result<OpenedSums, PeerError> {
        let question = Question::Series(encode_series_request(asked));
        let (request, left) = (
            &asked.request,
            deadline.saturating_duration_since(Instant::now()),
        );
        match self
            .call(node, LinkClass::Bulk, &request.tenant, question, left)
            .await?
        {
            Answer::Series(answer) => decode_series(answer, request).map_err(invalid_answer(node)),
            _ => Err(invalid_answer(node)(malformed("answer")())),
        }
    }

    /// The encoded sums, and the credit for them.
    async fn pull_sums(
        &self,
        node: NodeId,
        asked: &CellsRequest,
        opened: &OpenedSums,
    ) -> Result<(Bytes, Paid), Failure> {
        let memory = Paid::for_scan(&self.local().shared, opened.bytes)?;
        let mut reader = RemoteReader {
            coordinator: self.clone(),
            node,
            tenant: asked.request.tenant.clone(),
            trace_id: asked.ticket,
            reader: opened.reader,
            pulls: 0,
            first: Some(opened.first.clone()),
            is_done: false,
        };
        let mut bytes = BytesMut::with_capacity(opened.bytes);
        let wrong_length = || invalid_answer(node)(malformed("bytes")()).into();
        while let Some(piece) = reader.next().await? {
            if bytes.len() + piece.len() > opened.bytes {
                return Err(wrong_length());
            }
            bytes.extend_from_slice(&piece);
        }
        if bytes.len() < opened.bytes {
            return Err(wrong_length());
        }
        Ok((bytes.freeze(), memory))
    }
}
