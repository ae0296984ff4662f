//! The identity of a span, and its form in the W3C `traceparent` header.

use std::fmt;

use uuid::Uuid;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Context {
    pub trace: u128,
    pub span: u64,
    /// The spans of the trace are exported.
    pub sampled: bool,
}

impl Context {
    /// The first span of a new trace.
    pub fn root() -> Self {
        Self { trace: Uuid::now_v7().as_u128(), span: span_id(), sampled: true }
    }

    /// Another span of the same trace.
    pub fn child(self) -> Self {
        Self { span: span_id(), ..self }
    }

    /// Parses `VERSION-TRACE-PARENT-FLAGS`. Versions after `00` may have more fields.
    pub fn parse(header: &str) -> Option<Self> {
        let mut fields = header.trim().split('-');
        let mut next = |digits| hex(fields.next()?, digits);
        let (version, trace, span, flags) = (next(2)?, next(32)?, next(16)?, next(2)?);

        let is_known = version != 0xff && (version > 0 || fields.next().is_none());
        let context = Self { trace, span: u64::try_from(span).ok()?, sampled: flags & 1 == 1 };
        (is_known && trace != 0 && span != 0).then_some(context)
    }

    /// Parses a trace id.
    pub fn parse_trace_id(text: &str) -> Option<u128> {
        hex(text, 32)
    }

    pub fn trace_id(self) -> String {
        format!("{:032x}", self.trace)
    }

    pub fn span_id(self) -> String {
        format!("{:016x}", self.span)
    }
}

impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-{:02x}", self.trace, self.span, u8::from(self.sampled))
    }
}

/// The low half of a UUIDv7 is a counter with a random start, and random bits. It is never zero.
fn span_id() -> u64 {
    Uuid::now_v7().as_u64_pair().1
}

fn hex(text: &str, digits: usize) -> Option<u128> {
    let is_hex = text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    u128::from_str_radix(text, 16).ok().filter(|_| is_hex && text.len() == digits)
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn only_valid_headers_are_accepted() {
        assert_eq!(Context::parse(VALID).unwrap().to_string(), VALID);
        assert!(!Context::parse(&VALID.replace("-01", "-02")).unwrap().sampled);
        assert!(Context::parse(&format!("01{}-more", &VALID[2..])).is_some());
        for bad in [
            String::new(),
            "00-abc-def-01".to_owned(),
            VALID.to_uppercase(),
            format!("{VALID}-more"),
            format!("ff{}", &VALID[2..]),
            VALID.replace("00f067aa0ba902b7", &"0".repeat(16)),
            VALID.replace("4bf92f3577b34da6a3ce929d0e0e4736", &"0".repeat(32)),
        ] {
            assert_eq!(Context::parse(&bad), None, "{bad}");
        }
    }
}
