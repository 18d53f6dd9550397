//! Zips the files of an assembly, and fails if one has changed since it was hashed. Start with `Assembly::archive`.

use std::io::{BufWriter, Cursor, Write};
use std::path::Path;

use cdkd_archive::zip_at;
use flate2::Crc;

use super::multipart::Content;
use super::{Assembly, File, MULTIPART_SIZE, Meter, OnProgress};
use crate::error::Result;
use crate::package::unusable;

/// How well archives are compressed, from 1 to 9.
const COMPRESSION_LEVEL: u32 = 6;

impl Assembly {
    /// Returns an archive of all files. A large one is written to an anonymous temporary file instead of memory.
    pub(super) fn archive(&self, report: OnProgress<'_>) -> Result<Box<dyn Content>> {
        if self.size() <= MULTIPART_SIZE {
            return Ok(Box::new(Cursor::new(self.zip_at(0, |_, _| true, report)?)));
        }
        let file = tempfile::tempfile().map_err(|error| unusable(&std::env::temp_dir(), &error))?;
        self.write_zip(&mut BufWriter::new(&file), 0, |_, _| true, report)?;
        Ok(Box::new(file))
    }

    /// Returns an archive of the wanted files, whose offsets assume that it is placed at `offset` in a longer file.
    pub(super) fn zip_at(
        &self,
        offset: u64,
        is_wanted: impl Fn(&str, &File) -> bool,
        report: OnProgress<'_>,
    ) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.write_zip(&mut bytes, offset, is_wanted, report)?;
        Ok(bytes)
    }

    fn write_zip(
        &self,
        out: &mut dyn Write,
        offset: u64,
        is_wanted: impl Fn(&str, &File) -> bool,
        report: OnProgress<'_>,
    ) -> Result<()> {
        let wanted = || self.files.iter().filter(|(name, file)| is_wanted(name, file));
        let mut meter =
            Meter { doing: "compressing", done: 0, total: wanted().map(|(_, file)| file.size).sum(), report };
        let entries = wanted().map(|(name, file)| (name.as_str(), file.mode, file));
        let zipped = zip_at(out, offset, COMPRESSION_LEVEL, entries, |file, writer| {
            file.copy_unchanged(&mut meter, writer)
        });
        zipped.map_err(|error| unusable(Path::new("the cloud assembly"), &error))
    }
}

impl File {
    /// Writes the content, and fails if it has changed since it was [hashed](Self::hash), because the key of the upload is derived from
    /// that hash.
    fn copy_unchanged(&self, meter: &mut Meter<'_>, writer: &mut dyn Write) -> std::io::Result<()> {
        let mut crc = Crc::new();
        let mut size = 0;
        self.read(meter, |piece| {
            crc.update(piece);
            size += piece.len() as u64;
            writer.write_all(piece)
        })?;

        if crc.sum() != self.crc || size != self.size {
            return Err(std::io::Error::other(format!(
                "`{}` changed after the command read it; run the command again when nothing writes to the file",
                self.path.display()
            )));
        }
        Ok(())
    }
}
