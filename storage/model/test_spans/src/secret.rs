//! Looks for a text in stored bytes as an intruder would: in free pages too, and without the readers of the product.

use std::io::Read;

const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// Whether some bytes have a text, as they are or in anything that zstd has compressed in them, however deep.
pub fn has_secret(bytes: &[u8], secret: &str) -> bool {
    let mut frames = memchr::memmem::find_iter(bytes, &ZSTD_MAGIC);
    memchr::memmem::find(bytes, secret.as_bytes()).is_some()
        || frames.any(|at| {
            let mut content = Vec::new();
            if let Ok(decoder) = zstd::Decoder::with_buffer(&bytes[at..]) {
                // A frame that is cut or partly overwritten still gives its beginning.
                let _ = decoder.single_frame().read_to_end(&mut content);
            }
            has_secret(&content, secret)
        })
}
