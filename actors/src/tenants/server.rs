//! Answers other nodes about tenants.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use spandrel_model::ids::TenantId;
use spandrel_runtime::quotas::{Loss, LossReason, UseView};
use spandrel_runtime::{Shared, wire};
use wire::tenants_answer::Body as Answer;
use wire::tenants_request::Body as Request;

use super::shares::Report;
use super::{Callers, Shares, Thinner, keys, storage};
use crate::clock::GuardedClock;
use crate::membership::{Answered, Asker, Serves, UNKNOWN_REQUEST};

/// Handles the calls of [`PeerService::Tenants`](spandrel_link::PeerService::Tenants).
pub(crate) struct TenantsServer {
    pub(crate) shared: Arc<Shared>,
    pub(crate) callers: Arc<Callers>,
    pub(crate) shares: Arc<Shares>,
    pub(crate) thinner: Arc<Thinner>,
    pub(crate) clock: Arc<GuardedClock>,
}

impl Serves<wire::TenantsRequest> for TenantsServer {
    async fn reply(
        &self,
        asker: &Asker,
        request: wire::TenantsRequest,
    ) -> Answered<wire::TenantsRequest> {
        let now = self.shared.env.now();
        let body = match request.body {
            Some(Request::Callers(_)) => Answer::Callers(self.callers.describe(now)),
            Some(Request::Shares(request)) => {
                let answer = self.shares.answer(asker.node, Report::from_wire(request));
                Answer::Shares(answer.into_wire())
            }
            Some(Request::Use(request)) => {
                let tenant: TenantId =
                    request.tenant.parse().map_err(|error| format!("{error}"))?;
                let quotas = &self.shared.quotas;
                let is_counted = quotas.stored.covers(&self.shared.storage);
                let view = quotas.describe((&self.shares.state(), self.shared.node), &tenant, now);
                Answer::Use(wire::TenantUse {
                    is_counted,
                    started_at: self.shared.storage.journal.opened_at().0,
                    first_hour: quotas
                        .stored
                        .hours(&tenant)
                        .keys()
                        .next()
                        .map(|hour| hour.0),
                    ..use_to_wire(view)
                })
            }
            Some(Request::Stored(request)) => {
                let state = self.shares.state();
                Answer::Stored(storage::describe(&self.shared, &state, &request.after))
            }
            Some(Request::Keys(request)) => {
                let tenant: TenantId =
                    request.tenant.parse().map_err(|error| format!("{error}"))?;
                Answer::Keys(keys::describe(&self.shared, &tenant))
            }
            Some(Request::Clock(request)) => Answer::Clock(self.clock.answer(request)),
            Some(Request::DiskFit(_)) => Answer::DiskFit(wire::DiskFit {
                fit: self.thinner.own_fit(),
            }),
            Some(Request::OlderData(_)) => {
                let progress = &self.shared.copy_progress;
                let inheriting = *progress.inheriting.lock();
                Answer::OlderData(wire::OlderData {
                    lost_blocks: progress.lost_for_good.load(Ordering::Relaxed),
                    damaged_blocks: progress.damaged.lock().len() as u64,
                    copying: inheriting
                        .or(*progress.copying.lock())
                        .map(|copying| wire::Copying {
                            is_move: copying.is_move,
                            copied_bytes: copying.copied_bytes,
                            percent: copying.percent.into(),
                            seconds_left: copying.seconds_left,
                        }),
                })
            }
            None => return Err(UNKNOWN_REQUEST.to_owned()),
        };
        Ok(wire::TenantsAnswer { body: Some(body) })
    }
}

fn use_to_wire(view: UseView) -> wire::TenantUse {
    let losses = view.losses.into_iter().map(|loss| wire::Loss {
        kind: loss.reason.kind().to_owned(),
        cause: loss.reason.cause().to_owned(),
        service: loss.service,
        spans: loss.spans,
    });
    wire::TenantUse {
        spans_per_second: view.spans_per_second,
        bytes_per_second: view.bytes_per_second,
        losses: losses.collect(),
        stored_bytes: view.stored_bytes,
        stored_part: view.stored_part,
        indexed_values: view.indexed_values,
        indexed_keys: view.indexed_keys,
        ..wire::TenantUse::default()
    }
}

pub(super) fn use_from_wire(answer: wire::TenantUse) -> UseView {
    let losses = answer.losses.into_iter().filter_map(|loss| {
        Some(Loss {
            reason: LossReason::new(&loss.kind, loss.cause)?,
            service: loss.service,
            spans: loss.spans,
        })
    });
    UseView {
        spans_per_second: answer.spans_per_second,
        bytes_per_second: answer.bytes_per_second,
        losses: losses.collect(),
        stored_bytes: answer.stored_bytes,
        stored_part: answer.stored_part,
        indexed_values: answer.indexed_values,
        indexed_keys: answer.indexed_keys,
    }
}
