//! Checks and encrypts a VM's answer file, which usually holds passwords and a product key.

use novacron_model::compute::vm::VmSpec;
use novacron_model::secret::Secret;
use novacron_model::{Error, Result};
use novacron_store::version::WINDOWS_GUESTS;
use novacron_xml::{Element, Limits, Problem};

use crate::admission::Request;
use crate::cluster::member::version;

const FIELD: &str = "spec.unattend";
const LIMITS: Limits = Limits { bytes: 256 << 10, depth: 32, elements: 10_000 };

/// Checks and encrypts the spec's answer file. `stored` is the spec whose encrypted file this one
/// may keep.
pub(crate) fn seal(
    request: &Request<'_>,
    stored: Option<&VmSpec>,
    spec: &mut VmSpec,
) -> Result<()> {
    spec.unattend = match spec.unattend.take() {
        Some(Secret::Plain(text)) => Some((request.seal)(&Secret::Plain(normalize(&text)?))?),
        other => request.secret(FIELD, other, stored.and_then(|stored| stored.unattend.clone()))?,
    };
    if spec.unattend.is_none() {
        return Ok(());
    }

    if !spec.driver.is_qemu() {
        let message = format!("driver {} does not support answer files", spec.driver);
        return Err(Error::unsupported(message).at(FIELD));
    }
    version::require(request.state, WINDOWS_GUESTS, "an answer file")
        .map_err(|error| error.at(FIELD))
}

/// Checks that a Windows answer file is XML with the root element `unattend`. Returns it without a
/// byte order mark, and with an XML declaration of UTF-8.
fn normalize(text: &str) -> Result<String> {
    let invalid =
        |reason: &str| Error::invalid(FIELD, format!("the answer file is invalid: {reason}"));

    let text = text.trim_start_matches('\u{feff}');
    let root: Element =
        novacron_xml::parse(text.as_bytes(), LIMITS).map_err(|error| match error.problem {
            // The parser's messages for these problems would quote the file, perhaps from within a
            // password.
            Problem::Syntax(_) | Problem::UnknownEntity(_) => {
                invalid(&format!("line {} is not well-formed XML", error.line))
                    .hint("in a value, write & as &amp; and < as &lt;")
            }
            problem => invalid(&problem.to_string()),
        })?;
    if root.name != "unattend" {
        return Err(invalid("its root element is not <unattend>"));
    }

    // The guest gets the file in UTF-8, so the original declaration is dropped: it may name another
    // encoding.
    let declared = text.trim_start().strip_prefix("<?xml").and_then(|rest| rest.split_once("?>"));
    let body = match declared {
        Some((_declaration, body)) => body,
        None => text,
    };
    Ok(format!("<?xml version=\"1.0\" encoding=\"utf-8\"?>{body}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_cause_and_no_password() {
        for (text, cause) in [
            ("<unattend>\n<Value>a&hunter2;</Value></unattend>", "line 2"),
            ("<unattend><Value>a<hunter2></Value></unattend>", "line 1"),
            ("<unattend><Value>hunter2", "ends too early"),
            ("<domain/>", "root element"),
            (&" ".repeat(270_000), "larger than"),
        ] {
            let message = normalize(text).unwrap_err().message;
            assert!(message.contains(cause) && !message.contains("hunter2"), "{message}");
        }
    }

    /// Windows Setup is reported to fail on a byte order mark, and on a wrongly declared encoding:
    /// <https://github.com/cschneegans/unattend-generator/issues/8> and
    /// <https://github.com/ChrisTitusTech/winutil/pull/1724>.
    #[test]
    fn every_windows_encoding_becomes_utf8_without_a_mark() {
        let body = "\r\n<unattend>Pässword</unattend>\r\n";
        let expected = format!("<?xml version=\"1.0\" encoding=\"utf-8\"?>{body}");

        for declared in ["utf-8", "UTF-16"] {
            // A client of the API may send the text as it is.
            let text = format!("\u{feff}<?xml version='1.0' encoding='{declared}'?>{body}");
            assert_eq!(normalize(&text).unwrap(), expected);

            // The CLI decodes a file first.
            let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for file in [text.into_bytes(), little, big] {
                let decoded = novacron_model::text::decode(&file).unwrap();
                assert_eq!(normalize(&decoded).unwrap(), expected.replace('\r', ""));
            }
        }
    }
}
