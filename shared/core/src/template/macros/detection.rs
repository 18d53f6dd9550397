//! Finds the macros of a template that CloudFormation has to run in a change set. Start at [`needed`].

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Document, SAM, declared_macros, name_of, transform_calls};
use crate::resource_types;
use crate::template::cloudformation_only::is_supported_macro;
use crate::template::parse_document;
use crate::template::syntax::loops::{LANGUAGE_EXTENSIONS, any_map};

/// Returns the macros that CloudFormation has to run in a change set before cdkd can deploy a template. The set is
/// empty if cdkd can handle all macros by itself, as it can `AWS::LanguageExtensions`. It is also empty if the template
/// has a macro of AWS that cdkd refuses.
pub fn needed(template: &[u8]) -> BTreeSet<String> {
    // Most templates have neither `Transform` nor `Fn::Transform`, and need not be parsed. Both keys end like this.
    if memchr::memmem::find(template, b"Transform\"").is_none() {
        return BTreeSet::new();
    }
    // The error of a malformed template is reported when the template is parsed for the deploy.
    let Ok(document) = parse_document(template) else { return BTreeSet::new() };
    let mut names: BTreeSet<String> =
        declared_macros(&document).filter_map(name_of).map(str::to_owned).collect();
    names.extend(
        transform_calls(&Value::Object(document.clone())).into_iter().filter_map(name_of).map(str::to_owned),
    );

    // SAM is not needed if the template has nothing for it to expand. A macro of the user may produce resources for
    // SAM, but that macro sends the template to CloudFormation anyway, and SAM then runs with it.
    if !uses_sam(&document) {
        names.remove(SAM);
    }
    names.retain(|name| !is_handled_by_cdkd(name));

    // The other macros of AWS do their work while CloudFormation deploys, so a change set cannot run them. The template
    // then stays as it is, and `template::check` refuses it.
    let has_other_aws_macro = names.iter().any(|name| name != SAM && name.starts_with("AWS::"));
    if has_other_aws_macro { BTreeSet::new() } else { names }
}

/// Whether a template has anything for SAM to expand.
fn uses_sam(document: &Document) -> bool {
    let has_sam_type =
        |entry: &Document| entry.get("Type").and_then(Value::as_str).is_some_and(resource_types::is_for_sam);
    document.contains_key("Globals") || any_map(document, &has_sam_type)
}

/// Whether a macro needs no change set, because cdkd evaluates it by itself or runs it only during the deploy.
fn is_handled_by_cdkd(macro_name: &str) -> bool {
    macro_name == LANGUAGE_EXTENSIONS || runs_only_at_deploy_time(macro_name)
}

/// Whether a macro is a deploy-time macro other than SAM. SAM also runs in the change set, where it expands everything
/// except serverless applications.
pub(super) fn runs_only_at_deploy_time(macro_name: &str) -> bool {
    macro_name != SAM && is_supported_macro(macro_name)
}
