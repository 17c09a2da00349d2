//! Refuses a start in a new directory, if the file's name for it can be decoded in another way, and
//! a directory exists under that name.

use std::path::Path;

use crate::error::SettingError;
use crate::files::DIRECTORIES;
use crate::values::Values;

/// Compares the directories in `values` with those in `other`, the same settings with the property
/// file decoded differently.
pub(super) fn check(values: &Values, other: &Values) -> Option<SettingError> {
    let has_data = |dir: &str| Path::new(dir).join("meta.properties").exists();
    // An empty directory counts too, because it may be a volume's mount point.
    let is_meant = |(own, other): &(&str, &str)| {
        own != other && Path::new(other).exists() && (has_data(other) || !has_data(own))
    };
    DIRECTORIES.into_iter().find_map(|key| {
        let (own_list, other_list) = (values.text(key)?, other.text(key)?);
        let [own, other] = [own_list, other_list].map(|list| list.split(',').map(str::trim));
        let (_, found) = own.zip(other).find(is_meant)?;
        let state = if has_data(found) { "holds a broker's data" } else { "exists" };
        let reason = format!(
            "the directory {found} {state}, and is the same name in another encoding: to use it, \
             write {key}={}",
            escaped(other_list)
        );
        Some(SettingError::conflict(key, own_list, reason))
    })
}

/// Writes a value so that it is read alike in every encoding.
fn escaped(value: &str) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte @ b' '..=b'~') if byte != b'\\' => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    value.encode_utf16().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Settings, Sources};

    const BOM: &str = "\u{feff}";
    const UTF_8: &str = "Süß";
    const LATIN_1: &str = "S\u{c3}\u{bc}\u{c3}\u{9f}";
    const WINDOWS_1252: &str = "S\u{c3}\u{bc}\u{c3}\u{178}";

    fn load(root: &Path, text: &str) -> Result<String, String> {
        let file = root.join("server.properties");
        std::fs::write(&file, text).unwrap();
        let environment = vec![("ROOT".to_owned(), root.display().to_string())];
        let sources = Sources { file: Some(file), environment, overrides: Vec::new() };
        let loaded = Settings::load(&sources).map_err(|it| it.error.to_string())?;
        Ok(loaded.settings.values().text("log.dirs").unwrap().to_owned())
    }

    fn with_data(names: &[&str]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for name in names {
            std::fs::create_dir(root.path().join(name)).unwrap();
            std::fs::write(root.path().join(name).join("meta.properties"), "").unwrap();
        }
        root
    }

    #[test]
    fn a_directory_is_read_like_any_other_value() {
        for (mark, name) in [("", LATIN_1), (BOM, UTF_8)] {
            for root in [with_data(&[]), with_data(&[name])] {
                let text = format!("{mark}log.dirs={}/{UTF_8}", root.path().display());
                assert!(load(root.path(), &text).unwrap().ends_with(name));
            }
        }
    }

    #[test]
    fn data_under_another_reading_stops_the_start_and_the_advice_finds_it() {
        for (mark, names) in
            [("", &[UTF_8][..]), ("", &[WINDOWS_1252]), (BOM, &[LATIN_1]), (BOM, &[LATIN_1, UTF_8])]
        {
            let root = with_data(names);
            let (root, path) = (root.path(), root.path().display());
            let error = load(root, &format!("{mark}log.dirs={path}/a,{path}/{UTF_8}")).unwrap_err();
            assert!(error.contains(&format!("{} holds a broker's data", names[0])), "{error}");
            let (_, advice) = error.split_once("write ").unwrap();
            assert!(load(root, &format!("{mark}{advice}")).unwrap().ends_with(names[0]));
        }
    }

    #[test]
    fn a_placeholder_does_not_hide_the_other_directory() {
        let root = with_data(&[LATIN_1]);
        let text = format!(
            "{BOM}config.providers=env\nlog.dirs=${{env:ROOT}}/{UTF_8}\nconfig.providers.env.class=\
             org.apache.kafka.common.config.provider.EnvVarConfigProvider"
        );
        assert!(load(root.path(), &text).unwrap_err().contains("holds a broker's data"));
    }
}
