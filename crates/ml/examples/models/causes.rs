//! Injects faults into a simulated host, and counts how often the culprit is named first.
//!
//! Twelve VMs with random loads share one resource. The anomalous series is a waiting time that
//! grows with the resource's utilization, or for a leak the host's used memory. One innocent VM
//! raises its load at about the same time, and another one restarts.

use novacron_ml::anomaly::tracker::{CONTEXT, RERANK_AFTER, Tracker};
use novacron_ml::cause::{Source, Suspect, rank};
use novacron_ml::synthetic::{Load, Random};
use novacron_ml::{MINUTE, Sample};

use crate::Result;

const VMS: usize = 12;
const ONSET: usize = 1500;
const LENGTH: usize = ONSET + 120;
const TRIALS: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    CpuHog,
    NoisyDiskNeighbour,
    MemoryLeak,
}

/// Each VM's share of the resource. VM 0 is the culprit.
fn usage(fault: Fault, random: &mut Random) -> Vec<Vec<Sample>> {
    let mut vms = Vec::new();
    for _ in 0..VMS {
        let mut load = Load::random(random);
        if fault == Fault::MemoryLeak {
            load = Load {
                noise: 0.005,
                drift: load.drift / 2.0,
                daily: load.daily / 4.0,
                ..Load::default()
            };
        }
        let size = 0.025 * (0.7 * random.normal()).exp();
        let samples = load.generate(random, MINUTE, LENGTH);
        vms.push(
            samples.iter().map(|it| Sample::new(it.time, it.value * size)).collect::<Vec<_>>(),
        );
    }
    let size = random.between(0.15, 0.5);
    for (index, sample) in vms[0][ONSET..].iter_mut().enumerate() {
        sample.value += match fault {
            Fault::CpuHog => size,
            Fault::NoisyDiskNeighbour => size * random.between(0.5, 1.5),
            Fault::MemoryLeak => size * index as f64 / 120.0,
        };
    }
    let factor = if fault == Fault::MemoryLeak { 1.3 } else { 2.0 };
    for sample in &mut vms[1][ONSET - 10 + random.index(20)..] {
        sample.value *= factor;
    }
    vms
}

/// Whether the culprit is the first of an anomaly's causes.
struct Named {
    at_opening: bool,
    in_the_end: bool,
}

/// `None` if the fault is not detected.
fn trial(fault: Fault, random: &mut Random) -> Option<Named> {
    let vms = usage(fault, random);
    let symptom = |index: usize| {
        let total: f64 = vms.iter().map(|vm| vm[index].value).sum();
        let waiting = (0.1 * random.normal()).exp() / (1.0 - total.min(0.97));
        Sample::new(vms[0][index].time, if fault == Fault::MemoryLeak { total } else { waiting })
    };
    let target: Vec<Sample> = (0..LENGTH).map(symptom).collect();
    // The daemon also ignores changes of memory below 2 %.
    let mut tracker = Tracker::new(if fault == Fault::MemoryLeak { 0.02 } else { 0.0 });
    let (found, onset) = target.iter().enumerate().find_map(|(index, sample)| {
        tracker.observe(*sample);
        Some((index, tracker.onset().filter(|onset| onset.time >= target[ONSET].time)?))
    })?;
    let restart = target[found - random.index(30)].time;

    let first_cause = |tracker: &Tracker, now: usize| {
        let suspects: Vec<Suspect> = vms
            .iter()
            .map(|vm| Suspect { samples: &vm[now - CONTEXT..=now], group: 0, resolution: 0.0 })
            .collect();
        let causes = rank(&tracker.samples_until_end(&onset), &suspects, &[restart]);
        causes.first().map(|cause| cause.source)
    };
    let at_opening = first_cause(&tracker, found);

    // As in the daemon, a second ranking replaces the first if the change lasts and it finds a cause.
    let onset_index = target.partition_point(|sample| sample.time < onset.time);
    let later = (onset_index + RERANK_AFTER).min(LENGTH - 1);
    for sample in &target[found..=later] {
        tracker.observe(*sample);
    }
    let reranked = first_cause(&tracker, later).filter(|_| tracker.is_outside(&onset));

    let culprit = Some(Source::Series(0));
    Some(Named {
        at_opening: at_opening == culprit,
        in_the_end: reranked.or(at_opening) == culprit,
    })
}

#[expect(clippy::unnecessary_wraps, reason = "all benchmarks have one signature")]
pub fn generated() -> Result<()> {
    let mut random = Random::new(2);
    println!("| fault | injected | detected | culprit named first at the opening | in the end |");
    println!("|---|---|---|---|---|");
    for fault in [Fault::CpuHog, Fault::NoisyDiskNeighbour, Fault::MemoryLeak] {
        let results: Vec<Named> = (0..TRIALS).filter_map(|_| trial(fault, &mut random)).collect();
        let at_opening = results.iter().filter(|named| named.at_opening).count();
        let in_the_end = results.iter().filter(|named| named.in_the_end).count();
        println!("| {fault:?} | {TRIALS} | {} | {at_opening} | {in_the_end} |", results.len());
    }
    Ok(())
}
