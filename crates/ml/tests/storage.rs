//! The heat model, the tiering planner and the prefetcher.

use novacron_ml::heat::{HeatModel, Method};
use novacron_ml::prefetch::{BLOCK_SIZE, Prefetcher};
use novacron_ml::synthetic::Random;
use novacron_ml::tiering::{Budget, Cause, Move, Rule, Store, Volume, plan};
use novacron_ml::{HOUR, MINUTE};

const MIB: u64 = 1 << 20;
const UNLIMITED: Budget = Budget { bytes: u64::MAX, moves: usize::MAX };

fn store(tier: u8, below_low: i64, below_high: i64) -> Store {
    Store { tier, below_low: below_low << 20, below_high: below_high << 20 }
}

fn volume(mib: u64, heat: f64, store: usize) -> Volume {
    Volume { bytes: mib * MIB, heat, store, reach: 0, rule: Rule::Movable }
}

fn two_tiers(hot: Store, volumes: &[Volume]) -> Vec<(usize, Cause)> {
    let moves = plan(&[hot, store(1, 9000, 9000)], &[vec![0, 1]], volumes, UNLIMITED);
    moves.iter().map(|step| (step.volume, step.cause)).collect()
}

#[test]
fn a_nightly_job_is_predicted_before_it_starts() {
    let mut model = HeatModel::new(&[100 * MIB; 2], HOUR);
    for hour in 0..7 * 24 + 2 {
        model.observe(&[if (2..5).contains(&(hour % 24)) { 5000.0 } else { 0.0 }, 1000.0]);
        let heat = model.predict(model.method());
        assert!(hour < 96 || hour % 24 != 12 || heat[0] < heat[1], "{heat:?} at noon");
    }
    assert_eq!(model.method(), Method::Learned);
    let [learned, lru, lfu, _] = Method::ALL.map(|method| model.predict(method));
    assert!(learned[0] > 3.0 * learned[1] && lru[0] < lru[1] && lfu[0] < lfu[1], "{learned:?}");
}

#[test]
fn the_model_is_not_used_if_its_moves_cost_more_than_they_gain() {
    let method_at = |bytes: u64| {
        let mut model = HeatModel::new(&[bytes; 2], HOUR);
        for hour in 0..14 * 24 {
            model.observe(&[if (2..5).contains(&(hour % 24)) { 5000.0 } else { 0.0 }, 1000.0]);
        }
        model.method()
    };
    assert_eq!(method_at(10 * MIB), Method::Learned);
    assert_ne!(method_at(100_000 * MIB), Method::Learned);
}

#[test]
fn the_moving_average_is_the_best_baseline_for_a_noisy_load_that_shifts() {
    let mut model = HeatModel::new(&[100 * MIB; 50], MINUTE);
    let mut random = Random::new(11);
    for step in 0..400 {
        let mut count = |volume: usize| {
            let share_of_steps = if volume / 10 == step / 80 { 0.5 } else { 0.1 };
            if random.chance(share_of_steps) { 1000.0 } else { 0.0 }
        };
        model.observe(&(0..50).map(&mut count).collect::<Vec<_>>());
    }
    assert_eq!(model.baseline(), Method::Average);
    assert_ne!(model.method(), Method::Lfu);
}

#[test]
fn a_baseline_is_used_without_data_and_bad_counts_do_no_harm() {
    let mut model = HeatModel::new(&[100 * MIB; 4], HOUR);
    for _ in 0..5 {
        model.observe(&[f64::NAN, f64::INFINITY, -1.0, 1e300]);
    }
    assert_eq!((model.method(), model.error(Method::Learned)), (Method::Lfu, None));
    assert!(model.predict(Method::Learned).iter().all(|heat| heat.is_finite() && *heat >= 0.0));
}

#[test]
fn an_unforeseen_burst_outweighs_light_steady_io_for_a_while() {
    let mut model = HeatModel::new(&[100 * MIB; 2], HOUR);
    for hour in 0..140 {
        model.observe(&[if hour == 100 { 1e6 } else { 0.0 }, 1000.0]);
    }
    let (heat, regular) = (model.predict(Method::Learned), model.predict_regular());
    assert!(heat[0] > 5.0 * heat[1] && regular[0] < heat[0] / 2.0, "{heat:?}, {regular:?}");
}

#[test]
fn a_load_that_flips_every_hour_causes_no_thrashing() {
    let (mut model, mut random) = (HeatModel::new(&[100 * MIB; 2], HOUR), Random::new(3));
    let (mut hot, mut exchanges) = (0, 0);
    for hour in 0..14 * 24 {
        let mut counts = [0.0; 2];
        counts[hour % 2] = 100_000.0 * random.between(0.9, 1.1);
        model.observe(&counts);
        let heat = model.predict(model.method());
        let payback = model.method().payback_horizons();
        let volumes =
            [0, 1].map(|index| volume(100, heat[index] * payback, usize::from(index != hot)));
        if !two_tiers(store(0, 0, 0), &volumes).is_empty() {
            (hot, exchanges) = (1 - hot, exchanges + 1);
        }
    }
    assert!(exchanges <= 2, "{exchanges} exchanges, even without a minimum stay");
}

#[test]
fn the_fast_tier_is_filled_by_io_per_byte() {
    let volumes = [volume(100, 9000.0, 1), volume(50, 6000.0, 1), volume(50, 5000.0, 1)];
    assert_eq!(two_tiers(store(0, 100, 120), &volumes), [(1, Cause::Busy), (2, Cause::Busy)]);
}

#[test]
fn a_promotion_must_pay_for_its_moves() {
    let exchange = |heat| two_tiers(store(0, 0, 0), &[volume(100, 0.0, 0), volume(100, heat, 1)]);
    assert_eq!(exchange(390.0), []);
    assert_eq!(exchange(410.0), [(0, Cause::Displaced(1)), (1, Cause::Busy)]);
}

#[test]
fn a_store_above_its_high_watermark_is_emptied_to_the_low_one() {
    let volumes = [volume(10, 900.0, 0), volume(10, 1.0, 0), volume(10, 2.0, 0)];
    assert_eq!(two_tiers(store(0, -15, 1), &volumes), []);
    let relieved = two_tiers(store(0, -15, -1), &volumes);
    assert_eq!(relieved, [(1, Cause::Watermark), (2, Cause::Watermark)]);
}

#[test]
fn pins_override_heat_and_idle_volumes_leave() {
    let ruled = |rule, heat, store| Volume { rule, ..volume(10, heat, store) };
    let volumes = [ruled(Rule::Pinned(0), 0.0, 1), volume(10, 1e6, 0), ruled(Rule::Idle, 0.0, 0)];
    let expected = [(0, Cause::Pinned), (2, Cause::Idle)];
    assert_eq!(two_tiers(store(0, 10, 10), &volumes), expected);
    assert_eq!(two_tiers(store(0, 99, 99), &[ruled(Rule::Pinned(1), 1e9, 1)]), []);
}

#[test]
fn no_plan_overfills_a_store_or_exceeds_its_budget() {
    let (reach, mut planned) = ([vec![0, 1, 2], vec![1, 2]], 0);
    for seed in 0..300 {
        let mut random = Random::new(seed);
        let mut number = |limit: usize| u8::try_from(random.index(limit)).unwrap();
        let mut stores = [0, 1, 2].map(|tier| {
            let below_low = i64::from(number(200)) - 80;
            store(tier, below_low, below_low + 30)
        });
        let rules = [Rule::Movable, Rule::Movable, Rule::Idle, Rule::Fixed, Rule::Pinned(0)];
        let volumes: Vec<Volume> = std::iter::repeat_with(|| Volume {
            reach: number(2).into(),
            rule: rules[usize::from(number(5))],
            ..volume(1 + u64::from(number(50)), f64::from(number(40)).powi(3), number(3).into())
        })
        .take(20)
        .collect();
        let moves = plan(&stores, &reach, &volumes, Budget { bytes: 150 * MIB, moves: 6 });
        for Move { volume, to, .. } in &moves {
            let subject = volumes[*volume];
            stores[*to].below_high -= subject.bytes.cast_signed();
            stores[subject.store].below_high += subject.bytes.cast_signed();
            assert!(stores[*to].below_high >= 0, "seed {seed}");
            assert!(
                subject.rule != Rule::Fixed && reach[subject.reach].contains(to),
                "seed {seed}"
            );
            assert_eq!(moves.iter().filter(|step| step.volume == *volume).count(), 1);
        }
        let bytes: u64 = moves.iter().map(|step| volumes[step.volume].bytes).sum();
        assert!(bytes <= 150 * MIB && moves.len() <= 6, "seed {seed}");
        planned += moves.len();
    }
    assert!(planned > 300);
}

/// The numbers of reads that were recommended before, and of all recommended blocks.
fn replay(model: &mut Prefetcher, blocks: &[u64]) -> (usize, usize) {
    let (mut fetched, mut hits) = (Vec::new(), 0);
    for block in blocks {
        hits += usize::from(fetched.contains(block));
        let bytes = block * BLOCK_SIZE..(block + 1) * BLOCK_SIZE;
        fetched.extend(model.observe(bytes, |next| !fetched.contains(&next)));
    }
    (hits, fetched.len())
}

#[test]
fn a_scattered_boot_is_prefetched_from_its_profile_and_not_without_one() {
    let mut random = Random::new(5);
    let boot: Vec<u64> = (0..500).map(|_| u64::try_from(random.index(1 << 30)).unwrap()).collect();
    let (mut first, mut second) = (Prefetcher::default(), Prefetcher::default());
    assert_eq!(replay(&mut first, &boot), (0, 0));
    second.add_profile(first.profile());
    let (hits, fetched) = replay(&mut second, &boot);
    assert!(hits > 480 && fetched < 510, "{hits} of {fetched}");
}

#[test]
fn a_bulk_copy_is_read_ahead_and_stays_out_of_the_profile() {
    let (mut model, copy) = (Prefetcher::default(), (0..1000).collect::<Vec<u64>>());
    assert!(replay(&mut model, &copy).0 > 980);
    assert!(model.profile().len() < 20);
}

#[test]
fn files_that_share_a_block_predict_their_own_successors() {
    let (mut model, mut random, mut correct) = (Prefetcher::default(), Random::new(9), 0);
    for round in 0..600 {
        let file = u64::from(random.chance(0.5));
        let (offset, successor) = (file * BLOCK_SIZE / 2, 1000 + 1000 * file);
        let predicted = model.observe(offset..offset + 4096, |_| true);
        correct += usize::from(round >= 500 && predicted == [successor]);
        let others = std::iter::repeat_with(|| u64::try_from(random.index(1 << 30)).unwrap());
        for block in [successor].into_iter().chain(others.take(100)) {
            model.observe(block * BLOCK_SIZE..block * BLOCK_SIZE + 4096, |_| true);
        }
    }
    assert!(correct >= 95, "{correct} of 100");
}

#[test]
fn extreme_offsets_and_profiles_do_no_harm() {
    let mut model = Prefetcher::default();
    model.add_profile(&[u64::MAX, 0, u64::MAX - 1]);
    for bytes in [0..0, 0..1, u64::MAX - 1..u64::MAX, 5..5] {
        assert_eq!(model.observe(bytes, |_| false), [0_u64; 0]);
    }
}
