//! Creates an archive from the app's last one: S3 copies its content, and only the changed files and a new zip directory
//! are appended. Start with `try_appending_to_last_archive`.

use std::io::Cursor;

use aws_sdk_s3::primitives::DateTime;
use cdkd_core::assembly::archive::zip;
use cdkd_core::assembly::archive::zip::{Method, ZipEntry, ZipIndex};

use super::multipart::CopiedStart;
use super::{Assembly, File, OnProgress};
use crate::Client;
use crate::error::Result;

/// The smallest part of a multipart upload, except for the last one, and the largest (Amazon S3 User Guide, "Amazon S3
/// multipart upload limits").
const SMALLEST_PART: u64 = 5 << 20;
const LARGEST_PART: u64 = 5 << 30;
/// The limits of the classic zip format. Beyond them an archive is Zip64 (PKWARE's APPNOTE, section 4.3.14), and is always uploaded whole.
const LARGEST_OFFSET: u64 = u32::MAX as u64;
const MAX_FILES: usize = u16::MAX as usize;

/// An archive that was uploaded for the same app before.
struct EarlierArchive {
    key: String,
    index: ZipIndex,
    /// Where the content of its files ends, and its zip directory begins.
    directory_offset: u64,
}

impl Client {
    /// Tries to create the object `key` from a copy of the app's last archive, so that only new files are sent. Returns false if that is
    /// not worthwhile, or if a request fails.
    pub(super) async fn try_appending_to_last_archive(
        &self,
        bucket: &str,
        key: &str,
        app_folder: &str,
        assembly: &Assembly,
        report: OnProgress<'_>,
    ) -> Result<bool> {
        // S3 copies no part below `SMALLEST_PART`, and `appendix_to_archive` requires that half of the copied bytes are
        // reused. An assembly this small could hardly reach that, so the last archive is not even looked up.
        if assembly.size() <= SMALLEST_PART / 2 {
            return Ok(false);
        }
        let Some(earlier) = self.last_archive(bucket, app_folder).await else { return Ok(false) };
        let Some(appendix) =
            assembly.appendix_to_archive(&earlier.index, earlier.directory_offset, report)?
        else {
            return Ok(false);
        };

        let start = CopiedStart { source_key: &earlier.key, length: earlier.directory_offset };
        let uploaded =
            self.upload_parts(bucket, key, Some(start), Box::new(Cursor::new(appendix)), report).await;
        Ok(uploaded.is_ok())
    }

    /// Returns the newest archive of an app, or `None` if there is none or it cannot be read.
    async fn last_archive(&self, bucket: &str, app_folder: &str) -> Option<EarlierArchive> {
        let list = self.s3.list_objects_v2().bucket(bucket).prefix(format!("{app_folder}/"));
        let listed = list.expected_bucket_owner(&self.account).send().await.ok()?;
        let newest =
            listed.contents().iter().max_by_key(|object| object.last_modified().map(DateTime::secs))?;
        let key = newest.key()?;
        let size = u64::try_from(newest.size()?).ok()?;

        // The end of an archive says where its directory begins. A long directory needs a second read.
        let read_from = async |offset: u64| {
            let get = self.s3.get_object().bucket(bucket).key(key).range(format!("bytes={offset}-"));
            let object = get.expected_bucket_owner(&self.account).send().await.ok()?;
            Some(object.body.collect().await.ok()?.into_bytes())
        };
        let tail = read_from(size.saturating_sub(zip::TAIL)).await?;
        let directory = zip::locate_directory(&tail, size).ok()?;
        let tail_has_directory = directory.fits_in_tail(tail.len() as u64);
        let tail = if tail_has_directory { tail } else { read_from(directory.offset).await? };
        let index = zip::read_directory(&tail, size).ok()?;
        Some(EarlierArchive { key: key.to_owned(), index, directory_offset: directory.offset })
    }
}

impl Assembly {
    /// Returns the bytes to append to the first `offset` bytes of an earlier archive, so that the result is an archive of this assembly.
    /// `offset` is where the directory of the `earlier` archive begins. Its outdated files stay in the result, but are no longer listed.
    /// Returns `None` if less than half of the earlier archive can be reused, or if a size limit prevents it.
    fn appendix_to_archive(
        &self,
        earlier: &ZipIndex,
        offset: u64,
        report: OnProgress<'_>,
    ) -> Result<Option<Vec<u8>>> {
        let reused_entries: Vec<&ZipEntry> = self
            .files
            .iter()
            .filter(|(name, file)| file.is_in(name, earlier))
            .filter_map(|(name, _)| earlier.get(name))
            .collect();
        let reused_bytes: u64 = reused_entries.iter().map(|entry| entry.compressed_size).sum();

        let can_be_copied_as_one_part = (SMALLEST_PART..=LARGEST_PART).contains(&offset);
        let is_mostly_outdated = reused_bytes < offset / 2;
        let needs_zip64 = self.files.len() >= MAX_FILES;
        if !can_be_copied_as_one_part || is_mostly_outdated || needs_zip64 {
            return Ok(None);
        }
        let mut bytes = self.zip_at(offset, |name, file| !file.is_in(name, earlier), report)?;

        // `bytes` is now a zip of the new files. Its directory is cut off, and replaced by one that also lists the kept files.
        let size = offset + bytes.len() as u64;
        let new_directory = zip::locate_directory(&bytes, size)?;
        if size >= LARGEST_OFFSET {
            return Ok(None);
        }
        let added = zip::read_directory(&bytes, size)?;
        bytes.truncate(usize::try_from(new_directory.offset - offset).unwrap_or(usize::MAX));
        let entries: Vec<&ZipEntry> =
            reused_entries.into_iter().chain(added.entries()).chain(added.folders()).collect();
        let directory: Vec<u8> = entries.iter().flat_map(|entry| directory_entry(entry)).collect();
        bytes.extend(&directory);
        bytes.extend(end_of_directory(entries.len(), directory.len(), new_directory.offset));
        Ok(Some(bytes))
    }
}

impl File {
    /// Whether an archive already has this file, with the same content and mode.
    fn is_in(&self, name: &str, archive: &ZipIndex) -> bool {
        let Some(entry) = archive.get(name) else { return false };
        let has_same_content = entry.crc == self.crc && entry.size == self.size;
        let has_same_mode = entry.mode & 0o777 == self.mode && !entry.link;
        has_same_content && has_same_mode
    }
}

/// Returns a record of the central directory (PKWARE's APPNOTE, section 4.3.12).
fn directory_entry(entry: &ZipEntry) -> Vec<u8> {
    let as_u32_bytes = |number: u64| u32::try_from(number).unwrap_or(u32::MAX).to_le_bytes();
    // In the zip format, the method 0 is "stored" and 8 is "deflated".
    let method: u16 = if entry.method == Method::Stored { 0 } else { 8 };
    let name_length = u16::try_from(entry.path.len()).unwrap_or(u16::MAX);
    // Written on Unix. The sizes follow the content of the file, and the name is in UTF-8.
    let mut record = b"PK\x01\x02\x14\x03\x14\x00\x08\x08".to_vec();
    record.extend(method.to_le_bytes());
    // The oldest date that the format allows: midnight of 1980-01-01.
    record.extend([0, 0, 0x21, 0]);
    record.extend(entry.crc.to_le_bytes());
    record.extend(as_u32_bytes(entry.compressed_size));
    record.extend(as_u32_bytes(entry.size));
    record.extend(name_length.to_le_bytes());
    // There are no extra fields and comments, and only one disk.
    record.extend([0; 8]);
    record.extend((entry.mode << 16).to_le_bytes());
    record.extend(as_u32_bytes(entry.offset));
    record.extend(entry.path.as_bytes());
    record
}

/// Returns the record at the end of an archive (PKWARE's APPNOTE, section 4.3.16).
fn end_of_directory(entry_count: usize, directory_length: usize, offset: u64) -> Vec<u8> {
    let entry_count = u16::try_from(entry_count).unwrap_or(u16::MAX).to_le_bytes();
    let mut record = b"PK\x05\x06\0\0\0\0".to_vec();
    record.extend(entry_count);
    record.extend(entry_count);
    record.extend(u32::try_from(directory_length).unwrap_or(u32::MAX).to_le_bytes());
    record.extend(u32::try_from(offset).unwrap_or(u32::MAX).to_le_bytes());
    record.extend([0, 0]);
    record
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;

    use super::*;

    /// Writes files into a new folder.
    fn folder(name: &str, files: &[(&str, &[u8])]) -> PathBuf {
        let folder = std::env::temp_dir().join(format!("cdkd-upload-{}-{name}", std::process::id()));
        for (file, content) in files {
            let path = folder.join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        folder
    }

    /// Bytes that cannot be compressed.
    fn noise(length: usize, mut seed: u32) -> Vec<u8> {
        let next = |_| {
            seed = seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            (seed >> 24) as u8
        };
        (0..length).map(next).collect()
    }

    #[test]
    fn only_new_files_follow_the_earlier_archive() {
        let large = noise(6 << 20, 1);
        let manifest = br#"{"artifacts":{"Web":{"type":"aws:cloudformation:stack"}}}"#;
        let assets =
            br#"{"files":{"a":{"source":{"path":"asset.1"}},"b":{"source":{"path":"asset.2.zip"}}}}"#;
        let common: &[(&str, &[u8])] =
            &[("manifest.json", manifest), ("Web.assets.json", assets), ("asset.1/large.bin", &large)];
        let first =
            folder("a", &[common, &[("Web.template.json", b"{}"), ("asset.0.zip", b"left over")]].concat());
        let second =
            folder("b", &[common, &[("Web.template.json", b"{\"A\":1}"), ("asset.2.zip", b"new")]].concat());
        let first = Assembly::open(&first).unwrap();
        let second = Assembly::open(&second).unwrap();
        assert!(!first.files.contains_key("asset.0.zip"), "nothing refers to it");
        assert_eq!(first.app, second.app);
        assert_ne!(first.key(), second.key());

        let earlier = first.zip_at(0, |_, _| true, &|_, _, _| ()).unwrap();
        let directory = zip::locate_directory(&earlier, earlier.len() as u64).unwrap();
        let index = zip::read_directory(&earlier, earlier.len() as u64).unwrap();
        let rest = second.appendix_to_archive(&index, directory.offset, &|_, _, _| ()).unwrap().unwrap();
        assert!(rest.len() < 2000, "{} bytes are sent", rest.len());

        let start = usize::try_from(directory.offset).unwrap();
        let whole = [&earlier[..start], &rest].concat();
        let archive = zip::read_directory(&whole, whole.len() as u64).unwrap();
        assert_eq!(archive.entries().count(), second.files.len());
        for (name, file) in &second.files {
            let entry = archive.get(name).unwrap();
            let (from, length) = archive.entry_range(entry);
            let range = usize::try_from(from).unwrap()..usize::try_from(from + length).unwrap();
            assert_eq!(entry.mode & 0o777, file.mode, "{name}");
            if file.size < 1000 {
                assert_eq!(
                    zip::inflate(entry, &whole[range]).unwrap(),
                    fs::read(&file.path).unwrap(),
                    "{name}"
                );
            }
        }
        for file in first.files.values().chain(second.files.values()) {
            let _removed = fs::remove_file(&file.path);
        }
    }
}
