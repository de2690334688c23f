//! Writes a recommendation into the text of a configuration file. Only the lines of the recommended settings
//! change, so the user's other settings, comments and order are kept.

use std::ops::Range;

use toml::de::{DeTable, DeValue};

use super::error::Error;
use super::recommendation::{Core, Recommendation};

/// Returns `text`, which is TOML, with the recommendation in it.
pub fn retune(text: &str, recommendation: &Recommendation) -> Result<String, Error> {
    let is_crlf = text.contains("\r\n");
    let mut text = text.replace("\r\n", "\n");
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    let text = Document::parse(&text)?.with_cores_as_tables();
    let text = Document::parse(&text)?.with_cores(recommendation)?;
    let text = Document::parse(&text)?.with_settings(recommendation)?;
    Ok(if is_crlf { text.replace('\n', "\r\n") } else { text })
}

pub fn is_toml(text: &str) -> bool {
    DeTable::parse(text).is_ok()
}

/// Returns a line of TOML that sets `name`, as one key, to a text.
pub fn text_line(name: &str, text: &str) -> String {
    // A quoted name cannot clash with another of which it is a prefix.
    format!("{} = {}\n", quoted(name), quoted(text))
}

/// Returns a TOML string on one line, without control characters.
pub fn quoted(text: &str) -> String {
    let escape = |character: char| match character {
        '"' | '\\' => format!("\\{character}"),
        _ if character.is_control() => format!("\\u{:04X}", u32::from(character)),
        _ => character.to_string(),
    };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}

/// Where the parts of a file are. The text is empty or ends with a newline.
struct Document<'a> {
    text: &'a str,
    /// The entries outside the cores' tables.
    entries: Vec<Entry>,
    tables: Vec<Table>,
    /// The entry `core = [{ .. }, { .. }]`, if the cores have that form.
    inline_cores: Option<Entry>,
}

struct Table {
    start: usize,
    entries: Vec<Entry>,
}

struct Entry {
    /// With the names of the enclosing tables, joined by dots.
    name: String,
    key_start: usize,
    value: Range<usize>,
}

type Edit = (Range<usize>, String);

impl<'a> Document<'a> {
    fn parse(text: &'a str) -> Result<Self, Error> {
        let root = DeTable::parse(text).map_err(|error| {
            Error::new(format!("the file is not TOML: {}", error.message()), "run `millstream config check`")
        })?;
        let mut document = Self { text, entries: Vec::new(), tables: Vec::new(), inline_cores: None };
        flatten("", root.get_ref(), &mut document.entries);
        let cores = root.get_ref().iter().find(|(key, _)| key.get_ref() == "core");
        for core in cores.and_then(|(_, it)| it.get_ref().as_array()).into_iter().flat_map(|it| it.iter()) {
            let mut entries = Vec::new();
            core.get_ref().as_table().into_iter().for_each(|table| flatten("", table, &mut entries));
            entries.sort_by_key(|entry| entry.key_start);
            document.tables.push(Table { start: core.span().start, entries });
        }
        let cores = document.entries.extract_if(.., |entry| entry.name == "core").next();
        // In a header, the key is inside the value's span.
        document.inline_cores = cores.filter(|entry| entry.key_start < entry.value.start);
        Ok(document)
    }

    /// Rewrites `core = [..]` as `[[core]]` tables, in which each setting has a line for its comment.
    fn with_cores_as_tables(&self) -> String {
        let Some(cores) = &self.inline_cores else { return self.text.to_owned() };
        let mut text = self.edited(vec![(self.lines_of(cores), String::new())]);
        for table in &self.tables {
            start_paragraph(&mut text);
            text.push_str("[[core]]\n");
            for entry in &table.entries {
                text.push_str(&format!("{} = {}\n", entry.name, &self.text[entry.value.clone()]));
            }
        }
        text
    }

    fn with_cores(&self, recommendation: &Recommendation) -> Result<String, Error> {
        let mut edits = Vec::new();
        for (index, table) in self.tables.iter().enumerate() {
            let (core, header) = (recommendation.cores.get(index), self.line_at(table.start));
            let mut cpu = core.and_then(cpu_line);
            let keeps_cpu = cpu.is_none() && core.is_some_and(|core| core.cpu.is_some());
            for entry in table.entries.iter().filter(|entry| !(keeps_cpu && entry.name == "cpu")) {
                if recommendation.decides(&entry.name) {
                    let line = cpu.take_if(|_| entry.name == "cpu");
                    edits.push((self.lines_of(entry), line.unwrap_or_default()));
                } else if core.is_none() {
                    let text = format!("core {index} would be removed, but it sets `{}`", entry.name);
                    return Err(Error::new(text, "move that setting to another core"));
                }
            }
            match core {
                Some(_) => edits.push((header.end..header.end, cpu.unwrap_or_default())),
                None => {
                    let blank_line = usize::from(self.text[..header.start].ends_with("\n\n"));
                    edits.push((header.start - blank_line..header.end, String::new()));
                }
            }
        }
        let mut text = self.edited(edits);
        for (index, core) in recommendation.cores.iter().enumerate().skip(self.tables.len()) {
            start_paragraph(&mut text);
            text.push_str(&format!("[[core]]  # core {index}\n{}", cpu_line(core).unwrap_or_default()));
        }
        Ok(text)
    }

    fn with_settings(&self, recommendation: &Recommendation) -> Result<String, Error> {
        let (mut edits, mut added) = (Vec::new(), String::new());
        for setting in &recommendation.settings {
            let value = format!("{}  # {}", setting.value, setting.reason);
            let entries: Vec<&Entry> = self.entries.iter().filter(|it| it.sets(setting.name)).collect();
            if entries.is_empty() {
                added.push_str(&format!("{} = {value}\n", setting.name));
            }
            for entry in entries {
                edits.push((
                    entry.value.start..self.own_lines(entry, setting.name)?.end,
                    format!("{value}\n"),
                ));
            }
        }
        for name in &recommendation.removed {
            for entry in self.entries.iter().filter(|it| it.sets(name)) {
                edits.push((self.own_lines(entry, name)?, String::new()));
            }
        }
        if let Some(heading) = self.earlier_heading() {
            edits.push((heading, format!("{HEADING}{added}")));
        } else if !added.is_empty() {
            let at = self.end_of_top_level();
            let before = if at > 0 { "\n" } else { "" };
            let after = if self.text[at..].starts_with(|it: char| it != '\n') { "\n" } else { "" };
            edits.push((at..at, format!("{before}{HEADING}{added}{after}")));
        }
        Ok(self.edited(edits))
    }

    /// Fails if the entry shares its lines with another.
    fn own_lines(&self, entry: &Entry, name: &str) -> Result<Range<usize>, Error> {
        let lines = self.lines_of(entry);
        let rest = self.text[entry.value.end..lines.end].trim();
        let is_alone = !self.text[lines.start..entry.key_start].contains(['{', ',']);
        if !is_alone || !(rest.is_empty() || rest.starts_with('#')) {
            return Err(Error::new(
                format!("`{name}` is inside an inline table"),
                "put it on a line of its own",
            ));
        }
        Ok(lines)
    }

    fn earlier_heading(&self) -> Option<Range<usize>> {
        let at = self.text[..self.end_of_top_level()].find(HEADING_START)?;
        let is_in_value = self.entries.iter().any(|entry| entry.value.contains(&at));
        Some(self.line_at(at)).filter(|line| line.start == at && !is_in_value)
    }

    /// Returns the position before the first table's header, its comment and the blank lines above those.
    fn end_of_top_level(&self) -> usize {
        let is_in_value = |at: usize| self.entries.iter().any(|entry| entry.value.contains(&at));
        let is_line =
            |at: usize, test: fn(&str) -> bool| !is_in_value(at) && test(self.text[self.line_at(at)].trim());
        let mut starts = vec![0];
        starts.extend(self.text.match_indices('\n').map(|(at, _)| at + 1));
        let header = starts.iter().position(|at| is_line(*at, |line| line.starts_with('[')));
        let mut line = header.unwrap_or(starts.len() - 1);
        while header.is_some() && line > 0 && is_line(starts[line - 1], |line| line.starts_with('#')) {
            line -= 1;
        }
        while line > 0 && is_line(starts[line - 1], str::is_empty) {
            line -= 1;
        }
        starts[line]
    }

    fn lines_of(&self, entry: &Entry) -> Range<usize> {
        self.line_at(entry.key_start).start..self.line_at(entry.value.end).end
    }

    /// Returns the line that contains a position, with its newline.
    fn line_at(&self, at: usize) -> Range<usize> {
        let start = self.text[..at].rfind('\n').map_or(0, |newline| newline + 1);
        start..self.text[at..].find('\n').map_or(self.text.len(), |newline| at + newline + 1)
    }

    fn edited(&self, mut edits: Vec<Edit>) -> String {
        edits.sort_by_key(|(range, _)| (range.start, range.end));
        let (mut text, mut done) = (String::new(), 0);
        for (range, replacement) in edits {
            assert!(done <= range.start, "edits do not overlap");
            text.push_str(&self.text[done..range.start]);
            text.push_str(&replacement);
            done = range.end;
        }
        text + &self.text[done..]
    }
}

impl Entry {
    /// The tables `[kafka]` and `[node]` only group settings.
    fn sets(&self, setting: &str) -> bool {
        let name = self.name.strip_prefix("kafka.").unwrap_or(&self.name);
        name.strip_prefix("node.").unwrap_or(name) == setting
    }
}

fn flatten(prefix: &str, table: &DeTable<'_>, entries: &mut Vec<Entry>) {
    for (key, value) in table {
        let name = format!("{prefix}{}", key.get_ref());
        match value.get_ref() {
            DeValue::Table(table) => flatten(&format!("{name}."), table, entries),
            _ => entries.push(Entry { name, key_start: key.span().start, value: value.span() }),
        }
    }
}

fn cpu_line(core: &Core) -> Option<String> {
    Some(format!("cpu = {}  # {}\n", core.cpu?, core.reason.as_ref()?))
}

fn start_paragraph(text: &mut String) {
    if !text.is_empty() && !text.ends_with("\n\n") {
        text.push('\n');
    }
}

const HEADING_START: &str = "# Measured by `millstream tune`. Sizes";
const HEADING: &str = "# Measured by `millstream tune`. Sizes are per core, except for `memory_bytes`.\n";

#[cfg(test)]
mod tests;
