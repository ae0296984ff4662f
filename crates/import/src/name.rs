//! Derives a VM's name from the name that its source has.

const LENGTH_MAX: usize = 40;
/// Names of an estate often differ only in their ends, so a long name keeps this much of its end.
const END_LENGTH: usize = 14;

/// Latin letters, each with the lower-case letters that stand for it.
const LATIN: [(&str, &str); 23] = [
    ("a", "àáâãäåāăą"),
    ("ae", "æ"),
    ("c", "çćĉċč"),
    ("d", "ďđð"),
    ("e", "èéêëēĕėęě"),
    ("g", "ĝğġģ"),
    ("h", "ĥħ"),
    ("i", "ìíîïĩīĭįı"),
    ("j", "ĵ"),
    ("k", "ķ"),
    ("l", "ĺļľŀł"),
    ("n", "ñńņň"),
    ("o", "òóôõöøōŏő"),
    ("oe", "œ"),
    ("r", "ŕŗř"),
    ("s", "śŝşšș"),
    ("ss", "ß"),
    ("t", "ţťŧț"),
    ("th", "þ"),
    ("u", "ùúûüũūŭůűų"),
    ("w", "ŵ"),
    ("y", "ýÿŷ"),
    ("z", "źżž"),
];

/// A name of at most 40 lower-case letters, digits and hyphens. `None` if nothing is left, or if
/// the name has letters of another script, without which it would lose its meaning.
pub fn valid_name(name: &str) -> Option<String> {
    let mut plain = String::new();
    for letter in name.to_lowercase().chars() {
        match LATIN.iter().find(|(_, variants)| variants.contains(letter)) {
            Some((base, _)) => plain.push_str(base),
            None if letter.is_ascii_alphanumeric() => plain.push(letter),
            // An accent that is stored after its letter, as on macOS.
            None if ('\u{300}'..='\u{36f}').contains(&letter) => {}
            None if letter.is_alphanumeric() => return None,
            None => plain.push(' '),
        }
    }

    let name = plain.split_whitespace().collect::<Vec<_>>().join("-");
    if name.len() <= LENGTH_MAX {
        return Some(name).filter(|name| !name.is_empty());
    }

    let start = name[..LENGTH_MAX - END_LENGTH - 1].trim_end_matches('-');
    let end = name[name.len() - END_LENGTH..].trim_start_matches('-');
    Some(format!("{start}-{end}"))
}

#[cfg(test)]
mod tests {
    use super::valid_name;

    #[test]
    fn a_derived_name_keeps_its_letters() {
        assert_eq!(valid_name("Büro Server (alt)").unwrap(), "buro-server-alt");
        assert_eq!(valid_name("Bu\u{308}ro – Straße").unwrap(), "buro-strasse");
        for unusable in ["Сервер 1С", "数据库 2", "--", ""] {
            assert_eq!(valid_name(unusable), None, "{unusable}");
        }
    }

    #[test]
    fn a_long_name_keeps_its_end() {
        let name = valid_name("prod-eu-frankfurt-payments-ledger-database-01").unwrap();
        assert_eq!(name, "prod-eu-frankfurt-payment-er-database-01");
    }
}
