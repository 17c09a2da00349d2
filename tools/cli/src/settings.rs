//! The settings sources, shared by all commands that read broker settings.

use std::path::{Path, PathBuf};

use ottla_config::{Loaded, Settings, Sources};

use crate::failure::Failure;
use crate::service::Service;

/// The settings sources given on the command line.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    /// A Kafka properties file (server.properties) [default: none, all settings have defaults]
    #[arg(value_name = "server.properties")]
    file: Option<PathBuf>,
    /// Set one property; overrides the file and the environment
    #[arg(long = "override", value_name = "key=value")]
    overrides: Vec<String>,
}

impl Arguments {
    /// Creates the arguments from a file and overrides.
    pub(crate) fn new(file: PathBuf, overrides: Vec<String>) -> Self {
        Self { file: Some(file), overrides }
    }

    /// The properties file, if given.
    pub(crate) fn file(&self) -> Option<&PathBuf> {
        self.file.as_ref()
    }

    /// The `key=value` of each override.
    pub(crate) fn overrides(&self) -> &[String] {
        &self.overrides
    }

    /// Whether neither a file nor an override is given.
    pub(crate) fn is_empty(&self) -> bool {
        self.file.is_none() && self.overrides.is_empty()
    }

    /// Adds an override, as `--override` does.
    pub(crate) fn set(&mut self, key: &str, value: &str) {
        self.overrides.push(format!("{key}={value}"));
    }

    /// Returns a copy with `log.dirs` set to `data`, if given.
    pub(crate) fn with_data(&self, data: Option<&Path>) -> Self {
        let mut settings = self.clone();
        if let Some(data) = data {
            settings.set("log.dirs", &data.display().to_string());
        }
        settings
    }

    /// Loads the settings from the defaults, the properties file, this process's environment and
    /// the overrides.
    pub(crate) fn load(&self) -> Result<Loaded, Failure> {
        self.load_in(&ProcessEnv::current())
    }

    /// The installed service, if it starts the broker with exactly these arguments.
    pub(crate) fn service(&self) -> Option<Service> {
        Service::of(self.file.as_ref().filter(|_| self.overrides.is_empty())?)
    }

    /// Like [`Self::load`], but with the directories of [`Self::service`], unless a broker has run
    /// with these arguments in the working directory.
    pub(crate) fn load_for_service(&self) -> Result<Loaded, Failure> {
        let loaded = self.load()?;
        let Some(service) = self.service() else { return Ok(loaded) };
        let overrides = service.directory_overrides(&loaded.settings);
        let has_run_here =
            |dir: &PathBuf| dir.is_relative() && dir.join("meta.properties").exists();
        if overrides.is_empty() || loaded.settings.log_dirs.iter().any(has_run_here) {
            return Ok(loaded);
        }
        eprintln!(
            "Using {}, because ottla.service runs this file in {}. --data selects another \
             directory.",
            overrides.join(" and "),
            service.working_dir.display()
        );
        Self { overrides, ..self.clone() }.load()
    }

    /// Loads the settings as a process with the working directory and environment variables in
    /// `there` would.
    pub(crate) fn load_in(&self, there: &ProcessEnv) -> Result<Loaded, Failure> {
        let sources = Sources {
            file: self.file.as_ref().map(|file| there.dir.join(file)),
            environment: there.environment.clone(),
            overrides: self.overrides.clone(),
        };
        Settings::load(&sources).map_err(Failure::Settings)
    }
}

/// A process's working directory and environment variables.
#[derive(Clone, Debug)]
pub(crate) struct ProcessEnv {
    /// The base of relative paths; empty for this process.
    pub(crate) dir: PathBuf,
    /// The environment variables.
    pub(crate) environment: Vec<(String, String)>,
}

impl ProcessEnv {
    /// Returns the environment of this process.
    pub(crate) fn current() -> Self {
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
