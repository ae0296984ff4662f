//! Turns the model's doc comments into descriptions for the API's users.

use serde_json::Value;

/// Where a doc comment starts to name the component that writes a status section.
const WRITER: [&str; 2] = ["Writer:", "Writers:"];

/// Cleans every description in a schema. That of an optional reference moves up to its property,
/// where generators look for it.
pub(super) fn tidy(schema: &mut Value) {
    match schema {
        Value::Array(parts) => parts.iter_mut().for_each(tidy),
        Value::Object(fields) => {
            fields.values_mut().for_each(tidy);
            if let Some(Value::String(text)) = fields.get_mut("description") {
                *text = for_users(text);
            }

            let alternatives = fields.get_mut("oneOf").and_then(Value::as_array_mut);
            if let Some([first, second]) = alternatives.map(Vec::as_mut_slice)
                && second["type"] == "null"
                && let Some(text) =
                    first.as_object_mut().and_then(|value| value.remove("description"))
            {
                fields.entry("description").or_insert(text);
            }

            fields.retain(|key, value| key != "description" || value != "");
        }
        _ => {}
    }
}

/// Joins the lines of each paragraph, and drops the writer and the brackets of Rust's links.
fn for_users(comment: &str) -> String {
    let end = WRITER.iter().filter_map(|word| comment.find(word)).min().unwrap_or(comment.len());
    let join = |paragraph: &str| paragraph.replace('\n', " ").replace(" * ", "\n* ");
    let paragraphs: Vec<_> = comment[..end].trim_end().split("\n\n").map(join).collect();
    paragraphs.join("\n\n").replace("[`", "`").replace("`]", "`")
}
