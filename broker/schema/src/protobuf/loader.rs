//! Finds, checks and resolves the files that a schema imports.

use std::collections::{HashMap, HashSet};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::DescriptorPool;

use super::ast::File;
use super::descriptor::pool::DESCRIPTOR_PATH;
use super::descriptor::reader;
use super::footprint::Footprint;
use super::resolver::Resolver;
use super::{builtin, parser, printer, rules};
use crate::error::SchemaError;
use crate::limits::{REFERENCE_DEPTH_MAX, check_parsed_bytes};
use crate::source::{Origin, Source};

/// The two forms in which clients send a file.
pub(super) enum Input<'a> {
    Text(&'a str),
    Descriptor(Vec<u8>),
}

impl<'a> Input<'a> {
    /// Every declaration has a character that base64 lacks.
    pub(super) fn new(text: &'a str) -> Self {
        let text = text.trim_start_matches(json::text::BYTE_ORDER_MARK);
        BASE64_STANDARD
            .decode(text.trim().replace(['\r', '\n'], ""))
            .map_or(Self::Text(text), Self::Descriptor)
    }

    /// Of a descriptor's options, this reads only the standard ones.
    pub(super) fn parse(&self) -> Result<File, SchemaError> {
        match self {
            Self::Text(text) => parser::parse(text),
            Self::Descriptor(bytes) => reader::read(bytes, &DescriptorPool::global()),
        }
    }
}

/// Resolves `file`, and returns its direct and indirect imports, each after its own. Also returns an upper
/// bound on the schema's memory.
pub(super) fn load(file: &mut File, source: &Source<'_>) -> Result<(Vec<File>, usize), SchemaError> {
    let texts = source.dependencies.iter().map(|it| (it.name, it.text));
    let texts = texts.filter(|(path, _)| *path != DESCRIPTOR_PATH).collect();
    let mut loader = Loader { texts, ..Loader::default() };
    loader.link(file, source.origin, 0)?;
    Ok((loader.files, loader.footprint.bytes()))
}

#[derive(Default)]
struct Loader<'a> {
    texts: HashMap<&'a str, &'a str>,
    resolver: Resolver,
    seen: HashSet<String>,
    files: Vec<File>,
    footprint: Footprint,
}

impl Loader<'_> {
    fn link(&mut self, file: &mut File, origin: Origin, depth: usize) -> Result<(), SchemaError> {
        self.footprint.add(&printer::print(file), &file.package);
        check_parsed_bytes(self.footprint.bytes(), origin)?;
        for import in &file.imports {
            let outcome = self.import(&import.path, origin, depth + 1);
            outcome.map_err(|error| {
                SchemaError(format!("import {:?}: {error}", format!("{:.200}", import.path)))
            })?;
        }
        self.resolver.add(file, origin)?;
        rules::check(file, origin)
    }

    fn import(&mut self, path: &str, origin: Origin, depth: usize) -> Result<(), SchemaError> {
        if self.seen.contains(path) {
            return Ok(());
        }
        let mut file = match self.texts.get(path) {
            Some(_) if depth > REFERENCE_DEPTH_MAX => {
                return Err(SchemaError(format!(
                    "imports are nested more than {REFERENCE_DEPTH_MAX} levels deep"
                )));
            }
            Some(text) => Input::new(text).parse()?,
            None => match builtin::find(path) {
                Some(file) => file?,
                // It may define only options. If a type is missing, the resolver reports that.
                None if origin != Origin::New => return Ok(()),
                None => return Err(SchemaError("the file is neither a reference nor built in".to_owned())),
            },
        };
        self.seen.insert(path.to_owned());
        self.link(&mut file, if origin == Origin::New { Origin::Lenient } else { origin }, depth)?;
        self.files.push(File { path: path.to_owned(), ..file });
        Ok(())
    }
}
