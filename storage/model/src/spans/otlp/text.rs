//! Replaces invalid UTF-8 when spans are returned. Text that is never compared is stored unchecked, because a check
//! would cost time on every span; but protobuf decoders refuse a whole trace for one invalid byte.

use bytes::Bytes;

use super::wire::{Field, Reader, WireFault, put_bytes_field};

/// Deepest nesting of messages that is checked: the deepest attribute values are 38 messages deep in a `TracesData`.
const MAX_MESSAGE_DEPTH: usize = 48;

/// The text fields of a message, and its message fields that contain text.
pub(super) struct Texts {
    text: &'static [u32],
    messages: &'static [(u32, &'static Texts)],
}

static TRACES_DATA: Texts = Texts {
    text: &[],
    messages: &[(1, &RESOURCE_SPANS)],
};
static RESOURCE_SPANS: Texts = Texts {
    text: &[3],
    messages: &[(1, &RESOURCE), (2, &SCOPE_SPANS)],
};
static SCOPE_SPANS: Texts = Texts {
    text: &[3],
    messages: &[(1, &SCOPE), (2, &SPAN)],
};
pub(super) static RESOURCE: Texts = Texts {
    text: &[],
    messages: &[(1, &KEY_VALUE), (3, &ENTITY_REF)],
};
static ENTITY_REF: Texts = Texts {
    text: &[1, 2, 3, 4],
    messages: &[],
};
pub(super) static SCOPE: Texts = Texts {
    text: &[1, 2],
    messages: &[(3, &KEY_VALUE)],
};
pub(super) static SPAN: Texts = Texts {
    text: &[3, 5],
    messages: &[(9, &KEY_VALUE), (11, &EVENT), (13, &LINK), (15, &STATUS)],
};
pub(super) static EVENT: Texts = Texts {
    text: &[2],
    messages: &[(3, &KEY_VALUE)],
};
pub(super) static LINK: Texts = Texts {
    text: &[3],
    messages: &[(4, &KEY_VALUE)],
};
static STATUS: Texts = Texts {
    text: &[2],
    messages: &[],
};
static KEY_VALUE: Texts = Texts {
    text: &[1],
    messages: &[(2, &ANY_VALUE)],
};
static ANY_VALUE: Texts = Texts {
    text: &[1],
    messages: &[(5, &ARRAY_VALUE), (6, &KEY_VALUE_LIST)],
};
static ARRAY_VALUE: Texts = Texts {
    text: &[],
    messages: &[(1, &ANY_VALUE)],
};
static KEY_VALUE_LIST: Texts = Texts {
    text: &[],
    messages: &[(1, &KEY_VALUE)],
};

/// The `TracesData` with U+FFFD in place of invalid UTF-8; the same buffer when all text is valid.
#[must_use]
pub fn with_valid_text(traces: Bytes) -> Bytes {
    match repaired(&traces, &TRACES_DATA) {
        Ok(Some(repaired)) => repaired.into(),
        // Let the client decide what to do with a malformed message.
        Ok(None) | Err(_) => traces,
    }
}

/// The message with U+FFFD in place of invalid UTF-8; `None` when all text is valid.
pub(super) fn repaired(message: &[u8], texts: &Texts) -> Result<Option<Vec<u8>>, WireFault> {
    if is_valid(message, texts, MAX_MESSAGE_DEPTH)? {
        return Ok(None);
    }
    let mut out = Vec::with_capacity(message.len() + 64);
    repair(message, texts, MAX_MESSAGE_DEPTH, &mut out)?;
    Ok(Some(out))
}

impl Texts {
    fn message(&self, number: u32) -> Option<&'static Self> {
        let mut messages = self.messages.iter();
        let found = messages.find(|(message, _)| *message == number);
        found.map(|(_, texts)| *texts)
    }
}

fn is_valid(message: &[u8], texts: &Texts, depth: usize) -> Result<bool, WireFault> {
    let Some(depth) = depth.checked_sub(1) else {
        return Ok(true);
    };
    let mut rest = Reader::new(message, 0);
    while !rest.is_empty() {
        let (number, field) = rest.field()?;
        let Field::Bytes(content) = field else {
            continue;
        };
        let is_right = if texts.text.contains(&number) {
            std::str::from_utf8(content.rest()).is_ok()
        } else if let Some(texts) = texts.message(number) {
            is_valid(content.rest(), texts, depth)?
        } else {
            true
        };
        if !is_right {
            return Ok(false);
        }
    }
    Ok(true)
}

fn repair(message: &[u8], texts: &Texts, depth: usize, out: &mut Vec<u8>) -> Result<(), WireFault> {
    let Some(depth) = depth.checked_sub(1) else {
        out.extend_from_slice(message);
        return Ok(());
    };
    let mut rest = Reader::new(message, 0);
    while !rest.is_empty() {
        let before = rest.rest();
        let (number, field) = rest.field()?;
        match (field, texts.message(number)) {
            (Field::Bytes(content), _) if texts.text.contains(&number) => {
                let text = String::from_utf8_lossy(content.rest());
                put_bytes_field(out, number, text.as_bytes());
            }
            (Field::Bytes(content), Some(texts)) => {
                let mut inner = Vec::with_capacity(content.len() + 16);
                repair(content.rest(), texts, depth, &mut inner)?;
                put_bytes_field(out, number, &inner);
            }
            _ => {
                let raw = before.get(..before.len() - rest.len());
                out.extend_from_slice(raw.unwrap_or_default());
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::trace::v1::TracesData;
    use prost::Message;

    use super::*;

    fn field(number: u32, content: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        put_bytes_field(&mut out, number, content);
        out
    }

    /// Decoders refused a whole trace for one such byte.
    #[test]
    fn repaired_traces_can_be_decoded() {
        let broken = b"a\xffb".as_slice();
        let deepest = (0..16).fold(field(1, broken), |inner, _| field(5, &field(1, &inner)));
        let attribute = [field(1, broken), field(2, &deepest)].concat();
        let event = [field(2, broken), field(3, &attribute)].concat();
        let link = [field(3, broken), field(4, &attribute)].concat();
        let span = [
            field(3, broken),
            field(5, broken),
            field(9, &attribute),
            field(11, &event),
            field(13, &link),
            field(15, &field(2, broken)),
        ];
        let entity = field(
            3,
            &[1, 2, 3, 4].map(|number| field(number, broken)).concat(),
        );
        let resource = [field(1, &attribute), entity].concat();
        let scope = [field(1, broken), field(2, broken), field(3, &attribute)].concat();
        let scope_spans = [field(1, &scope), field(2, &span.concat()), field(3, broken)].concat();
        let resource_spans = [
            field(1, &resource),
            field(2, &scope_spans),
            field(3, broken),
        ];
        let traces = Bytes::from(field(1, &resource_spans.concat()));
        assert!(TracesData::decode(traces.clone()).is_err());

        let repaired = TracesData::decode(with_valid_text(traces)).unwrap();

        let scope_spans = &repaired.resource_spans[0].scope_spans[0];
        assert_eq!(scope_spans.spans[0].name, "a\u{fffd}b");
        // Valid text is not copied.
        let right = Bytes::from(repaired.encode_to_vec());
        assert_eq!(with_valid_text(right.clone()).as_ptr(), right.as_ptr());
    }
}
