//! Redirects references to assets in a template, before the template is evaluated. The names of the *old storage*, which is the bucket and
//! the repository of `cdk bootstrap`, are replaced by those of cdkd's own storage.
//!
//! A name of the old storage may be split over several `Fn::Join` and `Fn::Sub`. Therefore the rewrite first
//! evaluates all constant parts of such an expression to text and then looks for names. This way it sees
//! which characters are before and after a name. A name that touches text that is not constant stays, because
//! that text may make it another name.
//! An expression without a name stays byte for byte as it is. One with a name is replaced by a `Fn::Join` of
//! the texts and the remaining expressions.
//!
//! For example, `{"Fn::Sub": "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}"}` becomes the literal name of cdkd's bucket.
//! The *neighbours* of a value are the texts that will stand directly before and after it once the enclosing expression is evaluated.
//!
//! `docs/contributing/decisions/assets.md#only-constant-text-is-redirected` says why only constant text is redirected.
//!
//! [`AssetRedirections::rewrite`] is the entry point. It passes each value to `redirect_value`, which descends to the texts and works out
//! their neighbours on the way.

mod fold;

use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::{Value, json};

use super::matching::Neighbour;
use super::table::AssetRedirections;
use fold::{
    ConstantEvaluator, Fragment, FunctionKind, expression_of_variable, function_call, function_kind,
    join_with_optional_items, may_be_no_value, may_contain_text,
};

/// The values that are constant for the deploy of one stack.
#[derive(Clone, Debug, Default)]
pub struct Constants {
    /// The values of pseudo parameters (`AWS::Region`) and parameters by their names. Secrets are not among
    /// them.
    pub values: BTreeMap<String, String>,
}

impl Constants {
    /// Returns a value that may become a part of the template's own text. One with braces may not, because it
    /// could begin or end a dynamic reference there (requirement S15).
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
    pub left: Vec<(String, String)>,
    /// Those of the references in `left` that ought to refer to an asset, because the metadata of their resource says so.
    pub missing: Vec<(String, String)>,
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
            for (id, resource_or_output) in
                template.get_mut(section).and_then(Value::as_object_mut).into_iter().flatten()
            {
                let asset = asset_reference(resource_or_output);
                if let Some(value) = resource_or_output.get_mut(field) {
                    rewriter.owner.clone_from(id);

                    // CDK's metadata says that this reference is to an asset. If it would be left unchanged, the assembly lacks that asset.
                    if let Some(asset) = asset {
                        let missing_assets = rewriter.references_left_in(asset);
                        rewriter.rewritten.missing.extend(missing_assets);
                    }
                    rewriter.redirect_value(value, &Neighbour::NOTHING, &Neighbour::NOTHING);
                }
                let metadata = resource_or_output
                    .get_mut("Metadata")
                    .and_then(Value::as_object_mut)
                    .into_iter()
                    .flatten();
                for (_, value) in metadata.filter(|(name, _)| name.starts_with("AWS::CloudFormation::")) {
                    rewriter.owner.clone_from(id);
                    rewriter.redirect_value(value, &Neighbour::NOTHING, &Neighbour::NOTHING);
                }
            }
        }
        if let (Some(mappings), Some(mappings_section)) = (mappings, template.get_mut("Mappings")) {
            *mappings_section = mappings;
        }

        // The later check of evaluated values has to accept the references that were left on purpose.
        for (_, text) in &rewritten.left {
            self.keep(text.clone());
        }
        rewritten
    }
}

/// Returns the reference to the asset of a resource. CDK writes the path of its property into the metadata. If bucket and key
/// are separate fields, they are joined.
fn asset_reference(resource: &Value) -> Option<Value> {
    let property = resource.get("Metadata")?.get("aws:asset:property")?.as_str()?;
    let value = property.split('.').try_fold(resource.get("Properties")?, |value, name| value.get(name))?;
    let either_field = |names: [&str; 2]| names.into_iter().find_map(|name| value.get(name));
    match (either_field(["S3Bucket", "Bucket"]), either_field(["S3Key", "Key"])) {
        (Some(bucket), Some(key)) => Some(json!({"Fn::Join": ["/", [bucket, key]]})),
        _ => Some(value.clone()),
    }
}

/// An item of the `Fn::Join` that replaces an expression.
enum JoinItem {
    Text(ConstantText),
    /// An expression that is not constant.
    Expression(Value),
}

/// Constant text that remembers which parts of it are values of parameters. A parameter outside of a redirected name becomes a `Ref` again.
/// The rewrite runs before the stack is locked, and the previous value in the record may still replace the value that is known now.
#[derive(Clone, Default)]
struct ConstantText {
    text: String,
    /// The ranges of the text that are values of parameters, with the names of the parameters.
    parameters: Vec<(Range<usize>, String)>,
}

impl ConstantText {
    /// Adjusts the ranges of parameters after names in the text have been replaced. `redirected` has the old range and the new length of
    /// each name. A parameter that was a part of a name is forgotten.
    fn adjust_parameters(&mut self, redirected: &[(Range<usize>, usize)]) {
        self.parameters.retain(|(parameter_range, _)| {
            redirected.iter().all(|(name_range, _)| {
                parameter_range.end <= name_range.start || name_range.end <= parameter_range.start
            })
        });
        for (parameter_range, _) in &mut self.parameters {
            let mut removed_bytes = 0;
            let mut added_bytes = 0;
            for (name_range, new_length) in redirected {
                if name_range.end <= parameter_range.start {
                    removed_bytes += name_range.len();
                    added_bytes += new_length;
                }
            }
            *parameter_range = parameter_range.start + added_bytes - removed_bytes
                ..parameter_range.end + added_bytes - removed_bytes;
        }
    }

    /// Returns the items of a `Fn::Join` for this text.
    fn into_items(self) -> Vec<Value> {
        let mut values = Vec::new();
        let mut copied_up_to = 0;
        for (range, name) in self.parameters {
            values.extend(self.text.get(copied_up_to..range.start).map(Value::from));
            values.push(json!({ "Ref": name }));
            copied_up_to = range.end;
        }
        values.extend(self.text.get(copied_up_to..).map(Value::from));
        values.retain(|value| value != "");
        values
    }
}

/// Redirects the references in the values of one template.
struct Rewriter<'w> {
    table: &'w AssetRedirections,
    evaluator: ConstantEvaluator<'w>,
    /// The logical id of the resource, or the name of the output, that is being rewritten.
    owner: String,
    rewritten: &'w mut Rewritten,
    /// The constant text of an expression, with [`NOT_CONSTANT`] between its parts. The buffer is reused.
    scratch: Vec<u8>,
}

/// Stands in [`Rewriter::scratch`] for something that is not constant. The byte does not occur in UTF-8.
const NOT_CONSTANT: u8 = 0xFF;

impl Rewriter<'_> {
    /// Returns the references in a value that would be left unchanged. This is a trial run, whose other results are discarded.
    fn references_left_in(&mut self, mut value: Value) -> Vec<(String, String)> {
        let result_so_far = std::mem::take(self.rewritten);
        self.redirect_value(&mut value, &Neighbour::NOTHING, &Neighbour::NOTHING);
        std::mem::replace(self.rewritten, result_so_far).left
    }

    /// Redirects the references in a value between two neighbours. Returns whether anything changed.
    fn redirect_value(&mut self, value: &mut Value, before: &Neighbour<'_>, after: &Neighbour<'_>) -> bool {
        match value {
            Value::String(text) => !self.redirect_text(text, before, after).is_empty(),
            Value::Array(items) => self.redirect_each(items, &Neighbour::NOTHING, &Neighbour::NOTHING),
            Value::Object(fields) => match function_call(fields).map(|(name, _)| function_kind(name)) {
                Some(FunctionKind::Text) => self.redirect_expression(value, before, after),
                Some(FunctionKind::Choice) => {
                    let list = fields.values_mut().next().and_then(Value::as_array_mut);
                    // The first argument is the name of a condition or an index. `Fn::Select` has the values
                    // in a list of their own.
                    let choices = list.into_iter().flatten().skip(1);
                    let mut is_changed = false;
                    for choice in choices {
                        is_changed |= match choice {
                            Value::Array(items) => self.redirect_each(items, before, after),
                            choice => self.redirect_value(choice, before, after),
                        };
                    }
                    is_changed
                }
                Some(FunctionKind::Names) => false,
                Some(FunctionKind::Other) | None => {
                    self.redirect_each(fields.values_mut(), &Neighbour::NOTHING, &Neighbour::NOTHING)
                }
            },
            _ => false,
        }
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

    /// Redirects the references in a text. Returns the old range and the new length of each name that it has replaced.
    fn redirect_text(
        &mut self,
        text: &mut String,
        before: &Neighbour<'_>,
        after: &Neighbour<'_>,
    ) -> Vec<(Range<usize>, usize)> {
        let owner = &self.owner;
        let left = &mut self.rewritten.left;
        let redirected = self.table.redirect(text, before, after, |reference| {
            let reference = (owner.clone(), reference);
            if !left.contains(&reference) {
                left.push(reference);
            }
        });
        self.rewritten.changed += usize::from(!redirected.is_empty());
        redirected
    }

    /// Redirects the references in a `Ref`, `Fn::Join`, `Fn::Sub` or `Fn::FindInMap`.
    fn redirect_expression(
        &mut self,
        value: &mut Value,
        before: &Neighbour<'_>,
        after: &Neighbour<'_>,
    ) -> bool {
        if let Some((delimiter, items)) = value.as_object_mut().and_then(join_with_optional_items) {
            return self.redirect_optional_items(&delimiter, items, before, after);
        }
        // The expression cannot be split into texts, so its arguments are treated one by one.
        if !self.evaluator.is_sequence(value) {
            return match value.as_object_mut().and_then(|fields| fields.iter_mut().next()) {
                Some((name, Value::Array(list))) => match list.as_mut_slice() {
                    [Value::String(delimiter), parts] if name == "Fn::Join" => {
                        self.redirect_chosen_lists(delimiter, parts, before, after)
                    }
                    _ => self.redirect_each(list, &Neighbour::NOTHING, &Neighbour::NOTHING),
                },
                _ => false,
            };
        }
        if !self.may_contain_name(value) {
            return false;
        }

        // Each item is redirected between its own neighbours. The expression is replaced only if an item changes.
        let items = self.join_items(value);
        let mut rewritten_items = Vec::with_capacity(items.len());
        let mut is_changed = false;
        for (index, item) in items.iter().enumerate() {
            let previous = index.checked_sub(1).and_then(|index| items.get(index));
            let previous_is_first = index == 1;
            let left_neighbour =
                neighbour(previous, previous_is_first, before, |text, outer| format!("{outer}{text}"));

            let next_is_last = index + 2 == items.len();
            let right_neighbour =
                neighbour(items.get(index + 1), next_is_last, after, |text, outer| format!("{text}{outer}"));

            rewritten_items.push(match item {
                JoinItem::Text(constant) => {
                    let mut constant = constant.clone();
                    let redirected =
                        self.redirect_text(&mut constant.text, &left_neighbour, &right_neighbour);
                    is_changed |= !redirected.is_empty();
                    constant.adjust_parameters(&redirected);
                    JoinItem::Text(constant)
                }
                JoinItem::Expression(expression) => {
                    let mut expression = expression.clone();
                    is_changed |= self.redirect_value(&mut expression, &left_neighbour, &right_neighbour);
                    JoinItem::Expression(expression)
                }
            });
        }

        if is_changed {
            *value = join(rewritten_items);
        }
        is_changed
    }

    /// Redirects the references in the items of a `Fn::Join` that may leave some of them out. Each item is
    /// treated by itself.
    fn redirect_optional_items(
        &mut self,
        delimiter: &str,
        items: &mut [Value],
        before: &Neighbour<'_>,
        after: &Neighbour<'_>,
    ) -> bool {
        let delimiter = Neighbour { text: delimiter.into(), continues_unknown: true };
        // If all items between an item and the end of the list may be left out, the item may be next to the
        // text outside of the list. Then its neighbour is unknown.
        let leading_optional_count = items.iter().take_while(|item| may_be_no_value(item)).count();
        let end_of_required =
            items.len() - items.iter().rev().take_while(|item| may_be_no_value(item)).count();
        let item_count = items.len();
        let mut is_changed = false;
        for (index, item) in items.iter_mut().enumerate() {
            let left_neighbour = match index {
                0 => before,
                index if index <= leading_optional_count && !before.is_nothing() => &Neighbour::UNKNOWN,
                _ => &delimiter,
            };
            let right_neighbour = match index + 1 {
                next_index if next_index == item_count => after,
                next_index if next_index >= end_of_required && !after.is_nothing() => &Neighbour::UNKNOWN,
                _ => &delimiter,
            };
            is_changed |= self.redirect_value(item, left_neighbour, right_neighbour);
        }
        is_changed
    }

    /// Redirects the references in the lists from which a `Fn::If` chooses the items of a `Fn::Join`. Each
    /// list is joined by itself, so that its items are neighbours of each other. A list with a change becomes
    /// a single item, which gives the same text.
    fn redirect_chosen_lists(
        &mut self,
        delimiter: &str,
        parts: &mut Value,
        before: &Neighbour<'_>,
        after: &Neighbour<'_>,
    ) -> bool {
        if let Value::Array(items) = parts {
            let mut join_of_list = json!({ "Fn::Join": [delimiter, std::mem::take(items)] });
            let is_changed = self.redirect_expression(&mut join_of_list, before, after);
            *parts = if is_changed {
                json!([join_of_list])
            } else {
                // The items were moved into the `Fn::Join` above, and are moved back.
                join_of_list.pointer_mut("/Fn::Join/1").map(Value::take).unwrap_or_default()
            };
            return is_changed;
        }
        match parts.get_mut("Fn::If").and_then(Value::as_array_mut) {
            Some(choices) => {
                let mut is_changed = false;
                for choice in choices.iter_mut().skip(1) {
                    is_changed |= self.redirect_chosen_lists(delimiter, choice, before, after);
                }
                is_changed
            }
            None => self.redirect_value(parts, &Neighbour::NOTHING, &Neighbour::NOTHING),
        }
    }

    /// Whether the value of an expression may contain a name of the old storage, or whether the expression
    /// contains others whose value may.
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

    /// Splits an expression into the items of a `Fn::Join`. No two texts are next to each other.
    fn join_items(&self, value: &Value) -> Vec<JoinItem> {
        let mut items: Vec<JoinItem> = Vec::new();
        let add_text = |items: &mut Vec<JoinItem>, text: &str, parameter: Option<&str>| {
            if !matches!(items.last(), Some(JoinItem::Text(_))) {
                items.push(JoinItem::Text(ConstantText::default()));
            }
            if let Some(JoinItem::Text(constant)) = items.last_mut() {
                let start = constant.text.len();
                constant.text.push_str(text);
                constant
                    .parameters
                    .extend(parameter.map(|name| (start..constant.text.len(), name.to_owned())));
            }
        };
        self.evaluator.for_each_fragment(value, &mut |fragment| match fragment {
            Fragment::Text(text) if text.is_empty() => {}
            Fragment::Text(text) => add_text(&mut items, &text, None),
            Fragment::Parameter { name, value } => add_text(&mut items, value, Some(name)),
            Fragment::Variable(name) => items.push(JoinItem::Expression(expression_of_variable(name))),
            Fragment::Expression(part) => items.push(JoinItem::Expression(part.clone())),
        });
        items
    }
}

/// Returns the neighbour on one side of an item. `adjacent_item` is the next item on that side.
/// `is_outermost` says that no other lies beyond it.
/// Then `outer`, the neighbour of the whole expression, is added to its text by `concatenate`.
fn neighbour<'e>(
    adjacent_item: Option<&JoinItem>,
    is_outermost: bool,
    outer: &Neighbour<'e>,
    concatenate: impl Fn(&str, &str) -> String,
) -> Neighbour<'e> {
    match adjacent_item {
        None => outer.clone(),
        Some(JoinItem::Expression(_)) => Neighbour::UNKNOWN,
        Some(JoinItem::Text(constant)) if is_outermost => Neighbour {
            text: concatenate(&constant.text, &outer.text).into(),
            continues_unknown: outer.continues_unknown,
        },
        // Adjacent texts have been merged, so something that is not constant follows this one.
        Some(JoinItem::Text(constant)) => {
            Neighbour { text: constant.text.clone().into(), continues_unknown: true }
        }
    }
}

/// Creates the `Fn::Join` of these items. A single item becomes the value itself.
fn join(items: Vec<JoinItem>) -> Value {
    let mut values: Vec<Value> = items
        .into_iter()
        .flat_map(|item| match item {
            JoinItem::Text(constant) => constant.into_items(),
            JoinItem::Expression(expression) => vec![expression],
        })
        .collect();
    match values.len() {
        1 => values.pop().unwrap_or_default(),
        _ => json!({ "Fn::Join": ["", values] }),
    }
}

#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;
