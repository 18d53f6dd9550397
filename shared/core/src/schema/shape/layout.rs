//! Makes the text of [`Shapes`] from the forms of a schema. Start at [`Shapes::from_schema`].
//!
//! 1. `Layout` numbers the objects, so that recursive definitions can refer to each other.
//! 2. `Layout::write` drops the members that need no conversion, merges equal objects, and writes the text.

use std::collections::HashMap;

use serde_json::Value;

use super::form::{Form, MAX_SCHEMA_DEPTH, MAX_SCHEMA_NODES, Members, SchemaReader};
use super::{SIGNS, Shapes};

impl Shapes {
    /// Reads the shapes from the schema of a type, without the properties for which `skip` returns true.
    pub(in crate::schema) fn from_schema(schema: &Value, skip: impl Fn(&str) -> bool) -> Self {
        let mut reader = SchemaReader { schema, remaining_nodes: MAX_SCHEMA_NODES };
        let Form::Object(mut root) = reader.read(schema, MAX_SCHEMA_DEPTH) else { return Self::default() };
        root.retain(|name, _| !skip(name));
        let mut layout = Layout { reader, positions: HashMap::new(), objects: Vec::new() };
        layout.add_object(root, None);
        Self(layout.write())
    }
}

/// A form in which objects are replaced by their positions.
#[derive(Clone, Debug)]
enum NumberedForm {
    /// Any value, which stays as it is.
    Open,
    /// A scalar, with the sign that it has in the text.
    Scalar(&'static str),
    List(Box<NumberedForm>),
    Object(usize),
}

/// Gives every object a position and writes the text of [`Shapes`].
struct Layout<'s> {
    reader: SchemaReader<'s>,
    /// The positions in `objects` of the definitions that have been added, by their `$ref` pointers.
    positions: HashMap<&'s str, usize>,
    objects: Vec<Members<NumberedForm>>,
}

impl<'s> Layout<'s> {
    /// Adds an object and returns its position. An object that comes from a definition gets the position
    /// before its members are read, because they may lead back to it.
    fn add_object(&mut self, members: Members<Form<'s>>, pointer: Option<&'s str>) -> usize {
        let position = self.objects.len();
        self.objects.push(Members::new());
        if let Some(pointer) = pointer {
            self.positions.insert(pointer, position);
        }
        let mut numbered = Members::new();
        for (name, form) in members {
            numbered.insert(name, self.number_objects(form, MAX_SCHEMA_DEPTH));
        }
        if let Some(object) = self.objects.get_mut(position) {
            *object = numbered;
        }
        position
    }

    /// Replaces the objects in a form by their positions. `depth` limits definitions that lead to each other
    /// without an object in between.
    fn number_objects(&mut self, form: Form<'s>, depth: usize) -> NumberedForm {
        match form {
            _ if depth == 0 => NumberedForm::Open,
            Form::Any | Form::Word => NumberedForm::Open,
            Form::Text => NumberedForm::Scalar(""),
            Form::Integer => NumberedForm::Scalar("#"),
            Form::Number => NumberedForm::Scalar("%"),
            Form::Boolean => NumberedForm::Scalar("?"),
            Form::List(items) => NumberedForm::List(Box::new(self.number_objects(*items, depth - 1))),
            Form::Object(members) => NumberedForm::Object(self.add_object(members, None)),
            Form::Defined(pointer) => match self.positions.get(pointer) {
                Some(position) => NumberedForm::Object(*position),
                None => match self.reader.definition(pointer, MAX_SCHEMA_DEPTH) {
                    Form::Object(members) => NumberedForm::Object(self.add_object(members, Some(pointer))),
                    other => self.number_objects(other, depth - 1),
                },
            },
        }
    }

    /// Returns the text. It has no objects without scalars, and equal objects only once.
    fn write(mut self) -> String {
        self.remove_members_without_scalars();
        let classes = self.equivalence_classes();

        let mut order =
            WritingOrder { classes, old_positions: Vec::new(), new_position_by_class: HashMap::new() };
        // The object with the properties of the resource stays first.
        order.assign_position(0);

        // Writing an object adds the objects to which it refers to `order`, so the loop goes on until all of them are written.
        let mut texts: Vec<String> = Vec::new();
        while let Some(&old_position) = order.old_positions.get(texts.len()) {
            let Some(object) = self.objects.get(old_position) else { break };
            texts.push(write_object(object, &mut |position| order.assign_position(position)));
        }
        texts.join(";")
    }

    /// Drops the members below which nothing has to be converted. An object with the member `*` keeps these members, as
    /// `Open`. For example, without `Config-` in `Config-,*#`, the value of `Config` would be converted to an integer.
    fn remove_members_without_scalars(&mut self) {
        let has_scalars = self.find_objects_with_scalars();
        for object in &mut self.objects {
            for numbered in object.values_mut() {
                if !contains_scalars(numbered, &has_scalars) {
                    *numbered = NumberedForm::Open;
                }
            }
            // The text cannot hold a name such as `aws:SourceArn`, because `:` is a sign. Such a member is left out.
            // `*` would then wrongly apply to the member, so `*` is left out too.
            if object.keys().any(|name| is_unwritable(name)) {
                object.retain(|name, _| !is_unwritable(name) && name != "*");
            }
            if !object.contains_key("*") {
                object.retain(|_, numbered| !matches!(numbered, NumberedForm::Open));
            }
        }
    }

    /// Says for each object whether it contains a scalar, directly or in another object. Objects that only lead to each other in a
    /// cycle contain none.
    fn find_objects_with_scalars(&self) -> Vec<bool> {
        let mut has_scalars = vec![false; self.objects.len()];
        // Each round finds the objects that refer to those of the round before.
        loop {
            let mut after_this_round = Vec::with_capacity(has_scalars.len());
            for object in &self.objects {
                after_this_round
                    .push(object.values().any(|numbered| contains_scalars(numbered, &has_scalars)));
            }
            if after_this_round == has_scalars {
                return has_scalars;
            }
            has_scalars = after_this_round;
        }
    }

    /// Returns a number for each object. Equal objects have the same number. All objects count as equal
    /// first, and those that differ are separated until nothing changes. This also works for objects that
    /// refer to each other in a cycle.
    fn equivalence_classes(&self) -> Vec<usize> {
        let mut classes = vec![0; self.objects.len()];
        let mut previous_class_count = 1;
        loop {
            let mut class_by_text: HashMap<String, usize> = HashMap::new();
            let mut refined = Vec::with_capacity(classes.len());
            for object in &self.objects {
                // References are written as their current classes, so objects that still look equal get the same text.
                let text =
                    write_object(object, &mut |position| classes.get(position).copied().unwrap_or_default());
                let unused_class = class_by_text.len();
                refined.push(*class_by_text.entry(text).or_insert(unused_class));
            }
            classes = refined;
            let has_split_a_class = class_by_text.len() > previous_class_count;
            if !has_split_a_class {
                return classes;
            }
            previous_class_count = class_by_text.len();
        }
    }
}

/// Numbers the objects anew, in the order in which the text refers to them. Equal objects share one position.
struct WritingOrder {
    /// The equivalence class of each object, by its old position.
    classes: Vec<usize>,
    /// The objects to write, in their new order.
    old_positions: Vec<usize>,
    new_position_by_class: HashMap<usize, usize>,
}

impl WritingOrder {
    /// Returns the new position of an object. The first object of its class is added to those to write.
    fn assign_position(&mut self, old_position: usize) -> usize {
        let class = self.classes.get(old_position).copied().unwrap_or_default();
        if let Some(&new_position) = self.new_position_by_class.get(&class) {
            return new_position;
        }

        let new_position = self.old_positions.len();
        self.old_positions.push(old_position);
        self.new_position_by_class.insert(class, new_position);
        new_position
    }
}

/// Whether a name has a character that the text of [`Shapes`] or the table of types reserves or cannot hold.
fn is_unwritable(name: &str) -> bool {
    name.contains([',', ';', ' ', '=', '\n']) || name.contains(SIGNS) || !name.is_ascii()
}

/// Whether a form contains a scalar with a known type. `has_scalars` has the answer for each object, by its position.
fn contains_scalars(numbered: &NumberedForm, has_scalars: &[bool]) -> bool {
    match numbered {
        NumberedForm::Open => false,
        NumberedForm::Scalar(_) => true,
        NumberedForm::List(items) => contains_scalars(items, has_scalars),
        NumberedForm::Object(position) => has_scalars.get(*position).copied().unwrap_or_default(),
    }
}

/// Writes the members of an object, `*` last. `number_to_write` returns the number to write for an object to which a member refers.
fn write_object(object: &Members<NumberedForm>, number_to_write: &mut impl FnMut(usize) -> usize) -> String {
    let (wildcard, named): (Vec<_>, Vec<_>) = object.iter().partition(|(name, _)| *name == "*");
    let members: Vec<String> = named
        .into_iter()
        .chain(wildcard)
        .map(|(name, numbered)| format!("{name}{}", write_shape(numbered, number_to_write)))
        .collect();
    members.join(",")
}

fn write_shape(numbered: &NumberedForm, number_to_write: &mut impl FnMut(usize) -> usize) -> String {
    match numbered {
        NumberedForm::Open => "-".to_owned(),
        NumberedForm::Scalar(sign) => (*sign).to_owned(),
        NumberedForm::List(items) => format!("[{}", write_shape(items, number_to_write)),
        NumberedForm::Object(object) => format!(":{}", number_to_write(*object)),
    }
}
