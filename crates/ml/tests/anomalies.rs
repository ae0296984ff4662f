//! The detector and the ranking of causes, on generated series.

use std::collections::BTreeSet;

use novacron_ml::anomaly::{ALERT_RARITY, Detector, Kind, THRESHOLD, Verdict, WARM_UP};
use novacron_ml::cause::{Source, Suspect, rank};
use novacron_ml::synthetic::{Load, Random};
use novacron_ml::{DAY, MINUTE, Sample};

fn series(load: Load, count: usize) -> Vec<Sample> {
    load.generate(&mut Random::new(7), 5 * MINUTE, count)
}

fn noise(count: usize) -> Vec<Sample> {
    series(Load { noise: 0.03, ..Load::default() }, count)
}

fn verdicts(samples: &[Sample]) -> Vec<Verdict> {
    let mut detector = Detector::default();
    samples.iter().filter_map(|sample| detector.observe(*sample)).collect()
}

fn alarms(samples: &[Sample]) -> Vec<usize> {
    let verdicts = verdicts(samples);
    (0..verdicts.len())
        .filter(|index| {
            verdicts[*index].score >= THRESHOLD && verdicts[*index].rarity >= ALERT_RARITY
        })
        .collect()
}

#[test]
fn a_spike_is_reported_with_the_expected_range() {
    let mut samples = noise(1000);
    assert!(alarms(&samples).is_empty());
    samples[800].value = 3.0;
    assert_eq!(alarms(&samples), [800]);
    let verdict = verdicts(&samples)[800];
    assert!((0.85..0.95).contains(&verdict.lower) && (1.05..1.15).contains(&verdict.upper));
}

#[test]
fn an_earlier_outlier_does_not_hide_the_next() {
    let mut samples = noise(3000);
    (samples[1000].value, samples[2500].value) = (5.0, 5.0);
    assert_eq!(alarms(&samples), [1000, 2500]);
}

#[test]
fn bursts_are_no_anomaly_in_a_series_that_has_always_had_them() {
    let is_reported = |bursts: f64| {
        let mut samples = series(Load { noise: 0.03, bursts, ..Load::default() }, 3000);
        for (sample, height) in samples[2500..].iter_mut().zip([1.5, 0.9, 0.5, 0.3]) {
            sample.value += height;
        }
        alarms(&samples).iter().any(|index| (2500..2504).contains(index))
    };
    assert_eq!([0.0, 0.02].map(is_reported), [true, false]);
}

#[test]
fn a_new_shape_is_anomalous_although_its_values_are_common() {
    // The period is no part of a day, so no profile explains the wave.
    let mut samples = noise(2000);
    for (index, sample) in samples.iter_mut().enumerate() {
        let phase = if (1500..1508).contains(&index) { 50 * (index % 2) } else { index % 101 };
        sample.value += f64::from(u8::try_from(phase.abs_diff(50)).unwrap()) / 10.0;
    }
    let alarms = alarms(&samples);
    assert!(alarms.len() == 1 && (1500..1508).contains(&alarms[0]), "{alarms:?}");
}

#[test]
fn a_level_shift_raises_one_alarm_and_becomes_normal() {
    let mut samples = noise(2000);
    samples[1000..].iter_mut().for_each(|sample| sample.value += 2.0);
    assert_eq!(alarms(&samples), [1000]);
    assert!(verdicts(&samples)[1400..].iter().all(|verdict| verdict.rarity < ALERT_RARITY));
}

#[test]
fn a_missing_daily_peak_is_anomalous_although_its_values_are_common() {
    let mut samples = noise(12 * 288);
    for (index, sample) in samples.iter_mut().enumerate() {
        if (100..200).contains(&(index % 288)) && index / 288 != 11 {
            sample.value += 2.0;
        }
    }
    let late: Vec<usize> = alarms(&samples).into_iter().filter(|index| *index > 2 * 288).collect();
    let missed = 11 * 288 + 100;
    // A job may start up to half an hour late.
    assert!((missed..missed + 8).contains(&late[0]), "{late:?}");
    let verdict = verdicts(&samples)[late[0]];
    assert!(verdict.score >= THRESHOLD && verdict.kind == Kind::Season, "{verdict:?}");
}

#[test]
fn a_quiet_weekend_is_learned_and_a_quiet_weekday_is_not_expected() {
    let mut samples = series(Load { weekend: 0.5, noise: 0.02, ..Load::default() }, 31 * 288);
    samples[30 * 288..].iter_mut().for_each(|sample| sample.value /= 2.0);
    let late: Vec<usize> = alarms(&samples).into_iter().filter(|index| *index > 14 * 288).collect();
    assert!((30 * 288..30 * 288 + 16).contains(&late[0]), "{late:?}");
}

#[test]
fn a_verdict_does_not_depend_on_later_samples() {
    let samples = series(Load { daily: 0.5, noise: 0.1, bursts: 0.01, ..Load::default() }, 1500);
    assert_eq!(verdicts(&samples[..1000]), verdicts(&samples)[..1000]);
}

#[test]
fn a_change_below_the_resolution_is_ignored() {
    let anomalous_after = |value: f64| {
        let mut detector = Detector::new(0.1);
        for time in 0..500 {
            detector.observe(Sample::new(time * MINUTE, 0.0));
        }
        detector.observe(Sample::new(500 * MINUTE, value)).unwrap().anomalous
    };
    assert_eq!([0.0, 0.01, 1.0].map(anomalous_after), [false, false, true]);
}

#[test]
fn extreme_input_and_clock_jumps_give_finite_verdicts() {
    let (mut detector, mut random) = (Detector::default(), Random::new(1));
    for value in [f64::NAN, f64::INFINITY, f64::MAX] {
        assert_eq!(detector.observe(Sample::new(0, value)), None);
    }
    assert_eq!(detector.observe(Sample::new(i64::MIN, 1.0)), None);
    for index in 0..2000 {
        let time = [0, -1, 1 << 45, 86_400_000][random.index(4)];
        let value = [0.0, 1e30, -1e30, 1e-300][random.index(4)];
        let it = detector.observe(Sample::new(time, value)).unwrap();
        assert!((0.0..=1.0).contains(&it.score) && it.lower <= it.upper, "{it:?}");
        assert!(index >= WARM_UP || !it.anomalous);
    }
}

fn step_at(index: i64, before: f64, after: f64) -> Vec<Sample> {
    let value = |time: i64| if time < index { before } else { after };
    (0..64).map(|time| Sample::new(time * MINUTE, value(time))).collect()
}

fn sources(target: &[Sample], series: &[Vec<Sample>], events: &[i64]) -> Vec<Source> {
    let suspects: Vec<Suspect> =
        series.iter().map(|samples| Suspect { samples, group: 0, resolution: 1.0 }).collect();
    rank(target, &suspects, events).iter().map(|cause| cause.source).collect()
}

#[test]
fn the_series_that_rose_with_the_anomaly_is_named_and_a_busy_one_is_not() {
    let series = [
        step_at(0, 0.0, 900.0),
        step_at(60, 5.0, 400.0),
        step_at(60, 300.0, 10.0),
        step_at(20, 0.0, 500.0),
    ];
    assert_eq!(sources(&step_at(60, 1.0, 9.0), &series, &[]), [Source::Series(1)]);
}

#[test]
fn a_series_that_began_with_the_anomaly_is_named() {
    let new = step_at(0, 0.0, 400.0)[60..].to_vec();
    assert_eq!(sources(&step_at(60, 1.0, 9.0), &[new], &[]), [Source::Series(0)]);
}

#[test]
fn only_an_event_shortly_before_the_change_is_named() {
    let events = [10 * MINUTE, 59 * MINUTE, 63 * MINUTE];
    assert_eq!(sources(&step_at(60, 1.0, 9.0), &[], &events), [Source::Event(1)]);
    assert!(sources(&[], &[], &events).is_empty());
}

#[test]
fn a_constant_series_with_gaps_has_no_anomaly() {
    for level in [0.0, 0.1, 1e12] {
        let value = |index: i64| if index % 100 == 99 { f64::NAN } else { level };
        let samples: Vec<Sample> =
            (0..1000).map(|i| Sample::new(i * 5 * MINUTE, value(i))).collect();
        assert!(verdicts(&samples).iter().all(|verdict| !verdict.anomalous), "{level}");
    }
}

#[test]
fn a_season_that_moves_by_an_hour_is_learned_again() {
    let mut samples = series(Load { daily: 0.6, noise: 0.03, ..Load::default() }, 20 * 288);
    samples.drain(10 * 288..10 * 288 + 12);
    samples[10 * 288..].iter_mut().for_each(|sample| sample.time -= 60 * MINUTE);
    let late: Vec<usize> = alarms(&samples).into_iter().filter(|index| *index > 12 * 288).collect();
    assert!(late.is_empty(), "{late:?}");
}

#[test]
fn a_daily_job_is_no_anomaly_after_its_first_day() {
    // Minutes between samples, the minute of the day at which the job starts, and the noise.
    for (step, start, noise) in [(5, 540, 0.0), (1, 542, 0.0), (60, 540, 0.0), (1, 542, 0.5)] {
        let mut random = Random::new(1);
        let sample = |minute: i64| {
            let load = if (start..start + 540).contains(&(minute % 1440)) { 80.0 } else { 20.0 };
            Sample::new(minute * MINUTE, load + noise * random.normal())
        };
        let samples: Vec<Sample> = (0..14 * 1440).step_by(step).map(sample).collect();
        let mut detector = Detector::new(6.0 * noise);
        for sample in samples {
            let verdict = detector.observe(sample).unwrap();
            assert!(sample.time < DAY || !verdict.anomalous, "{step}: {sample:?} {verdict:?}");
        }
    }
}

#[test]
fn an_anomalous_value_is_outside_the_range_that_explains_it() {
    let mut random = Random::new(3);
    let mut kinds = BTreeSet::new();
    for _ in 0..12 {
        let samples = Load::random(&mut random).generate(&mut random, 5 * MINUTE, 3000);
        for (sample, verdict) in samples.iter().zip(verdicts(&samples)) {
            if verdict.anomalous {
                assert!(!(verdict.lower..=verdict.upper).contains(&sample.value), "{verdict:?}");
                kinds.insert(verdict.kind.name());
            }
        }
    }
    assert_eq!(Vec::from_iter(kinds), ["level", "season", "spike"]);
}

#[test]
fn a_resolution_hides_only_the_changes_below_it() {
    let rarity_of_peak = |height: f64| {
        let mut random = Random::new(4);
        let mut detector = Detector::new(0.05);
        for minute in 0..1000 {
            detector.observe(Sample::new(minute * MINUTE, 0.2 + 0.001 * random.normal()));
        }
        detector.observe(Sample::new(1000 * MINUTE, 0.2 + height)).unwrap().rarity
    };

    assert!(rarity_of_peak(0.04) <= 0.0);
    assert!(rarity_of_peak(0.15) >= ALERT_RARITY, "{}", rarity_of_peak(0.15));
}
