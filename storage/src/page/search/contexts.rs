//! Evaluates each resource and scope once for many pages.

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_model::evaluate::{Probe, context_value};
use spandrel_model::otlp::RawContext;
use spandrel_model::query::{Field, Value};

use crate::page::context::{ContextHash, read_context};
use crate::page::error::PageError;
use crate::page::limits::MAX_CACHED_CONTEXT_BYTES;

type ByHash<T> = HashMap<ContextHash, T, FixedState>;

/// The contexts that pages refer to, with what one query has learned about them.
pub struct Contexts {
    stored: Stored,
    /// By the identity of each probe, which stays unique while the probe is kept.
    passes: HashMap<usize, (Probe, ByHash<bool>), FixedState>,
    values: HashMap<Field, ByHash<Value>, FixedState>,
    value_bytes: usize,
}

/// The encoded contexts.
struct Stored {
    read: Box<dyn Fn(ContextHash) -> Result<Bytes, PageError> + Send + Sync>,
    kept: ByHash<Bytes>,
    kept_bytes: usize,
}

impl std::fmt::Debug for Contexts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Contexts").finish_non_exhaustive()
    }
}

impl Contexts {
    /// A cache in front of `read`, which gives the encoding that has a hash.
    pub fn new(
        read: impl Fn(ContextHash) -> Result<Bytes, PageError> + Send + Sync + 'static,
    ) -> Self {
        Self {
            stored: Stored {
                read: Box::new(read),
                kept: HashMap::default(),
                kept_bytes: 0,
            },
            passes: HashMap::default(),
            values: HashMap::default(),
            value_bytes: 0,
        }
    }

    /// Approximate memory use in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let passes = self
            .passes
            .values()
            .map(|(_, known)| known.allocation_size());
        self.stored.kept_bytes + self.value_bytes + passes.sum::<usize>()
    }

    /// Calls `visit` with a context.
    pub(super) fn visit(
        &mut self,
        hash: ContextHash,
        visit: impl FnOnce(&RawContext<'_>),
    ) -> Result<(), PageError> {
        self.stored.with(hash, visit)
    }

    /// Whether each context passes a probe. `None` stands for one that no row needs.
    pub(super) fn passing(
        &mut self,
        probe: &Probe,
        hashes: &[Option<ContextHash>],
    ) -> Result<Vec<bool>, PageError> {
        let known = self.passes.entry(probe.identity());
        let (_, known) = known.or_insert_with(|| (probe.clone(), HashMap::default()));
        let passes = |hash: &Option<ContextHash>| {
            let Some(hash) = *hash else { return Ok(false) };
            if let Some(passes) = known.get(&hash) {
                return Ok(*passes);
            }
            let passes = self.stored.with(hash, |one| probe.passes_context(one))?;
            known.insert(hash, passes);
            Ok(passes)
        };
        hashes.iter().map(passes).collect()
    }

    /// The value of a field in each context. `None` stands for one that no row needs.
    pub(super) fn values(
        &mut self,
        field: &Field,
        hashes: &[Option<ContextHash>],
    ) -> Result<Vec<Value>, PageError> {
        let known = self.values.entry(field.clone()).or_default();
        let value = |hash: &Option<ContextHash>| {
            let Some(hash) = *hash else {
                return Ok(Value::Nil);
            };
            if let Some(value) = known.get(&hash) {
                return Ok(value.clone());
            }
            let value = self.stored.with(hash, |one| context_value(field, one))?;
            if self.value_bytes < MAX_CACHED_CONTEXT_BYTES {
                self.value_bytes += size_of::<ContextHash>() + memory_bytes(&value);
                known.insert(hash, value.clone());
            }
            Ok(value)
        };
        hashes.iter().map(value).collect()
    }
}

impl Stored {
    fn with<T>(
        &mut self,
        hash: ContextHash,
        function: impl FnOnce(&RawContext<'_>) -> T,
    ) -> Result<T, PageError> {
        if let Some(bytes) = self.kept.get(&hash) {
            return Ok(function(&read_context(bytes).unwrap_or_default()));
        }
        let bytes = (self.read)(hash)?;
        let result = function(&read_context(&bytes).unwrap_or_default());
        if self.kept_bytes < MAX_CACHED_CONTEXT_BYTES {
            self.kept_bytes += size_of::<(ContextHash, Bytes)>() + bytes.len();
            self.kept.insert(hash, bytes);
        }
        Ok(result)
    }
}

fn memory_bytes(value: &Value) -> usize {
    size_of::<Value>()
        + match value {
            Value::Text(text) => text.len(),
            Value::List(elements) => elements.iter().map(memory_bytes).sum(),
            _ => 0,
        }
}
