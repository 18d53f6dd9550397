//! Zips a cloud assembly and uploads it to the uploads bucket, sending as few bytes as possible.
//!
//! Most of an assembly's size is assets, and few of them change between two deploys. `Client::upload_below` uses that
//! in two ways:
//!
//! - Each large asset becomes an archive of its own, which is uploaded only once ([`parts`]). The other files form the
//!   *main archive*. An older installation cannot read separate assets, and gets all files in the main archive.
//! - For a large main archive, S3 copies the content of the app's last one, and only the changed files and a new zip
//!   directory are appended.
//!
//! In the module `parts`, a *part* is the archive of one asset. In this file, it is a piece of an S3 multipart upload.

mod files;
mod parts;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead as _, BufReader, BufWriter, Cursor, Read, Seek, Write};
use std::path::{Path, PathBuf};

use aws_sdk_s3::primitives::{ByteStream, DateTime};
use aws_sdk_s3::types::{CompletedMultipartUpload, CompletedPart};
use cdkd_archive::{FOLDER, LINK, mode_of, zip_at};
use cdkd_core::assembly::archive::zip;
use cdkd_core::assembly::archive::zip::{Method, ZipEntry, ZipIndex};
use cdkd_core::digest::Digest;
use cdkd_core::json::to_utf8;
use cdkd_http::Failure;
use flate2::Crc;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use serde_json::Value;

use crate::Client;
use crate::error::{Error, Result};
use crate::package::unusable;
use crate::session::time_limits::for_upload;

/// How well archives are compressed, from 1 to 9.
const COMPRESSION_LEVEL: u32 = 6;
/// The smallest part of a multipart upload, except for the last one, and the largest (Amazon S3 User Guide, "Amazon S3
/// multipart upload limits").
const SMALLEST_PART: u64 = 5 << 20;
const LARGEST_PART: u64 = 5 << 30;
/// The limits of the classic zip format. Beyond them an archive is Zip64 (PKWARE's APPNOTE, section 4.3.14), and is always uploaded whole.
const LARGEST_OFFSET: u64 = u32::MAX as u64;
const MAX_FILES: usize = u16::MAX as usize;

/// An assembly up to this size is always uploaded, because asking S3 whether it has it would take as long.
const ALWAYS_UPLOADED_SIZE: u64 = 64 << 10;

/// A larger archive is sent as an S3 multipart upload, in pieces of this size, several at once.
const MULTIPART_SIZE: u64 = 8 << 20;
const PARTS_AT_ONCE: usize = 4;

/// Receives the current activity, how many bytes of it are done, and how many there are.
pub type OnProgress<'a> = &'a (dyn Fn(&str, u64, u64) + Sync);

/// The bytes of an upload.
trait Content: Read + Seek + Send {
    /// Returns the number of bytes, and rewinds to the start.
    fn size(&mut self) -> Result<u64> {
        let size = self.seek(std::io::SeekFrom::End(0)).and_then(|size| self.rewind().map(|()| size));
        size.map_err(|error| unusable(Path::new("the archive"), &error))
    }

    fn next_part(&mut self) -> Result<Vec<u8>> {
        let mut part = Vec::new();
        Read::take(self, MULTIPART_SIZE)
            .read_to_end(&mut part)
            .map_err(|error| unusable(Path::new("the archive"), &error))?;
        Ok(part)
    }
}

impl<T: Read + Seek + Send> Content for T {}

/// Counts the bytes of one activity, such as hashing, and reports them as its progress.
struct Meter<'a> {
    doing: &'static str,
    done: u64,
    total: u64,
    report: OnProgress<'a>,
}

impl Meter<'_> {
    fn add(&mut self, bytes: usize) {
        self.done += bytes as u64;
        (self.report)(self.doing, self.done, self.total);
    }
}

/// An archive that was uploaded for the same app before.
struct EarlierArchive {
    key: String,
    index: ZipIndex,
    /// Where the content of its files ends, and its zip directory begins.
    directory_offset: u64,
}

/// The first bytes of another object, which S3 copies to the start of a multipart upload.
#[derive(Clone, Copy)]
struct CopiedStart<'k> {
    source_key: &'k str,
    length: u64,
}

/// A cloud assembly on this machine. `parts` also uses this type for the files of one large asset, which are zipped in
/// the same way.
#[derive(Clone, Debug)]
pub struct Assembly {
    /// The files by their paths in the assembly.
    files: BTreeMap<String, File>,
    /// The folder of the app's archives in the bucket: a digest of the artifact ids of its stacks. For a separate asset, it is `assets`.
    app: String,
}

#[derive(Clone, Debug)]
struct File {
    path: PathBuf,
    /// The content of a file that the client has generated, and that has no `path`.
    generated: Option<Vec<u8>>,
    mode: u32,
    size: u64,
    crc: u32,
}

impl File {
    /// Describes a file, without its checksum yet. `special_mode` is the mode of a symbolic link or an empty folder.
    fn new(path: PathBuf, special_mode: Option<u32>) -> std::io::Result<Self> {
        let (mode, size) = match special_mode {
            Some(mode) => (mode, 0),
            None => (mode_of(&path).map_err(std::io::Error::other)?, fs::metadata(&path)?.len()),
        };
        Ok(Self { path, generated: None, mode, size, crc: 0 })
    }

    /// Passes the content on piece by piece.
    fn read(
        &self,
        meter: &mut Meter<'_>,
        mut on_piece: impl FnMut(&[u8]) -> std::io::Result<()>,
    ) -> std::io::Result<()> {
        if let Some(content) = &self.generated {
            return on_piece(content);
        }
        match self.mode {
            FOLDER => return Ok(()),
            LINK => return on_piece(fs::read_link(&self.path)?.as_os_str().as_encoded_bytes()),
            _ => {}
        }
        let mut content = BufReader::with_capacity(1 << 16, fs::File::open(&self.path)?);
        loop {
            let piece = content.fill_buf()?;
            let length = piece.len();
            if length == 0 {
                return Ok(());
            }
            on_piece(piece)?;
            content.consume(length);
            meter.add(length);
        }
    }

    /// Reads the content, and sets `size` and `crc`.
    fn hash(&mut self, meter: &mut Meter<'_>) -> std::io::Result<()> {
        let mut crc = Crc::new();
        let mut size = 0;
        self.read(meter, |piece| {
            crc.update(piece);
            size += piece.len() as u64;
            Ok(())
        })?;
        self.size = size;
        self.crc = crc.sum();
        Ok(())
    }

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

    /// Whether an archive already has this file, with the same content and mode.
    fn is_in(&self, name: &str, archive: &ZipIndex) -> bool {
        let Some(entry) = archive.get(name) else { return false };
        let has_same_content = entry.crc == self.crc && entry.size == self.size;
        let has_same_mode = entry.mode & 0o777 == self.mode && !entry.link;
        has_same_content && has_same_mode
    }
}

impl Assembly {
    /// Reads the folder of a cloud assembly. Assets of earlier versions of the app, which CDK leaves there, are left out.
    ///
    /// # Errors
    /// Fails with `FileUnusable` if a file cannot be read, and with `AssemblyTooLarge` before any is.
    pub fn open(folder: &Path) -> Result<Self> {
        Self::open_telling(folder, &|_, _, _| ())
    }

    /// Like [`Assembly::open`], and also reports its progress.
    ///
    /// # Errors
    /// Fails as [`Assembly::open`].
    pub fn open_telling(folder: &Path, report: OnProgress<'_>) -> Result<Self> {
        Self::open_for(folder, None, report)
    }

    /// Like [`Assembly::open_telling`]. If `asset_manifests` is given, only the assets that these manifests name are read. The manifests
    /// are given as paths in the assembly.
    ///
    /// # Errors
    /// Fails as [`Assembly::open`].
    pub fn open_for(
        folder: &Path,
        asset_manifests: Option<&BTreeSet<String>>,
        report: OnProgress<'_>,
    ) -> Result<Self> {
        let mut files = BTreeMap::new();
        for (name, (path, special_mode)) in files::to_upload(folder, asset_manifests)? {
            let file = File::new(path.clone(), special_mode).map_err(|error| unusable(&path, &error))?;
            files.insert(name, file);
        }

        let mut meter =
            Meter { doing: "hashing", done: 0, total: files.values().map(|file| file.size).sum(), report };
        // The templates are hashed before the slow assets, so that they are captured as the caller has just checked them.
        let (assets, documents): (Vec<_>, Vec<_>) =
            files.iter_mut().partition(|(name, _)| asset_in(name).is_some());
        for (_, file) in documents.into_iter().chain(assets) {
            file.hash(&mut meter).map_err(|error| unusable(&file.path, &error))?;
        }
        Ok(Self { files, app: app_digest(folder) })
    }

    /// Returns the key under which the assembly is uploaded. It depends only on `app` and on the name, mode, size and CRC of each file.
    fn key(&self) -> String {
        let files = self.files.iter();
        let files =
            files.map(|(name, File { mode, size, crc, .. })| format!("{name}\0{mode}\0{size}\0{crc}\n"));
        format!("{}/{}.zip", self.app, Digest::compute(files.collect::<String>().as_bytes()))
    }

    fn size(&self) -> u64 {
        self.files.values().map(|file| file.size).sum()
    }

    /// Returns an archive of the wanted files, whose offsets assume that it is placed at `offset` in a longer file.
    fn zip_at(
        &self,
        offset: u64,
        is_wanted: impl Fn(&str, &File) -> bool,
        report: OnProgress<'_>,
    ) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.write_zip(&mut bytes, offset, is_wanted, report)?;
        Ok(bytes)
    }

    /// Returns an archive of all files. A large one is written to an anonymous temporary file instead of memory.
    fn archive(&self, report: OnProgress<'_>) -> Result<Box<dyn Content>> {
        if self.size() <= MULTIPART_SIZE {
            return Ok(Box::new(Cursor::new(self.zip_at(0, |_, _| true, report)?)));
        }
        let file = tempfile::tempfile().map_err(|error| unusable(&std::env::temp_dir(), &error))?;
        self.write_zip(&mut BufWriter::new(&file), 0, |_, _| true, report)?;
        Ok(Box::new(file))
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

/// Returns a short digest of the artifact ids of the stacks in an assembly. It identifies the app across its versions.
fn app_digest(folder: &Path) -> String {
    let manifest = to_utf8(fs::read(folder.join("manifest.json")).unwrap_or_default());
    let manifest: Value = serde_json::from_slice(&manifest).unwrap_or_default();

    let artifacts = manifest["artifacts"].as_object().into_iter().flatten();
    let stacks = artifacts.filter(|(_, artifact)| artifact["type"] == "aws:cloudformation:stack");
    let mut stack_ids: Vec<&str> = stacks.map(|(id, _)| id.as_str()).collect();
    stack_ids.sort_unstable();

    let digest = Digest::compute(stack_ids.join("/").as_bytes()).to_string();
    digest.chars().take(16).collect()
}

/// Returns the name of the asset to which a file of an assembly belongs, such as `asset.4f6eb0fd.zip`.
fn asset_in(name: &str) -> Option<&str> {
    name.split('/').find(|part| part.starts_with("asset."))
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

impl Client {
    /// Returns the address to which [`Client::upload`] uploads an assembly that is one archive. An assembly whose large assets
    /// are uploaded separately gets another address, which only [`Client::upload`] returns.
    pub fn address_of(&self, assembly: &Assembly) -> String {
        format!("s3://{}/{}", self.bucket("uploads"), assembly.key())
    }

    /// Uploads an assembly, and returns its address for the input of a deploy. Nothing large is sent that is there already.
    ///
    /// # Errors
    /// Fails if the bucket for uploads refuses it.
    pub async fn upload(&self, assembly: &Assembly) -> Result<String> {
        self.upload_below("", assembly, &|_, _, _| ()).await
    }

    /// Like [`Client::upload`], below a prefix of the bucket, and reports its progress.
    ///
    /// # Errors
    /// Fails as [`Client::upload`].
    pub async fn upload_below(
        &self,
        prefix: &str,
        assembly: &Assembly,
        report: OnProgress<'_>,
    ) -> Result<String> {
        // The large assets go first, if the installation accepts them separately. The remaining files become the main archive.
        let without_large_assets = Box::pin(self.upload_assets(prefix, assembly, report)).await?;
        let assembly = without_large_assets.as_ref().unwrap_or(assembly);

        let bucket = self.bucket("uploads");
        let key = format!("{prefix}{}", assembly.key());
        let address = format!("s3://{bucket}/{key}");
        let head_request =
            self.s3.head_object().bucket(&bucket).key(&key).expected_bucket_owner(&self.account);
        if assembly.size() > ALWAYS_UPLOADED_SIZE && head_request.send().await.is_ok() {
            return Ok(address);
        }

        let app_folder = format!("{prefix}{}", assembly.app);
        let is_uploaded =
            self.try_appending_to_last_archive(&bucket, &key, &app_folder, assembly, report).await?;
        if !is_uploaded {
            self.put(&bucket, &key, assembly.archive(report)?, report).await?;
        }
        Ok(address)
    }

    /// Tries to create the object `key` from a copy of the app's last archive, so that only new files are sent. Returns false if that is
    /// not worthwhile, or if a request fails.
    async fn try_appending_to_last_archive(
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

    /// Uploads a zipped assembly as it is, and returns its address.
    ///
    /// # Errors
    /// Fails as [`Client::upload`].
    pub async fn upload_zip(&self, zip: Vec<u8>) -> Result<String> {
        self.upload_zip_below("", zip, &|_, _, _| ()).await
    }

    /// Returns the address to which [`Client::upload_zip`] uploads an archive.
    pub fn address_of_zip(&self, zip: &[u8]) -> String {
        format!("s3://{}/{}.zip", self.bucket("uploads"), Digest::compute(zip))
    }

    /// Like [`Client::upload_zip`], below a prefix of the bucket, and reports its progress.
    ///
    /// # Errors
    /// Fails as [`Client::upload`].
    pub async fn upload_zip_below(
        &self,
        prefix: &str,
        zip: Vec<u8>,
        report: OnProgress<'_>,
    ) -> Result<String> {
        let bucket = self.bucket("uploads");
        let key = format!("{prefix}{}.zip", Digest::compute(&zip));
        self.put(&bucket, &key, Box::new(Cursor::new(zip)), report).await?;
        Ok(format!("s3://{bucket}/{key}"))
    }

    /// Writes an object, with a multipart upload if it is large.
    async fn put(
        &self,
        bucket: &str,
        key: &str,
        mut body: Box<dyn Content>,
        report: OnProgress<'_>,
    ) -> Result<()> {
        let size = body.size()?;
        if size > MULTIPART_SIZE {
            return self.upload_parts(bucket, key, None, body, report).await;
        }
        report("uploading", 0, size);
        let put = self.s3.put_object().bucket(bucket).key(key).expected_bucket_owner(&self.account);
        let whole = body.next_part()?;
        let limits = for_upload(whole.len());
        let sent = put.body(ByteStream::from(whole)).customize().config_override(limits).send().await;
        sent.map(drop).map_err(|error| {
            self.explain(Failure::from_sdk(&error), &format!("upload the assembly to `{bucket}`"))
        })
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

    /// Creates an object with a multipart upload: first `copied_start`, if there is one, and then `new_content`.
    async fn upload_parts(
        &self,
        bucket: &str,
        key: &str,
        copied_start: Option<CopiedStart<'_>>,
        mut new_content: Box<dyn Content>,
        report: OnProgress<'_>,
    ) -> Result<()> {
        let doing = &format!("upload the assembly to `{bucket}`");
        let create = self.s3.create_multipart_upload().bucket(bucket).key(key);
        let created = create.expected_bucket_owner(&self.account).send().await;
        let created = created.map_err(|error| self.explain(Failure::from_sdk(&error), doing))?;
        let id = created.upload_id.unwrap_or_default();
        let upload = &MultipartUpload { s3: &self.s3, bucket, key, id, doing };

        let copied = async {
            match copied_start {
                Some(start) => upload.copy_first_part(start).await.map(Some),
                None => Ok(None),
            }
        };

        let total = new_content.size()?;
        let mut meter = Meter { doing: "uploading", done: 0, total, report };
        meter.add(0);

        // Each part is read only when its upload starts, to save memory.
        let first_number: i32 = if copied_start.is_some() { 2 } else { 1 };
        let part_count = usize::try_from(total.div_ceil(MULTIPART_SIZE)).unwrap_or(usize::MAX);
        let sends = (first_number..).take(part_count).map(move |number| {
            let piece = new_content.next_part();
            async move {
                let piece = piece?;
                let length = piece.len();
                let part = upload.send_part(number, piece).await?;
                Ok::<_, Error>((part, length))
            }
        });
        let uploaded = stream::iter(sends).buffered(PARTS_AT_ONCE).map_ok(|(part, length)| {
            meter.add(length);
            part
        });

        let (copied, uploaded): (_, Vec<_>) = tokio::try_join!(copied, uploaded.try_collect())?;
        upload.complete(copied.into_iter().chain(uploaded).collect()).await
    }
}

/// An S3 multipart upload that has been created, and waits for its parts.
struct MultipartUpload<'u> {
    s3: &'u aws_sdk_s3::Client,
    bucket: &'u str,
    key: &'u str,
    id: String,
    /// Completes the sentence "could not …" in an error.
    doing: &'u str,
}

impl MultipartUpload<'_> {
    async fn copy_first_part(&self, start: CopiedStart<'_>) -> Result<CompletedPart> {
        let request = self
            .s3
            .upload_part_copy()
            .bucket(self.bucket)
            .key(self.key)
            .upload_id(&self.id)
            .part_number(1)
            .copy_source(format!("{}/{}", self.bucket, start.source_key))
            .copy_source_range(format!("bytes=0-{}", start.length.saturating_sub(1)));
        let response = request.send().await.map_err(|error| Error::from_sdk(&error, self.doing))?;

        let e_tag = response.copy_part_result.and_then(|part| part.e_tag);
        Ok(CompletedPart::builder().part_number(1).set_e_tag(e_tag).build())
    }

    async fn send_part(&self, number: i32, content: Vec<u8>) -> Result<CompletedPart> {
        let limits = for_upload(content.len());
        let request =
            self.s3.upload_part().bucket(self.bucket).key(self.key).upload_id(&self.id).part_number(number);
        let sent = request.body(ByteStream::from(content)).customize().config_override(limits).send().await;
        let response = sent.map_err(|error| Error::from_sdk(&error, self.doing))?;
        Ok(CompletedPart::builder().part_number(number).set_e_tag(response.e_tag).build())
    }

    async fn complete(&self, parts: Vec<CompletedPart>) -> Result<()> {
        let parts = CompletedMultipartUpload::builder().set_parts(Some(parts)).build();
        let request =
            self.s3.complete_multipart_upload().bucket(self.bucket).key(self.key).upload_id(&self.id);
        let sent = request.multipart_upload(parts).send().await;
        sent.map(drop).map_err(|error| Error::from_sdk(&error, self.doing))
    }
}

#[cfg(test)]
mod tests {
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
    fn only_the_bytes_that_were_read_are_uploaded() {
        let folder = tempfile::tempdir().unwrap();
        let template = folder.path().join("Web.template.json");
        fs::write(&template, "prod").unwrap();
        let assembly = Assembly::open(folder.path()).unwrap();

        fs::write(folder.path().join("read.17.1.lock"), "17").unwrap();
        assert_eq!(Assembly::open(folder.path()).unwrap().key(), assembly.key());

        fs::write(&template, "test").unwrap();
        let error = assembly.archive(&|_, _, _| ()).err().unwrap();
        assert!(error.message.contains("Web.template.json` changed after"), "{error}");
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
