//! The path of an expression in a template.

use crate::error::TemplateLocation;

/// A path as a linked list of segments. Evaluation visits thousands of expressions and reports few errors, so
/// a [`TemplateLocation`], which allocates memory, is built only for an error.
#[derive(Clone, Copy)]
pub(crate) enum Path<'a> {
    Root(&'a TemplateLocation),
    Key(&'a Path<'a>, &'a str),
    Index(&'a Path<'a>, usize),
}

impl<'a> Path<'a> {
    pub fn key(&'a self, key: &'a str) -> Path<'a> {
        Path::Key(self, key)
    }

    pub fn index(&'a self, index: usize) -> Path<'a> {
        Path::Index(self, index)
    }

    /// Builds the place for an error.
    pub fn location(&self) -> TemplateLocation {
        match self {
            Path::Root(location) => (*location).clone(),
            Path::Key(parent, key) => parent.location().down(*key),
            Path::Index(parent, index) => parent.location().down(index.to_string()),
        }
    }
}
