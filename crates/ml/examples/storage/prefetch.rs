//! Replays reads through a cache like that of the NBD server, on a simulated clock.
//!
//! The guest issues one read at a time. A read waits until its blocks have arrived, also if a
//! prefetch has already requested them.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

use novacron_ml::prefetch::{BLOCK_SIZE, Prefetcher};

use crate::traces::{Request, Trace};

const CACHE_BLOCKS: usize = 128;
/// The duration of a fetch, in milliseconds.
const LATENCY: u64 = 20;
/// The milliseconds between the end of a read and the next one.
const THINK_TIME: u64 = 1;
const PREFETCHES_MAX: usize = 8;
const HEADER: &str = "| reads | precision | ms waited | with read-ahead | without prefetching | \
                      ratio | blocks fetched: model, read-ahead | decision p99 |\n\
                      |---|---|---|---|---|---|---|---|";

#[derive(Clone, Copy, Default)]
struct Counts {
    waited_ms: u64,
    fetched: u64,
    prefetched: u64,
    used: u64,
}

/// An LRU cache. Each block has its time of use, and whether it is an unused, scored prefetch.
#[derive(Default)]
struct Cache {
    clock: u64,
    blocks: HashMap<u64, (u64, bool)>,
    by_time: BTreeMap<u64, u64>,
}

impl Cache {
    /// Returns the block's earlier flag, if it was cached.
    fn touch(&mut self, block: u64, is_prefetch: bool) -> Option<bool> {
        self.clock += 1;
        let earlier = self.blocks.insert(block, (self.clock, is_prefetch));
        self.by_time.insert(self.clock, block);
        if let Some((time, _)) = earlier {
            self.by_time.remove(&time);
        } else if self.blocks.len() > CACHE_BLOCKS {
            self.blocks.remove(&self.by_time.pop_first()?.1);
        }
        earlier.map(|(_, flag)| flag)
    }
}

fn blocks_of(read: &Request) -> Range<u64> {
    read.offset / BLOCK_SIZE..(read.offset + read.length).div_ceil(BLOCK_SIZE)
}

/// When the prefetches that a read causes may start.
#[derive(Clone, Copy, PartialEq)]
enum Start {
    WithRead,
    AfterDemandFetch,
}

/// Counts the reads from position `start`.
fn replay(
    reads: &[Request],
    start: usize,
    prefetch_start: Start,
    mut predict: impl FnMut(&Request, &Cache) -> Vec<u64>,
) -> Counts {
    let (mut cache, mut counts) = (Cache::default(), Counts::default());
    let mut arrivals: HashMap<u64, u64> = HashMap::new();
    // The times at which the latest prefetches end, the earliest first.
    let mut slots = VecDeque::from([0; PREFETCHES_MAX]);
    let mut now = 0;
    for (position, read) in reads.iter().enumerate() {
        if position == start {
            counts = Counts::default();
        }
        let mut done = now;
        let mut earliest_prefetch = now;
        for block in blocks_of(read) {
            if let Some(was_prefetched) = cache.touch(block, false) {
                counts.used += u64::from(was_prefetched);
                // A read does not wait for a slot: it fetches a queued block itself.
                let arrival = arrivals.remove(&block).unwrap_or(now);
                done = done.max(arrival.min(now + LATENCY));
            } else {
                counts.fetched += 1;
                arrivals.remove(&block);
                done = now + LATENCY;
                if prefetch_start == Start::AfterDemandFetch {
                    earliest_prefetch = done;
                }
            }
        }
        for block in predict(read, &cache) {
            if !cache.blocks.contains_key(&block) {
                cache.touch(block, position >= start);
                let arrival = earliest_prefetch.max(slots.pop_front().unwrap_or(0)) + LATENCY;
                slots.push_back(arrival);
                arrivals.insert(block, arrival);
                counts.fetched += 1;
                counts.prefetched += 1;
            }
        }
        counts.waited_ms += done - now;
        now = done + THINK_TIME;
    }
    counts
}

/// Reads `depth` blocks ahead once one of eight streams has read `trigger` consecutive bytes.
fn read_ahead(reads: &[Request], start: usize, trigger: u64, depth: u64) -> Counts {
    let mut streams: VecDeque<Range<u64>> = VecDeque::new();
    replay(reads, start, Start::WithRead, |read, _| {
        let continued = streams.iter().position(|stream| stream.end == read.offset);
        let first =
            continued.and_then(|at| streams.remove(at)).map_or(read.offset, |stream| stream.start);
        let (end, next) = (read.offset + read.length, blocks_of(read).end);
        streams.truncate(7);
        streams.push_front(first..end);
        if end - first >= trigger { (next..next + depth).collect() } else { Vec::new() }
    })
}

fn with_model(reads: &[Request], start: usize, model: &mut Prefetcher) -> (Counts, Duration) {
    let mut times = Vec::new();
    let counts = replay(reads, start, Start::AfterDemandFetch, |read, cache| {
        let begun = Instant::now();
        let is_wanted = |block: u64| !cache.blocks.contains_key(&block);
        let blocks = model.observe(read.offset..read.offset + read.length, is_wanted);
        times.push(begun.elapsed());
        blocks
    });
    times.sort_unstable();
    (counts, times[times.len() * 99 / 100])
}

/// The baseline is the best read-ahead that fetches at most the model's bytes, or else the least
/// more than that, whichever waits less.
fn compare(name: &str, reads: &[Request], start: usize, model: &mut Prefetcher) {
    let (counts, time) = with_model(reads, start, model);
    let none = replay(reads, start, Start::WithRead, |_, _| Vec::new());
    let mut all = vec![none];
    for trigger in [0, 32, 64, 128, 256, 512, 1024] {
        all.extend([1, 2, 8].map(|depth| read_ahead(reads, start, trigger << 10, depth)));
    }
    let limit =
        all.iter().map(|other| other.fetched).filter(|fetched| *fetched >= counts.fetched).min();
    all.retain(|other| limit.is_none_or(|limit| other.fetched <= limit));
    let best = all.into_iter().min_by_key(|other| other.waited_ms).unwrap_or(none);
    let precision = counts.used as f64 / counts.prefetched as f64;
    let waits = format!("{} | {} | {}", counts.waited_ms, best.waited_ms, none.waited_ms);
    let ratio = counts.waited_ms as f64 / best.waited_ms as f64;
    let fetched = format!("{}, {}", counts.fetched, best.fetched);
    println!("| {name} | {precision:.2} | {waits} | {ratio:.2} | {fetched} | {time:.0?} |");
}

pub fn on_traces(traces: &[Trace]) {
    println!("{HEADER}");
    for trace in traces {
        let start =
            trace.requests[..trace.middle()].iter().filter(|request| request.is_read).count();
        let reads: Vec<Request> =
            trace.requests.iter().filter(|request| request.is_read).copied().collect();
        compare(trace.name, &reads, start, &mut Prefetcher::default());
    }
}

/// Scores the last boot, with and without the profiles of the earlier ones.
pub fn on_boots(boots: &[Vec<Request>]) {
    let Some((last, earlier)) = boots.split_last() else { return };
    let mut model = Prefetcher::default();
    for boot in earlier {
        let mut recorder = Prefetcher::default();
        with_model(boot, 0, &mut recorder);
        model.add_profile(recorder.profile());
    }
    println!("{HEADER}");
    compare("boot, after earlier ones", last, 0, &mut model);
    compare("boot, without a profile", last, 0, &mut Prefetcher::default());
}
