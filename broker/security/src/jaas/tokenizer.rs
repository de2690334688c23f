//! The tokens of JAAS text. Comments, quotes and escapes are those of Java's `StreamTokenizer`. Unquoted
//! words may also contain characters for which Java demands quotes.

#[derive(Debug, PartialEq)]
pub(super) enum Token {
    Text(String),
    Punct(char),
    End,
}

impl Token {
    pub(super) fn text(self) -> Option<String> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }
}

pub(super) struct Tokenizer<'a> {
    text: &'a str,
    rest: &'a str,
    /// The characters that are tokens by themselves.
    punctuation: &'static str,
}

const LINE_ENDS: [char; 2] = ['\n', '\r'];

impl<'a> Tokenizer<'a> {
    pub(super) fn new(text: &'a str, punctuation: &'static str) -> Self {
        Self { text, rest: text, punctuation }
    }

    /// The number of the line in which the last token ended.
    pub(super) fn line(&self) -> usize {
        self.consumed().matches('\n').count() + 1
    }

    fn consumed(&self) -> &'a str {
        &self.text[..self.text.len() - self.rest.len()]
    }

    pub(super) fn next(&mut self) -> Result<Token, &'static str> {
        self.skip_comments();
        let mut chars = self.rest.chars();
        match chars.next() {
            None => Ok(Token::End),
            Some(quote @ ('"' | '\'')) => {
                self.rest = chars.as_str();
                self.quoted(quote).map(Token::Text)
            }
            Some(punct) if self.punctuation.contains(punct) => {
                self.rest = chars.as_str();
                Ok(Token::Punct(punct))
            }
            Some('#') if !self.consumed().ends_with('=') => Err("`#` does not start a comment; use `//`"),
            Some(_) => self.word().map(Token::Text),
        }
    }

    /// Java treats even a single `/` as the start of a comment. An unclosed comment runs to the end of the
    /// text.
    fn skip_comments(&mut self) {
        loop {
            self.rest = self.rest.trim_start_matches(is_space);
            let is_path = self.consumed().ends_with('=') && !self.rest.starts_with("//");
            self.rest = match self.rest.strip_prefix("/*") {
                Some(comment) => comment.split_once("*/").map_or("", |(_, after)| after),
                None if self.rest.starts_with('/') && !is_path => {
                    self.rest.trim_start_matches(|char| !LINE_ENDS.contains(&char))
                }
                None => return,
            };
        }
    }

    fn word(&mut self) -> Result<String, &'static str> {
        let ends_word = |(at, char): &(usize, char)| {
            let is_comment = ["/*", "//"].iter().any(|start| self.rest[*at..].starts_with(start));
            is_space(*char) || *char == '"' || self.punctuation.contains(*char) || is_comment
        };
        let end = self.rest.char_indices().find(ends_word).map_or(self.rest.len(), |(at, _)| at);
        let (word, rest) = self.rest.split_at(end);
        // Java truncates the word at the slash and ignores the rest of the line. On the last line that would
        // drop the `;`, so the entire word must be meant. Elsewhere, either interpretation could grant
        // unintended access.
        if word.contains('/') && rest.trim_end().contains(LINE_ENDS) {
            return Err(
                "an unquoted value contains `/`, which starts a comment in Java; put the value in quotes",
            );
        }
        self.rest = rest;
        Ok(word.to_owned())
    }

    /// Reads a quoted string. The end of the line also closes it.
    fn quoted(&mut self, quote: char) -> Result<String, &'static str> {
        const UNCLOSED: &str = "a quotation mark is not closed";
        let mut text = String::new();
        loop {
            match self.take().ok_or(UNCLOSED)? {
                end if end == quote || LINE_ENDS.contains(&end) => return Ok(text),
                '\\' => text.push(self.escaped().ok_or(UNCLOSED)?),
                other => text.push(other),
            }
        }
    }

    fn escaped(&mut self) -> Option<char> {
        let octal = (1..=3).rev().find_map(|length| {
            let digits = self.rest.get(..length).filter(|it| it.bytes().all(|byte| byte.is_ascii_digit()))?;
            Some((u8::from_str_radix(digits, 8).ok()?, length))
        });
        if let Some((code, length)) = octal {
            self.rest = &self.rest[length..];
            return Some(code.into());
        }
        Some(match self.take()? {
            'a' => '\x07',
            'b' => '\x08',
            't' => '\t',
            'n' => '\n',
            'v' => '\x0b',
            'f' => '\x0c',
            'r' => '\r',
            other => other,
        })
    }

    fn take(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let taken = chars.next();
        self.rest = chars.as_str();
        taken
    }
}

fn is_space(char: char) -> bool {
    char <= ' ' || char.is_whitespace()
}
