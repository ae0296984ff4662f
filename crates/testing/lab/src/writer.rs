//! A guest that writes numbered records to its disk and reports each on its serial port. Its
//! source, `writer/writer.S`, describes the output.

const BOOT_SECTOR: &[u8] = include_bytes!("writer/writer.bin");
/// The offset of the pause between two writes.
const TICKS_AT: usize = 508;

/// The guest's boot sector, with this many timer ticks of 55 ms between two writes.
pub fn boot_sector(ticks: u8) -> Vec<u8> {
    let mut sector = BOOT_SECTOR.to_vec();
    sector[TICKS_AT] = ticks;
    sector
}

/// The sectors of the completed writes in a part of the serial log.
pub fn sectors(log: &str) -> Vec<u32> {
    let sector = |line: &str| u32::from_str_radix(line, 16).ok().filter(|_| line.len() == 8);
    log.lines().filter_map(sector).collect()
}
