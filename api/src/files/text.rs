//! Turns a file into a stream of UTF-8: undoes gzip, then UTF-16 with a byte order mark, which Windows PowerShell writes.

use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read};

use encoding_rs_io::DecodeReaderBytes;
use flate2::read::MultiGzDecoder;

use crate::limits::GROWTH_STEP_BYTES;

type Stream<'a> = Box<dyn Read + 'a>;

/// The first bytes of files that people may take for readable, with advice.
const OTHER_FORMATS: [(&[u8], &str); 5] = [
    (
        b"PAR1",
        "it is Parquet, which cannot be imported; export with `--format otlp`",
    ),
    (b"PK\x03\x04", "it is a zip archive; unpack it first"),
    (
        b"\x28\xb5\x2f\xfd",
        "it is compressed with zstd; pipe it through `zstd -dc`",
    ),
    (b"\xff\xfe\0\0", "it is UTF-32; save it as UTF-8"),
    (b"\0\0\xfe\xff", "it is UTF-32; save it as UTF-8"),
];

const FRAMED: &str = "it has messages with their lengths, as a Collector writes them with `format: proto` or `compression`; let it write plain JSON";

/// The text of a file. It may still have a byte order mark and invalid characters.
pub(super) fn decoded(file: Stream<'_>) -> io::Result<impl BufRead + '_> {
    let (mut start, mut stream) = peeked(file)?;
    if start.starts_with(&[0x1f, 0x8b]) {
        (start, stream) = peeked(Box::new(MultiGzDecoder::new(stream)))?;
    }
    let mut others = OTHER_FORMATS.iter();
    if let Some((_, advice)) = others.find(|(magic, _)| start.starts_with(magic)) {
        return Err(io::Error::new(ErrorKind::InvalidData, *advice));
    }
    // A length, and then the first field of OTLP or the magic number of zstd.
    if let [0, a, b, c, b'\n' | 0x28] = *start
        && !matches!([a, b, c], [0, 0, 0 | b'{'])
    {
        return Err(io::Error::new(ErrorKind::InvalidData, FRAMED));
    }
    Ok(BufReader::with_capacity(
        GROWTH_STEP_BYTES,
        DecodeReaderBytes::new(stream),
    ))
}

/// The first five bytes, and the whole stream.
fn peeked(mut stream: Stream<'_>) -> io::Result<(Vec<u8>, Stream<'_>)> {
    let mut start = Vec::new();
    stream.by_ref().take(5).read_to_end(&mut start)?;
    Ok((start.clone(), Box::new(Cursor::new(start).chain(stream))))
}
