//! The types and functions of a crate, read from code that rustfmt has formatted.

use crate::source::{closing, identifiers, occurrences};

#[derive(Default)]
pub(crate) struct Items<'a> {
    pub(crate) types: Vec<Type<'a>>,
    /// The name and the definition of each type alias.
    pub(crate) aliases: Vec<(&'a str, &'a str)>,
    pub(crate) functions: Vec<Function<'a>>,
}

pub(crate) struct Type<'a> {
    pub(crate) path: &'a str,
    pub(crate) name: &'a str,
    /// The fields of a struct, or the variants of an enum.
    pub(crate) fields: Vec<Field<'a>>,
}

pub(crate) struct Field<'a> {
    /// Whether it has any form of `pub`.
    pub(crate) is_visible: bool,
    pub(crate) declared_type: &'a str,
}

pub(crate) struct Function<'a> {
    pub(crate) path: &'a str,
    /// The type of its `impl` block, or else its own name.
    pub(crate) owner: &'a str,
    pub(crate) is_visible: bool,
    pub(crate) result: &'a str,
}

impl<'a> Items<'a> {
    pub(crate) fn read(&mut self, path: &'a str, code: &'a str) {
        let (mut at, mut owner, mut tests_end) = (0, ("", 0), 0);
        for line in code.split_inclusive('\n') {
            let (is_visible, item) = without_visibility(line.trim_ascii_start());
            let rest = &code[at + line.len() - item.len()..];
            let keyword = &item[..item.bytes().take_while(u8::is_ascii_lowercase).count()];
            let after = &rest[keyword.len()..];
            match keyword {
                _ if at < tests_end => {}
                "mod" | "impl" | "fn" if code[..at].ends_with("#[cfg(test)]\n") => {
                    let open = code.len() - rest.len() + until(rest, b"{;").len();
                    tests_end = closing(code, open);
                }
                "struct" | "enum" if after.starts_with(' ') => {
                    self.types.push(read_type(path, rest, is_visible));
                }
                "type" if after.starts_with(' ') => self.aliases.push((name(after), until(after, b";"))),
                "impl" if after.starts_with([' ', '<']) => {
                    let header = until(after, b"{;");
                    let open = code.len() - after.len() + header.len();
                    if let Some(name) = implemented(header).filter(|_| code[open..].starts_with('{')) {
                        owner = (identifiers(name).last().unwrap_or(name), closing(code, open));
                    }
                }
                "fn" | "async" | "const" | "unsafe" => {
                    if let Some(start) = occurrences(item, "fn ").next().map(|start| &rest[start + 2..]) {
                        let parameters = until(start, b"-{;");
                        let result = until(&start[parameters.len()..], b"{;");
                        let owner = if at < owner.1 { owner.0 } else { name(start) };
                        self.functions.push(Function { path, owner, is_visible, result });
                    }
                }
                _ => {}
            }
            at += line.len();
        }
    }
}

fn read_type<'a>(path: &'a str, item: &'a str, is_visible: bool) -> Type<'a> {
    let (is_enum, header) = (item.starts_with("enum"), until(item, b"{(;"));
    let mut fields = Vec::new();
    let mut rest = &item[header.len()..];
    while rest.starts_with(['{', '(', ',']) {
        let mut text = rest[1..].trim_start();
        while let Some(attribute) = text.strip_prefix("#[") {
            text = attribute.get(until(attribute, b"]").len() + 1..).unwrap_or_default().trim_start();
        }
        let field = until(text, b",})");
        rest = &text[field.len()..];
        let (is_pub, field) = without_visibility(field);
        let declared_type = field.split_once(": ").filter(|_| !is_enum).map_or(field, |(_, it)| it).trim();
        if !field.is_empty() {
            fields.push(Field { is_visible: is_pub || (is_enum && is_visible), declared_type });
        }
    }
    let name = name(header.split_once(' ').map_or("", |(_, rest)| rest));
    Type { path, name, fields }
}

/// The type of an inherent `impl`, given the text between the keyword and the body.
fn implemented(header: &str) -> Option<&str> {
    let generics = header.strip_prefix('<').map_or(0, |inner| until(inner, b">").len() + 2);
    let target = header.get(generics..)?.split("where").next()?;
    if occurrences(target, "for").next().is_some() {
        return None;
    }
    Some(target.split('<').next()?.trim())
}

fn without_visibility(text: &str) -> (bool, &str) {
    let restricted = || Some(text.strip_prefix("pub(")?.split_once(')')?.1.trim_start());
    text.strip_prefix("pub ").or_else(restricted).map_or((false, text), |rest| (true, rest))
}

fn name(text: &str) -> &str {
    identifiers(text).next().unwrap_or_default()
}

/// The text before the first of `ends` that is not in brackets.
pub(crate) fn until<'a>(text: &'a str, ends: &[u8]) -> &'a str {
    let (mut depth, mut previous) = (0, b' ');
    for (at, byte) in text.bytes().enumerate() {
        match (previous, byte) {
            // An arrow or a shift.
            (b'-' | b'=', b'>') | (b' ' | b'<', b'<') => {}
            _ if depth <= 0 && ends.contains(&byte) => return &text[..at],
            (_, b'(' | b'[' | b'{' | b'<') => depth += 1,
            (_, b')' | b']' | b'}' | b'>') => depth -= 1,
            _ => {}
        }
        previous = byte;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_read_past_attributes_generics_and_arrows() {
        let mut items = Items::default();
        let code = "struct A<F: Fn(u8) -> u8> {\n#[arg(a = 1 << 2, b)]\npub(in crate::a) b: Map<C, D>,\n\
                    c: fn(u8, u8) -> [u8; 2],\n}\npub struct B(pub u8, u16);\nstruct C;";
        items.read("a.rs", code);
        let fields = items.types.iter().flat_map(|it| it.fields.iter().map(move |field| (it.name, field)));
        assert_eq!(
            fields.map(|(name, it)| (name, it.is_visible, it.declared_type)).collect::<Vec<_>>(),
            [
                ("A", true, "Map<C, D>"),
                ("A", false, "fn(u8, u8) -> [u8; 2]"),
                ("B", true, "u8"),
                ("B", false, "u16")
            ]
        );
    }

    #[test]
    fn only_inherent_impls_have_an_owner() {
        let headers = ["<T: Into<U>> super::A<T> ", " Drop for B ", " C\nwhere D: E "];
        assert_eq!(headers.map(implemented), [Some("super::A"), None, Some("C")]);
    }
}
