//! The algorithms, slow start, ejection and the circuit breaker, without any I/O.

use std::net::Ipv4Addr;

use serde_json::{Value, json};

use super::*;
use crate::status::Health;

fn backend(options: &Value, weights: &[u32]) -> Backend {
    let mut config = json!({
        "name": "web", "protocol": "http", "algorithm": "round_robin", "slow_start": 0,
        "health": {"kind": "none", "path": "/", "interval": 1, "timeout": 1, "rise": 1, "fall": 1},
        "proxy_protocol": "none", "retries": 2, "connect_timeout": 1, "response_timeout": 1,
        "max_active": 0, "eject_after": 2, "eject_for": 10,
    });
    config.as_object_mut().unwrap().extend(options.as_object().unwrap().clone());
    let backend = Backend::new(&serde_json::from_value(config).unwrap());
    let target = |(index, weight): (usize, &u32)| {
        let id = index.to_string();
        let config = json!({"id": id, "key": id, "name": id, "weight": weight, "mode": "active"});
        let target = Target::new(&serde_json::from_value(config).unwrap(), Arc::default(), true);
        target.state.record_check(Ok(()), Health::Healthy, 0);
        Rc::new(target)
    };
    backend.targets.replace(weights.iter().enumerate().map(target).collect());
    backend
}

fn choose(backend: &Backend, client: u32, now: u64) -> Result<Lease, Unavailable> {
    let (url, client) = (format!("/{client}"), Ipv4Addr::from(client).into());
    backend.choose(&Choice { client, url: &url, sticky: None, tried: &[] }, now)
}

/// The index of the target that each of `count` different clients gets.
fn choices(backend: &Backend, count: u32, now: u64) -> Vec<usize> {
    (0..count).map(|client| choose(backend, client, now).unwrap().0.id.parse().unwrap()).collect()
}

fn shares<const N: usize>(choices: &[usize]) -> [usize; N] {
    std::array::from_fn(|index| choices.iter().filter(|chosen| **chosen == index).count())
}

#[test]
fn round_robin_interleaves_by_weight() {
    assert_eq!(choices(&backend(&json!({}), &[3, 1, 1]), 10, 0), [0, 1, 0, 2, 0, 0, 1, 0, 2, 0]);
}

#[test]
fn random_and_hashes_follow_the_weights() {
    for algorithm in ["random", "source_hash", "url_hash", "consistent_hash"] {
        let backend = backend(&json!({"algorithm": algorithm}), &[1, 3]);
        let first = choices(&backend, 8000, 0);
        let [light, _] = shares(&first);
        assert!((1850..2150).contains(&light), "{algorithm}: {light}");
        assert_eq!(choices(&backend, 8000, 0) == first, algorithm != "random", "{algorithm}");
    }
}

#[test]
fn least_connections_fills_targets_by_weight() {
    let backend = backend(&json!({"algorithm": "least_connections"}), &[1, 3]);
    let _open: Vec<_> = (0..40).map(|client| choose(&backend, client, 0)).collect();
    let active: Vec<_> = backend.targets().iter().map(|it| it.state.active_requests()).collect();
    assert_eq!(active, [10, 30]);
}

#[test]
fn consistent_hash_moves_only_the_clients_of_a_removed_target() {
    let backend = backend(&json!({"algorithm": "consistent_hash"}), &[1; 5]);
    let before = choices(&backend, 2000, 0);
    backend.targets()[2].set_mode(TargetMode::Disabled);
    for (before, after) in before.into_iter().zip(choices(&backend, 2000, 0)) {
        assert_eq!(before == after, before != 2);
    }
}

#[test]
fn slow_start_raises_the_share_of_a_new_target() {
    let backend = backend(&json!({"slow_start": 10}), &[1, 1]);
    backend.targets()[1].state.forget_health();
    backend.targets()[1].state.record_check(Ok(()), Health::Healthy, 100_000);
    assert_eq!(shares(&choices(&backend, 110, 100_000)), [100, 10]);
    assert_eq!(shares(&choices(&backend, 150, 105_000)), [100, 50]);
    assert_eq!(shares(&choices(&backend, 200, 110_000)), [100, 100]);
}

#[test]
fn a_failing_target_is_ejected_unless_it_is_the_last() {
    let backend = backend(&json!({}), &[1, 1]);
    let eject =
        |index: usize| (0..2).for_each(|_| backend.record_failure(&backend.targets()[index], 0));
    eject(0);
    assert_eq!(shares(&choices(&backend, 10, 9000)), [0, 10]);
    assert_eq!(shares(&choices(&backend, 10, 10_000)), [5, 5]);
    eject(1);
    assert_eq!(shares(&choices(&backend, 10, 9000)), [5, 5]);
}

#[test]
fn a_standby_target_is_used_only_as_a_last_resort() {
    let backend = backend(&json!({}), &[1, 1]);
    backend.targets()[0].set_mode(TargetMode::Standby);
    assert_eq!(shares(&choices(&backend, 4, 0)), [0, 4]);
    backend.targets()[1].state.record_check(Err(String::new()), Health::Unhealthy, 0);
    assert_eq!(shares(&choices(&backend, 4, 0)), [4, 0]);
    backend.targets()[0].set_mode(TargetMode::Paused);
    assert_eq!(choose(&backend, 0, 0).err(), Some(Unavailable::NoHealthyTarget));
}

#[test]
fn the_circuit_breaker_opens_when_all_targets_are_full() {
    let backend = backend(&json!({"max_active": 1}), &[1, 1]);
    let open = [choose(&backend, 0, 0).unwrap(), choose(&backend, 0, 0).unwrap()];
    assert_eq!(choose(&backend, 0, 0).err(), Some(Unavailable::Overloaded));
    drop(open);
    assert!(choose(&backend, 0, 0).is_ok());
}
