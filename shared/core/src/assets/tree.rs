//! This module finds the files of an asset in an assembly and follows links.
//!
//! As in `cdk-assets`, the archive of an asset contains only files. A link is replaced by the file to which
//! it leads, or by all files of the folder to which it leads. A link may lead to any place in the assembly,
//! but not out of it. The context of an image build keeps its links and empty folders, as Docker does.

use std::collections::BTreeMap;

use crate::assembly::limits::MAX_ENTRIES;
use crate::assembly::path::{folder, link_target};
use crate::error::{Code, Error, Result};

/// How many links may be followed to reach one file. Linux follows 40 too.
const MAX_LINKS: usize = 40;

/// The object at a path.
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
    /// The links and folders themselves. The path of a folder ends with a slash.
    entries: BTreeMap<String, T>,
}

/// The object to which a path leads after links have been followed.
#[derive(Debug, PartialEq, Eq)]
pub enum FileTreeEntry<'a, T> {
    File(&'a T),
    /// A folder, with its path after links have been followed.
    Folder(String),
    Nothing,
}

impl<T> Default for FileTree<T> {
    fn default() -> Self {
        Self { nodes: BTreeMap::new(), entries: BTreeMap::new() }
    }
}

impl<T> FileTree<T> {
    /// Adds a file. `path` is canonical.
    pub fn file(&mut self, path: String, file: T) {
        self.nodes.insert(path, Node::File(file));
    }

    /// Adds a symbolic link. `path` is canonical, and `content` is the target as the link has it.
    pub fn link(&mut self, path: String, content: Vec<u8>) {
        self.nodes.insert(path, Node::Link(content));
    }

    /// Adds the entry of a link, whose content is the target, or the empty one of a folder, whose path ends with a slash.
    pub fn entry(&mut self, path: String, entry: T) {
        self.entries.insert(path, entry);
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
    /// Fails with `UnsafeAssemblyPath` if a link leads out of the assembly, and with `InvalidAssembly` if
    /// links lead in a circle.
    pub fn find(&self, path: &str) -> Result<FileTreeEntry<'_, T>> {
        let mut links = 0;
        // The part of the path that has been resolved, and the part that has not.
        let (mut resolved, mut remaining) = (String::new(), path.to_owned());
        loop {
            let (segment, rest) = remaining.split_once('/').unwrap_or((remaining.as_str(), ""));
            if segment.is_empty() {
                return Ok(if resolved.is_empty() || self.is_folder(&resolved) {
                    FileTreeEntry::Folder(resolved)
                } else {
                    FileTreeEntry::Nothing
                });
            }
            let here = if resolved.is_empty() { segment.to_owned() } else { format!("{resolved}/{segment}") };
            match self.nodes.get(&here) {
                Some(Node::File(file)) if rest.is_empty() => return Ok(FileTreeEntry::File(file)),
                Some(Node::File(_)) => return Ok(FileTreeEntry::Nothing),
                Some(Node::Link(content)) => {
                    links += 1;
                    if links > MAX_LINKS {
                        return Err(leads_in_circle(path));
                    }
                    let target = link_target(&here, content)?;
                    remaining = [target.as_str(), rest]
                        .into_iter()
                        .filter(|it| !it.is_empty())
                        .collect::<Vec<_>>()
                        .join("/");
                    resolved = String::new();
                }
                None => (resolved, remaining) = (here, rest.to_owned()),
            }
        }
    }

    /// Returns all files below a folder, with their paths relative to it and sorted by bytes. Links are
    /// followed. `folder` is a path that [`FileTreeEntry::Folder`] contains.
    ///
    /// Fails with `InvalidAssembly` if a link leads to nothing or into a folder that contains the link, with
    /// `UnsafeAssemblyPath` if a link leads out of the assembly, and with `AssemblyTooLarge` if there are
    /// more files than an assembly may have. A file counts once for every path that leads to it.
    pub fn files_below(&self, folder: &str) -> Result<Vec<(String, &T)>> {
        let mut found = BTreeMap::new();
        self.collect_files(folder, "", &mut vec![folder.to_owned()], &mut found)?;
        Ok(found.into_iter().collect())
    }

    /// Returns the files of the context of an image build. No link is followed.
    ///
    /// CodeBuild does not promise to unpack links and empty folders. So they are files below `.cdkd-restore`, from which the
    /// commands of the build in `infra/template.yaml` make them again.
    pub fn context_below(&self, folder: &str) -> Vec<(String, &T)> {
        let below = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        let files = self.nodes.iter().filter_map(|(path, node)| match node {
            Node::File(file) => Some((path.strip_prefix(&below)?.to_owned(), file)),
            Node::Link(_) => None,
        });
        let is_empty = |folder: &str| {
            let mut inside = self.entries.range(format!("{folder}/")..).skip(1);
            !self.is_folder(folder) && inside.next().is_none_or(|(path, _)| !within(path, folder))
        };
        let others = self.entries.iter().filter_map(|(path, entry)| {
            let name = path.strip_prefix(&below)?;
            let name = match path.strip_suffix('/') {
                Some(folder) => format!("folders/{}", name.strip_suffix('/').filter(|_| is_empty(folder))?),
                None => format!("links/{name}"),
            };
            Some((format!(".cdkd-restore/{name}"), entry))
        });
        files.chain(others).collect()
    }

    fn collect_files<'a>(
        &'a self,
        folder: &str,
        name: &str,
        outer_folders: &mut Vec<String>,
        found: &mut BTreeMap<String, &'a T>,
    ) -> Result<()> {
        let below = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        for (path, node) in self.nodes.range(below.clone()..).take_while(|(path, _)| path.starts_with(&below))
        {
            let name = format!("{name}{}", path.get(below.len()..).unwrap_or_default());
            match node {
                Node::File(file) => insert(found, name, file)?,
                Node::Link(_) => match self.find(path)? {
                    FileTreeEntry::File(file) => insert(found, name, file)?,
                    FileTreeEntry::Nothing => {
                        return Err(Error::new(
                            Code::InvalidAssembly,
                            format!("the link `{path}` in the assembly leads to nothing"),
                        )
                        .hint("remove the link, or synthesize the app so that the target is in `cdk.out`")
                        .detail("path", path.as_str()));
                    }
                    FileTreeEntry::Folder(target) => {
                        // The link leads back to a folder that contains it, so the walk would never end.
                        let is_circle =
                            outer_folders.iter().any(|it| within(it, &target)) || within(path, &target);
                        if is_circle || outer_folders.len() > MAX_LINKS {
                            return Err(leads_in_circle(path));
                        }
                        outer_folders.push(target.clone());
                        self.collect_files(&target, &format!("{name}/"), outer_folders, found)?;
                        outer_folders.pop();
                    }
                },
            }
        }
        Ok(())
    }

    fn is_folder(&self, path: &str) -> bool {
        let below = format!("{path}/");
        self.nodes.range(below.clone()..).next().is_some_and(|(path, _)| path.starts_with(&below))
    }
}

fn insert<'a, T>(found: &mut BTreeMap<String, &'a T>, name: String, file: &'a T) -> Result<()> {
    found.insert(name, file);
    if found.len() as u64 > MAX_ENTRIES {
        return Err(Error::new(
            Code::AssemblyTooLarge,
            format!("an asset has more than {MAX_ENTRIES} files, including those to which links lead"),
        )
        .hint("exclude files from the asset that it does not need, such as links to whole packages"));
    }
    Ok(())
}

/// Whether a path is the folder itself or is below it.
fn within(path: &str, folder: &str) -> bool {
    folder.is_empty()
        || path.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn leads_in_circle(path: &str) -> Error {
    Error::new(
        Code::InvalidAssembly,
        format!("the link `{path}` in the assembly leads back to itself or to a folder that contains it"),
    )
    .hint("remove the link from the asset")
    .detail("path", path)
    .detail("folder", folder(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a tree from the paths of files. `a -> b` is a link.
    fn tree(lines: &[&'static str]) -> FileTree<&'static str> {
        let mut tree = FileTree::default();
        for line in lines {
            match line.split_once(" -> ") {
                Some((path, target)) => tree.link(path.to_owned(), target.as_bytes().to_vec()),
                None => tree.file((*line).to_owned(), *line),
            }
        }
        tree
    }

    fn files(lines: &[&'static str], folder: &str) -> Result<String> {
        let tree = tree(lines);
        let files = tree.files_below(folder)?;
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
    fn links_that_lead_nowhere_out_of_the_assembly_or_in_a_circle_are_refused() {
        let table: &[(&[&str], Code)] = &[
            (&["x/l -> none"], Code::InvalidAssembly),
            (&["x/a", "x/l -> a/b"], Code::InvalidAssembly),
            (&["x/l -> ../../etc/passwd"], Code::UnsafeAssemblyPath),
            (&["x/l -> /etc/passwd"], Code::UnsafeAssemblyPath),
            (&["x/l -> l"], Code::InvalidAssembly),
            (&["x/l -> m", "x/m -> l"], Code::InvalidAssembly),
            (&["x/a", "x/l -> ."], Code::InvalidAssembly),
            (&["x/d/a", "x/d/l -> .."], Code::InvalidAssembly),
            (&["x/a", "x/l -> ../y", "y/b", "y/m -> ../x"], Code::InvalidAssembly),
            (&["x/l -> ..", "y/b"], Code::InvalidAssembly),
        ];
        for (lines, code) in table {
            let error = files(lines, "x").unwrap_err();
            assert_eq!(error.code(), *code, "{lines:?}");
            assert!(error.message().contains("/l`") || error.message().contains("/m`"), "{error}");
            assert!(error.hint_text().is_some());
        }
    }

    #[test]
    fn links_cannot_multiply_files_without_a_limit() {
        // There are 10 folders with 10 links, each to the next folder. This makes 10^10 files.
        let mut tree = FileTree::default();
        for folder in 0..10 {
            for link in 0..10 {
                tree.link(format!("x/{folder}/{link}"), format!("../../y/{}", folder + 1).into_bytes());
                tree.link(format!("y/{folder}/{link}"), format!("../../y/{}", folder + 1).into_bytes());
            }
        }
        tree.file("y/10/a".to_owned(), "");
        assert_eq!(tree.files_below("x").unwrap_err().code(), Code::AssemblyTooLarge);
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
