//! Java's character classes as explicit sets of characters, so that no flag or class syntax of the target
//! engine can change their meaning.

use std::sync::LazyLock;

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

use super::reader::{Flags, Reader};
use super::unsupported;

/// Parses a class whose `[` has been consumed. `depth` is the remaining nesting allowance.
pub(super) fn bracketed(reader: &mut Reader, depth: usize) -> Result<ClassUnicode, String> {
    let is_negated = reader.peek_raw(0) == Some('^') && reader.take_if('^');
    let mut set = members(reader, depth)?;
    reader.take();
    if is_negated {
        set.negate();
    }
    Ok(set)
}

/// Parses up to the closing bracket, which is not consumed.
fn members(reader: &mut Reader, depth: usize) -> Result<ClassUnicode, String> {
    let depth = depth.checked_sub(1).ok_or_else(|| unsupported("such deep nesting"))?;
    let mut set: Option<ClassUnicode> = None;
    loop {
        let next = reader.peek().ok_or("unclosed character class")?;
        // A `]` in first position is a member.
        if let Some(set) = set.take_if(|_| next == ']') {
            return Ok(set);
        }
        reader.take();
        let member = match next {
            '[' => bracketed(reader, depth)?,
            '&' if reader.take_if('&') => {
                let (left, right) =
                    set.as_mut().zip(right_operand(reader, depth)?).ok_or_else(lone_operator)?;
                left.intersect(&right);
                continue;
            }
            '&' if reader.flags.comments => return Err(unsupported("a single `&` in a class under `(?x)`")),
            _ => range(reader, next)?,
        };
        set.get_or_insert_with(ClassUnicode::empty).union(&member);
    }
}

fn right_operand(reader: &mut Reader, depth: usize) -> Result<Option<ClassUnicode>, String> {
    let mut set: Option<ClassUnicode> = None;
    loop {
        let member = match reader.peek() {
            Some('&') if reader.peek_raw(1) != Some('&') => return Err(lone_operator()),
            Some(']' | '&') => return Ok(set),
            _ if reader.take_if('[') => bracketed(reader, depth)?,
            _ => members(reader, depth)?,
        };
        set.get_or_insert_with(ClassUnicode::empty).union(&member);
    }
}

fn lone_operator() -> String {
    unsupported("`&&` without an operand on each side")
}

/// Parses one character, range or predefined class whose first character has been consumed.
fn range(reader: &mut Reader, first: char) -> Result<ClassUnicode, String> {
    let mut low = first;
    if first == '\\' {
        let letter = reader.take_raw().ok_or("unclosed character class")?;
        // At either end of a range, `\v` is the vertical tab.
        let is_vertical_tab = letter == 'v' && reader.peek_raw(0) == Some('-');
        if !is_vertical_tab && let Some(set) = predefined(reader, letter)? {
            return Ok(set);
        }
        low = reader.escaped_char(letter)?;
    }
    if reader.peek() != Some('-') || matches!(reader.peek_raw(1), Some('[' | ']')) {
        return Ok(single(low, reader.flags));
    }
    reader.take();
    let high = match reader.take() {
        Some('\\') => reader.take_raw().map(|letter| reader.escaped_char(letter)).transpose()?,
        other => other,
    };
    let high = high.filter(|high| low <= *high).ok_or("illegal character range")?;
    Ok(with_other_cases(low, high, reader.flags))
}

/// The set that a literal character matches.
pub(super) fn single(char: char, flags: Flags) -> ClassUnicode {
    let upper = if flags.case_insensitive && flags.unicode_case { simple_upper(char) } else { char };
    let folded = if upper == char { char } else { simple_lower(upper) };
    let mut set = with_other_cases(folded, folded, flags);
    set.push(ClassUnicodeRange::new(char, char));
    set
}

/// Java ignores case by comparing the input's upper case, and the lower case of that, with the range.
fn with_other_cases(low: char, high: char, flags: Flags) -> ClassUnicode {
    static CASED: LazyLock<Vec<[char; 3]>> = LazyLock::new(|| {
        let cases = |char| [char, simple_upper(char), simple_lower(simple_upper(char))];
        ('A'..=CASED_MAX).map(cases).filter(|[char, upper, lower]| char != upper || char != lower).collect()
    });
    let mut ranges = vec![ClassUnicodeRange::new(low, high)];
    if flags.case_insensitive {
        let candidates = CASED.iter().take_while(|[char, ..]| flags.unicode_case || char.is_ascii());
        let matching = candidates.filter(|cases| cases.iter().any(|case| (low..=high).contains(case)));
        ranges.extend(matching.map(|[char, ..]| ClassUnicodeRange::new(*char, *char)));
    }
    ClassUnicode::new(ranges)
}

fn simple_upper(char: char) -> char {
    let mut upper = char.to_uppercase();
    if upper.len() == 1 { upper.next().unwrap_or(char) } else { char }
}

fn simple_lower(char: char) -> char {
    char.to_lowercase().next().unwrap_or(char)
}

/// Parses `\d`, `\p{Alpha}` and the like, after the backslash and `letter`. Returns `None` for any other
/// escape.
pub(super) fn predefined(reader: &mut Reader, letter: char) -> Result<Option<ClassUnicode>, String> {
    let is_unicode = reader.flags.unicode_classes;
    let mut set = match letter.to_ascii_lowercase() {
        'd' => known(if is_unicode { r"\d" } else { "0-9" }),
        's' => known(if is_unicode { r"\s" } else { "[:space:]" }),
        'w' => word(reader.flags),
        'h' => known(r" \t\xA0\u1680\u180E\u2000-\u200A\u202F\u205F\u3000"),
        'v' => known(r"\n-\r\x85\u2028\u2029"),
        'p' => {
            let name = property_name(reader).ok_or(r"`\p` needs a name in braces")?;
            property(&name, reader.flags)?
        }
        _ => return Ok(None),
    };
    if letter.is_ascii_uppercase() {
        set.negate();
    }
    Ok(Some(set))
}

pub(super) fn word(flags: Flags) -> ClassUnicode {
    known(if flags.unicode_classes { r"\w" } else { "[:word:]" })
}

fn property_name(reader: &mut Reader) -> Option<String> {
    if !reader.take_if('{') {
        return reader.take().map(String::from);
    }
    let mut name = String::new();
    loop {
        match reader.take_raw()? {
            '}' => return Some(name),
            char => name.push(char),
        }
    }
}

fn property(name: &str, flags: Flags) -> Result<ClassUnicode, String> {
    let block = || unsupported(&format!(r"the Unicode block `\p{{{name}}}`"));
    let found = if let Some((key, value)) = name.split_once('=') {
        match key.to_ascii_lowercase().as_str() {
            "sc" | "script" => script(value),
            "gc" | "general_category" => category(value, flags),
            "blk" | "block" => return Err(block()),
            _ => None,
        }
    } else if name.starts_with("In") {
        return Err(block());
    } else if let Some(name) = name.strip_prefix("Is") {
        let binary = BINARY.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        let binary = binary.map(|(_, members)| cased(members, flags));
        binary
            .or_else(|| unicode_posix(name, flags))
            .or_else(|| category(name, flags))
            .or_else(|| script(name))
    } else {
        unicode_posix(name, flags).filter(|_| flags.unicode_classes).or_else(|| category(name, flags))
    };
    found.ok_or_else(|| format!(r"the character property `\p{{{name}}}` is unknown or not supported"))
}

fn unicode_posix(name: &str, flags: Flags) -> Option<ClassUnicode> {
    let (_, _, members) = POSIX.iter().find(|(known, ..)| known.eq_ignore_ascii_case(name))?;
    Some(cased(members, flags))
}

/// The names that Java looks up with their exact case.
fn category(name: &str, flags: Flags) -> Option<ClassUnicode> {
    let posix = POSIX.iter().map(|(name, ascii, _)| (*name, *ascii));
    if let Some((_, members)) = posix.chain(OTHER.iter().copied()).find(|(known, _)| *known == name) {
        return Some(cased(members, flags));
    }
    let is_category = CATEGORIES.split(' ').any(|known| known == name);
    is_category.then(|| cased(&format!(r"\p{{gc={name}}}"), flags))
}

fn script(name: &str) -> Option<ClassUnicode> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_');
    is_plain.then(|| parse(&format!(r"\p{{sc={name}}}")))?
}

/// With `(?i)`, a class of one letter case stands for all cases.
fn cased(members: &str, flags: Flags) -> ClassUnicode {
    known(match members {
        _ if !flags.case_insensitive => members,
        "a-z" | "A-Z" => "a-zA-Z",
        r"\p{gc=Lu}" | r"\p{gc=Ll}" | r"\p{gc=Lt}" => r"\p{gc=LC}",
        r"\p{Lowercase}" | r"\p{Uppercase}" | r"\p{Lt}" => r"\p{Lowercase}\p{Uppercase}\p{Lt}",
        _ => members,
    })
}

/// Builds a set from class members in the syntax of `regex-syntax`.
fn known(members: &str) -> ClassUnicode {
    parse(members).expect("the classes in this file are valid")
}

fn parse(members: &str) -> Option<ClassUnicode> {
    match regex_syntax::parse(&format!("[{members}]")).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(set)) => Some(set),
        HirKind::Literal(literal) => {
            let chars = std::str::from_utf8(&literal.0).ok()?.chars();
            Some(ClassUnicode::new(chars.map(|char| ClassUnicodeRange::new(char, char))))
        }
        _ => None,
    }
}

/// Renders the set in the syntax of the target engine.
pub(super) fn render(set: &ClassUnicode) -> String {
    let escaped = |char: char| format!(r"\x{{{:X}}}", u32::from(char));
    match set.ranges() {
        [] => NOTHING.to_owned(),
        [only] if only.start() == only.end() => escaped(only.start()),
        ranges => {
            let ranges = ranges.iter().map(|range| [escaped(range.start()), escaped(range.end())].join("-"));
            format!("[{}]", ranges.collect::<String>())
        }
    }
}

/// Matches no character.
pub(super) const NOTHING: &str = r"[^\x{0}-\x{10FFFF}]";
/// No later character has another case.
const CASED_MAX: char = '\u{1E943}';

const CATEGORIES: &str =
    "C Cc Cf Cn Co L LC Ll Lm Lo Lt Lu M Mc Me Mn N Nd Nl No P Pc Pd Pe Pf Pi Po Ps S Sc Sk Sm So Z Zl Zp Zs";

/// Name, members by default, and members with `(?U)` or the prefix `Is`.
const POSIX: &[(&str, &str, &str)] = &[
    ("Alnum", "[:alnum:]", r"\p{Alphabetic}\d"),
    ("Alpha", "[:alpha:]", r"\p{Alphabetic}"),
    ("Blank", "[:blank:]", r"\p{Zs}\t"),
    ("Cntrl", "[:cntrl:]", r"\p{Cc}"),
    ("Digit", "0-9", r"\d"),
    ("Graph", "[:graph:]", r"^\p{Z}\p{Cc}\p{Cn}"),
    ("Lower", "a-z", r"\p{Lowercase}"),
    ("Print", "[:print:]", r"^\p{Zl}\p{Zp}\p{Cc}\p{Cn}"),
    ("Punct", "[:punct:]", r"\p{P}"),
    ("Space", "[:space:]", r"\s"),
    ("Upper", "A-Z", r"\p{Uppercase}"),
    ("XDigit", "[:xdigit:]", r"\d\p{Hex_Digit}"),
];

/// The names that need the prefix `Is`.
const BINARY: &[(&str, &str)] = &[
    ("Alphabetic", r"\p{Alphabetic}"),
    ("Assigned", r"\P{Cn}"),
    ("Control", r"\p{Cc}"),
    ("Hex_Digit", r"\d\p{Hex_Digit}"),
    ("HexDigit", r"\d\p{Hex_Digit}"),
    ("Ideographic", r"\p{Ideographic}"),
    ("Join_Control", r"\p{Join_Control}"),
    ("JoinControl", r"\p{Join_Control}"),
    ("Letter", r"\p{L}"),
    ("Lowercase", r"\p{Lowercase}"),
    ("Punctuation", r"\p{P}"),
    ("Titlecase", r"\p{Lt}"),
    ("Uppercase", r"\p{Uppercase}"),
    ("White_Space", r"\s"),
    ("WhiteSpace", r"\s"),
    ("Word", r"\w"),
];

const OTHER: &[(&str, &str)] = &[
    ("all", r"\x00-\x{10FFFF}"),
    ("ASCII", r"\x00-\x7F"),
    ("L1", r"\x00-\xFF"),
    ("LD", r"\p{L}\d"),
    ("javaAlphabetic", r"\p{Alphabetic}"),
    ("javaDefined", r"\P{Cn}"),
    ("javaDigit", r"\d"),
    ("javaIdeographic", r"\p{Ideographic}"),
    ("javaISOControl", r"\p{Cc}"),
    ("javaLetter", r"\p{L}"),
    ("javaLetterOrDigit", r"\p{L}\d"),
    ("javaLowerCase", r"\p{Lowercase}"),
    ("javaSpaceChar", r"\p{Z}"),
    ("javaTitleCase", r"\p{Lt}"),
    ("javaUpperCase", r"\p{Uppercase}"),
    ("javaWhitespace", r"\t-\r\x1C-\x1F[\p{Z}--\xA0\u2007\u202F]"),
];
