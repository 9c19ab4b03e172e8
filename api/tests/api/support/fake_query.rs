//! The query port of the fake node.

use spandrel_model::future::PortFuture;
use spandrel_model::search::LIST_IS_CUT;

use super::*;

impl Query for Fake {
    fn trace<'a>(&'a self, _: &'a TenantId, trace_id: TraceId) -> PortFuture<'a, TraceLookup> {
        Box::pin(async move {
            if let Some(stored) = self.stock.as_ref().and_then(|stock| stock.get(trace_id)) {
                return Ok(TraceLookup::Found(TraceAnswer {
                    state: stored.found.state,
                    missing: Vec::new(),
                    decision: None,
                    span_count: stored.found.span_count,
                    extent: None,
                    reader: Box::new(FakeReader {
                        pieces: stored.pieces().into_iter(),
                        breaks: false,
                        count: None,
                    }),
                    is_cold: false,
                }));
            }
            if let Some(web) = &self.web {
                return web.trace(trace_id).await;
            }
            let id = trace_id.to_string();
            if id == GONE {
                return Ok(TraceLookup::Absent(TraceAbsence::Dropped(decision())));
            }
            if id != KEPT && id != BROKEN && id != OTHER {
                let retained_since = UnixNanos(1_600_000_000_000_000_000);
                return Ok(TraceLookup::Absent(TraceAbsence::Unknown {
                    retained_since,
                    store_unchecked: false,
                }));
            }
            let pieces = if id == OTHER {
                &self.other_pieces
            } else {
                &self.pieces
            };
            Ok(TraceLookup::Found(TraceAnswer {
                state: TraceState::Kept,
                missing: if self.complete {
                    Vec::new()
                } else {
                    receipt().missing
                },
                decision: Some(decision()),
                // The second span is late.
                span_count: 1,
                extent: None,
                reader: Box::new(FakeReader {
                    pieces: pieces.clone().into_iter(),
                    breaks: id == BROKEN,
                    count: Some(2),
                }),
                is_cold: false,
            }))
        })
    }

    fn search(&self, request: SearchRequest) -> PortFuture<'_, SearchAnswer> {
        Box::pin(async move {
            *self.search.lock() = Some(request.clone());
            self.search_reply.lock().clone()?;
            if let Some(stock) = &self.stock {
                let has_expired =
                    request.include_dropped && request.filter.from < self.dropped_since;
                let mut answer = stock.search(request);
                answer.receipt.dropped_since = self.dropped_since;
                let reason = has_expired.then(|| self.lost_drops.to_owned());
                answer
                    .receipt
                    .add_reasons(spandrel_model::ids::NodeId(1), reason);
                return Ok(answer);
            }
            if let Some(shop) = &self.shop {
                return Ok(shop.search(&request));
            }
            if let Some(web) = &self.web {
                return Ok(web.search(request));
            }
            let trace = found();
            Ok(SearchAnswer {
                next: Some(Cursor {
                    rank: trace.start.0,
                    trace_id: trace.trace_id,
                }),
                traces: vec![trace],
                receipt: Receipt {
                    dropped_since: self.dropped_since,
                    ..receipt()
                },
            })
        })
    }

    fn survey(&self, request: SurveyRequest) -> PortFuture<'_, SurveyAnswer> {
        Box::pin(async move {
            if let Some(stock) = &self.stock {
                let has_gap = request.dropped == spandrel_model::survey::DroppedTraces::Included;
                let mut answer = stock.survey(request);
                let gap = self.gap_in_drops.clone().filter(|_| has_gap);
                answer
                    .receipt
                    .add_reasons(spandrel_model::ids::NodeId(1), gap);
                answer.receipt.dropped_since = self.dropped_since;
                return Ok(answer);
            }
            let found = self.search(request.search()).await?;
            Ok(SurveyAnswer {
                receipt: found.receipt,
                ..stock::survey_of(&request, found.traces.iter())
            })
        })
    }

    fn series(&self, request: SeriesRequest) -> PortFuture<'_, SeriesAnswer> {
        Box::pin(async move {
            let shop = self.shop.as_ref();
            Ok(shop.map(|shop| shop.series(&request)).unwrap_or_default())
        })
    }

    fn cost(&self, request: CostRequest) -> PortFuture<'_, CostAnswer> {
        Box::pin(async move {
            let (asked, answer) = &mut *self.cost.lock();
            let mut answer = answer.clone();
            if let Some(rate) = self.kept_bytes_per_second {
                answer.costs.total.bytes = rate * (request.to.since(request.from) as f64 / 1e9);
            }
            *asked = Some(request);
            Ok(answer)
        })
    }

    fn names(&self, request: NamesRequest) -> PortFuture<'_, NamesAnswer> {
        Box::pin(async move {
            if self.names_fail {
                return Err(PortError::unavailable("pressure", "no credit is left", 1));
            }
            if let Some(shop) = &self.shop {
                let limit = request.limit;
                let mut all = shop.names(&NamesRequest {
                    limit: usize::MAX,
                    ..request
                });
                let cut = (all.names.len() > limit).then(|| LIST_IS_CUT.to_owned());
                all.receipt.add_reasons(spandrel_model::ids::NodeId(1), cut);
                all.names.truncate(limit);
                return Ok(all);
            }
            let details = match &request.kind {
                NamesKind::Services => (None, None, None),
                NamesKind::Operations { .. } => (Some(SpanKind::Server), None, None),
                NamesKind::Tags | NamesKind::ScopedTags { .. } => (None, Some("span"), Some(true)),
                NamesKind::TagValues { .. } | NamesKind::ScopedValues { .. } => {
                    (None, Some("int"), None)
                }
            };
            *self.names.lock() = Some(request);
            Ok(NamesAnswer {
                names: vec![Name {
                    name: "a name".to_owned(),
                    kind: details.0,
                    scope: details.1,
                    indexed: details.2,
                }],
                receipt: receipt(),
            })
        })
    }

    fn statistics(&self, request: StatisticsRequest) -> PortFuture<'_, StatisticsAnswer> {
        Box::pin(async move { self.counts.statistics(request) })
    }

    fn service_map(&self, request: MapRequest) -> PortFuture<'_, MapAnswer> {
        Box::pin(async move { self.counts.map(request) })
    }

    fn service_totals<'a>(&'a self, _: &'a TenantId) -> PortFuture<'a, ServiceTotals> {
        Box::pin(async move { Ok(self.counts.totals.clone()) })
    }

    fn knows_key(&self, _: &TenantId, key: &str) -> bool {
        ["order.id", "cloud.region", "http.status_code"].contains(&key)
    }

    fn stored_forms(&self, _: &TenantId, _: &str) -> Vec<String> {
        Vec::new()
    }

    fn size_limits(&self, _: &TenantId) -> Vec<spandrel_model::tenancy::Limit> {
        Vec::new()
    }

    fn promote<'a>(&'a self, tenant: &'a TenantId, id: TraceId) -> PortFuture<'a, DecisionView> {
        Box::pin(async move {
            if id.to_string() == KEPT {
                return Ok(decision());
            }
            let error = PortError::new(ErrorClass::NotFound, "not_found", "the spans are gone");
            Err(error.with_tenant(tenant))
        })
    }
}
