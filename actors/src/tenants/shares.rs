//! Divides the rate limits of tenants among the nodes. Each node reports what it was offered: once a second, and sooner
//! while it changes a tenant's savings quickly. The leader of the settings answers with the node's share, which is valid for
//! some seconds. A node without a share uses an equal part of the limit, and the leader keeps that part back for every node
//! that is silent.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_model::ids::{NodeId, TenantId};
use spandrel_model::tenancy::{Demand, Limit, Share, TenantLimits};
use spandrel_raft::ClusterState;
use spandrel_runtime::Shared;
use spandrel_runtime::quotas::RateKey;
use spandrel_runtime::samplers::{SampledService, ServiceKey};
use spandrel_runtime::wire;
use tokio::time::Instant;

use super::ledger::Ledger;
use super::peers::Peers;
use super::steering::Steering;
use crate::limits::{EARLY_REPORT_MS, HOUSEKEEPING_TICK_MS};

/// Renews the shares of a node, and divides the limits while it leads.
pub(crate) struct Shares {
    shared: Arc<Shared>,
    peers: Peers,
    ledger: Mutex<Ledger>,
    steering: Mutex<Steering>,
    /// Held while a report is under way: a second one would repeat what the first has not got confirmed.
    reporting: tokio::sync::Mutex<()>,
}

impl Shares {
    pub(crate) fn new(shared: Arc<Shared>, peers: Peers) -> Self {
        Self {
            shared,
            peers,
            ledger: Mutex::default(),
            steering: Mutex::default(),
            reporting: tokio::sync::Mutex::default(),
        }
    }

    /// Makes the reports of one round of the housekeeper.
    pub(crate) async fn renew(&self) {
        let next_round = Instant::now() + Duration::from_millis(HOUSEKEEPING_TICK_MS);
        let state = self.peers.member.settings.state();
        let limits = self.shared.quotas.limits(&state);
        self.shared.quotas.update(&limits);
        let is_low = |tenant: &TenantId| self.shared.has_low_priority(tenant);
        self.shared.fair_shares.compare(&limits, is_low);
        self.shared.error_reserve.forget_idle_tenants();
        let has_limits = state.nodes.len() > 1 && limits.has_any(&Limit::RATES);
        if !has_limits && self.shared.samplers.goals(&state).is_empty() {
            return;
        }
        let nodes = state.running_nodes();
        let services = self.shared.samplers.seen(&state);
        self.report(&limits, nodes, services).await;
        let pause = Duration::from_millis(EARLY_REPORT_MS);
        while has_limits && Instant::now() + pause < next_round {
            tokio::time::sleep(pause).await;
            let limits = self.shared.quotas.last_limits();
            if self.shared.quotas.is_report_due(&limits, nodes) {
                // Without the services: the leader averages their rates over evenly spaced reports.
                self.report(&limits, nodes, Vec::new()).await;
            }
        }
    }

    /// Reports what this node was offered, and uses the shares and sampling probabilities that it gets.
    async fn report(&self, limits: &TenantLimits, nodes: usize, services: Vec<SampledService>) {
        let _reporting = self.reporting.lock().await;
        let demands = self.shared.quotas.demands(limits, nodes);
        let report = Report { demands, services };
        let me = self.peers.member.node();
        let answer = match self.peers.member.settings.leader() {
            Some(leader) if leader == me => Some(self.answer(me, report)),
            Some(leader) => self.ask(leader, report).await,
            None => None,
        };
        if let Some(Answer {
            shares,
            probabilities,
        }) = answer
        {
            self.shared.quotas.adopt(shares, limits, nodes);
            self.shared.samplers.adopt(probabilities);
        }
    }

    pub(super) fn state(&self) -> Arc<ClusterState> {
        self.peers.member.settings.state()
    }

    async fn ask(&self, leader: NodeId, report: Report) -> Option<Answer> {
        let request = wire::tenants_request::Body::Shares(report.into_wire());
        match self.peers.ask(leader, request).await? {
            wire::tenants_answer::Body::Shares(shares) => Some(Answer::from_wire(shares)),
            _ => None,
        }
    }

    /// Answers the report of a node, as the leader.
    pub(super) fn answer(&self, node: NodeId, report: Report) -> Answer {
        let state = self.peers.member.settings.state();
        let limits = self.shared.quotas.limits(&state);
        let goals = self.shared.samplers.goals(&state);
        let (nodes, now) = (state.running_nodes(), Instant::now());
        let mut ledger = self.ledger.lock();
        let shares = ledger.answer(node, report.demands, &limits, nodes, now);
        let mut steering = self.steering.lock();
        Answer {
            shares,
            probabilities: steering.report(node, report.services, &goals, now),
        }
    }
}

/// What a node was offered in the last seconds.
pub(super) struct Report {
    demands: Vec<(RateKey, Demand)>,
    services: Vec<SampledService>,
}

/// What a node may take, and the probabilities that it tells samplers.
pub(super) struct Answer {
    shares: Vec<(RateKey, Share)>,
    probabilities: Vec<(ServiceKey, f64)>,
}

impl Report {
    fn into_wire(self) -> wire::SharesRequest {
        let services = self.services.into_iter().map(|one| wire::SampledService {
            tenant: one.key.0.into(),
            service: one.key.1,
            arrived: one.arrived,
            is_followed: one.is_followed,
            is_outdated: one.is_outdated,
            probability: one.probability,
        });
        let demands = self.demands.into_iter();
        let demands = demands.map(|((tenant, limit), demand)| wire::RateDemand {
            tenant: tenant.into(),
            limit: limit.name().to_owned(),
            offered: demand.offered,
            unused: demand.unused,
            saved: demand.saved,
        });
        wire::SharesRequest {
            demands: demands.collect(),
            services: services.collect(),
        }
    }

    /// Malformed names and numbers are left out.
    pub(super) fn from_wire(request: wire::SharesRequest) -> Self {
        let services = request.services.into_iter().filter_map(|one| {
            Some(SampledService {
                key: (one.tenant.parse().ok()?, one.service),
                arrived: number(one.arrived)?,
                is_followed: one.is_followed,
                is_outdated: one.is_outdated,
                probability: number(one.probability)?,
            })
        });
        let demands = request.demands.into_iter().filter_map(|one| {
            let demand = Demand {
                offered: number(one.offered)?,
                unused: finite(one.unused)?,
                saved: finite(one.saved)?,
            };
            Some((rate_key(&one.tenant, &one.limit)?, demand))
        });
        Self {
            demands: demands.collect(),
            services: services.collect(),
        }
    }
}

impl Answer {
    pub(super) fn into_wire(self) -> wire::Shares {
        let probabilities = self.probabilities.into_iter();
        let probabilities =
            probabilities.map(
                |((tenant, service), probability)| wire::SamplingProbability {
                    tenant: tenant.into(),
                    service,
                    probability,
                },
            );
        let shares = self.shares.into_iter();
        let shares = shares.map(|((tenant, limit), share)| wire::RateShare {
            tenant: tenant.into(),
            limit: limit.name().to_owned(),
            per_second: share.per_second,
            saved: share.saved,
        });
        wire::Shares {
            shares: shares.collect(),
            probabilities: probabilities.collect(),
        }
    }

    fn from_wire(answer: wire::Shares) -> Self {
        let probabilities = answer.probabilities.into_iter().filter_map(|one| {
            let key = (one.tenant.parse().ok()?, one.service);
            Some((key, number(one.probability)?))
        });
        let shares = answer.shares.into_iter().filter_map(|one| {
            let share = Share {
                per_second: number(one.per_second)?,
                saved: finite(one.saved)?,
            };
            Some((rate_key(&one.tenant, &one.limit)?, share))
        });
        Self {
            shares: shares.collect(),
            probabilities: probabilities.collect(),
        }
    }
}

fn number(value: f64) -> Option<f64> {
    (value.is_finite() && value >= 0.0).then_some(value)
}

fn finite(value: f64) -> Option<f64> {
    value.is_finite().then_some(value)
}

fn rate_key(tenant: &str, limit: &str) -> Option<RateKey> {
    let limit = Limit::named(limit).filter(|limit| Limit::RATES.contains(limit))?;
    Some((tenant.parse().ok()?, limit))
}
