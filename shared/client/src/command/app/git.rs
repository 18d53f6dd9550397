//! Asks Git about the commit from which an app is deployed. Start at [`Git::checkout`].

use std::path::{Path, PathBuf};
use std::process::Command;

use cdkd_core::assets::mode::CDK_JSON;
use cdkd_core::input::commit::{Checkout, MAX_ANCESTORS};

use super::settings::variable;

/// The variables in which CI systems name the branch, because they check out a commit without one. Those of pull
/// requests come first.
const BRANCH_VARIABLES: [&str; 7] = [
    "GITHUB_HEAD_REF",
    "CI_MERGE_REQUEST_SOURCE_BRANCH_NAME",
    "CI_COMMIT_BRANCH",
    "BITBUCKET_BRANCH",
    "BUILDKITE_BRANCH",
    "CIRCLE_BRANCH",
    "BRANCH_NAME",
];

pub struct Git {
    app_folder: PathBuf,
}

impl Git {
    pub(super) fn in_folder(app_folder: &Path) -> Self {
        Self { app_folder: Path::new(".").join(app_folder) }
    }

    /// Returns the id of the commit that is checked out, and what else Git knows of it. Returns `None` unless that
    /// commit has the app's `cdk.json`.
    pub fn checkout(&self) -> Option<(String, Checkout)> {
        // `HEAD:./cdk.json` is there only to make Git fail if the commit lacks that file.
        let answer = self.run(&["rev-parse", "HEAD", &format!("HEAD:./{CDK_JSON}"), "--show-prefix"])?;
        let mut lines = answer.lines();
        let (id, path_of_app) = (lines.next()?, lines.nth(1).unwrap_or_default());

        // In a shallow clone, only the commit itself names its parents.
        let commit = self.run(&["cat-file", "commit", id])?;
        let headers = || commit.lines().take_while(|line| !line.is_empty());
        let mut ancestors: Vec<String> =
            headers().filter_map(|line| line.strip_prefix("parent ")).map(str::to_owned).collect();
        let listed =
            self.run(&["rev-list", "--skip=1", &format!("--max-count={MAX_ANCESTORS}"), id, "--"])?;
        let further: Vec<&str> =
            listed.lines().filter(|id| !ancestors.iter().any(|parent| parent == id)).collect();
        ancestors.extend(further.into_iter().map(str::to_owned));
        ancestors.truncate(MAX_ANCESTORS);

        // The line ends with the time and its zone.
        let committer = headers().find(|line| line.starts_with("committer "))?;
        let committed_at = committer.rsplit(' ').nth(1)?.parse().unwrap_or_default();
        let status = self.run(&[
            "--no-optional-locks",
            "status",
            "--porcelain",
            "--no-renames",
            "--untracked-files=normal",
            "-z",
        ]);
        let dirty = status.is_none_or(|status| {
            status.split_terminator('\0').any(|entry| may_change_app(entry, path_of_app))
        });
        Some((id.to_owned(), Checkout { branch: self.branch(), committed_at, ancestors, dirty }))
    }

    /// Whether the commit that is checked out comes after this one.
    pub fn has_ancestor(&self, id: &str) -> bool {
        self.run(&["merge-base", "--is-ancestor", "--end-of-options", id, "HEAD"]).is_some()
    }

    fn branch(&self) -> String {
        let checked_out = self.run(&["symbolic-ref", "--quiet", "HEAD"]);
        let reference = checked_out
            .or_else(|| BRANCH_VARIABLES.into_iter().find_map(variable))
            .or_else(|| variable("GITHUB_REF").filter(|reference| reference.starts_with("refs/heads/")));
        reference.unwrap_or_default().trim_end().trim_start_matches("refs/heads/").to_owned()
    }

    /// Returns what Git prints, or `None` if it fails.
    fn run(&self, arguments: &[&str]) -> Option<String> {
        let output = Command::new("git").args(arguments).current_dir(&self.app_folder).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

/// Whether an entry of `git status --porcelain` is an uncommitted change. What is untracked right in the app's folder or
/// above it is none: that is where a pipeline leaves `cdk.out`, outputs and plans.
fn may_change_app(entry: &str, path_of_app: &str) -> bool {
    let Some(untracked) = entry.strip_prefix("?? ") else { return true };
    Path::new(untracked).parent().is_some_and(|folder| !Path::new(path_of_app).starts_with(folder))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_pipeline_leaves_beside_the_app_is_no_change() {
        for (entry, is_change) in [
            (" M infra/cdk.json", true),
            ("?? infra/lambda/new.js", true),
            ("?? services/api/new.js", true),
            ("?? infra/cdk.out/", false),
            ("?? outputs.json", false),
        ] {
            assert_eq!(may_change_app(entry, "infra/"), is_change, "{entry}");
        }
    }
}
