//! Reads the URL of a store. Errors never quote it, since a refused URL may contain a secret.

use std::path::PathBuf;

use object_store::path::Path;
use percent_encoding::percent_decode_str;
use spandrel_runtime::StoreError;

const FORMS: &str = "the URL of a store must be file:///PATH, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX";

/// The protocol of a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Service {
    S3,
    Google,
    Azure,
}

impl Service {
    /// The usual environment variables with its credentials.
    pub(super) fn variables(self) -> &'static str {
        match self {
            Self::S3 => "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            Self::Google => "GOOGLE_APPLICATION_CREDENTIALS",
            Self::Azure => "AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY",
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Location {
    Directory(PathBuf),
    Bucket(BucketLocation),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct BucketLocation {
    pub(super) service: Service,
    pub(super) name: String,
    pub(super) prefix: Path,
    pub(super) endpoint: Option<String>,
    pub(super) region: Option<String>,
}

pub(super) fn refused(reason: impl Into<String>) -> StoreError {
    StoreError::Setup(reason.into())
}

impl Location {
    pub(super) fn parse(url: &str) -> Result<Self, StoreError> {
        let (scheme, rest) = url.split_once("://").ok_or_else(|| refused(FORMS))?;
        if url.contains(|sign: char| sign == '#' || sign.is_control()) {
            let rule = "the URL of a store cannot contain `#` or control characters";
            return Err(refused(rule));
        }
        let service = match scheme {
            "file" => return directory(rest).map(Self::Directory),
            "s3" => Service::S3,
            "gs" => Service::Google,
            "az" => Service::Azure,
            _ => return Err(refused(FORMS)),
        };
        bucket(service, rest).map(Self::Bucket)
    }
}

fn directory(path: &str) -> Result<PathBuf, StoreError> {
    if !path.starts_with('/') || path.contains('?') {
        let rule = "the URL of a directory has three slashes, an absolute path and no parameters, as in file:///srv/cold";
        return Err(refused(rule));
    }
    decoded(path).map(PathBuf::from)
}

fn bucket(service: Service, text: &str) -> Result<BucketLocation, StoreError> {
    if text.contains('@') {
        return Err(refused(format!(
            "the URL of a store cannot contain credentials, because it is stored and shown: set {} in the environment of each node",
            service.variables()
        )));
    }
    let (path, parameters) = text.split_once('?').unwrap_or((text, ""));
    let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
    if !is_name(name) {
        let rule = "the URL must name a bucket after `://`, in letters, digits, `-`, `_` and `.`. The address of an S3 server is a parameter: s3://BUCKET/PREFIX?endpoint=https://HOST:PORT";
        return Err(refused(rule));
    }
    let wrong_prefix = "the prefix in the URL cannot have an empty part, `.` or `..`";
    let mut bucket = BucketLocation {
        service,
        name: name.to_owned(),
        prefix: Path::parse(decoded(prefix)?).map_err(|_| refused(wrong_prefix))?,
        endpoint: None,
        region: None,
    };
    for parameter in parameters.split('&').filter(|text| !text.is_empty()) {
        let (field, value) = match (service, parameter.split_once('=')) {
            (Service::S3, Some(("endpoint", value))) => (&mut bucket.endpoint, value),
            (Service::S3, Some(("region", value))) => (&mut bucket.region, value),
            _ => {
                return Err(refused(format!(
                    "the URL has an unknown parameter: only s3:// takes any, `endpoint` and `region`. Credentials come from {} in the environment of each node",
                    service.variables()
                )));
            }
        };
        if field.replace(decoded(value)?).is_some() {
            return Err(refused("the URL has a parameter twice"));
        }
    }
    Ok(bucket)
}

/// Whether a text can name a bucket or a region. Both become part of a host name or a path.
pub(super) fn is_name(text: &str) -> bool {
    let is_legal = |sign: char| sign.is_ascii_alphanumeric() || "-_.".contains(sign);
    text.starts_with(|sign: char| sign.is_ascii_alphanumeric()) && text.chars().all(is_legal)
}

fn decoded(text: &str) -> Result<String, StoreError> {
    let text = percent_decode_str(text).decode_utf8().ok();
    let text = text.filter(|text| !text.contains(char::is_control));
    let rule = "the escapes in the URL must stand for printable text in UTF-8";
    text.map(Into::into).ok_or_else(|| refused(rule))
}
