//! Rewrites messages that exceed a limit. This is the cold path: few spans need it.

use smallvec::SmallVec;

use super::cut::{cut, cut_text};
use super::report::{ChangeReason, ChangedSpans};
use super::text::{self, Texts, repaired};
use super::times::corrected;
use super::value::{Value, walk_key_value};
use super::wire::{Field, Reader, WireFault, low_u32, put_bytes_field, put_varint_field};
use super::{SERVICE_NAME, number};
use crate::ids::UnixNanos;
use crate::limits::{
    MAX_ATTRIBUTE_KEY_BYTES, MAX_ATTRIBUTE_VALUE_BYTES, MAX_NAME_BYTES, MAX_SPAN_ATTRIBUTES,
    MAX_SPAN_EVENTS, MAX_SPAN_LINKS, MIN_CUT_ATTRIBUTES, MIN_CUT_VALUE_BYTES,
};

/// The attribute that marks a changed span, resource or scope. Its value lists the words of the [`ChangeReason`]s,
/// joined by commas. The name is reserved: when the client sent such an attribute, it is merged into the new mark.
pub const CHANGED_KEY: &str = "spandrel.changed";

/// How to treat text that is not UTF-8.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BrokenText {
    /// Keep the bytes.
    Kept,
    /// Replace invalid bytes with U+FFFD.
    Replaced,
}

/// The fields of a message that a rewrite may change.
pub(crate) struct Layout {
    attributes: u32,
    dropped_attributes: u32,
    children: &'static [Child],
    /// Text fields with a length limit.
    cut: &'static [(u32, LengthLimit)],
    /// The field number of a `Status`, whose message has a length limit.
    status: Option<u32>,
    pads_trace_id: bool,
    /// All text fields, to replace invalid UTF-8.
    texts: &'static Texts,
}

/// The length limit of a text field.
#[derive(Clone, Copy)]
enum LengthLimit {
    Name,
    Value,
}

/// A repeated message that has attributes and a limit on its number.
struct Child {
    number: u32,
    dropped: u32,
    most: usize,
    reason: ChangeReason,
    layout: &'static Layout,
    /// Children with this name are dropped last: the exception that ends a span comes after all its other events.
    dropped_last: Option<&'static [u8]>,
}

const EVENT: Layout = Layout {
    attributes: 3,
    dropped_attributes: 4,
    children: &[],
    cut: &[(number::EVENT_NAME, LengthLimit::Value)],
    status: None,
    pads_trace_id: false,
    texts: &text::EVENT,
};
const LINK: Layout = Layout {
    attributes: 4,
    dropped_attributes: 5,
    children: &[],
    cut: &[],
    status: None,
    pads_trace_id: false,
    texts: &text::LINK,
};
/// `Span`.
pub(crate) const SPAN: Layout = Layout {
    attributes: 9,
    dropped_attributes: 10,
    children: &[
        Child {
            number: number::SPAN_EVENTS,
            dropped: 12,
            most: MAX_SPAN_EVENTS,
            reason: ChangeReason::EventDropped,
            layout: &EVENT,
            dropped_last: Some(b"exception"),
        },
        Child {
            number: 13,
            dropped: 14,
            most: MAX_SPAN_LINKS,
            reason: ChangeReason::LinkDropped,
            layout: &LINK,
            dropped_last: None,
        },
    ],
    cut: &[(5, LengthLimit::Name)],
    status: Some(15),
    pads_trace_id: true,
    texts: &text::SPAN,
};
/// `Resource`.
pub(crate) const RESOURCE: Layout = Layout {
    attributes: 1,
    dropped_attributes: 2,
    children: &[],
    cut: &[],
    status: None,
    pads_trace_id: false,
    texts: &text::RESOURCE,
};
/// `InstrumentationScope`.
pub(crate) const SCOPE: Layout = Layout {
    attributes: 3,
    dropped_attributes: 4,
    children: &[],
    cut: &[(1, LengthLimit::Value), (2, LengthLimit::Value)],
    status: None,
    pads_trace_id: false,
    texts: &text::SCOPE,
};

/// A message that was rewritten.
pub(crate) struct Rewritten {
    pub(crate) bytes: Vec<u8>,
    pub(crate) changes: ChangedSpans,
}

/// How to rewrite a message.
#[derive(Clone, Copy)]
pub(crate) struct RewriteOptions {
    pub(crate) broken: BrokenText,
    /// While the message is larger, its longest values are cut further, and then its last attributes are dropped.
    pub(crate) most_bytes: usize,
    /// For a span: when it was received, to correct its times.
    pub(crate) received_at: Option<UnixNanos>,
}

/// Applies the limits to a message that was walked before. `None` when nothing changes.
pub(crate) fn rewrite(
    message: &[u8],
    layout: &Layout,
    options: RewriteOptions,
) -> Result<Option<Rewritten>, WireFault> {
    let most_bytes = options.most_bytes;
    let timed = match options.received_at {
        None => None,
        Some(at) => corrected(message, at)?,
    };
    let (timed, mut first) = timed.unzip();
    let message = timed.as_deref().unwrap_or(message);
    let repaired = match options.broken {
        BrokenText::Kept => None,
        BrokenText::Replaced => repaired(message, layout.texts)?,
    };
    let first = first.get_or_insert_default();
    first.add(ChangeReason::TextReplaced, u64::from(repaired.is_some()));
    let message = repaired.as_deref().unwrap_or(message);
    let (mut value_bytes, mut attributes) = (MAX_ATTRIBUTE_VALUE_BYTES, MAX_SPAN_ATTRIBUTES);
    loop {
        let mut rewriter = Rewriter {
            value_bytes,
            attributes,
            changes: *first,
            earlier: Vec::new(),
        };
        let mut bytes = Vec::with_capacity(message.len().min(most_bytes) + 64);
        rewriter.message(message, layout, &mut bytes)?;
        if let Some(mark) = mark(&rewriter.earlier, &rewriter.changes) {
            let (key, mark) = (CHANGED_KEY.as_bytes(), mark.as_bytes());
            put_attribute(&mut bytes, layout.attributes, key, 1, mark);
        }
        if bytes.len() > most_bytes && value_bytes > MIN_CUT_VALUE_BYTES {
            value_bytes /= 2;
            continue;
        }
        if bytes.len() > most_bytes && attributes > MIN_CUT_ATTRIBUTES {
            attributes = MIN_CUT_ATTRIBUTES;
            continue;
        }
        let changes = rewriter.changes;
        return Ok((!changes.is_empty()).then_some(Rewritten { bytes, changes }));
    }
}

struct Rewriter {
    /// Longest value, in bytes.
    value_bytes: usize,
    /// Most attributes of a message.
    attributes: usize,
    changes: ChangedSpans,
    /// Text of a mark that the message already had.
    earlier: Vec<u8>,
}

/// The field that counts dropped items: the count in the message, and what is added to it.
#[derive(Clone, Copy, Default)]
struct Dropped {
    reported: u32,
    added: u32,
}

impl Dropped {
    fn put(self, out: &mut Vec<u8>, number: u32) {
        let total = self.reported.saturating_add(self.added);
        if total > 0 {
            put_varint_field(out, number, u64::from(total));
        }
    }
}

/// How many more children may be kept.
struct Room {
    dropped_last: usize,
    others: usize,
    dropped: Dropped,
}

impl Room {
    fn of(child: &Child, message: &[u8]) -> Result<Self, WireFault> {
        let mut dropped_last = 0;
        let mut rest = Reader::new(message, 0);
        while child.dropped_last.is_some() && !rest.is_empty() {
            let (number, field) = rest.field()?;
            if number == child.number && child.is_dropped_last(field.bytes()?)? {
                dropped_last += 1;
            }
        }
        Ok(Self {
            dropped_last: child.most,
            others: child.most.saturating_sub(dropped_last),
            dropped: Dropped::default(),
        })
    }
}

impl Child {
    fn is_dropped_last(&self, mut message: Reader<'_>) -> Result<bool, WireFault> {
        let Some(wanted) = self.dropped_last else {
            return Ok(false);
        };
        let mut name: &[u8] = &[];
        while !message.is_empty() {
            if let (number::EVENT_NAME, field) = message.field()? {
                name = field.bytes()?.rest();
            }
        }
        Ok(name == wanted)
    }
}

impl Rewriter {
    fn message(
        &mut self,
        message: &[u8],
        layout: &Layout,
        out: &mut Vec<u8>,
    ) -> Result<(), WireFault> {
        let mut attributes_kept = 0;
        let mut attributes_dropped = Dropped::default();
        let rooms = layout.children.iter();
        let rooms = rooms.map(|child| Room::of(child, message));
        let mut rooms: SmallVec<[Room; 2]> = rooms.collect::<Result<_, _>>()?;
        let mut rest = Reader::new(message, 0);
        while !rest.is_empty() {
            let before = rest.rest();
            let (number, field) = rest.field()?;
            let raw = before.get(..before.len() - rest.len()).unwrap_or_default();
            if number == layout.attributes {
                let kept = self.attribute(raw, field.bytes()?, layout, attributes_kept, out)?;
                match kept {
                    Kept::Yes => attributes_kept += 1,
                    Kept::PastLimit => {
                        attributes_dropped.added = attributes_dropped.added.saturating_add(1);
                    }
                    Kept::No => {}
                }
            } else if number == layout.dropped_attributes {
                attributes_dropped.reported = low_u32(field.varint()?);
            } else if let Some((child, room)) = layout
                .children
                .iter()
                .zip(&mut rooms)
                .find(|(child, _)| child.number == number || child.dropped == number)
            {
                self.child(child, room, number, field, out)?;
            } else if let Some((_, longest)) = layout.cut.iter().find(|(cut, _)| *cut == number) {
                let most = match longest {
                    LengthLimit::Name => MAX_NAME_BYTES,
                    LengthLimit::Value => self.value_bytes,
                };
                self.text(number, field.bytes()?.rest(), most, out);
            } else if layout.status == Some(number) {
                let mut status = Vec::new();
                self.status(field.bytes()?, &mut status)?;
                put_bytes_field(out, number, &status);
            } else if layout.pads_trace_id && number == 1 && field.bytes()?.len() == 8 {
                let mut id = [0; 16];
                id[8..].copy_from_slice(field.bytes()?.rest());
                put_bytes_field(out, number, &id);
                self.changes.add(ChangeReason::TraceIdPadded, 1);
            } else {
                out.extend_from_slice(raw);
            }
        }
        attributes_dropped.put(out, layout.dropped_attributes);
        for (child, room) in layout.children.iter().zip(rooms) {
            room.dropped.put(out, child.dropped);
        }
        Ok(())
    }

    fn text(&mut self, number: u32, text: &[u8], most: usize, out: &mut Vec<u8>) {
        let kept = cut_text(text, most);
        if kept.len() < text.len() {
            self.changes.add(ChangeReason::ValueTruncated, 1);
        }
        put_bytes_field(out, number, kept);
    }

    fn status(&mut self, mut message: Reader<'_>, out: &mut Vec<u8>) -> Result<(), WireFault> {
        while !message.is_empty() {
            let before = message.rest();
            match message.field()? {
                (2, field) => self.text(2, field.bytes()?.rest(), self.value_bytes, out),
                _ => {
                    let raw = before.get(..before.len() - message.len());
                    out.extend_from_slice(raw.unwrap_or_default());
                }
            }
        }
        Ok(())
    }

    fn child(
        &mut self,
        child: &Child,
        room: &mut Room,
        number: u32,
        field: Field<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), WireFault> {
        if number == child.dropped {
            room.dropped.reported = low_u32(field.varint()?);
            return Ok(());
        }
        let left = if child.is_dropped_last(field.bytes()?)? {
            &mut room.dropped_last
        } else {
            &mut room.others
        };
        if *left == 0 {
            room.dropped.added = room.dropped.added.saturating_add(1);
            self.changes.add(child.reason, 1);
        } else {
            *left -= 1;
            let content = field.bytes()?.rest();
            let before = self.changes;
            let mut rewritten = Vec::with_capacity(content.len());
            self.message(content, child.layout, &mut rewritten)?;
            let unchanged = self.changes == before;
            put_bytes_field(out, number, if unchanged { content } else { &rewritten });
        }
        Ok(())
    }

    fn attribute(
        &mut self,
        raw: &[u8],
        message: Reader<'_>,
        layout: &Layout,
        kept: usize,
        out: &mut Vec<u8>,
    ) -> Result<Kept, WireFault> {
        let number = layout.attributes;
        let (key, value) = walk_key_value(message, 0)?;
        let key = key.rest();
        if key == CHANGED_KEY.as_bytes() {
            if let Value::Text(text) = value {
                self.earlier = text.rest().to_vec();
            }
            return Ok(Kept::No);
        }
        if kept >= self.attributes {
            self.changes.add(ChangeReason::AttributeDropped, 1);
            return Ok(Kept::PastLimit);
        }
        let whole_key = key;
        let key = cut_text(key, MAX_ATTRIBUTE_KEY_BYTES);
        let is_key_cut = key.len() < whole_key.len();
        self.changes
            .add(ChangeReason::ValueTruncated, u64::from(is_key_cut));
        let names_service = number == number::RESOURCE_ATTRIBUTES && key == SERVICE_NAME;
        let longest = if names_service {
            MAX_NAME_BYTES
        } else {
            self.value_bytes
        };
        match cut(message, value, longest)? {
            Some((value_number, content)) => {
                self.changes.add(ChangeReason::ValueTruncated, 1);
                put_attribute(out, number, key, value_number, &content);
            }
            None if is_key_cut => put_with_key(out, number, key, message)?,
            None => out.extend_from_slice(raw),
        }
        Ok(Kept::Yes)
    }
}

/// The text of a mark: the reasons of an earlier one, and the new ones. A padded id is not marked, since padding loses
/// nothing.
pub(crate) fn mark(earlier: &[u8], changes: &ChangedSpans) -> Option<String> {
    let earlier: Vec<&[u8]> = earlier.split(|&byte| byte == b',').collect();
    let words: Vec<&str> = ChangeReason::ALL
        .iter()
        .filter(|&&reason| reason != ChangeReason::TraceIdPadded)
        .filter(|&&reason| {
            changes.count(reason) > 0 || earlier.contains(&reason.as_str().as_bytes())
        })
        .map(|reason| reason.as_str())
        .collect();
    (!words.is_empty()).then(|| words.join(","))
}

enum Kept {
    Yes,
    No,
    PastLimit,
}

/// Appends a `KeyValue` field whose `AnyValue` has `content` in its field `value_number`.
pub(crate) fn put_attribute(
    out: &mut Vec<u8>,
    number: u32,
    key: &[u8],
    value_number: u32,
    content: &[u8],
) {
    let mut value = Vec::with_capacity(content.len() + 8);
    put_bytes_field(&mut value, value_number, content);
    let mut message = Vec::with_capacity(key.len() + value.len() + 16);
    put_bytes_field(&mut message, 1, key);
    put_bytes_field(&mut message, 2, &value);
    put_bytes_field(out, number, &message);
}

/// Appends a `KeyValue` field with its value unchanged and another key.
fn put_with_key(
    out: &mut Vec<u8>,
    number: u32,
    key: &[u8],
    mut message: Reader<'_>,
) -> Result<(), WireFault> {
    let mut content = Vec::with_capacity(message.len());
    put_bytes_field(&mut content, 1, key);
    while !message.is_empty() {
        let before = message.rest();
        let (field, _) = message.field()?;
        if field != 1 {
            let raw = before.get(..before.len() - message.len());
            content.extend_from_slice(raw.unwrap_or_default());
        }
    }
    put_bytes_field(out, number, &content);
    Ok(())
}
