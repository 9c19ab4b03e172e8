//! Turns the library's errors into one short sentence with advice.
//!
//! The library keeps its type for responses private, so their status and code are read from its text. That text is never
//! passed on: it has the request's URL and the response's body, and both may contain credentials.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::path::Path;

use object_store::client::{HttpError, HttpErrorKind};

use super::location::Service;

/// The most characters of a cause or a code that an error repeats.
const MAX_CAUSE_CHARS: usize = 160;
const MISSING_BUCKET: [&str; 2] = ["NoSuchBucket", "ContainerNotFound"];
/// Parts of the URLs at which the library asks a cloud machine for credentials when the environment has none.
const MACHINE_CREDENTIALS: [&str; 4] = [
    "/latest/api/token",
    "/latest/meta-data/",
    "/computeMetadata/",
    "/metadata/identity/",
];

const INSTALL_CERTIFICATES: &str = "install the package ca-certificates, or name a file of CA certificates in SSL_CERT_FILE, and start again";

fn chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |error| (*error).source())
}

/// The innermost cause, without a URL or markup that it may quote.
pub(super) fn cause(error: &(dyn Error + 'static)) -> String {
    let text = chain(error).last().unwrap_or(error).to_string();
    let line = text.split(['\n', '<', '{', '"']).next().unwrap_or_default();
    let words = line.split_whitespace().filter(|word| !word.contains("://"));
    let line = words.collect::<Vec<_>>().join(" ");
    line.chars().take(MAX_CAUSE_CHARS).collect()
}

/// The HTTP status in an error, and the code in the response's XML, which may be empty.
fn response(error: &object_store::Error) -> Option<(u16, String)> {
    let text = error.to_string();
    // Azure deletes in batches, whose answers have a status for each object.
    let of_batch = || {
        text.split_once("Bulk delete request failed")?
            .1
            .rsplit_once("(code: ")
    };
    let (_, rest) = text.split_once("non-2xx status code: ").or_else(of_batch)?;
    let code = rest.split_once("<Code>").map_or("", |(_, code)| code);
    let code = code.chars().take_while(char::is_ascii_alphanumeric);
    Some((
        rest.get(..3)?.parse().ok()?,
        code.take(MAX_CAUSE_CHARS).collect(),
    ))
}

/// Whether the store works and lacks the object.
pub(super) fn lacks_object(error: &object_store::Error) -> bool {
    matches!(error, object_store::Error::NotFound { .. })
        && response(error).is_none_or(|(_, code)| !MISSING_BUCKET.contains(&code.as_str()))
}

/// Whether the store wants fewer requests.
pub(super) fn is_throttled(error: &object_store::Error) -> bool {
    matches!(response(error), Some((429, _)))
}

/// Whether the object is too short for a range.
pub(super) fn ends_before_range(error: &object_store::Error) -> bool {
    match response(error) {
        Some((status, _)) => status == 416,
        None => error.to_string().contains("Requested range was invalid"),
    }
}

/// The library builds no client on a machine without CA certificates, not even for plain HTTP.
pub(super) fn of_setup(service: Service, error: &(dyn Error + 'static)) -> String {
    let cause = cause(error);
    let advice = if cause.contains("CA certificates") {
        INSTALL_CERTIFICATES.to_owned()
    } else {
        format!("check {} in the environment", service.variables())
    };
    format!("the store's client cannot be set up ({cause}): {advice}")
}

pub(super) fn of_cloud(service: Service, error: &object_store::Error) -> String {
    let (text, variables) = (error.to_string(), service.variables());
    if MACHINE_CREDENTIALS.iter().any(|path| text.contains(path)) {
        return format!(
            "there are no credentials for the store: set {variables} in the environment and start again, or give the machine a role"
        );
    }
    if let Some((status, code)) = response(error) {
        return refusal(status, &code, variables);
    }
    if text.contains("redirect without LOCATION") {
        return refusal(301, "", variables);
    }
    let transport = chain(error).find_map(|error| error.downcast_ref::<HttpError>());
    match transport.map(HttpError::kind) {
        Some(HttpErrorKind::Timeout) => {
            "the store does not answer in time: check its endpoint and the network".to_owned()
        }
        Some(_) if cause(error).contains("invalid peer certificate") => untrusted(&cause(error)),
        Some(_) => format!(
            "the store cannot be reached ({}): check its endpoint and the network",
            cause(error)
        ),
        None => format!(
            "the store's answer cannot be read ({}): check that the endpoint is that of an object store",
            cause(error)
        ),
    }
}

pub(super) fn untrusted(cause: &str) -> String {
    let advice = if cause.contains("not valid for name") || cause.contains("NotValidForName") {
        "write the endpoint with a name that the certificate has"
    } else if cause.to_lowercase().contains("expired") || cause.contains("not valid yet") {
        "renew it, or set this machine's clock"
    } else if cause.contains("CaUsedAsEndEntity") {
        "it is that of an authority: issue one for the server with it, name the authority's file in SSL_CERT_FILE, and start again"
    } else {
        "name the file of its authority in SSL_CERT_FILE, or install the package ca-certificates for a public one, and start again"
    };
    format!("this machine does not trust the store's certificate ({cause}): {advice}")
}

fn refusal(status: u16, code: &str, variables: &str) -> String {
    let is_full = code.contains("Quota") || code.contains("StorageFull") || status == 507;
    let credentials = format!("check {variables} in the environment");
    let (fault, advice) = match (status, code) {
        _ if is_full => ("is full", "raise its quota, or shorten a retention"),
        _ if MISSING_BUCKET.contains(&code) => {
            ("has no such bucket", "create it, or correct the URL")
        }
        (_, "RequestTimeTooSkewed") => ("refuses this machine's time", "set the clock"),
        (_, "InvalidObjectState" | "BlobArchived" | "BlobBeingRehydrated") => (
            "keeps the object in a class that needs a retrieval, such as Glacier",
            "move it back to a class that can be read, and remove the lifecycle rule",
        ),
        (400, "InvalidRequest") => (
            "refuses the request",
            "a bucket with an object lock needs AWS_CHECKSUM_ALGORITHM=sha256 in the environment of each node; otherwise check bucket and endpoint in the URL",
        ),
        (301 | 307, _) | (_, "AuthorizationHeaderMalformed") => (
            "lies in another region",
            "name it in the URL, as in ?region=eu-west-1",
        ),
        (401, _)
        | (_, "SignatureDoesNotMatch" | "InvalidAccessKeyId" | "AuthenticationFailed")
        | (_, "ExpiredToken" | "InvalidToken") => ("refuses the credentials", credentials.as_str()),
        (403, _) => (
            "denies access",
            "the credentials must be valid, and allow reading, writing, listing and deleting below the prefix",
        ),
        (429 | 503, _) => ("is overloaded or unavailable", "try again later"),
        (500.., _) => ("fails", "see its log, and check that it has room"),
        _ => (
            "refuses the request",
            "check bucket and endpoint in the URL",
        ),
    };
    let answer = format!("{status} {code}");
    format!("the store {fault} (HTTP {}): {advice}", answer.trim_end())
}

pub(super) fn of_directory(path: &Path, error: &(dyn Error + 'static)) -> String {
    let system = chain(error).filter_map(|error| error.downcast_ref::<io::Error>());
    let (fault, advice) = match system.last().map(io::Error::kind) {
        Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
            ("is full", "make room, or shorten a retention")
        }
        Some(ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem) => (
            "denies access",
            "the node's user must be able to read and write it",
        ),
        _ => ("fails", "check that it is a directory on a working disk"),
    };
    let (path, cause) = (path.display(), cause(error));
    format!("the store's directory {path} {fault} ({cause}): {advice}")
}
