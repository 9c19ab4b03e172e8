//! Packs records into frames. A frame holds only shards with the same followers, so that its bytes can go to each.

use std::sync::Arc;

use spandrel_cluster::LiveSet;
use spandrel_storage::journal::{EncodedFrame, FrameBuilder, JournalError};

use super::work::{BuildContent, BuildItem};
use crate::limits::{FRAME_RAW_BYTES, LAST_FRAME_RAW_BYTES, RECORD_HEAD_BYTES, ROW_BYTES};

/// A frame and the followers that get it.
pub(crate) struct BuiltFrame {
    pub(crate) frame: EncodedFrame,
    pub(crate) followers: Arc<LiveSet>,
}

/// Records of shards with the same followers.
pub(crate) struct Group {
    pub(crate) followers: LiveSet,
    pub(crate) items: Vec<BuildItem>,
}

/// Builds the frames of the groups. Verdicts have frames of their own, because a replay first reads the verdicts alone.
pub(crate) fn build_frames(
    builder: &mut FrameBuilder,
    groups: Vec<Group>,
) -> Result<Vec<BuiltFrame>, JournalError> {
    let mut frames = Vec::new();
    for group in groups {
        let followers = Arc::new(group.followers);
        let close = |builder: &mut FrameBuilder| {
            builder.finish().map(|frame| BuiltFrame {
                frame,
                followers: Arc::clone(&followers),
            })
        };
        let mut items = group.items.iter();
        let mut takes_rest = false;
        while let Some(item) = items.next() {
            match &item.content {
                BuildContent::Spans(spans) => {
                    let (batch, rows) = (&spans.batch, spans.rows());
                    if !followers.is_empty() {
                        builder.scanned_with(spans.settings.rules().interests());
                    }
                    let place = (item.shard, item.term, item.lsn);
                    if spans.repeated {
                        builder.push_repeated_spans(place, batch, rows)?;
                    } else {
                        builder.push_spans(item.shard, item.term, item.lsn, batch, rows)?;
                    }
                    if builder.raw_bytes() >= FRAME_RAW_BYTES && !takes_rest {
                        takes_rest = rest_fits(builder, items.as_slice());
                        if !takes_rest {
                            frames.push(close(builder)?);
                        }
                    }
                }
                BuildContent::Verdicts(records, repeated) => {
                    if builder.holds_spans() {
                        frames.push(close(builder)?);
                    }
                    if *repeated {
                        let place = (item.shard, item.term, item.lsn);
                        builder.push_repeated_verdicts(place, records)?;
                    } else {
                        builder.push_verdicts(item.shard, item.term, item.lsn, records)?;
                    }
                    if builder.raw_bytes() >= FRAME_RAW_BYTES {
                        frames.push(close(builder)?);
                    }
                }
            }
        }
        if !builder.is_empty() {
            frames.push(close(builder)?);
        }
    }
    Ok(frames)
}

/// Whether the spans of the remaining records fit into the frame that is being built, as the last one.
fn rest_fits(builder: &FrameBuilder, rest: &[BuildItem]) -> bool {
    let mut bytes = builder.raw_bytes();
    rest.iter().all(|item| {
        if let BuildContent::Spans(spans) = &item.content {
            let (batch, rows) = (&spans.batch, spans.rows());
            let chosen = rows.iter().filter_map(|row| batch.spans.get(*row as usize));
            bytes += batch.stored_bytes(chosen) + rows.len() * ROW_BYTES + RECORD_HEAD_BYTES;
        }
        bytes <= LAST_FRAME_RAW_BYTES
    })
}
