//! This module reads the assembly that contains the assets: ranges of a zip, or objects below a prefix.

use std::rc::Rc;

use cdkd_aws::edge::Invocation;
use cdkd_core::assembly::input::Location;
use cdkd_core::assembly::limits::MAX_ENTRIES;
use cdkd_core::assembly::path::canonical;
use cdkd_core::assembly::source::assembly_not_found;
use cdkd_core::assembly::zip::{TAIL, ZipEntry, damaged, inflate, locate_end, read_directory};
use cdkd_core::assets::spans::spans;
use cdkd_core::assets::tree::FileTree;
use cdkd_core::run::assets::{FoundUpload, Listing, Upload, upload_changed};
use cdkd_core::{Code, Error, Result};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};

/// How many reads for one streamed object are under way at once.
pub(crate) const AHEAD: usize = 32;
/// The length of the longest path on Linux, in bytes.
const MAX_LINK: u64 = 4096;

/// An opened assembly.
pub(crate) struct Source {
    pub bucket: String,
    pub tree: FileTree<SourceFile>,
}

/// A file of the assembly, with the place of its bytes in S3.
#[derive(Clone, Debug)]
pub(crate) struct SourceFile {
    pub object: Rc<Object>,
    /// The offset in that object, in bytes.
    pub offset: u64,
    /// How many bytes of the object have to be fetched to get the whole file.
    pub len: u64,
    /// The entry of a zip, which says how to read the bytes. Without one, the bytes are the file.
    pub entry: Option<ZipEntry>,
}

/// One version of an object in S3.
#[derive(Debug)]
pub(crate) struct Object {
    pub key: String,
    pub etag: String,
}

impl SourceFile {
    /// The size of the file in bytes.
    pub fn size(&self) -> u64 {
        self.entry.as_ref().map_or(self.len, |entry| entry.size)
    }
}

impl Source {
    /// Opens the assembly. Fails with `RunDocumentChanged` if it is not the upload with which the run began.
    pub async fn open(invocation: &Invocation, upload: &Upload) -> Result<Self> {
        let location = Location::parse(&upload.address).ok_or_else(|| {
            Error::new(Code::InvalidState, format!("`{}` is no address of an assembly", upload.address))
        })?;
        let tree = match &location {
            Location::Zip { bucket, key } => zip(invocation, upload, bucket, key).await?,
            Location::Prefix { bucket, prefix } => objects(invocation, upload, bucket, prefix).await?,
        };
        Ok(Self { bucket: location.bucket().to_owned(), tree })
    }

    /// Fetches a part of an object of the assembly. Returns fewer bytes only if the object ends earlier.
    pub async fn fetch(
        &self,
        invocation: &Invocation,
        of: &SourceFile,
        offset: u64,
        len: u64,
    ) -> Result<Vec<u8>> {
        fetch(invocation, (&self.bucket, &of.object.key, &of.object.etag), offset, len).await
    }
}

async fn fetch(invocation: &Invocation, of: (&str, &str, &str), offset: u64, len: u64) -> Result<Vec<u8>> {
    let bytes = invocation.aws.store.range_if_match(of, offset, len).await?;
    bytes.ok_or_else(|| upload_changed(&format!("s3://{}/{}", of.0, of.1)))
}

async fn zip(
    invocation: &Invocation,
    upload: &Upload,
    bucket: &str,
    key: &str,
) -> Result<FileTree<SourceFile>> {
    let object = invocation.aws.store.find(bucket, key).await?;
    let object = object.ok_or_else(|| assembly_not_found(&upload.address))?;
    upload.check(&FoundUpload::Zip(object.etag.clone()))?;
    let of = (bucket, key, object.etag.as_str());
    let offset = object.size.saturating_sub(TAIL);
    let mut tail = fetch(invocation, of, offset, TAIL.min(object.size)).await?;
    let directory = locate_end(&tail, object.size)?;
    if !directory.within(tail.len() as u64) {
        tail = fetch(invocation, of, directory.offset, directory.len).await?;
    }
    let index = read_directory(&tail, object.size)?;
    drop(tail);
    // All entries share the object, because there may be a hundred thousand.
    let whole = Rc::new(Object { key: key.to_owned(), etag: object.etag.clone() });
    let (mut tree, mut links) = (FileTree::default(), Vec::new());
    for entry in index.entries().chain(index.folders()) {
        let (offset, len) = index.entry_range(entry);
        let held = SourceFile { object: Rc::clone(&whole), offset, len, entry: Some(entry.clone()) };
        if entry.link {
            // The content of a link is a path.
            if entry.size > MAX_LINK {
                return Err(damaged(entry, "is a link with more content than a path has"));
            }
            links.push((entry, (offset, len)));
        }
        if entry.link || entry.path.ends_with('/') {
            tree.entry(entry.path.clone(), held);
        } else {
            tree.file(entry.path.clone(), held);
        }
    }
    links.sort_by_key(|(_, (offset, _))| *offset);
    let ranges: Vec<(u64, u64)> = links.iter().map(|(_, range)| *range).collect();
    let reads = spans(&ranges).into_iter().map(|span| async move {
        let bytes = fetch(invocation, of, span.offset, span.len).await?;
        Ok::<_, Error>((span, bytes))
    });
    let mut reads = stream::iter(reads).buffer_unordered(2);
    while let Some((span, bytes)) = reads.try_next().await? {
        for (entry, (offset, _)) in links.get(span.items).unwrap_or_default() {
            let start = usize::try_from(offset - span.offset).unwrap_or(usize::MAX);
            let content = inflate(entry, bytes.get(start..).unwrap_or_default())?;
            tree.link(entry.path.clone(), content);
        }
    }
    Ok(tree)
}

async fn objects(
    invocation: &Invocation,
    upload: &Upload,
    bucket: &str,
    prefix: &str,
) -> Result<FileTree<SourceFile>> {
    let listed = invocation.aws.store.list(bucket, prefix).await?;
    let found = listed.iter().filter_map(|it| Some((it.key.strip_prefix(prefix)?, it.etag.as_str())));
    upload.check(&FoundUpload::Prefix(Listing::new(found)))?;
    let mut tree = FileTree::default();
    for object in listed {
        let path = object.key.get(prefix.len()..).unwrap_or_default();
        // The console of S3 creates such empty objects for folders.
        if path.is_empty() || path.ends_with('/') && object.size == 0 {
            continue;
        }
        let path = canonical(path.as_bytes())?;
        let len = object.size;
        let object = Rc::new(Object { key: object.key, etag: object.etag });
        tree.file(path, SourceFile { object, offset: 0, len, entry: None });
        if tree.len() as u64 > MAX_ENTRIES {
            return Err(Error::new(
                Code::AssemblyTooLarge,
                format!("the assembly has more than {MAX_ENTRIES} files"),
            )
            .hint("is this the folder `cdk.out` that `cdk synth` wrote?"));
        }
    }
    Ok(tree)
}
