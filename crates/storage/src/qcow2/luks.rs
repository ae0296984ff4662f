//! The LUKS header inside an encrypted qcow2 disk, as defined in the LUKS1 On-Disk Format
//! Specification 1.2.3. QEMU encrypts the data, with the master key that this header holds.
//!
//! `qemu-img` spends seconds on timing PBKDF2 for each key, which a random key does not need. And
//! it cannot change the keys of a disk that a guest has open, although QEMU only reads the header.
//! See `docs/decisions/0040-own-luks-header.md`.

use std::fs::File;
use std::io::{Error, ErrorKind, Result};
use std::num::NonZeroU32;
use std::os::unix::fs::FileExt;
use std::path::Path;

use aes::Aes256;
use aes::cipher::KeyInit;
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::pbkdf2::{self, PBKDF2_HMAC_SHA256};
use novacron_model::storage::encryption::VolumeKey;
use xts_mode::{Xts128, get_tweak_default};

use super::snapshot_size::{u32_at, u64_at};
use super::{MAGIC as QCOW2_MAGIC, device, extension, field};
use crate::keys::random;

const MAGIC: &[u8] = b"LUKS\xba\xbe\0\x01";
const SECTOR: usize = 512;
/// Two AES-256 keys, for XTS.
const KEY_BYTES: usize = 64;
const STRIPES: usize = 4000;
const SLOTS: usize = 8;
/// The minimum that the specification suggests.
const ITERATIONS: u32 = 1000;
/// A guest that has compromised its QEMU can write any number.
const ITERATIONS_MAX: u32 = 10_000_000;
const ENABLED: u32 = 0x00AC_71F3;
const DISABLED: u32 = 0x0000_DEAD;

/// Offsets in the header.
const DIGEST: usize = 112;
const DIGEST_SALT: usize = 132;
const DIGEST_ITERATIONS: usize = 164;
const FIRST_SLOT: usize = 208;
const SLOT_BYTES: usize = 48;
const HEADER_BYTES: usize = FIRST_SLOT + SLOTS * SLOT_BYTES;

/// The size of the header with the key material of all slots.
pub(super) const LENGTH: u64 = material_offset(SLOTS) as u64;

type MasterKey = [u8; KEY_BYTES];

/// Each part is aligned to 4 KiB, as in QEMU's own headers.
const fn material_offset(slot: usize) -> usize {
    4096 + slot * (KEY_BYTES * STRIPES).next_multiple_of(4096)
}

/// Writes a LUKS1 header with a new master key at `offset`, where the file must read as zeros.
/// `key` opens slot 0, and the other slots are disabled. Does not sync.
pub(super) fn format(file: &File, offset: u64, key: &VolumeKey) -> Result<()> {
    let master: MasterKey = random()?;
    let digest_salt: [u8; 32] = random()?;
    let uuid = uuid::Builder::from_random_bytes(random()?).into_uuid().to_string();
    let master_digest: [u8; 20] = derive(&master, &digest_salt, ITERATIONS)?;
    let payload_sector = material_offset(SLOTS) / SECTOR;

    let padded = |text: &str, length: usize| text.bytes().chain([0; 40]).take(length).collect();
    let fields: [Vec<u8>; 10] = [
        MAGIC.into(),
        padded("aes", 32),
        padded("xts-plain64", 32),
        padded("sha256", 32),
        encode_u32(payload_sector).into(),
        encode_u32(KEY_BYTES).into(),
        master_digest.into(),
        digest_salt.into(),
        ITERATIONS.to_be_bytes().into(),
        padded(&uuid, 40),
    ];
    let disabled_slots = (0..SLOTS).map(|slot| slot_entry(slot, None));
    let bytes: Vec<u8> = fields.into_iter().chain(disabled_slots).flatten().collect();
    file.write_all_at(&bytes, offset)?;

    let header = Header { file, offset, bytes };
    let slot_salt = header.write_material(0, &master, key)?;
    header.write_entry(0, Some(slot_salt))
}

/// Fails with [`ErrorKind::InvalidData`] unless the key opens the disk.
pub fn check_key(path: &Path, key: &VolumeKey) -> Result<()> {
    Header::read(&device::open(path)?)?.unlock(key).map(drop)
}

/// Makes `new` open the disk too, durably. `current` keeps working whenever this is interrupted.
pub fn add_key(path: &Path, current: &VolumeKey, new: &VolumeKey) -> Result<()> {
    let file = open_for_writing(path)?;
    let header = Header::read(&file)?;
    if header.unlock(new).is_ok() {
        // An earlier attempt may have stopped before its last sync.
        return file.sync_all();
    }

    // Two slots take turns. Their entries are in the first sector, which is written atomically.
    let (current_slot, master) = header.unlock(current)?;
    let slot = usize::from(current_slot == 0);
    tracing::debug!(path = %path.display(), slot, "writing a key slot");

    // The key material must be durable before the entry enables it.
    let salt = header.write_material(slot, &master, new)?;
    file.sync_all()?;
    header.write_entry(slot, Some(salt))?;
    file.sync_all()?;

    // Read it back, because the current key may be erased next.
    Header::read(&open_for_writing(path)?)?.unlock(new).map(drop)
}

/// Erases the key `old`, durably. It changes nothing unless `current` opens the disk.
pub fn erase_key(path: &Path, old: &VolumeKey, current: &VolumeKey) -> Result<()> {
    let file = open_for_writing(path)?;
    let header = Header::read(&file)?;
    let (current_slot, _) = header.unlock(current)?;

    match header.unlock(old) {
        Ok((slot, _)) if slot != current_slot => {
            tracing::debug!(path = %path.display(), slot, "erasing a key slot");
            // The material goes first: a retry would not find it once its slot is disabled.
            file.write_all_at(&vec![0; KEY_BYTES * STRIPES], header.material_at(slot))?;
            file.sync_all()?;
            header.write_entry(slot, None)?;
        }
        Err(error) if error.kind() != ErrorKind::InvalidData => return Err(error),
        // The old key is already erased, or is the current one.
        _ => {}
    }

    file.sync_all()
}

fn open_for_writing(path: &Path) -> Result<File> {
    // This drops a device's cached pages, which may be stale.
    device::open(path)?;
    File::options().read(true).write(true).open(path)
}

struct Header<'a> {
    file: &'a File,
    offset: u64,
    bytes: Vec<u8>,
}

impl<'a> Header<'a> {
    fn read(file: &'a File) -> Result<Self> {
        let offset = find_header(file)?;

        let mut bytes = vec![0; HEADER_BYTES];
        file.read_exact_at(&mut bytes, offset)?;
        if !bytes.starts_with(MAGIC) {
            return Err(invalid("its LUKS header is damaged"));
        }
        Ok(Self { file, offset, bytes })
    }

    fn entry(&self, slot: usize) -> &[u8] {
        &self.bytes[FIRST_SLOT + slot * SLOT_BYTES..][..SLOT_BYTES]
    }

    fn enabled_slots(&self) -> impl Iterator<Item = usize> {
        (0..SLOTS).filter(|slot| u32_at(self.entry(*slot), 0) == ENABLED)
    }

    fn material_at(&self, slot: usize) -> u64 {
        self.offset + material_offset(slot) as u64
    }

    /// The first slot that the key opens, and the master key.
    fn unlock(&self, key: &VolumeKey) -> Result<(usize, MasterKey)> {
        let digest_salt = &self.bytes[DIGEST_SALT..DIGEST_ITERATIONS];
        let digest_iterations = u32_at(&self.bytes, DIGEST_ITERATIONS);

        for slot in self.enabled_slots() {
            let entry = self.entry(slot);
            let iterations = u32_at(entry, 4);
            let salt = &entry[8..40];

            let mut stripes = vec![0; KEY_BYTES * STRIPES];
            self.file.read_exact_at(&mut stripes, self.material_at(slot))?;
            cipher(key, salt, iterations)?.decrypt_area(&mut stripes, SECTOR, 0, get_tweak_default);
            let (others, last) = stripes.split_at(KEY_BYTES * (STRIPES - 1));
            let master = xor(mask(others), last);

            // Any key decrypts to some master key. Only the digest tells whether it is right.
            let found: [u8; 20] = derive(&master, digest_salt, digest_iterations)?;
            if found[..] == self.bytes[DIGEST..DIGEST_SALT] {
                return Ok((slot, master));
            }
        }

        Err(invalid("the stored key does not open it"))
    }

    /// Stores the master key in a slot, encrypted with `key`, and returns the slot's salt. The salt
    /// and the stripes are derived from both keys, so two nodes that repeat the same step on shared
    /// storage write the same bytes.
    fn write_material(&self, slot: usize, master: &MasterKey, key: &VolumeKey) -> Result<[u8; 32]> {
        let mut stream = vec![0; 32 + KEY_BYTES * (STRIPES - 1)];
        let info = key.expose().as_bytes();
        pbkdf2::derive(PBKDF2_HMAC_SHA256, NonZeroU32::MIN, info, master, &mut stream);
        let mut stripes = stream.split_off(32);
        let salt: [u8; 32] = std::array::from_fn(|index| stream[index]);

        let last_stripe = xor(mask(&stripes), master);
        stripes.extend(last_stripe);
        cipher(key, &salt, ITERATIONS)?.encrypt_area(&mut stripes, SECTOR, 0, get_tweak_default);

        self.file.write_all_at(&stripes, self.material_at(slot))?;
        Ok(salt)
    }

    fn write_entry(&self, slot: usize, salt: Option<[u8; 32]>) -> Result<()> {
        let offset = self.offset + (FIRST_SLOT + slot * SLOT_BYTES) as u64;
        self.file.write_all_at(&slot_entry(slot, salt), offset)
    }
}

/// The offset of the LUKS header, from the qcow2 header's extensions. Only the first 4 KiB are
/// searched. A header with another length than ours, or beyond the end of the file, counts as
/// missing.
fn find_header(file: &File) -> Result<u64> {
    // The type and the length of the extension, then the offset and the length of the header.
    const EXTENSION_BYTES: usize = 24;
    let missing = || invalid("it has no LUKS header");

    let mut start = [0; 4096];
    file.read_exact_at(&mut start, 0)?;
    if !start.starts_with(&QCOW2_MAGIC) {
        return Err(missing());
    }

    let extensions_at = u32_at(&start, field::HEADER_LENGTH) as usize;
    let mut rest = start.get(extensions_at..).unwrap_or_default();
    while rest.len() >= EXTENSION_BYTES && u32_at(rest, 0) != extension::END {
        if u32_at(rest, 0) == extension::ENCRYPTION {
            let offset = u64_at(rest, 8);
            let length = u64_at(rest, 16);
            // The slots' offsets are computed, not read, so the header must have our layout.
            if length == LENGTH && offset.saturating_add(LENGTH) <= device::length(file)? {
                return Ok(offset);
            }
        }

        let padded_length = (u32_at(rest, 4) as usize).next_multiple_of(8);
        rest = rest.get(8 + padded_length..).unwrap_or_default();
    }

    Err(missing())
}

/// A slot without a salt is disabled.
fn slot_entry(slot: usize, salt: Option<[u8; 32]>) -> Vec<u8> {
    let (state, iterations) = if salt.is_some() { (ENABLED, ITERATIONS) } else { (DISABLED, 0) };
    let sector = encode_u32(material_offset(slot) / SECTOR);
    let stripes = encode_u32(STRIPES);
    let salt = salt.unwrap_or_default();
    [&state.to_be_bytes()[..], &iterations.to_be_bytes(), &salt, &sector, &stripes].concat()
}

fn encode_u32(value: usize) -> [u8; 4] {
    u32::try_from(value).unwrap_or(u32::MAX).to_be_bytes()
}

fn derive<const BYTES: usize>(secret: &[u8], salt: &[u8], iterations: u32) -> Result<[u8; BYTES]> {
    let iterations = NonZeroU32::new(iterations).filter(|count| count.get() <= ITERATIONS_MAX);
    let iterations = iterations.ok_or_else(|| invalid("its LUKS header is damaged"))?;

    let mut derived = [0; BYTES];
    pbkdf2::derive(PBKDF2_HMAC_SHA256, iterations, salt, secret, &mut derived);
    Ok(derived)
}

/// The cipher of a slot's key material.
fn cipher(key: &VolumeKey, salt: &[u8], iterations: u32) -> Result<Xts128<Aes256>> {
    let derived: [u8; KEY_BYTES] = derive(key.expose().as_bytes(), salt, iterations)?;
    let aes = |half: &[u8]| Aes256::new_from_slice(half).map_err(|_| invalid("no AES key"));
    Ok(Xts128::new(aes(&derived[..32])?, aes(&derived[32..])?))
}

/// The anti-forensic splitter: the master key is this value XOR the last stripe.
fn mask(stripes: &[u8]) -> MasterKey {
    let mut mixed = [0; KEY_BYTES];
    for stripe in stripes.chunks(KEY_BYTES) {
        mixed = xor(mixed, stripe);

        // Diffusion: each block is replaced by the hash of its number and its content.
        for (index, block) in (0_u32..).zip(mixed.chunks_mut(32)) {
            let hash = digest(&SHA256, &[&index.to_be_bytes()[..], block].concat());
            block.copy_from_slice(hash.as_ref());
        }
    }
    mixed
}

fn xor(left: MasterKey, right: &[u8]) -> MasterKey {
    std::array::from_fn(|index| left[index] ^ right[index])
}

fn invalid(reason: &str) -> Error {
    Error::new(ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use novacron_model::Bytes;

    use super::*;
    use crate::keys::generate;

    fn qemu_io(path: &Path, key: &VolumeKey, command: &str) -> bool {
        let secret = format!("secret,id=key,data={}", key.expose());
        let disk = format!("driver=qcow2,file.filename={},encrypt.key-secret=key", path.display());
        let arguments = ["--object", &secret, "--image-opts", &disk, "-c", command];
        Command::new("qemu-io").args(arguments).output().unwrap().status.success()
    }

    #[test]
    fn qemu_opens_the_disk_with_exactly_the_keys_in_its_header() {
        let disk = tempfile::NamedTempFile::new().unwrap();
        let (path, mut current) = (disk.path(), generate().unwrap());
        super::super::create_with_key(
            disk.as_file(),
            crate::qcow2::Geometry::new(Bytes::mib(8)),
            None,
            Some(&current),
        )
        .unwrap();
        assert!(qemu_io(path, &current, "write -P 0x5a 0 1M"));
        assert!(!std::fs::read(path).unwrap().windows(16).any(|bytes| bytes == [0x5a; 16]));
        let opens = |key: &VolumeKey| qemu_io(path, key, "read -P 0x5a 0 1M");
        for _ in 0..3 {
            let new = generate().unwrap();
            assert!(!opens(&new) && erase_key(path, &current, &new).is_err());
            add_key(path, &current, &new).unwrap();
            assert!(opens(&current) && opens(&new));
            // Each step can be repeated.
            for _ in 0..2 {
                add_key(path, &current, &new).unwrap();
                erase_key(path, &current, &new).unwrap();
            }
            assert!(!opens(&current) && opens(&new));
            assert!(add_key(path, &current, &generate().unwrap()).is_err());
            current = new;
        }
    }

    fn encrypted_disk(key: &VolumeKey) -> tempfile::NamedTempFile {
        let disk = tempfile::NamedTempFile::new().unwrap();
        let geometry = crate::qcow2::Geometry::new(Bytes::mib(8));
        crate::qcow2::create_with_key(disk.as_file(), geometry, None, Some(key)).unwrap();
        disk
    }

    /// Runs `cryptsetup` on a copy of the disk's LUKS header, because it cannot read qcow2. Returns
    /// the resulting header with its key material, or `None` if the key is refused.
    fn cryptsetup(disk: &File, key: &VolumeKey, arguments: &str) -> Option<Vec<u8>> {
        const WRONG_KEY: i32 = 2;

        let mut header = vec![0; material_offset(SLOTS)];
        disk.read_exact_at(&mut header, find_header(disk).unwrap()).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let copy = directory.path().join("header");
        let key_file = directory.path().join("key");
        std::fs::write(&copy, header).unwrap();
        std::fs::write(&key_file, key.expose()).unwrap();

        let mut command = Command::new("cryptsetup");
        command.args(arguments.split(' ')).arg("--key-file").arg(key_file).arg(&copy);
        let output = command.output().expect("cryptsetup is installed");
        match output.status.code() {
            Some(0) => Some(std::fs::read(copy).unwrap()),
            Some(WRONG_KEY) => None,
            _ => panic!("cryptsetup {arguments}: {output:?}"),
        }
    }

    #[test]
    fn cryptsetup_accepts_exactly_the_keys_in_the_header() {
        let mut current = generate().unwrap();
        let disk = encrypted_disk(&current);
        let opens =
            |key: &VolumeKey| cryptsetup(disk.as_file(), key, "open --test-passphrase").is_some();

        // The second rotation reuses the slot that the first has erased.
        for _ in 0..2 {
            let new = generate().unwrap();
            assert!(opens(&current) && !opens(&new));

            add_key(disk.path(), &current, &new).unwrap();
            assert!(opens(&current) && opens(&new));

            erase_key(disk.path(), &current, &new).unwrap();
            assert!(!opens(&current) && opens(&new));
            current = new;
        }
    }

    #[test]
    fn a_header_from_cryptsetup_has_our_layout_and_opens() {
        let our_key = generate().unwrap();
        let disk = encrypted_disk(&our_key);
        let mut ours = Header::read(disk.as_file()).unwrap();

        let their_key = generate().unwrap();
        let arguments = "luksFormat --batch-mode --type luks1 --cipher aes-xts-plain64 \
                         --key-size 512 --hash sha256 --align-payload 8 \
                         --pbkdf-force-iterations 1000";
        let theirs = cryptsetup(disk.as_file(), &their_key, arguments).unwrap();

        // Only the random fields may differ: the master key's digest and its salt, the UUID, and
        // the first slot's salt. The offsets are from figures 1 and 2 of the specification.
        for field in [112..164, 168..204, 216..248] {
            ours.bytes[field.clone()].copy_from_slice(&theirs[field]);
        }
        assert_eq!(ours.bytes, theirs[..592]);

        disk.as_file().write_all_at(&theirs, ours.offset).unwrap();
        check_key(disk.path(), &their_key).unwrap();
        assert!(check_key(disk.path(), &our_key).is_err());
    }

    #[test]
    fn a_damaged_header_is_an_error() {
        let (disk, key) = (tempfile::NamedTempFile::new().unwrap(), generate().unwrap());
        let file = disk.as_file();
        super::super::create_with_key(
            file,
            crate::qcow2::Geometry::new(Bytes::mib(8)),
            None,
            Some(&key),
        )
        .unwrap();
        let start = find_header(file).unwrap();
        let fields = [0, DIGEST_ITERATIONS, FIRST_SLOT + 4].map(|field| start + field as u64);
        for offset in [100, 104, 112, 116, 124].into_iter().chain(fields) {
            let mut saved = [0; 4];
            file.read_exact_at(&mut saved, offset).unwrap();
            file.write_all_at(&[0xff; 4], offset).unwrap();
            assert!(erase_key(disk.path(), &key, &key).is_err(), "{offset}");
            file.write_all_at(&saved, offset).unwrap();
        }
        erase_key(disk.path(), &key, &key).unwrap();
    }
}
