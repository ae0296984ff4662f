//! Streams the events of libyaml, the parser behind `serde_norway`, which does not expose them.
//!
//! Measuring with the same parser guarantees that the measured document is the one that is built.

use std::ffi::CStr;
use std::marker::PhantomData;
use std::mem::MaybeUninit;

use unsafe_libyaml_norway as unsafe_yaml;

use super::YamlError;

/// An event that adds to a document's size. `bytes` counts a node's tag and scalar value.
pub enum Event {
    Scalar { anchor: Option<String>, bytes: usize },
    Alias(String),
    CollectionStart { anchor: Option<String>, bytes: usize },
    CollectionEnd,
}

pub struct Events<'text> {
    /// On the heap, because the parser points to itself. Freed by `drop`.
    parser: *mut unsafe_yaml::yaml_parser_t,
    text: PhantomData<&'text str>,
}

impl<'text> Events<'text> {
    pub fn new(text: &'text str) -> Result<Self, YamlError> {
        let parser = Box::into_raw(Box::<unsafe_yaml::yaml_parser_t>::new_uninit()).cast();
        // SAFETY: `parser` points to enough memory, and `text` outlives it.
        unsafe {
            let initialized = unsafe_yaml::yaml_parser_initialize(parser);
            let events = Self { parser, text: PhantomData };
            if initialized.fail {
                return Err(events.error());
            }
            unsafe_yaml::yaml_parser_set_encoding(parser, unsafe_yaml::YAML_UTF8_ENCODING);
            unsafe_yaml::yaml_parser_set_input_string(parser, text.as_ptr(), text.len() as u64);
            Ok(events)
        }
    }

    /// Returns the next event, or `None` at the end of the text.
    pub fn read(&mut self) -> Result<Option<Event>, YamlError> {
        loop {
            let mut raw = MaybeUninit::<unsafe_yaml::yaml_event_t>::uninit();
            // SAFETY: a successful call initializes `raw`, which is deleted after its last use.
            let (kind, event) = unsafe {
                if unsafe_yaml::yaml_parser_parse(self.parser, raw.as_mut_ptr()).fail {
                    return Err(self.error());
                }
                let read = (raw.assume_init_ref().type_, convert(raw.assume_init_ref()));
                unsafe_yaml::yaml_event_delete(raw.as_mut_ptr());
                read
            };

            if event.is_some()
                || matches!(kind, unsafe_yaml::YAML_STREAM_END_EVENT | unsafe_yaml::YAML_NO_EVENT)
            {
                return Ok(event);
            }
        }
    }

    fn error(&self) -> YamlError {
        // SAFETY: the parser is initialized, and its `problem` is null or a static C string.
        let (parser, problem) = unsafe {
            let parser = &*self.parser;
            (parser, string(parser.problem.cast()).unwrap_or_default())
        };
        YamlError::Syntax(if parser.error == unsafe_yaml::YAML_READER_ERROR {
            format!("{problem} at byte {}", parser.problem_offset)
        } else {
            let mark = parser.problem_mark;
            format!("{problem} at line {} column {}", mark.line + 1, mark.column + 1)
        })
    }
}

impl Drop for Events<'_> {
    fn drop(&mut self) {
        // SAFETY: `new` allocated and initialized the parser, and nothing uses it afterwards.
        unsafe {
            unsafe_yaml::yaml_parser_delete(self.parser);
            drop(Box::from_raw(self.parser.cast::<MaybeUninit<unsafe_yaml::yaml_parser_t>>()));
        }
    }
}

/// # Safety
///
/// `event` must come from `yaml_parser_parse` and must not have been deleted.
unsafe fn convert(event: &unsafe_yaml::yaml_event_t) -> Option<Event> {
    // SAFETY: the event's type selects the union field, whose pointers are null or C strings.
    unsafe {
        let length = |tag| string(tag).map_or(0, |tag| tag.len());
        let start =
            |anchor, tag| Event::CollectionStart { anchor: string(anchor), bytes: length(tag) };
        Some(match event.type_ {
            unsafe_yaml::YAML_ALIAS_EVENT => Event::Alias(string(event.data.alias.anchor)?),
            unsafe_yaml::YAML_SCALAR_EVENT => {
                let scalar = &event.data.scalar;
                let bytes = usize::try_from(scalar.length).unwrap_or(super::MAX_BYTES);
                Event::Scalar { anchor: string(scalar.anchor), bytes: bytes + length(scalar.tag) }
            }
            unsafe_yaml::YAML_SEQUENCE_START_EVENT => {
                start(event.data.sequence_start.anchor, event.data.sequence_start.tag)
            }
            unsafe_yaml::YAML_MAPPING_START_EVENT => {
                start(event.data.mapping_start.anchor, event.data.mapping_start.tag)
            }
            unsafe_yaml::YAML_SEQUENCE_END_EVENT | unsafe_yaml::YAML_MAPPING_END_EVENT => {
                Event::CollectionEnd
            }
            _ => return None,
        })
    }
}

/// # Safety
///
/// `pointer` must be null or point to a C string.
unsafe fn string(pointer: *const u8) -> Option<String> {
    // SAFETY: guaranteed by the caller.
    (!pointer.is_null()).then(|| unsafe { CStr::from_ptr(pointer.cast()) }.to_string_lossy().into())
}
