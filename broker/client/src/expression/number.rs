//! Compares decimal numbers by their digits, so that none is rounded.

use std::cmp::Ordering;

pub(super) struct Number<'a> {
    /// -1, 0 or 1.
    sign: i8,
    /// The power of ten by which the digits, after a point, are multiplied.
    exponent: i64,
    /// From the first to the last that is not 0. They may include the point.
    digits: &'a str,
}

impl<'a> Number<'a> {
    /// Reads JSON's numbers, also with leading zeros.
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
        let (mantissa, power) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
        if ![whole, fraction].iter().all(|it| !it.is_empty() && it.bytes().all(|it| it.is_ascii_digit())) {
            return None;
        }
        let digits = mantissa.trim_start_matches(['0', '.']);
        let skipped = mantissa.len() - digits.len();
        let zeros = skipped - usize::from(skipped > whole.len());
        let exponent = i64::from(power.parse::<i32>().ok()?) + whole.len() as i64 - zeros as i64;
        Some(Self {
            sign: if digits.is_empty() { 0 } else { sign },
            exponent,
            digits: digits.trim_end_matches(['0', '.']),
        })
    }

    pub(super) fn compare(&self, other: &Self) -> Ordering {
        let digits = |it: &Self| it.digits.bytes().filter(|it| *it != b'.');
        let magnitude = self.exponent.cmp(&other.exponent).then_with(|| digits(self).cmp(digits(other)));
        self.sign.cmp(&other.sign).then(match self.sign {
            0 => Ordering::Equal,
            1 => magnitude,
            _ => magnitude.reverse(),
        })
    }
}
