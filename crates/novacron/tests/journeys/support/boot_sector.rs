//! A disk that boots within a second and identifies itself.

/// A raw disk of 4 MiB whose boot sector writes `message` to the first serial port and halts.
pub fn disk_that_prints(message: &str) -> Vec<u8> {
    let code: [&[u8]; 4] = [
        &[0x31, 0xc0, 0x8e, 0xd8, 0xbe, 0x15, 0x7c], // ds = 0; si = the message
        &[0xac, 0x84, 0xc0, 0x74, 0x06],             // load a character; halt at the end
        &[0xba, 0xf8, 0x03, 0xee, 0xeb, 0xf5],       // write it; repeat
        &[0xf4, 0xeb, 0xfd],                         // halt
    ];
    let mut disk = code.concat();
    disk.extend(format!("{message}\r\n").bytes());
    disk.resize(510, 0);
    disk.extend([0x55, 0xaa]);
    disk.resize(4 << 20, 0);
    disk
}
