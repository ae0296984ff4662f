//! The store across restarts, crashes, damage, full disks, clock jumps and its limits.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use novacron_tsdb::promql::{Limits, Outcome, Plan};
use novacron_tsdb::{Labels, Options, Selection, Store};
use tempfile::TempDir;

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
/// Midnight at the start of a weekly block.
const START: i64 = 2900 * 7 * DAY;

fn open(dir: &Path, options: Options) -> Store {
    let (store, problems) = Store::open(dir, options);
    assert_eq!(problems, [""; 0]);
    store
}

/// A temporary directory in memory if there is one, because each scrape is synced.
fn directory() -> TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

fn series(name: &str, value: i64) -> (Labels, f64) {
    (Labels::new([("__name__", name), ("vm", "web")]), i32::try_from(value).unwrap().into())
}

/// Scrapes a counter of seconds and a gauge once a minute, for these minutes after `START`.
fn record(store: &Store, minutes: std::ops::Range<i64>) {
    for minute in minutes {
        let values = vec![series("cpu_total", minute * 60), series("load", minute % 5)];
        store.append(START + minute * MINUTE, values).unwrap();
    }
}

fn query(store: &Store, query: &str, time: i64) -> Outcome {
    let plan = Plan::instant(query, time).unwrap();
    let data = plan.selections().iter().map(|it| store.select(it, usize::MAX).unwrap());
    plan.evaluate(&data.collect::<Vec<_>>(), Limits::default()).unwrap()
}

/// The only value of a result, as text.
fn value(store: &Store, text: &str, time: i64) -> String {
    let outcome = query(store, text, time);
    outcome.series.first().map_or("none".to_owned(), |series| series.samples[0].value.to_string())
}

fn count(store: &Store) -> usize {
    value(store, "count_over_time(cpu_total[30d])", START + 10 * DAY).parse().unwrap_or(0)
}

fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let mut all: Vec<PathBuf> = fs::read_dir(dir).unwrap().map(|it| it.unwrap().path()).collect();
    all.retain(|file| file.extension().is_some_and(|it| it == extension));
    all.sort();
    all
}

#[test]
fn samples_survive_restarts_in_blocks_and_in_the_log() {
    let dir = directory();
    for minutes in [0..100, 100..130, 130..300] {
        record(&open(dir.path(), Options::default()), minutes);
    }
    let store = open(dir.path(), Options::default());
    assert_eq!((count(&store), store.stats().blocks), (300, 2));
    assert_eq!(value(&store, "rate(cpu_total[10m])", START + 125 * MINUTE), "1");
}

#[test]
fn a_series_that_is_no_longer_scraped_ends_at_once_even_after_a_restart() {
    let dir = directory();
    record(&open(dir.path(), Options::default()), 0..120);
    let store = open(dir.path(), Options::default());
    store.append(START + 120 * MINUTE, vec![series("load", 1)]).unwrap();
    assert_eq!(value(&store, "count(cpu_total)", START + 119 * MINUTE), "1");
    assert_eq!(value(&store, "count(cpu_total)", START + 120 * MINUTE), "none");
}

#[test]
fn a_crash_at_any_byte_of_the_log_loses_only_the_torn_scrape() {
    let dir = directory();
    let store = open(dir.path(), Options::default());
    let mut lengths = Vec::new();
    for minute in 0..4 {
        record(&store, minute..minute + 1);
        lengths.push(fs::read(&files(dir.path(), "wal")[0]).unwrap().len());
    }
    let log = files(dir.path(), "wal").remove(0);
    let content = fs::read(&log).unwrap();
    for length in 0..content.len() {
        let copy = directory();
        fs::write(copy.path().join(log.file_name().unwrap()), &content[..length]).unwrap();
        let complete = lengths.iter().filter(|end| **end <= length).count();
        record(&Store::open(copy.path(), Options::default()).0, 10..12);
        assert_eq!(
            count(&Store::open(copy.path(), Options::default()).0),
            complete + 2,
            "{length}"
        );
    }
}

#[test]
fn files_that_a_crash_left_after_a_commit_are_not_read_twice() {
    let dir = directory();
    let store = open(dir.path(), Options { raw_retention: HOUR, ..Options::default() });
    record(&store, 0..28 * 60);
    let old = [files(dir.path(), "block"), files(dir.path(), "wal")].concat();
    let old: Vec<_> = old.into_iter().map(|file| (fs::read(&file).unwrap(), file)).collect();
    store.flush().unwrap();
    store.maintain(START + 28 * HOUR).unwrap();
    let (expected, kept) = (count(&store), files(dir.path(), "block"));
    assert!(expected < 28 * 60, "the first day is downsampled");
    for (content, file) in old {
        fs::write(file, content).unwrap();
    }
    fs::write(dir.path().join("0000009999.tmp"), "half a block").unwrap();
    assert_eq!(count(&open(dir.path(), Options::default())), expected);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), kept.len());
}

#[test]
fn damage_to_any_byte_of_a_block_is_reported_and_spares_the_other_blocks() {
    let dir = directory();
    record(&open(dir.path(), Options::default()), 110..250);
    let block = files(dir.path(), "block").remove(0);
    let content = fs::read(&block).unwrap();
    let all = "sum(sum_over_time({vm='web'}[1d]))";
    let intact = value(&open(dir.path(), Options::default()), all, START + DAY);
    for index in 0..content.len() {
        let mut damaged = content.clone();
        damaged[index] ^= 0x55;
        for damaged in [&damaged[..], &content[..index]] {
            fs::write(&block, damaged).unwrap();
            let (store, problems) = Store::open(dir.path(), Options::default());
            let warnings = query(&store, all, START + DAY).warnings;
            assert!(problems.len() + warnings.len() == 1, "{index}: {problems:?} {warnings:?}");
            assert!([130, 140].contains(&count(&store)), "{index}");
        }
    }
    fs::write(&block, content).unwrap();
    assert_eq!(value(&open(dir.path(), Options::default()), all, START + DAY), intact);
}

#[test]
fn a_block_of_a_later_format_is_left_in_place() {
    let dir = directory();
    let block = dir.path().join("0000000007.block");
    fs::write(&block, b"NCBL\x02 anything").unwrap();
    let (store, problems) = Store::open(dir.path(), Options::default());
    record(&store, 0..3);
    assert!(problems[0].contains("version 2 is newer") && block.exists(), "{problems:?}");
}

#[test]
fn a_full_disk_keeps_recent_samples_in_memory_until_there_is_space() {
    let (dir, has_space) = (directory(), Arc::new(AtomicBool::new(false)));
    let flag = has_space.clone();
    let options =
        Options { has_space: Arc::new(move || flag.load(Ordering::Relaxed)), ..Options::default() };
    let store = open(dir.path(), options);
    for minute in 0..600 {
        assert!(store.append(START + minute * MINUTE, vec![series("cpu_total", minute)]).is_err());
    }
    let in_memory = count(&store);
    assert!((200..=241).contains(&in_memory), "{in_memory}");
    has_space.store(true, Ordering::Relaxed);
    record(&store, 600..602);
    assert_eq!(count(&open(dir.path(), Options::default())), in_memory + 2);
}

#[test]
fn the_hours_before_a_full_disk_are_kept_however_long_it_stays_full() {
    for (full_minutes, restarts) in [(200, false), (900, false), (900, true)] {
        let (dir, has_space) = (directory(), Arc::new(AtomicBool::new(true)));
        let flag = has_space.clone();
        let has_space_now = Arc::new(move || flag.load(Ordering::Relaxed));
        let options = Options { has_space: has_space_now, ..Options::default() };
        let mut store = open(dir.path(), options.clone());
        record(&store, 0..100);
        has_space.store(false, Ordering::Relaxed);
        let end = 100 + full_minutes;
        for minute in 100..end {
            if restarts && minute == 500 {
                store = open(dir.path(), options.clone());
            }
            let values = vec![series("cpu_total", minute * 60)];
            assert!(store.append(START + minute * MINUTE, values).is_err());
        }
        has_space.store(true, Ordering::Relaxed);
        record(&store, end..end + 2);
        let store = open(dir.path(), options);
        let before = value(&store, "count_over_time(cpu_total[1d])", START + 99 * MINUTE);
        assert_eq!(before, "100", "{full_minutes}");
        assert_eq!(value(&store, "resets(cpu_total[1d])", START + end * MINUTE), "0");
    }
}

#[test]
fn a_segment_that_is_unreadable_after_a_full_disk_is_kept() {
    let dir = directory();
    let has_space = Arc::new(AtomicBool::new(true));
    let flag = has_space.clone();
    let options =
        Options { has_space: Arc::new(move || flag.load(Ordering::Relaxed)), ..Options::default() };
    let store = open(dir.path(), options);
    record(&store, 0..100);
    has_space.store(false, Ordering::Relaxed);
    store.append(START + 900 * MINUTE, vec![series("cpu_total", 900 * 60)]).unwrap_err();

    let segment = files(dir.path(), "wal").remove(0);
    let hidden = dir.path().join("hidden");
    fs::rename(&segment, &hidden).unwrap();
    has_space.store(true, Ordering::Relaxed);
    store.flush().unwrap();
    fs::rename(&hidden, &segment).unwrap();

    assert_eq!(count(&open(dir.path(), Options::default())), 101);
}

#[test]
fn a_block_that_is_truncated_while_it_is_open_does_not_stop_downsampling() {
    let dir = directory();
    let store = open(dir.path(), Options { raw_retention: HOUR, ..Options::default() });
    record(&store, 0..28 * 60);
    let first = files(dir.path(), "block").remove(0);
    fs::File::options().write(true).open(&first).unwrap().set_len(10).unwrap();
    store.maintain(START + 28 * HOUR).unwrap();
    assert!(!first.exists());
    assert_eq!(value(&store, "rate(cpu_total[1h])", START + 12 * HOUR), "1");
}

#[test]
fn a_store_without_a_usable_directory_still_serves_queries() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let (store, problems) = Store::open(file.path(), Options::default());
    assert!(problems.len() == 1 && store.append(START, vec![series("cpu_total", 1)]).is_err());
    assert_eq!(count(&store), 1);
}

#[test]
fn a_clock_that_jumps_ahead_and_back_loses_nothing() {
    let dir = directory();
    let store = open(dir.path(), Options::default());
    record(&store, 0..300);
    let future = START + 3650 * DAY;
    store.append(future, vec![series("cpu_total", 0)]).unwrap();
    store.maintain(future).unwrap();
    record(&store, 300..310);
    assert_eq!(count(&open(dir.path(), Options::default())), 310);
}

#[test]
fn after_a_jump_back_new_samples_replace_those_of_the_same_time() {
    let dir = directory();
    let store = open(dir.path(), Options::default());
    record(&store, 0..60);
    for minute in 30..40 {
        store
            .append(START + minute * MINUTE + 1, vec![series("cpu_total", (minute + 30) * 60)])
            .unwrap();
    }
    assert_eq!(value(&store, "rate(cpu_total[5m])", START + 39 * MINUTE + 1), "1");
    assert_eq!(value(&store, "cpu_total", START + 20 * MINUTE), "1200");
}

#[test]
fn downsampling_keeps_increases_means_and_extremes_and_old_data_expires() {
    let dir = directory();
    let options = Options { raw_retention: DAY, retention: 50 * DAY, ..Options::default() };
    let store = open(dir.path(), options);
    for step in 0..60 * 24 * 24 {
        // Every 150 seconds. The counter resets every 1,001 steps, and one gauge sample is a spike.
        let load = if step == 7001 { 900 } else { step % 2 };
        let values = vec![series("cpu_total", (step % 1001 + 1) * 150), series("load", load)];
        store.append(START + step * 150_000, values).unwrap();
    }
    store.maintain(START + 60 * DAY).unwrap();
    for (day, minutes) in [(13, 60), (45, 5)] {
        let time = START + day * DAY;
        let warnings = query(&store, "load", time).warnings;
        assert_eq!(warnings, [format!("older data has one point per {minutes} minutes")]);
        assert_eq!(value(&store, "round(increase(cpu_total[3d]))", time), "259200");
        assert_eq!(value(&store, "rate(cpu_total[1m])", time), "1");
        assert_eq!(value(&store, "load", time - 10 * MINUTE), "0.5");
        assert_eq!(value(&store, "min_over_time(load[1h])", time), "0");
    }
    assert_eq!(value(&store, "max_over_time(load[60d])", START + 60 * DAY), "900");
    assert_eq!(value(&store, "count_over_time(load[1h])", START + 59 * DAY + HOUR), "24");
    assert_eq!(value(&store, "count_over_time(load[7d])", START + 6 * DAY), "none");
}

#[test]
fn the_disk_limit_coarsens_data_before_it_deletes_any() {
    let dir = directory();
    record(&open(dir.path(), Options::default()), 0..4 * 24 * 60 + 1);
    let full = open(dir.path(), Options::default()).stats().disk_bytes;
    for (max_bytes, first_day) in [(full * 3 / 4, "1"), (full / 8, "none")] {
        let store = open(dir.path(), Options { max_bytes, ..Options::default() });
        store.maintain(START + 4 * DAY).unwrap();
        let sizes =
            fs::read_dir(dir.path()).unwrap().map(|it| it.unwrap().metadata().unwrap().len());
        assert!(sizes.sum::<u64>() <= max_bytes);
        assert_eq!(value(&store, "rate(cpu_total[1h])", START + 12 * HOUR), first_day);
        assert_eq!(value(&store, "rate(cpu_total[1h])", START + 4 * DAY), "1");
    }
}

#[test]
fn the_series_limit_drops_only_new_series() {
    let dir = directory();
    let store = open(dir.path(), Options { max_series: 2, ..Options::default() });
    record(&store, 0..1);
    let values = vec![series("another", 1), series("cpu_total", 60), series("load", 1)];
    store.append(START + MINUTE, values).unwrap();
    assert_eq!((count(&store), store.stats().series, store.stats().dropped_samples), (2, 2, 1));
}

#[test]
fn a_list_of_labels_counts_each_series_once() {
    let dir = directory();
    let store = open(dir.path(), Options::default());
    record(&store, 0..500);
    let selection = Selection { labels_only: true, ..Selection::all(0, i64::MAX) };
    assert_eq!(store.select(&selection, 2).unwrap().labels().count(), 2);
    assert!(store.select(&selection, 1).is_err());
}
