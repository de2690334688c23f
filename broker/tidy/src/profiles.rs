//! The check that the `dist` profile optimizes every package fully.

use std::collections::BTreeMap;

use crate::tree::Tree;

/// `dist` inherits the rows of `release`, and an inherited row overrides the level of the profile itself.
pub(crate) fn dist_is_optimized(tree: &Tree) -> Vec<String> {
    let manifest = tree.text.get("Cargo.toml").map_or("", String::as_str);
    let mut levels = BTreeMap::from([("opt-level".to_owned(), "3")]);
    levels.extend(opt_levels(manifest, "release"));
    levels.extend(opt_levels(manifest, "dist"));
    let lower = levels.iter().filter(|(key, level)| **level != "3" && !key.starts_with("build-override"));
    lower.map(|(key, level)| format!("Cargo.toml: `profile.dist.{key}` is {level}; set it to 3")).collect()
}

/// Each `opt-level` of a profile, by its dotted key within the profile.
fn opt_levels<'a>(manifest: &'a str, profile: &str) -> Vec<(String, &'a str)> {
    let (mut section, mut found) = ("", Vec::new());
    for line in manifest.lines().filter_map(|line| line.split('#').next()).map(str::trim) {
        if line.starts_with('[') {
            section = line.trim_matches(['[', ']']);
        } else if let Some((before, after)) = line.split_once("opt-level") {
            let row = before.split('=').next().unwrap_or_default().trim_end_matches(['.', ' ']);
            let parts = [section, row, "opt-level"].into_iter().filter(|part| !part.is_empty());
            let key = parts.collect::<Vec<_>>().join(".");
            let level = after.split([',', '}']).next().unwrap_or_default().trim_matches(['=', ' ']);
            found.extend(key.strip_prefix(&format!("profile.{profile}.")).map(|key| (key.to_owned(), level)));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_that_dist_inherits_or_lowers_is_found() {
        let manifest = r#"
            [profile.dev.package]
            a.opt-level = 1
            [profile.release]
            opt-level = 0
            [profile.release.package]
            b.opt-level = 2
            c.opt-level = 3 # Not opt-level = 2.
            "d@0.1" = { codegen-units = 1, opt-level = 2 }
            e = { opt-level = 2, codegen-units = 1 }
            [profile.dist.package]
            e.opt-level = 3
            [profile.dist.package.f]
            opt-level = "s"
        "#;
        assert_eq!(
            dist_is_optimized(&Tree::of(&[("Cargo.toml", manifest)])),
            [
                "Cargo.toml: `profile.dist.opt-level` is 0; set it to 3",
                "Cargo.toml: `profile.dist.package.\"d@0.1\".opt-level` is 2; set it to 3",
                "Cargo.toml: `profile.dist.package.b.opt-level` is 2; set it to 3",
                "Cargo.toml: `profile.dist.package.f.opt-level` is \"s\"; set it to 3",
            ]
        );
    }
}
