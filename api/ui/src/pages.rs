// The list of pages, and how a page is assembled. build.rs and debug builds share this file.

/// Pages: their file, title and path. Each has a script `NAME/main.js` and a style sheet `NAME/page.css`.
const PAGES: &[(&str, &str, &str)] = &[
    ("search", "Traces", "/"),
    ("trace", "Trace", "/trace/{trace_id}"),
    ("flow", "Flow", "/flow/{trace_id}"),
    ("compare", "Compare", "/compare"),
    ("services", "Services", "/services"),
    ("service", "Service", "/services/{name}"),
    ("operation", "Operation", "/operation"),
    ("calls", "Statements and outside calls", "/calls"),
    ("map", "Map", "/map"),
    ("explain", "What changed", "/explain"),
    ("doctor", "Instrumentation check", "/doctor"),
    ("cluster", "Cluster", "/cluster"),
    ("sampling", "Sampling and cost", "/policies"),
    ("limits", "Limits and losses", "/limits"),
    ("login", "Log in", "/login"),
    ("unknown", "No such page", ""),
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

/// The bytes of a file as they are served. In scripts and style sheets, lines with nothing but a comment are emptied:
/// they hold the types, which no browser needs. All other lines keep their numbers, and lose their indentation and casts.
fn served(path: &str, source: Vec<u8>) -> Vec<u8> {
    if path.ends_with(".svg") {
        return source;
    }
    let mut script = String::new();
    let (mut is_in_comment, mut is_in_template) = (false, false);
    for line in String::from_utf8_lossy(&source).lines() {
        let text = line.trim_start();
        let comment_end = text.split_once("*/").map(|(_, code)| code);
        let begins_comment = text.starts_with("/*") && comment_end.is_none_or(str::is_empty);
        let code = if is_in_template {
            line
        } else if is_in_comment || begins_comment {
            is_in_comment = comment_end.is_none();
            comment_end.unwrap_or_default()
        } else if text.starts_with("//") {
            ""
        } else {
            text
        };
        // A string may span lines from here on. Only a parser could find its end, so the rest of the file stays whole.
        is_in_template |= code.matches('`').count() % 2 == 1;
        let mut rest = code;
        while !is_in_template
            && let Some((before, cast)) = rest.split_once("/** @type ")
            && let Some((_, after)) = cast.split_once("*/ ")
        {
            script.push_str(before);
            rest = after;
        }
        script.extend([rest, "\n"]);
    }
    script.into_bytes()
}
