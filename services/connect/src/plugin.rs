//! The kinds of connector that a worker knows.

use futures_util::future::LocalBoxFuture;
use serde_json::{Value as Json, json};

use crate::builtin::{FileSink, FileSource, HttpSink};
use crate::convert::is_class;
use crate::sink::{self, AnySink, Call};
use crate::task::{self, Task};
use crate::{
    Config, Offsets, Problem, Setting, Sink, Source, StoredOffsets, convert, source, transform,
};

#[derive(Clone, Copy)]
pub(crate) enum Code {
    Source(source::Run),
    Sink {
        start: sink::Start,
        stored_offsets: fn(&Config) -> Call<'_, StoredOffsets>,
        alter_offsets: for<'a> fn(&'a Config, Option<&'a Offsets>) -> Call<'a, ()>,
    },
}

#[derive(Clone, Copy)]
pub(crate) struct Plugin {
    classes: &'static [&'static str],
    pub(crate) settings: &'static [Setting],
    pub(crate) other_keys: &'static [&'static str],
    pub(crate) uses_setting: fn(&Config, &str) -> bool,
    pub(crate) validate: fn(&Config) -> LocalBoxFuture<'_, Vec<Problem>>,
    pub(crate) planned_resources: fn(&Config) -> Call<'_, Vec<String>>,
    pub(crate) remove_resources: fn(&Config, bool) -> Call<'_, Vec<String>>,
    pub(crate) review: fn(&Config) -> Call<'_, Json>,
    pub(crate) code: Code,
    pub(crate) verify: Option<fn(crate::Verification) -> Call<'static, Json>>,
}

impl Plugin {
    pub(crate) fn is_sink(&self) -> bool {
        matches!(self.code, Code::Sink { .. })
    }

    /// The runtime's settings and the connector's own.
    pub(crate) fn all_settings(&self) -> Vec<Setting> {
        [&self.runtime_settings(), self.settings].concat()
    }

    pub(crate) fn runtime_settings(&self) -> Vec<Setting> {
        let of_kind = if self.is_sink() { sink::SETTINGS } else { source::SETTINGS };
        [task::SETTINGS, of_kind].concat()
    }

    /// Checks the runtime's settings.
    pub(crate) fn check(&self, task: &Task) -> Result<(), Problem> {
        task.check()?;
        if self.is_sink() { sink::check(task) } else { source::check(task) }
    }
}

/// A set of connector classes. The default has those for files and HTTP.
#[derive(Clone)]
#[must_use]
pub struct Plugins(Vec<Plugin>);

impl Default for Plugins {
    fn default() -> Self {
        Self(Vec::new()).source::<FileSource>().sink::<FileSink>().sink::<HttpSink>()
    }
}

impl Plugins {
    /// Adds a source.
    pub fn source<S: Source>(mut self) -> Self {
        self.0.push(Plugin {
            classes: S::CLASSES,
            settings: S::SETTINGS,
            validate: |config| Box::pin(S::validate(config)),
            uses_setting: S::uses_setting,
            other_keys: &[],
            verify: Some(|request| Box::pin(S::verify_copy(request))),
            planned_resources: |config| Box::pin(S::planned_resources(config)),
            remove_resources: |config, has_offsets| {
                Box::pin(S::remove_resources(config, has_offsets))
            },
            review: |config| Box::pin(S::review(config)),
            code: Code::Source(|config, context| Box::pin(S::run(config, context))),
        });
        self
    }

    /// Adds a sink.
    pub fn sink<S: Sink>(mut self) -> Self {
        self.0.push(Plugin {
            classes: S::CLASSES,
            settings: S::SETTINGS,
            validate: |config| Box::pin(S::validate(config)),
            uses_setting: S::uses_setting,
            other_keys: S::OTHER_KEYS,
            verify: None,
            planned_resources: |_| Box::pin(async { Ok(Vec::new()) }),
            remove_resources: |_, _| Box::pin(async { Ok(Vec::new()) }),
            review: |config| Box::pin(S::review(config)),
            code: Code::Sink {
                start: |config| {
                    Box::pin(async { Ok(Box::new(S::start(config).await?) as Box<dyn AnySink>) })
                },
                stored_offsets: |config| Box::pin(S::stored_offsets(config)),
                alter_offsets: |config, offsets| Box::pin(S::alter_offsets(config, offsets)),
            },
        });
        self
    }

    pub(crate) fn classes(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().flat_map(|plugin| plugin.classes).copied()
    }

    pub(crate) fn find(&self, name: &str) -> Result<Plugin, Problem> {
        let is_named =
            |it: &&Plugin| it.classes.iter().any(|class| is_class(class, "Connector", name));
        self.0.iter().rfind(is_named).copied().ok_or_else(|| {
            let known = Vec::from_iter(self.classes()).join(", ");
            Problem::new("connector.class", format!("{name:?} is not supported: use {known}"))
        })
    }

    /// The classes as Connect's REST API lists them.
    #[doc(hidden)]
    #[must_use]
    pub fn list(&self, connectors_only: bool) -> Vec<Json> {
        let mut all = Vec::new();
        for plugin in &self.0 {
            let kind = if plugin.is_sink() { "sink" } else { "source" };
            all.extend(plugin.classes.iter().map(|class| (*class, kind)));
        }
        if !connectors_only {
            all.extend(convert::CLASSES.map(|(class, _)| (class, "converter")));
            all.extend(transform::CLASSES.map(|(class, _)| (class, "transformation")));
            all.extend(transform::PREDICATES.map(|class| (class, "predicate")));
        }
        let version = env!("CARGO_PKG_VERSION");
        all.iter()
            .map(|(class, kind)| json!({"class": class, "type": kind, "version": version}))
            .collect()
    }

    /// A connector's own settings as Connect's REST API describes them.
    #[doc(hidden)]
    pub fn describe(&self, class: &str) -> Result<Vec<Json>, Problem> {
        Ok(self.find(class)?.settings.iter().map(Setting::describe).collect())
    }
}
