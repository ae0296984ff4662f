//! An in-memory ring buffer of the daemon's newest log lines, which the API serves as a node's log.
//!
//! One ring serves all nodes in the process. A line belongs to the node whose agent wrote it. Lines
//! from the API, the planners and the store belong to no node and appear in every node's log.

use std::collections::VecDeque;
use std::fmt::Write;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use novacron_api::agents::ByteStream;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

/// Capacity in lines and in bytes; whichever is reached first applies.
const LINES: usize = 10_000;
const BYTES: usize = 4 << 20;
/// Longer lines are truncated.
const LINE_BYTES: usize = 8 << 10;
/// Inserted where a slow reader has missed lines.
const GAP: &str = "(lines are missing here: they came faster than they were read)\n";

/// A cheaply cloneable handle to the ring.
#[derive(Clone, Default)]
pub struct LogRing {
    ring: Arc<Mutex<Ring>>,
    /// Incremented for every line.
    changes: watch::Sender<u64>,
}

#[derive(Default)]
struct Ring {
    lines: VecDeque<RingEntry>,
    bytes: usize,
    /// Total number of lines written.
    written: u64,
}

struct RingEntry {
    node: Option<Arc<str>>,
    text: String,
}

impl RingEntry {
    fn is_visible_to(&self, node: &str) -> bool {
        self.node.as_deref().is_none_or(|owner| owner == node)
    }
}

impl LogRing {
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends a line for `node`. A line without a node appears in every node's log.
    pub fn write(&self, node: Option<Arc<str>>, text: &str) {
        let text = one_line(text);
        let mut ring = self.lock();
        ring.bytes += text.len();
        ring.written += 1;
        ring.lines.push_back(RingEntry { node, text });

        while ring.lines.len() > LINES || ring.bytes > BYTES {
            let evicted = ring.lines.pop_front().map_or(0, |line| line.text.len());
            ring.bytes -= evicted;
        }

        drop(ring);
        self.changes.send_modify(|count| *count += 1);
    }

    /// Streams the node's newest lines that fit in `tail` bytes. With `follow`, it continues with
    /// new lines until the stream is dropped.
    pub fn read(&self, node: &str, tail: u64, follow: bool) -> ByteStream {
        let (before, next) = self.newest(node, tail);
        let first = futures::stream::iter([Ok(before)]);
        if !follow {
            return first.boxed();
        }

        let reader = Reader {
            ring: self.clone(),
            changes: self.changes.subscribe(),
            node: node.to_owned(),
            next,
        };
        first.chain(futures::stream::unfold(reader, Reader::next_chunk)).boxed()
    }

    /// The node's newest lines that fit in `tail` bytes, and the number of the next line.
    fn newest(&self, node: &str, tail: u64) -> (Bytes, u64) {
        let ring = self.lock();
        let mut remaining = tail;
        let mut newest = Vec::new();
        for line in ring.lines.iter().rev().filter(|line| line.is_visible_to(node)) {
            let Some(left) = remaining.checked_sub(line.text.len() as u64) else { break };
            remaining = left;
            newest.push(line.text.as_str());
        }

        (newest.into_iter().rev().collect::<String>().into(), ring.written)
    }

    /// The node's lines since line number `from`, and the number of the next line.
    fn since(&self, node: &str, from: u64) -> (Bytes, u64) {
        let ring = self.lock();
        let oldest = ring.written - ring.lines.len() as u64;
        let gap = if from < oldest { GAP } else { "" };

        let skipped = usize::try_from(from.saturating_sub(oldest)).unwrap_or(usize::MAX);
        let new_lines = ring.lines.range(skipped.min(ring.lines.len())..);
        let lines =
            new_lines.filter(|line| line.is_visible_to(node)).map(|line| line.text.as_str());
        (std::iter::once(gap).chain(lines).collect::<String>().into(), ring.written)
    }

    fn lock(&self) -> MutexGuard<'_, Ring> {
        self.ring.lock()
    }
}

struct Reader {
    ring: LogRing,
    changes: watch::Receiver<u64>,
    node: String,
    /// Number of the first unread line.
    next: u64,
}

impl Reader {
    /// Waits for new lines of the node.
    async fn next_chunk(mut self) -> Option<(novacron_model::Result<Bytes>, Self)> {
        loop {
            self.changes.borrow_and_update();
            let (new_lines, next) = self.ring.since(&self.node, self.next);
            self.next = next;
            if !new_lines.is_empty() {
                return Some((Ok(new_lines), self));
            }
            self.changes.changed().await.ok()?;
        }
    }
}

/// Flattens text to one line. Output of guests and programs may contain newlines and terminal
/// escape codes.
fn one_line(text: &str) -> String {
    let mut line = String::with_capacity(text.len() + 1);
    for char in text.chars() {
        if line.len() > LINE_BYTES {
            line.push('…');
            break;
        }
        match char {
            '\n' | '\t' => line.push(' '),
            // Writing to a string cannot fail.
            _ if char.is_control() => _ = write!(line, "{}", char.escape_default()),
            _ => line.push(char),
        }
    }
    line.push('\n');
    line
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn next(log: &mut ByteStream) -> Option<String> {
        let chunk = log.next().now_or_never()??;
        Some(String::from_utf8(chunk.unwrap().to_vec()).unwrap())
    }

    fn all(ring: &LogRing, node: &str) -> String {
        next(&mut ring.read(node, u64::MAX, false)).unwrap()
    }

    fn write(ring: &LogRing, node: &str, text: &str) {
        ring.write(Some(Arc::from(node)), text);
    }

    #[test]
    fn tail_returns_only_whole_lines() {
        let ring = LogRing::new();
        for text in ["one", "two", "three"] {
            write(&ring, "n1", text);
        }
        for (tail, expected) in
            [(10, "two\nthree\n"), (9, "three\n"), (99, "one\ntwo\nthree\n"), (3, ""), (0, "")]
        {
            assert_eq!(next(&mut ring.read("n1", tail, false)).as_deref(), Some(expected));
        }
    }

    #[test]
    fn node_log_has_its_own_and_daemon_wide_lines() {
        let ring = LogRing::new();
        write(&ring, "n1", "one");
        ring.write(None, "ready");
        write(&ring, "n2", "two");
        assert_eq!(all(&ring, "n1"), "one\nready\n");
        assert_eq!(all(&ring, "n2"), "ready\ntwo\n");
        // Only lines that are shown count towards `tail`.
        assert_eq!(next(&mut ring.read("n1", 6, false)).unwrap(), "ready\n");
    }

    #[test]
    fn a_follower_gets_each_line_of_its_node_once_and_waits() {
        let ring = LogRing::new();
        write(&ring, "n1", "before");
        let mut log = ring.read("n1", 0, true);
        assert_eq!(next(&mut log), Some(String::new()));
        assert_eq!(next(&mut log), None);
        write(&ring, "n2", "other node");
        assert_eq!(next(&mut log), None);
        write(&ring, "n1", "in two\nlines");
        ring.write(None, "shared");
        assert_eq!(next(&mut log).unwrap(), "in two lines\nshared\n");
        assert_eq!(next(&mut log), None);
    }

    #[test]
    fn oldest_lines_are_evicted_and_a_slow_reader_sees_a_gap() {
        let ring = LogRing::new();
        let mut log = ring.read("n1", 0, true);
        for number in 0..=LINES {
            write(&ring, "n2", &number.to_string());
        }
        let kept = all(&ring, "n2");
        assert_eq!(kept.lines().count(), LINES);
        assert!(kept.starts_with("1\n"));
        assert_eq!(next(&mut log), Some(String::new()), "no tail was requested");
        assert_eq!(next(&mut log).unwrap(), GAP, "a gap is reported even for lines of other nodes");
        assert_eq!(next(&mut log), None);
    }

    #[test]
    fn long_lines_are_truncated_and_total_size_is_bounded() {
        let ring = LogRing::new();
        for _ in 0..2 * BYTES / LINE_BYTES {
            ring.write(None, &"ö".repeat(LINE_BYTES));
        }
        let kept = all(&ring, "n1");
        assert!(kept.len() <= BYTES && kept.len() > BYTES - 2 * LINE_BYTES, "{}", kept.len());
        assert!(kept.lines().all(|line| line.len() < LINE_BYTES + 8 && line.ends_with('…')));
    }

    #[test]
    fn control_characters_are_escaped() {
        let ring = LogRing::new();
        ring.write(None, "a\x1b[2Jb\r\u{9b}c");
        assert_eq!(all(&ring, "n1"), "a\\u{1b}[2Jb\\r\\u{9b}c\n");
    }
}
