//! Password policy: a minimum length, and no passwords made of common words.

use std::collections::BTreeSet;

use crate::error::{Error, Result};

const CHARS_MIN: usize = 12;
/// Upper bound on the input to the password hash.
const BYTES_MAX: usize = 1024;
/// Minimum number of distinct characters that remain after removing common words.
const DISTINCT_MIN: usize = 5;
/// Common password words and keyboard sequences, longest first.
const COMMON: &str = include_str!("password/common.txt");
/// Common character substitutions: (substitute, letter).
const SUBSTITUTIONS: [(char, char); 8] = [
    ('@', 'a'),
    ('4', 'a'),
    ('3', 'e'),
    ('1', 'i'),
    ('0', 'o'),
    ('$', 's'),
    ('5', 's'),
    ('7', 't'),
];

/// Rejects short or mostly common passwords; `field` names the input in the error.
pub fn check(field: &str, password: &str, user: &str) -> Result<()> {
    if password.chars().count() < CHARS_MIN {
        let message = format!("a password has at least {CHARS_MIN} characters");
        return Err(
            Error::invalid(field, message).hint("use a passphrase of several unrelated words")
        );
    }
    if password.len() > BYTES_MAX {
        return Err(Error::invalid(field, format!("a password has at most {BYTES_MAX} bytes")));
    }

    let lower_case = password.to_lowercase();
    let normalized = SUBSTITUTIONS.iter().fold(lower_case.clone(), |text, (symbol, letter)| {
        text.replace(*symbol, letter.encode_utf8(&mut [0; 4]))
    });
    if distinct_chars(&lower_case, user).min(distinct_chars(&normalized, user)) < DISTINCT_MIN {
        let message = "this password is too common: it consists of common words, keyboard \
            sequences or the user name";
        return Err(Error::invalid(field, message).hint("add some less common words"));
    }
    Ok(())
}

/// Counts the distinct characters that remain after removing common words.
fn distinct_chars(password: &str, user: &str) -> usize {
    let words = [user].into_iter().chain(COMMON.lines()).filter(|word| word.len() > 2);
    let rest = words.fold(password.to_owned(), |rest, word| rest.replace(word, " "));
    rest.chars().filter(|letter| !letter.is_whitespace()).collect::<BTreeSet<_>>().len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_common_passwords_are_refused() {
        for bad in [
            "",
            "Xk3!vR9_pQz",
            "123456789012",
            "passwordpassword",
            "P@ssw0rd1234",
            "Welcome2024!!",
            "qwertyuiop12",
            "aaaaaaaaaaaa",
            "ana-ana-ana-ana",
            "abcabcabcabc",
            "administrator1",
        ] {
            let refused = check("password", bad, "ana").unwrap_err();
            assert_eq!(refused.field.as_deref(), Some("password"), "{bad}");
        }
        for good in
            ["correct horse battery staple", "Xk3!vR9_pQz-", "ñandú bajo la lluvia", "839201748562"]
        {
            assert_eq!(check("password", good, "ana"), Ok(()), "{good}");
        }
        assert!(check("password", &"wörter ".repeat(200), "ana").is_err());
    }

    #[test]
    fn common_words_are_sorted_longest_first() {
        let lengths: Vec<usize> = COMMON.lines().map(str::len).collect();
        assert!(lengths.is_sorted_by(|longer, shorter| longer >= shorter));
    }
}
