//! Finds the calls of `Fn::GetStackOutput` in a template that CloudFormation has deployed. Before cdkd adopts a stack,
//! it needs to know which of its outputs other CloudFormation stacks read.
//!
//! The template may use features that cdkd does not support, so cdkd's template parser is not used. Every condition is
//! taken as true. An argument is evaluated only if it consists of text, parameters and mappings, and is unknown
//! otherwise.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::arn::Arn;
use crate::name::{Account, RecordKey};

const GET_STACK_OUTPUT: &str = "Fn::GetStackOutput";

/// A stack that CloudFormation manages.
#[derive(Clone, Debug)]
pub struct ForeignStack<'s> {
    pub account: &'s Account,
    pub key: RecordKey,
    /// The template after its macros.
    pub template: Value,
    /// The values of the parameters, without those that CloudFormation hides (`NoEcho`).
    pub parameters: BTreeMap<String, String>,
}

/// A call of `Fn::GetStackOutput`. An argument is `None` if its value is not known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignRead {
    pub reader: RecordKey,
    pub stack: Option<String>,
    pub region: Option<String>,
    pub output: Option<String>,
}

impl ForeignRead {
    /// Whether this call may read an output of the stack `key`. An unknown argument matches anything.
    pub(super) fn may_read_output(&self, key: &RecordKey, output: &str) -> bool {
        let may_equal = |argument: Option<&str>, name: &str| argument.is_none_or(|known| known == name);
        may_equal(self.stack.as_deref(), key.stack.as_str())
            && may_equal(self.region.as_deref(), key.region.as_str())
            && may_equal(self.output.as_deref(), output)
    }

    /// Whether this call is known to read from one of the `stacks` in `region`. Unlike in `may_read_output`, an unknown
    /// stack or region matches nothing.
    pub(super) fn reads_from_any(&self, stacks: &[&str], region: &str) -> bool {
        let Some(stack) = self.stack.as_deref() else { return false };
        stacks.contains(&stack) && self.region.as_deref() == Some(region)
    }

    /// Whether all arguments of the call are known.
    pub(super) const fn is_certain(&self) -> bool {
        self.stack.is_some() && self.region.is_some() && self.output.is_some()
    }
}

/// Returns the name of a stack that is given by its name or by its ARN, which ends with `stack/{name}/{id}`.
pub(super) fn stack_name(name_or_arn: &str) -> &str {
    name_or_arn.split('/').nth(1).unwrap_or(name_or_arn)
}

impl ForeignStack<'_> {
    /// Whether the text of a template may have an `Fn::GetStackOutput`. If not, the caller need not parse it.
    pub fn may_read(text: &str) -> bool {
        // YAML has the short form `!GetStackOutput`.
        text.contains("GetStackOutput")
    }

    /// Returns what the stack may read in its own account.
    pub fn reads(&self) -> Vec<ForeignRead> {
        let mut reads = Vec::new();
        let mut to_visit = vec![&self.template];
        while let Some(value) = to_visit.pop() {
            match value {
                Value::Object(members) => {
                    if let Some(arguments) = members.get(GET_STACK_OUTPUT)
                        && let Some(read) = self.evaluate_call(arguments)
                    {
                        reads.push(read);
                    }
                    to_visit.extend(members.values());
                }
                Value::Array(items) => to_visit.extend(items),
                _ => {}
            }
        }
        reads
    }

    /// Evaluates the arguments of one call. Returns `None` if its `RoleArn` is known to be in another account. A call
    /// with an unknown role may read in this account, so it is returned.
    fn evaluate_call(&self, arguments: &Value) -> Option<ForeignRead> {
        let role = self.evaluate(&arguments["RoleArn"]);
        let account = role.as_deref().and_then(Arn::parse).map(|arn| arn.account);
        if account.is_some_and(|account| account != self.account.as_str()) {
            return None;
        }

        // Without a region, the call reads from the region of its own stack.
        let region = match arguments.get("Region") {
            Some(given) if given["Ref"] != "AWS::NoValue" => self.evaluate(given),
            _ => Some(self.key.region.to_string()),
        };
        Some(ForeignRead {
            reader: self.key.clone(),
            stack: self.evaluate(&arguments["StackName"]).map(|name| stack_name(&name).to_owned()),
            region: region.map(|name| name.to_ascii_lowercase()),
            output: self.evaluate(&arguments["OutputName"]),
        })
    }

    /// Evaluates an expression, if its value is known without the resources.
    fn evaluate(&self, expression: &Value) -> Option<String> {
        if let Some(text) = expression.as_str() {
            let has_dynamic_reference = text.contains("{{resolve:");
            return if has_dynamic_reference { None } else { Some(text.to_owned()) };
        }
        let (function, argument) = expression.as_object()?.iter().next()?;
        match function.as_str() {
            "Ref" => self.parameter_value(argument.as_str()?),
            "Fn::Sub" if argument.is_string() => self.substitute(argument, &Value::Null),
            "Fn::Sub" => self.substitute(&argument[0], &argument[1]),
            "Fn::Join" => {
                let items = argument[1].as_array()?.iter();
                let texts: Option<Vec<String>> = items.map(|item| self.evaluate(item)).collect();
                Some(texts?.join(argument[0].as_str()?))
            }
            "Fn::FindInMap" => {
                let mapping_table = &self.template["Mappings"][self.evaluate(&argument[0])?];
                let top_level_entry = &mapping_table[self.evaluate(&argument[1])?];
                top_level_entry[self.evaluate(&argument[2])?].as_str().map(str::to_owned)
            }
            _ => None,
        }
    }

    /// Evaluates an `Fn::Sub`. The result is unknown if the pattern names a resource, or has an escape such as
    /// `${!Name}`, because neither is a variable or a parameter.
    fn substitute(&self, pattern: &Value, variables: &Value) -> Option<String> {
        let pattern = self.evaluate(pattern)?;
        let mut pieces = pattern.split("${");
        let mut substituted = pieces.next()?.to_owned();
        for piece in pieces {
            let (name, text_after_variable) = piece.split_once('}')?;
            let value = match variables.get(name) {
                Some(expression) => self.evaluate(expression),
                None => self.parameter_value(name),
            };
            substituted.push_str(&value?);
            substituted.push_str(text_after_variable);
        }
        Some(substituted)
    }

    /// Returns the value of a parameter or pseudo parameter.
    fn parameter_value(&self, name: &str) -> Option<String> {
        match name {
            "AWS::AccountId" => Some(self.account.to_string()),
            "AWS::Partition" => Some(self.key.region.partition().name.to_owned()),
            "AWS::Region" => Some(self.key.region.to_string()),
            "AWS::StackName" => Some(self.key.stack.to_string()),
            _ => self.parameters.get(name).cloned(),
        }
    }
}
