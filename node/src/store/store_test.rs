//! Tests of directories, of URLs, and of the errors of an S3 server on loopback that gives fixed answers.

use std::fs::{self, File};
use std::time::SystemTime;

use object_store::aws::AmazonS3Builder;
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;

fn at(path: &std::path::Path) -> Arc<dyn ColdStore> {
    let url = format!("file://{}", path.display());
    ObjectStores.open(StoreAddress::Url(&url)).unwrap()
}

#[tokio::test]
async fn a_directory_keeps_names_and_leaves_no_empty_folder() {
    let dir = tempfile::tempdir().unwrap();
    let store = at(dir.path());
    for tenant in ["..", ".", "-a_B.9", "*", "it's", "%2F"] {
        let (folder, name) = (format!("t={tenant}"), format!("t={tenant}/day/1.head"));
        store.put(&name, "abcdef".into()).await.unwrap();
        assert_eq!(store.get(&name, 6).await.unwrap(), "abcdef");
        assert_eq!(store.get_range(&name, 2..4).await.unwrap(), "cd");
        let wrong = Err(StoreError::WrongBytes(name.clone()));
        assert_eq!(store.get(&name, 5).await, wrong);
        assert_eq!(store.get_range(&name, 7..9).await, wrong);
        let listed = store.list(&folder).await.unwrap();
        assert_eq!(
            (listed.len(), &listed[0].name, listed[0].bytes),
            (1, &name, 6)
        );
        assert_eq!(store.folders("").await.unwrap(), [folder.as_str()]);
        assert_eq!(
            store.folders(&folder).await.unwrap(),
            [format!("{folder}/day")]
        );

        let partial = File::create(dir.path().join(format!("{folder}/day/2.head#1"))).unwrap();
        partial.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        store.delete(&name).await.unwrap();
        store.delete(&name).await.unwrap();
        assert_eq!(store.get(&name, 6).await, Err(StoreError::NotFound(name)));
        assert_eq!(store.list(&folder).await.unwrap(), []);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}

/// A node was killed between the write of an archive and its renaming, and an erasure left that file.
#[tokio::test]
async fn unfinished_writes_are_deleted_beside_objects_and_alone() {
    let dir = tempfile::tempdir().unwrap();
    let store = at(dir.path());
    store.put("t=a/1/5.0", "abc".into()).await.unwrap();
    let partial = ["t=a/1/5.0#1", "t=a/2/6.0#1", "t=b/1/5.0#1"].map(|name| dir.path().join(name));
    for path in &partial {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "ab").unwrap();
    }
    store.delete_unfinished("t=a").await.unwrap();
    store.delete_unfinished("t=absent").await.unwrap();
    assert_eq!(partial.map(|path| path.exists()), [false, false, true]);
    assert_eq!(store.folders("t=a").await.unwrap(), ["t=a/1"]);
    assert_eq!(store.get("t=a/1/5.0", 3).await.unwrap(), "abc");
}

#[tokio::test]
async fn an_open_store_of_an_earlier_release_is_closed_and_other_files_stay() {
    use std::os::unix::fs::PermissionsExt;

    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("t=a")).unwrap();
    let paths = ["t=a", "owner", "settings", "notes.txt", ""].map(|name| dir.path().join(name));
    for path in &paths {
        if !path.exists() {
            fs::write(path, "1").unwrap();
        }
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }
    at(dir.path()).get("owner", 1).await.unwrap();
    let modes = paths.map(|path| path.metadata().unwrap().permissions().mode() & 0o777);
    assert_eq!(modes, [0o700, 0o700, 0o700, 0o755, 0o755]);
}

#[tokio::test]
async fn only_the_own_directory_is_created() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("cold/store");
    let given = at(&path);
    for error in [
        given.put("owner", "1".into()).await.unwrap_err(),
        given.get("owner", 9).await.unwrap_err(),
        given.list("hours").await.unwrap_err(),
        given.delete("owner").await.unwrap_err(),
    ] {
        assert!(error.to_string().contains("does not exist"), "{error}");
    }
    let own = ObjectStores.open(StoreAddress::Directory(&path)).unwrap();
    assert!(matches!(
        own.get("owner", 9).await,
        Err(StoreError::NotFound(_))
    ));
    assert!(!path.exists());
    own.put("owner", "1".into()).await.unwrap();
    assert_eq!(given.get("owner", 9).await.unwrap(), "1");
}

#[test]
fn a_full_directory_says_so() {
    let source = Box::new(std::io::Error::from(std::io::ErrorKind::StorageFull));
    let full = object_store::Error::Generic { store: "", source };
    let text = error::of_directory("/srv".as_ref(), &full);
    assert!(text.contains("/srv is full"), "{text}");
}

/// Never reads the environment, and always has keys.
fn s3(url: &str, key: &str) -> Result<OpenStore, StoreError> {
    let Location::Bucket(bucket) = Location::parse(url)? else {
        panic!("{url} is a directory");
    };
    let builder = AmazonS3Builder::new().with_access_key_id(key);
    let objects = cloud::s3(&bucket, builder.with_secret_access_key("hush"))?;
    Ok(OpenStore::Cloud(Service::S3, objects))
}

#[test]
fn urls_are_read_or_refused_without_being_quoted() {
    let url = "s3://b/p/q%20r/?region=eu-1&endpoint=http%3A%2F%2F127.0.0.1:9";
    let Ok(Location::Bucket(bucket)) = Location::parse(url) else {
        panic!("{url}");
    };
    assert_eq!((&*bucket.name, bucket.prefix.as_ref()), ("b", "p/q r"));
    assert_eq!(bucket.endpoint.as_deref(), Some("http://127.0.0.1:9"));
    for (url, advice) in [
        ("/srv/hush", "file:///PATH"),
        ("ftp://hush", "file:///PATH"),
        ("file://hush/cold", "three slashes"),
        ("s3://key:hu/hush@b/p", "AWS_ACCESS_KEY_ID"),
        ("s3://b/p?secret=hush", "unknown parameter"),
        ("s3://b/p?hush", "unknown parameter"),
        ("gs://b/p?region=hush", "GOOGLE_APPLICATION_CREDENTIALS"),
        ("az://b/p?sig=hush", "AZURE_STORAGE_ACCOUNT_KEY"),
        ("s3://hush:9000/b", "?endpoint="),
        ("s3://b/../hush", "prefix"),
        ("s3://b#hush", "`#`"),
        ("s3://b?region=hush&region=b", "twice"),
        (
            "s3://b?endpoint=http://127.0.0.1:9&region=hush%20",
            "region must be",
        ),
        ("s3://b?endpoint=127.0.0.1:9/hush", "endpoint must be"),
        (
            "s3://b?endpoint=http://a:hush%40127.0.0.1",
            "endpoint must be",
        ),
        ("s3://b?endpoint=http://127.0.0.1:99999", "endpoint must be"),
    ] {
        let Err(StoreError::Setup(text)) = s3(url, "key") else {
            panic!("{url} is accepted");
        };
        assert!(
            text.contains(advice) && !text.contains("hush"),
            "{url}: {text}"
        );
    }
    assert!(s3(url, "key").is_ok() && s3(url, "key\n").is_err());
}

/// The line break after the name of an account made the library panic, and the command blamed the firewall.
#[test]
fn a_line_break_in_a_variable_is_named_for_every_service() {
    let bucket = |url| match Location::parse(url) {
        Ok(Location::Bucket(bucket)) => bucket,
        other => panic!("{other:?}"),
    };
    let azure = MicrosoftAzureBuilder::new().with_access_key("aHVzaA==");
    let azure = azure.with_config(AzureConfigKey::AccountName, "hush\n");
    let google =
        GoogleCloudStorageBuilder::new().with_config(GoogleConfigKey::BearerToken, "hush\r\n");
    for (error, name) in [
        (
            cloud::azure(&bucket("az://b"), azure).err(),
            "AZURE_STORAGE_ACCOUNT_NAME",
        ),
        (
            cloud::google(&bucket("gs://b"), google).err(),
            "GOOGLE_BEARER_TOKEN",
        ),
        (s3("s3://b", "hush\n").err(), "AWS_ACCESS_KEY_ID"),
    ] {
        let text = error.unwrap().to_string();
        assert!(
            text.contains(name) && text.contains("line break") && !text.contains("hush"),
            "{text}"
        );
    }
}

async fn answering(status: u16, code: &str) -> OpenStore {
    answering_first(usize::MAX, status, code).await
}

/// A server that gives an answer to so many requests, and accepts the others.
async fn answering_first(requests: usize, status: u16, code: &str) -> OpenStore {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!(
        "s3://b/p?endpoint=http://{}",
        listener.local_addr().unwrap()
    );
    let body = format!("<Error><Code>{code}</Code><Key>hush</Key></Error>");
    let length = body.len();
    let answer = format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
    );
    let accepted =
        "HTTP/1.1 200 OK\r\nconnection: close\r\netag: \"1\"\r\ncontent-length: 0\r\n\r\n";
    tokio::spawn(async move {
        let mut answers = std::iter::repeat_n(answer.as_str(), requests);
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            let answer = answers.next().unwrap_or(accepted);
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
    });
    s3(&url, "key").unwrap()
}

#[tokio::test]
async fn the_errors_of_a_server_are_short_and_clear() {
    let lacking = answering(404, "NoSuchKey").await;
    assert_eq!(
        lacking.get("a", 1).await,
        Err(StoreError::NotFound("a".into()))
    );
    assert_eq!(lacking.delete("a").await, Ok(()));
    let short = answering(416, "InvalidRange").await;
    assert_eq!(
        short.get_range("a", 5..9).await,
        Err(StoreError::WrongBytes("a".into()))
    );
    // It never listens, and keeps its port from the servers below.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let absent = s3(
        &format!("s3://b?endpoint=http://{}", closed.local_addr().unwrap()),
        "key",
    );
    let stores = [
        (absent.unwrap(), "cannot be reached (Connection refused"),
        (answering(404, "NoSuchBucket").await, "no such bucket"),
        (
            answering(403, "SignatureDoesNotMatch").await,
            "AWS_SECRET_ACCESS_KEY",
        ),
        (
            answering(403, "AccessDenied").await,
            "denies access (HTTP 403 AccessDenied)",
        ),
        (answering(403, "InvalidObjectState").await, "Glacier"),
        (
            answering(400, "InvalidRequest").await,
            "AWS_CHECKSUM_ALGORITHM=sha256",
        ),
        (answering(403, "QuotaExceeded").await, "is full"),
        (answering(301, "PermanentRedirect").await, "?region="),
    ];
    for (store, expected) in stores {
        let (got, listed, deleted) =
            tokio::join!(store.get("a", 1), store.list("a"), store.delete("a"));
        for error in [got.unwrap_err(), listed.unwrap_err(), deleted.unwrap_err()] {
            let StoreError::Failed(text) = error else {
                panic!("{expected}: {error}");
            };
            assert!(text.contains(expected) && !text.contains("hush"), "{text}");
        }
    }
}

/// The image had no CA certificates, and the message told its operator to check the access keys.
#[test]
fn certificates_are_shipped_and_their_lack_is_not_blamed_on_the_keys() {
    let error = std::io::Error::other("No CA certificates were loaded from the system");
    let text = super::error::of_setup(super::Service::S3, &error);
    assert!(
        text.contains("ca-certificates") && !text.contains("AWS_"),
        "{text}"
    );
    let (_, image) = include_str!("../../../docs/deploy/Dockerfile")
        .rsplit_once("\nFROM ")
        .unwrap();
    for file in [image, include_str!("../../Cargo.toml")] {
        assert!(file.contains("ca-certificates"));
    }
}

/// R2 refuses a second write of a name within a second, in which all three tries of the library fell.
#[tokio::test]
async fn a_throttled_write_is_repeated_after_the_tries_of_the_library() {
    let store = answering_first(3, 429, "SlowDown").await;
    assert_eq!(store.put("settings", Bytes::new()).await, Ok(()));
}

#[test]
fn a_refused_deletion_within_a_batch_of_azure_has_its_status() {
    let source = "Bulk delete request failed for key a: Forbidden (code: 403)".into();
    let error = object_store::Error::Generic { store: "", source };
    let text = error::of_cloud(Service::Azure, &error);
    assert!(text.contains("denies access (HTTP 403)"), "{text}");
}

#[test]
fn each_fault_of_a_certificate_has_its_advice() {
    for (fault, advice) in [
        ("UnknownIssuer", "SSL_CERT_FILE"),
        ("BadSignature", "SSL_CERT_FILE"),
        ("Other(OtherError(CaUsedAsEndEntity))", "issue one"),
        ("certificate not valid for name", "write the endpoint"),
        ("certificate expired: verification time 9", "renew"),
    ] {
        let text = error::untrusted(&format!("invalid peer certificate: {fault}"));
        assert!(text.contains(advice), "{text}");
    }
}
