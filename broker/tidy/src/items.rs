//! The types, inherent `impl` blocks and functions of a crate, read from code that rustfmt has formatted.

use std::collections::BTreeMap;

use crate::source::{closing, identifiers, occurrences, use_paths};

#[derive(Default)]
pub(crate) struct Items<'a> {
    pub(crate) types: Vec<Type<'a>>,
    /// The name and the definition of each type alias.
    pub(crate) aliases: Vec<(&'a str, &'a str)>,
    pub(crate) impls: Vec<Impl<'a>>,
    pub(crate) functions: Vec<Function<'a>>,
    types_by_name: BTreeMap<&'a str, Vec<usize>>,
    code_by_path: BTreeMap<&'a str, &'a str>,
}

pub(crate) struct Type<'a> {
    pub(crate) path: &'a str,
    pub(crate) name: &'a str,
    pub(crate) attributes: &'a str,
    pub(crate) is_enum: bool,
    /// The fields of a struct, or the variants of an enum.
    pub(crate) fields: Vec<Field<'a>>,
}

pub(crate) struct Field<'a> {
    /// Whether it has any form of `pub`.
    pub(crate) is_visible: bool,
    pub(crate) declared_type: &'a str,
}

pub(crate) struct Impl<'a> {
    pub(crate) path: &'a str,
    pub(crate) name: &'a str,
    pub(crate) body: &'a str,
}

pub(crate) struct Function<'a> {
    pub(crate) path: &'a str,
    /// The type of its `impl` block, or else its own name.
    pub(crate) owner: &'a str,
    pub(crate) is_visible: bool,
    pub(crate) parameters: &'a str,
    pub(crate) result: &'a str,
}

impl<'a> Items<'a> {
    pub(crate) fn read(&mut self, path: &'a str, code: &'a str) {
        self.code_by_path.insert(path, code);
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
                    let attributes = code[..at].rsplit("\n\n").next().unwrap_or_default();
                    let declared = read_type(path, attributes, rest, is_visible);
                    self.types_by_name.entry(declared.name).or_default().push(self.types.len());
                    self.types.push(declared);
                }
                "type" if after.starts_with(' ') => self.aliases.push((name(after), until(after, b";"))),
                "impl" if after.starts_with([' ', '<']) => {
                    let header = until(after, b"{;");
                    let open = code.len() - after.len() + header.len();
                    if let Some(name) = implemented(header).filter(|_| code[open..].starts_with('{')) {
                        owner = (identifiers(name).last().unwrap_or(name), closing(code, open));
                        self.impls.push(Impl { path, name, body: &code[open..owner.1] });
                    }
                }
                "fn" | "async" | "const" | "unsafe" => {
                    if let Some(start) = occurrences(item, "fn ").next().map(|start| &rest[start + 2..]) {
                        let parameters = until(start, b"-{;");
                        let result = until(&start[parameters.len()..], b"{;");
                        let owner = if at < owner.1 { owner.0 } else { name(start) };
                        self.functions.push(Function { path, owner, is_visible, parameters, result });
                    }
                }
                _ => {}
            }
            at += line.len();
        }
    }

    /// The index of the type that a name, such as `B` or `a::B`, means in a file. Of several types in the
    /// module that the file names, it is the one that is declared nearest.
    pub(crate) fn resolve(&self, path: &str, qualified: &str) -> Option<usize> {
        let mut segments = qualified.rsplit("::");
        let (name, module) = (segments.next()?, segments.next());
        let named = self.types_by_name.get(name)?.iter().copied();
        if let Some(own) = named.clone().find(|it| module.is_none() && self.types[*it].path == path) {
            return Some(own);
        }
        let module = module.map(str::to_owned).or_else(|| self.imported_from(path, name));
        let module = module.filter(|it| !["crate", "super", "self"].contains(&it.as_str()));
        let is_in_module = |other: &str| {
            let modules = other.split_once("/src/").map_or("", |(_, it)| it.trim_end_matches(".rs"));
            module.as_ref().is_none_or(|module| modules.split('/').any(|it| it == module))
        };
        let nearness = |other: &str| {
            let (path, other) = (path.trim_end_matches(".rs"), other.trim_end_matches(".rs"));
            let common = path.split('/').zip(other.split('/')).take_while(|(a, b)| a == b).count();
            (common, usize::MAX - other.len())
        };
        named.filter(|it| is_in_module(self.types[*it].path)).max_by_key(|it| nearness(self.types[*it].path))
    }

    fn imported_from(&self, path: &str, name: &str) -> Option<String> {
        let code = self.code_by_path[path];
        // A type that is imported under another name is not the one that is meant.
        let imports = code.split("\n}\n").next()?.replace(&format!("{name} as "), "_ as ");
        let used = use_paths(&imports).into_iter().find(|it| it.last().is_some_and(|last| last == name))?;
        used.into_iter().rev().nth(1)
    }
}

fn read_type<'a>(path: &'a str, attributes: &'a str, item: &'a str, is_visible: bool) -> Type<'a> {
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
    Type { path, name, attributes, is_enum, fields }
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
fn until<'a>(text: &'a str, ends: &[u8]) -> &'a str {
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
    fn only_inherent_impls_are_read() {
        let mut items = Items::default();
        items.read("a.rs", "impl<T: Into<U>> super::A<T> {}\nimpl Drop for B {}\nimpl C\nwhere D: E {}");
        assert_eq!(items.impls.iter().map(|it| it.name).collect::<Vec<_>>(), ["super::A", "C"]);
    }

    #[test]
    fn a_name_is_resolved_by_its_module() {
        let mut items = Items::default();
        items.read("x/src/a.rs", "struct A;");
        items.read("x/src/b/c.rs", "struct A;");
        items.read("x/src/a/d.rs", "use crate::b::A;");
        items.read("x/src/a/e.rs", "use other::A;");
        items.read("x/src/a/f.rs", "use other::A as B; use super::A;");
        let of = |file, name| items.resolve(&format!("x/src/{file}.rs"), name);
        assert_eq!([of("a", "A"), of("a", "b::A")], [Some(0), Some(1)]);
        assert_eq!([of("a/d", "A"), of("a/e", "A"), of("a/f", "A")], [Some(1), None, Some(0)]);
    }
}
