//! Recognizes the formats of cloud-init user data, and data that cloud-init would ignore.
//!
//! Unknown formats are a warning and not an error: Ignition, Talos and cloudbase-init read the same
//! disk.

use serde_json::Value;

use crate::yaml::{self, YamlError};

const CLOUD_CONFIG: &str = "#cloud-config";
const JINJA: &str = "## template: jinja";
/// The first lines that cloud-init and cloudbase-init know, as prefixes.
const HEADERS: [&str; 9] = [
    CLOUD_CONFIG,
    "#!",
    "#include",
    "#cloud-boothook",
    "#part-handler",
    "#ps1",
    "rem cmd",
    "<powershell>",
    "<script>",
];

/// Removes what would hide the header or break a script: a byte order mark, CRLF line endings and
/// blank lines before `#!`.
pub fn normalize(text: &str) -> String {
    let text = crate::text::normalize(text);
    if has_header(&text, "#!") { crate::text::normalize(text.trim_start()) } else { text }
}

/// Checks the syntax and limits of the formats that are YAML.
pub fn check(text: &str) -> Result<(), YamlError> {
    if has_header(text, CLOUD_CONFIG) { yaml::check(text) } else { Ok(()) }
}

/// A warning if cloud-init will not recognize the format. It reads only the start of the text, and
/// quotes none of it.
pub fn header_warning(text: &str) -> Option<&'static str> {
    let mut body = text.trim_start();
    if has_header(body, JINJA) {
        body = body.split_once('\n').map_or("", |(_, rest)| rest);
    }
    if body.is_empty() || HEADERS.iter().any(|header| has_header(body, header)) {
        return None;
    }

    // cloud-init looks this far for a MIME header.
    let mut start = text.as_bytes()[..text.len().min(4096)].windows(13);
    if start.any(|window| window.eq_ignore_ascii_case(b"mime-version:")) {
        return None;
    }

    Some(if has_header(body, "content-type:") {
        "cloud-init will ignore the user data: a MIME archive needs a MIME-Version header"
    } else {
        "cloud-init will ignore the user data: its first line must be a header such as \
         #cloud-config or #!/bin/sh"
    })
}

/// A warning if cloud-init will ignore all or part of the text.
pub fn warning(text: &str) -> Option<String> {
    if let Some(warning) = header_warning(text) {
        return Some(warning.to_owned());
    }
    if has_header(text, "#!") && text.contains("\r\n") {
        return Some("some lines of the user data script end in a carriage return".to_owned());
    }

    // `#cloud-config-archive` and `#cloud-config-jsonp` are lists.
    if !has_header(text, CLOUD_CONFIG) || has_header(text, "#cloud-config-") {
        return None;
    }
    match yaml::parse(text) {
        Ok(Value::Object(_) | Value::Null) => None,
        Ok(_) => Some("cloud-init will ignore the user data: it is not a YAML mapping".to_owned()),
        Err(YamlError::Syntax(cause)) if check(text).is_ok() => {
            Some(format!("cloud-init may ignore all or part of the user data: {cause}"))
        }
        // Admission refuses it.
        Err(_) => None,
    }
}

/// cloud-init ignores case and leading white space.
fn has_header(text: &str, header: &str) -> bool {
    text.trim_start().get(..header.len()).is_some_and(|start| start.eq_ignore_ascii_case(header))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_documented_format_is_accepted_without_a_warning() {
        for text in [
            "",
            "\u{feff}#cloud-config\r\nhostname: a\r\n",
            "\n#!/bin/sh\r\necho [\r\n",
            "#include-once\nhttps://example.org/a",
            "#cloud-boothook\n#!/bin/sh",
            "#part-handler\ndef list_types(): pass",
            "#cloud-config-archive\n- type: text/cloud-config",
            "## template: jinja\n#cloud-config\n{% if a %}\nb: {{ c }}\n{% endif %}",
            "Content-Type: multipart/mixed; boundary=x\nMIME-Version: 1.0\n\n--x--",
        ] {
            let text = normalize(text);
            assert_eq!((check(&text), warning(&text)), (Ok(()), None), "{text}");
        }
        assert_eq!(normalize("\u{feff}\r\n#!/bin/sh\r\nls\r\n"), "#!/bin/sh\nls\n");
    }

    #[test]
    fn data_that_cloud_init_ignores_gets_a_warning() {
        for (text, cause) in [
            ("hostname: a", "first line"),
            ("# cloud-config\na: b", "first line"),
            ("---\n#cloud-config\na: b", "first line"),
            ("## template: jinja\na: b", "first line"),
            ("Content-Type: multipart/mixed", "MIME-Version"),
            ("#cloud-config\n- a", "not a YAML mapping"),
            ("#cloud-config\nruncmd: [a]\nruncmd: [b]", "duplicate key \"runcmd\""),
            ("#!/bin/sh\nls\r\n", "carriage return"),
        ] {
            assert!(warning(text).unwrap().contains(cause), "{text}");
        }
    }
}
