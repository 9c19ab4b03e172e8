//! Builds the client of a bucket from its URL and the environment.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::prefix::PrefixStore;
use object_store::signer::Url;
use object_store::{ClientConfigKey, ObjectStore, RetryConfig};
use spandrel_runtime::StoreError;
use tonic::transport::Uri;

use super::location::{BucketLocation, Service, is_name, refused};

/// Retries of a request, and the time within which they start. The mover has its own retries, and a query cannot wait.
const RETRIES: usize = 2;
const RETRY_TIME: Duration = Duration::from_secs(10);
/// The client's own limit for a request. Callers set shorter ones, by the size of the request.
const REQUEST_TIME: &str = "5m";

pub(super) fn open(bucket: &BucketLocation) -> Result<Arc<dyn ObjectStore>, StoreError> {
    match bucket.service {
        Service::S3 => s3(bucket, AmazonS3Builder::from_env()),
        Service::Google => google(bucket, GoogleCloudStorageBuilder::from_env()),
        Service::Azure => azure(bucket, MicrosoftAzureBuilder::from_env()),
    }
}

pub(super) fn google(
    bucket: &BucketLocation,
    builder: GoogleCloudStorageBuilder,
) -> Result<Arc<dyn ObjectStore>, StoreError> {
    use GoogleConfigKey as Key;
    // The key of a service account is JSON, and may have several lines.
    let keys = [
        Key::ApplicationCredentials,
        Key::ServiceAccount,
        Key::BearerToken,
        Key::BaseUrl,
    ];
    check_single_lines(&keys, |key| builder.get_config_value(key))?;
    let builder = builder
        .with_bucket_name(&bucket.name)
        .with_retry(retries())
        .with_config(Key::Client(ClientConfigKey::Timeout), REQUEST_TIME);
    below_prefix(bucket, builder.build())
}

pub(super) fn azure(
    bucket: &BucketLocation,
    builder: MicrosoftAzureBuilder,
) -> Result<Arc<dyn ObjectStore>, StoreError> {
    use AzureConfigKey as Key;
    let keys = [
        Key::AccountName,
        Key::AccessKey,
        Key::Token,
        Key::ClientId,
        Key::ClientSecret,
        Key::AuthorityId,
        Key::AuthorityHost,
        Key::FederatedTokenFile,
        Key::MsiEndpoint,
    ];
    check_single_lines(&keys, |key| builder.get_config_value(key))?;
    let builder = builder
        .with_container_name(&bucket.name)
        .with_retry(retries())
        .with_config(Key::Client(ClientConfigKey::Timeout), REQUEST_TIME);
    below_prefix(bucket, builder.build())
}

/// The URL's parameters replace the settings that `builder` has from the environment.
pub(super) fn s3(
    bucket: &BucketLocation,
    mut builder: AmazonS3Builder,
) -> Result<Arc<dyn ObjectStore>, StoreError> {
    use AmazonS3ConfigKey as Key;
    for (key, value) in [
        (Key::S3Endpoint, &bucket.endpoint),
        (Key::Region, &bucket.region),
    ] {
        if let Some(value) = value {
            builder = builder.with_config(key, value);
        }
    }
    // The library panics on a value that does not fit into a URL or a header, so each is checked here.
    let value = |key| builder.get_config_value(&key);
    if value(Key::Region).is_some_and(|region| !is_name(&region)) {
        return Err(refused("the region must be a name such as eu-west-1"));
    }
    check_single_lines(
        &[Key::AccessKeyId, Key::SecretAccessKey, Key::Token],
        |key| value(*key),
    )?;
    let endpoint = value(Key::S3Endpoint).or_else(|| value(Key::Endpoint));
    let is_http = endpoint.map_or(Ok(false), |endpoint| is_plain_http(&endpoint))?;
    let builder = builder
        .with_bucket_name(&bucket.name)
        .with_allow_http(is_http)
        .with_retry(retries())
        // Objects are deleted one by one, and every server has the plain request for that.
        .with_disable_bulk_delete(true)
        .with_config(Key::Client(ClientConfigKey::Timeout), REQUEST_TIME);
    below_prefix(bucket, builder.build())
}

/// Refuses a line break, as `echo` leaves it at the end of a secret. The library would panic when it builds a header.
fn check_single_lines<K: AsRef<str>>(
    keys: &[K],
    value: impl Fn(&K) -> Option<String>,
) -> Result<(), StoreError> {
    let is_broken = |key: &&K| value(key).is_some_and(|text| text.contains(char::is_control));
    keys.iter().find(is_broken).map_or(Ok(()), |key| {
        let name = key.as_ref().to_ascii_uppercase();
        Err(refused(format!(
            "the value for {name} in the environment contains a line break or another control character: remove it, and start again"
        )))
    })
}

/// Checks an endpoint, and returns whether it lacks TLS.
fn is_plain_http(endpoint: &str) -> Result<bool, StoreError> {
    let is_valid = (endpoint.starts_with("http://") || endpoint.starts_with("https://"))
        && !endpoint.contains(['@', '?', '#'])
        && endpoint.parse::<Uri>().is_ok()
        && Url::parse(endpoint).is_ok();
    let rule =
        "the endpoint must be https://HOST[:PORT] or http://HOST[:PORT], without credentials";
    let is_http = endpoint.starts_with("http://");
    is_valid.then_some(is_http).ok_or_else(|| refused(rule))
}

fn retries() -> RetryConfig {
    RetryConfig {
        max_retries: RETRIES,
        retry_timeout: RETRY_TIME,
        ..RetryConfig::default()
    }
}

fn below_prefix(
    bucket: &BucketLocation,
    client: object_store::Result<impl ObjectStore>,
) -> Result<Arc<dyn ObjectStore>, StoreError> {
    let client = client.map_err(|error| refused(super::error::of_setup(bucket.service, &error)))?;
    // One type for all services, so that the wrapper is compiled once.
    let client: Arc<dyn ObjectStore> = Arc::new(client);
    Ok(Arc::new(PrefixStore::new(client, bucket.prefix.clone())))
}
