//! Rewrites the spellings that Java and JavaScript share, but that the engine refuses or reads differently.

/// Returns the pattern in the engine's syntax.
pub(super) fn translate(pattern: &str) -> String {
    let plain = rewrite(pattern);
    let translated = jsonschema_regex::to_rust_regex(&plain).unwrap_or(plain.as_str().into());
    translated.replace(&format!("{FILLER}]"), "]")
}

fn rewrite(pattern: &str) -> String {
    let (tokens, mut out) = (tokens(pattern), String::new());
    let (mut rest, mut is_in_class) = (&tokens[..], false);
    // Where the current class starts in `out`, and how many open classes have `]` as their first character.
    let (mut class_start, mut bracket_depth) = (0, 0_usize);
    while let [first, ..] = *rest {
        match first {
            "[" if !is_in_class => class_start = out.len(),
            // As in Java, `[^]]` excludes a bracket. The translation would replace `[]` and `[^]`.
            "]" if is_in_class && matches!(&out[class_start..], "[" | "[^") => {
                out += FILLER;
                bracket_depth += 1;
            }
            "]" if !is_in_class => bracket_depth = bracket_depth.saturating_sub(1),
            // The translation takes the rest of such a class for text outside it.
            "." | "(" | ")" | "*" | "+" | "?" | "{" | "}" if bracket_depth > 0 && !is_in_class => out += r"\",
            _ => {}
        }
        let (count, text) = match *rest {
            // As in `[\w-.]`, where the hyphen cannot form a range.
            [_, "-", ..] if is_in_class && is_class_escape(first) => (2, format!(r"{first}\-")),
            ["-", next, ..] if is_in_class && is_class_escape(next) => (1, r"\-".to_owned()),
            // The engine takes these for word boundaries.
            [r"\<" | r"\>", ..] => (1, first[1..].to_owned()),
            _ if let Some(replacement) = without_surrogates(rest, is_in_class) => replacement,
            // In `[\x41-\x5A--_]`, the translation would start a range at the hyphens.
            [_, "-", end, "-", "-", ..] if is_in_class && matches!(end.get(..2), Some(r"\u" | r"\x")) => {
                (5, format!(r"{first}-{end}-\-"))
            }
            _ => (1, first.to_owned()),
        };
        is_in_class = first == "[" || is_in_class && first != "]";
        out += &text;
        rest = &rest[count..];
    }
    out
}

/// Returns how many tokens to replace, and with what. A pair is one character, and no string has half of one.
fn without_surrogates(tokens: &[&str], is_in_class: bool) -> Option<(usize, String)> {
    let unit = |index: usize| {
        let unit = u16::from_str_radix(tokens.get(index)?.strip_prefix(r"\u")?, 16).ok()?;
        (0xd800..0xe000).contains(&unit).then_some(unit)
    };
    let pair = |index| char::decode_utf16([unit(index)?, unit(index + 1)?]).next()?.ok();
    let is_lone = |index| unit(index).is_some() && pair(index).is_none();
    let is_range = is_in_class && matches!(*tokens, [start, "-", end, ..] if start != "[" && end != "]");
    match (is_lone(0), is_range.then(|| is_lone(2))) {
        (true, None) => Some((1, NOTHING.to_owned())),
        (true, Some(true)) => Some((3, NOTHING.to_owned())),
        (true, Some(false)) => Some((1, r"\uE000".to_owned())),
        (false, Some(true)) => Some((3, format!(r"{}-\uD7FF", tokens[0]))),
        (false, _) => Some((2, pair(0)?.to_string())),
    }
}

fn is_class_escape(token: &str) -> bool {
    matches!(token.as_bytes(), [b'\\', letter, ..] if b"dDsSwWpP".contains(letter))
}

/// Splits a pattern into characters and escapes.
fn tokens(mut rest: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    while !rest.is_empty() {
        let length = match rest.as_bytes() {
            [b'\\', b'p' | b'P' | b'u' | b'U' | b'x', b'{', ..] => rest.find('}').map(|at| at + 1),
            [b'\\', b'u', ..] => rest.char_indices().nth(6).map(|it| it.0),
            [b'\\', b'x', ..] => rest.char_indices().nth(4).map(|it| it.0),
            [b'\\', ..] => rest.char_indices().nth(2).map(|it| it.0),
            _ => rest.chars().next().map(char::len_utf8),
        };
        let (token, after) = rest.split_at(length.unwrap_or(rest.len()));
        tokens.push(token);
        rest = after;
    }
    tokens
}

/// Keeps a class from looking empty during the translation. Nobody else spells a bracket like this.
const FILLER: &str = r"\x{000005D}";
const NOTHING: &str = r"\P{Any}";
