//! Parses Prometheus's text format, as the process-wide metrics recorder writes it.

use crate::{Labels, NAME};

/// The series and values of a text. Comments and malformed lines are skipped.
pub fn parse(text: &str) -> impl Iterator<Item = (Labels, f64)> {
    text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| {
        let (labels, rest) = parse_labels(line)?;
        Some((labels, rest.split_whitespace().next()?.parse().ok()?))
    })
}

/// Parses `name{label="value",…}` and returns the text after it.
pub fn parse_labels(line: &str) -> Option<(Labels, &str)> {
    let (name, mut rest) = line.split_at(line.find(['{', ' ', '\t']).unwrap_or(line.len()));
    let mut pairs = vec![(NAME, name.to_owned())];
    if let Some(inner) = rest.strip_prefix('{') {
        rest = inner;
        loop {
            rest = rest.trim_start_matches([',', ' ']);
            if let Some(after) = rest.strip_prefix('}') {
                rest = after;
                break;
            }
            let (label, quoted) = rest.split_once('=')?;
            let (value, after) = unquote(quoted.trim_start())?;
            pairs.push((label.trim(), value));
            rest = after;
        }
    }

    pairs.retain(|(_, value)| !value.is_empty());
    Some((Labels::new(pairs.iter().map(|(label, value)| (*label, value.as_str()))), rest))
}

fn unquote(text: &str) -> Option<(String, &str)> {
    let mut characters = text.strip_prefix('"')?.chars();
    let mut value = String::new();
    loop {
        match characters.next()? {
            '"' => return Some((value, characters.as_str())),
            '\\' => value.push(
                characters.next().map(|escaped| if escaped == 'n' { '\n' } else { escaped })?,
            ),
            other => value.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_may_contain_the_characters_of_the_syntax() {
        let text =
            "# TYPE a counter\na 1\n\nb{route=\"/{x}, \\\"y\\\"\",le=\"+Inf\"} +Inf\nc{d=\"\n";
        let parsed: Vec<String> = parse(text).map(|(it, value)| format!("{it} {value}")).collect();
        assert_eq!(parsed, ["a{} 1", r#"b{le="+Inf", route="/{x}, \"y\""} inf"#]);
    }
}
