//! Writes a [`TypeSchema`] as a line of the table, and reads it back. Start at the implementation of [`fmt::Display`],
//! which describes the format.

use std::fmt;

use super::{Handler, NameRule, PropertyPath, Shapes, Tagging, TypeSchema};

impl TypeSchema {
    /// Reads a line of the table that [`fmt::Display`] has written. Returns `None` if it is not such a line.
    /// Unknown fields are ignored.
    pub fn parse_line(line: &str) -> Option<Self> {
        let mut fields = line.split(' ');
        let type_name = fields.next().filter(|name| name.contains("::"))?.to_owned();
        let mut schema = Self { type_name: type_name.into(), ..Self::default() };
        for field in fields {
            let (key, value) = field.split_once('=').unwrap_or((field, ""));
            match key {
                "can" => {
                    schema.handlers =
                        Handler::ALL.into_iter().filter(|handler| value.contains(handler.letter())).collect();
                }
                "id" => schema.primary_identifier = split_paths(value),
                "or" => schema.additional_identifiers.push(split_paths(value)),
                "create-only" => schema.create_only = split_paths(value),
                "maybe-create-only" => schema.conditional_create_only = split_paths(value),
                "read-only" => schema.read_only = split_paths(value),
                "write-only" => schema.write_only = split_paths(value),
                "ref" => schema.reference = Some(value.to_owned()),
                "attributes" => schema.more_attributes = value.split(',').map(str::to_owned).collect(),
                "required" => schema.required = value.split(',').map(str::to_owned).collect(),
                "delete-first" => schema.delete_then_create = true,
                "tags" => schema.tagging = Tagging::parse_field(value),
                "name" => schema.name = NameRule::parse_field(value),
                "types" => schema.shapes = Shapes::parse_field(value),
                _ => {}
            }
        }
        Some(schema)
    }
}

/// Writes a line of the table: the name of the type and a field `key=value` for everything that is not empty.
/// Paths are separated by commas, because no name in a schema contains a space, a comma or a colon.
///
/// ```text
/// AWS::New::Thing can=crd id=Id create-only=ThingName read-only=Id delete-first types=ThingName
/// ```
///
/// `can` has the first letters of the handlers. Each additional identifier gets a field `or` of its own.
impl fmt::Display for TypeSchema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.type_name)?;
        if !self.handlers.is_empty() {
            write!(f, " can={}", self.handlers.iter().map(|handler| handler.letter()).collect::<String>())?;
        }
        write_list_field(f, "id", &self.primary_identifier)?;
        for other in &self.additional_identifiers {
            write_list_field(f, "or", other)?;
        }
        write_list_field(f, "create-only", &self.create_only)?;
        write_list_field(f, "maybe-create-only", &self.conditional_create_only)?;
        write_list_field(f, "read-only", &self.read_only)?;
        write_list_field(f, "write-only", &self.write_only)?;
        write_list_field(f, "ref", self.reference.as_slice())?;
        write_list_field(f, "attributes", &self.more_attributes)?;
        write_list_field(f, "required", &self.required)?;
        if self.delete_then_create {
            f.write_str(" delete-first")?;
        }
        if let Some(tagging) = &self.tagging {
            write!(f, " tags={tagging}")?;
        }
        if let Some(name) = &self.name {
            write!(f, " name={name}")?;
        }
        if !self.shapes.is_empty() {
            write!(f, " types={}", self.shapes)?;
        }
        Ok(())
    }
}

fn write_list_field(f: &mut fmt::Formatter<'_>, key: &str, items: &[impl ToString]) -> fmt::Result {
    if items.is_empty() {
        return Ok(());
    }
    let texts: Vec<String> = items.iter().map(ToString::to_string).collect();
    write!(f, " {key}={}", texts.join(","))
}

fn split_paths(text: &str) -> Vec<PropertyPath> {
    text.split(',').filter_map(PropertyPath::parse).collect()
}
