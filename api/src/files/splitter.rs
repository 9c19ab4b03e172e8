//! Walks over JSON in a stream, and copies or skips whole values. Serde checks the values that are copied.

use std::io::{self, BufRead};

/// The reason why a document is not read to its end.
pub(super) enum Stop {
    /// The stream has failed.
    Io(io::Error),
    /// The text is no JSON from here on.
    Broken(&'static str),
    /// The caller wants no more.
    Enough,
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

const BREAKS_OFF: &str = "the JSON breaks off";
pub(super) const NO_JSON: &str = "the text is no valid JSON";

/// A position in a stream of JSON.
pub(super) struct Splitter<'a> {
    stream: &'a mut dyn BufRead,
    /// The number of the current line, from 1.
    pub(super) line: u64,
    /// The last byte that was consumed ends a line, or is zero: a writer goes on after zeros as it does in a new line.
    is_line_start: bool,
}

/// The state of a walk over one value.
#[derive(Default)]
struct Walk {
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
    /// The last byte outside of strings that is no white space.
    last: u8,
}

enum Step {
    Within,
    EndsAfter,
    EndsBefore,
    Broken,
}

impl Walk {
    /// Notices a line that was cut off by a crash at the next line, so that this one is not lost too.
    fn step(&mut self, byte: u8) -> Step {
        if byte == 0 {
            return Step::Broken;
        }
        if self.is_in_string {
            let is_escaped = std::mem::take(&mut self.is_escaped);
            match byte {
                b'\n' => return Step::Broken,
                _ if is_escaped => {}
                b'\\' => self.is_escaped = true,
                b'"' => self.is_in_string = false,
                _ => {}
            }
            let is_over = !self.is_in_string && self.depth == 0;
            return if is_over {
                Step::EndsAfter
            } else {
                Step::Within
            };
        }
        let is_space = byte.is_ascii_whitespace();
        match byte {
            b',' | b']' | b'}' if self.depth == 0 => return Step::EndsBefore,
            _ if is_space && self.depth == 0 => return Step::EndsBefore,
            _ if is_space => return Step::Within,
            b'{' if !matches!(self.last, 0 | b'[' | b',' | b':') => return Step::Broken,
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' if self.depth == 1 => return Step::EndsAfter,
            b'}' | b']' => self.depth -= 1,
            b'"' => self.is_in_string = true,
            _ => {}
        }
        self.last = byte;
        Step::Within
    }
}

impl<'a> Splitter<'a> {
    pub(super) fn new(stream: &'a mut dyn BufRead) -> Self {
        Self {
            stream,
            line: 1,
            is_line_start: true,
        }
    }

    /// Consumes bytes as long as `is_skipped` holds for them and for whether they begin a line. Returns the next byte.
    fn skip(&mut self, is_skipped: impl Fn(u8, bool) -> bool) -> io::Result<Option<u8>> {
        loop {
            let buffer = self.stream.fill_buf()?;
            let (mut used, mut next) = (0, None);
            for &byte in buffer {
                if !is_skipped(byte, self.is_line_start) {
                    next = Some(byte);
                    break;
                }
                self.is_line_start = matches!(byte, b'\n' | 0);
                self.line += u64::from(byte == b'\n');
                used += 1;
            }
            self.stream.consume(used);
            if next.is_some() || used == 0 {
                return Ok(next);
            }
        }
    }

    /// The first byte of the next document. Joined files have byte order marks between their documents. Zeros stand
    /// where a file was emptied under its writer, as by logrotate's `copytruncate`, and where a crash has lost text.
    pub(super) fn next_document(&mut self) -> io::Result<Option<u8>> {
        self.skip(|byte, _| byte.is_ascii_whitespace() || matches!(byte, 0 | 0xef | 0xbb | 0xbf))
    }

    /// Goes to the next line that begins an object. Returns false at the end of the stream.
    pub(super) fn recover(&mut self) -> io::Result<bool> {
        let next = self.skip(|byte, is_line_start| !(is_line_start && byte == b'{'))?;
        Ok(next.is_some())
    }

    /// The next byte that is no white space.
    pub(super) fn peek(&mut self) -> Result<u8, Stop> {
        let next = self.skip(|byte, _| byte.is_ascii_whitespace())?;
        next.ok_or(Stop::Broken(BREAKS_OFF))
    }

    /// Consumes a sign if it is the next one.
    pub(super) fn take(&mut self, sign: u8) -> Result<bool, Stop> {
        let is_next = self.peek()? == sign;
        if is_next {
            self.stream.consume(1);
            self.is_line_start = false;
        }
        Ok(is_next)
    }

    pub(super) fn expect(&mut self, sign: u8) -> Result<(), Stop> {
        self.take(sign)?.then_some(()).ok_or(Stop::Broken(NO_JSON))
    }

    /// Whether an open object or array has a further member; otherwise consumes its `end`.
    pub(super) fn has_member(&mut self, end: u8, is_first: &mut bool) -> Result<bool, Stop> {
        if self.take(end)? {
            return Ok(false);
        }
        if !std::mem::take(is_first) {
            self.expect(b',')?;
        }
        Ok(true)
    }

    /// Consumes a value, and returns its text unless that has more than `most_bytes`.
    pub(super) fn value(&mut self, most_bytes: usize) -> Result<Option<Vec<u8>>, Stop> {
        if matches!(self.peek()?, b',' | b']' | b'}') {
            return Err(Stop::Broken(NO_JSON));
        }
        let (mut walk, mut text) = (Walk::default(), Some(Vec::new()));
        loop {
            let buffer = self.stream.fill_buf()?;
            if buffer.is_empty() {
                return Err(Stop::Broken(BREAKS_OFF));
            }
            let mut steps = buffer.iter().map(|byte| walk.step(*byte)).enumerate();
            let end = steps.find(|(_, step)| !matches!(step, Step::Within));
            let (at, step) = end.unwrap_or((buffer.len(), Step::Within));
            let (used, _) = buffer.split_at(at + usize::from(matches!(step, Step::EndsAfter)));
            text = text.filter(|text| text.len() + used.len() <= most_bytes);
            if let Some(text) = &mut text {
                text.extend_from_slice(used);
            }
            self.line += memchr::memchr_iter(b'\n', used).count() as u64;
            self.is_line_start = used.last().map_or(self.is_line_start, |end| *end == b'\n');
            let used = used.len();
            self.stream.consume(used);
            match step {
                Step::Within => {}
                Step::EndsAfter | Step::EndsBefore => return Ok(text),
                Step::Broken => return Err(Stop::Broken(NO_JSON)),
            }
        }
    }
}
