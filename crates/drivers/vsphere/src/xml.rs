//! A small XML tree for SOAP responses, and escaping for requests.

use std::fmt::Display;

use novacron_model::{Error, Result};
use quick_xml::Reader;
use quick_xml::escape::{escape, resolve_predefined_entity};
use quick_xml::events::{BytesRef, BytesStart, Event};

const DEPTH_MAX: usize = 128;
const ELEMENTS_MAX: usize = 4_000_000;

/// An element without its namespace prefix.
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

/// Entities other than the predefined ones are rejected, so nothing is expanded or fetched.
pub(crate) fn parse(bytes: &[u8]) -> Result<Element> {
    let mut reader = Reader::from_reader(bytes);
    let (mut open, mut count): (Vec<Element>, usize) = (Vec::new(), 0);
    loop {
        let finished = match reader.read_event().map_err(invalid)? {
            Event::Start(start) => {
                open.push(element(&start));
                None
            }
            Event::Empty(start) => Some(element(&start)),
            Event::End(_) => open.pop(),
            Event::Text(text) => append(&mut open, &String::from_utf8_lossy(&text)),
            Event::CData(text) => append(&mut open, &String::from_utf8_lossy(&text)),
            Event::GeneralRef(entity) => append(&mut open, &resolve(&entity)?),
            Event::Eof => return Err(invalid("it ends too early")),
            _ => None,
        };
        if open.len() > DEPTH_MAX || count > ELEMENTS_MAX {
            return Err(invalid("it is nested too deeply or has too many elements"));
        }
        let Some(finished) = finished else { continue };
        let Some(parent) = open.last_mut() else { return Ok(finished) };
        parent.children.push(finished);
        count += 1;
    }
}

/// Adds text to the innermost open element. No element is finished by that.
fn append(open: &mut [Element], text: &str) -> Option<Element> {
    open.last_mut()?.text.push_str(text);
    None
}

fn element(start: &BytesStart<'_>) -> Element {
    let name = String::from_utf8_lossy(start.local_name().as_ref()).into_owned();
    let mut element = Element { name, ..Element::default() };
    for attribute in start.attributes().with_checks(false).map_while(std::result::Result::ok) {
        if attribute.key.local_name().as_ref() == b"type" {
            let value = String::from_utf8_lossy(&attribute.value);
            let value = value.rsplit(':').next().unwrap_or_default().to_owned();
            if attribute.key.prefix().is_some() {
                element.class = value;
            } else {
                element.target = value;
            }
        }
    }
    element
}

fn resolve(entity: &BytesRef<'_>) -> Result<String> {
    if let Some(letter) = entity.resolve_char_ref().map_err(invalid)? {
        return Ok(letter.to_string());
    }
    let known = resolve_predefined_entity(&String::from_utf8_lossy(entity)).map(str::to_owned);
    known.ok_or_else(|| invalid("it uses an unknown entity"))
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
