//! Reads answers in XML as a tree of names and texts.

use crate::error::{Error, Result};

/// An element. Its name has no namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Xml {
    pub name: String,
    pub text: String,
    pub children: Vec<Xml>,
}

impl Xml {
    /// Parses a document.
    pub fn parse(text: &str) -> Result<Self> {
        let document = roxmltree::Document::parse(text)
            .map_err(|error| Error::other(format!("an answer is not XML ({error}): {text}")))?;
        Ok(Self::from_node(document.root_element()))
    }

    fn from_node(node: roxmltree::Node<'_, '_>) -> Self {
        Self {
            name: node.tag_name().name().to_owned(),
            text: node
                .children()
                .filter_map(|child| if child.is_text() { child.text() } else { None })
                .collect(),
            children: node.children().filter(roxmltree::Node::is_element).map(Self::from_node).collect(),
        }
    }

    /// Returns all elements at a path below this one, such as `Stacks/member`.
    pub fn all<'a>(&'a self, path: &str) -> Vec<&'a Xml> {
        path.split('/').fold(vec![self], |found, name| {
            found
                .into_iter()
                .flat_map(|element| &element.children)
                .filter(|child| child.name == name)
                .collect()
        })
    }

    /// Returns the text of the first element at a path below this one.
    pub fn get(&self, path: &str) -> Option<&str> {
        self.all(path).first().map(|element| element.text.as_str())
    }

    /// Collects a key and a value from each element at `path`. Services write `Key` and `Value` with or
    /// without capitals.
    pub fn pairs(&self, path: &str) -> std::collections::BTreeMap<String, String> {
        let child = |element: &Xml, name: &str| {
            element
                .children
                .iter()
                .find(|child| child.name.eq_ignore_ascii_case(name))
                .map(|child| child.text.clone())
        };
        self.all(path)
            .into_iter()
            .filter_map(|entry| Some((child(entry, "key")?, child(entry, "value")?)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_find_elements_whatever_their_namespace() {
        let text = r#"<R xmlns="urn:x"><L><member><Key>a</Key><Value>1</Value></member>
            <member><Key>b</Key><Value>2</Value></member></L></R>"#;
        let xml = Xml::parse(text).unwrap();
        assert_eq!(xml.all("L/member").len(), 2);
        assert_eq!(xml.get("L/member/Value"), Some("1"));
        assert_eq!(xml.get("L/nothing"), None);
        assert_eq!(xml.pairs("L/member")["b"], "2");
    }
}
