//! Handles bad sectors. After the first read error redb refuses every later call on the file, so one bad sector would
//! make the whole journal unusable. Unreadable sectors are therefore returned as zeros: redb and the checksums of
//! frames and pages then report damage only for the affected data.

use std::io;
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::io::Errno;

use super::DiskFile;
use crate::limits::MAX_BAD_SECTORS;

/// Bytes that a disk reads as a unit.
const SECTOR_BYTES: u64 = 4_096;

/// True when the file has these bytes but the disk cannot read them.
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::IO)
}

/// Counts the bad sectors found in an open file. With more than [`MAX_BAD_SECTORS`] the disk itself has failed, and
/// the file must not be treated as merely damaged.
#[derive(Debug, Default)]
pub(super) struct BadSectors(AtomicU32);

impl BadSectors {
    /// Reads from a file; unreadable sectors become zeros.
    pub(super) fn read(&self, file: &dyn DiskFile, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let read = file.read(offset, out);
        if read.is_ok() {
            return read;
        }
        // A retry may succeed.
        match file.read(offset, out) {
            Err(error) if is_unreadable(&error) => self.read_by_sector(file, offset, out),
            read => read,
        }
    }

    fn read_by_sector(
        &self,
        file: &dyn DiskFile,
        mut offset: u64,
        mut out: &mut [u8],
    ) -> io::Result<()> {
        while !out.is_empty() {
            let left = SECTOR_BYTES - offset % SECTOR_BYTES;
            let left = usize::try_from(left).unwrap_or(usize::MAX);
            let (sector, rest) = out.split_at_mut(left.min(out.len()));
            if let Err(error) = file.read(offset, sector) {
                let met = self.0.fetch_add(1, Ordering::Relaxed);
                if !is_unreadable(&error) || met >= MAX_BAD_SECTORS {
                    return Err(error);
                }
                tracing::error!(offset, %error, "bad sector: its content is lost and reads as zeros");
                sector.fill(0);
            }
            offset += sector.len() as u64;
            out = rest;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::disk::{Disk, SimulatedDisk};

    #[test]
    fn a_bad_sector_reads_as_zeros_and_a_failed_disk_as_an_error() {
        let disk = SimulatedDisk::new(1);
        let path = Path::new("/file");
        let file = disk.create(path).unwrap();
        let sectors = u64::from(MAX_BAD_SECTORS) + 2;
        let bytes = vec![7; usize::try_from(sectors * SECTOR_BYTES).unwrap()];
        file.write(0, &bytes).unwrap();
        assert!(disk.spoil(path, SECTOR_BYTES + 5));

        let bad = BadSectors::default();
        let mut read = vec![1; 3 * 4_096];
        bad.read(file.as_ref(), 100, &mut read).unwrap();
        let zeros = 4_096 - 100..2 * 4_096 - 100;
        for (at, byte) in read.iter().enumerate() {
            assert_eq!(*byte, if zeros.contains(&at) { 0 } else { 7 }, "{at}");
        }

        for sector in 0..sectors {
            assert!(disk.spoil(path, sector * SECTOR_BYTES));
        }
        let mut all = bytes.clone();
        let failed = bad.read(file.as_ref(), 0, &mut all).unwrap_err();
        assert!(is_unreadable(&failed));
    }
}
