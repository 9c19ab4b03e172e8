//! Strict parser for query strings: unknown parameters are refused, and so are repeated ones that are not lists.

use std::fmt::Display;
use std::str::FromStr;

use spandrel_model::amount::parse_period;
use spandrel_model::error::PortError;
use spandrel_model::ids::UnixNanos;

use crate::input::time::{now, parse_time};
use crate::limits::{MAX_PARAMETERS, MAX_QUERY_STRING_BYTES};

/// The parameters that are not yet read.
#[derive(Debug, Default)]
pub(crate) struct Parameters(Vec<(String, String)>);

impl Parameters {
    /// Splits and decodes a query string.
    pub(crate) fn parse(query: Option<&str>) -> Result<Self, PortError> {
        let query = query.unwrap_or("");
        if query.len() > MAX_QUERY_STRING_BYTES {
            let message = format!("the query string is longer than {MAX_QUERY_STRING_BYTES} bytes");
            return Err(PortError::invalid("query", message));
        }
        let mut pairs = Vec::new();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            if pairs.len() == MAX_PARAMETERS {
                let message = format!("more than {MAX_PARAMETERS} parameters");
                return Err(PortError::invalid("query", message));
            }
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            pairs.push((decode(name)?, decode(value)?));
        }
        Ok(Self(pairs))
    }

    /// Adds the values of a parameter, for a protocol without query strings.
    pub(crate) fn add(&mut self, name: &str, values: impl IntoIterator<Item: ToString>) {
        let pairs = values
            .into_iter()
            .map(|value| (name.to_owned(), value.to_string()));
        self.0.extend(pairs);
    }

    /// Each value of a parameter that may be repeated.
    pub(crate) fn many(&mut self, name: &str) -> Vec<String> {
        let (taken, rest) = std::mem::take(&mut self.0)
            .into_iter()
            .partition(|(known, _)| known == name);
        self.0 = rest;
        Vec::into_iter(taken).map(|(_, value)| value).collect()
    }

    /// The value of a parameter that may occur once.
    pub(crate) fn one(&mut self, name: &str) -> Result<Option<String>, PortError> {
        let mut values = self.many(name);
        if values.len() > 1 {
            let message = format!("the parameter `{name}` is given more than once");
            return Err(PortError::invalid(name, message));
        }
        Ok(values.pop())
    }

    /// `true` or `false`.
    pub(crate) fn flag(&mut self, name: &str) -> Result<Option<bool>, PortError> {
        let wrong = |_| PortError::invalid(name, format!("`{name}` must be true or false"));
        self.one(name)?
            .map(|text| text.parse().map_err(wrong))
            .transpose()
    }

    /// A number.
    pub(crate) fn number<T: FromStr<Err: Display>>(
        &mut self,
        name: &str,
    ) -> Result<Option<T>, PortError> {
        let wrong = |error| PortError::invalid(name, format!("`{name}` is no number: {error}"));
        self.one(name)?
            .map(|text| text.parse().map_err(wrong))
            .transpose()
    }

    /// A time in any form that [`parse_time`] reads.
    pub(crate) fn instant(&mut self, name: &str) -> Result<Option<UnixNanos>, PortError> {
        let wrong = |error| PortError::invalid(name, format!("`{name}` {error}"));
        self.one(name)?
            .map(|text| parse_time(&text, now()).map_err(wrong))
            .transpose()
    }

    /// A period such as `15m`, in nanoseconds; not 0.
    pub(crate) fn period(&mut self, name: &str) -> Result<Option<u64>, PortError> {
        let Some(text) = self.one(name)? else {
            return Ok(None);
        };
        let period = parse_period(&text)
            .map_err(|invalid| PortError::invalid(name, format!("`{name}` {invalid}")))?;
        match u64::try_from(period.as_nanos()) {
            Ok(nanos) if nanos > 0 => Ok(Some(nanos)),
            _ => Err(PortError::invalid(
                name,
                format!("`{name}` must be from 1ns to 500y"),
            )),
        }
    }

    /// Refuses the parameters that were not read.
    pub(crate) fn finish(self) -> Result<(), PortError> {
        match self.0.into_iter().next() {
            None => Ok(()),
            Some((name, _)) => {
                let name: String = name.chars().take(64).collect();
                Err(PortError::invalid(
                    &name,
                    format!("the parameter `{name}` is not known"),
                ))
            }
        }
    }
}

/// Decodes percent encoding, and `+` as a space.
fn decode(text: &str) -> Result<String, PortError> {
    let wrong = || PortError::invalid("query", "the query string is not percent-encoded utf-8");
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'+' => b' ',
            b'%' => {
                let (high, low) = rest.next().zip(rest.next()).ok_or_else(wrong)?;
                let [byte] = const_hex::decode_to_array([high, low]).map_err(|_| wrong())?;
                byte
            }
            other => other,
        });
    }
    String::from_utf8(bytes).map_err(|_| wrong())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::oracle::{check_query, check_value};
    use proptest::prelude::*;

    #[test]
    fn parameters_are_decoded_and_unknown_ones_refused() {
        let mut query = Parameters::parse(Some("a=1&tag=k%3Av+w&tag=&&b")).unwrap();
        assert_eq!(query.many("tag"), ["k:v w", ""]);
        assert_eq!(query.number::<u64>("a").unwrap(), Some(1));
        assert_eq!(query.one("b").unwrap(), Some(String::new()));
        query.finish().unwrap();
        for bad in [
            "a=%",
            "a=%g0",
            "a=%0x",
            "a=%ff",
            &"x".repeat(MAX_QUERY_STRING_BYTES + 1),
            &"a&".repeat(200),
        ] {
            assert!(Parameters::parse(Some(bad)).is_err(), "{bad}");
        }
        let mut twice = Parameters::parse(Some("a=1&a=1&z=2")).unwrap();
        assert!(twice.one("a").is_err());
        assert!(twice.finish().is_err());
    }

    #[test]
    fn a_period_has_a_unit() {
        let period = |text: &str| {
            let mut query = Parameters::parse(Some(&format!("last={text}"))).unwrap();
            query.period("last").map(|nanos| nanos.unwrap())
        };
        let seconds = |text| period(text).unwrap() / 1_000_000_000;
        let periods = ["30s", "15m", "6h", "7d", "1h30m", "1.5+h"].map(seconds);
        assert_eq!(periods, [30, 900, 21_600, 604_800, 5_400, 5_400]);
        for wrong in ["", "m", "0m", "15", "-1h", "3M", "99999999999999d"] {
            let refused = period(wrong).unwrap_err();
            assert!(refused.message.starts_with("`last` must be "), "{wrong}");
        }
    }

    proptest! {
        #[test]
        fn no_query_string_panics(query in "\\PC{0,100}") {
            check_query(&query);
        }

        #[test]
        fn encoded_values_round_trip(text in "\\PC{0,100}") {
            check_value(&text);
        }

        #[test]
        fn typed_conditions_give_queries_or_errors(
            text in "([a-b.é ,*\"'(]|=|!=|=~|>|5|:| or |&&|span[.]|status|duration|service|value){0,12}",
        ) {
            check_value(&text);
        }
    }
}
