//! An open file, and its form for redb.

use std::fmt::Debug;
use std::io;

use redb::{BackendError, StorageBackend};

/// An open file of a [`Disk`](super::Disk). Every method fails with the error of the disk.
#[allow(clippy::len_without_is_empty, clippy::missing_errors_doc)]
pub trait DiskFile: Debug + Send + Sync + 'static {
    /// Its length in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Fills `out`, or fails.
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;

    /// Cuts it, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Makes all earlier writes durable.
    fn sync_data(&self) -> io::Result<()>;

    /// Writes all of `data`, or fails.
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()>;

    /// Tells it that its database was closed.
    fn close(&self) -> io::Result<()> {
        Ok(())
    }
}

/// A file as the storage of a redb database. It takes no locks, because a node locks its whole directory.
#[derive(Debug)]
pub struct Backend(pub Box<dyn DiskFile>);

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.len()?)
    }

    /// A damaged branch can name a page beyond the end of the file. That page is read as zeros, like a bad sector,
    /// because after an error redb would refuse every later call on the file. A cut header, at offset 0, stays an error.
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        match self.0.read(offset, out) {
            Err(error) if offset > 0 && error.kind() == io::ErrorKind::UnexpectedEof => out.fill(0),
            read => read?,
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.0.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.0.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.write(offset, data)?)
    }

    fn close(&self) -> Result<(), BackendError> {
        Ok(self.0.close()?)
    }
}
