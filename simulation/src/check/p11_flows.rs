//! P11: a trace is kept as `linked` only if a seed, a kept trace with an error, reaches it within `hops` links in one
//! direction, and no `drop` policy vetoes it. It then has no sampling threshold. Where no fault has disturbed a flow,
//! each seed has brought back all its neighbours, unless they are more than its budget.
//!
//! Not verified: which and how many neighbours a seed keeps if they exceed its budget, `max_wait`, and the rate.
//! `actors/tests/flows.rs` covers these.

use std::collections::BTreeSet;
use std::sync::Arc;

use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::policy::{Flows, PolicySet};
use spandrel_model::ports::Query;
use spandrel_model::search::TraceState;

use super::{Phase, Violation, may_be_unreachable, may_have_gaps, observe, violation};
use crate::limits::CALM_FLOW_MS;
use crate::model::{SeenDecision, TraceRecord};
use crate::workload::{Flow, Member};
use crate::world::World;

/// The extent of a run's check, which shows that it is not empty.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LinkedKeeps {
    /// Traces that were kept as `linked`.
    pub linked: usize,
    /// Linked traces that had to be kept, because no fault had disturbed their flow.
    pub demanded: usize,
}

/// The answer to a fetch of a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// Kept by a policy or on request.
    Kept,
    Linked,
    /// Dropped, or never stored.
    Dropped,
    /// Faults or the retention may have destroyed it.
    Unknown,
}

#[derive(Debug, Clone, Copy)]
enum Direction {
    Upstream,
    Downstream,
}

/// A trace of a flow at the end.
#[derive(Debug, Clone)]
struct Judged {
    member: Member,
    has_error: bool,
    fate: Fate,
}

/// Checks all flows. Every trace must be decided, and the linkers at rest.
pub(crate) async fn linked_keeps_follow_seeds(
    world: &World,
    query: &Arc<dyn Query>,
) -> Result<(), Violation> {
    only_members_are_linked(world)?;
    let parse = |yaml: &String| PolicySet::parse(yaml, 1).ok()?.flows();
    let policies: Vec<Option<Flows>> = world.policies().values().map(parse).collect();
    let hops = policies.iter().flatten().map(|flows| flows.hops).max();
    let mut tally = LinkedKeeps::default();
    for flow in &world.flows {
        let mut judged = Vec::new();
        for member in flow {
            judged.push(judge(world, query, member).await?);
        }
        let wrong = |problem| violation("P11", format!("{problem}; the flow: {judged:?}"));
        tally.linked += each_has_a_seed(&judged, hops.unwrap_or(0)).map_err(wrong)?;
        let in_force = policies.last().copied().flatten();
        if let Some(flows) = in_force.filter(|_| is_undisturbed(world, flow)) {
            tally.demanded += neighbours_are_kept(&judged, flows).map_err(wrong)?;
        }
    }
    world.note(format!("flows are checked: {tally:?}"));
    world.linking().tally = tally;
    Ok(())
}

fn only_members_are_linked(world: &World) -> Result<(), Violation> {
    let members = world.flows.iter().flatten().map(|member| member.number);
    let members: BTreeSet<usize> = members.collect();
    for (number, trace) in world.traces().iter().enumerate() {
        if trace.seen.as_ref().is_some_and(SeenDecision::is_linked) && !members.contains(&number) {
            let problem = format!("{} is kept as linked, without a link", trace.trace_id);
            return Err(violation("P11", problem));
        }
    }
    Ok(())
}

async fn judge(
    world: &World,
    query: &Arc<dyn Query>,
    member: &Member,
) -> Result<Judged, Violation> {
    let (trace, id) = (world.traces()[member.number].clone(), member.trace_id);
    let has_gaps = may_have_gaps(world, Phase::Settled);
    let is_held = world.exemptions().is_held(&world.plan, &trace)
        && world.now() < super::retained_until(&world.plan, &trace);
    let fate = match observe(world, query, &trace.tenant, id).await {
        Ok(observed) if observed.is_linked() => {
            if observed.spans.iter().any(|span| span.has_threshold) {
                let problem = format!("{id} is kept as linked, and has a sampling threshold");
                return Err(violation("P11", problem));
            }
            Fate::Linked
        }
        Ok(observed) if !is_held || has_gaps && !observed.complete => Fate::Unknown,
        Ok(observed) if observed.state == Some(TraceState::Kept) => Fate::Kept,
        Ok(_) => Fate::Dropped,
        Err(error) if has_gaps && may_be_unreachable(world, &error) => Fate::Unknown,
        Err(error) => return Err(violation("answer", format!("trace {id}: {error}"))),
    };
    Ok(Judged {
        member: member.clone(),
        has_error: trace.spans.values().any(|span| span.is_error && span.sent),
        fate,
    })
}

/// Whether all spans of a flow were acknowledged after the last disturbance and within the linker's patience. A link or
/// a producer must not be late, because a job reads each neighbour once.
fn is_undisturbed(world: &World, flow: &Flow) -> bool {
    let (Some(calm_since), all) = (world.linking().calm_since, world.traces()) else {
        return false;
    };
    let traces = Vec::from_iter(flow.iter().map(|member| &all[member.number]));
    let Some(Some(began)) = traces.iter().map(|trace| trace.first_sent_at).min() else {
        return false;
    };
    let after = |at: UnixNanos, ms: u64| at.plus(ms * UnixNanos::PER_MILLI);
    let is_prompt = |trace: &&TraceRecord| {
        let idle_at = after(trace.first_sent_at.unwrap_or(began), world.plan.idle_ms);
        trace.spans.values().all(|span| {
            let is_in_time =
                |at| at < after(began, CALM_FLOW_MS) && (span.is_error || at < idle_at);
            span.acked_at.is_some_and(is_in_time)
        })
    };
    began >= calm_since && traces.iter().all(is_prompt)
}

/// The ids that a job reaches from a seed, which is among them only if a cycle leads back. It goes on from kept traces.
fn reach(flow: &[Judged], seed: &Judged, direction: Direction, hops: u32) -> BTreeSet<TraceId> {
    let (mut reached, mut last) = (BTreeSet::new(), vec![&seed.member]);
    for _ in 0..hops {
        let mut next: BTreeSet<TraceId> = BTreeSet::new();
        for from in last {
            let members = flow.iter().map(|one| &one.member);
            let owners = members.filter(|one| one.targets.contains(&from.trace_id));
            match direction {
                Direction::Upstream => next.extend(&from.targets),
                Direction::Downstream if from.has_producer => {
                    next.extend(owners.map(|one| one.trace_id));
                }
                Direction::Downstream => {}
            }
        }
        let leads_on =
            |one: &&Judged| one.fate != Fate::Dropped && next.contains(&one.member.trace_id);
        last = Vec::from_iter(flow.iter().filter(leads_on).map(|one| &one.member));
        reached.extend(next);
    }
    reached
}

/// The reach of each seed with one of these fates, in each direction.
fn reaches(flow: &[Judged], fates: &[Fate], hops: u32) -> Vec<BTreeSet<TraceId>> {
    let seeds = flow.iter();
    let seeds = seeds.filter(|one| one.has_error && fates.contains(&one.fate));
    let both =
        |seed| [Direction::Upstream, Direction::Downstream].map(|way| reach(flow, seed, way, hops));
    seeds.flat_map(both).collect()
}

/// Returns the number of linked traces.
fn each_has_a_seed(flow: &[Judged], hops: u32) -> Result<usize, String> {
    let reaches = reaches(flow, &[Fate::Kept, Fate::Unknown], hops);
    let linked = Vec::from_iter(flow.iter().filter(|one| one.fate == Fate::Linked));
    for Judged { member, .. } in &linked {
        let id = member.trace_id;
        if member.is_vetoed {
            return Err(format!("{id} is kept as linked against a veto"));
        }
        if !reaches.iter().any(|reach| reach.contains(&id)) {
            return Err(format!("{id} is kept as linked, and no seed reaches it"));
        }
    }
    Ok(linked.len())
}

/// Returns the number of linked traces that had to be kept.
fn neighbours_are_kept(flow: &[Judged], flows: Flows) -> Result<usize, String> {
    let reaches = reaches(flow, &[Fate::Kept], flows.hops).into_iter();
    let within_budget = reaches.filter(|reach| reach.len() <= flows.traces as usize);
    let due: BTreeSet<TraceId> = within_budget.flatten().collect();
    let mut demanded = 0;
    for one in flow.iter().filter(|one| due.contains(&one.member.trace_id)) {
        if one.fate == Fate::Dropped && !one.member.is_vetoed {
            let id = one.member.trace_id;
            return Err(format!("{id} is the neighbour of a seed, and is not kept"));
        }
        demanded += usize::from(one.fate == Fate::Linked);
    }
    Ok(demanded)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A flow with a letter for each trace and links as owner and target. `S` is a seed, `K` kept, `L` linked, `E` linked
    /// with an error, `D` dropped, `?` a failed trace that is lost; `v` is vetoed and dropped, `V` vetoed and linked.
    fn flow(fates: &str, links: &[(u8, u8)]) -> Vec<Judged> {
        let judged = (0..).zip(fates.chars()).map(|(number, letter)| {
            let targets = links.iter().filter(|(owner, _)| *owner == number);
            Judged {
                member: Member {
                    number: number.into(),
                    trace_id: TraceId([number; 16]),
                    targets: targets.map(|(_, target)| TraceId([*target; 16])).collect(),
                    has_producer: true,
                    is_vetoed: "vV".contains(letter),
                },
                has_error: "SE?".contains(letter),
                fate: match letter {
                    'S' | 'K' => Fate::Kept,
                    'L' | 'E' | 'V' => Fate::Linked,
                    '?' => Fate::Unknown,
                    _ => Fate::Dropped,
                },
            }
        });
        judged.collect()
    }

    const CHAIN: [(u8, u8); 3] = [(1, 0), (2, 1), (3, 2)];
    /// The last trace has consumed from all others.
    const BATCH: [(u8, u8); 3] = [(3, 0), (3, 1), (3, 2)];

    #[test]
    fn a_linked_keep_without_a_seed_or_against_a_veto_is_detected() {
        for (fates, links, linked) in [
            ("DLLS", CHAIN, Some(2)),
            ("SKLD", CHAIN, Some(1)),
            ("DDL?", CHAIN, Some(1)),
            ("LLLS", BATCH, Some(3)),
            ("SDDL", BATCH, Some(1)),
            // Too far, beyond a dropped trace, without a failure, from a linked trace, vetoed, and a sibling.
            ("LLLS", CHAIN, None),
            ("DLvS", CHAIN, None),
            ("DDLK", CHAIN, None),
            ("SLEL", CHAIN, None),
            ("DDVS", CHAIN, None),
            ("SLDL", BATCH, None),
        ] {
            let found = each_has_a_seed(&flow(fates, &links), 2);
            assert_eq!(found.ok(), linked, "{fates}");
        }
        assert!(each_has_a_seed(&flow("SL", &CHAIN), 0).is_err());
        let mut silent = flow("SL", &CHAIN);
        silent[0].member.has_producer = false;
        assert!(each_has_a_seed(&silent, 2).is_err());
    }

    #[test]
    fn a_dropped_neighbour_within_the_limits_is_detected() {
        let flows = Flows {
            traces: 2,
            hops: 2,
            ..Flows::default()
        };
        for (fates, links, demanded) in [
            ("DLLS", CHAIN, Some(2)),
            ("LSKL", CHAIN, Some(2)),
            ("DDvS", CHAIN, Some(0)),
            ("DDD?", CHAIN, Some(0)),
            ("SDDL", BATCH, Some(1)),
            // The batch exceeds the budget.
            ("LLDS", BATCH, Some(0)),
            ("DDLS", CHAIN, None),
            ("SKDD", CHAIN, None),
            ("SDDD", BATCH, None),
        ] {
            let found = neighbours_are_kept(&flow(fates, &links), flows);
            assert_eq!(found.ok(), demanded, "{fates}");
        }
    }
}
