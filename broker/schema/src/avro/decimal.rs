//! Converts between a decimal's bytes and its digits, without rounding.

/// Takes a big-endian integer in two's complement.
pub(super) fn print(bytes: &[u8], scale: usize) -> Option<String> {
    if is_too_long(bytes.len(), scale) {
        return None;
    }
    let is_negative = *bytes.first()? >= 0x80;
    // The magnitude in groups of nine digits, the lowest first.
    let mut groups: Vec<u64> = vec![0];
    for (index, byte) in bytes.iter().enumerate() {
        let mut carry =
            if is_negative { u64::from(!byte) + u64::from(index + 1 == bytes.len()) } else { (*byte).into() };
        for group in &mut groups {
            let sum = *group * 256 + carry;
            (*group, carry) = (sum % 1_000_000_000, sum / 1_000_000_000);
        }
        groups.extend((carry > 0).then_some(carry));
    }
    let digits: String = groups.iter().rev().map(|it| format!("{it:09}")).collect();
    let digits = format!("{:0>1$}", digits.trim_start_matches('0'), scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    Some(format!(
        "{}{whole}{}{fraction}",
        if is_negative { "-" } else { "" },
        if scale > 0 { "." } else { "" }
    ))
}

pub(super) fn is_too_long(bytes: usize, scale: usize) -> bool {
    bytes > BYTES_MAX || scale > SCALE_MAX
}

/// A number as it is written, such as `-12.50` or `1E+3`.
pub(super) struct Numeral<'a> {
    is_negative: bool,
    whole: &'a str,
    fraction: &'a str,
    exponent: i32,
}

impl<'a> Numeral<'a> {
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
        let is_valid = !mantissa.is_empty()
            && !fraction.is_empty()
            && whole.bytes().chain(fraction.bytes()).all(|it| it.is_ascii_digit());
        let exponent = exponent.parse().ok()?;
        is_valid.then(|| Self { is_negative: text.starts_with('-'), whole, fraction, exponent })
    }

    /// The inverse of [`print()`], in `size` bytes or else in the fewest. `None` if the number does not fit.
    pub(super) fn to_bytes(&self, precision: u32, scale: u32, size: Option<usize>) -> Option<Vec<u8>> {
        let digits = self.unscaled_digits(scale, DIGITS_MAX.min(precision as usize))?;
        let is_negative = self.is_negative && !digits.is_empty();
        // The lowest byte comes first. There is room for the sign, so the last carry can be dropped.
        let mut bytes = vec![0_u8; digits.len() / 2 + 1];
        for group in digits.as_bytes().chunks(16) {
            let value = group.iter().fold(0, |sum, digit| 10 * sum + i64::from(digit - b'0'));
            let factor = 10_i64.pow(group.len() as u32);
            let mut carry = if is_negative { -value } else { value };
            for byte in &mut bytes {
                let sum = i64::from(*byte) * factor + carry;
                (*byte, carry) = (sum as u8, sum >> 8);
            }
        }
        while matches!(bytes[..], [.., 0..=0x7f, 0] | [.., 0x80..=0xff, 0xff]) {
            bytes.pop();
        }
        let size = Some(size.unwrap_or(bytes.len())).filter(|it| (bytes.len()..=BYTES_MAX).contains(it))?;
        bytes.resize(size, if is_negative { 0xff } else { 0 });
        bytes.reverse();
        Some(bytes)
    }

    /// The digits of the number times ten to the power of `scale`, if that is an integer. Zero has none.
    fn unscaled_digits(&self, scale: u32, count_max: usize) -> Option<String> {
        let written = [self.whole, self.fraction].concat();
        let significant = written.trim_matches('0');
        if significant.is_empty() {
            return Some(String::new());
        }
        let point = self.whole.len() as i64 + i64::from(self.exponent) + i64::from(scale);
        let zeros = usize::try_from(point - written.trim_end_matches('0').len() as i64).ok()?;
        (significant.len() + zeros <= count_max).then(|| significant.to_owned() + &"0".repeat(zeros))
    }
}

/// The most work that reading a number takes. An exponent makes it independent of the text's length.
pub(super) fn cost(precision: u32) -> usize {
    DIGITS_MAX.min(precision as usize) / 4
}

/// The conversions take quadratic time. These limits allow PostgreSQL's 1,000 digits.
const BYTES_MAX: usize = 512;
const DIGITS_MAX: usize = 1_233;
const SCALE_MAX: usize = 1_000;
