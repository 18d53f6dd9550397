//! Redirects references to assets in a template, before the template is evaluated. The names of the *old storage*, which is the bucket and
//! the repository of `cdk bootstrap`, are replaced by those of cdkd's own storage.
//!
//! A name of the old storage may be split over several `Fn::Join` and `Fn::Sub`. So the rewrite first evaluates all
//! constant parts of such an expression to text, and then looks for names. An expression without a name stays byte for
//! byte as it is. An expression with a name is replaced by a `Fn::Join` of the texts and the remaining expressions. For
//! example, `{"Fn::Sub": "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}"}` becomes the literal name of cdkd's
//! bucket.
//!
//! The *neighbours* of a value are the texts that will stand directly before and after it once the enclosing expression
//! is evaluated. They decide whether a name is complete (see `matching.rs`). For example, a `Fn::Join` puts the
//! attribute of a resource directly after the old name. The attribute may be `-logs`, which would name another bucket,
//! so the name is not redirected.
//!
//! `docs/contributing/decisions/assets.md#only-constant-text-is-redirected` says why only constant text is redirected.
//!
//! [`AssetRedirections::rewrite`] is the entry point. It passes each value to `redirect_value`, which descends to the
//! texts and works out their neighbours on the way.
//!
//! The parts are:
//!
//! - `fold` evaluates the constant parts of an expression.
//! - `join_items` rebuilds an expression that has a name as a `Fn::Join`.

mod fold;
mod join_items;

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::matching::Neighbour;
use super::table::{AssetRedirections, ReplacedName};
use fold::{
    ConstantEvaluator, Fragment, FunctionKind, function_call, function_kind, join_with_optional_items,
    may_be_no_value, may_contain_text,
};

/// The values that the rewrite treats as constant for the deploy of one stack.
#[derive(Clone, Debug, Default)]
pub struct Constants {
    /// The values of pseudo parameters (`AWS::Region`) and parameters by their names. Secrets are not among
    /// them.
    pub values: BTreeMap<String, String>,
}

impl Constants {
    /// Returns the value of a constant, unless it has braces. The rewrite may write the value into the text of the
    /// template, where a value such as `{{resolve:` would begin a dynamic reference (requirement S15).
    fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str).filter(|value| !value.contains(['{', '}']))
    }
}

/// The result of a rewrite.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rewritten {
    /// The number of texts that were changed.
    pub changed: usize,
    /// References to the old storage that were left unchanged, because they do not refer to an asset. Each
    /// pair has the logical id of the resource or the name of the output, and then the reference as `STORAGE/KEY`.
    /// The run warns of each.
    pub kept: Vec<(String, String)>,
    /// The kept references that ought to refer to an asset. For example, the metadata of a function says that its
    /// `Code` is an asset, but no asset of the assembly has the key in `Code`. The run fails with `InvalidAssembly`.
    pub missing_assets: Vec<(String, String)>,
}

impl AssetRedirections {
    /// Redirects the references in the properties of resources, in what `cfn-init` reads, and in the values of outputs. Other
    /// metadata, logical ids, and the names of exports and conditions stay as they are.
    pub fn rewrite(&mut self, template: &mut Value, constants: &Constants) -> Rewritten {
        let mut rewritten = Rewritten::default();
        if self.is_empty() {
            return rewritten;
        }

        // The mappings are taken out for the time being, so that they can be read while the other sections are changed.
        let mappings = template.get_mut("Mappings").map(Value::take);
        let mut rewriter = Rewriter {
            table: self,
            evaluator: ConstantEvaluator { constants, mappings: mappings.as_ref() },
            owner: String::new(),
            rewritten: &mut rewritten,
            scratch: Vec::new(),
        };
        for (section, field) in [("Resources", "Properties"), ("Outputs", "Value")] {
            let Some(entries) = template.get_mut(section).and_then(Value::as_object_mut) else { continue };
            for (id, resource_or_output) in entries {
                rewriter.owner.clone_from(id);
                rewriter.redirect_field(resource_or_output, field);
                rewriter.redirect_cfn_init_metadata(resource_or_output);
            }
        }
        if let (Some(mappings), Some(mappings_section)) = (mappings, template.get_mut("Mappings")) {
            *mappings_section = mappings;
        }

        // Later steps check that no evaluated value still names the old storage (`audit`). That check has to accept the
        // references that were left on purpose.
        for (_, text) in &rewritten.kept {
            self.keep(text.clone());
        }
        rewritten
    }
}

/// Returns the reference to the asset of a resource, or `None` if its metadata names no asset. CDK writes the path of
/// the property, such as `Code`, into the metadata. If bucket and key are separate fields, they are joined to
/// `BUCKET/KEY`, because whether a reference is kept depends on the key that follows the name.
fn asset_reference(resource: &Value) -> Option<Value> {
    let property = resource.get("Metadata")?.get("aws:asset:property")?.as_str()?;
    let mut value = resource.get("Properties")?;
    for name in property.split('.') {
        value = value.get(name)?;
    }

    let bucket = value.get("S3Bucket").or_else(|| value.get("Bucket"));
    let key = value.get("S3Key").or_else(|| value.get("Key"));
    match (bucket, key) {
        (Some(bucket), Some(key)) => Some(json!({"Fn::Join": ["/", [bucket, key]]})),
        _ => Some(value.clone()),
    }
}

/// Redirects the references in the values of one template.
struct Rewriter<'w> {
    table: &'w AssetRedirections,
    evaluator: ConstantEvaluator<'w>,
    /// The logical id of the resource, or the name of the output, that is being rewritten.
    owner: String,
    rewritten: &'w mut Rewritten,
    /// The buffer in which `may_contain_name` collects the constant text of an expression, with [`NOT_CONSTANT`] for
    /// each other part. It is a field only so that its memory is reused.
    scratch: Vec<u8>,
}

/// Stands in [`Rewriter::scratch`] for something that is not constant. The byte does not occur in UTF-8.
const NOT_CONSTANT: u8 = 0xFF;

impl Rewriter<'_> {
    /// Redirects the references in the `Properties` of a resource, or in the `Value` of an output.
    fn redirect_field(&mut self, resource_or_output: &mut Value, field: &str) {
        let asset = asset_reference(resource_or_output);
        let Some(value) = resource_or_output.get_mut(field) else { return };

        // CDK's metadata says that this reference is to an asset. If it would be left unchanged, the assembly lacks that asset.
        if let Some(asset) = asset {
            let missing_assets = self.references_kept_in(asset);
            self.rewritten.missing_assets.extend(missing_assets);
        }
        self.redirect_value(value, &Neighbour::NOTHING, &Neighbour::NOTHING);
    }

    /// Redirects the references in metadata such as `AWS::CloudFormation::Init`, which `cfn-init` reads. An output has
    /// no `Metadata`, so nothing happens for it.
    fn redirect_cfn_init_metadata(&mut self, resource: &mut Value) {
        let Some(metadata) = resource.get_mut("Metadata").and_then(Value::as_object_mut) else { return };
        for (name, value) in metadata {
            if name.starts_with("AWS::CloudFormation::") {
                self.redirect_value(value, &Neighbour::NOTHING, &Neighbour::NOTHING);
            }
        }
    }

    /// Returns the references in a value that a rewrite would keep unchanged. This is a trial: `self.rewritten` is set
    /// aside meanwhile, so that the trial adds nothing to the result.
    fn references_kept_in(&mut self, mut value: Value) -> Vec<(String, String)> {
        let result_so_far = std::mem::take(self.rewritten);
        self.redirect_value(&mut value, &Neighbour::NOTHING, &Neighbour::NOTHING);
        std::mem::replace(self.rewritten, result_so_far).kept
    }

    /// Redirects the references in a value between two neighbours. Returns whether anything changed.
    fn redirect_value(&mut self, value: &mut Value, before: &Neighbour<'_>, after: &Neighbour<'_>) -> bool {
        match value {
            Value::String(text) => !self.redirect_text(text, before, after).is_empty(),
            Value::Array(items) => self.redirect_each(items, &Neighbour::NOTHING, &Neighbour::NOTHING),
            Value::Object(fields) => match function_call(fields).map(|(name, _)| function_kind(name)) {
                Some(FunctionKind::Text) => self.redirect_expression(value, before, after),
                Some(FunctionKind::Choice) => self.redirect_choices(fields, before, after),
                Some(FunctionKind::Names) => false,
                Some(FunctionKind::Other) | None => {
                    self.redirect_each(fields.values_mut(), &Neighbour::NOTHING, &Neighbour::NOTHING)
                }
            },
            _ => false,
        }
    }

    /// Redirects the references in the values from which a `Fn::If` or `Fn::Select` chooses. Returns whether anything changed.
    fn redirect_choices(
        &mut self,
        call: &mut Map<String, Value>,
        before: &Neighbour<'_>,
        after: &Neighbour<'_>,
    ) -> bool {
        let Some(Value::Array(arguments)) = call.values_mut().next() else { return false };
        let mut is_changed = false;
        // The first argument is the name of a condition or an index. `Fn::Select` has the values in a list of their own.
        for choice in arguments.iter_mut().skip(1) {
            is_changed |= match choice {
                Value::Array(items) => self.redirect_each(items, before, after),
                choice => self.redirect_value(choice, before, after),
            };
        }
        is_changed
    }

    /// Redirects the references in several values that have the same neighbours. Returns whether anything changed.
    fn redirect_each<'v>(
        &mut self,
        values: impl IntoIterator<Item = &'v mut Value>,
        before: &Neighbour<'_>,
        after: &Neighbour<'_>,
    ) -> bool {
        let mut is_changed = false;
        for value in values {
            is_changed |= self.redirect_value(value, before, after);
        }
        is_changed
    }

    /// Redirects the references in a text. Returns the names that it has replaced.
    fn redirect_text(
        &mut self,
        text: &mut String,
        before: &Neighbour<'_>,
        after: &Neighbour<'_>,
    ) -> Vec<ReplacedName> {
        let owner = &self.owner;
        let kept = &mut self.rewritten.kept;
        let redirected = self.table.redirect(text, before, after, |reference| {
            let reference = (owner.clone(), reference);
            if !kept.contains(&reference) {
                kept.push(reference);
            }
        });
        self.rewritten.changed += usize::from(!redirected.is_empty());
        redirected
    }

    /// Redirects the references in a `Ref`, `Fn::Join`, `Fn::Sub` or `Fn::FindInMap`. Returns whether anything changed.
    ///
    /// Usually the expression is split into fragments, and rebuilt if one of them changes. If it cannot be split, its
    /// items or arguments are redirected where they stand.
    fn redirect_expression(
        &mut self,
        value: &mut Value,
        before: &Neighbour<'_>,
        after: &Neighbour<'_>,
    ) -> bool {
        if let Some((delimiter, items)) = value.as_object_mut().and_then(join_with_optional_items) {
            return self.redirect_optional_items(&delimiter, items, before, after);
        }
        if !self.evaluator.can_split(value) {
            return self.redirect_arguments(value, before, after);
        }
        if !self.may_contain_name(value) {
            return false;
        }
        self.split_and_redirect(value, before, after)
    }

    /// Redirects the references in the arguments of an expression that cannot be split into fragments. Examples are a
    /// `Fn::Join` whose list comes from an `Fn::If`, and an `Fn::FindInMap` with an unknown key. Returns whether
    /// anything changed.
    fn redirect_arguments(
        &mut self,
        call: &mut Value,
        before: &Neighbour<'_>,
        after: &Neighbour<'_>,
    ) -> bool {
        let Some(fields) = call.as_object_mut() else { return false };
        let Some((function, Value::Array(arguments))) = fields.iter_mut().next() else { return false };
        match arguments.as_mut_slice() {
            [Value::String(delimiter), list] if function == "Fn::Join" => {
                self.redirect_chosen_lists(delimiter, list, before, after)
            }
            _ => self.redirect_each(arguments, &Neighbour::NOTHING, &Neighbour::NOTHING),
        }
    }

    /// Redirects the references in the items of a `Fn::Join` that may lose some items, and their delimiters, through
    /// `AWS::NoValue`. The items cannot be merged into one text, so each is redirected in its place. Returns whether
    /// anything changed.
    fn redirect_optional_items(
        &mut self,
        delimiter: &str,
        items: &mut [Value],
        before: &Neighbour<'_>,
        after: &Neighbour<'_>,
    ) -> bool {
        // Any item may be left out, so it is not known what lies beyond a delimiter.
        let delimiter = Neighbour { text: delimiter.into(), continues_unknown: true };

        // An item usually has the delimiter as its neighbour. The exception is an item that has only optional items
        // between it and one end of the list. For example, the list has an `Fn::If` and then the name of the bucket,
        // and `my-` stands before the `Fn::Join`. The name then follows either the delimiter or `my-`, so its neighbour
        // is unknown. If nothing stands outside of the list on that side, the delimiter is assumed.
        let item_count = items.len();
        let leading_optional_count = items.iter().take_while(|item| may_be_no_value(item)).count();
        let trailing_optional_count = items.iter().rev().take_while(|item| may_be_no_value(item)).count();

        let mut is_changed = false;
        for (index, item) in items.iter_mut().enumerate() {
            let may_become_first = index <= leading_optional_count;
            let left_neighbour = if index == 0 {
                before
            } else if may_become_first && !before.is_nothing() {
                &Neighbour::UNKNOWN
            } else {
                &delimiter
            };

            let later_item_count = item_count - index - 1;
            let may_become_last = later_item_count <= trailing_optional_count;
            let right_neighbour = if later_item_count == 0 {
                after
            } else if may_become_last && !after.is_nothing() {
                &Neighbour::UNKNOWN
            } else {
                &delimiter
            };

            is_changed |= self.redirect_value(item, left_neighbour, right_neighbour);
        }
        is_changed
    }

    /// Redirects the references in `list`, the second argument of a `Fn::Join`. That is usually an `Fn::If` that
    /// chooses between literal lists, and this function calls itself for each branch. Returns whether anything changed.
    ///
    /// A literal list is rewritten as a `Fn::Join` of its own, so that its items are neighbours of each other. If that
    /// changes anything, the result becomes the only item of the list, which gives the same text.
    fn redirect_chosen_lists(
        &mut self,
        delimiter: &str,
        list: &mut Value,
        before: &Neighbour<'_>,
        after: &Neighbour<'_>,
    ) -> bool {
        if let Value::Array(items) = list {
            let mut join_of_list = json!({ "Fn::Join": [delimiter, std::mem::take(items)] });
            let is_changed = self.redirect_expression(&mut join_of_list, before, after);
            *list = if is_changed {
                json!([join_of_list])
            } else {
                // The items were moved into the `Fn::Join` above, and are moved back.
                join_of_list.pointer_mut("/Fn::Join/1").map_or_default(Value::take)
            };
            return is_changed;
        }
        match list.get_mut("Fn::If").and_then(Value::as_array_mut) {
            Some(choices) => {
                let mut is_changed = false;
                for choice in choices.iter_mut().skip(1) {
                    is_changed |= self.redirect_chosen_lists(delimiter, choice, before, after);
                }
                is_changed
            }
            None => self.redirect_value(list, &Neighbour::NOTHING, &Neighbour::NOTHING),
        }
    }

    /// A quick check whether an expression is worth splitting. It is if its constant text may contain a name of the old
    /// storage, or if it has a part with further text inside, such as an `Fn::If`.
    fn may_contain_name(&mut self, value: &Value) -> bool {
        let scratch = &mut self.scratch;
        scratch.clear();
        let mut has_nested_text = false;
        self.evaluator.for_each_fragment(value, &mut |fragment| match fragment {
            Fragment::Text(text) => scratch.extend_from_slice(text.as_bytes()),
            Fragment::Parameter { value, .. } => scratch.extend_from_slice(value.as_bytes()),
            Fragment::Variable(_) => scratch.push(NOT_CONSTANT),
            Fragment::Expression(part) => {
                scratch.push(NOT_CONSTANT);
                has_nested_text |= may_contain_text(part);
            }
        });
        has_nested_text || self.table.may_contain_name(scratch)
    }
}

#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;
