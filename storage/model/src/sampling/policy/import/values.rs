//! Reads values of a Collector file as the Collector does.

use crate::policy::yaml::tree::{Node, Value};
use crate::yaml::Out;

/// The block of a policy with the fields of its type. The Collector does not distinguish missing fields from 0, false
/// or empty ones, so all of these are `None`.
#[derive(Clone, Copy)]
pub(crate) struct Block<'a> {
    pub(crate) kind: &'a str,
    pub(crate) node: Option<&'a Node>,
}

/// A number other than 0.
pub(crate) struct Number {
    /// Its value, if it is a whole number.
    pub(crate) whole: Option<i64>,
    pub(crate) value: f64,
}

impl Number {
    pub(crate) fn out(&self) -> Out {
        self.whole.map_or(Out::scalar(self.value), Out::scalar)
    }
}

impl Block<'_> {
    fn field(&self, key: &str) -> Option<&Node> {
        let node = self.node?.get(key)?;
        (!matches!(node.value, Value::Null)).then_some(node)
    }

    fn error(&self, key: &str, what: &str) -> String {
        format!("`{}.{key}` {what}", self.kind)
    }

    fn plain(&self, key: &str, node: &Node) -> Result<String, String> {
        let Some(text) = node.scalar() else {
            let what = format!("must be text, got {}", node.value.kind());
            return Err(self.error(key, &what));
        };
        plain(text).ok_or_else(|| {
            let what = "is filled in by the Collector (`${...}`): write the value and import again";
            self.error(key, what)
        })
    }

    pub(crate) fn text(&self, key: &str) -> Result<Option<String>, String> {
        let Some(node) = self.field(key) else {
            return Ok(None);
        };
        let text = self.plain(key, node)?;
        Ok((!text.is_empty()).then_some(text))
    }

    /// A list of texts; a single text is split at its commas.
    pub(crate) fn texts(&self, key: &str) -> Result<Vec<String>, String> {
        let Some(node) = self.field(key) else {
            return Ok(Vec::new());
        };
        if let Value::List(items) = &node.value {
            return items.iter().map(|item| self.plain(key, item)).collect();
        }
        let text = self.plain(key, node)?;
        Ok(text.split(',').map(str::to_owned).collect())
    }

    /// A number; older Collectors also accept it in quotes.
    pub(crate) fn number(&self, key: &str) -> Result<Option<Number>, String> {
        let Some(node) = self.field(key) else {
            return Ok(None);
        };
        let text = self.plain(key, node)?;
        let number = match node.value {
            // Loss of precision beyond 2^53 is harmless: the value is only compared with 0.
            #[allow(clippy::cast_precision_loss)]
            Value::Int { value, .. } => Some((Some(value), value as f64)),
            Value::Float { value, .. } => Some((None, value)),
            _ => {
                let value: Option<f64> = text.trim().parse().ok();
                value.map(|value| (text.trim().parse().ok(), value))
            }
        };
        let Some((whole, value)) = number.filter(|(_, value)| value.is_finite()) else {
            let what = format!("must be a number, got `{text}`");
            return Err(self.error(key, &what));
        };
        Ok((value != 0.0).then_some(Number { whole, value }))
    }

    pub(crate) fn flag(&self, key: &str) -> Result<bool, String> {
        let Some(node) = self.field(key) else {
            return Ok(false);
        };
        if let Value::Bool { value, .. } = node.value {
            return Ok(value);
        }
        match self.plain(key, node)?.to_ascii_lowercase().as_str() {
            "true" => Ok(true),
            "false" => Ok(false),
            other => {
                let what = format!("must be true or false, got `{other}`");
                Err(self.error(key, &what))
            }
        }
    }
}

/// The text with `$$` unescaped to `$`; `None` when the Collector replaces a part of it (`${env:NAME}`), which
/// requires that the last `$` before the brace is not escaped.
pub(crate) fn plain(text: &str) -> Option<String> {
    let mut dollars = 0;
    for (index, c) in text.char_indices() {
        let rest = text.get(index..).unwrap_or_default();
        match c {
            '$' => dollars += 1,
            // Without a closing brace it is plain text, like everything that follows.
            '{' if dollars % 2 == 1 => {
                return (!rest.contains('}')).then(|| unescaped(text));
            }
            _ => dollars = 0,
        }
    }
    Some(unescaped(text))
}

fn unescaped(text: &str) -> String {
    text.replace("$$", "$")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dollar_signs_are_unescaped() {
        for (text, expected) in [
            ("^/a$", Some("^/a$")),
            ("^/a$$", Some("^/a$")),
            ("^(a$$|b$$)", Some("^(a$|b$)")),
            ("${env:X}", None),
            ("a-${X}-b", None),
            ("$${env:X}", Some("${env:X}")),
            ("$$${env:X}", None),
            ("a${", Some("a${")),
            ("/{id}$", Some("/{id}$")),
            ("", Some("")),
        ] {
            assert_eq!(plain(text).as_deref(), expected, "{text}");
        }
    }
}
