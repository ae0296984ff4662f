//! Forecasts, capacity outlooks and workload classes, on generated series.

use novacron_ml::capacity::outlook;
use novacron_ml::forecast::{Model, Options, Point, Seasons, forecast};
use novacron_ml::synthetic::{Load, Random};
use novacron_ml::workload::{Class, classify};
use novacron_ml::{DAY, Error, HOUR, MINUTE, Sample, WEEK};

const STEP: i64 = 30 * MINUTE;
const DAILY: Load = Load { daily: 0.6, weekend: 0.0, noise: 0.05, drift: 0.0, bursts: 0.0 };

fn days(load: Load, days: usize) -> Vec<Sample> {
    load.generate(&mut Random::new(5), STEP, days * 48)
}

fn from_fn(step: i64, count: i32, value: impl Fn(i32) -> f64) -> Vec<Sample> {
    (0..count).map(|index| Sample::new(i64::from(index) * step, value(index))).collect()
}

/// The mean absolute error of a forecast for `future`.
fn error(history: &[Sample], future: &[Sample]) -> f64 {
    let result = forecast(history, &Options::new(STEP, 48)).expect("a forecast");
    assert_eq!(result.points[0].time, future[0].time);
    result.points.iter().zip(future).map(|(p, s)| (p.value - s.value).abs()).sum::<f64>() / 48.0
}

#[test]
fn daily_and_weekly_seasons_are_detected() {
    let seasons = |load| forecast(&days(load, 28), &Options::new(STEP, 1)).unwrap().seasons;
    assert_eq!(seasons(DAILY), [DAY]);
    assert_eq!(seasons(Load { weekend: 0.5, ..DAILY }), [DAY, WEEK]);
    assert!(seasons(Load { daily: 0.0, drift: 0.2, ..DAILY }).is_empty());
}

#[test]
fn the_ensemble_beats_its_baseline_on_a_noisy_season() {
    let result = forecast(&days(DAILY, 14), &Options::new(STEP, 48)).unwrap();
    let backtest = result.backtest.unwrap();
    assert_eq!((result.model, backtest.baseline), (Model::Ensemble, Model::SeasonalNaive));
    assert!(backtest.error < 0.9 * backtest.baseline_error, "{backtest:?}");
}

#[test]
fn the_forecast_follows_noise_that_becomes_a_random_walk() {
    let (mut random, mut samples) = (Random::new(1), from_fn(STEP, 600, |_| 0.0));
    for index in 1..600 {
        let memory = if index < 420 { 0.0 } else { samples[index - 1].value };
        samples[index].value = memory + random.normal();
    }
    let options = Options { seasons: Seasons::None, ..Options::new(STEP, 1) };
    let result = forecast(&samples, &options).unwrap();
    let backtest = result.backtest.unwrap();
    assert!(backtest.error < 1.1 * backtest.baseline_error, "{backtest:?}");
    assert!((result.points[0].value - samples[599].value).abs() < 0.5, "{result:?}");
}

#[test]
fn the_baseline_takes_over_when_the_ensemble_is_worse() {
    // Every day repeats exactly, so no mix of predictors can match the last season.
    let samples = from_fn(STEP, 6 * 48, |index| f64::from((index % 48).pow(2) % 17));
    let result = forecast(&samples, &Options::new(STEP, 48)).unwrap();
    assert_eq!(result.model, Model::SeasonalNaive);
    for (point, sample) in result.points.iter().zip(&samples) {
        assert!((point.value - sample.value).abs() < 1e-6, "{point:?}");
    }
}

#[test]
fn gaps_and_non_finite_values_do_not_spoil_the_season() {
    let all = days(DAILY, 15);
    let (history, future) = all.split_at(14 * 48);
    let mut history = history.to_vec();
    history[650].value = f64::NAN;
    history.drain(520..630);
    history.reverse();
    assert!(error(&history, future) < 0.07);
}

#[test]
fn a_level_shift_is_followed_within_two_days() {
    let mut all = days(DAILY, 15);
    all[12 * 48..].iter_mut().for_each(|sample| sample.value += 3.0);
    let (history, future) = all.split_at(14 * 48);
    let error = error(history, future);
    assert!(error < 0.2, "{error}");
}

/// A one-day forecast of five-minute values from `now` on, with the values that followed.
fn next_day(all: &[Sample], now: usize) -> Vec<(Point, f64)> {
    let result = forecast(&all[..now], &Options::new(5 * MINUTE, 288)).expect("a forecast");
    result.points.into_iter().zip(all[now..].iter().map(|sample| sample.value)).collect()
}

fn mean_error(day: &[(Point, f64)]) -> f64 {
    day.iter().map(|(point, actual)| (point.value - actual).abs()).sum::<f64>() / 288.0
}

fn with_noise(mut samples: Vec<Sample>, deviation: f64) -> Vec<Sample> {
    let mut random = Random::new(1);
    for sample in samples.iter_mut().filter(|sample| sample.value > 0.0) {
        sample.value += deviation * random.normal();
    }
    samples
}

#[test]
fn the_second_weekend_is_forecast_from_the_first() {
    let load = |index: i32| {
        let share = if index / 288 % 7 > 4 { 0.4 } else { 1.0 };
        share * (100.0 + 50.0 * (f64::from(index) * std::f64::consts::PI / 144.0).sin())
    };
    let all = with_noise(from_fn(5 * MINUTE, 13 * 288, load), 2.0);
    let error = mean_error(&next_day(&all, 12 * 288));
    // Repeating the last week has an error of 2.26.
    assert!(error < 4.5, "{error}");
}

#[test]
fn the_interval_covers_a_load_that_follows_an_idle_week() {
    let load = |index: i32| if index < 7 * 288 { 0.0 } else { 30_000.0 };
    let all = with_noise(from_fn(5 * MINUTE, 9 * 288, load), 1500.0);
    for hours in [6, 24] {
        let day = next_day(&all, 7 * 288 + 12 * hours);
        let hits = day.iter().filter(|(p, actual)| (p.lower..=p.upper).contains(actual)).count();
        assert!(hits >= 230, "{hits} of 288 after {hours} h");
    }
}

#[test]
fn a_new_level_is_forecast_within_six_hours() {
    let load = |index: i32| if index < 10 * 288 { 20.0 } else { 60.0 };
    let all = with_noise(from_fn(5 * MINUTE, 12 * 288, load), 2.0);
    let errors = [6, 12].map(|hours| mean_error(&next_day(&all, 10 * 288 + 12 * hours)));
    assert!(errors.iter().all(|error| *error < 6.0), "{errors:?}");
}

#[test]
fn an_outage_is_not_forecast_to_recur_a_week_later() {
    let load =
        |index: i32| if (6 * 288 + 30..6 * 288 + 170).contains(&index) { 25.0 } else { 90.0 };
    let all = with_noise(from_fn(5 * MINUTE, 14 * 288, load), 2.0);
    let error = mean_error(&next_day(&all, 13 * 288));
    assert!(error < 2.0, "{error}");
}

#[test]
fn a_fixed_season_predicts_the_third_and_fourth_peak() {
    let load = |index: i32| if index % 60 >= 40 { 9.0 } else { 1.0 };
    for cycles in [2, 3] {
        let samples = from_fn(1000, cycles * 60 + 30, load);
        let options = Options { seasons: Seasons::Fixed(MINUTE), ..Options::new(1000, 15) };
        let result = forecast(&samples, &options).unwrap();
        assert_eq!(result.seasons, [MINUTE]);
        assert!(result.points[5].value < 2.0 && result.points[14].value > 8.0, "{result:?}");
    }
}

#[test]
fn the_interval_covers_about_its_level() {
    let all = days(Load { drift: 0.1, ..DAILY }, 30);
    let mut hits = 0;
    for origin in (0..20).map(|index| 700 + index * 35) {
        let result = forecast(&all[..origin], &Options::new(STEP, 10)).unwrap();
        let pairs = result.points.iter().zip(&all[origin..]);
        hits += pairs.filter(|(p, sample)| (p.lower..=p.upper).contains(&sample.value)).count();
    }
    assert!((166..=194).contains(&hits), "{hits} of 200");
}

#[test]
fn constant_and_short_series_give_a_result() {
    for count in (1..40).chain([500]) {
        let result = forecast(&from_fn(STEP, count, |_| 4.0), &Options::new(STEP, 100)).unwrap();
        let last = result.points[99];
        assert!([last.lower, last.value, last.upper].iter().all(|v| (v - 4.0).abs() < 1e-9));
        assert_eq!((result.model, result.seasons), (Model::Naive, vec![]));
    }
}

#[test]
fn unusable_input_is_an_error() {
    let options = Options::new(STEP, 1);
    assert_eq!(forecast(&[], &options), Err(Error::Empty));
    assert_eq!(forecast(&[Sample::new(0, f64::NAN)], &options), Err(Error::Empty));
    for options in [
        Options::new(0, 1),
        Options::new(i64::MAX, 1),
        Options::new(STEP, 0),
        Options::new(STEP, usize::MAX),
        Options { level: f64::NAN, ..options },
        Options { seasons: Seasons::Fixed(STEP), ..options },
    ] {
        let result = forecast(&[Sample::new(0, 1.0)], &options);
        assert!(matches!(result, Err(Error::InvalidOption(_))), "{options:?}");
    }
}

#[test]
fn random_input_gives_ordered_finite_points() {
    let mut random = Random::new(9);
    for _ in 0..200 {
        let mut sample = |index: i64| {
            let value = [0.0, 1.0, -1e30, 1e30, 1e-300, f64::NAN][random.index(6)];
            Sample::new(index * [1, 1, 1, 3][random.index(4)] * HOUR, value)
        };
        let mut samples: Vec<Sample> = (0..120).map(&mut sample).collect();
        samples.truncate(random.index(120));
        samples.push(Sample::new(0, 1.0));
        let seasons =
            [Seasons::Auto, Seasons::Fixed(2 * HOUR), Seasons::Fixed(i64::MAX)][random.index(3)];
        let options = Options { seasons, ..Options::new(HOUR, 1 + random.index(50)) };
        for p in forecast(&samples, &options).unwrap().points {
            assert!(p.lower <= p.value && p.value <= p.upper && p.upper.is_finite(), "{p:?}");
        }
    }
}

#[test]
fn steady_growth_reaches_the_limit_despite_a_cleanup() {
    let used = from_fn(HOUR, 241, |hour| f64::from(hour) + if hour < 40 { 500.0 } else { 280.0 });
    let remaining = outlook(&used, 1000.0).unwrap().remaining.unwrap();
    assert!((19 * DAY..21 * DAY).contains(&remaining), "{remaining}");
}

#[test]
fn a_single_jump_is_not_growth() {
    let used = from_fn(HOUR, 240, |hour| if hour < 120 { 100.0 } else { 900.0 });
    assert_eq!(outlook(&used, 1000.0).unwrap().remaining, None);
    assert_eq!(outlook(&used, 900.0).unwrap().remaining, Some(0));
    assert!(matches!(outlook(&used[..3], 1000.0), Err(Error::TooShort { .. })));
}

#[test]
fn workloads_are_classified_and_sized() {
    let workload = |load, scale: f64| {
        let scaled = days(load, 7).into_iter().map(|it| Sample::new(it.time, it.value * scale));
        classify(&scaled.collect::<Vec<_>>(), STEP).unwrap()
    };
    let flat = Load { daily: 0.0, ..DAILY };
    assert_eq!(workload(DAILY, 0.01).class, Class::Idle);
    assert_eq!(workload(DAILY, 0.4).class, Class::Periodic);
    assert_eq!(workload(Load { bursts: 0.03, ..flat }, 0.1).class, Class::Bursty);
    let steady = workload(flat, 0.2);
    assert_eq!((steady.class, steady.vcpus(8), steady.vcpus(1)), (Class::Steady, 3, 1));
    assert_eq!(steady.memory(4 << 30), 1280 << 20);
    assert_eq!([workload(flat, 0.7).vcpus(4), workload(flat, 0.9).vcpus(4)], [4, 6]);
}

#[test]
fn recommended_memory_is_never_below_the_peak() {
    // A peak above 1 is from before the VM was made smaller.
    for (usual, peak) in [(0.1, 0.7), (0.1, 0.99), (3.0, 3.0), (0.5, 2.0)] {
        let used = from_fn(STEP, 500, |index| if index == 250 { peak } else { usual });
        let mib = u32::try_from(classify(&used, STEP).unwrap().memory(4 << 30) >> 20).unwrap();
        assert!(f64::from(mib) >= peak * 4096.0, "{usual} {peak}: {mib}");
    }
}
