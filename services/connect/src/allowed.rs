//! The files and environment variables that the operator has opened to connectors, and the
//! placeholders that read them.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::Regex;

use crate::Properties;

pub(crate) const PATHS: &str = "ottla.connect.allowed.paths";
pub(crate) const VARIABLES: &str = "ottla.connect.allowed.variables";

/// `${provider:key}` or `${provider:path:key}`.
pub(crate) static PLACEHOLDER: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\$\{([^:}]+):(?:([^:}]*):)?([^}]*)\}").expect("a valid pattern"));

#[derive(Debug)]
pub(crate) struct Allowed {
    pub(crate) paths: Vec<PathBuf>,
    pub(crate) variables: Vec<String>,
}

impl Allowed {
    pub(crate) fn check_path(&self, path: &Path) -> Result<(), String> {
        let mut roots = self.paths.iter().filter_map(|root| real_path(root));
        if real_path(path).is_some_and(|real| roots.any(|root| real.starts_with(root))) {
            return Ok(());
        }
        let path = path.display();
        Err(format!("{path} is not allowed: add its directory to {PATHS} of the broker or worker"))
    }

    fn check_variable(&self, name: &str) -> Result<(), String> {
        let covers =
            |it: &String| it.strip_suffix('*').map_or(it == name, |it| name.starts_with(it));
        if self.variables.iter().any(covers) {
            return Ok(());
        }
        Err(format!("{name} is not allowed: add it to {VARIABLES} of the broker or worker"))
    }
}

/// Resolves the links in a path whose end need not exist. `None` if its target is unknown: behind a
/// dangling link, or a `..` after a missing directory.
pub(crate) fn real_path(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    let existing = path.ancestors().find(|it| it.symlink_metadata().is_ok())?;
    let mut real = existing.canonicalize().ok()?;
    for name in path.strip_prefix(existing).ok()? {
        real.push(Some(name).filter(|it| *it != "..")?);
    }
    Some(real)
}

/// Replaces the placeholders in `text`, and adds their values to `secrets`. `worker` may define
/// providers beyond `env`, `file` and `directory`.
pub(crate) fn resolve(
    text: &str,
    worker: &Properties,
    allowed: Option<&Allowed>,
    secrets: &mut Vec<String>,
) -> Result<String, String> {
    let (mut resolved, mut end) = (String::new(), 0);
    for found in PLACEHOLDER.captures_iter(text) {
        let (whole, provider, key) = (found.get_match(), found[1].trim(), &found[3]);
        let path = found.get(2).filter(|it| !it.is_empty()).map(|it| Path::new(it.as_str()));
        match (allowed, path) {
            (None, _) => {}
            (Some(allowed), None) => allowed.check_variable(key)?,
            (Some(allowed), Some(path)) if path.is_dir() => allowed.check_path(&path.join(key))?,
            (Some(allowed), Some(path)) => allowed.check_path(path)?,
        }
        let variable = Vec::from_iter(std::env::var(key).map(|value| (key.to_owned(), value)));
        let providers = with_provider(worker, provider);
        let value = ottla_config::resolve_client_property(&providers, &variable, whole.as_str())?;
        resolved.extend([&text[end..whole.start()], &value]);
        secrets.push(value);
        end = whole.end();
    }
    Ok(resolved + &text[end..])
}

fn with_provider(worker: &Properties, name: &str) -> Properties {
    let mut all = worker.clone();
    all.insert("config.providers".to_owned(), name.to_owned());
    for (name, class) in [("env", "EnvVar"), ("file", "File"), ("directory", "Directory")] {
        let class = format!("org.apache.kafka.common.config.provider.{class}ConfigProvider");
        all.entry(format!("config.providers.{name}.class")).or_insert(class);
    }
    all
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn no_path_or_placeholder_leaves_what_is_allowed() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        fs::create_dir(at("open")).unwrap();
        fs::write(at("open/db"), "password=tea\r\n").unwrap();
        fs::write(at("closed"), "password=coffee").unwrap();
        symlink(at("closed"), at("open/link")).unwrap();
        symlink(at("missing"), at("open/dangling")).unwrap();
        let allowed = Allowed { paths: vec![at("open")], variables: vec!["PAT*".to_owned()] };
        for path in ["open/db", "open/new/*.log", "open/../open/new"] {
            assert_eq!(allowed.check_path(&at(path)), Ok(()));
        }
        for path in ["opened", "open/../closed", "open/*/../../x", "open/link", "open/dangling"] {
            assert!(allowed.check_path(&at(path)).is_err(), "{path}");
        }
        let read = |text: &str| {
            let text = text.replace('~', directory.path().to_str().unwrap());
            resolve(&text, &Properties::new(), Some(&allowed), &mut Vec::new())
        };
        assert_eq!(read("${topic}-${file:~/open/db:password}!").unwrap(), "${topic}-tea!");
        assert_eq!(read("${env:PATH}").ok(), std::env::var("PATH").ok());
        for text in
            ["${env:A}", "${env::A}", "${file:~/closed:password}", "${directory:~/open:link}"]
        {
            assert!(read(text).unwrap_err().contains("is not allowed"), "{text}");
        }
    }
}
