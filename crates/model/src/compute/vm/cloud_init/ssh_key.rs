//! Converts public key files to lines of `authorized_keys`.
//!
//! A file may mix OpenSSH lines, RFC 4716 and PEM blocks, and `.ppk` files, of which only the
//! public part is read. Errors never quote the text, which may be a private key given by mistake.

mod wire;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// Why a file was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line} {problem}")]
pub struct KeyError {
    pub line: usize,
    problem: &'static str,
}

type Parsed = Result<String, &'static str>;

const NOT_A_KEY: &str = "is not an SSH public key such as `ssh-ed25519 AAAA… name`";
const DAMAGED: &str = "has an incomplete or damaged key; copy it again, without line breaks";
const DAMAGED_BLOCK: &str = "begins a key that is incomplete, damaged or of an unknown type";
const PRIVATE: &str =
    "begins a private key; give the public key, which `ssh-keygen -y -f FILE` prints";

/// Returns every key in the text, or the first line that is neither a key nor a comment.
pub fn parse(text: &str) -> Result<Vec<String>, KeyError> {
    // Text copied from a web page may have no-break spaces.
    let text = crate::text::normalize(text).replace('\u{a0}', " ");
    // Concatenated files have a byte order mark each.
    let trimmed = text.lines().map(|line| line.trim_start_matches('\u{feff}').trim());
    let mut lines = trimmed.zip(1..);

    let mut keys = Vec::new();
    while let Some((first, line)) = lines.next() {
        if first.is_empty() || first.starts_with('#') {
            continue;
        }

        let mut rest = lines.by_ref().map(|(text, _)| text);
        let key = match first {
            "---- BEGIN SSH2 PUBLIC KEY ----" => rfc4716(&mut rest),
            "-----BEGIN PUBLIC KEY-----" => pem(&mut rest, wire::from_spki),
            "-----BEGIN RSA PUBLIC KEY-----" => pem(&mut rest, wire::from_pkcs1),
            _ if first.starts_with("PuTTY-User-Key-File-") => putty(&mut rest),
            _ if first.starts_with("----") && first.contains("PRIVATE KEY") => Err(PRIVATE),
            _ => openssh(first),
        };
        keys.push(key.map_err(|problem| KeyError { line, problem })?);
    }
    Ok(keys)
}

/// `[OPTIONS] TYPE BASE64 [COMMENT]`, as in `sshd(8)`.
fn openssh(line: &str) -> Parsed {
    let (options, key) = split_options(line).ok_or(NOT_A_KEY)?;
    let (kind, rest) = key.split_once(char::is_whitespace).ok_or(NOT_A_KEY)?;
    let rest = rest.trim_start();
    let (data, comment) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));

    if !is_key_type(kind) || !data.starts_with("AAAA") {
        return Err(NOT_A_KEY);
    }
    if !STANDARD.decode(data).is_ok_and(|blob| wire::is_intact(kind, &blob)) {
        return Err(DAMAGED);
    }

    // `cat a.pub b.pub` does this if the first file lacks its final line break.
    if comment.split_whitespace().any(|word| word.len() >= 68 && word.starts_with("AAAA")) {
        return Err("has two keys; put each on its own line");
    }

    join(&[options, kind, data, comment.trim()])
}

fn is_key_type(word: &str) -> bool {
    ["ssh-", "ecdsa-", "sk-ssh-", "sk-ecdsa-"].iter().any(|prefix| word.starts_with(prefix))
}

/// Splits off the options, which end at the first space outside quotes.
fn split_options(line: &str) -> Option<(&str, &str)> {
    if is_key_type(line) {
        return Some(("", line));
    }

    let mut quoted = false;
    let mut escaped = false;
    let (end, _) = line.char_indices().find(|&(_, c)| {
        quoted ^= c == '"' && !escaped;
        escaped = c == '\\';
        c.is_whitespace() && !quoted
    })?;

    // Anything else is the host of a `known_hosts` line, which sshd would not accept.
    let options = line[..end].to_ascii_lowercase();
    let flags = ["no-", "restrict", "cert-authority", "pty", "user-rc", "verify-required"];
    let is_option = options.contains("=\"")
        || options.contains("-forwarding")
        || flags.iter().any(|flag| options.starts_with(flag));
    is_option.then(|| (&line[..end], line[end..].trim_start()))
}

fn rfc4716<'a>(lines: &mut impl Iterator<Item = &'a str>) -> Parsed {
    let mut data = String::new();
    let mut comment = String::new();
    loop {
        let mut line = lines.next().ok_or(DAMAGED_BLOCK)?.to_owned();
        if line == "---- END SSH2 PUBLIC KEY ----" {
            return from_blob(STANDARD.decode(data).ok(), &comment);
        }

        while line.ends_with('\\') {
            line.pop();
            line.push_str(lines.next().ok_or(DAMAGED_BLOCK)?);
        }

        match line.split_once(':') {
            Some((name, value)) if name.eq_ignore_ascii_case("comment") => {
                value.trim().trim_matches('"').clone_into(&mut comment);
            }
            Some(_) => {}
            None => data.push_str(&line),
        }
    }
}

fn pem<'a>(
    lines: &mut impl Iterator<Item = &'a str>,
    convert: fn(&[u8]) -> Option<Vec<u8>>,
) -> Parsed {
    let data: String = lines.take_while(|line| !line.starts_with("-----END")).collect();
    from_blob(STANDARD.decode(data).ok().and_then(|der| convert(&der)), "")
}

fn putty<'a>(lines: &mut impl Iterator<Item = &'a str>) -> Parsed {
    let mut data = String::new();
    let mut comment = "";
    loop {
        match lines.next().ok_or(DAMAGED_BLOCK)?.split_once(':') {
            Some(("Comment", value)) => comment = value.trim(),
            Some(("Public-Lines", count)) => {
                data = lines.take(count.trim().parse().map_err(|_| DAMAGED_BLOCK)?).collect();
            }
            Some(("Private-MAC", _)) => return from_blob(STANDARD.decode(data).ok(), comment),
            _ => {}
        }
    }
}

fn from_blob(blob: Option<Vec<u8>>, comment: &str) -> Parsed {
    let blob = blob.ok_or(DAMAGED_BLOCK)?;
    let kind =
        wire::key_type(&blob).filter(|kind| is_key_type(kind) && wire::is_intact(kind, &blob));
    join(&[kind.ok_or(DAMAGED_BLOCK)?, &STANDARD.encode(&blob), comment])
}

fn join(fields: &[&str]) -> Parsed {
    let line = fields.join(" ").trim().replace('\t', " ");
    if line.contains(char::is_control) { Err("contains a control character") } else { Ok(line) }
}

#[cfg(test)]
mod tests;
