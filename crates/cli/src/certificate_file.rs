//! Converts certificate and key files, as vendors deliver them, to PEM.

use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use novacron_model::text::separate_pem_blocks;
use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error as Pkcs12Error;
use rustls::pki_types::PrivateKeyDer;
use x509_parser::asn1_rs::{Any, Class, FromBer, Tag};
use x509_parser::parse_x509_certificate;

use crate::failure::{Failure, Result};
use crate::input::{claim_stdin, decode_text, display_name, read_bytes};
use crate::prompt;

/// The first byte of every binary format: the tag of an ASN.1 sequence.
const SEQUENCE: u8 = 0x30;
const PKCS12_VERSION: &[u8] = &[3];

/// The certificates in a CA's file, without any key that it has.
pub fn read_ca(path: &Path) -> Result<String> {
    let file = CertificateFile::read(path, &mut Password::new(false)?)?;
    file.certificates(path).map(str::to_owned)
}

/// The password of PKCS #12 files. It is empty until a file needs one.
pub struct Password(String);

impl Password {
    pub fn new(from_stdin: bool) -> Result<Self> {
        if !from_stdin {
            return Ok(Self(String::new()));
        }
        claim_stdin()?;
        prompt::secret_from_stdin("password").map(Self)
    }
}

/// The content of a file, in PEM.
#[derive(Default)]
pub struct CertificateFile {
    certificates: String,
    /// Empty if it has none.
    pub key: String,
}

impl CertificateFile {
    pub fn read(path: &Path, password: &mut Password) -> Result<Self> {
        let bytes = read_bytes(path)?;
        let mut file = Self::default();
        let is_binary =
            bytes.first() == Some(&SEQUENCE) && file.add_binary(path, &bytes, password)?;
        if !is_binary {
            let unknown = |_| {
                let name = display_name(path);
                Failure::usage(format!("{name} is not in PEM, DER, PKCS #7 or PKCS #12 format"))
            };
            file.add_text(&separate_pem_blocks(&decode_text(path, &bytes).map_err(unknown)?));
        }
        Ok(file)
    }

    /// Fails if the file, which is at `path`, has none.
    pub fn certificates(&self, path: &Path) -> Result<&str> {
        if !self.certificates.is_empty() {
            return Ok(&self.certificates);
        }
        Err(Failure::usage(format!("{} has no certificate", display_name(path)))
            .hint("give a complete file in PEM, DER, PKCS #7 or PKCS #12 format"))
    }

    /// Keeps the text of each block, so that the server can name what is wrong with it.
    fn add_text(&mut self, text: &str) {
        for part in text.split("-----BEGIN ").skip(1) {
            let label = part.split("-----").next().unwrap_or_default();
            let end = format!("-----END {label}-----");
            let body = part.split(&end).next().unwrap_or_default();
            let lines: Vec<&str> =
                body.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty()).collect();
            let block = format!("-----BEGIN {}\n{end}\n", lines.join("\n"));
            // Microsoft's authorities also label PKCS #7 as a certificate.
            let der = BASE64_STANDARD.decode(lines.get(1..).unwrap_or_default().concat());
            if der.is_ok_and(|der| self.add_pkcs7(&der)) {
                continue;
            }
            if label.ends_with("PRIVATE KEY") {
                self.key += &block;
            } else if label.ends_with("CERTIFICATE") {
                self.certificates += &block;
            }
        }
    }

    /// Returns `false` if the bytes have no known format.
    fn add_binary(&mut self, path: &Path, bytes: &[u8], password: &mut Password) -> Result<bool> {
        let first = children(bytes).and_then(|fields| fields.into_iter().next());
        let is_pkcs12 =
            first.is_some_and(|first| first.tag() == Tag::Integer && first.data == PKCS12_VERSION);

        if is_pkcs12 {
            let archive = open_pkcs12(path, bytes, password)?;
            for bag in &archive.certs {
                self.certificates += &pem("CERTIFICATE", bag.cert.as_der());
            }
            self.key.extend(archive.keys.first().map(|bag| pem("PRIVATE KEY", bag.key.as_der())));
        } else if let Ok(key) = PrivateKeyDer::try_from(bytes) {
            let label = match key {
                PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
                PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
                _ => "PRIVATE KEY",
            };
            self.key = pem(label, bytes);
        } else {
            return Ok(self.add_pkcs7(bytes) || self.add_certificates(bytes));
        }
        Ok(true)
    }

    /// Adds consecutive certificates in DER. Returns `false` if there are none.
    fn add_certificates(&mut self, bytes: &[u8]) -> bool {
        let mut unread = bytes;
        while let Ok((rest, _)) = parse_x509_certificate(unread) {
            self.certificates += &pem("CERTIFICATE", &unread[..unread.len() - rest.len()]);
            unread = rest;
        }
        unread.len() < bytes.len()
    }

    /// RFC 5652, sections 3 and 5.1: the content follows its type, and its certificates have the
    /// first context-specific tag.
    fn add_pkcs7(&mut self, bytes: &[u8]) -> bool {
        let certificates = || {
            let outer = children(bytes)?;
            let [content_type, content] = &outer[..] else { return None };
            let fields = children(content.data).filter(|_| content_type.tag() == Tag::Oid)?;
            fields.into_iter().find(|field| field.class() == Class::ContextSpecific)
        };
        certificates().is_some_and(|field| self.add_certificates(field.data))
    }
}

/// The elements inside the first ASN.1 element.
fn children(bytes: &[u8]) -> Option<Vec<Any<'_>>> {
    let mut unread = Any::from_ber(bytes).ok()?.1.data;
    let mut elements = Vec::new();
    while let Ok((rest, element)) = Any::from_ber(unread) {
        elements.push(element);
        unread = rest;
    }
    Some(elements)
}

fn open_pkcs12(path: &Path, bytes: &[u8], password: &mut Password) -> Result<Pkcs12Archive> {
    let name = display_name(path);
    let mut result = Pkcs12Archive::from_pkcs12(bytes, &password.0);
    if matches!(result, Err(Pkcs12Error::MacError(_)))
        && let Some(typed) = prompt::secret(&format!("Password of {name}: "))?
    {
        result = Pkcs12Archive::from_pkcs12(bytes, &typed);
        password.0 = typed;
    }
    result.map_err(|error| match error {
        Pkcs12Error::MacError(_) if password.0.is_empty() => {
            Failure::usage(format!("{name} needs a password")).hint("add --password-stdin")
        }
        Pkcs12Error::MacError(_) => Failure::usage(format!("the password of {name} is wrong")),
        error => Failure::usage(format!("{name} cannot be read as PKCS #12: {error}"))
            .hint("convert it to PEM with `openssl pkcs12 -in FILE -noenc`"),
    })
}

fn pem(label: &str, der: &[u8]) -> String {
    const BYTES_PER_LINE: usize = 48;
    let lines: Vec<_> =
        der.chunks(BYTES_PER_LINE).map(|line| BASE64_STANDARD.encode(line)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}
