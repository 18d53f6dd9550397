//! Lets the deploy of a commit fail or hang in some of its stacks, and rolls back what the others have published.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, thread};

use cdkd_test_support::Archive;
use cdkd_test_support::failures::{
    add_failing_end, add_hanging_end, check_has_failed, count_hanging_ends, delay_hanging_ends,
};
use cdkd_test_support::picture::{items, text};
use serde_json::Value;

use crate::Result;
use crate::account::{APP_NAME, Account, MAPPING};
use crate::history::Commit;

/// A stack of an assembly.
struct Stack {
    /// The path of its template within the assembly.
    template: PathBuf,
    /// Whether another stack depends on it.
    is_needed: bool,
}

/// The templates in which a deploy is to fail.
pub struct FailingStacks(Vec<PathBuf>);

impl FailingStacks {
    /// Returns all stacks that a commit changes, so that none can publish.
    pub fn changed(earlier: &Commit, commit: &Commit) -> Result<Self> {
        let read = |commit: &Commit, template: &Path| fs::read(commit.assembly.join(template)).ok();

        let mut templates: Vec<_> =
            stacks(&commit.assembly, Path::new(""))?.into_iter().map(|stack| stack.template).collect();
        templates.retain(|template| read(earlier, template) != read(commit, template));
        Ok(Self(templates))
    }

    /// Returns the stacks that no other one needs, so that all others publish.
    pub fn last(commit: &Commit) -> Result<Self> {
        let last = stacks(&commit.assembly, Path::new(""))?.into_iter().filter(|stack| !stack.is_needed);
        Ok(Self(last.map(|stack| stack.template).collect()))
    }

    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Deploys a commit with a resource at the end of these stacks that AWS refuses.
    pub fn deploy(&self, account: &Account, commit: &Commit, more: &[String]) -> Result<()> {
        check_has_failed(account.run(&self.prepare(account, commit, more, add_failing_end)?))
    }

    /// Deploys a commit with a resource at the end of these stacks that hangs, and cancels the deploy when the first one does.
    pub fn deploy_and_cancel(&self, account: &Account, commit: &Commit, more: &[String]) -> Result<()> {
        let api = account.api();
        let arguments = self.prepare(account, commit, more, add_hanging_end)?;
        delay_hanging_ends(api)?;
        let earlier = count_hanging_ends(api)?;

        let deployed = thread::scope(|scope| -> Result<_> {
            let deploy = scope.spawn(|| account.run(&arguments));
            while !deploy.is_finished() && count_hanging_ends(api)? == earlier {
                thread::sleep(Duration::from_millis(200));
            }
            account.run(&["cancel"])?;
            Ok(deploy.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })?;
        match deployed {
            Err(output) if output.contains("Cancelled: ") => Ok(()),
            Err(output) | Ok(output) => Err(format!("the deploy was not cancelled:\n{output}")),
        }
    }

    /// Writes the assembly of a commit with another end of these stacks, and returns the arguments that deploy it.
    fn prepare<'a>(
        &self,
        account: &Account,
        commit: &Commit,
        more: &'a [String],
        add_end: fn(&mut Value),
    ) -> Result<Vec<&'a str>> {
        let folder = account.folder().join("failing.out");
        let _earlier = fs::remove_dir_all(&folder);
        let mut assembly = Archive::from_folder(&commit.assembly).map_err(|error| error.to_string())?;
        for path in &self.0 {
            let mut template = read_json(&commit.assembly.join(path))?;
            add_end(&mut template);
            assembly = assembly.file(&path.to_string_lossy(), template.to_string().into_bytes());
        }
        assembly.unpack(&folder).map_err(|error| error.to_string())?;

        let moves = if commit.mapping.is_empty() { "auto" } else { MAPPING };
        let mut arguments = vec!["deploy", "failing.out", "--yes", "--app-name", APP_NAME, "--moves", moves];
        arguments.extend(more.iter().map(String::as_str));
        account.check_out(commit)?;
        Ok(arguments)
    }
}

/// Returns the stacks of the assembly in a folder below `root`, with those of its stages.
fn stacks(root: &Path, folder: &Path) -> Result<Vec<Stack>> {
    let manifest = read_json(&root.join(folder).join("manifest.json"))?;
    let artifacts = || manifest["artifacts"].as_object().into_iter().flatten();
    let needed: BTreeSet<&str> =
        artifacts().flat_map(|(_, artifact)| items(&artifact["dependencies"])).map(text).collect();

    let mut found = Vec::new();
    for (id, artifact) in artifacts() {
        let properties = &artifact["properties"];
        match text(&artifact["type"]) {
            "cdk:cloud-assembly" => {
                found.extend(stacks(root, &folder.join(text(&properties["directoryName"])))?);
            }
            "aws:cloudformation:stack" => found.push(Stack {
                template: folder.join(text(&properties["templateFile"])),
                is_needed: needed.contains(id.as_str()),
            }),
            _ => {}
        }
    }
    Ok(found)
}

fn read_json(path: &Path) -> Result<Value> {
    let content = fs::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
    serde_json::from_slice(&content).map_err(|error| format!("{}: {error}", path.display()))
}
