//! Reads the JSON schema of a resource type, as AWS publishes it. Start at [`TypeSchema::from_schema`].

use serde_json::Value;

use super::{Handler, NameRule, PropertyPath, Shapes, Tagging, TypeSchema};

impl TypeSchema {
    /// Reads the schema of a resource type, from the `Schema` of `DescribeType` or from a file of cfn-lint.
    /// Returns `None` if the value is not such a schema.
    pub fn from_schema(schema: &Value) -> Option<Self> {
        let mut result = Self::from_schema_alone(schema)?;
        result.apply_facts();
        Some(result)
    }

    /// Reads the schema without the additions from the [`facts`](crate::resource_types::facts). This is what a line of the table contains. To deploy
    /// a resource, use `from_schema`.
    pub fn from_schema_alone(schema: &Value) -> Option<Self> {
        let type_name = schema.get("typeName")?.as_str()?.to_owned();
        let paths = |key: &str| sorted(read_paths(schema.get(key)));
        let create_only = paths("createOnlyProperties");
        let write_only = paths("writeOnlyProperties");

        // Some schemas declare a property read-only although a create may set it, such as the `ProfileName` of an
        // `AWS::Signer::SigningProfile`. A property that is also create-only or write-only counts as settable.
        let mut read_only = paths("readOnlyProperties");
        read_only.retain(|path| !create_only.iter().chain(&write_only).any(|settable| path.covers(settable)));
        let set_by_aws =
            |name: &str| read_only.iter().any(|path| matches!(path.segments(), [top] if top == name));

        Some(Self {
            shapes: Shapes::from_schema(schema, set_by_aws),
            handlers: read_handlers(schema),
            create_only,
            conditional_create_only: paths("conditionalCreateOnlyProperties"),
            read_only,
            write_only,
            primary_identifier: read_paths(schema.get("primaryIdentifier")),
            additional_identifiers: read_additional_identifiers(schema),
            required: sorted(read_strings(schema.get("required"))),
            delete_then_create: schema.get("replacementStrategy").and_then(Value::as_str)
                == Some("delete_then_create"),
            tagging: Tagging::from_schema(schema),
            name: NameRule::from_schema(&type_name, schema),
            type_name: type_name.into(),
            ..Self::default()
        })
    }
}

fn read_handlers(schema: &Value) -> Vec<Handler> {
    let Some(offered) = schema.get("handlers") else { return Vec::new() };
    Handler::ALL.into_iter().filter(|handler| offered.get(handler.key()).is_some()).collect()
}

fn read_additional_identifiers(schema: &Value) -> Vec<Vec<PropertyPath>> {
    let Some(Value::Array(identifiers)) = schema.get("additionalIdentifiers") else { return Vec::new() };
    identifiers.iter().map(|identifier| read_paths(Some(identifier))).collect()
}

pub(super) fn read_strings(value: Option<&Value>) -> Vec<String> {
    let items = value.and_then(Value::as_array).map_or_default(Vec::as_slice);
    items.iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

fn read_paths(value: Option<&Value>) -> Vec<PropertyPath> {
    read_strings(value).iter().filter_map(|text| PropertyPath::parse(text)).collect()
}

fn sorted<T: Ord>(mut items: Vec<T>) -> Vec<T> {
    items.sort();
    items.dedup();
    items
}

/// Whether a node of a JSON schema allows a type such as `array`.
pub(super) fn is_type(node: &Value, name: &str) -> bool {
    match node.get("type") {
        Some(Value::String(allowed)) => allowed == name,
        Some(Value::Array(allowed_types)) => allowed_types.iter().any(|allowed| allowed == name),
        _ => false,
    }
}

/// Returns the node of `schema` to which the `$ref` of `node` leads, or `node` itself if it has no `$ref`.
pub(super) fn resolve<'s>(schema: &'s Value, mut node: &'s Value) -> Option<&'s Value> {
    // Longer chains do not occur, and the limit ends a cycle.
    for _ in 0..8 {
        let Some(pointer) = node.get("$ref").and_then(Value::as_str) else { return Some(node) };
        node = schema.pointer(pointer.strip_prefix('#')?)?;
    }
    None
}
