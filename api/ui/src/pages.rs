// The list of pages, and how a page is assembled. build.rs and debug builds share this file.

/// Pages: their file and title. Each has a script `NAME/main.js` and a style sheet `NAME/page.css`.
const PAGES: [(&str, &str); 13] = [
    ("search", "Search"),
    ("trace", "Trace"),
    ("flow", "Flow"),
    ("compare", "Compare"),
    ("services", "Services"),
    ("service", "Service"),
    ("map", "Map"),
    ("doctor", "Doctor"),
    ("cluster", "Cluster"),
    ("sampling", "Sampling"),
    ("limits", "Limits"),
    ("login", "Log in"),
    ("unknown", "No such page"),
];

/// Assembles a page from the common frame and its own part. `hash` is the hash of the assets. `{{root}}` stays
/// in it, because it depends on the request.
fn page_html(frame: &str, part: &str, name: &str, title: &str, hash: &str) -> String {
    let here = format!("data-page=\"{name}\"");
    frame
        .replace(&here, &format!("{here} aria-current=\"page\""))
        .replace("{{name}}", name)
        .replace("{{title}}", title)
        .replace("{{part}}", part.trim_end())
        .replace("{{assets}}", &["{{root}}/ui/", hash].concat())
}

/// The content type by the file extension; `None` for files that are not served on their own.
fn content_type(path: &str) -> Option<&'static str> {
    match path.rsplit('.').next()? {
        "js" => Some("text/javascript; charset=utf-8"),
        "css" => Some("text/css; charset=utf-8"),
        "svg" => Some("image/svg+xml"),
        _ => None,
    }
}
