//! A small XML tree. Names have no namespace prefixes, because those differ between producers.
//! Entities other than the predefined ones are rejected, so nothing is expanded or fetched.

use quick_xml::escape::resolve_predefined_entity;
use quick_xml::events::{BytesRef, BytesStart, Event};
use quick_xml::{Reader, XmlVersion};

use crate::{Error, Result, printable};

const DEPTH_MAX: usize = 64;
const ELEMENTS_MAX: usize = 50_000;
const ATTRIBUTES_MAX: usize = 256;

#[derive(Debug, Default)]
pub struct Element {
    pub name: String,
    attributes: Vec<(String, String)>,
    text: String,
    pub children: Vec<Element>,
}

impl Element {
    /// An attribute that is not empty.
    pub fn attribute(&self, name: &str) -> Option<&str> {
        let found = self.attributes.iter().find(|(key, _)| key == name);
        found.map(|(_, value)| value.trim()).filter(|value| !value.is_empty())
    }

    pub fn text(&self) -> &str {
        self.text.trim()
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

/// The name of the first element.
pub fn root_name(text: &str) -> Option<String> {
    let mut reader = Reader::from_str(text);
    loop {
        match reader.read_event().ok()? {
            Event::Start(start) | Event::Empty(start) => return Some(local_name(&start)),
            Event::Eof => return None,
            _ => {}
        }
    }
}

pub fn parse(text: &str) -> Result<Element> {
    let mut reader = Reader::from_str(text);
    build(&mut reader).map_err(|problem| {
        let end = usize::try_from(reader.buffer_position()).unwrap_or(usize::MAX).min(text.len());
        let line = text.bytes().take(end).filter(|byte| *byte == b'\n').count() + 1;
        Error::new(format!("the XML is invalid at line {line}: {}", printable(&problem)))
    })
}

fn build(reader: &mut Reader<&[u8]>) -> std::result::Result<Element, String> {
    let (mut open, mut count): (Vec<Element>, usize) = (Vec::new(), 0);
    loop {
        let (mut finished, mut text) = (None, String::new());
        match reader.read_event().map_err(|error| error.to_string())? {
            Event::Start(start) => open.push(element(&start)?),
            Event::Empty(start) => finished = Some(element(&start)?),
            Event::End(_) => finished = open.pop(),
            Event::Text(part) => text = String::from_utf8_lossy(&part).into_owned(),
            Event::CData(part) => text = String::from_utf8_lossy(&part).into_owned(),
            Event::GeneralRef(reference) => text = resolve(&reference)?,
            Event::Eof => return Err("the file ends too early".to_owned()),
            _ => {}
        }
        count += usize::from(finished.is_some());
        if open.len() > DEPTH_MAX || count > ELEMENTS_MAX {
            return Err(format!("it has more than {DEPTH_MAX} levels or {ELEMENTS_MAX} elements"));
        }
        match (open.last_mut(), finished) {
            (Some(parent), Some(child)) => parent.children.push(child),
            (Some(parent), None) => parent.text.push_str(&text),
            (None, Some(root)) => return Ok(root),
            (None, None) => {}
        }
    }
}

fn element(start: &BytesStart<'_>) -> std::result::Result<Element, String> {
    let mut attributes = Vec::new();
    for attribute in start.attributes().take(ATTRIBUTES_MAX) {
        let attribute = attribute.map_err(|error| error.to_string())?;
        let value = attribute.normalized_value(XmlVersion::Implicit1_0);
        let value = value.map_err(|error| error.to_string())?.into_owned();
        if attribute.key.as_namespace_binding().is_none() {
            let key = String::from_utf8_lossy(attribute.key.local_name().as_ref()).into_owned();
            attributes.push((key, value));
        }
    }
    Ok(Element { name: local_name(start), attributes, ..Element::default() })
}

fn local_name(start: &BytesStart<'_>) -> String {
    String::from_utf8_lossy(start.local_name().as_ref()).into_owned()
}

fn resolve(reference: &BytesRef<'_>) -> std::result::Result<String, String> {
    if let Some(letter) = reference.resolve_char_ref().map_err(|error| error.to_string())? {
        return Ok(letter.to_string());
    }
    let name = String::from_utf8_lossy(reference);
    let known = resolve_predefined_entity(&name).map(str::to_owned);
    known.ok_or_else(|| format!("the entity &{name}; is not supported"))
}
