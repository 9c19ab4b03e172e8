//! Lists attribute keys by scope, and the names of intrinsics.

use std::collections::BTreeSet;

use spandrel_model::error::PortError;
use spandrel_model::predicate::Predicate;
use spandrel_model::query::{Field, Function, Scope, Selection};
use spandrel_model::search::NamesKind;
use spandrel_model::traceql;

use super::listing::Listing;
use crate::limits::MAX_NAMES_LIMIT;
use crate::wire::proto::tempo::{SearchTagsResponse, SearchTagsV2Response, SearchTagsV2Scope};

const INTRINSIC: &str = "intrinsic";

type Keys = BTreeSet<(Scope, String)>;

/// All keys in one list; intrinsics only if they are asked for.
pub(super) async fn tags_v1(
    mut listing: Listing,
    scope: &str,
) -> Result<SearchTagsResponse, PortError> {
    let keys = keys(&mut listing, scope).await?;
    let mut names: BTreeSet<String> = keys.into_iter().map(|(_, key)| key).collect();
    if scope == INTRINSIC {
        names = intrinsics();
    }
    let tag_names = listing.first(names);
    Ok(SearchTagsResponse {
        metrics: listing.finish(tag_names.is_empty())?,
        tag_names,
    })
}

/// A list for each scope that has keys.
pub(super) async fn tags_v2(
    mut listing: Listing,
    scope: &str,
) -> Result<SearchTagsV2Response, PortError> {
    let keys = keys(&mut listing, scope).await?;
    let mut lists = Vec::new();
    for (named, name) in Scope::NAMED {
        let of_scope = keys.iter().filter(|(scope, _)| *scope == named);
        lists.push((name, listing.first(of_scope.map(|(_, key)| key.clone()))));
    }
    if matches!(scope, "" | "none" | INTRINSIC) {
        lists.push((INTRINSIC, intrinsics().into_iter().collect()));
    }
    lists.retain(|(_, tags)| !tags.is_empty());
    let scope = |(name, tags): (&str, _)| SearchTagsV2Scope {
        name: name.to_owned(),
        tags,
    };
    Ok(SearchTagsV2Response {
        scopes: lists.into_iter().map(scope).collect(),
        metrics: listing.finish(keys.is_empty())?,
    })
}

/// The intrinsics that Tempo offers. It has no `span:size`, and the fields of the tree are of no use in a menu of filters.
fn intrinsics() -> BTreeSet<String> {
    let offered = Field::intrinsics().filter(|(_, field)| {
        !matches!(
            field,
            Field::Size
                | Field::ChildCount
                | Field::NestedSetLeft
                | Field::NestedSetRight
                | Field::NestedSetParent
        )
    });
    offered.map(|(name, _)| name.to_owned()).collect()
}

async fn keys(listing: &mut Listing, scope: &str) -> Result<Keys, PortError> {
    let named = Scope::NAMED.into_iter().find(|(_, name)| *name == scope);
    let scope = match (scope, named) {
        (_, Some((scope, _))) => scope,
        ("" | "none", _) => Scope::Unscoped,
        // A trace has intrinsics only.
        (INTRINSIC | "trace", _) => return Ok(Keys::new()),
        _ => {
            let message =
                "`scope` must be span, resource, event, link, instrumentation or intrinsic";
            return Err(PortError::invalid("scope", message));
        }
    };
    if !listing.conditions.is_empty() {
        return keys_of_matches(listing, scope).await;
    }
    // The limit of the request is for each scope.
    let names = listing.stored(NamesKind::ScopedTags { scope }, MAX_NAMES_LIMIT);
    let names = names.await?.into_iter();
    Ok(names
        .filter_map(|name| Some((name.tag_scope()?, name.name)))
        .collect())
}

/// `compare` has a series for each attribute of the spans that it reads.
async fn keys_of_matches(listing: &mut Listing, wanted: Scope) -> Result<Keys, PortError> {
    let compare = Function::Compare(Selection {
        predicate: Predicate::Any(Vec::new()),
        top: 1,
        range: None,
    });
    let spans = listing.conditions.clone();
    let labels = listing.labels(spans, compare, Vec::new()).await?;
    let key = |(label, _): (String, _)| match traceql::parse_field(&label) {
        Ok(Field::Attribute(scope, key)) if wanted.includes(scope) => Some((scope, key)),
        _ => None,
    };
    Ok(labels.into_iter().filter_map(key).collect())
}
