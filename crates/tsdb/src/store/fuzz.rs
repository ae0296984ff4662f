//! No file or message makes the store panic, hang or exceed its memory limit.
//!
//! A checksum would stop all damage, so most tests damage the content of one frame and then give it
//! a valid checksum.

use std::fs;

use novacron_fuzz::Fuzzer;

use super::{DAY, MINUTE, Options, Store};
use crate::chunk::Chunk;
use crate::encoding::{Encoder, HEADER_LENGTH, header};
use crate::promql::{Limits, Plan};
use crate::{Labels, NAME, STALE, Sample, Selected, Selection};

const FUZZER: Fuzzer = Fuzzer { cases: 600, input_max: 256 << 10, memory_max: 64 << 20 };
const START: i64 = 20_000 * DAY;
const END: i64 = START + 19 * MINUTE;
const SAMPLES_MAX: usize = 500_000;

fn labels() -> Labels {
    Labels::new([(NAME, "load"), ("vm", "web")])
}

/// Decimals, a staleness marker and other values, which are three encodings.
fn samples() -> Vec<Sample> {
    let value = |minute: i32| match minute {
        ..9 => f64::from(minute * minute) / 10.0,
        9 => STALE,
        _ => f64::from(minute).sqrt(),
    };
    (0..20).map(|minute| Sample::new(START + i64::from(minute) * MINUTE, value(minute))).collect()
}

fn series_content() -> Vec<u8> {
    let mut content = Vec::new();
    Chunk::write_all(&Chunk::compress(&samples()), START, &mut content);
    content
}

fn framed(content: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    frame.frame(content);
    frame
}

/// The parts of a block with one series.
#[derive(Clone, Copy, PartialEq)]
enum Part {
    Series,
    Index,
    Directory,
}

/// Writes a block. `change` gets the content of each frame before it is written.
fn block_with(mut change: impl FnMut(Part, Vec<u8>) -> Vec<u8>) -> Vec<u8> {
    let series = framed(&change(Part::Series, series_content()));
    let mut index = vec![u8::try_from(HEADER_LENGTH).unwrap(), 1];
    index.bytes(b"vm");
    index.extend([1, 0]);
    index.bytes(b"web");
    index.signed(0);
    index.signed(END - START);
    index.size(series.len());
    let index = framed(&change(Part::Index, index));
    let mut directory = Vec::new();
    for time in [START, END, 0] {
        directory.signed(time);
    }
    directory.size(0);
    directory.bytes(b"load");
    directory.size(HEADER_LENGTH + series.len());
    directory.size(index.len());
    let directory = framed(&change(Part::Directory, directory));
    let length = u32::try_from(directory.len()).unwrap().to_le_bytes().to_vec();
    [header(*b"NCBL"), series, index, directory, length].concat()
}

fn is_readable(selected: &Selected) -> bool {
    let plan = Plan::instant("sum(rate(load[10m])) + sum(last_over_time(load[1h]))", END).unwrap();
    let data = vec![selected.clone(); plan.selections().len()];
    let is_evaluated = plan.evaluate(&data, Limits::default()).is_ok();
    selected.decompress(i64::MIN, i64::MAX).all(|series| series.is_ok()) && is_evaluated
}

/// Opens a store with one file, reads it, adds to it and downsamples it. Returns whether the file
/// was read without a problem.
fn use_store(name: &str, content: &[u8]) -> bool {
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    fs::write(dir.path().join(name), content).unwrap();
    let (store, problems) =
        Store::open(dir.path(), Options { raw_retention: 0, ..Options::default() });
    let selected = store.select(&Selection::all(i64::MIN, i64::MAX), SAMPLES_MAX);
    let is_intact = selected.is_ok_and(|selected| {
        is_readable(&selected) && selected.warnings.is_empty() && selected.sample_count() > 0
    });
    store.next_raw_time(START);
    for day in [2, 4] {
        store.append(START + day * DAY, vec![(labels(), 1.0)]).unwrap();
    }
    let is_downsampled = store.maintain(START + 4 * DAY).is_ok();
    problems.is_empty() && is_intact && is_downsampled
}

fn use_block(content: &[u8]) -> bool {
    use_store("0000000001.block", content)
}

#[test]
fn damaged_blocks_are_read_or_skipped() {
    FUZZER.run(&[block_with(|_, content| content)], use_block);
    for part in [Part::Series, Part::Index, Part::Directory] {
        let mut samples = Vec::new();
        block_with(|each, content| {
            samples.extend((each == part).then(|| content.clone()));
            content
        });
        FUZZER.run(&samples, |input| {
            use_block(&block_with(
                |each, content| if each == part { input.into() } else { content },
            ))
        });
    }
}

#[test]
fn damaged_log_records_are_read_or_skipped() {
    let mut record = Vec::new();
    record.signed(START);
    record.unsigned(1);
    record.labels(&labels());
    record.extend(1.5_f64.to_le_bytes());
    let mut repeat = Vec::new();
    repeat.signed(END);
    repeat.unsigned(0);
    FUZZER.run(&[record], |input| {
        use_store("0000000001.wal", &[header(*b"NCWL"), framed(input), framed(&repeat)].concat())
    });
}

#[test]
fn damaged_messages_of_other_nodes_are_read_or_refused() {
    let mut selected = Selected::default();
    selected.insert(labels(), &samples());
    selected.insert(labels(), &samples()[3..6]);
    selected.add_downsampled(5 * MINUTE, START);
    selected.warnings.push("a warning".to_owned());
    let fuzzer = Fuzzer { cases: 3000, ..FUZZER };
    fuzzer.run(&[Selected::encode_all(&[selected])], |input| {
        let is_usable = |each: &Selected| each.sample_count() <= SAMPLES_MAX && is_readable(each);
        Selected::decode_all(input).is_ok_and(|all| all.iter().take(10).all(is_usable))
    });
}

#[test]
fn a_directory_cannot_name_one_index_twice() {
    let block = block_with(|part, mut content| {
        if part == Part::Directory {
            let entry = content.windows(5).position(|bytes| bytes == b"\x04load").unwrap();
            content.extend_from_within(entry..);
        }
        content
    });
    assert!(!FUZZER.check(&block, use_block));
}
