//! `archived`: the store has the spans of moved hours, moves finish, and expired archives are deleted. It decodes the
//! objects that the manifests in force name, without a node, so no block, journal or cache can hide a loss.
//!
//! Not verified: summaries and runs of an archive (P5 reads them), and that replaced manifests are deleted.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;
use spandrel_model::ids::{Bucket, NodeId, TenantId, UnixNanos};
use spandrel_model::settings::{ClusterSetting, ColdDay, ColdTier};
use spandrel_model::verdict::Verdict;
use spandrel_raft::ClusterState;
use spandrel_storage::archive::{ArchiveEntry, Head, Manifest, names};
use spandrel_storage::disk::SimulatedDisk;
use spandrel_storage::page::{EncodedPage, PageReader, RebuiltSpan, read_context};

use super::{Violation, retained_until, violation};
use crate::model::{Fingerprint, TraceRecord, fingerprint};
use crate::world::World;

/// Spans by the numbers of their traces.
pub(crate) type Spans = BTreeMap<usize, Vec<Fingerprint>>;

/// The acknowledged spans of the traces that were seen as kept, as far as P1 demands them.
pub(crate) fn kept_spans(world: &World) -> Spans {
    spans_of_keeps(world, &|_, _| true)
}

/// The kept spans that were acknowledged before their trace was decided. A move need not wait for late ones.
pub(crate) fn decided_spans(world: &World) -> Spans {
    let clocks_agree = !world.exemptions().clocks_differ;
    spans_of_keeps(world, &|acked_at, decided_at| {
        clocks_agree && acked_at < decided_at
    })
}

fn spans_of_keeps(world: &World, is_wanted: &dyn Fn(UnixNanos, UnixNanos) -> bool) -> Spans {
    let window = world.plan.window_seconds * UnixNanos::PER_SECOND;
    let of_trace = |(number, trace): (usize, &TraceRecord)| {
        let keep = trace
            .seen
            .as_ref()
            .filter(|seen| seen.verdict == Verdict::Keep)?;
        let spans = trace
            .acked_after(keep.decided_at.minus(window))
            .filter(|span| {
                let acked_at = trace.spans.get(span).and_then(|span| span.acked_at);
                acked_at.is_some_and(|at| is_wanted(at, keep.decided_at))
            });
        Some((number, spans.collect()))
    };
    world
        .traces()
        .iter()
        .enumerate()
        .filter_map(of_trace)
        .collect()
}

/// Checks that the archives in force have these spans, unless they have expired or were lost with their last holder.
pub(crate) fn spans_are_archived(
    world: &World,
    state: &ClusterState,
    spans: &Spans,
) -> Result<(), Violation> {
    if world.exemptions().allow_gaps() {
        return Ok(());
    }
    let is_expired = |trace: &&TraceRecord| world.now() >= retained_until(&world.plan, trace);
    let expiring: BTreeSet<TenantId> = (world.traces().iter().filter(is_expired))
        .map(|trace| trace.tenant.clone())
        .collect();
    let archived = match archived_spans(state, &world.store.objects(world), &expiring) {
        Ok(archived) => archived,
        // Another node may just replace a manifest, delete expired objects, or mend one that it has damaged.
        Err(_) if world.store.has_faults() => return Ok(()),
        Err(error) => return Err(violation("archived", format!("{error:#}"))),
    };
    let traces = world.traces();
    for (number, spans) in spans {
        let trace = &traces[*number];
        let has = |span| {
            archived
                .get(&trace.tenant)
                .is_some_and(|all| all.contains(span))
        };
        let lacking = spans.iter().filter(|span| !has(*span)).count();
        if lacking > 0 && world.now() < retained_until(&world.plan, trace) {
            let (id, tenant, all) = (trace.trace_id, &trace.tenant, spans.len());
            let problem = format!(
                "the store lacks {lacking} of {all} spans of trace {number} ({id} of {tenant})"
            );
            return Err(violation("archived", problem));
        }
    }
    world.note(format!("the store has {} kept traces", spans.len()));
    Ok(())
}

/// The spans in the archives. Expiry deletes objects before it changes their manifest, so an archive of an `expiring`
/// tenant may be unreadable. It then counts as empty.
fn archived_spans(
    state: &ClusterState,
    objects: &BTreeMap<String, Bytes>,
    expiring: &BTreeSet<TenantId>,
) -> anyhow::Result<BTreeMap<TenantId, BTreeSet<Fingerprint>>> {
    let object = |name: &str| {
        let is_intact =
            |bytes: &&Bytes| name.starts_with(names::MANIFESTS) || names::is_content(name, bytes);
        let object = objects.get(name).filter(is_intact).cloned();
        object.ok_or_else(|| {
            anyhow::anyhow!("the object `{name}` is in force, but missing or damaged")
        })
    };
    let mut spans: BTreeMap<TenantId, BTreeSet<Fingerprint>> = BTreeMap::new();
    for (bucket, number) in ColdDay::all::<u32>(state)
        .into_values()
        .flat_map(|day| day.0)
    {
        let manifest = Manifest::decode(&object(&names::manifest(bucket, number))?, bucket)?;
        for entry in manifest.archives() {
            let of_tenant = spans.entry(entry.id.tenant.clone()).or_default();
            let pages = match pages(entry, &object) {
                Err(_) if expiring.contains(&entry.id.tenant) => continue,
                pages => pages?,
            };
            for page in pages {
                of_tenant.extend(fingerprints(&page)?);
            }
        }
    }
    Ok(spans)
}

fn pages(
    entry: &ArchiveEntry,
    object: &dyn Fn(&str) -> anyhow::Result<Bytes>,
) -> anyhow::Result<Vec<EncodedPage>> {
    let head = Head::decode(&object(&names::head(&entry.id))?)?;
    head.objects()
        .try_for_each(|one| object(&one.name).map(drop))?;
    let page = |part| {
        let request = head.page_request(part..=part, 0)?;
        let range = usize::try_from(request.range.start)?..usize::try_from(request.range.end)?;
        Ok(head.decode_page(&object(&request.object)?.slice(range))?)
    };
    (0..head.parts.len()).map(page).collect()
}

fn fingerprints(page: &EncodedPage) -> anyhow::Result<Vec<Fingerprint>> {
    let of_span = |span: RebuiltSpan<'_>| {
        let context = page.contexts.iter().find(|one| one.hash == span.context)?;
        let context = read_context(&context.bytes)?;
        let resource = Resource::decode(context.resource).ok()?;
        let scope = InstrumentationScope::decode(context.scope).ok()?;
        Some(fingerprint(
            &resource,
            &scope,
            Span::decode(span.span).ok()?,
        ))
    };
    let (fragments, mut found) = (Vec::from_iter(&page.fragments), Vec::new());
    PageReader::open(&page.bytes)?
        .visit_all(&fragments, &mut |_, span| found.extend(of_span(span)))?;
    Ok(found)
}

/// The reason why the hours that have reached their age have not moved yet; `None` once no node has a block, and no record
/// names a holder of them. A damaged block may stay. `gone` are the nodes without a disk.
pub(crate) fn unmoved(
    world: &World,
    state: &ClusterState,
    disks: &[(NodeId, &SimulatedDisk)],
    gone: &BTreeSet<NodeId>,
) -> Option<String> {
    let Some(tier) = ColdTier::in_force(state).filter(|tier| tier.is_enabled) else {
        return Some("the cold tier is off".to_owned());
    };
    let bucket_nanos = world.plan.bucket_seconds * UnixNanos::PER_SECOND;
    let old = world
        .now()
        .minus(tier.after_seconds * UnixNanos::PER_SECOND + bucket_nanos);
    let old = Bucket::containing(old, bucket_nanos);
    if tier.moved_before < old {
        return Some(format!(
            "only the buckets before {} have moved",
            tier.moved_before.0
        ));
    }
    let rotted = world.exemptions().rotted.clone();
    for (node, disk) in disks.iter().filter(|(node, _)| !rotted.contains(node)) {
        let mut paths = disk.paths().into_iter();
        if let Some(block) =
            paths.find(|path| path.extension().is_some_and(|ending| ending == "block"))
        {
            return Some(format!(
                "the node with id {} has {}",
                node.0,
                block.display()
            ));
        }
    }
    state.holders.range(..old).find_map(|(bucket, records)| {
        let is_fit = |node: &NodeId| !rotted.contains(node) && !gone.contains(node);
        let (key, holders) = records
            .iter()
            .find(|(_, holders)| holders.iter().any(is_fit))?;
        Some(format!(
            "bucket {} has the holders {holders:?} for {key:?}",
            bucket.0
        ))
    })
}

/// An object of these tenants, all of whose traces have expired; `None` once all are deleted (P7).
pub(crate) fn undeleted(world: &World, tenants: &BTreeSet<TenantId>) -> Option<String> {
    let folders = tenants
        .iter()
        .map(|tenant| names::tenant_folder(tenant) + "/");
    let folders: Vec<String> = folders.collect();
    let mut objects = world.store.objects(world).into_keys();
    let object = objects.find(|name| folders.iter().any(|folder| name.starts_with(folder)))?;
    Some(format!(
        "the store still has `{object}`, whose retention has passed"
    ))
}
