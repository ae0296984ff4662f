//! Decodes text files as editors and shells on any platform save them.

/// Why bytes are not text. The message reads as a predicate: "the file {error}".
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    #[error("is not UTF-8 or UTF-16 text (line {0}); save it as UTF-8")]
    NotUtf8(usize),
    #[error("is not valid UTF-16 text; save it as UTF-8")]
    NotUtf16,
}

/// Decodes UTF-8 or UTF-16, with or without a byte order mark, and applies [`normalize`].
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let text = match bytes {
        // Without a mark, UTF-16 shows in the zero byte of the first character.
        [0xff, 0xfe, ..] | [1..0x80, 0, ..] => utf16(bytes, u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, 1..0x80, ..] => utf16(bytes, u16::from_be_bytes)?,
        _ => String::from_utf8(bytes.to_vec()).map_err(|error| {
            let valid = &bytes[..error.utf8_error().valid_up_to()];
            TextError::NotUtf8(valid.split(|byte| *byte == b'\n').count())
        })?,
    };
    Ok(normalize(&text))
}

/// Decodes a file by its byte order mark, as UTF-8 if it is valid, or else in the encoding that it
/// declares with `encoding="NAME"`, as XML, `.vmx` and VMDK files do. The default is Windows-1252.
pub fn decode_declared(bytes: &[u8]) -> String {
    let encoding = match std::str::from_utf8(bytes) {
        Ok(_) => encoding_rs::UTF_8,
        Err(_) => declared_encoding(bytes).unwrap_or(encoding_rs::WINDOWS_1252),
    };
    encoding.decode(bytes).0.into_owned()
}

fn declared_encoding(bytes: &[u8]) -> Option<&'static encoding_rs::Encoding> {
    let text = String::from_utf8_lossy(bytes);
    text.split("encoding").skip(1).find_map(|rest| {
        let label = rest.trim_start().strip_prefix('=')?.split(['"', '\'']).nth(1)?;
        // VMware calls the Korean code page `windows-949-2000`.
        let label = label.trim_end_matches("-2000");
        encoding_rs::Encoding::for_label(label.as_bytes())
            .filter(|encoding| encoding.is_ascii_compatible())
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, TextError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    // Zero units mean UTF-32 or binary data.
    let text = String::from_utf16(&units).ok().filter(|_| rest.is_empty() && !units.contains(&0));
    text.ok_or(TextError::NotUtf16)
}

/// Removes a byte order mark and converts CRLF or CR line endings to LF. The first line decides:
/// in a file with LF endings, a carriage return is content.
pub fn normalize(text: &str) -> String {
    let text = text.trim_start_matches('\u{feff}');
    match text.split_once('\n') {
        Some((first, _)) if first.ends_with('\r') => text.replace("\r\n", "\n"),
        Some(_) => text.to_owned(),
        None => text.replace('\r', "\n"),
    }
}

/// Whether two keywords are equal apart from case and the separators `-` and `_`.
pub fn same_keyword(keyword: &str, given: &str) -> bool {
    let fold = |text: &str| text.trim().to_ascii_lowercase().replace('-', "_");
    fold(keyword) == fold(given)
}

/// A number with a noun whose plural ends in `s`: `1 CPU`, `2 CPUs`.
pub fn count<N: Copy + std::fmt::Display + PartialEq + From<u8>>(number: N, noun: &str) -> String {
    let plural = if number == N::from(1) { "" } else { "s" };
    format!("{number} {noun}{plural}")
}

/// The start of a user's text without control characters, for an error message.
pub fn excerpt(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(64).collect()
}

/// Repairs PEM that was concatenated from files with a byte order mark or without a final newline.
/// A parser would skip every block whose first line has other text.
pub fn separate_pem_blocks(pem: &str) -> String {
    pem.replace('\u{feff}', "").replace("----------BEGIN ", "-----\n-----BEGIN ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_and_line_ending_gives_the_same_text() {
        let clean = "#!/bin/sh\necho ä😀\n";
        for mark in ["", "\u{feff}"] {
            for ending in ["\n", "\r\n", "\r"] {
                let text = format!("{mark}{}", clean.replace('\n', ending));
                let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
                let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
                for bytes in [text.into_bytes(), little, big] {
                    assert_eq!(decode(&bytes).unwrap(), clean, "{bytes:?}");
                }
            }
        }
    }

    #[test]
    fn a_carriage_return_in_a_unix_file_is_content() {
        assert_eq!(normalize("cat <<E\ndos\r\nE\n"), "cat <<E\ndos\r\nE\n");
    }

    #[test]
    fn other_encodings_are_refused() {
        assert_eq!(decode(b"a\nb\xe4r"), Err(TextError::NotUtf8(2)));
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(TextError::NotUtf16));
    }
}
