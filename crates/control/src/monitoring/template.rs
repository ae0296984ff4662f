//! Templates of summaries and labels: text with `{{ $labels.NAME }}` and `{{ $value }}`.

use std::collections::BTreeMap;

use novacron_model::text::excerpt;
use novacron_model::{Error, Result};

use super::validate::is_label_name;

enum Part<'a> {
    Text(&'a str),
    Label(&'a str),
    Value,
    Unknown(&'a str),
}

fn parse(template: &str) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    let mut rest = template;
    while let Some((text, tail)) = rest.split_once("{{") {
        parts.push(Part::Text(text));
        let Some((inner, tail)) = tail.split_once("}}") else {
            parts.push(Part::Unknown(tail));
            return parts;
        };

        parts.push(match inner.trim().strip_prefix("$labels.") {
            Some(name) if is_label_name(name) => Part::Label(name),
            None if inner.trim() == "$value" => Part::Value,
            _ => Part::Unknown(inner),
        });
        rest = tail;
    }

    parts.push(Part::Text(rest));
    parts
}

pub(super) fn check(field: &str, template: &str) -> Result<()> {
    for part in parse(template) {
        if let Part::Unknown(text) = part {
            let message = format!("the summary has an unknown placeholder: {}", excerpt(text));
            return Err(Error::invalid(field, message)
                .hint("use {{ $labels.NAME }} or {{ $value }}, without functions"));
        }
    }
    Ok(())
}

/// A label identifies its alert, so it cannot contain the changing value.
pub(super) fn check_label(name: &str, template: &str) -> Result<()> {
    if parse(template).iter().all(|part| matches!(part, Part::Text(_) | Part::Label(_))) {
        return Ok(());
    }

    let message = format!("the label \"{name}\" has an unsupported placeholder");
    Err(Error::invalid("spec.labels", message)
        .hint("use {{ $labels.NAME }}; put {{ $value }} in the summary"))
}

/// Fills in the value of a rule's label.
pub(super) fn render_label(template: &str, labels: &BTreeMap<String, String>) -> String {
    if template.is_empty() { String::new() } else { render(template, labels, f64::NAN) }
}

/// Fills in a template. An empty template gives the labels and the value.
pub(super) fn render(template: &str, labels: &BTreeMap<String, String>, value: f64) -> String {
    if template.is_empty() {
        let pairs: Vec<_> = labels.iter().map(|(name, text)| format!("{name}={text}")).collect();
        let subject = if pairs.is_empty() { "value".to_owned() } else { pairs.join(", ") };
        return format!("{subject}: {}", format_value(value));
    }

    let fill = |part| match part {
        Part::Text(text) | Part::Unknown(text) => text.to_owned(),
        Part::Label(name) => labels.get(name).cloned().unwrap_or_default(),
        Part::Value => format_value(value),
    };
    parse(template).into_iter().map(fill).collect()
}

/// Rounds to four significant digits, but keeps all digits before the decimal point.
fn format_value(value: f64) -> String {
    if value.abs() >= 1000.0 {
        return format!("{value:.0}");
    }
    format!("{value:.3e}").parse::<f64>().unwrap_or(value).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_filled_once() {
        let labels = BTreeMap::from([("vm".to_owned(), "{{ $value }}".to_owned())]);
        let text = render("{{$labels.vm}} is {{ $value }}{{ $labels.no }}", &labels, 0.912_345);
        assert_eq!(text, "{{ $value }} is 0.9123");
        assert_eq!(render("", &BTreeMap::new(), 123_456.7), "value: 123457");
    }

    #[test]
    fn unknown_placeholders_are_rejected() {
        for bad in ["{{ $value | humanize }}", "{{ .Value }}", "{{ $value", "{{ $labels. }}"] {
            assert!(check("summary", bad).is_err(), "{bad}");
        }
    }
}
