//! Splits an expression into the items of a `Fn::Join`, redirects each between its neighbours, and joins them again.
//! Start with `split_and_redirect`.

use std::ops::Range;

use serde_json::{Value, json};

use super::Rewriter;
use super::fold::{Fragment, expression_of_variable};
use crate::assets::matching::Neighbour;
use crate::assets::table::ReplacedName;

/// An item of the `Fn::Join` that replaces an expression.
enum JoinItem {
    Text(ConstantText),
    /// An expression that is not constant.
    Expression(Value),
}

/// Constant text that remembers which parts of it are values of parameters.
///
/// The rewrite runs before the stack is locked. A parameter may get its previous value from the record, so it may still
/// end up with another value than the one that is known now. Therefore its value is not written into the template: it
/// becomes a `Ref` again, unless it is a part of a redirected name.
#[derive(Clone, Default)]
struct ConstantText {
    text: String,
    /// The ranges of the text that are values of parameters, with the names of the parameters.
    parameters: Vec<(Range<usize>, String)>,
}

impl ConstantText {
    /// Adjusts the ranges of parameters after names in the text have been replaced. A parameter that overlapped a
    /// replaced name, such as the qualifier of the old bucket, is dropped and does not become a `Ref` again. Each other
    /// range moves by as much as the names before it have grown or shrunk.
    fn adjust_parameters(&mut self, replaced_names: &[ReplacedName]) {
        self.parameters.retain(|(parameter_range, _)| {
            replaced_names.iter().all(|name| are_disjoint(parameter_range, &name.old_range))
        });
        for (parameter_range, _) in &mut self.parameters {
            let mut removed_bytes = 0;
            let mut added_bytes = 0;
            for name in replaced_names {
                if name.old_range.end <= parameter_range.start {
                    removed_bytes += name.old_range.len();
                    added_bytes += name.new_length;
                }
            }
            *parameter_range = parameter_range.start + added_bytes - removed_bytes
                ..parameter_range.end + added_bytes - removed_bytes;
        }
    }

    /// Returns the items of a `Fn::Join` for this text: a `Ref` for each parameter, and the literal texts between them.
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

fn are_disjoint(first: &Range<usize>, second: &Range<usize>) -> bool {
    first.end <= second.start || second.end <= first.start
}

impl Rewriter<'_> {
    /// Splits an expression into items, and redirects each between its own neighbours. If an item changes, a `Fn::Join` of the items
    /// replaces the expression.
    pub(super) fn split_and_redirect(
        &mut self,
        value: &mut Value,
        before: &Neighbour<'_>,
        after: &Neighbour<'_>,
    ) -> bool {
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

    /// Splits an expression into the items of a `Fn::Join`. No two texts are next to each other.
    fn join_items(&self, value: &Value) -> Vec<JoinItem> {
        let mut items: Vec<JoinItem> = Vec::new();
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

/// Appends text to the last item, or to a new item if the last one is not a text. `parameter` is the parameter whose value the text is, if any.
fn add_text(items: &mut Vec<JoinItem>, text: &str, parameter: Option<&str>) {
    if !matches!(items.last(), Some(JoinItem::Text(_))) {
        items.push(JoinItem::Text(ConstantText::default()));
    }
    if let Some(JoinItem::Text(constant)) = items.last_mut() {
        let start = constant.text.len();
        constant.text.push_str(text);
        if let Some(name) = parameter {
            constant.parameters.push((start..constant.text.len(), name.to_owned()));
        }
    }
}

/// Returns the neighbour on one side of an item. `adjacent_item` is the next item on that side, and `outer` is the
/// neighbour of the whole expression on that side.
///
/// `adjacent_is_outermost` says that the adjacent item is the first or the last of the expression, so that it touches
/// `outer`. `concatenate` then gets the text of the adjacent item and that of `outer`, and joins them in the order for
/// this side.
fn neighbour<'e>(
    adjacent_item: Option<&JoinItem>,
    adjacent_is_outermost: bool,
    outer: &Neighbour<'e>,
    concatenate: impl Fn(&str, &str) -> String,
) -> Neighbour<'e> {
    match adjacent_item {
        None => outer.clone(),
        Some(JoinItem::Expression(_)) => Neighbour::UNKNOWN,
        Some(JoinItem::Text(constant)) if adjacent_is_outermost => Neighbour {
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
