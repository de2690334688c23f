//! Java's replacement texts: `$1` and `${name}` insert a group, a backslash quotes a character.

use super::{Groups, JavaRegex};

/// A replacement that was checked against the groups of its pattern. Java checks it only when it is used.
#[derive(Clone, Debug)]
pub(in crate::access) struct Replacement(Vec<Part>);

#[derive(Clone, Copy, Debug)]
enum Part {
    Char(char),
    Group(usize),
}

/// What `$4` means if the pattern has some groups, but fewer than four.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::access) enum MissingGroup {
    Invalid,
    Literal,
}

impl Replacement {
    pub(in crate::access) fn parse(
        text: &str,
        regex: &JavaRegex,
        missing: MissingGroup,
    ) -> Result<Self, String> {
        let invalid = |cause: &str| format!("replacement `{text}`: {cause}");
        let mut parts = Vec::new();
        let mut chars = text.chars();
        while let Some(char) = chars.next() {
            parts.push(match char {
                '\\' => Part::Char(chars.next().ok_or_else(|| invalid("trailing backslash"))?),
                '$' => {
                    let read = reference(chars.as_str(), &regex.groups, missing);
                    let (part, rest) = read.map_err(|cause| invalid(&cause))?;
                    chars = rest.chars();
                    part
                }
                _ => Part::Char(char),
            });
        }
        Ok(Self(parts))
    }

    /// A group that did not take part in the match is empty.
    pub(super) fn expand<'a>(&self, group: impl Fn(usize) -> Option<&'a str>, output: &mut String) {
        for part in &self.0 {
            match part {
                Part::Char(char) => output.push(*char),
                Part::Group(number) => output.push_str(group(*number).unwrap_or_default()),
            }
        }
    }
}

/// What a `$` followed by `text` stands for, and the rest of the text.
fn reference<'a>(text: &'a str, groups: &Groups, missing: MissingGroup) -> Result<(Part, &'a str), String> {
    if let Some((name, rest)) = text.strip_prefix('{').and_then(|text| text.split_once('}')) {
        let number = groups.numbers_by_name.get(name).ok_or_else(|| format!("no group is named `{name}`"))?;
        return Ok((Part::Group(*number), rest));
    }
    // The longest run of digits that is the number of a group.
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let numbers = (1..=digits).map_while(|length| {
        let number = text[..length].parse().ok().filter(|number| *number <= groups.count)?;
        Some((Part::Group(number), &text[length..]))
    });
    match numbers.last() {
        Some(found) => Ok(found),
        None if digits == 0 => {
            Err(r"`$` must be followed by a group; write `\$` for a dollar sign".to_owned())
        }
        None if missing == MissingGroup::Literal && groups.count > 0 => Ok((Part::Char('$'), text)),
        None => Err(format!("the pattern has no group {}", &text[..1])),
    }
}
