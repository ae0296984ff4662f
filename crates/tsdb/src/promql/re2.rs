//! Translates regular expressions from RE2, which Prometheus uses, for the `regex` crate.
//!
//! The result has the same meaning in both syntaxes, so it can also be sent to another server.
//! Whatever is invalid in RE2 is passed on, for the `regex` crate to refuse.

/// Perl's classes, which match only ASCII in RE2. Its `\s` leaves out the vertical tab.
const CLASSES: [(&str, &str); 6] = [
    (r"\d", "[:digit:]"),
    (r"\D", "[:^digit:]"),
    (r"\s", r"\t\n\f\r\x20"),
    (r"\S", r"\x00-\x08\x0B\x0E-\x1F\x21-\x{10FFFF}"),
    (r"\w", "[:word:]"),
    (r"\W", "[:^word:]"),
];

pub fn translate(pattern: &str) -> String {
    let mut out = String::new();
    let mut rest = pattern;
    while !rest.is_empty() {
        if let Some(quoted) = rest.strip_prefix(r"\Q") {
            let (text, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            out.extend(text.chars().map(literal));
            rest = after;
        } else if let Some(after) = rest.strip_prefix('[') {
            rest = after;
            out += &bracketed_class(&mut rest);
        } else if let Some(class) = named_class(&mut rest) {
            out.extend(["[", &class, "]"]);
        } else if rest.starts_with('{') && !starts_with_repetition(rest) {
            out += r"\{";
            rest = &rest[1..];
        } else if rest.starts_with('\\') {
            out += &escape(&mut rest);
        } else {
            out += take(&mut rest, 1);
        }
    }
    out
}

/// Removes up to `count` characters from the start.
fn take<'a>(rest: &mut &'a str, count: usize) -> &'a str {
    let end = rest.char_indices().nth(count).map_or(rest.len(), |(index, _)| index);
    let (taken, after) = rest.split_at(end);
    *rest = after;
    taken
}

/// Removes the start, including the first `last`.
fn take_through<'a>(rest: &mut &'a str, last: &str) -> &'a str {
    let (taken, after) = rest.split_at(rest.find(last).map_or(rest.len(), |end| end + last.len()));
    *rest = after;
    taken
}

fn literal(letter: char) -> String {
    match letter {
        // With a backslash, the `regex` crate reads these as word boundaries.
        '<' | '>' | '_' => letter.to_string(),
        _ if letter.is_ascii_punctuation() => format!("\\{letter}"),
        _ => letter.to_string(),
    }
}

fn starts_with_repetition(text: &str) -> bool {
    let after_min = text[1..].trim_start_matches(|digit: char| digit.is_ascii_digit());
    let after_max = after_min.strip_prefix(',').unwrap_or(after_min);
    let after_max = after_max.trim_start_matches(|digit: char| digit.is_ascii_digit());
    after_min.len() < text.len() - 1 && after_max.starts_with('}')
}

/// Takes a class such as `\w` or `\p{Greek}`, and returns it as it is written within brackets.
fn named_class(rest: &mut &str) -> Option<String> {
    if let Some((_, class)) = CLASSES.iter().find(|(name, _)| rest.starts_with(name)) {
        take(rest, 2);
        return Some((*class).to_owned());
    }

    let name = rest.strip_prefix(r"\p").or_else(|| rest.strip_prefix(r"\P"))?;
    let class = if name.starts_with('{') { take_through(rest, "}") } else { take(rest, 3) };
    let negated = |from: &str, to: &str| Some(format!("{to}{}", class.strip_prefix(from)?));
    negated(r"\p{^", r"\P{").or_else(|| negated(r"\P{^", r"\p{")).or(Some(class.to_owned()))
}

/// Takes a backslash and what it applies to.
fn escape(rest: &mut &str) -> String {
    let digits =
        rest[1..].bytes().take(3).take_while(|digit| (b'0'..=b'7').contains(digit)).count();
    // A single digit other than zero would be a back reference.
    if digits > 1 || rest.starts_with(r"\0") {
        let code = u32::from_str_radix(&take(rest, 1 + digits)[1..], 8).unwrap_or_default();
        return format!("\\x{{{code:x}}}");
    }

    match rest[1..].chars().next() {
        Some('x') if rest.starts_with(r"\x{") => take_through(rest, "}").to_owned(),
        Some('x') => take(rest, 4).to_owned(),
        Some('<' | '>') => take(rest, 2)[1..].to_owned(),
        _ => take(rest, 2).to_owned(),
    }
}

/// Takes the rest of a class after its `[`. RE2 has no nested classes and no set operations.
fn bracketed_class(rest: &mut &str) -> String {
    let mut out = "[".to_owned();
    if rest.starts_with('^') {
        out += take(rest, 1);
    }

    let member = |rest: &mut &str| {
        if rest.starts_with('\\') {
            escape(rest)
        } else {
            take(rest, 1).chars().map(literal).collect()
        }
    };

    // The first member may be a `]`.
    while !rest.is_empty() {
        if rest.strip_prefix("[:").is_some_and(|name| name.contains(":]")) {
            out += take_through(rest, ":]");
        } else if let Some(class) = named_class(rest) {
            out += &class;
        } else {
            out += &member(rest);
            if rest.starts_with('-') && !rest.starts_with("-]") {
                out += take(rest, 1);
                out += &member(rest);
            }
        }

        if rest.starts_with(']') {
            out += take(rest, 1);
            break;
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::selection::anchored_regex;

    #[test]
    fn patterns_match_what_they_match_in_prometheus() {
        for (pattern, matching, other) in [
            (r"[\w-.]+", "web-1.lan", "a/b"),
            (r"[\d-z]", "-", "a"),
            (r"[a-c-e]", "-", "d"),
            (r"[]a[]+", "[a]", "b"),
            (r"[^]-]", "a", "-"),
            (r"[a&&b~~]+", "a&~", "c"),
            (r"[+--]", ",", "."),
            (r"[[:upper:]_-]+", "A_-", "a"),
            (r"\Qa.b[\E+", "a.b[[", "axb["),
            (r"\<a\>", "<a>", "a"),
            (r"a{,2}{x}", "a{,2}{x}", "aa{x}"),
            (r"a{2,}b{1}", "aaab", "ab"),
            (r"\w{1,250}", "web", "wäb"),
            (r"\D\S\W", "aä ", "1a "),
            (r"\p{^Greek}\pL\x{3b1}\101\x2d", "aäαA-", "αäαA-"),
        ] {
            let translated = translate(pattern);
            let regex = anchored_regex(&translated).unwrap();
            assert!(regex.is_match(matching) && !regex.is_match(other), "{pattern}: {translated}");
        }
    }

    #[test]
    fn invalid_patterns_stay_invalid() {
        for pattern in ["[", "[]", "[a-", "[z-a]", "(", r"(a)\1", r"\p{", r"\x{"] {
            assert!(anchored_regex(&translate(pattern)).is_err(), "{pattern}");
        }
    }
}
