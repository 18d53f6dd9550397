//! Turns each file asset of a stack's `assets.json` into a [`Job`]: it finds the asset's files in the uploaded cloud
//! assembly, and works out what the S3 object has to look like. `probe` then drops the jobs whose objects exist, and
//! `work` carries out the rest.

use cdkd_core::assembly::archive::zip::{Method, check_method};
use cdkd_core::assembly::manifests::asset_manifest::Packaging;
use cdkd_core::assets::archive::{self, Content, Item, UNKNOWN_MODE};
use cdkd_core::assets::collect::File;
use cdkd_core::assets::published::{AssetToPublish, is_content_addressed};
use cdkd_core::assets::tree::{FileTree, FileTreeEntry};
use cdkd_core::{Code, Error, Result};

use crate::sink::MAX_OBJECT;
use crate::source::{OpenAssembly, SourceFile};
use crate::{Address, Publishing};

/// An object that is to be published.
pub(crate) struct Job<'a> {
    pub file: &'a File,
    pub body: Body<'a>,
    /// What is known about the content before the upload, such as its size and checksum. The index stores a hash of
    /// this and of the `ETag`, so an existing object is skipped only if neither has changed.
    pub wanted: AssetToPublish,
    pub content_type: String,
    /// Its largest possible size in bytes.
    pub max_size: u64,
}

/// What an object is made of.
pub(crate) enum Body<'a> {
    /// A single file of the assembly.
    File(&'a SourceFile),
    /// An archive of these files.
    Archive(Vec<Item<&'a SourceFile>>),
}

impl Publishing<'_> {
    /// Plans all file assets. One that is missing from the assembly, or too large, is recorded as failed.
    pub(crate) fn plan_files<'f>(&'f self, files: &'f [File], execution: &str) -> Vec<Job<'f>> {
        let mut jobs = Vec::new();
        for file in files {
            match plan_job(self.assembly, file, execution, |tree, folder| {
                tree.files_below(folder, file.symlinks)
            }) {
                Ok(job) => jobs.push(job),
                Err(error) => self.mark_failed(address(file), error.detail("asset", file.name.as_str())),
            }
        }
        jobs
    }
}

/// Returns the bucket and key of a file asset, under which its failure is recorded.
pub(crate) fn address(file: &File) -> Address {
    Address { storage: file.bucket.clone(), name: file.key.clone() }
}

/// Plans one file asset. If the asset is to be a zip, `list_folder_files` lists the files of its folder. The callers
/// differ in symbolic links: `plan_files` follows them, and `builds` keeps them as links in the context of an image.
pub(crate) fn plan_job<'a>(
    assembly: &'a OpenAssembly,
    file: &'a File,
    execution: &str,
    list_folder_files: impl FnOnce(&'a FileTree<SourceFile>, &str) -> Result<Vec<(String, &'a SourceFile)>>,
) -> Result<Job<'a>> {
    let mut wanted = AssetToPublish::default();
    let (body, max_size) = match (assembly.tree.find(&file.path)?, file.packaging) {
        (FileTreeEntry::Nothing, _) => return Err(invalid_asset(file, "is missing")),
        (FileTreeEntry::Folder(_), Packaging::File) => {
            return Err(invalid_asset(file, "is a folder, but is to be published as a file"));
        }
        (FileTreeEntry::File(_), Packaging::Zip) => {
            return Err(invalid_asset(file, "is a file, but is to be published as a folder"));
        }
        (FileTreeEntry::File(source_file), Packaging::File) => {
            // A file has an `entry` if the assembly was uploaded as a zip. `check_method` refuses a compression that
            // cdkd cannot read.
            if let Some(entry) = &source_file.entry {
                check_method(entry)?;
                wanted.crc32 = Some(entry.crc);
            }
            wanted.size = Some(source_file.size());
            (Body::File(source_file), source_file.size())
        }
        (FileTreeEntry::Folder(folder), Packaging::Zip) => {
            let folder_files = list_folder_files(&assembly.tree, &folder)?;
            let items: Vec<_> = folder_files
                .into_iter()
                .map(|(name, source_file)| zip_item(name, source_file))
                .collect::<Result<_>>()?;

            // The size of the archive is known in advance only if all its files are copied from an uploaded zip. If
            // they have to be compressed, a fingerprint of their `ETag`s identifies the archive instead.
            wanted.size = archive::size(&items)?;
            if wanted.size.is_none() {
                wanted.content_marker =
                    Some(archive::fingerprint(&items, |source_file| source_file.object.etag.as_str()));
            }
            let max_size = archive::max_size(&items)?;
            (Body::Archive(items), max_size)
        }
    };

    // With a fixed key such as `site.zip`, an existing object may have older content. The name of the execution makes
    // each run write the object again, but only once, even if this function is invoked several times.
    if !is_content_addressed(&file.key) {
        wanted.content_marker = Some(execution.to_owned());
    }

    if max_size > MAX_OBJECT {
        return Err(Error::new(
            Code::AssetTooLarge,
            format!(
                "asset `{}` is too large: it has up to {max_size} bytes, and the limit is {MAX_OBJECT}",
                file.name
            ),
        )
        .hint("upload the file to S3 yourself, and refer to it in the app by bucket and key"));
    }

    let content_type = match file.packaging {
        Packaging::Zip => "application/zip".to_owned(),
        Packaging::File => mime_guess::from_path(&file.path).first_or_octet_stream().to_string(),
    };
    Ok(Job { file, body, wanted, content_type, max_size })
}

/// Describes one file of the zip to publish. A file from an uploaded zip is copied without compressing it again: if the
/// zip tool left it uncompressed, it would not get smaller. A file that is an S3 object of its own has no known
/// permissions, and is compressed while it is written.
fn zip_item(name: String, source_file: &SourceFile) -> Result<Item<&SourceFile>> {
    let (mode, content) = match &source_file.entry {
        Some(entry) => {
            check_method(entry)?;
            let deflated = entry.method == Method::Deflated;
            let crc32 = entry.crc;
            let compressed = entry.compressed_size;
            let size = entry.size;
            (entry.mode, Content::Raw { deflated, crc32, compressed, size })
        }
        None => (UNKNOWN_MODE, Content::Deflate { size: source_file.len }),
    };
    Ok(Item { name, mode, content, source: source_file })
}

/// `problem` completes a sentence about the path of the asset, such as "is missing".
fn invalid_asset(file: &File, problem: &str) -> Error {
    Error::new(
        Code::InvalidAssembly,
        format!(
            "asset `{}` cannot be published: `{}` in the uploaded cloud assembly {problem}",
            file.name, file.path
        ),
    )
    .hint("run `cdk synth` again, and deploy all of `cdk.out` without changing its files")
    .detail("path", file.path.as_str())
}
