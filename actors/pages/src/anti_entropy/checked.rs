//! When each hour was last compared without a difference. A file keeps that, so that a node which restarts often still
//! reaches every hour.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::PathBuf;
use std::sync::Arc;

use spandrel_model::ids::{Bucket, UnixNanos};
use spandrel_runtime::Shared;

pub(super) struct CheckedHours {
    shared: Arc<Shared>,
    path: PathBuf,
    times: BTreeMap<Bucket, UnixNanos>,
}

impl CheckedHours {
    /// A file that cannot be read only makes the hours seem unchecked for longer.
    pub(super) async fn read(shared: Arc<Shared>, path: PathBuf) -> Self {
        let (disk, read) = (Arc::clone(&shared.env.disk), path.clone());
        let bytes = shared.env.block(move || disk.read(&read)).await;
        let text = String::from_utf8(bytes.unwrap_or_default()).unwrap_or_default();
        let times = text.lines().filter_map(|line| {
            let (bucket, at) = line.split_once(' ')?;
            Some((Bucket(bucket.parse().ok()?), UnixNanos(at.parse().ok()?)))
        });
        Self {
            times: times.collect(),
            shared,
            path,
        }
    }

    /// The time since which an hour is unchecked: its end, if it was never compared or the clock was wrong then.
    pub(super) fn since(&self, bucket: Bucket) -> UnixNanos {
        let now = self.shared.env.now();
        let checked = self.times.get(&bucket).filter(|at| **at <= now);
        checked.map_or_else(|| bucket.end(self.shared.storage.bucket_nanos), |at| *at)
    }

    /// Notes a comparison, and forgets the hours before `oldest`.
    pub(super) async fn note(&mut self, bucket: Bucket, oldest: Bucket) {
        self.times.insert(bucket, self.shared.env.now());
        self.times = self.times.split_off(&oldest);
        let mut text = String::new();
        for (bucket, at) in &self.times {
            let _ = writeln!(text, "{} {}", bucket.0, at.0);
        }
        let (disk, path) = (Arc::clone(&self.shared.env.disk), self.path.clone());
        let write = move || disk.write_atomically(&path, text.as_bytes());
        if let Err(error) = self.shared.env.block(write).await {
            tracing::warn!(%error, "the time of a comparison cannot be noted on disk");
        }
    }
}
