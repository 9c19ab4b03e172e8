//! The files of an export. They are written in a hidden directory and under other endings, so that no tool takes them
//! for finished, even after a crash.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufWriter, ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use spandrel_api::files::otlp_line;
use spandrel_api::time::format_second;
use spandrel_model::ids::{TenantId, UnixNanos};

use super::Format;
use super::parquet::ParquetFile;
use crate::commands::transfer::limits::{FILE_SPAN_BYTES, OPEN_FILES};

const UNFINISHED: &str = "partial";

/// The directory of a finished export. The prefix keeps a tenant such as `..` inside `out`.
pub(super) fn finished(out: &Path, tenant: &TenantId) -> PathBuf {
    out.join(format!("tenant={tenant}"))
}

/// An export that is being written. Dropping it deletes what is unfinished.
pub(super) struct Directory {
    format: Format,
    hidden: PathBuf,
    target: PathBuf,
    /// The file that was used last comes last.
    open: Vec<OpenFile>,
    /// The unfinished names of all files, by date.
    files: BTreeMap<String, Vec<PathBuf>>,
}

struct OpenFile {
    date: String,
    span_bytes: usize,
    writer: Writer,
}

enum Writer {
    Parquet(Box<ParquetFile>),
    Otlp(BufWriter<File>),
}

impl OpenFile {
    fn write(&mut self, traces_data: Bytes) -> anyhow::Result<()> {
        self.span_bytes += traces_data.len();
        match &mut self.writer {
            Writer::Parquet(file) => file.write(traces_data),
            Writer::Otlp(file) => Ok(file.write_all(&otlp_line(&traces_data))?),
        }
    }

    fn close(self) -> anyhow::Result<()> {
        let file = match self.writer {
            Writer::Parquet(file) => file.finish()?,
            Writer::Otlp(file) => file.into_inner()?,
        };
        Ok(file.sync_all()?)
    }
}

impl Directory {
    pub(super) fn begin(out: &Path, tenant: &TenantId, format: Format) -> anyhow::Result<Self> {
        let target = finished(out, tenant);
        ensure!(
            target.symlink_metadata().is_err(),
            "{} exists, and exports are neither replaced nor mixed; delete it, or name another --out",
            target.display()
        );
        fs::create_dir_all(out).with_context(|| format!("--out {}", out.display()))?;
        let hidden = out.join(format!(".{UNFINISHED}-{tenant}"));
        match fs::create_dir(&hidden) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => bail!(
                "{} belongs to another export that runs or was killed; delete it once that has ended",
                hidden.display()
            ),
            created => created.with_context(|| format!("--out {}", out.display()))?,
        }
        Ok(Self {
            format,
            hidden,
            target,
            open: Vec::new(),
            files: BTreeMap::new(),
        })
    }

    /// Writes spans of a trace with this start.
    pub(super) fn write(&mut self, start: UnixNanos, traces_data: Bytes) -> anyhow::Result<()> {
        let written = self.try_write(start, traces_data);
        written.with_context(|| format!("writing {}", self.target.display()))
    }

    fn try_write(&mut self, start: UnixNanos, traces_data: Bytes) -> anyhow::Result<()> {
        let time = format_second(start);
        let date = time.split('T').next().unwrap_or_default();
        let mut file = match self.open.iter().position(|file| file.date == date) {
            Some(at) => self.open.remove(at),
            None => self.create(date)?,
        };
        file.write(traces_data)?;
        if file.span_bytes >= FILE_SPAN_BYTES {
            return file.close();
        }
        self.open.push(file);
        Ok(())
    }

    fn create(&mut self, date: &str) -> anyhow::Result<OpenFile> {
        if self.open.len() >= OPEN_FILES {
            self.open.remove(0).close()?;
        }
        let folder = self.hidden.join(format!("date={date}"));
        fs::create_dir_all(&folder)?;
        let files = self.files.entry(date.to_owned()).or_default();
        let ending = match self.format {
            Format::Parquet => "parquet",
            Format::Otlp => "jsonl",
        };
        let path = folder.join(format!("{}.{ending}.{UNFINISHED}", files.len()));
        let file = File::create_new(&path)?;
        files.push(path);
        Ok(OpenFile {
            date: date.to_owned(),
            span_bytes: 0,
            writer: match self.format {
                Format::Parquet => Writer::Parquet(Box::new(ParquetFile::new(file)?)),
                Format::Otlp => Writer::Otlp(BufWriter::new(file)),
            },
        })
    }

    /// Gives the files their names. An export without spans leaves nothing.
    pub(super) fn finish(mut self) -> anyhow::Result<()> {
        let finished = self.try_finish();
        finished.with_context(|| format!("writing {}", self.target.display()))
    }

    fn try_finish(&mut self) -> anyhow::Result<()> {
        self.open.drain(..).try_for_each(OpenFile::close)?;
        for files in self.files.values() {
            for path in files {
                fs::rename(path, path.with_extension(""))?;
            }
            if let Some(folder) = files.first().and_then(|path| path.parent()) {
                File::open(folder)?.sync_all()?;
            }
        }
        if !self.files.is_empty() {
            // This fails if another export has filled the target meanwhile.
            fs::rename(&self.hidden, &self.target)?;
        }
        Ok(())
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        // It is gone after a success. If it stays, the next export names it.
        let _ = fs::remove_dir_all(&self.hidden);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<_> = names.collect();
        names.sort();
        names
    }

    #[test]
    fn files_appear_together_and_inside_the_directory() {
        let (parent, tenant) = (tempfile::tempdir().unwrap(), "..".parse().unwrap());
        let out = parent.path().join("out");
        let begin = || Directory::begin(&out, &tenant, Format::Otlp);
        let written = || {
            let mut directory = begin().unwrap();
            for day in [0, 1, 0, 2, 3, 1] {
                let start = UnixNanos(day * 86_400 * UnixNanos::PER_SECOND);
                directory.write(start, Bytes::new()).unwrap();
            }
            directory
        };
        let unfinished = written();
        assert!(begin().is_err_and(|error| error.to_string().contains("another export")));
        drop(unfinished);
        assert_eq!(names(&out), [""; 0]);

        written().finish().unwrap();
        assert_eq!(names(parent.path()), ["out"]);
        assert_eq!(names(&out), ["tenant=.."]);
        assert_eq!(names(&out.join("tenant=../date=1970-01-01")), ["0.jsonl"]);
        assert_eq!(
            names(&out.join("tenant=../date=1970-01-02")),
            ["0.jsonl", "1.jsonl"]
        );
        assert!(begin().is_err_and(|error| error.to_string().contains("neither replaced")));
    }
}
