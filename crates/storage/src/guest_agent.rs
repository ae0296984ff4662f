//! Vendor data that sets up qemu-guest-agent at a guest's first boot.
//!
//! It is a script, because a user's `packages` or `runcmd` would replace those keys of a
//! `#cloud-config`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use novacron_model::compute::vm::cloud_init::GuestAgentSetup;

const INSTALL: &str = include_str!("guest_agent/install.sh");
const UNBLOCK: &str = include_str!("guest_agent/unblock.sh");
/// The place of `UNBLOCK` in `INSTALL`.
const UNBLOCK_MARKER: &str = "# @UNBLOCK@\n";
/// Base64 has no hyphen, so no part contains the boundary.
const BOUNDARY: &str = "novacron-vendor-data";

/// Adds the script for `setup` to the `#cloud-config` vendor data, if there is any.
pub fn vendor_data(config: Option<String>, setup: Option<GuestAgentSetup>) -> Option<String> {
    let script = match setup {
        None | Some(GuestAgentSetup::Skip) => return config,
        Some(GuestAgentSetup::Install) => INSTALL.replace(UNBLOCK_MARKER, ""),
        Some(GuestAgentSetup::Unrestricted) => INSTALL.replace(UNBLOCK_MARKER, UNBLOCK),
    };

    let Some(config) = config else { return Some(script) };
    Some(format!(
        "Content-Type: multipart/mixed; boundary=\"{BOUNDARY}\"\nMIME-Version: 1.0\n\n\
         {}{}--{BOUNDARY}--\n",
        mime_part("cloud-config", &config),
        mime_part("x-shellscript", &script),
    ))
}

fn mime_part(subtype: &str, text: &str) -> String {
    // 57 bytes become 76 characters, the longest line that MIME allows.
    let lines: Vec<_> = text.as_bytes().chunks(57).map(|line| STANDARD.encode(line)).collect();
    format!(
        "--{BOUNDARY}\nContent-Type: text/{subtype}; charset=\"utf-8\"\n\
         Content-Transfer-Encoding: base64\n\n{}\n",
        lines.join("\n")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_block_is_lifted_only_on_request() {
        let script = |setup| vendor_data(None, Some(setup));
        assert_eq!(script(GuestAgentSetup::Skip), None);
        let install = script(GuestAgentSetup::Install).unwrap();
        assert!(install.starts_with("#!/bin/sh\n") && !install.contains("sysconfig"));
        assert!(script(GuestAgentSetup::Unrestricted).unwrap().contains("sysconfig"));
    }

    #[test]
    fn a_password_and_the_script_are_separate_parts() {
        let config = "#cloud-config\npassword: \"pässword\"\n";
        let both = vendor_data(Some(config.into()), Some(GuestAgentSetup::Install)).unwrap();
        let decode = |part: &str| {
            let body = part.split_once("\n\n").unwrap().1.replace('\n', "");
            String::from_utf8(STANDARD.decode(body).unwrap()).unwrap()
        };
        let boundary = format!("--{BOUNDARY}");
        let parts: Vec<_> = both.split(&boundary).skip(1).take(2).map(decode).collect();
        assert_eq!(parts, [config, &INSTALL.replace(UNBLOCK_MARKER, "")]);
    }
}
