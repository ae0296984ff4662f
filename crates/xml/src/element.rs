//! The general-purpose tree, which keeps every attribute.

use crate::{Attribute, Node};

#[derive(Debug, Default)]
pub struct Element {
    pub name: String,
    pub attributes: Vec<Attribute>,
    text: String,
    pub children: Vec<Element>,
}

impl Node for Element {
    fn new(name: String, attributes: Vec<Attribute>) -> Self {
        Self { name, attributes, text: String::new(), children: Vec::new() }
    }

    fn push_text(&mut self, text: &str) {
        self.text.push_str(text);
    }

    fn push_child(&mut self, child: Self) {
        self.children.push(child);
    }
}

impl Element {
    /// An attribute that is not empty.
    pub fn attribute(&self, name: &str) -> Option<&str> {
        let found = self.attributes.iter().find(|attribute| attribute.name == name);
        found.map(|attribute| attribute.value.trim()).filter(|value| !value.is_empty())
    }

    /// Its own text, without surrounding white space.
    pub fn text(&self) -> &str {
        self.text.trim()
    }

    /// Its own text, for values in which white space is significant.
    pub fn untrimmed_text(&self) -> &str {
        &self.text
    }

    pub fn child(&self, name: &str) -> Option<&Self> {
        self.children.iter().find(|child| child.name == name)
    }

    pub fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// The text of a child, if it is not empty.
    pub fn text_of(&self, name: &str) -> Option<&str> {
        self.child(name).map(Self::text).filter(|text| !text.is_empty())
    }

    /// An attribute of a child.
    pub fn attribute_of(&self, name: &str, attribute: &str) -> Option<&str> {
        self.child(name)?.attribute(attribute)
    }

    /// The elements of this name at any depth, in document order.
    pub fn descendants(&self, name: &str) -> Vec<&Self> {
        let mut found = Vec::new();
        for child in &self.children {
            found.extend((child.name == name).then_some(child));
            found.append(&mut child.descendants(name));
        }
        found
    }
}
