//! Contract tests for the `affinity` capability. To run on any host, they use only CPU 0, CPU 1 if
//! it exists, and NUMA cell 0.

use novacron_model::compute::vm::NumaPolicy;
use novacron_model::{Bytes, CpuSet};

use super::{Fixture, end, history_with, start};
use crate::{CpuAffinity, GuestCell, Machine};

pub async fn a_guests_threads_have_their_cpus(fixture: &dyn Fixture) {
    let driver = fixture.driver().await;
    let Some(affinity) = driver.affinity() else { return };
    let last = u32::from(std::thread::available_parallelism().is_ok_and(|cpus| cpus.get() > 1));
    let [first, last] = [0, last].map(CpuSet::one);
    let crossed = CpuAffinity { cpus: vec![last.clone(), first.clone()], rest: first.clone() };
    let machine = Machine { cpus: 2, seats: Some(crossed.clone()), ..fixture.machine() };
    let handle = start(&*driver, &machine).await;
    let seated = affinity.vcpu_affinity(&handle).await.expect("a live guest tells");
    assert_eq!(seated, crossed.cpus, "from its start");
    drop(driver);
    let driver = fixture.driver().await;
    let affinity = driver.affinity().expect("the same power");
    let straight = CpuAffinity { cpus: vec![first, last.clone()], rest: last };
    for _ in 0..2 {
        affinity.set_affinity(&handle, &straight).await.expect("an adopted guest can be moved");
        let seated = affinity.vcpu_affinity(&handle).await.expect("a live guest tells");
        assert_eq!(seated, straight.cpus);
    }
    end(&*driver, &handle).await;
    affinity.set_affinity(&handle, &straight).await.expect_err("moved what is gone");
}

pub async fn a_guests_memory_has_its_cells(fixture: &dyn Fixture) {
    let driver = fixture.driver().await;
    if driver.affinity().is_none() {
        return;
    }
    let cell = |policy| GuestCell { cpus: 1, memory: Bytes::mib(32), from: vec![0], policy };
    let whole = |policy| vec![GuestCell { cpus: 2, memory: Bytes::mib(64), ..cell(policy) }];
    let layouts = [
        whole(NumaPolicy::Preferred),
        whole(NumaPolicy::Interleave),
        vec![cell(NumaPolicy::Strict), cell(NumaPolicy::Strict)],
    ];
    for cells in layouts {
        let machine = Machine { cpus: 2, cells, ..fixture.machine() };
        let handle = start(&*driver, &machine).await;
        history_with(&*driver, machine.uid, "guest is up", 1).await;
        end(&*driver, &handle).await;
    }
}
