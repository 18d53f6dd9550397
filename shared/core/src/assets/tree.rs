//! This module finds the files of an asset in an assembly and follows links.
//!
//! As in `cdk-assets`, the archive of an asset contains only files. A link is replaced by the file to which
//! it leads, or by all files of the folder to which it leads. A link that leads nowhere is left out, and a cycle
//! is followed as far as Linux follows it. A link may lead to any place in the assembly, unless the asset's manifest
//! confines it to the asset. The context of an image build keeps its links and empty folders, as Docker does.
//!
//! The function `publish-assets` adds the entries of the assembly to a [`FileTree`], and then looks up the folder of an
//! asset and lists its files. `T` is whatever the function needs to read a file, such as its entry in a zip.
//!
//! A link is added twice. `add_link` stores its target, so that `find` and `files_below` can follow the link.
//! `add_link_or_folder_entry` stores its `T`, so that `context_below` can pass the link itself to an image build.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::assembly::archive::parts::is_within;
use crate::assembly::archive::path::link_target;
use crate::assembly::limits::MAX_ENTRIES;
use crate::assembly::manifests::asset_manifest::{Symlinks, external_symlink};
use crate::error::{Code, Error, Result};

/// How many links may be followed to reach one file. Linux follows 40 too.
const MAX_LINKS: usize = 40;
/// A file whose path has one of these characters is left out of the archive. `cdk-assets` leaves it out too, because
/// the pattern with which it lists files does not match them.
const LINE_ENDS: [char; 4] = ['\n', '\r', '\u{2028}', '\u{2029}'];

/// A file or a link.
#[derive(Clone, Debug)]
enum Node<T> {
    File(T),
    /// A symbolic link, with its target as the link has it.
    Link(Vec<u8>),
}

/// All files and links of an assembly, by their canonical paths.
#[derive(Clone, Debug)]
pub struct FileTree<T> {
    nodes: BTreeMap<String, Node<T>>,
    /// The entries that the uploaded assembly has for the links and folders themselves. An image build needs them, and
    /// they are the only trace of an empty folder. The path of a folder ends with a slash.
    link_and_folder_entries: BTreeMap<String, T>,
}

/// The object to which a path leads after links have been followed.
#[derive(Debug, PartialEq, Eq)]
pub enum FileTreeEntry<'a, T> {
    File(&'a T),
    /// A folder, with its path after links have been followed.
    Folder(String),
    /// The path does not exist, or it leads through too many links, as in a cycle.
    Nothing,
}

/// A folder whose files have yet to be listed: that of the asset, or one to which a link leads.
struct FolderToVisit {
    /// Its path in the assembly.
    folder: String,
    /// Its path in the archive of the asset.
    path_in_archive: String,
    /// How many links have been followed to reach it.
    links_followed: usize,
}

impl<T> Default for FileTree<T> {
    fn default() -> Self {
        Self { nodes: BTreeMap::new(), link_and_folder_entries: BTreeMap::new() }
    }
}

impl<T> FileTree<T> {
    /// Adds a file. `path` is canonical.
    pub fn add_file(&mut self, path: String, file: T) {
        self.nodes.insert(path, Node::File(file));
    }

    /// Adds a symbolic link. `path` is canonical, and `raw_target` is the target as the link has it, such as `../lib`.
    pub fn add_link(&mut self, path: String, raw_target: Vec<u8>) {
        self.nodes.insert(path, Node::Link(raw_target));
    }

    /// Adds the entry that the uploaded assembly has for a link or a folder. The path of a folder ends with a slash.
    /// The content of a link's entry is its target, and that of a folder's entry is empty.
    pub fn add_link_or_folder_entry(&mut self, path: String, entry: T) {
        self.link_and_folder_entries.insert(path, entry);
    }

    /// The number of files and links.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Finds the object at a canonical path. It follows links in the path and at its end.
    ///
    /// Fails with `UnsafeAssemblyPath` if a link leads out of the assembly.
    pub fn find(&self, path: &str) -> Result<FileTreeEntry<'_, T>> {
        let mut links_followed = 0;
        Ok(match self.follow_links(path, &mut links_followed)? {
            Some(resolved) => self.entry_at(&resolved),
            None => FileTreeEntry::Nothing,
        })
    }

    /// Returns the object at a path without links.
    fn entry_at(&self, path: &str) -> FileTreeEntry<'_, T> {
        match self.nodes.get(path) {
            Some(Node::File(file)) => FileTreeEntry::File(file),
            _ if self.is_folder(path) => FileTreeEntry::Folder(path.to_owned()),
            _ => FileTreeEntry::Nothing,
        }
    }

    /// Returns a path without links for the same place, and counts the links that it follows in `links_followed`.
    /// Returns `None` if the path leads through a file, or through too many links.
    fn follow_links(&self, path: &str, links_followed: &mut usize) -> Result<Option<String>> {
        // The part of the path that has been resolved, and the part that has not.
        let mut resolved = String::new();
        let mut remaining = path.to_owned();
        loop {
            let (segment, rest) = remaining.split_once('/').unwrap_or((remaining.as_str(), ""));
            if segment.is_empty() {
                return Ok(Some(resolved));
            }
            let current_path = join_paths(&resolved, segment);
            match self.nodes.get(&current_path) {
                Some(Node::File(_)) => return Ok(rest.is_empty().then_some(current_path)),
                Some(Node::Link(raw_target)) => {
                    *links_followed += 1;
                    if *links_followed > MAX_LINKS {
                        return Ok(None);
                    }

                    // `link_target` returns a path from the root of the assembly, so the walk starts again there. For
                    // example, if `a/link` leads to `b`, then `a/link/file` goes on as `b/file`.
                    let target = link_target(&current_path, raw_target)?;
                    remaining = join_paths(&target, rest);
                    resolved = String::new();
                }
                // The segment is a folder, or does not exist.
                None => {
                    resolved = current_path;
                    remaining = rest.to_owned();
                }
            }
        }
    }

    /// Returns all files below a folder, with their paths relative to it and sorted by bytes. Links are
    /// followed. `asset_folder` is a path that [`FileTreeEntry::Folder`] contains.
    ///
    /// Fails with `UnsafeAssemblyPath` if a link leads out of the assembly or further than `symlinks` allows, and with
    /// `AssemblyTooLarge` if there are more files and links than an assembly may have. Each counts once for every
    /// path that leads to it.
    pub fn files_below(&self, asset_folder: &str, symlinks: Symlinks) -> Result<Vec<(String, &T)>> {
        let mut files_by_name = BTreeMap::new();
        let mut visited_count = 0;
        let mut folders_to_visit = vec![FolderToVisit {
            folder: asset_folder.to_owned(),
            path_in_archive: String::new(),
            links_followed: 0,
        }];
        while let Some(FolderToVisit { folder, path_in_archive, links_followed }) = folders_to_visit.pop() {
            let folder_prefix = if folder.is_empty() { folder } else { format!("{folder}/") };
            // The paths are sorted, so those below the folder end at the first one without the prefix.
            for (path, node) in self.nodes.range(folder_prefix.clone()..) {
                let Some(relative_path) = path.strip_prefix(&folder_prefix) else { break };
                visited_count += 1;
                if visited_count > MAX_ENTRIES {
                    return Err(too_many_files());
                }
                if relative_path.contains(LINE_ENDS) {
                    continue;
                }
                // The name begins with a slash, which `name_in_archive` removes.
                let name = format!("{path_in_archive}/{relative_path}");
                // Each path counts its own links, beginning with those that have led to the folder. A cycle of links
                // therefore ends at `MAX_LINKS`.
                let mut links_on_path = links_followed;
                let (entry, real_path) = match node {
                    Node::File(file) => (FileTreeEntry::File(file), Cow::from(path)),
                    Node::Link(_) => match self.follow_links(path, &mut links_on_path)? {
                        Some(target) => (self.entry_at(&target), target.into()),
                        None => continue,
                    },
                };
                match entry {
                    FileTreeEntry::File(file) => {
                        if !symlinks.is_follow_all() && !is_within(&real_path, asset_folder) {
                            return Err(external_symlink(&format!("{asset_folder}{name}")));
                        }
                        files_by_name.insert(name_in_archive(&name), file);
                    }
                    FileTreeEntry::Folder(target) => {
                        folders_to_visit.push(FolderToVisit {
                            folder: target,
                            path_in_archive: name,
                            links_followed: links_on_path,
                        });
                    }
                    FileTreeEntry::Nothing => {}
                }
            }
        }
        Ok(files_by_name.into_iter().collect())
    }

    /// Returns the files of the context of an image build, with their paths relative to `folder`. No link is followed.
    ///
    /// CodeBuild does not promise to unpack links and empty folders. So a link `a/b` becomes the file
    /// `.cdkd-restore/links/a/b`, which contains the target. An empty folder `c` becomes the empty file
    /// `.cdkd-restore/folders/c`. The commands of the build in `infra/template.yaml` turn these files into links and
    /// folders again.
    pub fn context_below(&self, folder: &str) -> Vec<(String, &T)> {
        let folder_prefix = if folder.is_empty() { String::new() } else { format!("{folder}/") };

        let mut context = Vec::new();
        for (path, node) in &self.nodes {
            if let Node::File(file) = node
                && let Some(name) = path.strip_prefix(&folder_prefix)
            {
                context.push((name.to_owned(), file));
            }
        }

        for (path, entry) in &self.link_and_folder_entries {
            let Some(name) = path.strip_prefix(&folder_prefix) else { continue };
            // The path of a folder ends with a slash. Any other entry is a link.
            let Some(inner_folder) = path.strip_suffix('/') else {
                context.push((format!(".cdkd-restore/links/{name}"), entry));
                continue;
            };
            // The entry of `folder` itself has an empty `name`, so the second condition leaves it out.
            if self.is_empty_folder(inner_folder)
                && let Some(name) = name.strip_suffix('/')
            {
                context.push((format!(".cdkd-restore/folders/{name}"), entry));
            }
        }
        context
    }

    /// Whether a path without links is the root or another folder. An archive need not have an entry for a folder that contains files.
    fn is_folder(&self, path: &str) -> bool {
        let has_folder_entry = self.link_and_folder_entries.contains_key(&format!("{path}/"));
        path.is_empty() || has_folder_entry || self.has_nodes_below(path)
    }

    /// Whether a folder that has an entry contains no file, link or other folder.
    fn is_empty_folder(&self, folder: &str) -> bool {
        // The first entry of the range is that of the folder itself.
        let mut later_entries = self.link_and_folder_entries.range(format!("{folder}/")..).skip(1);
        let has_entries_below = later_entries.next().is_some_and(|(path, _)| is_within(path, folder));
        !has_entries_below && !self.has_nodes_below(folder)
    }

    /// Whether any file or link lies below a path.
    fn has_nodes_below(&self, path: &str) -> bool {
        let folder_prefix = format!("{path}/");
        self.nodes
            .range(folder_prefix.clone()..)
            .next()
            .is_some_and(|(path, _)| path.starts_with(&folder_prefix))
    }
}

/// Joins two paths, either of which may be empty.
fn join_paths(first: &str, second: &str) -> String {
    let separator = if first.is_empty() || second.is_empty() { "" } else { "/" };
    format!("{first}{separator}{second}")
}

/// Returns a path as the name of an entry in the zip, without empty segments. A zip has no backslashes in its names
/// (PKWARE's APPNOTE, section 4.4.17), so they become slashes, as in `cdk-assets`.
fn name_in_archive(path: &str) -> String {
    path.split(['/', '\\']).filter(|segment| !segment.is_empty()).collect::<Vec<_>>().join("/")
}

fn too_many_files() -> Error {
    Error::new(
        Code::AssemblyTooLarge,
        format!("an asset has more than {MAX_ENTRIES} files, including the targets of symbolic links"),
    )
    .hint("exclude files from the asset that it does not need, such as links to whole packages")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a tree from the paths of files. `a -> b` is a link.
    fn tree(lines: &[&'static str]) -> FileTree<&'static str> {
        let mut tree = FileTree::default();
        for line in lines {
            match line.split_once(" -> ") {
                Some((path, target)) => tree.add_link(path.to_owned(), target.as_bytes().to_vec()),
                None => tree.add_file((*line).to_owned(), *line),
            }
        }
        tree
    }

    fn files(lines: &[&'static str], folder: &str) -> Result<String> {
        let tree = tree(lines);
        let files = tree.files_below(folder, Symlinks::FollowAll)?;
        let shown = |(name, file): &(String, &&str)| {
            let plain = format!("{folder}/{name}");
            if plain == **file { name.clone() } else { format!("{name}={file}") }
        };
        Ok(files.iter().map(shown).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn links_are_replaced_by_the_files_to_which_they_lead() {
        let table: &[(&[&str], &str)] = &[
            (&["x/b", "x/a", "x/a/c", "xx/d", "w"], "a a/c b"),
            (&["x/a.b", "x/a/b", "x/A"], "A a.b a/b"),
            (&["x/a", "x/l -> a"], "a l=x/a"),
            (&["x/d/a", "x/l -> d"], "d/a l/a=x/d/a"),
            (&["x/d/a", "x/l -> d/../d/a"], "d/a l=x/d/a"),
            (&["x/a", "x/l -> m", "x/m -> a"], "a l=x/a m=x/a"),
            // A link may lead out of the asset, but not out of the assembly.
            (&["x/l -> ../y/a", "y/a", "x/m -> ../y"], "l=y/a m/a=y/a"),
            // The target of a link may be a path through another link.
            (&["x/l -> d/sub/a", "x/d -> ../y", "y/sub/a"], "d/sub/a=y/sub/a l=y/sub/a"),
            (&["x/l -> ../y", "y/m -> z/a", "y/z/a"], "l/m=y/z/a l/z/a=y/z/a"),
        ];
        for (lines, expected) in table {
            assert_eq!(files(lines, "x").as_deref(), Ok(*expected), "{lines:?}");
        }
    }

    #[test]
    fn a_link_that_leads_out_of_the_assembly_is_refused() {
        for link in ["x/l -> ../../etc/passwd", "x/l -> /etc/passwd"] {
            let error = files(&[link], "x").unwrap_err();
            assert_eq!(error.code(), Code::UnsafeAssemblyPath);
            assert!(error.message().contains("x/l`") && error.hint_text().is_some(), "{error}");
        }
    }

    #[test]
    fn an_asset_can_refuse_files_from_outside_its_folder() {
        let table: &[(&[&str], Option<&str>)] = &[
            (&["x/a", "x/l -> a", "x/d/b", "x/m -> ../x/d"], None),
            // Only the place of a file counts, as in `cdk-assets`.
            (&["x/a", "x/l -> ../y/back", "y/back -> ../x/a"], None),
            (&["x/a", "x/l -> ../nowhere"], None),
            (&["x/l -> ../y/a", "y/a"], Some("x/l")),
            (&["x/d/l -> ../../xx", "xx/a"], Some("x/d/l/a")),
        ];
        for (lines, refused) in table {
            let error = tree(lines).files_below("x", Symlinks::FollowInternalRejectExternal).err();
            assert_eq!(error, refused.map(external_symlink), "{lines:?}");
        }
    }

    /// The expected names are those in the zips that `cdk-assets` makes of these trees on Linux.
    #[test]
    fn odd_trees_have_the_files_that_cdk_publishes() {
        let table: &[(&[&str], &str)] = &[
            (&["x/a", "x/l -> none", "x/s -> s", "x/t -> a/b"], "a"),
            (&["x/Icon\r", "x/d\ne/f", "x/u\u{2028}v", "x/t\tb", "x/12:30"], "12:30 t\tb"),
            (&["x/d/e\\f/g"], "d/e/f/g=x/d/e\\f/g"),
        ];
        for (lines, expected) in table {
            assert_eq!(files(lines, "x").as_deref(), Ok(*expected), "{lines:?}");
        }
        let count = |lines: &[&'static str]| tree(lines).files_below("x", Symlinks::FollowAll).unwrap().len();
        assert_eq!((count(&["x/a", "x/l -> ."]), count(&["x/a", "x/l -> .", "x/m -> a"])), (41, 81));
    }

    #[test]
    fn cycles_without_files_come_to_an_end() {
        assert_eq!(files(&["x/l -> .", "x/m -> ."], "x").unwrap_err().code(), Code::AssemblyTooLarge);
    }

    #[test]
    fn links_cannot_multiply_files_without_a_limit() {
        // There are 10 folders with 10 links, each to the next folder. This makes 10^10 files.
        let mut tree = FileTree::default();
        for folder in 0..10 {
            for link in 0..10 {
                tree.add_link(format!("x/{folder}/{link}"), format!("../../y/{}", folder + 1).into_bytes());
                tree.add_link(format!("y/{folder}/{link}"), format!("../../y/{}", folder + 1).into_bytes());
            }
        }
        tree.add_file("y/10/a".to_owned(), "");
        assert_eq!(tree.files_below("x", Symlinks::FollowAll).unwrap_err().code(), Code::AssemblyTooLarge);
    }

    #[test]
    fn a_path_is_resolved_through_links() {
        let tree = tree(&["a/b/c", "l -> a", "m -> l/b/c"]);
        let folder = |path: &str| FileTreeEntry::Folder(path.to_owned());
        let table = [
            ("a/b/c", FileTreeEntry::File(&"a/b/c")),
            ("a/b", folder("a/b")),
            ("l", folder("a")),
            ("l/b", folder("a/b")),
            ("l/b/c", FileTreeEntry::File(&"a/b/c")),
            ("m", FileTreeEntry::File(&"a/b/c")),
            ("", folder("")),
            ("a/b/c/d", FileTreeEntry::Nothing),
            ("a/x", FileTreeEntry::Nothing),
        ];
        for (path, expected) in table {
            assert_eq!(tree.find(path).unwrap(), expected, "{path}");
        }
    }
}
