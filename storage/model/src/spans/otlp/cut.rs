//! Cuts values that are too long.

use super::value::{Value, parts_of};
use super::wire::{Reader, WireFault};

/// The value cut to `limit` bytes, as a field of an `AnyValue`; `None` when it is short enough.
pub(crate) fn cut(
    message: Reader<'_>,
    value: Value<'_>,
    limit: usize,
) -> Result<Option<(u32, Vec<u8>)>, WireFault> {
    let (number, content) = match value {
        Value::Text(text) if text.len() > limit => (1, cut_text(text.rest(), limit).to_vec()),
        Value::Bytes(bytes) if bytes.len() > limit => {
            (7, bytes.rest().get(..limit).unwrap_or_default().to_vec())
        }
        Value::Array(_) => match cut_entries(message, 5, limit)? {
            Some(entries) => (5, entries),
            None => return Ok(None),
        },
        Value::Map(_) => match cut_entries(message, 6, limit)? {
            Some(entries) => (6, entries),
            None => return Ok(None),
        },
        _ => return Ok(None),
    };
    Ok(Some((number, content)))
}

/// The longest prefix of at most `limit` bytes that ends at a character boundary, even if the text is not UTF-8.
pub(crate) fn cut_text(text: &[u8], limit: usize) -> &[u8] {
    if text.len() <= limit {
        return text;
    }
    let is_continuation = |at: &usize| text.get(*at).is_some_and(|byte| byte & 0xc0 == 0x80);
    let end = (limit.saturating_sub(3)..=limit)
        .rev()
        .find(|at| !is_continuation(at))
        .unwrap_or(limit);
    text.get(..end).unwrap_or(text)
}

/// The first entries of an array or map (field `number` of the `AnyValue`) that fit `limit` bytes; `None` when all of
/// them fit. Repeated values are merged as protobuf specifies.
fn cut_entries(
    message: Reader<'_>,
    number: u32,
    limit: usize,
) -> Result<Option<Vec<u8>>, WireFault> {
    let contents = parts_of(message, number)?;
    if contents.iter().map(Reader::len).sum::<usize>() <= limit {
        return Ok(None);
    }
    let mut kept = Vec::new();
    for mut content in contents {
        while !content.is_empty() {
            let before = content.rest();
            let (entry, _) = content.field()?;
            let raw = before
                .get(..before.len() - content.len())
                .unwrap_or_default();
            if kept.len() + raw.len() > limit {
                return Ok(Some(kept));
            }
            if entry == 1 {
                kept.extend_from_slice(raw);
            }
        }
    }
    Ok(Some(kept))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_cut_at_a_character() {
        let text = "aä€😀".as_bytes(); // 1 + 2 + 3 + 4 bytes
        for (limit, expected) in [
            (0, 0),
            (1, 1),
            (2, 1),
            (3, 3),
            (5, 3),
            (6, 6),
            (9, 6),
            (10, 10),
        ] {
            assert_eq!(cut_text(text, limit).len(), expected, "{limit}");
        }
        assert_eq!(cut_text(&[0x80; 9], 5).len(), 5);
    }
}
