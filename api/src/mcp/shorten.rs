//! Shortens JSON to a size. It stays valid, and a mark stands wherever something is left out.

use serde_json::{Map, Value};

/// The least size to which a value can be shortened: a mark, within brackets and with a key.
pub(super) const LEAST_BYTES: usize = 64;

/// The bytes of a value in the response, where its JSON is escaped once more, as the text of a result.
pub(super) fn size(value: &Value) -> usize {
    let json = value.to_string();
    json.len() + json.bytes().filter(|byte| b"\"\\".contains(byte)).count()
}

/// Returns a value of at most `most` bytes, or of [`LEAST_BYTES`] if that is more.
pub(super) fn shorten(value: Value, most: usize) -> Value {
    let most = most.max(LEAST_BYTES);
    if size(&value) <= most {
        return value;
    }
    let room = most - LEAST_BYTES;
    match value {
        Value::String(text) => text_start(&text, room).into(),
        Value::Array(items) => first_items(items, room).into(),
        Value::Object(fields) => shared_among(fields, room).into(),
        small => small,
    }
}

fn text_start(text: &str, mut room: usize) -> String {
    let overflow = text.char_indices().find(|(_, letter)| {
        let bytes = match letter {
            '"' | '\\' => 4,
            ..' ' => 7,
            _ => letter.len_utf8(),
        };
        room.checked_sub(bytes).map(|left| room = left).is_none()
    });
    let (start, rest) = text.split_at(overflow.map_or(text.len(), |(at, _)| at));
    format!("{start}[{} bytes left out]", rest.len())
}

fn first_items(items: Vec<Value>, mut room: usize) -> Vec<Value> {
    let (count, mut kept) = (items.len(), Vec::new());
    for item in items {
        if room <= LEAST_BYTES {
            break;
        }
        let item = shorten(item, room - 1);
        room -= size(&item) + 1;
        kept.push(item);
    }
    if kept.len() < count {
        kept.push(format!("[{} items left out]", count - kept.len()).into());
    }
    kept
}

/// Small fields stay whole, and the large ones share the rest equally. If there are too many, the largest are left out.
fn shared_among(fields: Map<String, Value>, mut room: usize) -> Map<String, Value> {
    let sized = fields.into_iter();
    let sized =
        sized.map(|(key, value)| (size(&key.as_str().into()) + 2, size(&value), key, value));
    let mut sized: Vec<_> = sized.collect();
    sized.sort_by_key(|(key_bytes, bytes, ..)| key_bytes + bytes);
    let (count, mut kept) = (sized.len(), Map::new());
    for (at, (key_bytes, bytes, key, value)) in sized.into_iter().enumerate() {
        let share = (room / (count - at)).saturating_sub(key_bytes);
        if key_bytes + bytes.min(share.max(LEAST_BYTES)) <= room {
            let value = shorten(value, share);
            room -= key_bytes + size(&value);
            kept.insert(key, value);
        }
    }
    if kept.len() < count {
        let mark = format!("[{} fields left out]", count - kept.len());
        kept.insert(mark, Value::Null);
    }
    kept
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn any_json() -> impl Strategy<Value = Value> {
        let text = "[a\"\\\\\n\u{1}é😀]{0,60}";
        let leaf = prop_oneof![
            text.prop_map(Value::from),
            any::<f64>().prop_map(Value::from)
        ];
        leaf.prop_recursive(4, 40, 8, move |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..8).prop_map(Value::from),
                prop::collection::vec((text, inner), 0..8).prop_map(Value::from_iter),
            ]
        })
    }

    proptest! {
        #[test]
        fn a_value_fits_and_is_whole_or_marked(value in any_json(), most in LEAST_BYTES..1_500) {
            let short = shorten(value.clone(), most);
            let as_sent = Value::from(short.to_string()).to_string();
            prop_assert_eq!(size(&short), as_sent.len() - 2);
            prop_assert!(size(&short) <= most);
            prop_assert_eq!(short == value, !as_sent.contains(" left out]"));
        }
    }

    #[test]
    fn a_long_field_does_not_push_out_the_short_ones() {
        let span = json!({"a": "x".repeat(10_000), "status": "error", "z": vec![1; 5_000]});
        let short = shorten(span, 600);
        assert_eq!(short["status"], "error");
        let text = short["a"].as_str().unwrap();
        assert!(text.starts_with("xxxx") && text.ends_with(" bytes left out]"));
        assert_eq!(short["z"][0], 1);
    }
}
