//! The certificates that Secure Boot trusts, in a file of UEFI variables.
//!
//! Microsoft's authorities of 2011 expired in 2026, and newer boot loaders are signed under those
//! of 2023. The templates of many distributions have only the former.

use novacron_model::Time;
use novacron_model::compute::vm::firmware_state::SecureBootCertificate;
use novacron_storage::image::hex;
use sha2::{Digest, Sha256};
use uuid::{Uuid, uuid};

use super::variable_store::{GLOBAL_VARIABLE, VariableStore, number};

/// `EFI_IMAGE_SECURITY_DATABASE_GUID`, the vendor of `db`.
const SECURITY_DATABASE: Uuid = uuid!("d719b2cb-3d3a-4596-a3bc-dad00e67656f");
/// `EFI_CERT_X509_GUID`.
const X509: Uuid = uuid!("a5c059a1-94e4-4aa7-87b5-ab155c2bf072");
/// The owner of Microsoft's entries. By it, Windows Update recognizes those that it would add.
const MICROSOFT: Uuid = uuid!("77fa9abd-0359-4d32-bd60-28f4e78f784b");
/// Of an `EFI_SIGNATURE_LIST` (UEFI 2.10, 32.4.1): its type, its size, the size of a further header,
/// and that of each entry. An entry is an owner and its data.
const LIST_HEADER: usize = 28;
const OWNER_SIZE: usize = 16;
/// These limit what a guest can put into the store.
const LISTED_MAX: usize = 32;
const NAME_CHARS_MAX: usize = 64;

const CERTIFICATES_2023: [(Uuid, &str, &[u8]); 4] = [
    (GLOBAL_VARIABLE, "KEK", include_bytes!("certificates/ms-kek-2023.der")),
    (SECURITY_DATABASE, "db", include_bytes!("certificates/windows-2023.der")),
    (SECURITY_DATABASE, "db", include_bytes!("certificates/ms-uefi-2023.der")),
    (SECURITY_DATABASE, "db", include_bytes!("certificates/ms-uefi-rom-2023.der")),
];

/// Adds the certificates that the file lacks. `None` if it is damaged or full, or has no keys.
pub(super) fn enroll_2023(file: &[u8]) -> Option<Vec<u8>> {
    let mut store = VariableStore::parse(file)?;
    let mut is_changed = false;
    for (vendor, name, certificate) in CERTIFICATES_2023 {
        let lists = store.get(vendor, name)?;
        if !certificates_in(lists)?.contains(&certificate) {
            store.set(vendor, name, [lists, &signature_list(certificate)?].concat());
            is_changed = true;
        }
    }
    if is_changed { store.encode() } else { Some(file.to_vec()) }
}

/// Lists the certificates that can be read.
pub(super) fn certificates(file: &[u8]) -> Vec<SecureBootCertificate> {
    let Some(store) = VariableStore::parse(file) else { return Vec::new() };

    let mut listed = Vec::new();
    for (vendor, name) in
        [(GLOBAL_VARIABLE, "PK"), (GLOBAL_VARIABLE, "KEK"), (SECURITY_DATABASE, "db")]
    {
        let found = store.get(vendor, name).and_then(certificates_in).unwrap_or_default();
        listed.extend(found.into_iter().filter_map(|der| describe(name, der)));
    }
    listed.truncate(LISTED_MAX);
    listed
}

fn describe(variable: &str, der: &[u8]) -> Option<SecureBootCertificate> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let name = certificate.subject().iter_common_name().find_map(|name| name.as_str().ok());
    let printable = name.unwrap_or_default().chars().filter(|letter| !letter.is_control());

    Some(SecureBootCertificate {
        variable: variable.to_owned(),
        common_name: printable.take(NAME_CHARS_MAX).collect(),
        expires_at: Time(certificate.validity().not_after.timestamp() * 1000),
        sha256: hex(&Sha256::digest(der)),
    })
}

/// The certificates in a sequence of signature lists, as DER.
fn certificates_in(mut lists: &[u8]) -> Option<Vec<&[u8]>> {
    let mut certificates = Vec::new();
    while !lists.is_empty() {
        let list_size = number(lists, 16, 4)?;
        let list = lists.split_off(..list_size)?;

        let extra_header_size = number(list, 20, 4)?;
        let entries = list.get(LIST_HEADER + extra_header_size..)?;
        let entry_size = number(list, 24, 4).filter(|size| *size >= OWNER_SIZE)?;
        if list.starts_with(&X509.to_bytes_le()) {
            certificates.extend(entries.chunks_exact(entry_size).map(|entry| &entry[OWNER_SIZE..]));
        }
    }
    Some(certificates)
}

fn signature_list(certificate: &[u8]) -> Option<Vec<u8>> {
    let entry = [&MICROSOFT.to_bytes_le(), certificate].concat();
    let mut list = X509.to_bytes_le().to_vec();
    for size in [LIST_HEADER + entry.len(), 0, entry.len()] {
        list.extend(u32::try_from(size).ok()?.to_le_bytes());
    }
    list.extend(entry);
    Some(list)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vm_state::{UEFI_SECURE, find};

    fn template() -> Vec<u8> {
        std::fs::read(find(&UEFI_SECURE).unwrap().1).unwrap()
    }

    #[test]
    fn enrollment_keeps_the_other_keys_and_adds_nothing_twice() {
        let template = template();
        let enrolled = enroll_2023(&template).unwrap();
        assert!(enroll_2023(&enrolled).unwrap() == enrolled);

        let [old, new] = [&template, &enrolled].map(|file| VariableStore::parse(file).unwrap());
        for (vendor, name, certificate) in CERTIFICATES_2023 {
            let lists = new.get(vendor, name).unwrap();
            assert!(lists.starts_with(old.get(vendor, name).unwrap()));
            assert!(certificates_in(lists).unwrap().contains(&certificate));
        }
        assert_eq!(
            new.get(SECURITY_DATABASE, "dbx").unwrap(),
            old.get(SECURITY_DATABASE, "dbx").unwrap()
        );
    }

    #[test]
    fn damaged_variables_are_refused_or_keep_their_size() {
        let mut file = enroll_2023(&template()).unwrap();
        for position in (0..20_000).step_by(2) {
            file[position] ^= 0xff;
            assert!(enroll_2023(&file).is_none_or(|new| new.len() == file.len()));
            file[position] ^= 0xff;
        }
    }
}
