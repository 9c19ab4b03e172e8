//! Imports one policy of the Collector with its sub-policies.

use super::ottl;
use super::values::{Block, plain};
use crate::limits::{MAX_POLICY_DEPTH, MAX_POLICY_NAME_BYTES, MAX_TRACE_SPANS};
use crate::policy::set::PolicySet;
use crate::policy::yaml::tree::Node;
use crate::re2;
use crate::yaml::Out;

/// Converts policies and collects notes about everything that could not be imported.
#[derive(Debug, Default)]
pub(crate) struct Importer {
    pub(crate) notes: Vec<String>,
    /// The notes on policies that are imported as they are.
    pub(crate) remarks: Vec<String>,
    names: Vec<String>,
}

/// The fields of a converted policy.
pub(crate) type Entries = Vec<(String, Out)>;

/// The fields of the Collector's policy types.
const FIELDS: [(&str, &[&str]); 14] = [
    ("always_sample", &[]),
    ("latency", &["threshold_ms", "upper_threshold_ms"]),
    (
        "numeric_attribute",
        &["key", "min_value", "max_value", "invert_match"],
    ),
    ("probabilistic", &["sampling_percentage", "hash_salt"]),
    ("status_code", &["status_codes"]),
    (
        "string_attribute",
        &["key", "values", "enabled_regex_matching", "invert_match"],
    ),
    ("boolean_attribute", &["key", "value", "invert_match"]),
    ("rate_limiting", &["spans_per_second", "burst_capacity"]),
    ("bytes_limiting", &["bytes_per_second", "burst_capacity"]),
    ("span_count", &["min_spans", "max_spans"]),
    ("trace_state", &["key", "values"]),
    ("trace_flags", &[]),
    ("ottl_condition", &["error_mode", "span", "spanevent"]),
    (
        "composite",
        &[
            "max_total_spans_per_second",
            "policy_order",
            "composite_sub_policy",
            "rate_allocation",
        ],
    ),
];

impl Importer {
    pub(crate) fn note(&mut self, sentence: String) {
        self.notes.push(sentence);
    }

    /// Converts a top-level policy, or notes why it cannot be. `alone`: no other policy keeps any traces.
    pub(crate) fn policy(&mut self, node: &Node, alone: bool) -> Option<Out> {
        let name = name_of(node);
        let line = node.place.line;
        let notes = self.notes.len();
        let bytes = node.get("name").and_then(Node::scalar).map_or(0, str::len);
        if bytes > MAX_POLICY_NAME_BYTES {
            self.note(format!(
                "policy `{name}` (line {line}): its name had {bytes} bytes, the limit is {MAX_POLICY_NAME_BYTES}"
            ));
        }
        let policy = self
            .convert(node, 1)
            .and_then(|entries| check(&entries).map(|()| entries));
        let mut entries = match policy {
            Ok(entries) => entries,
            Err(reason) => {
                // The notes about its parts are obsolete when the whole policy is left out.
                self.notes.truncate(notes);
                self.note(format!("policy `{name}` (line {line}): {reason}"));
                return None;
            }
        };
        if !alone && let Some(veto) = veto(&entries) {
            self.remarks.push(format!(
                "policy `{name}` (line {line}): with `invert_match` it keeps the traces in which no span matches and \
                 vetoes no other policy, as in Collectors from 0.144 on. In older ones it kept nothing that the others \
                 did not, and dropped the traces that match whatever the others said: for that, put this in its place: \
                 {veto}"
            ));
        }
        let unique = self.unique(&name);
        if unique != name {
            self.note(format!(
                "policy `{name}` (line {line}): an earlier one has that name, it became `{unique}`"
            ));
            if let Some((_, value)) = entries.first_mut() {
                *value = Out::text(&unique);
            }
        }
        self.names.push(unique);
        Some(Out::Map(entries))
    }

    fn unique(&self, name: &str) -> String {
        let taken = |name: &str| self.names.iter().any(|known| known == name);
        if !taken(name) {
            return name.to_owned();
        }
        // Terminates: at least one of these numbers is unused.
        (2..=self.names.len() + 2)
            .map(|number| {
                let number = format!("-{number}");
                format!(
                    "{}{number}",
                    cut(name, MAX_POLICY_NAME_BYTES - number.len())
                )
            })
            .find(|candidate| !taken(candidate))
            .unwrap_or_default()
    }

    /// The fields of the converted policy, `name` first, or the reason why it cannot be converted.
    fn convert(&mut self, node: &Node, depth: usize) -> Result<Entries, String> {
        if depth > MAX_POLICY_DEPTH {
            return Err(format!("policies may be {MAX_POLICY_DEPTH} deep"));
        }
        if node.scalar().is_some_and(|text| plain(text).is_none()) {
            let reason = "it is filled in by the Collector (`${...}`): put the policy there and import again";
            return Err(reason.to_owned());
        }
        let name = name_of(node);
        let Some(kind) = node.get("type").and_then(Node::scalar) else {
            return Err("it has no type".to_owned());
        };
        let block = Block {
            kind,
            node: node.get(kind),
        };
        let mut entries = Vec::new();
        if !name.is_empty() {
            entries.push(("name".to_owned(), Out::text(&name)));
        }
        let own_kind = if kind == "ottl_condition" {
            "traceql"
        } else {
            kind
        };
        entries.push(("type".to_owned(), Out::text(own_kind)));
        match kind {
            "and" => entries.push(self.list(block, "and_sub_policy", depth)?),
            "drop" => entries.push(self.list(block, "drop_sub_policy", depth)?),
            "not" => {
                let sub = block.node.and_then(|block| block.get("not_sub_policy"));
                let sub = sub.ok_or("it has no not_sub_policy")?;
                let converted = self.convert(sub, depth + 1)?;
                entries.push(("not_sub_policy".to_owned(), Out::Map(converted)));
            }
            "ottl_condition" => {
                entries.push(("query".to_owned(), Out::text(&ottl::translate(block)?)));
            }
            "composite" => entries.extend(self.composite(&name, block, depth)?),
            _ => entries.extend(self.fields(&name, block)?),
        }
        self.unknown_fields(&name, block);
        self.other_blocks(node, &name, kind);
        Ok(entries)
    }

    /// Converts the sub-policies of a policy.
    pub(crate) fn list(
        &mut self,
        block: Block<'_>,
        key: &str,
        depth: usize,
    ) -> Result<(String, Out), String> {
        let list = block.node.and_then(|block| block.get(key));
        let items = list.map(Node::items).unwrap_or_default();
        if items.is_empty() {
            return Err(format!("it has no {key}"));
        }
        let mut converted = Vec::new();
        for item in items {
            let sub = self
                .convert(item, depth + 1)
                .map_err(|reason| format!("its sub-policy `{}`: {reason}", name_of(item)))?;
            converted.push(Out::Map(sub));
        }
        Ok((key.to_owned(), Out::List(converted)))
    }

    /// Converts the fields of a policy type without sub-policies. Missing fields and 0 get the meaning that they have
    /// in the Collector.
    fn fields(&mut self, name: &str, block: Block<'_>) -> Result<Entries, String> {
        let mut fields = Fields::default();
        match block.kind {
            "always_sample" | "trace_flags" => {}
            "latency" => {
                fields.put(
                    "threshold_ms",
                    block
                        .number("threshold_ms")?
                        .map_or_else(zero, |ms| ms.out()),
                );
                fields.number("upper_threshold_ms", block)?;
            }
            "numeric_attribute" => fields.numeric_attribute(block)?,
            "probabilistic" => {
                fields.probabilistic(block)?;
                if block.text("hash_salt")?.is_some() {
                    self.note(format!(
                        "policy `{name}`: the salted hash is another one than the Collector's, so the same share of \
                         the traces is kept but not the same traces"
                    ));
                }
            }
            "status_code" => fields.texts("status_codes", block.texts("status_codes")?),
            "string_attribute" => fields.string_attribute(block)?,
            "boolean_attribute" => {
                fields.text("key", block)?;
                fields.put("value", Out::scalar(block.flag("value")?));
                fields.flag("invert_match", block)?;
            }
            "rate_limiting" => fields.rate_limiting(block)?,
            "bytes_limiting" => {
                rate(block, "bytes_per_second")?;
                fields.number("bytes_per_second", block)?;
                fields.burst(block)?;
            }
            "span_count" => fields.span_count(block)?,
            "trace_state" => {
                fields.text("key", block)?;
                fields.texts("values", non_empty(block.texts("values")?, "trace_state")?);
            }
            kind => return Err(format!("there is no policy type `{kind}` here")),
        }
        Ok(fields.0)
    }

    fn unknown_fields(&mut self, name: &str, block: Block<'_>) {
        let kind = block.kind;
        let Some((_, known)) = FIELDS.iter().find(|(known, _)| *known == kind) else {
            return;
        };
        for entry in block.node.map(Node::entries).unwrap_or_default() {
            let reason = match entry.key.as_str() {
                key if known.contains(&key) => continue,
                "cache_max_size" => "matches are not cached",
                _ => "there is no such field here",
            };
            self.note(format!("policy `{name}`: `{kind}.{}`: {reason}", entry.key));
        }
    }

    /// The Collector ignores blocks that do not belong to the `type`; this notes each of them.
    fn other_blocks(&mut self, node: &Node, name: &str, kind: &str) {
        for entry in node.entries() {
            let key = entry.key.as_str();
            if !matches!(key, "name" | "type") && key != kind {
                self.note(format!(
                    "policy `{name}` (line {}): `{key}` does not belong to its type, {kind}",
                    entry.place.line
                ));
            }
        }
    }
}

/// Collected fields; values that are 0, false or empty are omitted.
#[derive(Default)]
struct Fields(Entries);

impl Fields {
    fn numeric_attribute(&mut self, block: Block<'_>) -> Result<(), String> {
        self.text("key", block)?;
        let (min, max) = (block.number("min_value")?, block.number("max_value")?);
        if min.is_none() && max.is_none() {
            let reason =
                "it needs `min_value` or `max_value`, where 0 counts as none in the Collector";
            return Err(reason.to_owned());
        }
        self.number("min_value", block)?;
        self.number("max_value", block)?;
        self.flag("invert_match", block)
    }

    fn probabilistic(&mut self, block: Block<'_>) -> Result<(), String> {
        let percentage = block.number("sampling_percentage")?;
        // The Collector treats every value above 100 as 100.
        let share = percentage.map_or_else(zero, |share| {
            if share.value > 100.0 {
                Out::scalar(100)
            } else {
                share.out()
            }
        });
        self.put("sampling_percentage", share);
        self.text("hash_salt", block)
    }

    fn string_attribute(&mut self, block: Block<'_>) -> Result<(), String> {
        self.text("key", block)?;
        let values = block.texts("values")?;
        if block.flag("enabled_regex_matching")? {
            // An empty expression matches everything, but Spandrel does not accept empty text.
            let translate = |value: String| match value.as_str() {
                "" => ".*".to_owned(),
                pattern => re2::translate(pattern),
            };
            self.texts("values", values.into_iter().map(translate).collect());
        } else {
            self.texts("values", non_empty(values, "string_attribute")?);
        }
        self.flag("enabled_regex_matching", block)?;
        self.flag("invert_match", block)
    }

    fn rate_limiting(&mut self, block: Block<'_>) -> Result<(), String> {
        let rate = rate(block, "spans_per_second")?;
        self.number("spans_per_second", block)?;
        self.burst(block)?;
        if !self.has("burst_capacity")
            && let Some(rate) = rate
        {
            self.put("burst_capacity", Out::scalar(rate.saturating_mul(2)));
        }
        Ok(())
    }

    fn span_count(&mut self, block: Block<'_>) -> Result<(), String> {
        let (min, max) = (block.number("min_spans")?, block.number("max_spans")?);
        // Every trace has at least one span, and at most MAX_TRACE_SPANS.
        self.put(
            "min_spans",
            min.map_or_else(|| Out::scalar(1), |min| min.out()),
        );
        if let Some(max) = max.filter(|max| max.value < f64::from(MAX_TRACE_SPANS)) {
            self.put("max_spans", max.out());
        }
        Ok(())
    }

    fn put(&mut self, key: &str, value: Out) {
        self.0.push((key.to_owned(), value));
    }

    fn has(&self, key: &str) -> bool {
        self.0.iter().any(|(known, _)| known == key)
    }

    fn text(&mut self, key: &str, block: Block<'_>) -> Result<(), String> {
        let text = block.text(key)?;
        text.into_iter()
            .for_each(|text| self.put(key, Out::text(&text)));
        Ok(())
    }

    fn texts(&mut self, key: &str, texts: Vec<String>) {
        let texts = texts.iter().map(|text| Out::text(text));
        self.put(key, Out::List(texts.collect()));
    }

    fn number(&mut self, key: &str, block: Block<'_>) -> Result<(), String> {
        let number = block.number(key)?;
        number
            .into_iter()
            .for_each(|number| self.put(key, number.out()));
        Ok(())
    }

    fn flag(&mut self, key: &str, block: Block<'_>) -> Result<(), String> {
        if block.flag(key)? {
            self.put(key, Out::scalar(true));
        }
        Ok(())
    }

    /// The Collector ignores a capacity that is not above 0.
    fn burst(&mut self, block: Block<'_>) -> Result<(), String> {
        let burst = block.number("burst_capacity")?;
        if let Some(burst) = burst.filter(|burst| burst.value > 0.0) {
            self.put("burst_capacity", burst.out());
        }
        Ok(())
    }
}

fn zero() -> Out {
    Out::scalar(0)
}

/// The texts to compare with; the Collector ignores empty ones.
fn non_empty(mut texts: Vec<String>, kind: &str) -> Result<Vec<String>, String> {
    texts.retain(|text| !text.is_empty());
    if texts.is_empty() {
        return Err(format!("`{kind}.values` is empty, so that nothing matches"));
    }
    Ok(texts)
}

/// A rate, if it is a whole number.
fn rate(block: Block<'_>, key: &str) -> Result<Option<i64>, String> {
    match block.number(key)? {
        Some(rate) => Ok(rate.whole),
        None => Err(format!(
            "`{}.{key}` is 0, so the Collector keeps no traces with it",
            block.kind
        )),
    }
}

/// The name of a policy, made printable and cut to the limit.
pub(crate) fn name_of(policy: &Node) -> String {
    let name = policy
        .get("name")
        .and_then(Node::scalar)
        .unwrap_or_default();
    let name = plain(name).unwrap_or_else(|| name.to_owned());
    cut(&name.replace(char::is_control, " "), MAX_POLICY_NAME_BYTES).to_owned()
}

/// The longest prefix of at most `bytes` bytes.
fn cut(text: &str, bytes: usize) -> &str {
    text.get(..text.floor_char_boundary(bytes))
        .unwrap_or_default()
}

/// The drop policy that is equivalent to an inverted policy in older Collectors; `None` for other policies.
fn veto(entries: &[(String, Out)]) -> Option<String> {
    let (head, mut condition): (Entries, Entries) =
        entries.iter().cloned().partition(|(key, _)| key == "name");
    let inverted = condition.len();
    condition.retain(|(key, _)| key != "invert_match");
    if condition.len() == inverted {
        return None;
    }
    let mut drop = head;
    drop.push(("type".to_owned(), Out::text("drop")));
    let conditions = Out::List(vec![Out::Map(condition)]);
    drop.push(("drop_sub_policy".to_owned(), conditions));
    Some(Out::Line(drop).render().trim_end().to_owned())
}

/// Checks the converted policy with Spandrel's own parser.
fn check(entries: &[(String, Out)]) -> Result<(), String> {
    let alone = Out::Map(vec![(
        "policies".to_owned(),
        Out::List(vec![Out::Map(entries.to_vec())]),
    )]);
    PolicySet::compile(&alone.render(), 0)
        .map(|_| ())
        .map_err(|error| {
            let field = error.field.trim_start_matches("policies[0]");
            let field = field.trim_start_matches('.');
            format!("`{field}` {}", error.message)
        })
}
