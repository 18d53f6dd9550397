//! Creates zip archives that are the same, byte for byte, on every machine and at every time.
//!
//! cdkd zips cloud assemblies, assets and its own Lambda functions, and recognizes unchanged ones by their hashes. So entries are sorted,
//! have a fixed date, and keep of their permissions only whether they are executable.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use flate2::Compression;
use flate2::write::DeflateEncoder;
use rawzip::path::EntryPath;
use rawzip::time::UtcDateTime;
use rawzip::{CompressionMethod, ZipArchiveWriter};

/// Why an archive could not be created.
#[derive(Debug)]
pub struct Error(String);

pub type Result<T> = std::result::Result<T, Error>;

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.0
    }
}

/// The Unix mode of a symbolic link. The content of such an entry is the target of the link.
pub const LINK: u32 = 0o120_777;
/// The Unix mode of a folder. The name of such an entry ends with a slash.
pub const FOLDER: u32 = 0o040_755;

/// The Unix mode of a file that everyone may read.
const READABLE: u32 = 0o644;
/// The Unix mode of a file that everyone may read and run.
const EXECUTABLE: u32 = 0o755;
/// The bits of a Unix mode that let the owner, the group or others run a file.
const ANY_EXECUTE_BIT: u32 = 0o111;

/// The files of a zip archive. They are sorted by name and have the oldest date that the format allows.
#[derive(Debug, Default)]
pub struct Archive {
    /// The Unix mode and the content of each file, by its name.
    entries: BTreeMap<String, (u32, Vec<u8>)>,
}

impl Archive {
    /// Adds a file that everyone may read.
    #[must_use]
    pub fn file(mut self, name: &str, content: Vec<u8>) -> Self {
        self.entries.insert(name.to_owned(), (READABLE, content));
        self
    }

    /// Adds a file that everyone may run.
    #[must_use]
    pub fn executable(mut self, name: &str, content: Vec<u8>) -> Self {
        self.entries.insert(name.to_owned(), (EXECUTABLE, content));
        self
    }

    /// Creates an archive of the files below a folder, without the lock files of CDK. Their names are paths with `/`.
    pub fn from_folder(folder: &Path) -> Result<Self> {
        let mut entries = BTreeMap::new();
        for (name, path) in paths_under(folder)? {
            let content = fs::read(&path).map_err(with_path(&path))?;
            entries.insert(name, (mode_of(&path)?, content));
        }
        Ok(Self { entries })
    }

    /// Reads the files of a zip archive. Their names are normalized so that they cannot escape from a folder, and a link becomes a file.
    pub fn from_zip(zip: &[u8]) -> Result<Self> {
        Self::read_zip(zip).map_err(|error| Error(format!("the zip archive cannot be read: {error}")))
    }

    fn read_zip(zip: &[u8]) -> std::result::Result<Self, Box<dyn std::error::Error>> {
        let zip_reader = rawzip::ZipArchive::from_slice(zip)?;
        let mut archive = Self::default();
        let mut entries = zip_reader.entries();
        while let Some(entry) = entries.next_entry()? {
            if entry.is_dir() {
                continue;
            }

            let stored = zip_reader.get_entry(entry.wayfinder())?;
            let mut content = Vec::new();
            let mut reader: Box<dyn io::Read> = if entry.compression_method() == CompressionMethod::DEFLATE {
                Box::new(stored.verifying_reader(flate2::bufread::DeflateDecoder::new(stored.data())))
            } else {
                Box::new(stored.verifying_reader(stored.data()))
            };
            reader.read_to_end(&mut content)?;

            // A file that anybody may run becomes executable for all. Other permissions are dropped.
            let mode = if entry.mode().value() & ANY_EXECUTE_BIT == 0 { READABLE } else { EXECUTABLE };
            archive.add(entry.file_path().try_normalize()?.as_ref(), mode, content);
        }
        Ok(archive)
    }

    /// Adds a file with a Unix mode, such as `0o755`.
    pub fn add(&mut self, name: &str, mode: u32, content: Vec<u8>) {
        self.entries.insert(name.to_owned(), (mode, content));
    }

    /// Returns the files with their names.
    pub fn files(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.entries.iter().map(|(name, (_, content))| (name.as_str(), content.as_slice()))
    }

    /// Writes the files into a folder.
    pub fn unpack(&self, folder: &Path) -> Result<()> {
        for (name, (mode, content)) in &self.entries {
            let path = folder.join(name);
            if let Some(parent) = path.parent() {
                fs::create_dir_all(parent).map_err(with_path(parent))?;
            }
            fs::write(&path, content).map_err(with_path(&path))?;
            set_mode(&path, *mode)?;
        }
        Ok(())
    }

    /// Returns the bytes of the archive. `level` goes from 1, which is fast, to 9, which is small.
    pub fn zip(&self, level: u32) -> Result<Vec<u8>> {
        let entries = self.entries.iter().map(|(name, (mode, content))| (name.as_str(), *mode, content));
        let mut bytes = Vec::new();
        zip_at(&mut bytes, 0, level, entries, |content, writer| writer.write_all(content))?;
        Ok(bytes)
    }
}

/// Writes a zip archive to `out`, with the entries in the given order.
///
/// `offset` is the number of bytes that will come before the archive in its file, and the positions in the archive
/// count from the beginning of that file. It is 0 unless the caller appends to an earlier archive.
///
/// Each entry is a name, a Unix mode and a source. `write` streams the content of a source, so that the contents need
/// not be in memory.
pub fn zip_at<'n, T>(
    out: &mut dyn io::Write,
    offset: u64,
    level: u32,
    entries: impl Iterator<Item = (&'n str, u32, T)>,
    mut write: impl FnMut(T, &mut dyn io::Write) -> io::Result<()>,
) -> Result<()> {
    let fixed_date =
        UtcDateTime::from_components(1980, 1, 1, 0, 0, 0, 0).ok_or_else(|| zip_error("no such time"))?;
    let mut zip = ZipArchiveWriter::builder().with_offset(offset).build(out);

    for (name, mode, source) in entries {
        // The library would treat everything up to a colon as a drive letter and drop it, and would turn a backslash into a slash.
        let path =
            if name.contains([':', '\\']) { EntryPath::verbatim(name.as_bytes()) } else { name.into() };
        if mode == FOLDER {
            let folder = zip.new_dir(path).last_modified(fixed_date).unix_permissions(mode);
            folder.create().map_err(zip_error)?;
            continue;
        }

        let file = zip.new_file(path).compression_method(CompressionMethod::DEFLATE);
        // The content passes three layers. `writer` computes its size and CRC-32, the encoder compresses it, and
        // `entry` writes it to the archive. They are finished in that order.
        let (mut entry, config) =
            file.last_modified(fixed_date).unix_permissions(mode).start().map_err(zip_error)?;
        let mut writer = config.wrap(DeflateEncoder::new(&mut entry, Compression::new(level)));
        write(source, &mut writer).map_err(with_path(Path::new(name)))?;
        let (encoder, data_descriptor) = writer.finish().map_err(zip_error)?;
        encoder.finish().map_err(zip_error)?;
        entry.finish(data_descriptor).map_err(zip_error)?;
    }
    zip.finish().map_err(zip_error)?.flush().map_err(zip_error)
}

fn zip_error(error: impl fmt::Display) -> Error {
    Error(format!("zip: {error}"))
}

/// Reads all files below a folder, except the lock files of CDK. The keys are their paths relative to the folder.
pub fn files_under(folder: &Path) -> Result<BTreeMap<String, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for (name, path) in paths_under(folder)? {
        let content = fs::read(&path).map_err(with_path(&path))?;
        files.insert(name, content);
    }
    Ok(files)
}

/// Whether a path in a cloud assembly is one of CDK's lock files, such as `synth.lock` or `read.1234.1.lock`. They come
/// and go, and are not part of the assembly's content.
pub fn is_assembly_lock(path: &str) -> bool {
    let Some(name) = path.strip_suffix(".lock") else { return false };
    match name.strip_prefix("read.") {
        Some(numbers) => numbers.split('.').all(|number| number.parse::<u32>().is_ok()),
        None => name == "synth",
    }
}

/// Returns the paths of all files below a folder, without [locks](is_assembly_lock). The keys are the relative paths, with `/`.
pub fn paths_under(folder: &Path) -> Result<BTreeMap<String, PathBuf>> {
    let mut paths = BTreeMap::new();
    let mut folders = vec![(String::new(), folder.to_path_buf())];
    while let Some((prefix, current_folder)) = folders.pop() {
        for entry in fs::read_dir(&current_folder).map_err(with_path(&current_folder))? {
            let entry = entry.map_err(with_path(&current_folder))?;
            let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
            let path = entry.path();
            if path.is_dir() {
                folders.push((name + "/", path));
            } else if !is_assembly_lock(&entry.file_name().to_string_lossy()) {
                paths.insert(name, path);
            }
        }
    }
    Ok(paths)
}

/// Returns the Unix mode that a file has in an archive: 0755 if anybody may run it, and 0644 otherwise.
///
/// # Errors
/// Fails if the file does not exist.
pub fn mode_of(path: &Path) -> Result<u32> {
    let metadata = fs::metadata(path).map_err(with_path(path))?;
    Ok(if is_executable(&metadata) { EXECUTABLE } else { READABLE })
}

#[cfg(unix)]
fn is_executable(metadata: &fs::Metadata) -> bool {
    use std::os::unix::fs::PermissionsExt as _;
    metadata.permissions().mode() & ANY_EXECUTE_BIT != 0
}

#[cfg(unix)]
fn set_mode(path: &Path, mode: u32) -> Result<()> {
    use std::os::unix::fs::PermissionsExt as _;
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).map_err(with_path(path))
}

/// Windows has no permission bits that mark a program, so every file counts as executable.
#[cfg(not(unix))]
fn is_executable(_: &fs::Metadata) -> bool {
    true
}

#[cfg(not(unix))]
fn set_mode(_: &Path, _: u32) -> Result<()> {
    Ok(())
}

/// Adds the path to an error of the file system.
fn with_path(path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |error| Error(format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_does_not_matter_and_permissions_are_kept() {
        let one = Archive::default().executable("bootstrap", b"#!".to_vec()).file("a", vec![0; 1000]);
        let two = Archive::default().file("a", vec![0; 1000]).executable("bootstrap", b"#!".to_vec());
        let bytes = one.zip(9).unwrap();
        assert_eq!(bytes, two.zip(9).unwrap());
        assert!(bytes.len() < 600);

        let archive = rawzip::ZipArchive::from_slice(&bytes).unwrap();
        let entries: Vec<_> = archive
            .entries()
            .map(|entry| {
                let entry = entry.unwrap();
                let name = String::from_utf8_lossy(entry.file_path().as_bytes()).into_owned();
                (name, entry.mode().permissions(), entry.uncompressed_size_hint())
            })
            .collect();
        assert_eq!(entries, [("a".to_owned(), 0o644, 1000), ("bootstrap".to_owned(), 0o755, 2)]);
    }
}
