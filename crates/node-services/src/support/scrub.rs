//! Removes from free text what could be a secret.

const HIDDEN: &str = "(hidden)";
/// A shorter value would also match ordinary words and numbers.
const SECRET_LENGTH_MIN: usize = 6;
/// The leader's lines about commits that end in free text: how each starts, and the text's field.
const COMMIT_TEXTS: [(&str, &str); 5] = [
    (" event ", " text="),
    (" task failed ", " error="),
    (" task cancelled ", " error="),
    (" migration phase ", " error="),
    (" waiting for a node ", " reason="),
];

/// Libraries may log payloads at the levels below `info`.
pub(super) fn without_debug_lines(log: &str) -> String {
    let is_verbose =
        |line: &&str| line.split_whitespace().take(2).any(|word| matches!(word, "DEBUG" | "TRACE"));
    log.split_inclusive('\n').filter(|line| !is_verbose(line)).collect()
}

/// Hides the texts of events and tasks. They can quote what a tenant has written, such as the
/// summary of an alert rule or a label.
pub(super) fn without_commit_texts(log: &str) -> String {
    let mut kept = String::with_capacity(log.len());
    for line in log.split_inclusive('\n') {
        match commit_text_offset(line) {
            Some(offset) => kept.extend([&line[..offset], HIDDEN, "\n"]),
            None => kept.push_str(line),
        }
    }
    kept
}

fn commit_text_offset(line: &str) -> Option<usize> {
    let (_time, rest) = line.split_once(' ')?;
    let after_level = rest.trim_start().trim_start_matches(char::is_uppercase);

    let (_, field) = COMMIT_TEXTS.into_iter().find(|(start, _)| after_level.starts_with(*start))?;
    Some(line.find(field)? + field.len())
}

/// Removes the given secrets, and from each URL all but its scheme and its host: the path of a
/// webhook and the query of a signed link are credentials too.
pub(super) fn without_secrets(text: &str, secrets: &[String]) -> String {
    let mut kept = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("://") {
        let end = after.find(|end: char| end.is_whitespace() || end == '"').unwrap_or(after.len());
        let (location, tail) = after.split_at(end);
        let authority = location.split(['/', '?', '#']).next().unwrap_or_default();

        // With an `@` further on, what looks like the host may be the start of a password.
        let is_ambiguous = location[authority.len()..].contains('@');
        let host =
            if is_ambiguous { HIDDEN } else { authority.rsplit('@').next().unwrap_or_default() };

        // In quoted text, a final backslash escapes the quote after the URL.
        let escape = if location.ends_with('\\') && !host.ends_with('\\') { "\\" } else { "" };
        kept.extend([before, "://", host, escape]);
        rest = tail;
    }
    kept.push_str(rest);

    let secrets = secrets.iter().filter(|secret| secret.len() >= SECRET_LENGTH_MIN);
    secrets.fold(kept, |text, secret| text.replace(secret, HIDDEN))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_texts_of_commits_are_hidden() {
        for start in [
            r#"T ERROR event kind="alert.fired" text="#,
            r#"T  WARN task failed object="vm/p/web" error="#,
            r#"T  INFO waiting for a node object="vm/p/web" reason="#,
        ] {
            let line = format!("{start}\"private text=x\"\n");
            assert_eq!(without_commit_texts(&line), format!("{start}(hidden)\n"));
        }

        let others = "T  WARN a metrics task failed error=full\nT  INFO migration phase to=b\n";
        assert_eq!(without_commit_texts(others), others);
    }

    #[test]
    fn only_the_scheme_and_the_host_of_a_url_remain() {
        for (text, expected) in [
            ("get https://u:pw@h:1/a?k=v failed", "get https://h:1 failed"),
            (r#"{"a": "at \"https://h/hook/T0K\" x"}"#, r#"{"a": "at \"https://h\" x"}"#),
            ("postgres://u:p/w@h/db", "postgres://(hidden)"),
            ("s3://b?key=1 and http://c#x", "s3://b and http://c"),
            ("sent Bearer sesame", "sent (hidden)"),
        ] {
            assert_eq!(without_secrets(text, &["Bearer sesame".into(), "a".into()]), expected);
        }
    }
}
