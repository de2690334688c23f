//! Reads single lines of files such as `/proc/meminfo`. Sandboxes such as gVisor omit many of the others.

/// Returns the rest of the line that starts with `name` and a blank.
pub fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let mut rests = text.lines().filter_map(|line| line.strip_prefix(name));
    rests.find(|rest| rest.starts_with([' ', '\t'])).map(str::trim)
}

/// Returns a field's number. One in `kB` is converted to bytes.
pub fn number(text: &str, name: &str) -> Option<u64> {
    let value = field(text, name)?;
    let (digits, unit) = value.strip_suffix(" kB").map_or((value, 1), |digits| (digits, 1024));
    digits.parse::<u64>().ok()?.checked_mul(unit)
}
