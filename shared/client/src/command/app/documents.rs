//! Reads the manifests and templates of a synthesized app, from a folder or a zip. Start with [`App::all_stacks`].

use cdkd_client::{Error, Result};
use cdkd_core::Code;
use cdkd_core::assembly::archive::path::resolve;
use cdkd_core::assembly::manifests::manifest::{ArtifactKind, Manifest};
use cdkd_core::assembly::manifests::tree::Assembly;
use cdkd_core::assembly::source::{Source as _, ZipBytes};
use cdkd_core::assembly::stacks::accounts::{Accounts, StageOrder, split};
use cdkd_core::assembly::stacks::bundling::Documents;
use cdkd_core::assembly::{AssemblyReader, Request, Selection};
use cdkd_core::json::to_utf8;

use super::App;
use super::settings::unusable;

impl App {
    /// Returns the content of the assembly if it is a zip, and `None` if it is a folder. Fails for a zip that cdkd's
    /// Lambda functions would refuse.
    pub fn zip(&self) -> Result<Option<Vec<u8>>> {
        if !self.assembly.is_file() {
            return Ok(None);
        }
        let zip = std::fs::read(&self.assembly).map_err(|error| unusable(&self.assembly, &error))?;
        // The zip is opened here only for its errors.
        ZipBytes::new(&zip)?;
        Ok(Some(zip))
    }

    /// Reads which stacks the synthesized app has.
    pub fn all_stacks(&self) -> Result<Assembly> {
        let zip = self.zip()?;
        let zip = zip.as_deref().map(ZipBytes::new).transpose()?;
        self.stacks_in(zip.as_ref())
    }

    /// Splits a request that includes other accounts into one run for each account. `zip` is the result of
    /// [`Self::zip`].
    pub fn accounts(
        &self,
        zip: Option<&[u8]>,
        request: &Request,
        stage_order: StageOrder,
    ) -> Option<Accounts> {
        // Errors in the assembly are ignored here, because the run reports them.
        self.inspect(zip, |assembly, documents| split(assembly, request, stage_order, documents)).ok()?
    }

    /// Reads the stacks that a request selects, with their templates.
    pub fn select(&self, request: Request) -> Result<Selection> {
        let zip = self.zip()?;
        let zip = zip.as_deref().map(ZipBytes::new).transpose()?;
        Ok(AssemblyReader::read(request, |path| self.document(zip.as_ref(), path).ok().flatten())?)
    }

    /// Calls a function with the stacks of the synthesized app, and with access to its documents. `zip` is the
    /// content of a zipped assembly. With `None`, the assembly is read as a folder.
    pub fn inspect<T>(
        &self,
        zip: Option<&[u8]>,
        inspect: impl FnOnce(&Assembly, Documents<'_>) -> T,
    ) -> Result<T> {
        let zip = zip.map(ZipBytes::new).transpose()?;
        let assembly = self.stacks_in(zip.as_ref())?;
        Ok(inspect(&assembly, &|path| self.document(zip.as_ref(), path).ok().flatten()))
    }

    /// Reads a document of an assembly that is a folder.
    pub fn file(&self, path: &str) -> Option<Vec<u8>> {
        std::fs::read(self.assembly.join(path)).ok()
    }

    fn document(&self, zip: Option<&ZipBytes<'_>>, path: &str) -> Result<Option<Vec<u8>>> {
        Ok(match zip {
            Some(zip) => zip.document(path)?,
            None => self.file(path),
        })
    }

    fn stacks_in(&self, zip: Option<&ZipBytes<'_>>) -> Result<Assembly> {
        read_stacks(|path| self.document(zip, path))
    }
}

/// Reads the manifests of an assembly and of its stages. `document` returns the file at a path, if there is one.
pub fn read_stacks(document: impl Fn(&str) -> Result<Option<Vec<u8>>>) -> Result<Assembly> {
    let mut manifests: Vec<(String, Manifest)> = Vec::new();
    let mut unread_folders = vec![String::new()];
    while let Some(folder) = unread_folders.pop() {
        let path = resolve(&folder, "manifest.json")?;
        let bytes = document(&path)?.ok_or_else(|| {
            Error::with_code(Code::InvalidAssembly, format!("the cloud assembly has no `{path}`"))
                .hint("synthesize the app again, and pass the whole `cdk.out` folder")
        })?;
        let manifest = Manifest::parse(&to_utf8(bytes), &folder)?;
        for artifact in manifest.artifacts.values() {
            if let ArtifactKind::Assembly { folder: stage_folder, .. } = &artifact.kind
                && manifests.iter().all(|(read_folder, _)| read_folder != stage_folder)
            {
                unread_folders.push(stage_folder.clone());
            }
        }
        manifests.push((folder, manifest));
    }
    Ok(Assembly::from_manifests(&manifests.into_iter().collect())?)
}
