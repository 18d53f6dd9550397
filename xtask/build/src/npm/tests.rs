//! The steps that publish a version run against stand-ins for `npm` and `gh`, which note their calls.

use super::*;

/// It knows the packages that it has published, and fails once at the one that the file `fails` names.
const NPM: &str = r#"
case $1 in
    view) grep -qF "/${2%@*}-${2#*@}.tgz" "$STAGE/calls" && echo "${2#*@}" ;;
    publish)
        if [ -f "$STAGE/fails" ] && echo "$2" | grep -qf "$STAGE/fails"; then rm "$STAGE/fails"; exit 1; fi
        echo "$2" >> "$STAGE/calls" ;;
esac"#;

/// It knows whether the GitHub release is a draft, and fails at the first upload if there is a file `fails`.
const GH: &str = r#"
case $2 in
    view) exec cat "$STAGE/draft" ;;
    create) [ ! -f "$STAGE/draft" ] || exit 1; echo true > "$STAGE/draft" ;;
    upload) if [ -f "$STAGE/fails" ]; then rm "$STAGE/fails"; exit 1; fi ;;
    edit) echo false > "$STAGE/draft" ;;
esac
echo "$2" >> "$STAGE/calls""#;

/// A folder with what the jobs of the workflow have built.
struct Stage(PathBuf);

impl Stage {
    fn new(name: &str, failing: &str) -> Self {
        let folder = env::temp_dir().join(format!("cdkd-{name}-{}", std::process::id()));
        let script = |body: &str| format!("#!/bin/sh{body}\n").into_bytes();
        let mut files = Archive::default()
            .executable("npm", script(NPM))
            .executable("gh", script(GH))
            .file("calls", Vec::new())
            .file("fails", failing.into());
        for platform in PLATFORMS {
            files = files.file(&format!("built/{platform}/cdkdctl-{platform}.tar.gz"), Vec::new());
            for package in [&format!("cdkdctl-{platform}"), "cdkdctl-functions", "cdkdctl"] {
                files = files.file(&format!("built/{platform}/npm/{package}-{VERSION}.tgz"), Vec::new());
            }
        }
        files.unpack(&folder).unwrap();
        Self(folder)
    }

    fn succeeds(&self, step: &str, version: &str) -> bool {
        let mut command = Command::new("bash");
        command.args(["infra/release.sh", step, &format!("v{version}")]).arg(self.0.join("built"));
        command.env("PATH", format!("{}:{}", self.0.display(), env::var("PATH").unwrap()));
        command.env("STAGE", &self.0).current_dir(workspace::root()).output().unwrap().status.success()
    }

    fn calls(&self) -> Vec<String> {
        fs::read_to_string(self.0.join("calls")).unwrap().lines().map(str::to_owned).collect()
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        let _removed = fs::remove_dir_all(&self.0);
    }
}

#[test]
fn a_tag_has_to_name_the_version() {
    let stage = Stage::new("tag", "");
    assert!(stage.succeeds("check", VERSION));
    assert!(!stage.succeeds("check", "99.0.0"));
}

#[test]
fn a_second_try_publishes_the_missing_packages_and_the_launcher_last() {
    let stage = Stage::new("npm", "cdkdctl-linux-x64");
    assert!(!stage.succeeds("npm", VERSION));
    assert_eq!(stage.calls().len(), 3);
    assert!(stage.succeeds("npm", VERSION));
    assert!(stage.succeeds("npm", VERSION));
    let calls = stage.calls();
    assert_eq!(calls.len(), PLATFORMS.len() + 2, "{calls:?}");
    assert!(calls.last().unwrap().ends_with(&format!("/cdkdctl-{VERSION}.tgz")), "{calls:?}");
}

#[test]
fn a_github_release_is_a_draft_until_it_has_its_files() {
    let stage = Stage::new("github", "upload");
    assert!(!stage.succeeds("github", VERSION));
    assert_eq!(stage.calls(), ["create"]);
    assert!(stage.succeeds("github", VERSION));
    assert!(stage.succeeds("github", VERSION));
    assert_eq!(stage.calls(), ["create", "upload", "edit"]);
}

#[test]
fn nothing_is_published_while_a_platform_is_missing() {
    let stage = Stage::new("missing", "nothing");
    fs::remove_dir_all(stage.0.join("built/win32-x64")).unwrap();
    assert!(!stage.succeeds("npm", VERSION) && !stage.succeeds("github", VERSION));
    assert_eq!(stage.calls(), [""; 0]);
}

#[test]
fn a_package_names_the_repository_of_the_workflow() {
    let in_workflow = |name: &str| match name {
        "GITHUB_SERVER_URL" => Some("https://example.com".to_owned()),
        _ => Some("team/cdkd".to_owned()),
    };
    assert_eq!(repository(in_workflow).unwrap()["url"], "git+https://example.com/team/cdkd.git");
    assert_eq!(repository(|_| None), None);
}
