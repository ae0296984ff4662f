//! No definition or VMA archive makes a parser panic, hang or exceed its memory limit.

use md5::{Digest, Md5};
use novacron_fuzz::Fuzzer;
use novacron_import::vma::Archive;
use novacron_import::{BYTES_MAX, Options, read, valid_name};

use crate::formats::{LIBVIRT, OVF, PROXMOX, VMX};

const FUZZER: Fuzzer = Fuzzer { cases: 1000, input_max: BYTES_MAX, memory_max: 128 << 20 };
const MIB: usize = 1 << 20;
const VMA_HEADER: usize = 13 << 10;

fn parse_definition(input: &[u8]) -> Result<(), String> {
    let text = String::from_utf8_lossy(input);
    let vm = read(&text, &Options::default()).map_err(|error| error.message)?;
    assert!(vm.cpus > 0 && vm.memory > 0 && vm.disks.len() <= 64);
    assert!(valid_name(&vm.name).is_none_or(|name| name.len() <= 40));
    assert!(vm.disks.iter().all(|disk| disk.file_name().is_none_or(|name| !name.contains('/'))));
    Ok(())
}

fn numbered(count: usize, template: &str) -> String {
    (0..count).map(|number| template.replace("{n}", &number.to_string())).collect()
}

#[test]
fn damaged_definitions_are_read_or_refused() {
    FUZZER.run(&[VMX, PROXMOX, LIBVIRT, OVF], |input| parse_definition(input).is_ok());
}

#[test]
fn a_long_boot_order_is_not_multiplied_by_its_drives() {
    let long_disk = format!("bootdisk: {}\nboot: {}\n", "d".repeat(MIB), "c".repeat(MIB));
    let drives = numbered(4, "ide0:{n}.present = 1\nide0:{n}.fileName = a.iso\n");
    let cdroms = format!("memsize = 1\n{drives}bios.bootOrder = {}\n", "cdrom,".repeat(600_000));
    let disks = numbered(60, &format!("<Disk diskId='{{n}}{}' capacity='1'/>", "d".repeat(100)));
    let orders = "<Order device='HardDisk'/>".repeat(40_000);
    let virtualbox = format!(
        "<Envelope>{disks}<VirtualSystem><VirtualHardwareSection/>\
         <Machine><Hardware>{orders}</Hardware></Machine></VirtualSystem></Envelope>"
    );
    for text in [long_disk, cdroms, virtualbox] {
        FUZZER.check(text.as_bytes(), parse_definition).unwrap();
    }
}

#[test]
fn long_lists_and_paths_are_refused() {
    let envelope = |href: &str, disks: usize, items: &str| {
        let disks = numbered(disks, "<Disk diskId='{n}' fileRef='f'/>");
        format!(
            "<Envelope><References><File id='f' href='{href}'/></References>{disks}<VirtualSystem>\
             <VirtualHardwareSection>{items}</VirtualHardwareSection></VirtualSystem></Envelope>"
        )
    };
    let variants = numbered(900, "<Item><InstanceID>{n}</InstanceID></Item>")
        + &"<Item configuration='c'><InstanceID>899</InstanceID></Item>".repeat(20_000);
    let variants = envelope("a", 1, &variants).replace(
        "<VirtualSystem>",
        "<DeploymentOptionSection><Configuration id='c'/></DeploymentOptionSection><VirtualSystem>",
    );
    for (text, expected) in [
        (envelope(&"a".repeat(3 * MIB), 60, ""), "longer than 4096 bytes"),
        (envelope(&"a".repeat(4000), 45_000, ""), "more than 64 disks"),
        (variants, "more than 1000 hardware items"),
        (format!("memsize = 1\n{}", numbered(500_000, "{n}=\n")), "more than 50000 lines"),
        (format!("memory: 1\n{}", numbered(500_000, "{n}:\n")), "more than 50000 lines"),
    ] {
        let problem = FUZZER.check(text.as_bytes(), parse_definition).unwrap_err();
        assert!(problem.contains(expected), "{problem}");
    }
}

#[test]
fn a_long_value_is_not_read_again_for_each_device() {
    let excluded = numbered(40_000, "scsi{n}: a,backup=0\n");
    let backup =
        format!("memory: 1\n{excluded}#{}\n#qmdump#map:ide0:\n", "#qmdump".repeat(MIB / 4));
    let drives = numbered(40_000, "scsi0:{n}.present = 0\n");
    let model = format!("memsize = 1\nscsi0.virtualDev = {}\n{drives}", "m".repeat(2 * MIB));
    let items = "<Item><ResourceType>15</ResourceType><HostResource>f</HostResource></Item>";
    let padding = " ".repeat(MIB);
    let padded = format!(
        "<Envelope><References><File id='f{padding}' href='a{padding}'/></References>\
         <Disk diskId='d{padding}' capacity='1'/><VirtualSystem>\
         <VirtualHardwareSection>{}</VirtualHardwareSection></VirtualSystem></Envelope>",
        items.repeat(1000)
    );
    for text in [backup, model, padded] {
        FUZZER.check(text.as_bytes(), parse_definition).unwrap();
    }
}

/// An archive with one drive of two clusters, of which one block is stored. It has no checksums.
fn vma_sample() -> Vec<u8> {
    let mut archive = vec![0; VMA_HEADER + 512 + 4096];
    let mut put = |at: usize, bytes: &[u8]| archive[at..at + bytes.len()].copy_from_slice(bytes);
    put(0, b"VMA\0\0\0\0\x01");
    put(48, &[12_u32 << 10, 1 << 10, 13 << 10].map(u32::to_be_bytes).concat());
    let blobs =
        [(2044, 1_u16, "qemu-server.conf"), (4128, 40, "drive-ide0"), (3068, 80, "ide0: a")];
    for (pointer_at, offset, text) in blobs {
        put(pointer_at, &u32::from(offset).to_be_bytes());
        let length = u16::try_from(text.len()).unwrap().to_le_bytes();
        put((12 << 10) + usize::from(offset), &[&length, text.as_bytes()].concat());
    }
    put(4136, &100_000_u64.to_be_bytes());
    put(VMA_HEADER, b"VMAE");
    put(VMA_HEADER + 40, b"\0\x02\0\x01\0\0\0\x01\0\0\0\x01\0\0\0\0");
    archive
}

/// Adds the checksums of the header and the first extent, which would otherwise stop all damage.
fn with_checksums(input: &[u8]) -> Vec<u8> {
    let mut archive = input.to_vec();
    for (range, at) in [(0..VMA_HEADER, 32), (VMA_HEADER..VMA_HEADER + 512, 24)] {
        if let Some(header) = archive.get_mut(range) {
            header[at..at + 16].fill(0);
            let sum = Md5::digest(&*header);
            header[at..at + 16].copy_from_slice(&sum);
        }
    }
    archive
}

fn parse_archive(input: &[u8]) -> novacron_import::Result<()> {
    let mut archive = Archive::open(input)?;
    while let Some(runs) = archive.next_extent()? {
        for run in runs {
            assert!(run.offset + run.data.len() as u64 <= archive.drives[run.drive].size);
        }
    }
    Ok(())
}

#[test]
fn damaged_vma_archives_are_read_or_refused() {
    FUZZER.run(&[vma_sample()], |input| parse_archive(&with_checksums(input)).is_ok());
}

#[test]
fn a_repeated_vma_cluster_does_not_replace_a_missing_one() {
    let mut archive = vma_sample();
    parse_archive(&with_checksums(&archive)).unwrap();

    // The extent lists clusters 1 and 0. This is the last byte of the second number.
    archive[VMA_HEADER + 55] = 1;
    let error = parse_archive(&with_checksums(&archive)).unwrap_err();
    assert!(error.message.contains("a cluster is repeated"), "{}", error.message);
}
