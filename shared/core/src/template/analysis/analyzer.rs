//! Analyzes expressions without evaluating them: their form, and the names that they refer to.
//!
//! A caller creates an [`Analyzer`], lets it visit expressions, and then reads its public fields. For `{"Fn::GetAtt": ["Queue", "Arn"]}`,
//! `references` gets `Queue`. Each file in `intrinsic` has a function `analyze`, which checks the arguments and calls back into here.
//!
//! Every `visit_*` method takes `at`, the path of the expression in the template. It is used only for the locations of errors.

use indexmap::IndexMap;
use serde_json::{Map, Value};

use super::reads::CrossStackCall;
use crate::error::{Code, Error, Result};
use crate::name::LogicalId;
use crate::secrets::{dynamic_reference, reference};
use crate::template::intrinsic;
use crate::template::intrinsic::{Call, Evaluate, Function};
use crate::template::syntax::path::Path;
use crate::template::{PseudoParameters, Template, is_condition_met};

/// The part of a template that contains an expression. It decides what the expression may refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Context {
    /// A property of a resource or the value of an output.
    Value,
    /// The name of an export, which must be known before anything is deployed (requirement E30).
    ExportName,
    /// The section `Conditions`.
    Condition,
    /// An argument that says what to read from another stack. It must be known before anything is deployed
    /// (requirement E30).
    ReadArgument,
    /// The `RoleArn` of an `Fn::GetStackOutput`. It is like a `ReadArgument`, but may use neither parameters of the
    /// template nor `Fn::If`. Pseudo parameters are allowed (requirement G1).
    LiteralReadArgument,
}

/// Visits expressions and collects what they refer to and what is wrong with them.
pub(crate) struct Analyzer<'t> {
    pub template: &'t Template,
    /// The values of the template's conditions. The map is empty while the section `Conditions` itself is analyzed.
    conditions: &'t IndexMap<String, bool>,
    context: Context,
    /// Whether the visited expression will be evaluated. It is false in the branch of an `Fn::If` that is not
    /// taken, and in a resource whose condition is false.
    taken: bool,
    /// The logical ids that the evaluated (`taken`) expressions refer to, in order. An id may occur several times.
    pub references: Vec<&'t LogicalId>,
    /// The calls of `Fn::ImportValue` and `Fn::GetStackOutput` that will be evaluated, in order.
    pub cross_stack_calls: Vec<CrossStackCall<'t>>,
    pub errors: Vec<Error>,
}

impl<'t> Analyzer<'t> {
    pub fn new(template: &'t Template, conditions: &'t IndexMap<String, bool>, context: Context) -> Self {
        Self {
            template,
            conditions,
            context,
            taken: true,
            references: Vec::new(),
            cross_stack_calls: Vec::new(),
            errors: Vec::new(),
        }
    }

    /// Visits a branch that is evaluated only if `taken` is true.
    pub(crate) fn visit_branch(&mut self, taken: bool, visit: impl FnOnce(&mut Self)) {
        let was_taken = self.taken;
        self.taken = was_taken && taken;
        visit(self);
        self.taken = was_taken;
    }

    /// Visits expressions in another context.
    pub(crate) fn visit_in_context(&mut self, context: Context, visit: impl FnOnce(&mut Self)) {
        let outer_context = std::mem::replace(&mut self.context, context);
        visit(self);
        self.context = outer_context;
    }

    pub(crate) fn visit_expression(&mut self, expression: &'t Value, at: &Path<'_>) {
        match expression {
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
            Value::String(text) => self.visit_string(text, at),
            Value::Array(items) => self.visit_list(items, at),
            Value::Object(map) => match intrinsic::call(map) {
                None => self.visit_map(map, at),
                Some(Call { name, argument }) => self.visit_call(name, argument, &at.key(name)),
            },
        }
    }

    /// Visits a call of the intrinsic function `name` in a place where a value is expected, and not a condition.
    fn visit_call(&mut self, name: &str, argument: &'t Value, at: &Path<'_>) {
        match intrinsic::find(name) {
            Some(function) if matches!(function.evaluate, Evaluate::Condition(_)) => {
                self.errors.push(intrinsic::only_in_conditions(name, at));
            }
            Some(function) => (function.analyze)(argument, self, at),
            None => self.errors.push(intrinsic::unsupported(name, at)),
        }
    }

    pub(crate) fn visit_list(&mut self, items: &'t [Value], at: &Path<'_>) {
        for (index, item) in items.iter().enumerate() {
            self.visit_expression(item, &at.index(index));
        }
    }

    /// Visits the values of a map that is not a function call.
    pub fn visit_map(&mut self, map: &'t Map<String, Value>, at: &Path<'_>) {
        for (key, item) in map {
            let at = at.key(key);

            // A function call has only one key, so a function among other keys is a mistake.
            if key.starts_with("Fn::") {
                let error = if intrinsic::find(key).is_some() {
                    let message = format!("`{key}` must be the only key of its object");
                    Error::new(Code::InvalidIntrinsic, message).location(&at.location())
                } else {
                    intrinsic::unsupported(key, &at)
                };
                self.errors.push(error.detail("fragment", key.as_str()));
            }
            self.visit_expression(item, &at);
        }
    }

    /// Visits a condition, which must be a call of a condition function.
    pub(crate) fn visit_condition(&mut self, expression: &'t Value, at: &Path<'_>) {
        match intrinsic::condition_call(expression) {
            Some((function, argument)) => (function.analyze)(argument, self, &at.key(function.name)),
            None => self.errors.push(intrinsic::not_a_condition(expression, at)),
        }
    }

    /// Checks the form of the dynamic references in a string. They are refused in conditions and in the arguments that
    /// say what to read from another stack.
    pub(crate) fn visit_string(&mut self, text: &str, at: &Path<'_>) {
        let Some(service) = dynamic_reference::service_of_first_head(text) else { return };
        if matches!(self.context, Context::Value | Context::ExportName) {
            if let Err(error) = reference::check(text) {
                self.errors.push(error.location(&at.location()));
            }
            return;
        }
        let head = format!("{}{service}:", dynamic_reference::HEAD);
        let message = format!("the dynamic reference `{head}…}}}}` cannot be resolved here");
        self.errors.push(
            Error::new(Code::UnsupportedIntrinsic, message)
                .hint("use dynamic references only in properties of resources and in outputs")
                .detail("fragment", head)
                .location(&at.location()),
        );
    }

    /// Checks the name of a condition in an `Fn::If` or a `Condition`.
    pub(crate) fn visit_condition_name(&mut self, name: &str, at: &Path<'_>) {
        if !self.template.conditions.contains_key(name) {
            self.errors.push(unknown_condition(self.template, name, at));
        }
    }

    /// Checks the argument of a `Ref`. `fragment` is the text of the template that contains the name. Here and in
    /// `visit_resource`, it is used only for the detail `fragment` of an error.
    pub(crate) fn visit_ref(&mut self, name: &'t str, fragment: &str, at: &Path<'_>) {
        if self.template.parameters.contains_key(name) {
            if self.context == Context::LiteralReadArgument {
                let message = format!("a literal value is required here, not parameter `{name}`");
                self.errors.push(
                    Error::new(Code::InvalidIntrinsic, message)
                        .hint("write the value itself; pseudo parameters such as `AWS::Region` are allowed")
                        .detail("fragment", fragment)
                        .location(&at.location()),
                );
            }
        } else if !PseudoParameters::NAMES.contains(&name) {
            self.visit_resource(name, fragment, at);
        }
    }

    /// Collects a call that reads from another stack, if it will be evaluated. Returns whether the context allows such
    /// a call, and reports an error if it does not.
    pub(crate) fn visit_cross_stack_call(
        &mut self,
        function: &'static Function,
        argument: &'t Value,
        at: &Path<'_>,
    ) -> bool {
        let problem = match self.context {
            Context::Value => {
                if self.taken {
                    self.cross_stack_calls.push(CrossStackCall::new(function, argument, at));
                }
                return true;
            }
            Context::ExportName => "cannot be used in the name of an export",
            Context::Condition => "cannot be used in the section `Conditions`",
            Context::ReadArgument | Context::LiteralReadArgument => {
                "cannot be used in an argument of `Fn::ImportValue` or `Fn::GetStackOutput`"
            }
        };
        self.errors.push(function.error(problem, at));
        false
    }

    /// Collects a resource whose id or attribute is used, or reports why it cannot be used here.
    pub(crate) fn visit_resource(&mut self, logical_id: &'t str, fragment: &str, at: &Path<'_>) {
        if let Err(error) = self.collect_reference(logical_id, at) {
            self.errors.push(error.detail("fragment", fragment).location(&at.location()));
        }
    }

    /// Adds a resource to `references` if the expression will be evaluated. An unknown name or a wrong context is an
    /// error in every branch, but a resource whose condition is false is one only in a branch that is taken.
    fn collect_reference(&mut self, logical_id: &str, at: &Path<'_>) -> Result<()> {
        let Some((declared_id, resource)) = self.template.resources.get_key_value(logical_id) else {
            return Err(unknown_name(self.template, logical_id, at));
        };
        require_context_allows_resource(self.context, logical_id)?;
        if !self.taken {
            return Ok(());
        }

        let condition = resource.condition.as_deref();
        if !is_condition_met(condition, self.conditions) {
            return Err(does_not_exist(logical_id, condition, at));
        }
        self.references.push(declared_id);
        Ok(())
    }

    /// Returns whether a condition is true, or `None` if it is not decided.
    pub(crate) fn condition_value(&self, name: &str) -> Option<bool> {
        self.conditions.get(name).copied()
    }

    pub fn context(&self) -> Context {
        self.context
    }
}

/// Refuses a reference to a resource in a context whose value must be known before the deploy.
fn require_context_allows_resource(context: Context, logical_id: &str) -> Result<()> {
    match context {
        Context::Value => Ok(()),
        Context::ExportName => {
            let message = format!("the name of an export cannot depend on a resource: `{logical_id}`");
            Err(Error::new(Code::InvalidTemplate, message).hint(
                "export names must be known before the deploy; build the name from literals, parameters \
                 or the stack name",
            ))
        }
        Context::Condition => {
            let message = format!("a condition cannot depend on a resource: `{logical_id}`");
            Err(Error::new(Code::InvalidIntrinsic, message)
                .hint("use only parameters, mappings and other conditions in it"))
        }
        Context::ReadArgument | Context::LiteralReadArgument => {
            let message = format!(
                "an argument of `Fn::ImportValue` or `Fn::GetStackOutput` cannot depend on a \
                 resource: `{logical_id}`"
            );
            Err(Error::new(Code::InvalidIntrinsic, message)
                .hint("values of other stacks are read before the deploy; use a literal instead"))
        }
    }
}

/// Returns the error for a name that is neither a parameter nor a resource.
pub(crate) fn unknown_name(template: &Template, name: &str, at: &Path<'_>) -> Error {
    let message = format!("`{name}` is neither a resource nor a parameter of the template");
    let declared_names = template
        .resources
        .keys()
        .map(LogicalId::as_str)
        .chain(template.parameters.keys().map(String::as_str));
    Error::new(Code::UnresolvedReference, message)
        .location(&at.location())
        .suggest(name, declared_names.chain(PseudoParameters::NAMES))
}

pub(crate) fn unknown_condition(template: &Template, name: &str, at: &Path<'_>) -> Error {
    let message = format!("the template has no condition `{name}`");
    let error =
        Error::new(Code::UnresolvedReference, message).detail("fragment", name).location(&at.location());
    error.suggest(name, template.conditions.keys().map(String::as_str))
}

/// Returns the error for a reference to a resource whose condition is false.
pub(crate) fn does_not_exist(logical_id: &str, condition: Option<&str>, at: &Path<'_>) -> Error {
    let message = match condition {
        Some(condition) => {
            format!(
                "the template refers to `{logical_id}`, which does not exist in this deploy: its \
                 condition `{condition}` is false"
            )
        }
        None => format!("the template refers to `{logical_id}`, which does not exist in this deploy"),
    };
    Error::new(Code::UnresolvedReference, message)
        .hint("put the reference into an `Fn::If` on the same condition")
        .location(&at.location())
}
