//! Translates the structure of a Java pattern: alternatives, groups, repetitions and anchors. Flags are
//! resolved here, and groups keep their numbers but lose their names.

use super::classes::{self, NOTHING};
use super::reader::Reader;
use super::{Groups, unsupported};

/// The pattern for `fancy-regex`, and its groups.
pub(super) fn translate(pattern: &str) -> Result<(String, Groups), String> {
    let mut translator = Translator { reader: Reader::new(pattern), groups: Groups::default() };
    let fragment = translator.alternatives(DEPTH_MAX)?;
    if translator.reader.peek().is_some() {
        return Err("unmatched closing `)`".to_owned());
    }
    Ok((fragment.text, translator.groups))
}

struct Translator {
    reader: Reader,
    /// The groups opened so far.
    groups: Groups,
}

/// A translated part of the pattern.
struct Fragment {
    text: String,
    can_be_empty: bool,
}

impl Fragment {
    fn consuming(text: impl Into<String>) -> Self {
        Self { text: text.into(), can_be_empty: false }
    }

    fn possibly_empty(text: impl Into<String>) -> Self {
        Self { text: text.into(), can_be_empty: true }
    }
}

impl Translator {
    /// Translates up to a `)` or the end. `depth` is the remaining nesting allowance.
    fn alternatives(&mut self, depth: usize) -> Result<Fragment, String> {
        let depth = depth.checked_sub(1).ok_or_else(|| unsupported("such deep nesting"))?;
        let mut all = self.sequence(depth)?;
        while self.reader.take_if('|') {
            let next = self.sequence(depth)?;
            all.text.extend(["|", &next.text]);
            all.can_be_empty |= next.can_be_empty;
        }
        Ok(all)
    }

    fn sequence(&mut self, depth: usize) -> Result<Fragment, String> {
        let mut all = Fragment::possibly_empty("");
        while let Some(next) = self.reader.peek().filter(|next| !matches!(next, '|' | ')')) {
            self.reader.take();
            let Some(atom) = self.atom(next, depth)? else { continue };
            let repeated = self.repetition(atom)?;
            all.text.push_str(&repeated.text);
            all.can_be_empty &= repeated.can_be_empty;
        }
        Ok(all)
    }

    /// Translates the atom that starts with `first`, already consumed. Returns `None` if it only sets flags.
    fn atom(&mut self, first: char, depth: usize) -> Result<Option<Fragment>, String> {
        let flags = self.reader.flags;
        Ok(Some(match first {
            '(' => return self.group(depth),
            '[' => Fragment::consuming(classes::render(&classes::bracketed(&mut self.reader, depth)?)),
            '\\' => self.escape()?,
            '.' if flags.dot_all => Fragment::consuming("(?s:.)"),
            '.' if flags.unix_lines => Fragment::consuming(r"[^\n]"),
            '.' => Fragment::consuming(r"[^\n\r\x{85}\x{2028}\x{2029}]"),
            '^' if !flags.multiline => Fragment::possibly_empty(r"\A"),
            '^' => Fragment::possibly_empty(if flags.unix_lines { UNIX_LINE_START } else { LINE_START }),
            '$' if !flags.multiline => {
                Fragment::possibly_empty(if flags.unix_lines { UNIX_END } else { END })
            }
            '$' => Fragment::possibly_empty(if flags.unix_lines { UNIX_LINE_END } else { LINE_END }),
            '*' | '+' | '?' => return Err(format!("dangling `{first}`")),
            '{' => return Err(unsupported("a repetition count that follows nothing repeatable")),
            _ => self.literal(first),
        }))
    }

    fn literal(&self, char: char) -> Fragment {
        Fragment::consuming(classes::render(&classes::single(char, self.reader.flags)))
    }

    fn repetition(&mut self, atom: Fragment) -> Result<Fragment, String> {
        let (min, max) = match self.reader.peek() {
            Some('?') => (0, Some(1)),
            Some('*') => (0, None),
            Some('+') => (1, None),
            Some('{') => self.counts().ok_or("illegal repetition count")?,
            _ => return Ok(atom),
        };
        self.reader.take();
        // Java leaves a loop after an empty iteration. The engine does the same only in an unbounded loop,
        // and only when it backtracks, which the look-ahead forces.
        if atom.can_be_empty && (min > 1 || max.is_some_and(|max| max > 1)) {
            return Err(unsupported("counted repetition of something that can be empty"));
        }
        let look_ahead =
            if atom.can_be_empty { format!("(?:(?!{NOTHING})|{NOTHING})") } else { String::new() };
        let max = max.map(|max| max.to_string()).unwrap_or_default();
        let greedy = format!("(?:{}{look_ahead}){{{min},{max}}}", atom.text);
        let text = if self.reader.take_if('?') {
            format!("{greedy}?")
        } else if self.reader.take_if('+') {
            // Java does not backtrack into an earlier iteration either.
            format!("(?>(?>{}{look_ahead}){{{min},{max}}})", atom.text)
        } else {
            greedy
        };
        Ok(Fragment { text, can_be_empty: atom.can_be_empty || min == 0 })
    }

    /// `{n}`, `{n,}` or `{n,m}`. The closing brace is not taken.
    fn counts(&mut self) -> Option<(u32, Option<u32>)> {
        self.reader.take();
        self.reader.peek_raw(0).filter(char::is_ascii_digit)?;
        let count = |reader: &mut Reader| reader.number(10, usize::MAX, i32::MAX.unsigned_abs());
        let min = count(&mut self.reader)?;
        let max = if self.reader.take_if(',') { count(&mut self.reader) } else { Some(min) };
        (self.reader.peek() == Some('}') && max.is_none_or(|max| min <= max)).then_some((min, max))
    }

    fn group(&mut self, depth: usize) -> Result<Option<Fragment>, String> {
        let outer_flags = self.reader.flags;
        let Some(opening) = self.group_opening()? else { return Ok(None) };
        let inner = self.alternatives(depth)?;
        if !self.reader.take_if(')') {
            return Err("unclosed group".to_owned());
        }
        self.reader.flags = outer_flags;
        let can_be_empty = inner.can_be_empty || opening.ends_with(['=', '!']);
        Ok(Some(Fragment { text: format!("{opening}{})", inner.text), can_be_empty }))
    }

    /// `None` for `(?flags)`, which holds until the end of the enclosing group.
    fn group_opening(&mut self) -> Result<Option<&'static str>, String> {
        if !self.reader.take_if('?') {
            self.groups.count += 1;
            return Ok(Some("("));
        }
        let Some(kind @ ('=' | '!' | '>' | '<')) = self.reader.peek_raw(0) else {
            return Ok(self.flags()?.then_some("(?:"));
        };
        self.reader.take();
        Ok(Some(match kind {
            '=' => "(?=",
            '!' => "(?!",
            '>' => "(?>",
            _ if self.reader.take_if('=') => "(?<=",
            _ if self.reader.take_if('!') => "(?<!",
            _ => {
                let name = self.group_name()?;
                self.groups.count += 1;
                if self.groups.numbers_by_name.insert(name.clone(), self.groups.count).is_some() {
                    return Err(format!("two groups are named `{name}`"));
                }
                "("
            }
        }))
    }

    /// Consumes a group name and the `>` after it.
    fn group_name(&mut self) -> Result<String, String> {
        let mut name = String::new();
        loop {
            match self.reader.take() {
                Some('>') if !name.is_empty() => return Ok(name),
                Some(letter) if letter.is_ascii_alphabetic() => name.push(letter),
                Some(digit) if digit.is_ascii_digit() && !name.is_empty() => name.push(digit),
                _ => return Err("a group name must be a letter followed by letters and digits".to_owned()),
            }
        }
    }

    /// Parses inline flags. Returns whether they end with `:`, which opens a group.
    fn flags(&mut self) -> Result<bool, String> {
        let mut is_on = true;
        loop {
            let next = self.reader.take();
            let flags = &mut self.reader.flags;
            match next {
                Some(end @ (':' | ')')) => return Ok(end == ':'),
                Some('-') if is_on => is_on = false,
                Some('i') => flags.case_insensitive = is_on,
                Some('u') => flags.unicode_case = is_on,
                Some('U') => (flags.unicode_classes, flags.unicode_case) = (is_on, is_on),
                Some('m') => flags.multiline = is_on,
                Some('s') => flags.dot_all = is_on,
                Some('d') => flags.unix_lines = is_on,
                Some('x') => flags.comments = is_on,
                Some('c') => return Err(unsupported("`(?c)`")),
                _ => return Err("unknown group type or flag after `(?`".to_owned()),
            }
        }
    }

    /// Translates an escape whose backslash has been consumed.
    fn escape(&mut self) -> Result<Fragment, String> {
        let letter = self.reader.take_raw().ok_or("trailing backslash")?;
        if let Some(set) = classes::predefined(&mut self.reader, letter)? {
            return Ok(Fragment::consuming(classes::render(&set)));
        }
        Ok(match letter {
            'A' => Fragment::possibly_empty(r"\A"),
            'z' => Fragment::possibly_empty(r"\z"),
            'Z' => Fragment::possibly_empty(if self.reader.flags.unix_lines { UNIX_END } else { END }),
            'b' if self.reader.peek_raw(0) == Some('{') => return Err(unsupported(r"`\b{g}`")),
            'b' | 'B' => {
                let word = classes::render(&classes::word(self.reader.flags));
                let (after_word, after_other) = if letter == 'b' { ('!', '=') } else { ('=', '!') };
                let text = format!("(?:(?<={word})(?{after_word}{word})|(?<!{word})(?{after_other}{word}))");
                Fragment::possibly_empty(text)
            }
            'R' => Fragment::consuming(r"(?:\r\n|[\n-\r\x{85}\x{2028}\x{2029}])"),
            'G' | 'X' => return Err(unsupported(&format!(r"`\{letter}`"))),
            'k' if self.reader.take_if('<') => {
                let name = self.group_name()?;
                let number = self.groups.numbers_by_name.get(&name);
                self.back_reference(*number.ok_or_else(|| format!("no group is named `{name}`"))?)?
            }
            '1'..='9' => {
                let mut number = letter as usize - '0' as usize;
                // A further digit belongs to the number only if that group exists.
                while let Some(digit) = self.reader.peek().and_then(|next| next.to_digit(10))
                    && number * 10 + digit as usize <= self.groups.count
                {
                    number = number * 10 + digit as usize;
                    self.reader.take();
                }
                self.back_reference(number)?
            }
            _ => {
                let char = self.reader.escaped_char(letter)?;
                self.literal(char)
            }
        })
    }

    fn back_reference(&self, number: usize) -> Result<Fragment, String> {
        let flags = self.reader.flags;
        if number > self.groups.count {
            return Err(unsupported("a back reference to a later or missing group"));
        }
        if flags.case_insensitive && flags.unicode_case {
            return Err(unsupported("a back reference under `(?iu)`"));
        }
        let flag = if flags.case_insensitive { "i" } else { "" };
        Ok(Fragment::possibly_empty(format!(r"(?{flag}:\{number})")))
    }
}

/// The engine allows 64 levels, and a repeated group becomes up to three.
const DEPTH_MAX: usize = 20;

/// `$`: at the end, or before a final line terminator. `\r\n` is one terminator.
pub(super) const END: &str = r"(?:\z|(?=(?:\r\n|(?<!\r)\n|[\r\x{85}\x{2028}\x{2029}])\z))";
const UNIX_END: &str = r"(?=\n?\z)";
const LINE_END: &str = r"(?:\z|(?=(?<!\r)\n|[\r\x{85}\x{2028}\x{2029}]))";
const UNIX_LINE_END: &str = r"(?![^\n])";
/// `^` with `(?m)` never matches at the end of the input.
const LINE_START: &str = r"(?!\z)(?:\A|(?<=[\n\x{85}\x{2028}\x{2029}])|(?<=\r)(?!\n))";
const UNIX_LINE_START: &str = r"(?!\z)(?<![^\n])";
