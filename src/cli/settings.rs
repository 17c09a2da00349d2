//! What commands with settings share: where these come from.

use std::path::{Path, PathBuf};

use ottla_config::{Loaded, Settings, Sources};

use crate::cli::failure::Failure;

/// The sources of settings that a command line names.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    /// A property file of Kafka's (server.properties) [default: none, all settings have defaults]
    #[arg(value_name = "server.properties")]
    file: Option<PathBuf>,
    /// Set one property; wins over the file and the environment
    #[arg(long = "override", value_name = "key=value")]
    overrides: Vec<String>,
}

impl Arguments {
    /// A file and overrides.
    pub(crate) fn new(file: PathBuf, overrides: Vec<String>) -> Self {
        Self { file: Some(file), overrides }
    }

    /// The file, if one is named.
    pub(crate) fn file(&self) -> Option<&PathBuf> {
        self.file.as_ref()
    }

    /// Sets one more, as `--override` does.
    pub(crate) fn set(&mut self, key: &str, value: &str) {
        self.overrides.push(format!("{key}={value}"));
    }

    /// The same with this data directory, if one is named.
    pub(crate) fn with_data(&self, data: Option<&Path>) -> Self {
        let mut settings = self.clone();
        if let Some(data) = data {
            settings.set("log.dirs", &data.display().to_string());
        }
        settings
    }

    /// Reads all layers.
    pub(crate) fn load(&self) -> Result<Loaded, Failure> {
        self.load_in(&Surroundings::own())
    }

    /// Reads all layers as a process does that was started there.
    pub(crate) fn load_in(&self, there: &Surroundings) -> Result<Loaded, Failure> {
        let file = self.file.as_ref().map(|file| there.dir.join(file));
        let (environment, overrides) = (there.environment.clone(), self.overrides.clone());
        Settings::load(&Sources { file, environment, overrides }).map_err(Failure::Settings)
    }
}

/// What a process finds where it is started.
#[derive(Clone, Debug)]
pub(crate) struct Surroundings {
    /// What relative paths begin at; empty for this process.
    pub(crate) dir: PathBuf,
    /// Its variables.
    pub(crate) environment: Vec<(String, String)>,
}

impl Surroundings {
    /// Those of this process.
    pub(crate) fn own() -> Self {
        let variables = std::env::vars_os();
        let texts = variables.filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self { dir: PathBuf::new(), environment: texts.collect() }
    }

    /// The value of a variable.
    pub(crate) fn variable(&self, name: &str) -> Option<&str> {
        let found = self.environment.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.as_str())
    }
}
