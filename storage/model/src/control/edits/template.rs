//! Replaces the variable parts of span names: a service that puts ids into names has thousands of operations.

use crate::meaning::HTTP_METHODS;

/// Hexadecimal digits from which a part counts as an id.
const MIN_ID_DIGITS: usize = 8;

/// The name without its variable parts; `None` if there are none. A route, which instrumentations know best, replaces the
/// path in names of HTTP requests. Other spans of a request have its route too, such as those of middleware.
#[must_use]
pub fn template(name: &str, route: Option<&str>) -> Option<String> {
    let route = route.filter(|route| !route.is_empty());
    let by_route = route.and_then(|route| {
        let method = name.split(' ').next().unwrap_or_default();
        if HTTP_METHODS.contains(&method) {
            Some(format!("{method} {route}"))
        } else {
            name.starts_with('/').then(|| route.to_owned())
        }
    });
    let replaced = by_route.unwrap_or_else(|| {
        let parts = name.split_inclusive(['/', ' ', '?', '&', '=', ':', ',']);
        parts.map(replace_id).collect()
    });
    (replaced != name).then_some(replaced)
}

/// Replaces a part that is a number, a UUID or a long hexadecimal number; its last character may be a separator.
fn replace_id(part: &str) -> String {
    let end = part.trim_end_matches(['/', ' ', '?', '&', '=', ':', ',']);
    let separator = part.get(end.len()..).unwrap_or_default();
    let digits = end.bytes().filter(u8::is_ascii_digit).count();
    let is_number = digits > 0 && digits == end.len();
    let is_hexadecimal = end
        .bytes()
        .all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    // Words such as `facade` and `dead-beef` have no digit.
    let is_id = is_hexadecimal && digits > 1 && end.len() >= MIN_ID_DIGITS;
    if is_number || is_id {
        format!("{{}}{separator}")
    } else {
        part.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_in_names_are_replaced() {
        for (name, route, expected) in [
            ("GET /users/17", None, Some("GET /users/{}")),
            (
                "GET /users/17/orders?page=2",
                None,
                Some("GET /users/{}/orders?page={}"),
            ),
            (
                "/f/123e4567-e89b-12d3-a456-426614174000",
                None,
                Some("/f/{}"),
            ),
            ("job 4bf92f3577b34da6", None, Some("job {}")),
            ("GET /facade/v2/deadbeef", None, None),
            ("SELECT orders", None, None),
            ("resolve inbox.17.subject", None, None),
            ("", None, None),
            (
                "GET /users/17",
                Some("/users/{id}"),
                Some("GET /users/{id}"),
            ),
            ("GET", Some("/users/{id}"), Some("GET /users/{id}")),
            ("GET /users/{id}", Some("/users/{id}"), None),
            ("/users/17", Some("/users/{id}"), Some("/users/{id}")),
            ("middleware - jsonParser", Some("/users/{id}"), None),
            ("load user 17", Some("/users/{id}"), Some("load user {}")),
        ] {
            assert_eq!(template(name, route).as_deref(), expected, "{name}");
        }
    }
}
