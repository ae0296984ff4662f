//! Counters and the access log.

use parking_lot::Mutex;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::limits::{Bucket, Violation};
use crate::status::{Counters, DURATION_BUCKETS, LogEntry, LogQuery};

/// The number of access log entries that are kept.
const LOG_ENTRIES: usize = 1000;
/// The most rejections per second in the access log, so that a flood does not displace the rest.
const LOGGED_REJECTION_RATE: u32 = 10;

/// The counters of one thread.
#[derive(Default)]
pub(super) struct Statistics {
    counters: RefCell<Counters>,
}

/// The log of all threads.
#[derive(Default)]
pub(super) struct AccessLog {
    /// The last entries, and the number of all.
    entries: Mutex<(VecDeque<Record>, u64)>,
    logged_rejections: Bucket,
}

/// An entry of the access log, in a form that is cheap to create.
pub(super) struct Record {
    pub client: IpAddr,
    /// The method, the host and the path, separated by spaces.
    pub request: String,
    pub status: u16,
    pub target: Option<Arc<str>>,
    pub sent_bytes: u64,
    pub started: Instant,
    pub duration: Duration,
    pub violation: Option<Violation>,
}

impl Record {
    pub fn rejection(client: IpAddr, violation: Violation, status: u16) -> Self {
        Self {
            client,
            request: String::new(),
            status,
            target: None,
            sent_bytes: 0,
            started: Instant::now(),
            duration: Duration::ZERO,
            violation: Some(violation),
        }
    }
}

impl Statistics {
    pub fn update(&self, change: impl FnOnce(&mut Counters)) {
        change(&mut self.counters.borrow_mut());
    }

    pub fn counters(&self) -> Counters {
        self.counters.borrow().clone()
    }

    pub fn count_rejection(&self, violation: Violation) {
        let rejected = &mut self.counters.borrow_mut().rejected;
        match rejected.get_mut(violation.as_str()) {
            Some(count) => *count += 1,
            None => drop(rejected.insert(violation.as_str().to_owned(), 1)),
        }
    }

    pub fn count_response(&self, status: u16, duration: Duration) {
        let counters = &mut *self.counters.borrow_mut();
        let micros = micros(duration);
        counters.responses[usize::from(status / 100).clamp(1, 5) - 1] += 1;
        counters.duration_micros = counters.duration_micros.saturating_add(micros);
        if let Some(bucket) = DURATION_BUCKETS.iter().position(|bound| micros <= *bound) {
            counters.durations[bucket] += 1;
        }
    }
}

impl AccessLog {
    pub fn append(&self, record: Record, now: u64) {
        if record.violation.is_some() && !self.logged_rejections.take(LOGGED_REJECTION_RATE, now) {
            return;
        }

        let (log, logged) = &mut *self.entries.lock();
        if log.len() == LOG_ENTRIES {
            log.pop_front();
        }
        log.push_back(record);
        *logged += 1;
    }

    /// The newest entries that `query` selects, oldest first.
    pub fn read(&self, query: LogQuery) -> Vec<LogEntry> {
        let now = crate::unix_millis();
        let (log, logged) = &*self.entries.lock();
        // A higher number is from an earlier process.
        let after = if query.after > *logged { 0 } else { query.after };
        let numbered = (after + 1..=*logged).rev().zip(log.iter().rev());

        let entry = |(sequence, record): (u64, &Record)| {
            let mut parts = record.request.splitn(3, ' ').map(str::to_owned);
            let age = record.started.elapsed().saturating_sub(record.duration);
            LogEntry {
                sequence,
                time: now - i64::try_from(age.as_millis()).unwrap_or_default(),
                client: record.client.to_string(),
                method: parts.next().unwrap_or_default(),
                host: parts.next().unwrap_or_default(),
                path: parts.next().unwrap_or_default(),
                status: record.status,
                target: record.target.as_deref().unwrap_or_default().to_owned(),
                sent_bytes: record.sent_bytes,
                duration_micros: micros(record.duration),
                rejection_reason: record.violation.map(|violation| violation.as_str().to_owned()),
            }
        };

        let mut entries: Vec<_> = numbered.take(query.limit).map(entry).collect();
        entries.reverse();
        entries
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
