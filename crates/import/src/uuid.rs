//! System UUIDs.

/// The first hardware version whose SMBIOS tables are newer than version 2.5.
const SMBIOS_2_6: u32 = 13;

/// Accepts 32 hexadecimal digits, also with the spaces that VMware writes between bytes.
pub fn parse(text: &str) -> Option<u128> {
    let digits: String = text.chars().filter(|c| !matches!(c, ' ' | '-' | '{' | '}')).collect();
    let is_hex = digits.len() == 32 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    u128::from_str_radix(&digits, 16).ok().filter(|uuid| is_hex && *uuid != 0)
}

/// The UUID that the guest of a VMware VM reads. VMware puts the bytes of `uuid.bios` into the
/// table as they are, and from SMBIOS 2.6 on the first three fields are little-endian.
pub fn of_vmware(uuid: u128, hardware_version: Option<u32>) -> u128 {
    if hardware_version.is_some_and(|version| version < SMBIOS_2_6) {
        return uuid;
    }

    let mut bytes = uuid.to_be_bytes();
    for field in [0..4, 4..6, 6..8] {
        bytes[field].reverse();
    }
    u128::from_be_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newer_vmware_guests_read_the_first_fields_reversed() {
        let uuid = parse("42 1a 2b 3c 4d 5e 6f 70-81 92 a3 b4 c5 d6 e7 f8").unwrap();
        assert_eq!(of_vmware(uuid, Some(11)), 0x421a2b3c_4d5e_6f70_8192_a3b4c5d6e7f8);
        assert_eq!(of_vmware(uuid, Some(19)), 0x3c2b1a42_5e4d_706f_8192_a3b4c5d6e7f8);
        assert_eq!(parse("+1111111-2222-4333-8444-555555555555"), None);
    }
}
