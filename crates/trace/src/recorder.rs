//! The finished spans of this process: the recent ones for the API, and a queue for an exporter.

use std::collections::VecDeque;
use std::sync::OnceLock;

use novacron_model::monitoring::trace::TraceSpan;
use parking_lot::{Mutex, MutexGuard};

use crate::Context;

/// The number of recent spans that a node keeps, and the length of the export queue.
pub const SPANS_MAX: usize = 8192;

/// A finished span and the id of its trace.
pub type Finished = (u128, TraceSpan);

struct Recorder {
    recent: VecDeque<Finished>,
    /// `None` without an exporter.
    unexported: Option<VecDeque<Finished>>,
}

static NODE: OnceLock<String> = OnceLock::new();
static RECORDER: Mutex<Recorder> =
    Mutex::new(Recorder { recent: VecDeque::new(), unexported: None });

fn lock() -> MutexGuard<'static, Recorder> {
    RECORDER.lock()
}

/// Sets the node name in spans. Only the first call has an effect.
pub fn set_node(name: &str) {
    NODE.get_or_init(|| name.to_owned());
}

pub fn node() -> &'static str {
    NODE.get().map_or("", String::as_str)
}

pub(crate) fn record(context: Context, span: TraceSpan) {
    let finished = (context.trace, TraceSpan { node: node().to_owned(), ..span });

    let mut recorder = lock();
    if let Some(queue) = recorder.unexported.as_mut().filter(|_| context.sampled) {
        push(queue, finished.clone());
    }
    push(&mut recorder.recent, finished);
}

fn push(queue: &mut VecDeque<Finished>, span: Finished) {
    if queue.len() == SPANS_MAX {
        queue.pop_front();
    }
    queue.push_back(span);
}

/// The recent spans of a trace, in the order in which they ended.
pub fn spans(trace: u128) -> Vec<TraceSpan> {
    lock().recent.iter().filter(|(id, _)| *id == trace).map(|(_, span)| span.clone()).collect()
}

/// Takes the oldest spans from the export queue. The first call creates the queue.
pub fn take_unexported(limit: usize) -> Vec<Finished> {
    let mut recorder = lock();
    let queue = recorder.unexported.get_or_insert_default();
    let count = limit.min(queue.len());
    queue.drain(..count).collect()
}
