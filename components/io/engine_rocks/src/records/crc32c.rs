//! The CRC-32C (Castagnoli) that RocksDB's log has, eight bytes at a time ("slicing by 8"): a start checks the whole
//! log.

const POLYNOMIAL: u32 = 0x82f6_3b78;

/// What each byte comes to when up to seven bytes follow it.
static TABLES: [[u32; 256]; 8] = tables();

const fn shifted(crc: u32) -> u32 {
    if crc & 1 == 1 { (crc >> 1) ^ POLYNOMIAL } else { crc >> 1 }
}

const fn tables() -> [[u32; 256]; 8] {
    let mut tables = [[0; 256]; 8];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = byte as u32;
        let mut bit = 0;
        while bit < 8 {
            crc = shifted(crc);
            bit += 1;
        }
        let mut following = 0;
        while following < 8 {
            tables[following][byte] = crc;
            bit = 0;
            while bit < 8 {
                crc = shifted(crc);
                bit += 1;
            }
            following += 1;
        }
        byte += 1;
    }
    tables
}

/// The checksum of some bytes.
pub(super) fn crc32c(bytes: &[u8]) -> u32 {
    let (words, rest) = bytes.as_chunks::<8>();
    let of_words = words.iter().fold(u32::MAX, |crc, word| {
        let word = u64::from_le_bytes(*word) ^ u64::from(crc);
        (0..8).fold(0, |sum, place| sum ^ TABLES[7 - place][(word >> (8 * place)) as usize & 0xff])
    });
    !rest.iter().fold(of_words, |crc, byte| (crc >> 8) ^ TABLES[0][(crc as u8 ^ byte) as usize])
}

/// How many bits lie behind the only one in which two texts of so many bytes differ, when their checksums differ by
/// this; `None` when they differ in more. Of those, one in 16,000 looks like a single bit at 32 KiB, and fewer at less.
pub(super) fn bits_behind(difference: u32, bytes: usize) -> Option<usize> {
    // A difference in the last bit comes to the polynomial, and each bit behind an earlier one shifts it once more.
    std::iter::successors(Some(POLYNOMIAL), |crc| Some(shifted(*crc))).take(8 * bytes).position(|crc| crc == difference)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_is_castagnolis() {
        assert_eq!(crc32c(b""), 0);
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        assert_eq!(crc32c(&[0; 32]), 0x8a91_36aa);
        assert_eq!(crc32c(&(0..32).collect::<Vec<u8>>()), 0x46dd_794e);
    }

    #[test]
    fn every_single_bit_is_found() {
        let sound: Vec<u8> = (0..100).collect();
        let behind = |bits: &[usize]| {
            let mut bytes = sound.clone();
            bits.iter().for_each(|bit| bytes[bit / 8] ^= 1 << (bit % 8));
            bits_behind(crc32c(&bytes) ^ crc32c(&sound), bytes.len())
        };
        assert!((0..800).all(|bit| behind(&[bit]) == Some(799 - bit)));
        assert!((1..800).all(|bit| behind(&[0, bit]).is_none()) && behind(&[]).is_none());
    }
}
