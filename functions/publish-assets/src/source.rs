//! Opens the uploaded cloud assembly, from which the assets are published. The upload is either a zip, whose assets may
//! be in further zips (*parts*), or plain S3 objects below a prefix.
//!
//! Nothing is unpacked. Opening builds a tree that says where in S3 each file's bytes are, and [`OpenAssembly::fetch`]
//! reads them with range requests.

use std::rc::Rc;

use cdkd_aws::Invocation;
use cdkd_aws::assets::uploaded_zip::UploadedZip;
use cdkd_core::assembly::archive::parts::{ZipObject, is_within};
use cdkd_core::assembly::archive::path::canonical;
use cdkd_core::assembly::archive::zip::{ZipEntry, damaged, inflate};
use cdkd_core::assembly::input::Location;
use cdkd_core::assembly::limits::MAX_ENTRIES;
use cdkd_core::assembly::source::assembly_not_found;
use cdkd_core::assets::spans::spans;
use cdkd_core::assets::tree::FileTree;
use cdkd_core::run::documents::assets::{Assets, FoundUpload, Listing, Upload};
use cdkd_core::{Code, Error, Result};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};

/// How many reads for one streamed object are under way at once. As many parts of the assembly are opened at once.
pub(crate) const READS_AHEAD: usize = 32;
/// The length of the longest path on Linux, in bytes.
const MAX_LINK_TARGET_BYTES: u64 = 4096;

/// An opened assembly.
pub(crate) struct OpenAssembly {
    pub bucket: String,
    pub tree: FileTree<SourceFile>,
}

/// A file of the assembly, with the place of its bytes in S3.
#[derive(Clone, Debug)]
pub(crate) struct SourceFile {
    pub object: Rc<Object>,
    /// The offset in that object, in bytes. For a file in a zip, this is where its header begins, not its content.
    pub offset: u64,
    /// How many bytes have to be fetched from `offset` to be sure to get the whole file. In a zip, the length of the
    /// header is not known in advance, so this range may reach into the next files. For the size of the file, use
    /// `size` (unpacked) or `stored_size` (as uploaded).
    pub len: u64,
    /// The entry of a zip, which says how to read the bytes. Without one, the bytes are the file.
    pub entry: Option<ZipEntry>,
}

/// One version of an object in S3.
#[derive(Debug)]
pub(crate) struct Object {
    pub key: String,
    pub etag: String,
    /// The whole content, if the zip is so small that reading its directory has fetched all of it.
    pub content: Option<Vec<u8>>,
}

impl SourceFile {
    /// Whether both files are entries of the same zip.
    pub fn is_in_same_zip(&self, other: &Self) -> bool {
        self.entry.is_some() && Rc::ptr_eq(&self.object, &other.object)
    }

    /// The size of the file in bytes.
    pub fn size(&self) -> u64 {
        self.entry.as_ref().map_or(self.len, |entry| entry.size)
    }

    /// The number of bytes that the content takes in the upload, where it may be compressed.
    pub fn stored_size(&self) -> u64 {
        self.entry.as_ref().map_or(self.len, |entry| entry.compressed_size)
    }
}

/// Returns what follows the first `count` bytes, which is nothing if there are fewer.
pub(crate) fn skip_bytes(bytes: &[u8], count: u64) -> &[u8] {
    bytes.get(usize::try_from(count).unwrap_or(usize::MAX)..).unwrap_or_default()
}

impl OpenAssembly {
    /// Opens the assembly. Fails with `RunDocumentChanged` if it is not the upload with which the run began.
    pub async fn open(invocation: &Invocation, upload: &Upload, assets: &Assets) -> Result<Self> {
        let location = Location::parse(&upload.address).ok_or_else(|| invalid_location(upload))?;
        let tree = match &location {
            Location::Zip { bucket, key } => tree_of_zips(invocation, upload, assets, bucket, key).await?,
            Location::Prefix { bucket, prefix } => {
                tree_of_objects(invocation, upload, bucket, prefix).await?
            }
        };
        Ok(Self { bucket: location.bucket().to_owned(), tree })
    }

    /// Fetches a range of the S3 object that contains `file`. `offset` counts from the start of that object, not of the
    /// file. Returns fewer bytes only if the object ends earlier.
    pub async fn fetch(
        &self,
        invocation: &Invocation,
        file: &SourceFile,
        offset: u64,
        len: u64,
    ) -> Result<Vec<u8>> {
        if let Some(content) = &file.object.content {
            let len = usize::try_from(len).unwrap_or(usize::MAX);
            return Ok(skip_bytes(content, offset).iter().take(len).copied().collect());
        }
        let store = &invocation.aws.store;
        store.range_of_upload(&self.bucket, &file.object.key, &file.object.etag, offset, len).await
    }
}

/// Lists the files of a zipped assembly, and of those of its parts that the assets need.
async fn tree_of_zips(
    invocation: &Invocation,
    upload: &Upload,
    assets: &Assets,
    bucket: &str,
    key: &str,
) -> Result<FileTree<SourceFile>> {
    let main_zip = UploadedZip::find(invocation, bucket, key)
        .await?
        .ok_or_else(|| assembly_not_found(&upload.address))?;
    upload.check(&FoundUpload::Zip(main_zip.object.etag.clone()))?;
    let mut tree = FileTree::default();
    let mut parts = main_zip.parts().await?.parts;

    // The empty path selects all files of the main zip.
    add_zip(invocation, bucket, main_zip, "", &mut tree).await?;

    // A part is needed if its folder contains an asset, or lies within one.
    parts.retain(|part_path, _| {
        assets.paths().any(|asset_path| is_within(asset_path, part_path) || is_within(part_path, asset_path))
    });
    let opened = parts.into_iter().map(|(part_path, part)| async move {
        Ok::<_, Error>((UploadedZip::open(invocation, bucket, part).await?, part_path))
    });

    let mut opened = stream::iter(opened).buffer_unordered(READS_AHEAD);
    while let Some((part, part_path)) = opened.try_next().await? {
        add_zip(invocation, bucket, part, &part_path, &mut tree).await?;
        check_file_count(&tree)?;
    }
    Ok(tree)
}

/// Adds the files of a zip to `tree`, if they are at or below the path `asset_path`.
async fn add_zip(
    invocation: &Invocation,
    bucket: &str,
    zip: UploadedZip<'_>,
    asset_path: &str,
    tree: &mut FileTree<SourceFile>,
) -> Result<()> {
    let content = zip.bytes_if_small();
    let UploadedZip { object: ZipObject { key, etag, .. }, directory, .. } = zip;
    // All entries share the object, because there may be a hundred thousand.
    let zip_object = Rc::new(Object { key, etag, content });

    let mut links = Vec::new();
    for entry in
        directory.entries().chain(directory.folders()).filter(|entry| is_within(&entry.path, asset_path))
    {
        let (offset, len) = directory.entry_range(entry);
        let file = SourceFile { object: Rc::clone(&zip_object), offset, len, entry: Some(entry.clone()) };
        if entry.link {
            // The content of a link is a path.
            if entry.size > MAX_LINK_TARGET_BYTES {
                return Err(damaged(entry, "is a symbolic link whose target is too long to be a path"));
            }
            links.push(Link { entry, offset, len });
        }

        // The entries of links and folders are kept apart from the files, for the context of an image build.
        // `add_link_targets` then adds each link with its target, so that paths can follow it.
        if entry.link || entry.path.ends_with('/') {
            tree.add_link_or_folder_entry(entry.path.clone(), file);
        } else {
            tree.add_file(entry.path.clone(), file);
        }
    }
    add_link_targets(invocation, bucket, &zip_object, links, tree).await
}

/// A symbolic link in a zip, with the range of the zip that contains its entry.
struct Link<'z> {
    entry: &'z ZipEntry,
    offset: u64,
    len: u64,
}

/// Reads the targets of symbolic links, and adds them to `tree`. Links that lie close together share one request.
async fn add_link_targets(
    invocation: &Invocation,
    bucket: &str,
    zip_object: &Object,
    mut links: Vec<Link<'_>>,
    tree: &mut FileTree<SourceFile>,
) -> Result<()> {
    links.sort_by_key(|link| link.offset);
    let ranges: Vec<(u64, u64)> = links.iter().map(|link| (link.offset, link.len)).collect();
    // A span is one range to read, and its `items` are the positions of the links that it covers.
    let reads = spans(&ranges).into_iter().map(|span| async move {
        let bytes = invocation
            .aws
            .store
            .range_of_upload(bucket, &zip_object.key, &zip_object.etag, span.offset, span.len)
            .await?;
        Ok::<_, Error>((span, bytes))
    });

    let mut reads = stream::iter(reads).buffer_unordered(2);
    while let Some((span, bytes)) = reads.try_next().await? {
        for link in links.get(span.items).unwrap_or_default() {
            let target = inflate(link.entry, skip_bytes(&bytes, link.offset - span.offset))?;
            tree.add_link(link.entry.path.clone(), target);
        }
    }
    Ok(())
}

/// Lists the files of an assembly that was uploaded as plain objects below a prefix.
async fn tree_of_objects(
    invocation: &Invocation,
    upload: &Upload,
    bucket: &str,
    prefix: &str,
) -> Result<FileTree<SourceFile>> {
    let listed = invocation.aws.store.list(bucket, prefix).await?;
    let paths_and_etags =
        listed.iter().filter_map(|object| Some((object.key.strip_prefix(prefix)?, object.etag.as_str())));
    upload.check(&FoundUpload::Prefix(Listing::new(paths_and_etags)))?;
    let mut tree = FileTree::default();
    for object in listed {
        let path = object.key.get(prefix.len()..).unwrap_or_default();

        // The console of S3 creates such empty objects for folders.
        let is_folder_marker = path.ends_with('/') && object.size == 0;
        if path.is_empty() || is_folder_marker {
            continue;
        }
        let path = canonical(path.as_bytes())?;
        let len = object.size;
        let object = Rc::new(Object { key: object.key, etag: object.etag, content: None });
        tree.add_file(path, SourceFile { object, offset: 0, len, entry: None });
        check_file_count(&tree)?;
    }
    Ok(tree)
}

/// Fails if the assembly has more files than cdkd accepts.
fn check_file_count(tree: &FileTree<SourceFile>) -> Result<()> {
    if tree.len() as u64 <= MAX_ENTRIES {
        return Ok(());
    }
    Err(Error::new(Code::AssemblyTooLarge, format!("the assembly has more than {MAX_ENTRIES} files")).hint(
        "upload only the folder `cdk.out`; if its assets have that many files, bundle them or exclude files",
    ))
}

fn invalid_location(upload: &Upload) -> Error {
    let message = format!(
        "this deploy has saved `{}` as the S3 location of its cloud assembly, which is not a valid \
        location",
        upload.address
    );
    Error::new(Code::InvalidState, message).hint("start a new deploy")
}
