//! Downloads, verifies and caches the jars of third-party brokers.
//!
//! A jar list has one line per jar: `SHA-256  path in a Maven repository`. Jars are copied from the local
//! Maven repository if present. Otherwise they are downloaded by Maven, which knows this host's mirrors and
//! credentials, or by curl. Only jars with the listed checksum are kept.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use sha2::{Digest, Sha256};

use super::executable::in_path;
use super::file::Start;
use crate::failure::Failure;

/// Returns the directory of a list's jars: the one in the environment variable, or the cache that `get`
/// filled.
pub(crate) fn find(list: &str, variable: Option<&str>) -> Result<PathBuf, Failure> {
    let named = variable.and_then(std::env::var_os).filter(|named| !named.is_empty());
    if let Some(named) = named {
        let variable = variable.unwrap_or_default();
        let path = PathBuf::from(named);
        let directory = fs::canonicalize(&path).ok().filter(|path| path.is_dir());
        return directory
            .ok_or_else(|| Failure::usage(format!("{variable} = {}: no such directory", path.display())));
    }
    let directory = cache_dir(list)?;
    let name = list.split('-').next().unwrap_or(list);
    match directory.is_dir() {
        true => Ok(directory),
        false => Err(Failure::failed(format!(
            "the jars of {list} are not installed; download them with `millstream-bench target get {name}`"
        ))),
    }
}

/// Returns the version of the jars that a target would be started with, if they are installed.
pub(crate) fn version_in_use(start: &Start) -> Option<String> {
    let directory = find(start.jars.as_ref()?, start.jars_variable.as_deref()).ok()?;
    version_of(start.version_jar.as_ref()?, &directory)
}

fn version_of(jar: &str, directory: &Path) -> Option<String> {
    let versions = fs::read_dir(directory).ok()?.flatten().filter_map(|entry| {
        let name = entry.file_name().into_string().ok()?;
        let version = name.strip_prefix(jar)?.strip_prefix('-')?.strip_suffix(".jar")?;
        version.starts_with(|c: char| c.is_ascii_digit()).then(|| version.to_owned())
    });
    versions.max()
}

/// Downloads the jars unless they are cached, and returns their directory.
pub(crate) fn get(list: &str) -> Result<PathBuf, Failure> {
    let directory = cache_dir(list)?;
    let jars = pinned(list)?;
    if directory.is_dir() {
        match jars.iter().find(|jar| !jar.is_at(&directory.join(jar.name()))) {
            None => return Ok(directory),
            Some(jar) => {
                eprintln!(
                    "{} in {} is missing or fails its checksum; downloading all jars again",
                    jar.name(),
                    directory.display()
                )
            }
        }
        fs::remove_dir_all(&directory).map_err(|error| Failure::of_file(&directory, error))?;
    }
    let part = directory.with_extension(format!("part-{}", std::process::id()));
    fs::create_dir_all(&part).map_err(|error| Failure::of_file(&part, error))?;
    let got = download(&part, &jars, &Sources::of_this_machine());
    // Rename last, so that a directory with the final name is always complete.
    let got =
        got.and_then(|()| fs::rename(&part, &directory).map_err(|error| Failure::of_file(&directory, error)));
    if got.is_err() {
        let _ = fs::remove_dir_all(&part);
    }
    got.map(|()| directory)
}

/// The cache directory for a list's jars.
fn cache_dir(list: &str) -> Result<PathBuf, Failure> {
    let named =
        |variable: &str| std::env::var_os(variable).map(PathBuf::from).filter(|path| path.is_absolute());
    let cache = named("XDG_CACHE_HOME").or_else(|| Some(named("HOME")?.join(".cache")));
    let cache = cache
        .ok_or_else(|| Failure::failed("no cache directory for the jars: set XDG_CACHE_HOME or HOME"))?;
    Ok(cache.join("millstream-bench").join(list))
}

struct Jar<'a> {
    sha256: &'a str,
    /// `group/artifact/version/artifact-version.jar`
    path: &'a str,
}

impl Jar<'_> {
    fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or(self.path)
    }

    fn is_at(&self, path: &Path) -> bool {
        fs::read(path).is_ok_and(|bytes| sha256(&bytes) == self.sha256)
    }

    /// The jar's Maven dependency element. Transitive dependencies are excluded, because the list has them
    /// all.
    fn dependency(&self) -> Option<String> {
        let mut parts = self.path.rsplitn(4, '/');
        let (_, version, artifact, group) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
        let group = group.replace('/', ".");
        Some(format!(
            "<dependency><groupId>{group}</groupId><artifactId>{artifact}</artifactId><version>{version}</version>\
             <exclusions><exclusion><groupId>*</groupId><artifactId>*</artifactId></exclusion></exclusions>\
             </dependency>"
        ))
    }
}

fn pinned(list: &str) -> Result<Vec<Jar<'static>>, Failure> {
    let text = LISTS.iter().find(|(name, _)| *name == list).map(|(_, text)| *text);
    let text = text.ok_or_else(|| Failure::usage(format!("there is no list of jars `{list}`")))?;
    let jars = text.lines().filter_map(|line| line.split_once("  "));
    Ok(jars.map(|(sha256, path)| Jar { sha256, path }).collect())
}

fn sha256(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The available sources of jars.
struct Sources {
    local: Option<PathBuf>,
    maven: Option<PathBuf>,
    curl: Option<PathBuf>,
    url: String,
}

impl Sources {
    fn of_this_machine() -> Self {
        let user_dir = std::env::var_os("HOME").map(PathBuf::from);
        let named = std::env::var("MAVEN_URL").ok().filter(|url| !url.is_empty());
        let settings = user_dir
            .as_ref()
            .and_then(|user_dir| security::text::read(user_dir.join(".m2/settings.xml")).ok());
        let mirror = settings.as_deref().and_then(mirror);
        Self {
            local: user_dir.map(|user_dir| user_dir.join(".m2/repository")),
            // An explicit MAVEN_URL takes precedence over Maven's own configuration.
            maven: in_path("mvn").filter(|_| named.is_none()),
            curl: in_path("curl"),
            url: named.or(mirror).unwrap_or_else(|| CENTRAL.to_owned()),
        }
    }
}

fn download(directory: &Path, jars: &[Jar<'_>], sources: &Sources) -> Result<(), Failure> {
    if let Some(local) = &sources.local {
        for jar in jars.iter().filter(|jar| jar.is_at(&local.join(jar.path))) {
            fs::copy(local.join(jar.path), directory.join(jar.name()))
                .map_err(|error| Failure::of_file(directory, error))?;
        }
    }
    let missing =
        || -> Vec<&Jar<'_>> { jars.iter().filter(|jar| !directory.join(jar.name()).exists()).collect() };
    if let (Some(maven), false) = (&sources.maven, missing().is_empty()) {
        eprintln!("fetching {} jars by {}", missing().len(), maven.display());
        if let Err(error) = by_maven(maven, directory, &missing()) {
            eprintln!("{}: {error}", maven.display());
        }
    }
    if !missing().is_empty() {
        eprintln!("fetching {} jars from {}", missing().len(), sources.url);
        let no_curl = || Failure::failed("downloading jars requires mvn or curl in PATH");
        let curl = sources.curl.as_ref().ok_or_else(no_curl)?;
        by_curl(curl, &sources.url, directory, &missing()).map_err(|error| Failure::of_file(curl, error))?;
    }
    let wrong: Vec<&str> =
        jars.iter().filter(|jar| !jar.is_at(&directory.join(jar.name()))).map(Jar::name).collect();
    match wrong.is_empty() {
        true => Ok(()),
        false => Err(Failure::failed(format!("SHA-256 checksum mismatch: {}", wrong.join(", ")))),
    }
}

fn by_maven(maven: &Path, directory: &Path, jars: &[&Jar<'_>]) -> io::Result<()> {
    let pom = directory.join("pom.xml");
    let dependencies: String = jars.iter().filter_map(|jar| jar.dependency()).collect();
    let head = "<modelVersion>4.0.0</modelVersion><groupId>millstream</groupId><artifactId>jars</artifactId>\
                <version>1</version><packaging>pom</packaging>";
    fs::write(&pom, format!("<project>{head}<dependencies>{dependencies}</dependencies></project>\n"))?;
    let mut command = Command::new(maven);
    command.args(["-q", "-B", "-f"]).arg(&pom).arg("dependency:copy-dependencies");
    let status =
        command.arg(format!("-DoutputDirectory={}", directory.display())).stdout(Stdio::null()).status();
    fs::remove_file(&pom)?;
    match status?.success() {
        true => Ok(()),
        false => Err(io::Error::other("failed to download some jars")),
    }
}

fn by_curl(curl: &Path, url: &str, directory: &Path, jars: &[&Jar<'_>]) -> io::Result<()> {
    let mut child = Command::new(curl)
        .args(["--fail", "--silent", "--show-error", "--location", "--retry", "3", "--config", "-"])
        .stdin(Stdio::piped())
        .spawn()?;
    let mut config = String::new();
    for jar in jars {
        let (url, output) = (url.trim_end_matches('/'), directory.join(jar.name()));
        config += &format!("url = \"{url}/{}\"\noutput = \"{}\"\n", jar.path, output.display());
    }
    child.stdin.take().expect("stdin is piped").write_all(config.as_bytes())?;
    match child.wait()?.success() {
        true => Ok(()),
        false => Err(io::Error::other(format!("failed to download some jars from {url}"))),
    }
}

/// Returns the URL of the first mirror of Maven Central in Maven's settings.
fn mirror(settings: &str) -> Option<String> {
    let mut text = settings.to_owned();
    while let Some(start) = text.find("<!--") {
        let end = text[start..].find("-->").map_or(text.len(), |len| start + len + 3);
        text.replace_range(start..end, "");
    }
    let inside = |text: &str, tag: &str| {
        let start = text.find(&format!("<{tag}>"))? + tag.len() + 2;
        let len = text[start..].find(&format!("</{tag}>"))?;
        Some(text[start..start + len].trim().to_owned())
    };
    let is_central = |of: &str| {
        let mut names = of.split(',').map(str::trim);
        !of.contains("!central") && names.any(|name| ["*", "central", "external:*"].contains(&name))
    };
    text.split("<mirror>").skip(1).find_map(|mirror| {
        let of = inside(mirror, "mirrorOf")?;
        is_central(&of).then(|| inside(mirror, "url"))?
    })
}

const LISTS: &[(&str, &str)] = &[
    ("kafka-4.4.0", include_str!("../../targets/kafka-4.4.0.sha256")),
    ("kafka-4.3.1", include_str!("../../targets/kafka-4.3.1.sha256")),
];
/// Maven Central.
const CENTRAL: &str = "https://repo1.maven.org/maven2";

#[cfg(test)]
mod tests {
    use super::*;

    fn scratch(name: &str) -> PathBuf {
        let path = std::env::temp_dir().join(format!("millstream-bench-{name}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path).unwrap();
        path
    }

    #[test]
    fn every_line_of_a_list_is_a_jar_with_a_checksum() {
        for (list, text) in LISTS {
            let jars = pinned(list).unwrap();
            assert_eq!(jars.len(), text.lines().count());
            for jar in jars {
                assert!(jar.sha256.len() == 64 && jar.sha256.chars().all(|c| c.is_ascii_hexdigit()));
                assert!(jar.name().ends_with(".jar") && jar.dependency().is_some(), "{}", jar.path);
            }
        }
        let kafka = pinned("kafka-4.4.0").unwrap();
        let broker = kafka.iter().find(|jar| jar.name() == "kafka_2.13-4.4.0.jar").unwrap();
        assert!(broker.dependency().unwrap().contains("<groupId>org.apache.kafka</groupId>"));
    }

    #[test]
    fn version_is_read_from_jar_names() {
        let directory = scratch("version");
        for name in ["kafka_2.13-4.3.1.jar", "kafka-clients-9.jar", "kafka_2.13.txt"] {
            fs::write(directory.join(name), "").unwrap();
        }
        assert_eq!(version_of("kafka_2.13", &directory).as_deref(), Some("4.3.1"));
        assert_eq!(
            version_of("kafka", &directory),
            None,
            "a jar whose name only starts the same must not match"
        );
        fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn sha256_matches_the_test_vector() {
        assert_eq!(sha256(b"abc"), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
    }

    #[test]
    fn only_jars_with_a_matching_checksum_are_accepted() {
        let directory = scratch("jars");
        let repository = directory.join("repository");
        fs::create_dir_all(repository.join("a/b/1")).unwrap();
        fs::write(repository.join("a/b/1/b-1.jar"), "abc").unwrap();
        let sum = sha256(b"abc");
        let good = [Jar { sha256: &sum, path: "a/b/1/b-1.jar" }];
        let bad = [Jar { sha256: &sum[1..], path: "a/b/1/b-1.jar" }];

        let local = Sources { local: Some(repository.clone()), maven: None, curl: None, url: String::new() };
        download(&directory, &good, &local).unwrap();
        assert_eq!(fs::read(directory.join("b-1.jar")).unwrap(), b"abc");
        fs::remove_file(directory.join("b-1.jar")).unwrap();
        assert!(download(&directory, &bad, &local).is_err());

        if let Some(curl) = in_path("curl") {
            let url = format!("file://{}/", repository.display());
            let remote = Sources { local: None, maven: None, curl: Some(curl), url };
            download(&directory, &good, &remote).unwrap();
            fs::remove_file(directory.join("b-1.jar")).unwrap();
            let Err(Failure::Failed(why)) = download(&directory, &bad, &remote) else {
                panic!("expected a checksum mismatch")
            };
            assert!(why.contains("b-1.jar"), "{why}");
        }
        fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn a_mirror_of_the_central_repository_is_found_in_mavens_settings() {
        let settings = "<settings><mirrors>
          <!-- <mirror><mirrorOf>*</mirrorOf><url>https://commented.example</url></mirror> -->
          <mirror><id>a</id><mirrorOf>external:http:*</mirrorOf><url>http://0.0.0.0/</url></mirror>
          <mirror><id>b</id><mirrorOf>*,!central</mirrorOf><url>https://not.example</url></mirror>
          <mirror><id>c</id><url> https://mirror.example/maven </url><mirrorOf>snapshots, central</mirrorOf></mirror>
          </mirrors></settings>";
        assert_eq!(mirror(settings).as_deref(), Some("https://mirror.example/maven"));
        assert_eq!(mirror("<settings/>"), None);
        assert_eq!(mirror("<!-- <mirror>"), None);
    }
}
