//! Decides whether the first positional argument of a command is the path of an app or cloud assembly, or the name of a
//! stack.
//!
//! In `deploy ../shop Api`, `../shop` is the app. In `deploy Api Web`, both words are stacks. `config` needs the answer
//! before a command runs, because the app determines which `cdk.json` applies.

use std::path::{Path, PathBuf};

use cdkd_client::{Error, Result};
use cdkd_core::Code;
use cdkd_core::assembly::manifests::tree::Assembly;
use cdkd_core::assembly::stacks::select::find_stacks;
use cdkd_core::assets::mode::CDK_JSON;
use cdkd_core::name::StackName;
use serde_json::json;

use crate::app::folder::is_app;
use crate::app::settings::read_json;
use crate::app::{App, AppOptions};
use crate::config::Config;
use crate::screen::terminal::Terminal;

/// The positional arguments of a command. The variant says whether the first one may be the path of an app.
pub enum Names<'n> {
    /// The command needs an app, as `deploy` does. The first argument may be the path of the app.
    AppOrStacks(&'n [String]),
    /// The command works on deployed stacks and needs no app, as `release` does. The first argument may be an app only
    /// if the command line suggests an app (see `may_begin_with_app`).
    Deployed(&'n [String]),
    /// No argument can be an app, as for `scrub`.
    OnlyStacks(&'n [String]),
}

/// The positional arguments, split into the path of an app or assembly, if there is one, and the stacks.
pub struct AppArgument {
    pub path: Option<PathBuf>,
    pub stacks: Vec<String>,
}

impl AppArgument {
    pub fn is_assembly(&self) -> bool {
        self.path.as_ref().is_some_and(|path| !is_app(path))
    }
}

/// Splits off the first argument if it is the path of an app or of an assembly.
pub fn split(names: &Names<'_>, config: &Config) -> Result<AppArgument> {
    let (Names::AppOrStacks(words) | Names::Deployed(words) | Names::OnlyStacks(words)) = *names;
    if let Some((first, stacks)) = words.split_first()
        && may_begin_with_app(names, config)
        && is_path_of_app(first, config)?
    {
        return Ok(AppArgument { path: Some(first.into()), stacks: stacks.to_vec() });
    }
    Ok(AppArgument { path: None, stacks: words.to_vec() })
}

fn may_begin_with_app(names: &Names<'_>, config: &Config) -> bool {
    match *names {
        Names::AppOrStacks(_) => true,
        Names::OnlyStacks(_) => false,
        Names::Deployed(words) => {
            // `--app`, `--context` and `--output` suggest an app, so `shop` may be a folder in
            // `release shop Api --context stage=dev`. A single word, as in `release Api`, is still taken for a stack.
            let has_app_options = config.app_options != AppOptions::default();
            if has_app_options && words.len() > 1 {
                return true;
            }
            // A word such as `../shop` or `Dev/*` is not the name of a deployed stack, and so suggests an app too.
            words.iter().any(|word| word.parse::<StackName>().is_err())
        }
    }
}

/// Whether a word is the path of an app or assembly. Fails if the word is the path of a plain template.
///
/// A word such as `Api` can be a folder and also a stack of the current app. If the folder has another app, the word
/// means the stack. If the folder is an assembly, the word means the folder.
fn is_path_of_app(word: &str, config: &Config) -> Result<bool> {
    let path = Path::new(word);
    refuse_template(path)?;

    let has_current_app = is_app(Path::new(".")) || config.app_options.app.is_some();
    // A word with a dot or a slash, such as `./Api`, means the app or assembly at that path if there is one.
    let may_be_stack = has_current_app && !word.contains(['.', '/']);
    if !may_be_stack {
        return Ok(is_app(path) || is_assembly(path));
    }

    if is_app(path) {
        return Ok(!is_stack_of_current_app(word, config)?);
    }

    // The stack `Web` may have a folder `Web` with a web app, which has a `manifest.json` too. Only the manifest of a
    // cloud assembly has `artifacts`.
    Ok(read_json(&path.join("manifest.json")).is_ok_and(|manifest| manifest["artifacts"].is_object()))
}

/// Whether the app in the current folder has a stack of this name. This has to run the app.
fn is_stack_of_current_app(name: &str, config: &Config) -> Result<bool> {
    let stacks = list_current_app(config).map_err(|error| {
        error.hint(format!(
            "`{name}` is also a folder with another CDK app, so cdkd first checks whether the current app has a stack of that \
             name. Fix the current app, or write `./{name}` for the folder"
        ))
    })?;
    Ok(!find_stacks(&stacks, name).is_empty())
}

fn list_current_app(config: &Config) -> Result<Assembly> {
    // Without a path, `find` takes the current folder. The command has not signed in yet, so there is no client.
    let (no_path, no_client) = (None, None);
    let mut app = App::find(no_path, &[], &config.app_options)?;
    app.list(no_client, config, &Terminal::new(config))?;
    app.all_stacks()
}

/// Whether a path is a folder with a manifest, or a zip.
pub fn is_assembly(path: &Path) -> bool {
    let has_zip_extension = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("zip"));
    path.join("manifest.json").is_file() || (has_zip_extension && path.is_file())
}

/// Fails if the path is a plain CloudFormation template, with a hint that says how to deploy it.
fn refuse_template(path: &Path) -> Result<()> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    let has_template_extension =
        ["json", "yaml", "yml", "template"].iter().any(|template_extension| extension == *template_extension);
    let is_file_of_cdk = [CDK_JSON, "manifest.json"].contains(&name.as_ref());
    let is_template = has_template_extension && !is_file_of_cdk && path.is_file();
    if !is_template {
        return Ok(());
    }

    let stack = json!({
        "type": "aws:cloudformation:stack",
        "environment": "aws://unknown-account/unknown-region",
        "properties": { "templateFile": name },
    });
    let manifest = json!({ "version": "36.0.0", "artifacts": { "MyStack": stack } });
    let message = format!("`{}` is a template, and not an app or a cloud assembly", path.display());
    Err(Error::with_code(Code::AppNotFound, message).hint(format!(
        "to deploy a plain template, put it into a folder with the following `manifest.json`, replace `MyStack` with the name \
         of the stack, and pass that folder: {manifest}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_argument_may_be_an_app() {
        let assembly = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/apps/webapp/cdk.out");
        let config = crate::config::parse(["cdkdctl", "deploy"].map(Into::into)).unwrap().config;
        let words = [assembly.to_owned(), "WebApp".to_owned()];

        let named = split(&Names::AppOrStacks(&words), &config).unwrap();
        assert_eq!(named.path.unwrap(), Path::new(assembly));
        assert_eq!(named.stacks, ["WebApp"]);
        assert_eq!(split(&Names::OnlyStacks(&words), &config).unwrap().stacks, words);
        assert_eq!(config.app().unwrap_err().code, "AppNotFound");
    }
}
