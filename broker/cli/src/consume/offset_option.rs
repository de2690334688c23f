//! Parses the `-o` option.

use super::bounds::{Bound, Start};
use crate::time::{now_ms, parse_time};

pub(super) fn parse(text: &str) -> Result<Bound, String> {
    let number = |digits: &str| digits.parse::<i64>().ok().filter(|number| *number >= 0);
    let time = |text: &str| parse_time(text, now_ms());
    let start = match text {
        "beginning" | "earliest" | "start" | "oldest" => Start::Beginning,
        "end" | "latest" | "newest" => Start::End,
        // rpk's range from the beginning to the current end. No record is as late as this.
        ":end" => return Ok(Bound::Until(i64::MAX)),
        _ => match text.split_once('@') {
            Some(("s" | "", text)) => Start::Since(time(text)?),
            Some(("e", text)) => return Ok(Bound::Until(time(text)?)),
            _ => match (number(text), text.strip_prefix('-').and_then(number)) {
                (Some(offset), _) => Start::At(offset),
                (_, Some(count)) => Start::BeforeEnd(count),
                _ => Start::Since(
                    time(text).map_err(|_| "expected beginning, end, OFFSET, -N, s@TIME or e@TIME")?,
                ),
            },
        },
    };
    Ok(Bound::Start(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_use_kcat_syntax() {
        let starts = |text, start| assert_eq!(parse(text), Ok(Bound::Start(start)), "{text}");
        starts("beginning", Start::Beginning);
        starts("earliest", Start::Beginning);
        starts("end", Start::End);
        starts("latest", Start::End);
        starts("0", Start::At(0));
        starts("42", Start::At(42));
        starts("-5", Start::BeforeEnd(5));
        starts("s@1700000000000", Start::Since(1_700_000_000_000));
        for text in ["s@1700000000", "@1700000000000", "s@2023-11-14T22:13:20Z", "2023-11-14 22:13:20Z"] {
            starts(text, Start::Since(1_700_000_000_000));
        }
        assert_eq!(parse("e@5"), Ok(Bound::Until(5)));
        for text in ["", "-", "--5", "5-", "s@", "s@-1", "s@x", "x@5", "stored", "1.5", "9223372036854775808"]
        {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
