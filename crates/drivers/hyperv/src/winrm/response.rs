//! Reads the SOAP envelopes of the remote shell's responses. Namespace prefixes differ between
//! Windows versions and are ignored. Only the predefined entities are resolved.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use novacron_model::{Error, Result};
use quick_xml::escape::resolve_predefined_entity;
use quick_xml::events::{BytesRef, BytesStart, Event};
use quick_xml::{Reader, XmlVersion};

const MAX_DEPTH: usize = 32;

/// The parts of a response that the client uses.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Response {
    pub shell_id: Option<String>,
    pub command_id: Option<String>,
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
    /// The command has exited, and this is the last of its output.
    pub done: bool,
    pub exit_code: Option<i64>,
    pub fault: Option<Fault>,
}

/// A SOAP fault.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Fault {
    /// Without its prefix, such as `TimedOut`. Unlike the texts, it is not translated.
    pub subcode: String,
    reason: String,
    /// The innermost message, which is more specific than the reason.
    detail: String,
}

impl Fault {
    pub fn is_timeout(&self) -> bool {
        self.subcode == "TimedOut"
    }

    pub fn message(&self) -> &str {
        if self.detail.is_empty() { &self.reason } else { &self.detail }
    }
}

#[derive(Default)]
struct Element {
    name: String,
    /// The value of its `Name` or `State` attribute.
    label: String,
    text: String,
}

pub fn parse(envelope: &str) -> Result<Response> {
    read(envelope).map_err(|problem| {
        Error::unavailable(format!("the WinRM response is invalid: {}", crate::one_line(&problem)))
            .hint("check that the URL is that of a WinRM listener")
    })
}

fn read(envelope: &str) -> Result<Response, String> {
    let mut reader = Reader::from_str(envelope);
    let (mut open, mut response) = (Vec::<Element>::new(), Response::default());
    loop {
        let (mut finished, mut text) = (None, String::new());
        match reader.read_event().map_err(|error| error.to_string())? {
            Event::Start(start) => open.push(element(&start)?),
            Event::Empty(start) => finished = Some(element(&start)?),
            Event::End(_) => finished = open.pop(),
            Event::Text(part) => text = String::from_utf8_lossy(&part).into_owned(),
            Event::CData(part) => text = String::from_utf8_lossy(&part).into_owned(),
            Event::GeneralRef(reference) => text = resolve(&reference)?,
            Event::Eof => return Err("it ends too early".to_owned()),
            _ => {}
        }
        if open.len() > MAX_DEPTH {
            return Err(format!("it has more than {MAX_DEPTH} levels"));
        }
        match (open.last_mut(), finished) {
            (Some(parent), Some(child)) => response.add(&parent.name, &child)?,
            (Some(parent), None) => parent.text.push_str(&text),
            (None, Some(root)) if root.name == "Envelope" => return Ok(response),
            (None, Some(_)) => return Err("it is not a SOAP envelope".to_owned()),
            (None, None) => {}
        }
    }
}

impl Response {
    fn add(&mut self, parent: &str, element: &Element) -> Result<(), String> {
        let text = element.text.trim();
        match (parent, element.name.as_str(), element.label.as_str()) {
            (_, "Selector", "ShellId") => self.shell_id = Some(text.to_owned()),
            ("CommandResponse", "CommandId", _) => self.command_id = Some(text.to_owned()),
            (_, "Stream", "stdout") => self.stdout.append(&mut decode(text)?),
            (_, "Stream", "stderr") => self.stderr.append(&mut decode(text)?),
            (_, "CommandState", state) => self.done = state.ends_with("/Done"),
            ("CommandState", "ExitCode", _) => {
                self.exit_code = Some(text.parse().map_err(|_| "the exit code is not a number")?);
            }
            ("Subcode", "Value", _) => {
                let local = text.rsplit(':').next().unwrap_or_default();
                local.clone_into(&mut self.fault.get_or_insert_default().subcode);
            }
            ("Reason", "Text", _) => {
                text.clone_into(&mut self.fault.get_or_insert_default().reason);
            }
            ("WSManFault" | "MSFT_WmiError", "Message", _) | ("Body", "Fault", _) => {
                let fault = self.fault.get_or_insert_default();
                if fault.detail.is_empty() {
                    text.clone_into(&mut fault.detail);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn decode(text: &str) -> Result<Vec<u8>, String> {
    STANDARD.decode(text).map_err(|_| "a stream is not in Base64".to_owned())
}

fn element(start: &BytesStart<'_>) -> Result<Element, String> {
    let name = String::from_utf8_lossy(start.local_name().as_ref()).into_owned();
    let key = if name == "CommandState" { "State" } else { "Name" };
    let mut label = String::new();
    if let Some(attribute) = start.try_get_attribute(key).map_err(|error| error.to_string())? {
        let value = attribute.normalized_value(XmlVersion::Implicit1_0);
        label = value.map_err(|error| error.to_string())?.into_owned();
    }
    Ok(Element { name, label, text: String::new() })
}

fn resolve(reference: &BytesRef<'_>) -> Result<String, String> {
    if let Some(letter) = reference.resolve_char_ref().map_err(|error| error.to_string())? {
        return Ok(letter.to_string());
    }
    let name = String::from_utf8_lossy(reference);
    let known = resolve_predefined_entity(&name).map(str::to_owned);
    known.ok_or_else(|| format!("the entity &{name}; is not supported"))
}
