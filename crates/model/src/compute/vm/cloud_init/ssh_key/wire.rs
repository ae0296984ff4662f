//! The binary form of SSH public keys (RFC 4253, section 6.6), and conversion to it from DER.

const RSA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01";
const ED25519: &[u8] = b"\x2b\x65\x70";
const CURVES: [(&[u8], &str); 3] = [
    (b"\x2a\x86\x48\xce\x3d\x03\x01\x07", "nistp256"),
    (b"\x2b\x81\x04\x00\x22", "nistp384"),
    (b"\x2b\x81\x04\x00\x23", "nistp521"),
];

/// The type that a key names in its first field.
pub fn key_type(blob: &[u8]) -> Option<&str> {
    std::str::from_utf8(field(blob)?.0).ok().filter(|name| !name.is_empty())
}

/// Detects damage from copying: a key that names another type than `kind`, or ends early. Whether
/// the key material is usable is for the guest's sshd to decide.
pub fn is_intact(kind: &str, blob: &[u8]) -> bool {
    let Some(named) = key_type(blob) else { return true };
    let fields = match kind {
        _ if named != kind => return false,
        "ssh-ed25519" => 2,
        "ssh-rsa"
        | "ecdsa-sha2-nistp256"
        | "ecdsa-sha2-nistp384"
        | "ecdsa-sha2-nistp521"
        | "sk-ssh-ed25519@openssh.com" => 3,
        "sk-ecdsa-sha2-nistp256@openssh.com" => 4,
        "ssh-dss" => 5,
        _ => return true,
    };

    (0..fields).try_fold(blob, |rest, _| Some(field(rest)?.1)).is_some_and(<[u8]>::is_empty)
}

/// Splits off a length-prefixed field.
fn field(blob: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = blob.split_first_chunk::<4>()?;
    rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)
}

fn encode(fields: &[&[u8]]) -> Option<Vec<u8>> {
    let mut blob = Vec::new();
    for field in fields {
        blob.extend(u32::try_from(field.len()).ok()?.to_be_bytes());
        blob.extend_from_slice(field);
    }
    Some(blob)
}

/// Converts an `RSAPublicKey` (RFC 8017). DER and SSH encode integers alike.
pub fn from_pkcs1(der: &[u8]) -> Option<Vec<u8>> {
    let (modulus, rest) = element(element(der)?.0)?;
    encode(&[b"ssh-rsa", element(rest)?.0, modulus])
}

/// Converts a `SubjectPublicKeyInfo` (RFC 5280).
pub fn from_spki(der: &[u8]) -> Option<Vec<u8>> {
    let (algorithm, rest) = element(element(der)?.0)?;
    let key = element(rest)?.0.strip_prefix(b"\0")?;
    let (identifier, parameters) = element(algorithm)?;
    match identifier {
        RSA => from_pkcs1(key),
        ED25519 => encode(&[b"ssh-ed25519", key]),
        _ => {
            let curve = element(parameters)?.0;
            let (_, name) = CURVES.iter().find(|(known, _)| *known == curve)?;
            encode(&[format!("ecdsa-sha2-{name}").as_bytes(), name.as_bytes(), key])
        }
    }
}

/// Splits off the content of a DER element.
fn element(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = match der {
        [_, short @ 0..=0x7f, rest @ ..] | [_, 0x81, short, rest @ ..] => (u16::from(*short), rest),
        [_, 0x82, high, low, rest @ ..] => (u16::from_be_bytes([*high, *low]), rest),
        _ => return None,
    };
    rest.split_at_checked(usize::from(length))
}
