//! Parses image checksums as publishers and checksum tools print them.

use crate::error::{Error, Result};

/// Length of a SHA-256 in hex digits.
pub const SHA256_DIGITS: usize = 64;
/// Length of a SHA-512 in hex digits.
pub const SHA512_DIGITS: usize = 128;

/// Returns the SHA-256 or SHA-512, in lower-case hex, of `HEX`, `sha256:HEX`, `HEX  FILE` or
/// `SHA256 (FILE) = HEX`.
pub fn parse(text: &str) -> Result<String> {
    let invalid = |message: &str| Error::invalid("spec.sha256", message);
    let line = text.trim_start_matches('\u{feff}').trim().to_ascii_lowercase();
    if line.contains('\n') {
        return Err(invalid("the checksum has several lines").hint("give only this image's line"));
    }

    // `sha256sum` starts a line with a backslash if it has escaped the file name.
    let line = line.trim_start_matches('\\');
    let first = line.split_whitespace().next().unwrap_or_default();
    let (algorithm, digest) = match (line.split_once('('), line.rsplit_once('=')) {
        _ if first.bytes().all(|byte| byte.is_ascii_hexdigit()) => ("", first),
        (Some((algorithm, _)), Some((_, digest))) => (algorithm, digest),
        _ => line.split_once([':', '=']).unwrap_or(("", "")),
    };
    let digest = digest.split_whitespace().next().unwrap_or_default();

    let is_supported = matches!(
        (algorithm.trim(), digest.len()),
        ("" | "sha256" | "sha-256" | "sha2-256", SHA256_DIGITS)
            | ("" | "sha512" | "sha-512" | "sha2-512", SHA512_DIGITS)
    );
    if is_supported && digest.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(digest.to_owned());
    }
    Err(invalid("the checksum is not a SHA-256 (64 hex digits) or SHA-512 (128 hex digits)"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_printed_form_gives_the_digest() {
        for (bits, digest) in [(256, "aB".repeat(32)), (512, "aB".repeat(64))] {
            for text in [
                digest.clone(),
                format!("sha{bits}:{digest}"),
                format!("SHA{bits}: {digest}"),
                format!("{digest}  my (1)=.img\r\n"),
                format!("\\{digest} *a\\\\b"),
                format!("SHA{bits} (my disk.img) = {digest}"),
                format!("SHA2-{bits}(disk.img)= {digest}"),
            ] {
                assert_eq!(parse(&text), Ok(digest.to_ascii_lowercase()), "{text}");
            }
        }
    }

    #[test]
    fn other_digests_are_refused() {
        let digest = "ab".repeat(32);
        let lines = format!("{digest}  a\n{digest}  b");
        for text in ["", &digest[..32], &format!("sha512:{digest}"), &"g".repeat(64), &lines] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
