//! A small XML tree for SOAP responses, and escaping for requests.

use std::fmt::Display;

use novacron_model::{Error, Result};
use novacron_xml::{Attribute, Limits, Node, Problem, escape};

pub(crate) const RESPONSE_BYTES_MAX: usize = 128 << 20;
const LIMITS: Limits = Limits { bytes: RESPONSE_BYTES_MAX, depth: 128, elements: 4_000_000 };

/// An element without its namespace prefix. A response may have millions, so it keeps only two
/// attributes.
#[derive(Debug, Default)]
pub(crate) struct Element {
    pub name: String,
    /// The `xsi:type` attribute: the class of a data object.
    pub class: String,
    /// The `type` attribute: the class of a managed object that this element refers to.
    pub target: String,
    pub text: String,
    pub children: Vec<Element>,
}

impl Node for Element {
    fn new(name: String, attributes: Vec<Attribute>) -> Self {
        let mut element = Self { name, ..Self::default() };
        for attribute in attributes.iter().filter(|attribute| attribute.name == "type") {
            let value = attribute.value.rsplit(':').next().unwrap_or_default().to_owned();
            if attribute.has_prefix {
                element.class = value;
            } else {
                element.target = value;
            }
        }
        element
    }

    fn push_text(&mut self, text: &str) {
        self.text.push_str(text);
    }

    fn push_child(&mut self, child: Self) {
        self.children.push(child);
    }
}

impl Element {
    /// The first descendant at a path such as `runtime.host`.
    pub fn at(&self, path: &str) -> Option<&Self> {
        path.split('.')
            .try_fold(self, |parent, name| parent.children.iter().find(|child| child.name == name))
    }

    /// The text at a path; empty if there is none.
    pub fn text_at(&self, path: &str) -> &str {
        self.at(path).map_or("", |element| element.text.as_str())
    }

    pub fn number_at(&self, path: &str) -> Option<u64> {
        self.at(path)?.text.trim().parse().ok()
    }

    pub fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// Removes and returns the first child with this name.
    pub fn take(&mut self, name: &str) -> Option<Self> {
        let position = self.children.iter().position(|child| child.name == name)?;
        Some(self.children.remove(position))
    }
}

/// `<name>value</name>`, with the value escaped.
pub(crate) fn tag(name: &str, value: impl Display) -> String {
    format!("<{name}>{}</{name}>", escape(value.to_string()))
}

/// A reference to a managed object.
pub(crate) fn reference(name: &str, class: &str, id: &str) -> String {
    format!("<{name} type=\"{}\">{}</{name}>", escape(class), escape(id))
}

pub(crate) fn parse(bytes: &[u8]) -> Result<Element> {
    novacron_xml::parse(bytes, LIMITS).map_err(|error| match error.problem {
        Problem::TooDeep(_) | Problem::TooManyElements(_) => {
            invalid("it is nested too deeply or has too many elements")
        }
        Problem::UnknownEntity(_) => invalid("it uses an unknown entity"),
        other => invalid(other),
    })
}

fn invalid(problem: impl Display) -> Error {
    Error::unavailable(format!("the response is not valid XML: {problem}"))
        .hint("check that the URL is that of a vCenter server or an ESXi host")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_text_is_read_back_unchanged() {
        let text = "a <b> & \"c\" ]]> ü";
        let xml = format!("<s:r>{}{}</s:r>", tag("name", text), reference("obj", "Folder", "f-1"));
        let root = parse(xml.as_bytes()).unwrap();
        assert_eq!((root.name.as_str(), root.text_at("name")), ("r", text));
        assert_eq!(root.at("obj").unwrap().target, "Folder");
    }

    #[test]
    fn broken_deep_and_expanding_documents_are_rejected() {
        let deep = "<a>".repeat(1000);
        for xml in ["", "<a><b></a>", "<a>", "<!DOCTYPE a [<!ENTITY e 'x'>]><a>&e;</a>", &deep] {
            assert!(parse(xml.as_bytes()).is_err(), "{xml}");
        }
    }
}
