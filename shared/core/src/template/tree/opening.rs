//! Adds nested stacks to a tree: it expands their loops and decides their conditions. Start at [`StackTree::open`].

use super::{OpenedStack, StackTree, ValueSources};
use crate::address::StackPath;
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::name::{LogicalId, RecordKey};
use crate::template::{Imports, PseudoParameters, conditions};

impl<'t> StackTree<'t> {
    /// Opens the children of the stack at `path`, which must be open itself. The children are the stacks that are
    /// nested directly in it and whose condition is true. Returns their paths.
    ///
    /// The conditions inside of a nested stack are decided here, before any resource is known. So every run
    /// of the same template has the same dependency graph.
    ///
    /// # Errors
    /// Returns the errors of [`bind()`](crate::template::bind()),
    /// [`Template::expand`](crate::template::Template::expand) and [`conditions()`], and
    /// [`Code::InvalidTemplate`] for a nested stack without a template.
    pub fn open(
        &mut self,
        path: &StackPath,
        imports: &dyn Imports,
        stack_id: &dyn Fn(&StackPath) -> String,
    ) -> Result<Vec<StackPath>> {
        let stack = self.stack(path)?;
        let mut opened = Vec::new();
        let mut errors = Vec::new();
        for (logical_id, _) in stack.nested_resources() {
            let child_path = path.child(logical_id);
            match self.open_nested(stack, logical_id, &child_path, imports, stack_id) {
                Ok(nested_stack) => opened.push((child_path, nested_stack)),
                Err(error) => errors.push(error),
            }
        }
        Error::all(errors)?;

        let paths = opened.iter().map(|(path, _)| path.clone()).collect();
        self.stacks.extend(opened);
        Ok(paths)
    }

    /// Expands the loops and decides the conditions of the nested stack at `path`. Its `AWS::CloudFormation::Stack` is
    /// the resource `logical_id` of `parent`.
    fn open_nested(
        &self,
        parent: &OpenedStack<'t>,
        logical_id: &LogicalId,
        path: &StackPath,
        imports: &dyn Imports,
        stack_id: &dyn Fn(&StackPath) -> String,
    ) -> Result<OpenedStack<'t>> {
        let Some(child) = parent.nested.get(logical_id) else {
            return Err(missing_template(&parent.key, logical_id));
        };
        let key = path.record_key(self.root.key);
        let pseudo = PseudoParameters {
            // The key of a nested stack has a name such as `Parent~Child`. Templates build the names of resources
            // from `AWS::StackName`, and a bucket's name, for example, may not contain `~`. So the templates get
            // `Parent-Child` (requirement T11).
            stack_name: key.stack.flattened(),
            stack_id: stack_id(path),
            ..self.root.pseudo.clone()
        };

        let bound = self.bind_nested(path, &child.template, ValueSources::before(imports))?;
        let template = child.template.expand(&bound, &pseudo)?;
        let conditions = conditions(&template, &bound, &pseudo)?;
        Ok(OpenedStack { key, template, nested: &child.nested, pseudo, conditions })
    }
}

/// Returns the error for a nested stack whose template is not in the cloud assembly.
fn missing_template(key: &RecordKey, logical_id: &LogicalId) -> Error {
    Error::new(
        Code::InvalidTemplate,
        format!("the cloud assembly does not contain the template of nested stack `{logical_id}`, and its `TemplateURL` is not known before the deploy"),
    )
    .hint(
        "build the URL only from parameters, mappings and imports, or use the class `NestedStack` of the \
         CDK")
    .location(&TemplateLocation::stack(key.stack.as_str()).at(logical_id))
}
