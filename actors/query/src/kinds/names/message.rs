//! Converts queries for names between nodes.

use prost::Message;
use spandrel_link::limits::MAX_ANSWER_BYTES;
use spandrel_model::batch::SpanKind;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::query::Scope;
use spandrel_model::search::{Name, NamesKind, NamesRequest};
use spandrel_runtime::wire;

use super::FoundNames;
use crate::coverage::Part;
use crate::limits::MAX_PEER_NAMES;
use crate::message::{
    Malformed, decode_part, decode_receipt, encode_part, encode_receipt, malformed,
};
use crate::plan::NodePart;
use crate::store::Reading;

/// The scopes of tags and values, with their numbers on the wire.
const SCOPES: [(u32, &str); 9] = [
    (1, "resource"),
    (2, "span"),
    (3, "string"),
    (4, "int"),
    (5, "double"),
    (6, "bool"),
    (7, "event"),
    (8, "link"),
    (9, "instrumentation"),
];
/// The scopes that a question can select, with their numbers on the wire.
const ASKED_SCOPES: [(u32, Scope); 6] = [
    (1, Scope::Unscoped),
    (2, Scope::Span),
    (3, Scope::Resource),
    (4, Scope::Event),
    (5, Scope::Link),
    (6, Scope::Instrumentation),
];

pub(crate) fn encode_names_request(request: &NamesRequest, part: &NodePart) -> wire::NamesQuestion {
    let (kind, of, scope) = match &request.kind {
        NamesKind::Services => (1, "", None),
        NamesKind::Operations { service } => (2, service.as_str(), None),
        NamesKind::Tags => (3, "", None),
        NamesKind::TagValues { key } => (4, key.as_str(), None),
        NamesKind::ScopedTags { scope } => (3, "", Some(*scope)),
        NamesKind::ScopedValues { scope, key } => (4, key.as_str(), Some(*scope)),
    };
    let scope = ASKED_SCOPES.iter().find(|(_, one)| Some(*one) == scope);
    wire::NamesQuestion {
        part: Some(encode_part(part)),
        kind,
        of: of.to_owned(),
        from: request.from.0,
        to: request.to.0,
        limit: u32::try_from(request.limit).unwrap_or(u32::MAX),
        prefix: request.prefix.clone(),
        scope: scope.map_or(0, |(number, _)| *number),
    }
}

pub(crate) fn decode_names_request(
    question: wire::NamesQuestion,
    tenant: TenantId,
    shards: u16,
) -> Result<(NamesRequest, NodePart), Malformed> {
    let part = decode_part(question.part, shards)?;
    let limit = usize::try_from(question.limit).ok();
    let limit = limit.filter(|limit| *limit <= MAX_PEER_NAMES);
    let scope = match question.scope {
        0 => None,
        number => {
            let known = ASKED_SCOPES.iter().find(|(scope, _)| *scope == number);
            Some(known.ok_or_else(malformed("scope"))?.1)
        }
    };
    let of = question.of;
    let request = NamesRequest {
        tenant,
        kind: match (question.kind, scope) {
            (1, None) => NamesKind::Services,
            (2, None) => NamesKind::Operations { service: of },
            (3, None) => NamesKind::Tags,
            (4, None) => NamesKind::TagValues { key: of },
            (3, Some(scope)) => NamesKind::ScopedTags { scope },
            (4, Some(scope)) => NamesKind::ScopedValues { scope, key: of },
            _ => return Err(malformed("kind")()),
        },
        from: UnixNanos(question.from),
        to: UnixNanos(question.to),
        limit: limit.ok_or_else(malformed("limit"))?,
        prefix: question.prefix,
    };
    Ok((request, part))
}

pub(crate) fn encode_names(part: Part<FoundNames>) -> wire::NamesAnswer {
    let (receipt, (found, _)) = (encode_receipt(&part), part.value);
    let mut bytes = receipt.encoded_len();
    let mut names = Vec::with_capacity(found.len());
    let mut cut = false;
    for name in found {
        let scope = SCOPES.iter().find(|(_, word)| Some(*word) == name.scope);
        let name = wire::FoundName {
            name: name.name,
            kind: name.kind.map_or(0, |kind| kind as u32 + 1),
            scope: scope.map_or(0, |(number, _)| *number),
            indexed: name.indexed,
        };
        // The field's key and length take at most 6 bytes.
        bytes += name.encoded_len() + 6;
        cut = bytes > MAX_ANSWER_BYTES;
        if cut {
            break;
        }
        names.push(name);
    }
    wire::NamesAnswer {
        names,
        cut,
        receipt: Some(receipt),
    }
}

pub(crate) fn decode_names(
    answer: wire::NamesAnswer,
    request: &NamesRequest,
) -> Result<Part<FoundNames>, Malformed> {
    let names = answer.names.into_iter().map(|name| {
        let kind = match name.kind {
            0 => None,
            number => Some(decode_kind(number - 1)?),
        };
        let scope = match name.scope {
            0 => None,
            number => {
                let known = SCOPES.iter().find(|(scope, _)| *scope == number);
                Some(known.ok_or_else(malformed("scope"))?.1)
            }
        };
        Ok(Name {
            name: name.name,
            kind,
            scope,
            indexed: name.indexed,
        })
    });
    let names = names.collect::<Result<_, _>>()?;
    Ok(decode_receipt(answer.receipt, request.range())?.with((names, answer.cut)))
}

fn decode_kind(number: u32) -> Result<SpanKind, Malformed> {
    let number = i32::try_from(number).ok().filter(|number| *number <= 5);
    number
        .map(SpanKind::from_wire)
        .ok_or_else(malformed("kind"))
}
