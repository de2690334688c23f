//! Parses the YAML subset that OMB files use: one flat mapping of scalars, block scalars and topic lists.
//!
//! Anything else is rejected with its line number, because guessing could silently change the workload.

use crate::toml_file::Problem;

/// One `key: value`. The value of a list has one item per line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) key: String,
    pub(super) value: String,
    path: String,
    pub(super) line: usize,
}

impl Entry {
    pub(super) fn problem(&self, message: String) -> Problem {
        Problem { path: self.path.clone(), line: self.line, column: 1, message }
    }
}

pub(super) fn parse(path: &str, text: &str) -> Result<Vec<Entry>, Problem> {
    let lines: Vec<&str> = text.lines().collect();
    let mut entries: Vec<Entry> = Vec::new();
    let mut at = 0;
    while at < lines.len() {
        let (line, number) = (lines[at].trim_end(), at + 1);
        at += 1;
        let problem = |message: String| Problem { path: path.to_owned(), line: number, column: 1, message };
        if line.trim_start().is_empty() || line.trim_start().starts_with('#') || line == "---" {
            continue;
        }
        if line == "..." {
            break;
        }
        if line.starts_with([' ', '\t']) {
            return Err(problem("indented lines are supported only in a block scalar (`key: |`)".into()));
        }
        if line.starts_with(['-', '[', '{', '%', '&', '*', '!']) {
            return Err(problem("only `key: value` lines are supported".into()));
        }
        let Some((key, rest)) = split(line) else {
            // Not quoted, because it may be a client's secret that lacks its indentation.
            return Err(problem("the line is not `key: value`".into()));
        };
        if entries.iter().any(|entry| entry.key == key) {
            return Err(problem(format!("`{key}` is given twice")));
        }
        let value = if key.ends_with("TopicList") {
            let (items, used) = list(rest, &lines[at..]).map_err(problem)?;
            at += used;
            items.join("\n")
        } else if rest.starts_with(['|', '>']) {
            let (value, used) = block(rest, &lines[at..]).map_err(problem)?;
            at += used;
            value
        } else {
            scalar(rest).map_err(problem)?
        };
        entries.push(Entry { key: key.to_owned(), value, path: path.to_owned(), line: number });
    }
    Ok(entries)
}

/// Splits a line at the first colon that is followed by white space or the end of the line.
fn split(line: &str) -> Option<(&str, &str)> {
    let at = line.match_indices(':').map(|(at, _)| at).find(|at| {
        let rest = &line[at + 1..];
        rest.is_empty() || rest.starts_with([' ', '\t'])
    })?;
    let key = line[..at].trim().trim_matches(['"', '\'']);
    (!key.is_empty() && !key.contains('=')).then(|| (key, line[at + 1..].trim()))
}

fn scalar(text: &str) -> Result<String, String> {
    match text.chars().next() {
        Some(quote @ ('"' | '\'')) => {
            let inner = &text[1..];
            let Some(end) = inner.find(quote) else { return Err("unterminated quoted string".into()) };
            let after = inner[end + 1..].trim_start();
            let is_end = after.is_empty() || after.starts_with('#');
            if !is_end || inner[..end].contains('\\') {
                return Err("quotes and backslashes inside a quoted string are not supported".into());
            }
            Ok(inner[..end].to_owned())
        }
        Some('[' | '{' | '&' | '*' | '!') => {
            Err("lists, mappings, anchors and tags are not supported".into())
        }
        _ => {
            let end = text.find(" #").unwrap_or(text.len());
            let plain = if text.starts_with('#') { "" } else { text[..end].trim_end() };
            Ok(if matches!(plain, "null" | "~") { String::new() } else { plain.to_owned() })
        }
    }
}

/// Parses topic names, as `[a, b]` or as lines of `- a`. Returns them and the number of lines consumed.
fn list(rest: &str, lines: &[&str]) -> Result<(Vec<String>, usize), String> {
    // A topic's name has no `#` or comma, even in quotes.
    fn uncommented(line: &str) -> &str {
        line.split('#').next().unwrap_or_default().trim()
    }
    let is_inside =
        |line: &str| line.is_empty() || line.starts_with([' ', '#', ']']) || line.starts_with("- ");
    let used = lines.iter().take_while(|line| is_inside(line)).count();
    let all = std::iter::once(rest).chain(lines[..used].iter().copied());
    let text = all.map(uncommented).filter(|line| !line.is_empty()).collect::<Vec<_>>().join("\n");
    let items: Option<Vec<&str>> = match text.strip_prefix('[') {
        Some(inner) => inner.strip_suffix(']').map(|inner| inner.split(',').collect()),
        None => text.lines().map(|line| line.strip_prefix("- ")).collect(),
    };
    let items = items.ok_or("expected a list of topic names")?.into_iter().map(str::trim);
    Ok((items.filter(|item| !item.is_empty()).map(scalar).collect::<Result<_, _>>()?, used))
}

/// Parses a block scalar. Returns its text without the indentation, and the number of lines consumed.
fn block(indicator: &str, lines: &[&str]) -> Result<(String, usize), String> {
    let indicator = indicator.split(" #").next().unwrap_or_default().trim_end();
    if !matches!(indicator, "|" | "|-" | "|+" | ">" | ">-" | ">+") {
        return Err(format!("unsupported block scalar indicator `{indicator}`"));
    }
    let used = lines
        .iter()
        .position(|line| !line.trim().is_empty() && !line.starts_with([' ', '\t']))
        .unwrap_or(lines.len());
    let inside = &lines[..used];
    let depth_of = |line: &&&str| line.len() - line.trim_start().len();
    let depth = inside.iter().filter(|line| !line.trim().is_empty()).map(|line| depth_of(&line)).min();
    let texts = inside.iter().map(|line| line.get(depth.unwrap_or(0)..).unwrap_or_default().trim_end());
    let separator = if indicator.starts_with('|') { "\n" } else { " " };
    Ok((texts.collect::<Vec<_>>().join(separator).trim_end().to_owned(), used))
}
