//! Reads `Cache-Control` of a request.

use http::HeaderMap;
use http::header::CACHE_CONTROL;

use crate::input::series::Caching;

/// For a request with these headers, or this metadata.
pub(crate) fn from_headers(headers: &HeaderMap) -> Caching {
    let lines = headers
        .get_all(CACHE_CONTROL)
        .into_iter()
        .flat_map(|line| line.to_str());
    let mut directives = lines.flat_map(|line| line.split(','));
    if directives.any(|one| one.trim().eq_ignore_ascii_case("no-cache")) {
        Caching::Forbidden
    } else {
        Caching::Allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_cache_is_found_among_other_directives() {
        let of = |line: &str| {
            from_headers(&HeaderMap::from_iter([(
                CACHE_CONTROL,
                line.parse().unwrap(),
            )]))
        };
        assert_eq!(
            ["no-cache", "max-age=0, No-Cache"].map(of),
            [Caching::Forbidden; 2]
        );
        assert_eq!(
            [of("max-age=60"), from_headers(&HeaderMap::new())],
            [Caching::Allowed; 2]
        );
    }
}
