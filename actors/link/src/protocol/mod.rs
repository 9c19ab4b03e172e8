//! The links' own messages: the handshake, and the header of a call.

#[cfg(any(test, debug_assertions))]
pub(crate) mod codec_oracle;
#[cfg(test)]
mod codec_test;
pub(crate) mod envelope;
pub(crate) mod hello;
