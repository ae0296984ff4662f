//! The QMP wire format: one JSON object per line. Any other line is ignored and is never an error.

use bytes::{Buf, BytesMut};
use serde_json::Value;

#[derive(Debug, Clone, PartialEq)]
pub(in super::super) struct Event {
    pub name: String,
    /// An object, or null.
    pub data: Value,
}

/// The `error` member of a response.
#[derive(Debug, PartialEq)]
pub(super) struct ErrorResponse {
    /// Empty if the response has none.
    pub class: String,
    pub text: String,
}

#[derive(Debug, PartialEq)]
pub(super) enum Message {
    Greeting,
    Event(Event),
    Response { id: u64, response: Result<Value, ErrorResponse> },
    Invalid,
}

/// Removes the first complete line from the buffer and returns it without the newline.
pub(in super::super) fn take_line(buffer: &mut BytesMut) -> Option<BytesMut> {
    let end = buffer.iter().position(|byte| *byte == b'\n')?;
    let line = buffer.split_to(end);
    buffer.advance(1);
    Some(line)
}

/// Parses one line from QEMU as the greeting, an event or a response. Anything else is `Invalid`,
/// including a response without a numeric id, which can belong to none of our calls.
pub(super) fn read(line: &[u8]) -> Message {
    let Ok(Value::Object(mut fields)) = serde_json::from_slice(line) else {
        return Message::Invalid;
    };

    if fields.contains_key("QMP") {
        return Message::Greeting;
    }
    if let Some(Value::String(name)) = fields.remove("event") {
        let data = fields.remove("data").unwrap_or(Value::Null);
        return Message::Event(Event { name, data });
    }

    let Some(id) = fields.get("id").and_then(Value::as_u64) else { return Message::Invalid };
    if let Some(value) = fields.remove("return") {
        return Message::Response { id, response: Ok(value) };
    }
    match fields.remove("error") {
        Some(error) => {
            let class = error["class"].as_str().unwrap_or_default().to_owned();
            let text = error["desc"].as_str().unwrap_or("no reason given").to_owned();
            Message::Response { id, response: Err(ErrorResponse { class, text }) }
        }
        None => Message::Invalid,
    }
}
