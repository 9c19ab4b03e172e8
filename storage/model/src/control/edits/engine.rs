//! Applies rules to the bytes of a request, before the scan sees it. Only requests with credentials, and those of tenants
//! with rules, are copied.

use super::RulesFile;
use super::credentials;
use super::editor::Editor;
use super::hash::TenantKey;
use super::treatment::{KeyIndex, Positions, Selection};
use super::values::ValueEditor;
use crate::ids::TenantId;
use crate::limits::{REQUEST_CONTEXTS_BYTES, REQUEST_CONTEXTS_RATIO};
use crate::otlp::report::{ChangeReason, ChangedSpans};
use crate::otlp::wire::{Reader, WireFault};

/// Rules, ready to be applied.
#[derive(Debug, Default)]
pub struct RuleEngine {
    file: RulesFile,
    index: KeyIndex,
}

/// A request as the rules leave it.
#[derive(Debug)]
pub struct Edited {
    /// Its bytes.
    pub request: Vec<u8>,
    /// The values that were dropped, hashed, masked or cut.
    pub changed: ChangedSpans,
}

/// Why rules cannot be applied to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EditError {
    /// The request is malformed outside of its spans.
    #[error("invalid otlp request: {0}")]
    Malformed(#[from] WireFault),
    /// Added attributes and hashes would make the request larger than this many bytes.
    #[error(
        "the attribute rules would make the request larger than {0} bytes: send smaller batches"
    )]
    TooLarge(usize),
}

impl RuleEngine {
    /// An engine for the rules of a file.
    #[must_use]
    pub fn new(file: RulesFile) -> Self {
        let index = KeyIndex::new(&file.rules);
        Self { file, index }
    }

    /// The rules.
    #[must_use]
    pub fn file(&self) -> &RulesFile {
        &self.file
    }

    /// False when the file's rules for a tenant leave every request as it is, so that they need not be applied.
    #[must_use]
    pub fn may_change(&self, tenant: &TenantId) -> bool {
        let mut rules = self.file.rules.iter().filter(|rule| rule.is_for(tenant));
        rules.any(|rule| rule.no_index_pattern().is_none() && rule.allowed_pattern().is_none())
    }

    /// Applies the built-in rules to a request, which [`Self::apply`] gets next. `None` if they remove nothing. `seen`
    /// gets the key and the built-in rule of each credential, also of one that was removed before.
    pub fn remove_credentials(
        &self,
        request: &[u8],
        tenant: &TenantId,
        seen: &mut dyn FnMut(&[u8], ChangeReason),
    ) -> Option<Edited> {
        credentials::remove(request, self.selection(), tenant, seen)
    }

    fn selection(&self) -> Selection<'_> {
        Selection {
            rules: &self.file.rules,
            index: &self.index,
            selected: Vec::new(),
        }
    }

    /// Applies the file's rules to a `TracesData` or an `ExportTraceServiceRequest`. `None` if no rule is for the tenant.
    /// `seen` gets the key of each attribute, sent or added, with the positions of the rules that apply to it. Spans that
    /// the scan rejects stay as they are: malformed ones, and those of a resource or scope whose attributes are nested too
    /// deeply.
    ///
    /// # Errors
    /// [`EditError`]; nothing of the request may be stored then.
    pub fn apply(
        &self,
        request: &[u8],
        tenant: &TenantId,
        key: &TenantKey,
        seen: &mut dyn FnMut(&[u8], &[usize]),
    ) -> Result<Option<Edited>, EditError> {
        let rules = &self.file.rules;
        if !rules.iter().any(|rule| rule.is_for(tenant)) {
            return Ok(None);
        }
        let values = ValueEditor {
            selection: self.selection(),
            key,
            most_bytes: REQUEST_CONTEXTS_BYTES + REQUEST_CONTEXTS_RATIO * request.len(),
            changed: ChangedSpans::default(),
            applied: Positions::new(),
        };
        let mut editor = Editor {
            tenant,
            values,
            template: None,
            masks_names: false,
            seen,
            total: ChangedSpans::default(),
        };
        let mut out = Vec::with_capacity(request.len() + request.len() / 8);
        editor.request(Reader::new(request, 0), &mut out)?;
        let changed = editor.total;
        Ok(Some(Edited {
            request: out,
            changed,
        }))
    }
}
