//! Decodes one LZ4 block, in safe code.
//!
//! A block is a series of sequences: a token with two lengths, literal bytes, and the distance of a match in
//! the output so far. Most are short. Copying a fixed size for those, and overwriting the excess afterwards,
//! avoids the branches on their lengths, which no CPU predicts.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BlockError {
    Corrupt,
    OutputTooSmall,
}

const MATCH_BYTES_MIN: usize = 4;
/// A length with this value in the token continues in further bytes.
const LENGTH_CONTINUES: usize = 15;
const SHORT_LITERAL_BYTES: usize = 32;
const SHORT_MATCH_BYTES: usize = 64;
/// A short sequence has a token, a distance and up to two more bytes of lengths.
const SHORT_INPUT_BYTES: usize = SHORT_LITERAL_BYTES + 5;

/// Returns the size of the output. Bytes of `out` beyond it may be overwritten.
pub(super) fn decode(mut input: &[u8], out: &mut [u8]) -> Result<usize, BlockError> {
    let mut at = 0;
    loop {
        while let Some((consumed, end)) = short_sequence(input, out, at) {
            (input, at) = (&input[consumed..], end);
        }
        let token = usize::from(*input.split_off_first().ok_or(BlockError::Corrupt)?);
        let literal_bytes = length(token >> 4, &mut input)?;
        let literals = input.split_off(..literal_bytes).ok_or(BlockError::Corrupt)?;
        out.get_mut(at..at + literal_bytes).ok_or(BlockError::OutputTooSmall)?.copy_from_slice(literals);
        at += literal_bytes;
        if input.is_empty() {
            return Ok(at);
        }
        let distance;
        (distance, input) = input.split_first_chunk().ok_or(BlockError::Corrupt)?;
        let match_bytes = MATCH_BYTES_MIN + length(token & 15, &mut input)?;
        copy_match(out, at, u16::from_le_bytes(*distance).into(), match_bytes)?;
        at += match_bytes;
    }
}

/// Returns the input bytes consumed and the new end of the output. `None` if the sequence is long, invalid,
/// overlaps its match, or is near the end of either buffer.
#[inline(always)]
fn short_sequence(input: &[u8], out: &mut [u8], at: usize) -> Option<(usize, usize)> {
    let input: &[u8; SHORT_INPUT_BYTES] = input.first_chunk()?;
    let token = usize::from(input[0]);
    let (literal_bytes, literals_at) = match token >> 4 {
        LENGTH_CONTINUES => (LENGTH_CONTINUES + usize::from(input[1]), 2),
        bytes => (bytes, 1),
    };
    if literal_bytes > SHORT_LITERAL_BYTES {
        return None;
    }
    let distance_at = literals_at + literal_bytes;
    let distance = usize::from(u16::from_le_bytes([input[distance_at], input[distance_at + 1]]));
    let continues = usize::from(token & 15 == LENGTH_CONTINUES);
    let match_bytes = MATCH_BYTES_MIN + (token & 15) + continues * usize::from(input[distance_at + 2]);
    if match_bytes > SHORT_MATCH_BYTES || match_bytes > distance {
        return None;
    }
    let match_at = at + literal_bytes;
    let from = match_at.checked_sub(distance)?;
    let out = out.get_mut(..match_at + SHORT_MATCH_BYTES)?;
    out[at..][..SHORT_LITERAL_BYTES].copy_from_slice(&input[literals_at..][..SHORT_LITERAL_BYTES]);
    out.copy_within(from..from + SHORT_MATCH_BYTES, match_at);
    Some((distance_at + 2 + continues, match_at + match_bytes))
}

fn length(in_token: usize, input: &mut &[u8]) -> Result<usize, BlockError> {
    let (mut length, mut continues) = (in_token, in_token == LENGTH_CONTINUES);
    while continues {
        let byte = *input.split_off_first().ok_or(BlockError::Corrupt)?;
        (length, continues) = (length + usize::from(byte), byte == u8::MAX);
    }
    Ok(length)
}

fn copy_match(out: &mut [u8], mut at: usize, distance: usize, bytes: usize) -> Result<(), BlockError> {
    let from = at.checked_sub(distance).filter(|_| distance > 0).ok_or(BlockError::Corrupt)?;
    let out = out.get_mut(..at + bytes).ok_or(BlockError::OutputTooSmall)?;
    // A match that is longer than its distance repeats itself, so each copy doubles what is available.
    while at < out.len() {
        let step = (at - from).min(out.len() - at);
        out.copy_within(from..from + step, at);
        at += step;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Literals and matches of all lengths around the short ones, at all distances.
    fn content(rng: &mut fastrand::Rng) -> Vec<u8> {
        let mut content = vec![0];
        for _ in 0..rng.usize(..20) {
            let bytes_max = if rng.u8(..8) == 0 { 600 } else { 70 };
            content.extend((0..rng.usize(..bytes_max / 2)).map(|_| rng.u8(..)));
            let distance = rng.usize(1..=content.len().min(2 * bytes_max));
            (0..rng.usize(..bytes_max)).for_each(|_| content.push(content[content.len() - distance]));
        }
        content
    }

    #[test]
    fn intact_and_damaged_blocks_decode_as_in_another_implementation() {
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..2000 {
            let content = content(&mut rng);
            let mut block = lz4_flex::block::compress(&content);
            assert_eq!(decode(&block, &mut vec![0; content.len() - 1]), Err(BlockError::OutputTooSmall));
            for _ in 0..8 {
                // The fillings differ, so that no result can depend on what the buffer held before.
                let bytes = content.len() + rng.usize(..100);
                let (mut ours, mut theirs) = (vec![1; bytes], vec![2; bytes]);
                let expected =
                    lz4_flex::block::decompress_into(&block, &mut theirs).ok().map(|it| &theirs[..it]);
                assert_eq!(decode(&block, &mut ours).ok().map(|it| &ours[..it]), expected);
                let at = rng.usize(..block.len());
                match rng.u8(..8) {
                    0 => block.truncate(at + 1),
                    1 => block[at] = 0,
                    _ => block[at] = rng.u8(..),
                }
            }
        }
    }
}
