//! The address of a link, with placeholders such as `${trace_id}`. `api/ui/web/trace/links.js` gives them their values.

use std::net::Ipv6Addr;

use serde::Serialize;

use crate::limits::{MAX_SPAN_LINK_ESCAPES, MAX_SPAN_LINK_URL_BYTES};

const FIELDS: [&str; 5] = ["trace_id", "span_id", "name", "service", "tenant"];
const TIMES: [&str; 4] = ["start", "end", "trace_start", "trace_end"];
const TIME_UNITS: [&str; 4] = ["", "_s", "_ms", "_ns"];
const ATTRIBUTE_SCOPES: [&str; 2] = ["span.", "resource."];
/// Characters that queries often have and URLs may not. Browsers encode only some of them.
const NOT_IN_URLS: &str = " \"<>\\^`{|}";

/// The parts of an address.
///
/// Invariants: the first part is a text with the scheme `http` or `https`, the whole host and the port; no text ends
/// within a percent-encoded byte.
#[derive(Debug, Serialize)]
pub(super) struct Template(Vec<Part>);

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Part {
    Text(String),
    Placeholder { field: String, escapes: Vec<Escape> },
}

/// The kind of quoted string in which a value stands.
#[derive(Debug, Serialize)]
#[serde(rename_all = "lowercase")]
enum Escape {
    Json,
    Rison,
}

impl Template {
    /// The error is the rule that the address breaks.
    pub(super) fn parse(url: &str) -> Result<Self, String> {
        if url.len() > MAX_SPAN_LINK_URL_BYTES || url.contains(char::is_control) {
            return Err(format!(
                "`url` must be one line of at most {MAX_SPAN_LINK_URL_BYTES} bytes"
            ));
        }
        check_origin(url)?;
        let mut pieces = url.split("${");
        let mut parts = vec![Part::text(pieces.next().unwrap_or_default())?];
        for piece in pieces {
            let Some((placeholder, text)) = piece.split_once('}') else {
                return Err(format!("the placeholder `${{{piece}` has no closing `}}`"));
            };
            parts.push(Part::placeholder(placeholder)?);
            if !text.is_empty() {
                parts.push(Part::text(text)?);
            }
        }
        Ok(Self(parts))
    }

    /// Whether it has no placeholder.
    pub(super) fn is_fixed(&self) -> bool {
        self.0.len() == 1
    }
}

impl Part {
    fn text(text: &str) -> Result<Self, String> {
        let is_byte = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
        if !text.split('%').skip(1).all(is_byte) {
            let rule = "`%` needs two hexadecimal digits after it: write `%25` for the sign itself";
            return Err(rule.to_owned());
        }
        let mut encoded = String::new();
        for character in text.chars() {
            if NOT_IN_URLS.contains(character) {
                encoded += &format!("%{:02X}", u32::from(character));
            } else {
                encoded.push(character);
            }
        }
        Ok(Self::Text(encoded))
    }

    fn placeholder(written: &str) -> Result<Self, String> {
        let mut words = written.split('|').map(str::trim);
        let field = words.next().unwrap_or_default().to_owned();
        if !is_known(&field) {
            return Err(format!(
                "unknown placeholder `${{{field}}}`: use {}, span.KEY or resource.KEY, or one of the times {}, which may end in _s, _ms or _ns",
                FIELDS.join(", "),
                TIMES.join(", ")
            ));
        }
        let escapes = words.map(|word| match word {
            "json" => Ok(Escape::Json),
            "rison" => Ok(Escape::Rison),
            _ => Err(format!(
                "unknown escape `{word}` in `${{{written}}}`: use json or rison; every value is percent-encoded anyway"
            )),
        });
        let escapes = escapes.collect::<Result<Vec<_>, _>>()?;
        if escapes.len() > MAX_SPAN_LINK_ESCAPES {
            return Err(format!(
                "`${{{written}}}` may have at most {MAX_SPAN_LINK_ESCAPES} escapes"
            ));
        }
        Ok(Self::Placeholder { field, escapes })
    }
}

fn is_known(field: &str) -> bool {
    let mut units = TIMES.iter().filter_map(|time| field.strip_prefix(time));
    let mut keys = ATTRIBUTE_SCOPES
        .iter()
        .filter_map(|scope| field.strip_prefix(scope));
    // A quote shows that the closing brace is missing, and that one of the JSON around it was taken instead.
    FIELDS.contains(&field)
        || units.any(|unit| TIME_UNITS.contains(&unit))
        || keys.any(|key| !key.is_empty() && !key.contains('"'))
}

/// Accepts less than browsers do, which skip further slashes before a host and read `\` as `/`.
fn check_origin(url: &str) -> Result<(), &'static str> {
    let Some(("http" | "https", rest)) = url.split_once("://") else {
        return Err("`url` must begin with http:// or https://");
    };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    if authority.contains("${") {
        return Err(
            "a placeholder must come after the `/` that ends the host, or the sender of a span could choose the host",
        );
    }
    if authority.contains('@') {
        return Err("`url` must have no user or password, because every reader sees it");
    }
    let is_port = |port: &str| !port.starts_with('+') && port.parse::<u16>().is_ok();
    let with_port = authority.rsplit_once(':').filter(|(_, port)| is_port(port));
    let host = with_port.map_or(authority, |(host, _)| host);
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    let is_host = match host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
    {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.bytes().all(is_plain),
    };
    if !is_host {
        return Err("`url` must name a host in ASCII, such as logs.example or logs.example:3000");
    }
    Ok(())
}
