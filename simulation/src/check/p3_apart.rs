//! P3: no series and no list of values has a span of another tenant. Each span names its tenant in an attribute, so traces with
//! a shared id are told apart too. Fetches and searches are compared with the sent spans by P1 and P5.

use std::sync::Arc;

use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::ports::Query;
use spandrel_model::query::Value;
use spandrel_model::search::{NamesKind, NamesRequest};

use super::p5::search::end_of_time;
use super::p5::series::count_by;
use super::{Phase, Violation, may_be_unreachable, may_have_gaps, violation};
use crate::limits::LISTED_NAMES;
use crate::model::OWNER;
use crate::world::World;

pub(super) async fn tenants_are_apart(
    world: &World,
    query: &Arc<dyn Query>,
) -> Result<(), Violation> {
    for tenant in &world.tenants {
        let by_owner = format!("{{ span.{OWNER} != nil }} | count_over_time() by (span.{OWNER})");
        let counted = count_by(world, query, (tenant, &by_owner), Phase::Settled).await?;
        let own = Value::Text(tenant.to_string());
        if let Some(other) = counted
            .iter()
            .flat_map(|counts| counts.spans.keys())
            .find(|owner| **owner != own)
        {
            return Err(violation(
                "P3",
                format!("tenant {tenant} counts spans of {other:?}"),
            ));
        }
        let listed = listed_owners(world, query, tenant).await?;
        if let Some(other) = listed.iter().find(|owner| *owner != tenant.as_str()) {
            return Err(violation(
                "P3",
                format!("tenant {tenant} lists values of {other}"),
            ));
        }
    }
    Ok(())
}

async fn listed_owners(
    world: &World,
    query: &Arc<dyn Query>,
    tenant: &TenantId,
) -> Result<Vec<String>, Violation> {
    let request = NamesRequest {
        tenant: tenant.clone(),
        kind: NamesKind::TagValues {
            key: OWNER.to_owned(),
        },
        from: UnixNanos(0),
        to: end_of_time(world),
        limit: LISTED_NAMES,
        prefix: String::new(),
    };
    match query.names(request).await {
        Ok(answer) => Ok(answer.names.into_iter().map(|listed| listed.name).collect()),
        Err(error) if may_have_gaps(world, Phase::Settled) && may_be_unreachable(world, &error) => {
            Ok(Vec::new())
        }
        Err(error) => Err(violation(
            "answer",
            format!("list of the values of tenant {tenant}: {error}"),
        )),
    }
}
