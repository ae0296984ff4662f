//! Reads the SOAP envelopes of the remote shell's responses. Namespace prefixes differ between
//! Windows versions and are ignored.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use novacron_model::{Error, Result};
use novacron_xml::{Element, Limits};

/// The size and the number of elements exceed what the transport's 1 MiB can hold.
const LIMITS: Limits = Limits { bytes: 4 << 20, depth: 32, elements: 1 << 18 };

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

pub fn parse(envelope: &str) -> Result<Response> {
    read(envelope).map_err(|problem| {
        Error::unavailable(format!("the WinRM response is invalid: {}", crate::one_line(&problem)))
            .hint("check that the URL is that of a WinRM listener")
    })
}

fn read(envelope: &str) -> Result<Response, String> {
    let root: Element = novacron_xml::parse(envelope.as_bytes(), LIMITS)
        .map_err(|error| error.problem.to_string())?;
    if root.name != "Envelope" {
        return Err("it is not a SOAP envelope".to_owned());
    }

    let mut response = Response::default();
    response.add_descendants(&root)?;
    Ok(response)
}

impl Response {
    /// Adds inner elements before outer ones, so that a fault gets its innermost message.
    fn add_descendants(&mut self, parent: &Element) -> Result<(), String> {
        for child in &parent.children {
            self.add_descendants(child)?;
            self.add(&parent.name, child)?;
        }
        Ok(())
    }

    /// Records an element's value if the client uses it. `parent` is the name of its parent.
    fn add(&mut self, parent: &str, element: &Element) -> Result<(), String> {
        let text = element.text();
        match (parent, element.name.as_str(), label(element)) {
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

/// The value of an element's `Name` or `State` attribute.
fn label(element: &Element) -> &str {
    let key = if element.name == "CommandState" { "State" } else { "Name" };
    element.attribute(key).unwrap_or_default()
}
