//! zstd with reused contexts. A new context costs an allocation of about 100 KB; with an allocator that
//! returns memory immediately, that means system calls and page faults for every column group.

use std::io;

use parking_lot::Mutex;
use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe::{CParameter, compress_bound};

use crate::limits::{FRAME_HASH_BITS, FRAME_WINDOW_BITS, MAX_IDLE_DECOMPRESSORS};

static IDLE: Mutex<Vec<Decompressor<'static>>> = Mutex::new(Vec::new());

/// Compresses the frames of the journal into a buffer that it keeps.
pub(crate) struct FrameCompressor {
    context: Compressor<'static>,
    buffer: Vec<u8>,
}

impl FrameCompressor {
    pub(crate) fn new(level: i32) -> io::Result<Self> {
        let mut context = Compressor::new(level)?;
        context.set_parameter(CParameter::HashLog(FRAME_HASH_BITS))?;
        context.set_parameter(CParameter::WindowLog(FRAME_WINDOW_BITS))?;
        Ok(Self {
            context,
            buffer: Vec::new(),
        })
    }

    pub(crate) fn compress(&mut self, raw: &[u8]) -> io::Result<&[u8]> {
        self.buffer.clear();
        self.buffer.reserve_exact(compress_bound(raw.len()));
        self.context.compress_to_buffer(raw, &mut self.buffer)?;
        Ok(&self.buffer)
    }
}

/// Decompresses one zstd frame of at most `max_raw_len` bytes.
///
/// # Errors
/// When the bytes are not such a frame.
pub(crate) fn decompress(stored: &[u8], max_raw_len: usize) -> io::Result<Vec<u8>> {
    decompress_into(stored, max_raw_len, Vec::new())
}

/// Decompresses one zstd frame of at most `max_raw_len` bytes into a buffer, replacing its content.
///
/// # Errors
/// When the bytes are not such a frame.
pub(crate) fn decompress_into(
    stored: &[u8],
    max_raw_len: usize,
    mut buffer: Vec<u8>,
) -> io::Result<Vec<u8>> {
    let idle = IDLE.lock().pop();
    let mut decompressor = match idle {
        Some(decompressor) => decompressor,
        None => Decompressor::new()?,
    };
    buffer.clear();
    buffer.reserve(max_raw_len);
    let result = decompressor.decompress_to_buffer(stored, &mut buffer);
    let mut idle = IDLE.lock();
    if idle.len() < MAX_IDLE_DECOMPRESSORS {
        idle.push(decompressor);
    }
    result.map(|_| buffer)
}
