//! Numbers as JSON Schema compares them: `1.0` equals `1`. Integers of 64 bits are exact, and all other
//! numbers are rounded to a double.

use std::cmp::Ordering;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Number {
    Integer(i128),
    /// It has a fraction, or is too large for the other variant.
    Float(f64),
}

impl Number {
    /// Takes the text of a JSON number.
    pub(super) fn parse(text: &str) -> Self {
        let integer = text.parse::<i64>().map(i128::from).or_else(|_| text.parse::<u64>().map(i128::from));
        integer.map(Self::Integer).unwrap_or_else(|_| {
            let float: f64 = text.parse().expect("Rust reads every JSON number");
            let is_integer = float.fract() == 0.0 && float.abs() < 1e38;
            if is_integer { Self::Integer(float as i128) } else { Self::Float(float) }
        })
    }

    pub(super) fn is_integer(self) -> bool {
        self.as_f64().is_infinite() || self.as_f64().fract() == 0.0
    }

    pub(super) fn compare(self, other: Self) -> Ordering {
        match (self, other) {
            (Self::Integer(left), Self::Integer(right)) => left.cmp(&right),
            _ => self.as_f64().total_cmp(&other.as_f64()),
        }
    }

    /// Divides the decimal forms, because in binary 0.3 is no multiple of 0.1. The divisor is positive.
    pub(super) fn is_multiple_of(self, divisor: Self) -> bool {
        let (Some((digits, exponent)), Some((modulus, scale))) = (self.decimal(), divisor.decimal()) else {
            return false;
        };
        // The modulus has fewer than 64 factors of 2 or 5, so further powers of ten change nothing.
        let powers = 0..(exponent - scale).min(64);
        digits == 0 || exponent >= scale && powers.fold(digits % modulus, |rest, _| rest * 10 % modulus) == 0
    }

    /// The digits of the magnitude without trailing zeros, and their power of ten. `None` for infinity.
    fn decimal(self) -> Option<(u128, i32)> {
        let (mut digits, mut exponent) = match self {
            Self::Integer(it) if it.unsigned_abs() <= u64::MAX.into() => (it.unsigned_abs(), 0),
            _ => {
                let text = format!("{:e}", self.as_f64().abs());
                let (mantissa, exponent) = text.split_once('e')?;
                let digits = mantissa.replace('.', "");
                (digits.parse().ok()?, exponent.parse::<i32>().ok()? + 1 - digits.len() as i32)
            }
        };
        while digits > 0 && digits.is_multiple_of(10) {
            (digits, exponent) = (digits / 10, exponent + 1);
        }
        Some((digits, exponent))
    }

    fn as_f64(self) -> f64 {
        match self {
            Self::Integer(it) => it as f64,
            Self::Float(it) => it,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn multiples_are_decimal() {
        for (number, divisor, expected) in [
            ("0.3", "0.1", true),
            ("-19.99", "0.01", true),
            ("19.995", "0.01", false),
            ("1e308", "0.5", true),
            ("1e308", "0.123456789", false),
            ("1e30", "1e25", true),
            ("9007199254740993", "3", true),
            ("9007199254740993", "2", false),
            ("-0.0", "7", true),
            ("1e400", "1", false),
        ] {
            assert_eq!(Number::parse(number).is_multiple_of(Number::parse(divisor)), expected, "{number}");
        }
    }

    #[test]
    fn the_order_is_exact_for_integers_of_64_bits() {
        let ascending = "-1e400 -9223372036854775808 -0.5 0 1e-300 9007199254740992.0 9007199254740993 \
                         18446744073709551615 18446744073709551616 1e38 1e400";
        let numbers: Vec<_> = ascending.split(' ').map(Number::parse).enumerate().collect();
        for ((i, left), (j, right)) in numbers.iter().flat_map(|a| numbers.iter().map(move |b| (a, b))) {
            assert_eq!(left.compare(*right), i.cmp(j), "{left:?} {right:?}");
        }
    }
}
