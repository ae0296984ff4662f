//! Whole cycles between a source and a standby in memory, with cut links and power failures.

#![expect(clippy::cast_possible_truncation, reason = "the disks have a few megabytes")]

#[cfg(test)]
mod sites;

use novacron_model::Code;

use self::sites::{Fault, Sites};

const MIB: usize = 1 << 20;

#[tokio::test]
async fn only_changes_are_sent_after_the_first_copy() {
    let mut sites = Sites::new(1, &[("root", 8 * MIB), ("data", 4 * MIB + 512)]);
    sites.write_random("root", 0, 3 * MIB);
    sites.write_random("data", 4 * MIB, 512);
    assert!(sites.cycle(Fault::None).await.unwrap() > 3 * MIB);
    sites.assert_current().await;

    sites.write_random("root", 5 * MIB, 4096);
    sites.write("root", 0, &vec![0; 2 * MIB]);
    assert!(sites.cycle(Fault::None).await.unwrap() < 2 * 4096);
    sites.assert_current().await;

    assert_eq!(sites.cycle(Fault::None).await.unwrap(), 0);
    sites.assert_current().await;
}

#[tokio::test]
async fn a_lost_bitmap_costs_the_hashes_and_the_changes() {
    let mut sites = Sites::new(2, &[("root", 8 * MIB)]);
    sites.write_random("root", 0, 8 * MIB);
    sites.cycle(Fault::None).await.unwrap();

    sites.write_random("root", MIB, 20 * 4096);
    sites.write("root", 2 * MIB, &[0; 8192]);
    sites.lose_bitmaps("root");
    let sent = sites.cycle(Fault::None).await.unwrap();
    assert!((20 * 4096..8 * MIB / 64).contains(&sent), "{sent}");
    sites.assert_current().await;
}

#[tokio::test]
async fn a_cut_pass_is_resumed_and_is_no_point_by_itself() {
    let mut sites = Sites::new(3, &[("root", 16 * MIB)]);
    sites.cycle(Fault::None).await.unwrap();
    let first = sites.check().await;

    sites.write_random("root", 0, 16 * MIB);
    sites.cycle(Fault::CutLink(12 * MIB)).await.unwrap_err();
    sites.write_random("root", 0, 4096);
    assert!(sites.cycle(Fault::None).await.unwrap() < 6 * MIB);
    assert_eq!(sites.check().await, first);

    assert!(sites.cycle(Fault::None).await.unwrap() < 2 * 4096);
    sites.assert_current().await;
}

#[tokio::test]
async fn points_collect_in_the_journal_while_the_disks_are_being_copied() {
    let mut sites = Sites::new(4, &[("root", 4 * MIB)]);
    sites.cycle(Fault::None).await.unwrap();

    sites.is_held = true;
    for offset in [0, 4096, 0] {
        sites.write_random("root", offset, 8192);
        sites.cycle(Fault::None).await.unwrap();
    }
    assert!(sites.standby_content("root").iter().all(|byte| *byte == 0));

    sites.lose_bitmaps("root");
    let error = sites.cycle(Fault::None).await.unwrap_err();
    assert!(error.message.contains("held for a copy"), "{error}");

    sites.is_held = false;
    sites.assert_current().await;
}

#[tokio::test]
async fn a_full_standby_keeps_its_point_and_tells_the_source() {
    let mut sites = Sites::new(5, &[("root", 4 * MIB)]);
    sites.cycle(Fault::None).await.unwrap();
    let first = sites.check().await;

    sites.write_random("root", 0, 4 * MIB);
    let error = sites.cycle(Fault::FullAfter(4)).await.unwrap_err();
    assert_eq!(error.code, Code::StorageFull);
    assert_eq!(sites.check().await, first);

    sites.converge().await;
}

#[tokio::test]
async fn a_damaged_journal_gives_up_the_point_until_the_disks_are_compared() {
    let mut sites = Sites::new(6, &[("root", 4 * MIB)]);
    sites.cycle(Fault::None).await.unwrap();

    sites.is_held = true;
    sites.write_random("root", 0, 4 * MIB);
    sites.cycle(Fault::None).await.unwrap();
    sites.damage_journal(14 * MIB);
    sites.is_held = false;

    let error = sites.cycle(Fault::None).await.unwrap_err();
    assert!(error.message.contains("journal is damaged"), "{error}");
    assert_eq!(sites.check().await, None);
    sites.converge().await;
}

#[tokio::test]
async fn a_replaced_volume_of_the_standby_is_copied_again() {
    let mut sites = Sites::new(7, &[("root", MIB), ("data", MIB)]);
    sites.write_random("data", 0, MIB);
    sites.cycle(Fault::None).await.unwrap();

    sites.replace_standby_volume("data");
    assert_eq!(sites.check().await, None);
    sites.converge().await;
}

#[tokio::test]
async fn a_smaller_disk_leaves_no_data_of_the_one_that_it_replaces() {
    let mut sites = Sites::new(9, &[("data", 4 * MIB)]);
    sites.write_random("data", 0, 4 * MIB);
    sites.cycle(Fault::None).await.unwrap();

    sites.replace_disk("data", MIB);
    sites.converge().await;
    assert!(sites.standby_content("data").iter().all(|byte| *byte == 0));
}

#[tokio::test]
async fn an_encrypted_disk_is_not_stored_in_plain_text() {
    let mut sites = Sites::new(8, &[("root", MIB)]);
    sites.is_encrypted = true;
    sites.write_random("root", 0, MIB);

    let error = sites.cycle(Fault::None).await.unwrap_err();
    assert!(error.message.contains("would not be encrypted"), "{error}");
    assert_eq!(sites.check().await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_standby_always_holds_a_whole_point() {
    for seed in 0..30 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut sites = Sites::new(seed, &[("root", 5 * MIB), ("data", 2 * MIB)]);
        let mut newest = None;

        for step in 0..25 {
            let disk = if random.bool() { "root" } else { "data" };
            match random.u8(0..12) {
                0 => sites.lose_bitmaps(disk),
                1 => sites.grow(disk, 64 << 10),
                2 => sites.firmware = Some(vec![random.u8(..); 9000]),
                3 => sites.write("root", 0, &vec![0; 5 * MIB]),
                4 => sites.write_random("root", 0, 5 * MIB),
                5 => sites.is_held = !sites.is_held,
                6 if step % 3 == 0 => sites.add_disk(&format!("disk{step}"), MIB),
                _ => sites.write_random(disk, random.usize(0..MIB), random.usize(1..MIB)),
            }

            let fault = match random.u8(0..5) {
                0 | 1 => Fault::CutLink(random.usize(0..4 * MIB)),
                2 => Fault::PowerFailureAfter(random.usize(0..25)),
                3 => Fault::FullAfter(random.usize(0..25)),
                _ => Fault::None,
            };
            let result = sites.cycle(fault).await;
            assert!(result.is_ok() || fault != Fault::None || sites.is_held, "{seed}: {result:?}");

            // Looking at the disks applies the journal, which would hide a log of several passes.
            if !sites.is_held {
                let point = sites.check().await;
                assert!(point >= newest, "seed {seed}: the point has gone back");
                newest = point;
            }
        }

        sites.is_held = false;
        sites.converge().await;
    }
}
