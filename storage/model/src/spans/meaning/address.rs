//! Takes URLs and the names of hosts apart, without copying them.

use crate::batch::Slice;

/// A text with its place in the buffer.
#[derive(Clone, Copy, Default)]
pub(super) struct Text<'a> {
    pub(super) offset: u32,
    pub(super) bytes: &'a [u8],
}

impl Text<'_> {
    #[inline]
    pub(super) fn slice(self) -> Slice {
        match u32::try_from(self.bytes.len()) {
            Ok(len @ 1..) => Slice {
                offset: self.offset,
                len,
            },
            _ => Slice::default(),
        }
    }

    /// The texts before and after the byte at a place.
    fn around(self, at: usize) -> (Self, Self) {
        let before = Self {
            bytes: self.bytes.get(..at).unwrap_or_default(),
            ..self
        };
        let after = Self {
            offset: self
                .offset
                .saturating_add(u32::try_from(at + 1).unwrap_or(0)),
            bytes: self.bytes.get(at + 1..).unwrap_or_default(),
        };
        (before, after)
    }

    /// The texts before and after the first separator. Without one, the second is empty.
    #[inline]
    fn split(self, is_separator: impl Fn(u8) -> bool) -> (Self, Self) {
        let at = self.bytes.iter().position(|byte| is_separator(*byte));
        self.around(at.unwrap_or(self.bytes.len()))
    }

    /// The text after the last separator, or all of it.
    pub(super) fn after_last(self, is_separator: impl Fn(u8) -> bool) -> Self {
        let at = self.bytes.iter().rposition(|byte| is_separator(*byte));
        at.map_or(self, |at| self.around(at).1)
    }

    /// The host and the port of a URL, without its credentials. A relative URL has none.
    pub(super) fn of_url(self) -> (Self, u16) {
        let (scheme, rest) = self.split(|byte| byte == b'/');
        if !rest.bytes.starts_with(b"/") {
            return Default::default();
        }
        let authority = rest
            .around(0)
            .1
            .split(|byte| matches!(byte, b'/' | b'?' | b'#'))
            .0;
        match (
            authority.after_last(|byte| byte == b'@').of_authority(),
            scheme.bytes,
        ) {
            ((host, 0), b"http:") => (host, 80),
            ((host, 0), b"https:") => (host, 443),
            (named, _) => named,
        }
    }

    /// The URL or the ARN of a queue without its scheme, its credentials and its name.
    pub(super) fn of_locator(self) -> Self {
        let start = self.of_url().0.offset.checked_sub(self.offset + 1);
        let rest = start.map_or(self, |at| self.around(at as usize).1);
        let end = rest
            .bytes
            .iter()
            .rposition(|byte| matches!(byte, b'/' | b':'));
        rest.around(end.unwrap_or(0)).0
    }

    /// The parts of `host:port`. The port is 0 if there is none.
    pub(super) fn of_authority(self) -> (Self, u16) {
        if self.bytes.starts_with(b"[") {
            let (host, rest) = self.around(0).1.split(|byte| byte == b']');
            return (host, port(rest.around(0).1.bytes));
        }
        let (host, rest) = self.split(|byte| byte == b':');
        (host, port(rest.bytes))
    }

    /// The service and the namespace of a host in Kubernetes, such as `pay` and `shop` of `pay.shop.svc.cluster.local`.
    /// Any other host stays as it is.
    pub(super) fn in_kubernetes(self) -> (Self, Self) {
        let (mut before, mut rest) = ([None; 2], self);
        while !rest.bytes.is_empty() {
            let (label, after) = rest.split(|byte| byte == b'.');
            if let (b"svc", [Some(service), Some(namespace)]) = (label.bytes, before) {
                return (service, namespace);
            }
            (before, rest) = ([before[1], Some(label)], after);
        }
        (self, Self::default())
    }
}

/// The number of a port, or 0.
pub(super) fn port(digits: &[u8]) -> u16 {
    let text = std::str::from_utf8(digits).unwrap_or_default();
    text.parse().unwrap_or(0)
}
