//! Shortens a long value to the part in which it differs from the usual ones.

/// Values of up to this many bytes fit into a row.
const SHORT_BYTES: usize = 40;
/// A common beginning or end of fewer bytes is not worth leaving out.
const LEAST_OMITTED_BYTES: usize = 12;
const SEPARATORS: [char; 7] = [' ', '\n', '/', '?', '&', ',', ';'];

/// The value without the beginning and the end that it shares with the most similar of the `usual` values. One word
/// stays before the difference, as its context. `None` if nothing is left out.
pub(super) fn excerpt<'a>(value: &str, usual: impl Iterator<Item = &'a str>) -> Option<String> {
    if value.len() <= SHORT_BYTES {
        return None;
    }
    let words: Vec<&str> = value.split_inclusive(SEPARATORS).collect();
    let omitted = |words: &[&str]| {
        let bytes: usize = words.iter().map(|word| word.len()).sum();
        if bytes < LEAST_OMITTED_BYTES {
            0
        } else {
            bytes
        }
    };
    let shared = usual.filter(|other| *other != value).map(|other| {
        let other = || other.split_inclusive(SEPARATORS);
        let is_same = |(one, other): &(&&str, &str)| *one == other;
        let before = words.iter().zip(other()).take_while(is_same).count();
        let rest = words.iter().skip(before + 1).rev();
        let after = rest.zip(other().rev()).take_while(is_same).count();
        (
            omitted(&words[..before.saturating_sub(1)]),
            omitted(&words[words.len() - after..]),
        )
    });
    let (before, after) = shared.max_by_key(|(before, after)| (before + after, *before))?;
    let [open, close] = [before, after].map(|bytes| if bytes > 0 { "…" } else { "" });
    let middle = &value[before..value.len() - after];
    (before + after > 0).then(|| format!("{open}{middle}{close}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_part_that_differs_stays() {
        let check = |value, usual: &[&str]| excerpt(value, usual.iter().copied());
        let url = "http://catalog.internal:8080/api/v1/reviews?currency=EUR&locale=en";
        let near = url.replace("reviews", "prices");
        let usual = ["http://catalog.internal:8080/health", &near, url];
        assert_eq!(check(url, &usual).unwrap(), "…v1/reviews?…");
        assert_eq!(
            check(url, &[&format!("{url}&a=é")]).unwrap(),
            "…currency=EUR&locale=en"
        );
        assert_eq!(check(url, &["", "unlike"]), None);
        assert_eq!(
            check("/api/v1/shop/items/a", &["/api/v1/shop/items/b"]),
            None
        );
    }
}
