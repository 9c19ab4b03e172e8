//! Turns a file into a stream of UTF-8: undoes gzip, then UTF-16, which Windows PowerShell writes.

use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read};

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
    // Zeros in other places than those of UTF-16 only precede the text.
    let stream = match start.as_slice() {
        [0xff, 0xfe, ..] | [1..=255, 0, 1..=255, 0, ..] => Utf16::boxed(stream, u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=255, 0, 1..=255, 0, ..] => {
            Utf16::boxed(stream, u16::from_be_bytes)
        }
        // A length, and then the first field of OTLP or the magic number of zstd.
        [0, a, b, c, b'\n' | 0x28, ..] if !matches!([a, b, c], [0, 0, 0 | b'{']) => {
            return Err(io::Error::new(ErrorKind::InvalidData, FRAMED));
        }
        _ => stream,
    };
    Ok(BufReader::with_capacity(GROWTH_STEP_BYTES, stream))
}

/// The first five bytes, and the whole stream.
fn peeked(mut stream: Stream<'_>) -> io::Result<(Vec<u8>, Stream<'_>)> {
    let mut start = Vec::new();
    stream.by_ref().take(5).read_to_end(&mut start)?;
    Ok((start.clone(), Box::new(Cursor::new(start).chain(stream))))
}

/// Reads UTF-16 as UTF-8.
struct Utf16<'a> {
    stream: Stream<'a>,
    unit: fn([u8; 2]) -> u16,
    /// Bytes that are not decoded yet: the first half of a surrogate pair.
    raw: Vec<u8>,
    text: Cursor<String>,
}

impl<'a> Utf16<'a> {
    fn boxed(stream: Stream<'a>, unit: fn([u8; 2]) -> u16) -> Stream<'a> {
        Box::new(Self {
            stream,
            unit,
            raw: Vec::new(),
            text: Cursor::default(),
        })
    }

    fn decode_more(&mut self) -> io::Result<()> {
        let mut step = self.stream.by_ref().take(GROWTH_STEP_BYTES as u64);
        let is_end = step.read_to_end(&mut self.raw)? < GROWTH_STEP_BYTES;
        let (pairs, _) = self.raw.as_chunks();
        let mut units: Vec<u16> = pairs.iter().copied().map(self.unit).collect();
        units.pop_if(|last| !is_end && (0xd800..0xdc00).contains(last));
        self.raw.drain(..units.len() * 2);
        self.text = Cursor::new(String::from_utf16_lossy(&units));
        Ok(())
    }
}

impl Read for Utf16<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.text.fill_buf()?.is_empty() {
            self.decode_more()?;
        }
        self.text.read(into)
    }
}
