//! The characters of a Java pattern, the flags in force, and the escapes that stand for one character.

use super::unsupported;

/// The inline flags, such as `(?i)`.
#[derive(Clone, Copy, Default)]
pub(super) struct Flags {
    pub(super) case_insensitive: bool,
    pub(super) unicode_case: bool,
    pub(super) unicode_classes: bool,
    pub(super) multiline: bool,
    pub(super) dot_all: bool,
    pub(super) unix_lines: bool,
    pub(super) comments: bool,
}

pub(super) struct Reader {
    /// The unread characters, in reverse order.
    rest: Vec<char>,
    pub(super) flags: Flags,
}

impl Reader {
    pub(super) fn new(pattern: &str) -> Self {
        Self { rest: without_quoting(pattern).chars().rev().collect(), flags: Flags::default() }
    }

    /// The next character that is significant: with `(?x)`, whitespace and comments are not.
    pub(super) fn peek(&mut self) -> Option<char> {
        while self.flags.comments {
            match self.rest.last()? {
                ' ' | '\t'..='\r' => _ = self.rest.pop(),
                '#' => {
                    let ends = if self.flags.unix_lines { "\n" } else { "\n\r\u{85}\u{2028}\u{2029}" };
                    while self.rest.pop_if(|char| !ends.contains(*char)).is_some() {}
                }
                _ => break,
            }
        }
        self.rest.last().copied()
    }

    pub(super) fn take(&mut self) -> Option<char> {
        self.peek()?;
        self.rest.pop()
    }

    pub(super) fn take_if(&mut self, wanted: char) -> bool {
        self.peek() == Some(wanted) && self.rest.pop().is_some()
    }

    /// The character `ahead` places after the next one, even if it is whitespace.
    pub(super) fn peek_raw(&self, ahead: usize) -> Option<char> {
        self.rest.iter().rev().nth(ahead).copied()
    }

    pub(super) fn take_raw(&mut self) -> Option<char> {
        self.rest.pop()
    }

    /// Takes digits for as long as their value stays within `max`, and at most `digits_max` of them.
    pub(super) fn number(&mut self, radix: u32, digits_max: usize, max: u32) -> Option<u32> {
        let mut value = None;
        for _ in 0..digits_max {
            let digit = self.peek().and_then(|char| char.to_digit(radix));
            let longer = digit.and_then(|digit| value.unwrap_or(0u32).checked_mul(radix)?.checked_add(digit));
            let Some(longer) = longer.filter(|longer| *longer <= max) else { break };
            self.rest.pop();
            value = Some(longer);
        }
        value
    }

    /// The character that a backslash followed by `letter` stands for. Both have been taken.
    pub(super) fn escaped_char(&mut self, letter: char) -> Result<char, String> {
        let code = match letter {
            '0' => self.number(8, 3, 0xff),
            'x' if self.take_if('{') => self.number(16, usize::MAX, 0x10_ffff).filter(|_| self.take_if('}')),
            'x' => self.hexadecimal(2),
            'u' => self.utf16(),
            'c' => self.take().map(|char| u32::from(char) ^ 64),
            'a' => Some(0x07),
            't' => Some(0x09),
            'n' => Some(0x0a),
            'v' => Some(0x0b),
            'f' => Some(0x0c),
            'r' => Some(0x0d),
            'e' => Some(0x1b),
            'N' => return Err(unsupported(r"`\N`")),
            _ if letter.is_ascii_alphanumeric() => None,
            _ => Some(letter.into()),
        };
        let code = code.ok_or_else(|| format!(r"invalid escape sequence `\{letter}`"))?;
        char::from_u32(code).ok_or_else(|| unsupported("an unpaired surrogate"))
    }

    fn hexadecimal(&mut self, digits: usize) -> Option<u32> {
        (0..digits).try_fold(0, |value, _| Some(value * 16 + self.take()?.to_digit(16)?))
    }

    fn utf16(&mut self) -> Option<u32> {
        let high = self.hexadecimal(4)?;
        if !(0xd800..0xdc00).contains(&high) || !self.take_if('\\') || !self.take_if('u') {
            return Some(high);
        }
        let low = self.hexadecimal(4)?.checked_sub(0xdc00).filter(|low| *low < 0x400);
        Some(low.map_or(high, |low| 0x1_0000 + ((high - 0xd800) << 10) + low))
    }
}

/// Replaces each `\Q...\E` by escapes. Java does this before parsing, so quoting also works inside a class.
fn without_quoting(pattern: &str) -> String {
    let mut output = String::new();
    let mut chars = pattern.chars();
    while let Some(char) = chars.next() {
        if char != '\\' {
            output.push(char);
        } else if let Some(quoted) = chars.as_str().strip_prefix('Q') {
            let (text, rest) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            for (index, char) in text.chars().enumerate() {
                match char {
                    // It must not extend a number that precedes the quotation.
                    '0'..='9' if index == 0 => output.push_str(r"\x3"),
                    _ if char.is_ascii() && !char.is_ascii_alphanumeric() => output.push('\\'),
                    _ => {}
                }
                output.push(char);
            }
            chars = rest.chars();
        } else {
            output.push(char);
            output.extend(chars.next());
        }
    }
    output
}
