//! Finds the places where an evaluated value still names the old storage, and words the error for them. Start with
//! [`AssetRedirections::audit`].

use serde_json::Value;

use super::AssetRedirections;
use crate::assets::matching::{Action, Neighbour};
use crate::error::{Code, Error, TemplateLocation};

/// A place where a value still names the old storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The keys and indices that lead to the place.
    pub path: Vec<String>,
    from: String,
    to: String,
}

impl Finding {
    /// Creates the error for this place. `location` is the place of the audited value in the template.
    pub fn error(&self, location: TemplateLocation) -> Error {
        let location = self.path.iter().fold(location, |location, segment| location.down(segment.as_str()));
        let path = location.path.join(".");
        Error::new(
            Code::UnrewrittenAssetReference,
            format!(
                "cdkd publishes assets to `{1}`, but could not rewrite a value of the template that \
                 still names `{0}`",
                self.from, self.to
            ),
        )
        .hint(
            "take the name from the asset, as in `asset.s3BucketName`; or deploy with \
             `--use-cdk-bootstrap-assets` (`useCdkBootstrapAssets`) to keep the assets in CDK's storage",
        )
        .location(&location)
        .detail("path", path)
    }
}

impl AssetRedirections {
    /// Finds the places where an evaluated value still names the old storage, because the rewrite has missed the name.
    /// A reference in `kept`, such as one to a `report.csv` in the old bucket, is no finding (requirement A27).
    pub fn audit(&self, value: &Value) -> Vec<Finding> {
        let mut audit = Audit { table: self, path: Vec::new(), found: Vec::new() };
        if !self.is_empty() {
            audit.check_value(value);
        }
        audit.found
    }
}

/// Walks through a value and collects the texts that still name the old storage. `path` leads to the current part.
struct Audit<'v> {
    table: &'v AssetRedirections,
    path: Vec<Segment<'v>>,
    found: Vec<Finding>,
}

enum Segment<'v> {
    Key(&'v str),
    Index(usize),
}

impl<'v> Audit<'v> {
    fn check_value(&mut self, value: &'v Value) {
        match value {
            Value::String(text) => self.check_text(text),
            Value::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.path.push(Segment::Index(index));
                    self.check_value(item);
                    self.path.pop();
                }
            }
            Value::Object(fields) => {
                for (key, field) in fields {
                    self.path.push(Segment::Key(key));
                    self.check_value(field);
                    self.path.pop();
                }
            }
            _ => {}
        }
    }

    /// Adds a finding for each name of the old storage that a text should no longer have.
    fn check_text(&mut self, text: &str) {
        self.table.for_each_old_name(&Neighbour::NOTHING, text, &Neighbour::NOTHING, |_, action| {
            // The value is final, so a name that would be redirected is one that the rewrite has missed.
            let Action::Redirect(redirection) = action else { return };
            let path = self.path.iter().map(|segment| match segment {
                Segment::Key(key) => (*key).to_owned(),
                Segment::Index(index) => index.to_string(),
            });
            self.found.push(Finding {
                path: path.collect(),
                from: redirection.from.clone(),
                to: redirection.to.clone(),
            });
        });
    }
}
