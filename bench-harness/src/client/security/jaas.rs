//! Reads the credentials in `sasl.jaas.config` more leniently than Java: the module and the flag may be
//! anything, and a value without quotes may contain punctuation.

/// Parses `MODULE FLAG username="..." password="...";`. Returns `None` for anything else.
pub(super) fn credentials(text: &str) -> Option<(String, String)> {
    let mut rest = text.trim().strip_suffix(';')?;
    for _module_and_flag in 0..2 {
        rest = rest.split_once(char::is_whitespace)?.1.trim_start();
    }
    let (mut username, mut password) = (None, None);
    while !rest.is_empty() {
        let (key, after_key) = rest.split_once('=')?;
        let (value, after_value) = split_value(after_key.trim_start())?;
        match key.trim_end() {
            "username" => username = Some(value),
            "password" => password = Some(value),
            _ => return None,
        }
        rest = after_value.trim_start();
    }
    username.zip(password)
}

fn split_value(text: &str) -> Option<(String, &str)> {
    let mut chars = text.chars();
    let Some(quote @ ('"' | '\'')) = chars.next() else {
        let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
        return Some((word.to_owned(), rest));
    };
    let mut value = String::new();
    loop {
        match chars.next()? {
            '\\' => value.push(chars.next()?),
            c if c == quote => return Some((value, chars.as_str())),
            c => value.push(c),
        }
    }
}
