//! Parses the configuration file: Apache Kafka's properties format, or TOML that uses Kafka's setting names.
//!
//! In TOML a dotted name creates nested tables. They are flattened again, so that `log.segment.bytes = 5`,
//! `[log.segment]` with `bytes = 5`, and `"log.segment.bytes" = 5` are equivalent.

use security::properties::{self, BAD_ESCAPE, Property, latin_1};
use security::text::{self, InvalidText, Position};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::values::{Origin, Problem};

/// The settings in a file, in no particular order.
#[derive(Debug, Default)]
pub(crate) struct File {
    /// Whether this is a properties file written for Apache Kafka.
    pub(crate) is_properties: bool,
    pub entries: Vec<Entry>,
    /// The entries of each `[[core]]` table.
    pub cores: Vec<Vec<Entry>>,
}

/// One setting in a file.
#[derive(Debug)]
pub(crate) struct Entry {
    pub name: String,
    /// The value in Kafka's text form.
    pub text: String,
    /// The locations of the name and of the value.
    pub(crate) name_at: Origin,
    pub(crate) value_at: Origin,
}

impl Entry {
    /// Creates an entry that does not come from a file.
    pub(crate) fn at(origin: Origin, name: &str, text: String) -> Self {
        Self { name: name.to_owned(), text, name_at: origin.clone(), value_at: origin }
    }
}

/// The name of the per-core tables.
const CORE: &str = "core";

/// Parses a file. The format is determined by the extension, or else by the content.
pub(crate) fn read(path: &str, bytes: &[u8]) -> Result<File, Vec<Problem>> {
    let invalid = |InvalidText { encoding, at: Position { line, column } }| {
        let origin = Origin::File { path: path.to_owned(), line, column };
        vec![Problem { origin, message: format!("the file is not valid {encoding}: save it as UTF-8") }]
    };
    let text = properties::decode(bytes).map_err(invalid)?;
    let is_named = |extension: &str| path.to_ascii_lowercase().ends_with(extension);
    if is_named(".properties") {
        return read_properties(path, &text);
    }
    match read_toml(path, &text) {
        Err(_) if !is_named(".toml") && looks_like_properties(&text) => read_properties(path, &text),
        Err(mut problems) if looks_like_properties(&text) => {
            problems.iter_mut().for_each(|problem| problem.message.push_str(PROPERTIES_HINT));
            Err(problems)
        }
        // TOML cannot be ISO-8859-1.
        read => text::decode(bytes).map_err(invalid).and(read),
    }
}

/// The hint for a file named `.toml` that looks like a properties file.
const PROPERTIES_HINT: &str =
    "; if this is an Apache Kafka properties file, give it the extension .properties";

/// Returns the value that Apache Kafka would read for `entry`, if it differs. Kafka decodes every properties
/// file as Latin-1.
pub(crate) fn misread_by_kafka(entry: &Entry, bytes: &[u8]) -> Option<String> {
    let entries = properties::read(&latin_1(bytes)).ok()?;
    let text = entries.into_iter().find(|it| it.name == entry.name)?.text;
    (text != entry.text).then_some(text)
}

fn read_properties(path: &str, text: &str) -> Result<File, Vec<Problem>> {
    let origin = |Position { line, column }| Origin::File { path: path.to_owned(), line, column };
    let entry = |Property { name, text, name_at, value_at }| Entry {
        name,
        text,
        name_at: origin(name_at),
        value_at: origin(value_at),
    };
    let problem = |at| Problem { origin: origin(at), message: BAD_ESCAPE.to_owned() };
    let found =
        properties::read(text).map_err(|positions| positions.into_iter().map(problem).collect::<Vec<_>>())?;
    Ok(File { is_properties: true, entries: found.into_iter().map(entry).collect(), cores: Vec::new() })
}

/// Whether text that is not valid TOML looks like a properties file: it has no quotes, lists or tables.
fn looks_like_properties(text: &str) -> bool {
    let looks_like_toml = |text: &str| text.starts_with(['"', '\'', '[', '{']);
    properties::read(text).is_ok_and(|entries| {
        !entries.is_empty()
            && entries.iter().all(|it| !looks_like_toml(&it.name) && !looks_like_toml(&it.text))
    })
}

fn read_toml(path: &str, text: &str) -> Result<File, Vec<Problem>> {
    let source = TomlSource { path, text };
    let table = DeTable::parse(text).map_err(|error| vec![source.syntax(&error)])?;
    let mut file = File::default();
    let mut problems = Vec::new();
    for (name, value) in table.get_ref() {
        if name.get_ref() == CORE && is_core(value.get_ref()) {
            for core in value.get_ref().as_array().expect("checked by is_core").iter() {
                let mut entries = Vec::new();
                let table = core.get_ref().as_table().expect("checked by is_core");
                source.flatten("", table, &mut entries, &mut problems);
                file.cores.push(entries);
            }
        } else {
            source.entry("", name, value, &mut file.entries, &mut problems);
        }
    }
    if problems.is_empty() { Ok(file) } else { Err(problems) }
}

fn is_core(value: &DeValue<'_>) -> bool {
    value.as_array().is_some_and(|array| array.iter().all(|one| one.get_ref().is_table()))
}

struct TomlSource<'a> {
    path: &'a str,
    text: &'a str,
}

type Key<'i> = Spanned<std::borrow::Cow<'i, str>>;

impl TomlSource<'_> {
    fn flatten(
        &self,
        prefix: &str,
        table: &DeTable<'_>,
        entries: &mut Vec<Entry>,
        problems: &mut Vec<Problem>,
    ) {
        for (name, value) in table {
            self.entry(prefix, name, value, entries, problems);
        }
    }

    fn entry(
        &self,
        prefix: &str,
        key: &Key<'_>,
        value: &Spanned<DeValue<'_>>,
        entries: &mut Vec<Entry>,
        problems: &mut Vec<Problem>,
    ) {
        let name =
            if prefix.is_empty() { key.get_ref().to_string() } else { format!("{prefix}.{}", key.get_ref()) };
        if let Some(table) = value.get_ref().as_table() {
            return self.flatten(&name, table, entries, problems);
        }
        let value_at = self.origin(value.span().start);
        match text_of(value.get_ref()) {
            Ok(text) => {
                let name_at = self.origin(self.start_of_name(key.span().start));
                entries.push(Entry { name, text, name_at, value_at });
            }
            Err(reason) => problems.push(Problem { origin: value_at, message: format!("`{name}` {reason}") }),
        }
    }

    /// Returns the start of a dotted name, which is the start of its line's text.
    fn start_of_name(&self, leaf: usize) -> usize {
        let line = self.text[..leaf].rfind('\n').map_or(0, |at| at + 1);
        let before = &self.text[line..leaf];
        let is_name = |b: u8| b.is_ascii_alphanumeric() || b" ._-\"'\t".contains(&b);
        if before.bytes().all(is_name) { line + before.len() - before.trim_start().len() } else { leaf }
    }

    fn origin(&self, at: usize) -> Origin {
        let before = &self.text[..at.min(self.text.len())];
        let line = before.matches('\n').count() + 1;
        let column = before.rsplit('\n').next().unwrap_or("").chars().count() + 1;
        Origin::File { path: self.path.to_owned(), line, column }
    }

    fn syntax(&self, error: &toml::de::Error) -> Problem {
        let origin = self.origin(error.span().map_or(0, |span| span.start));
        let mut message = error.message().trim().to_owned();
        // `max.connections` and `max.connections.per.ip` cannot both be plain dotted names.
        if message.contains("dotted key") {
            message.push_str("; put quotation marks around the shorter of the two names");
        }
        Problem { origin, message }
    }
}

/// Converts a TOML value to Kafka's text form.
fn text_of(value: &DeValue<'_>) -> Result<String, String> {
    match value {
        DeValue::String(text) => Ok(text.to_string()),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
            .map(|number| number.to_string())
            .map_err(|_| "does not fit in 64 bits".to_owned()),
        DeValue::Float(number) => Ok(number.as_str().to_owned()),
        DeValue::Boolean(value) => Ok(value.to_string()),
        DeValue::Array(array) => {
            let texts = array.iter().map(|one| match one.get_ref() {
                DeValue::Array(_) | DeValue::Table(_) => Err("is a list of lists or tables".to_owned()),
                DeValue::String(text) if text.contains(',') => {
                    Err("has a comma inside an element".to_owned())
                }
                one => text_of(one),
            });
            Ok(texts.collect::<Result<Vec<_>, _>>()?.join(","))
        }
        DeValue::Datetime(_) => Err("is a date".to_owned()),
        DeValue::Table(_) => Err("is a table".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(text: &str) -> String {
        let line = |it: &Entry| format!("{}={} {} {}", it.name, it.text, it.name_at, it.value_at);
        match read_toml("f", text) {
            Ok(file) => {
                let mut lines: Vec<String> = file.entries.iter().map(line).collect();
                lines.sort();
                for core in &file.cores {
                    lines.push(format!("core: {}", core.iter().map(line).collect::<Vec<_>>().join(", ")));
                }
                lines.join("\n")
            }
            Err(problems) => problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"),
        }
    }

    #[test]
    fn names_are_flattened_and_keep_their_locations() {
        assert_eq!(shown("log.segment.bytes = 5"), "log.segment.bytes=5 f:1:1 f:1:21");
        assert_eq!(shown("\n  log . dirs = 'a'"), "log.dirs=a f:2:3 f:2:16");
        assert_eq!(shown("[log.segment]\nbytes = 5"), "log.segment.bytes=5 f:2:1 f:2:9");
        assert_eq!(shown("\"log.segment.bytes\" = 5"), "log.segment.bytes=5 f:1:1 f:1:23");
        assert_eq!(shown("log = { dirs = \"a\" }"), "log.dirs=a f:1:9 f:1:16");
        assert_eq!(shown("[kafka]\nnum.partitions = 3"), "kafka.num.partitions=3 f:2:1 f:2:18");
    }

    #[test]
    fn values_are_written_as_kafka_writes_them() {
        assert_eq!(shown("a = [\"x\", \"y\"]"), "a=x,y f:1:1 f:1:5");
        assert_eq!(shown("a = 0x10"), "a=16 f:1:1 f:1:5");
        assert_eq!(shown("a = 1_000"), "a=1000 f:1:1 f:1:5");
        assert_eq!(shown("a = -0.5"), "a=-0.5 f:1:1 f:1:5");
        assert_eq!(shown("a = true"), "a=true f:1:1 f:1:5");
        assert_eq!(shown("a = 1979-05-27"), "f:1:5: `a` is a date");
        assert_eq!(shown("a = [[1]]"), "f:1:5: `a` is a list of lists or tables");
        assert_eq!(shown("a = ['x,y']"), "f:1:5: `a` has a comma inside an element");
    }

    #[test]
    fn cores_are_kept_apart() {
        let text = "[[core]]\ncpu = 2\n[[core]]\ncpu = 3\ntail_cache_bytes = '1 MiB'\n";
        assert_eq!(
            shown(text),
            "core: cpu=2 f:2:1 f:2:7\ncore: cpu=3 f:4:1 f:4:7, tail_cache_bytes=1 MiB f:5:1 f:5:20"
        );
    }

    #[test]
    fn format_is_detected_from_extension_or_content() {
        let is_properties =
            |name: &str, text: &str| read(name, text.as_bytes()).map(|file| file.is_properties);
        let properties = "log.dirs=/a\nnode.id=1";
        assert_eq!(is_properties("server.properties", "node.id=1"), Ok(true));
        assert_eq!(is_properties("server.conf", properties), Ok(true));
        assert_eq!(is_properties("server.conf", "log.dirs='/a'"), Ok(false));
        assert_eq!(is_properties("broker.toml", ""), Ok(false));
        let problems = is_properties("broker.toml", properties).unwrap_err();
        assert!(problems[0].message.ends_with("give it the extension .properties"), "{problems:?}");
        let problems = is_properties("broker.conf", "log.dirs='/a'\nb = c").unwrap_err();
        assert!(!problems[0].message.contains("properties"), "{problems:?}");
        let problems = read("broker.toml", b"log.dirs='/\xf6'").unwrap_err();
        assert!(problems[0].message.contains("UTF-8"), "{problems:?}");
    }

    #[test]
    fn syntax_errors_have_a_location() {
        assert!(shown("a = \nb = 1").starts_with("f:1:"), "{}", shown("a = \nb = 1"));
        let both = shown("max.connections = 5\nmax.connections.per.ip = 6");
        assert!(both.starts_with("f:2:") && both.ends_with("the shorter of the two names"), "{both}");
        assert_eq!(
            shown("\"max.connections\" = 5\nmax.connections.per.ip = 6"),
            "max.connections.per.ip=6 f:2:1 f:2:26\nmax.connections=5 f:1:1 f:1:21"
        );
    }

    #[test]
    fn quoted_text_is_not_a_properties_file() {
        assert!(looks_like_properties("log.dirs=/a\nlisteners=PLAINTEXT://:9092"));
        for toml in ["a = 'b'\nc = d", "[kafka]\na = b", "a = [1\n", "", "# nothing"] {
            assert!(!looks_like_properties(toml), "{toml}");
        }
    }
}
