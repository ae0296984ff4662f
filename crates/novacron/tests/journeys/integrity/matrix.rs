//! Runs all operations in configurations that together have every valid pair of properties.

use std::collections::BTreeSet;

use super::configuration::{Bus, Configuration, Encryption, Layout, Pool, Qemu, Thread};
use super::operations;

/// Defines `MATRIX`, and a test for each of its rows.
macro_rules! matrix {
    ($($name:ident: $pool:ident, $bus:ident, $layout:ident, $encryption:ident, $thread:ident,
       $qemu:ident;)*) => {
        const MATRIX: &[(&str, Configuration)] = &[$((
            stringify!($name),
            Configuration {
                pool: Pool::$pool,
                bus: Bus::$bus,
                layout: Layout::$layout,
                encryption: Encryption::$encryption,
                thread: Thread::$thread,
                qemu: Qemu::$qemu,
            },
        )),*];

        $(#[test]
        fn $name() {
            let (_, configuration) = MATRIX.iter().find(|row| row.0 == stringify!($name)).unwrap();
            operations::run_all(*configuration);
        })*
    };
}

matrix! {
    directory_sata_raw_trixie: Directory, Sata, Raw, Plaintext, MainLoop, Trixie;
    directory_sata_64k_backports: Directory, Sata, Clusters64K, Plaintext, MainLoop, Backports;
    directory_scsi_64k_bookworm: Directory, VirtioScsi, Clusters64K, Luks, MainLoop, Bookworm;
    directory_scsi_256k_trixie: Directory, VirtioScsi, Clusters256K, Luks, IoThread, Trixie;
    directory_sata_2m_backports: Directory, Sata, Clusters2M, Luks, MainLoop, Backports;
    directory_scsi_subclusters_trixie: Directory, VirtioScsi, Subclusters, Luks, IoThread, Trixie;
    directory_virtio_subclusters_backports: Directory, VirtioBlk, Subclusters, Plaintext, IoThread, Backports;
    shared_scsi_raw_backports: SharedDirectory, VirtioScsi, Raw, Plaintext, MainLoop, Backports;
    shared_virtio_64k_trixie: SharedDirectory, VirtioBlk, Clusters64K, Luks, IoThread, Trixie;
    shared_sata_256k_bookworm: SharedDirectory, Sata, Clusters256K, Plaintext, MainLoop, Bookworm;
    shared_virtio_256k_backports: SharedDirectory, VirtioBlk, Clusters256K, Luks, MainLoop, Backports;
    shared_scsi_2m_trixie: SharedDirectory, VirtioScsi, Clusters2M, Plaintext, IoThread, Trixie;
    shared_virtio_2m_bookworm: SharedDirectory, VirtioBlk, Clusters2M, Luks, MainLoop, Bookworm;
    shared_sata_subclusters_bookworm: SharedDirectory, Sata, Subclusters, Luks, MainLoop, Bookworm;
    shared_scsi_subclusters_trixie: SharedDirectory, VirtioScsi, Subclusters, Plaintext, MainLoop, Trixie;
    ceph_sata_bookworm: Ceph, Sata, Raw, Plaintext, MainLoop, Bookworm;
    ceph_scsi_trixie: Ceph, VirtioScsi, Raw, Plaintext, IoThread, Trixie;
    ceph_virtio_backports: Ceph, VirtioBlk, Raw, Plaintext, IoThread, Backports;
}

fn valid_configurations() -> Vec<Configuration> {
    use Layout::{Clusters2M, Clusters64K, Clusters256K, Raw, Subclusters};

    let mut all = Vec::new();
    for pool in [Pool::Directory, Pool::SharedDirectory, Pool::Ceph] {
        for bus in [Bus::VirtioBlk, Bus::VirtioScsi, Bus::Sata] {
            for layout in [Raw, Clusters64K, Clusters256K, Clusters2M, Subclusters] {
                for encryption in [Encryption::Plaintext, Encryption::Luks] {
                    for thread in [Thread::MainLoop, Thread::IoThread] {
                        for qemu in [Qemu::Bookworm, Qemu::Backports, Qemu::Trixie] {
                            all.push(Configuration { pool, bus, layout, encryption, thread, qemu });
                        }
                    }
                }
            }
        }
    }

    all.retain(|configuration| configuration.is_valid());
    all
}

fn pairs_of(configuration: Configuration) -> Vec<String> {
    let Configuration { pool, bus, layout, encryption, thread, qemu } = configuration;
    let values: [&dyn std::fmt::Debug; 6] = [&pool, &bus, &layout, &encryption, &thread, &qemu];

    let mut pairs = Vec::new();
    for (index, first) in values.iter().enumerate() {
        pairs.extend(values[index + 1..].iter().map(|second| format!("{first:?} with {second:?}")));
    }

    // No build gets an I/O thread, so the rows that ask for one test that workaround. One build is
    // enough to pair the request with every other value.
    if thread == Thread::IoThread && qemu != Qemu::Trixie {
        pairs.retain(|pair| !pair.ends_with("IoThread"));
    }
    pairs
}

#[test]
fn the_rows_cover_every_valid_pair() {
    let mut missing: BTreeSet<String> =
        valid_configurations().into_iter().flat_map(pairs_of).collect();
    assert!(missing.contains("Sata with Subclusters"));

    for (name, configuration) in MATRIX {
        assert!(configuration.is_valid(), "{name} cannot exist");
        for pair in pairs_of(*configuration) {
            missing.remove(&pair);
        }
    }
    assert!(missing.is_empty(), "no row has {missing:?}");
}
