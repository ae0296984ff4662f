//! Runs a test again on the nested test host, whose kernel is both the target and the initiator.

use std::fs::File;
use std::process::Command;

use novacron_lab::{RootFs, TestHost, TestHostConfig};
use novacron_storage::san::{Chap, Connection, IscsiPath};

const TARGET: &str = "iqn.2026-01.com.example:vms";
const SUBSYSTEM: &str = "nqn.2026-01.com.example:vms";
pub const PASSWORD: &str = "open-sesame-42";
/// What the LUN holds where its first extents will be.
const STALE_DATA: u8 = 0xa5;

/// The LUN is a device-mapper device, so that a test can enlarge it.
const COMMON: &str = "
    mkdir -p /run/lock
    /lib/systemd/systemd-udevd --daemon
    mount -t configfs none /sys/kernel/config
    dmsetup create array --table \"0 $((2 << 21)) linear /dev/vda 0\"
";

const ISCSI: &str = r"
    modprobe -a target_core_iblock iscsi_target_mod iscsi_tcp sd_mod dm_multipath dm_service_time
    store=/sys/kernel/config/target/core/iblock_0/lun
    mkdir -p $store
    echo udev_path=/dev/mapper/array > $store/control
    echo 1 > $store/enable
    echo 6f1c2a9e > $store/wwn/vpd_unit_serial
    tpg=/sys/kernel/config/target/iscsi/iqn.2026-01.com.example:vms/tpgt_1
    acl=$tpg/acls/iqn.2026-01.com.example:host
    mkdir -p $tpg/np/127.0.0.{2,3}:3260 $tpg/lun/lun_0 $acl/lun_0
    ln -s $store $tpg/lun/lun_0/store
    ln -s $tpg/lun/lun_0 $acl/lun_0/lun
    printf novacron > $acl/auth/userid
    printf open-sesame-42 > $acl/auth/password
    echo 1 > $tpg/enable
    echo InitiatorName=iqn.2026-01.com.example:host > /etc/iscsi/initiatorname.iscsi
    sed -i '/^iscsid.startup/d' /etc/iscsi/iscsid.conf
    echo 'defaults {
        no_path_retry queue
    }' > /etc/multipath.conf
    iscsid
    multipathd
";

const NVME: &str = "
    modprobe nvmet_tcp
    subsystem=/sys/kernel/config/nvmet/subsystems/nqn.2026-01.com.example:vms
    mkdir -p $subsystem/namespaces/1
    echo 1 > $subsystem/attr_allow_any_host
    printf /dev/mapper/array > $subsystem/namespaces/1/device_path
    echo 1 > $subsystem/namespaces/1/enable
    for n in 2 3; do
        port=/sys/kernel/config/nvmet/ports/$n
        mkdir $port
        echo tcp > $port/addr_trtype
        echo ipv4 > $port/addr_adrfam
        echo 127.0.0.$n > $port/addr_traddr
        echo 4420 > $port/addr_trsvcid
        ln -s $subsystem $port/subsystems/
    done
";

#[derive(Clone, Copy)]
pub enum Transport {
    Iscsi,
    Nvme,
}

impl Transport {
    pub fn connection(self, password: &str) -> Connection {
        let portals = |port: u16| [2, 3].map(|host| ([127, 0, 0, host], port).into()).to_vec();
        match self {
            Self::Iscsi => {
                let chap =
                    Some(Chap { user: "novacron".to_owned(), password: password.to_owned() });
                let to_path = |portal| IscsiPath { portal, target: TARGET.to_owned() };
                let paths = portals(3260).into_iter().map(to_path).collect();
                Connection::Iscsi { paths, lun: 0, chap }
            }
            Self::Nvme => Connection::NvmeTcp {
                portals: portals(4420),
                subsystem: SUBSYSTEM.to_owned(),
                namespace: 1,
            },
        }
    }
}

/// Runs the named test on a test host. Returns `false` there, where the test must do its work.
pub fn ran_on_test_host(name: &str, transport: Transport) -> bool {
    if std::env::var_os("NOVACRON_ON_TEST_HOST").is_some() {
        return false;
    }
    let disk = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&disk, vec![STALE_DATA; 512 << 20]).unwrap();
    File::options().write(true).open(&disk).unwrap().set_len(4 << 30).unwrap();
    let kernel = std::env::var_os("NOVACRON_GUEST_HOSTKERNEL")
        .expect("NOVACRON_GUEST_HOSTKERNEL is not set; `make nightly AREA=san` sets it");
    let mut config = TestHostConfig::new(kernel.into(), RootFs::Outer);
    let modules = ["virtio_blk", "crc32c_generic", "md5", "configfs", "dm_mod", "nf_tables"];
    config.modules = modules.map(String::from).into();
    // Over loopback, the NVMe target reads the initiator's own pages, which this check forbids.
    config.kernel_args.push("hardened_usercopy=off".to_owned());
    let drive = format!("file={},format=raw,if=virtio,cache=unsafe", disk.path().display());
    config.qemu_args = vec!["-drive".to_owned(), drive];
    let target = if matches!(transport, Transport::Iscsi) { ISCSI } else { NVME };
    let program = std::env::current_exe().unwrap();
    let test = format!("timeout 540 '{}' --ignored --nocapture --exact {name}", program.display());
    let script = format!(
        "{COMMON}{target}NOVACRON_ON_TEST_HOST=1 {test} >&2 || {{ dmesg | tail -60; false; }}"
    );
    let output = TestHost::start(config).unwrap().output(&script).unwrap();
    let log = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    assert!(log.contains("1 passed"), "{log}");
    true
}

/// Runs a script, asserts success and returns its output.
pub fn shell(script: &str) -> String {
    let output = Command::new("bash").args(["-euo", "pipefail", "-c", script]).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        output.status.success(),
        "{script}\n{stdout}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    stdout
}
