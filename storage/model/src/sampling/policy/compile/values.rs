//! Reads lists of a policy file: texts, patterns, status codes, orders and shares.

use std::collections::BTreeSet;

use crate::batch::StatusCode;
use crate::limits::MAX_POLICY_REGEXES;
use crate::policy::decide::leaf::ValueTest;
use crate::policy::error::PolicyError;
use crate::policy::yaml::fields::Item;
use crate::re2;

/// Reads a list of texts as a set.
pub(crate) fn text_set(list: &Item<'_>) -> Result<BTreeSet<String>, PolicyError> {
    list.list()?
        .iter()
        .map(|item| item.text().map(str::to_owned))
        .collect()
}

/// The texts in quotes, for descriptions.
pub(crate) fn quoted<'a>(texts: impl IntoIterator<Item = &'a String>) -> String {
    let texts: Vec<String> = texts.into_iter().map(|text| format!("{text:?}")).collect();
    texts.join(" or ")
}

/// Reads texts to compare with; returns the test and its description.
pub(crate) fn texts(list: &Item<'_>) -> Result<(ValueTest, String), PolicyError> {
    let texts = text_set(list)?;
    let words = format!("is {}", quoted(&texts));
    Ok((ValueTest::Equal(texts), words))
}

/// Reads patterns; returns the test and its description. `compiled` counts the patterns of the whole file.
pub(crate) fn patterns(
    list: &Item<'_>,
    compiled: &mut usize,
) -> Result<(ValueTest, String), PolicyError> {
    let mut patterns = Vec::new();
    let mut sources = Vec::new();
    for item in list.list()? {
        count_patterns(&item, 1, compiled)?;
        let source = item.text()?;
        let pattern = re2::compile(source).map_err(|error| {
            let mut message = re2::message(&error);
            // Users copy expressions from the Collector, where braces and quotes have another meaning.
            let translated = re2::translate(source);
            if translated != source && re2::compile(&translated).is_ok() {
                message.push_str(&format!(
                    "; for its meaning in the Collector, write `{translated}`"
                ));
            }
            item.error(message)
        })?;
        patterns.push(pattern);
        sources.push(source.to_owned());
    }
    let words = format!("matches {}", quoted(&sources));
    Ok((ValueTest::Match(patterns), words))
}

/// Adds the patterns of a value to those of the whole file.
pub(crate) fn count_patterns(
    at: &Item<'_>,
    more: usize,
    compiled: &mut usize,
) -> Result<(), PolicyError> {
    *compiled += more;
    if *compiled > MAX_POLICY_REGEXES {
        return Err(at.error(format!(
            "the file has more than {MAX_POLICY_REGEXES} regular expressions"
        )));
    }
    Ok(())
}

/// Reads status codes by their OTLP names, ignoring case and duplicates.
pub(crate) fn status_codes(list: &Item<'_>) -> Result<Vec<StatusCode>, PolicyError> {
    let mut codes = BTreeSet::new();
    for item in list.list()? {
        let name = item.text()?;
        codes.insert(match name.to_ascii_uppercase().as_str() {
            "UNSET" => StatusCode::Unset,
            "OK" => StatusCode::Ok,
            "ERROR" => StatusCode::Error,
            _ => return Err(item.error(format!("must be OK, ERROR or UNSET, got `{name}`"))),
        });
    }
    Ok(codes.into_iter().collect())
}

/// The order in which a composite evaluates its sub-policies, as indexes into `names`; by default that of `names`.
pub(crate) fn policy_order(
    order: Option<Item<'_>>,
    names: &[&str],
) -> Result<Vec<usize>, PolicyError> {
    let Some(order) = order else {
        return Ok((0..names.len()).collect());
    };
    let mut indexes = Vec::new();
    for item in order.list()? {
        let index = index_of(&item, names)?;
        if indexes.contains(&index) {
            return Err(item.error("is listed twice"));
        }
        indexes.push(index);
    }
    let missing = (0..names.len()).find(|index| !indexes.contains(index));
    match missing.and_then(|index| names.get(index)) {
        Some(name) => Err(order.error(format!("does not list the sub-policy `{name}`"))),
        None => Ok(indexes),
    }
}

/// The percentage of the total for each of `names`; those not listed share the remainder equally.
pub(crate) fn rate_allocation(
    allocation: Option<Item<'_>>,
    names: &[&str],
) -> Result<Vec<u64>, PolicyError> {
    let mut percents: Vec<Option<u64>> = vec![None; names.len()];
    let mut at = None;
    if let Some(allocation) = allocation {
        for item in allocation.list()? {
            let mut fields = item.fields()?;
            let policy = fields.required("policy")?;
            let percent = fields.required("percent")?.whole(1, 100)?;
            fields.finish("rate_allocation")?;
            let index = index_of(&policy, names)?;
            match percents.get_mut(index) {
                Some(slot) if slot.is_none() => *slot = Some(percent),
                _ => return Err(policy.error("has a share already")),
            }
        }
        at = Some(allocation);
    }
    let given: u64 = percents.iter().flatten().sum();
    let open = percents.iter().filter(|percent| percent.is_none()).count();
    let rest = 100u64.saturating_sub(given) / u64::try_from(open.max(1)).unwrap_or(u64::MAX);
    if let Some(at) = at
        && (given > 100 || (open > 0 && rest == 0))
    {
        return Err(at.error(format!(
            "gives away {given} percent, and {open} sub-policies are to share the rest of 100"
        )));
    }
    // With a hundred sub-policies less than a percent each remains; the smallest share is one percent.
    Ok(percents
        .into_iter()
        .map(|percent| percent.unwrap_or(rest.max(1)))
        .collect())
}

fn index_of(item: &Item<'_>, names: &[&str]) -> Result<usize, PolicyError> {
    let name = item.text()?;
    names
        .iter()
        .position(|known| *known == name)
        .ok_or_else(|| item.error(format!("there is no sub-policy `{name}`")))
}
