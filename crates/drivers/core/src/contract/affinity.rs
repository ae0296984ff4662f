//! Contract tests for the `affinity` capability. To run on any host, they use only CPU 0, CPU 1 if
//! it exists, and NUMA cell 0.

use novacron_model::compute::vm::NumaPolicy;
use novacron_model::{Bytes, CpuSet};

use super::{Fixture, cleanup, start, wait_for_serial};
use crate::{CpuAffinity, GuestCell, Machine};

pub async fn vcpu_threads_are_pinned(fixture: &dyn Fixture) {
    let driver = fixture.driver().await;
    let affinity = driver.affinity().expect("the affinity capability");
    let last = u32::from(std::thread::available_parallelism().is_ok_and(|cpus| cpus.get() > 1));
    let [first, last] = [0, last].map(CpuSet::one);
    let crossed = CpuAffinity { vcpus: vec![last.clone(), first.clone()], emulator: first.clone() };
    let machine = Machine { cpus: 2, affinity: Some(crossed.clone()), ..fixture.machine() };

    let handle = start(&*driver, &machine).await;
    let actual = affinity.vcpu_affinity(&handle).await.expect("the vCPU affinity");
    assert_eq!(actual, crossed.vcpus, "pinned from the start");

    drop(driver);
    let driver = fixture.driver().await;
    let affinity = driver.affinity().expect("the affinity capability");
    let straight = CpuAffinity { vcpus: vec![first, last.clone()], emulator: last };
    for _ in 0..2 {
        affinity.set_affinity(&handle, &straight).await.expect("an adopted guest can be pinned");
        let actual = affinity.vcpu_affinity(&handle).await.expect("the vCPU affinity");
        assert_eq!(actual, straight.vcpus);
    }

    cleanup(&*driver, &handle).await;
    affinity.set_affinity(&handle, &straight).await.expect_err("pinned an absent guest");
}

pub async fn guest_boots_with_each_numa_policy(fixture: &dyn Fixture) {
    let driver = fixture.driver().await;
    assert!(driver.affinity().is_some(), "the driver lacks the affinity capability");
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
        wait_for_serial(&*driver, machine.uid, "guest is up", 1).await;
        cleanup(&*driver, &handle).await;
    }
}
