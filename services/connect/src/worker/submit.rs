//! Validates and stores the settings of a connector.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value as Json, json};

use super::handle::Reply;
use super::shared::{CREATOR_PASSWORD, Shared};
use super::tables::{CONNECTOR, Stored};
use super::{Creator, Submission, Worker, WorkerError, migration};
use crate::status::Monitor;
use crate::{Config, Problem, Properties, SECRET_KEY, State, ignored, misspelt, secret};

const MAX_NAME_BYTES: usize = 200;

/// What there is to say about valid settings.
#[derive(Default)]
struct Validated {
    /// What the connector will create outside the cluster.
    planned: Vec<String>,
    /// The keys that have no effect.
    ignored: BTreeSet<String>,
}

fn check_name(name: &str, properties: &mut Properties) -> Result<(), Problem> {
    let is_plain = !name.contains(char::is_control) && !name.contains("${") && name == name.trim();
    if !is_plain || ["", ".", ".."].contains(&name) || name.len() > MAX_NAME_BYTES {
        return Err(Problem::new(
            "name",
            format!("give 1 to {MAX_NAME_BYTES} bytes of plain text"),
        ));
    }
    match properties.insert("name".to_owned(), name.to_owned()) {
        Some(other) if other.trim() != name => {
            Err(Problem::new("name", format!("{other} differs from the connector's name, {name}")))
        }
        _ => Ok(()),
    }
}

impl Worker {
    /// Creates a connector, or changes its settings. Its tasks follow soon.
    ///
    /// # Errors
    /// A setting is invalid, or the brokers do not respond.
    pub async fn put(
        &self,
        name: &str,
        settings: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Reply<()> {
        let properties = settings.into_iter().map(|(key, it)| (key.into(), it.into())).collect();
        self.submit(name, Submission { properties, ..Submission::default() }).await.map(drop)
    }

    /// The masked settings as the base of a change: unlike a status, they are never outdated.
    #[doc(hidden)]
    pub async fn current_config(&self, name: &str) -> Reply<Properties> {
        Ok(self.shared.masked(&self.change(name).await?.1.properties))
    }

    /// Like [`Self::put`]. Returns whether the connector is new.
    #[doc(hidden)]
    pub async fn submit(&self, name: &str, submission: Submission) -> Reply<bool> {
        let Submission { mut properties, creator, create_as } = submission;
        let existing = || match self.shared.tables.borrow().connectors.get(name) {
            Some(_) if create_as.is_some() => Err(WorkerError::Exists(name.to_owned())),
            found => Ok(found.cloned()),
        };
        check_name(name, &mut properties)?;
        let validated = self.validate(&mut properties, creator.clone()).await;
        let ignored = existing().and(validated)?.ignored;
        let _guard = self.begin_change().await?;
        let old = existing()?;
        let lookup = |settings: &Properties, key: &str| self.shared.effective(settings, key);
        let created_by = Some(migration::inherit(old.as_ref(), &mut properties, &lookup));
        let sealed = self.seal(&properties, creator).await?;
        let new = Stored { ignored: Some(ignored), created_by, ..sealed };
        match &old {
            None => self.write_state(name, create_as.unwrap_or(State::Running)).await?,
            // A program that configures its connectors at each start does not interrupt them.
            Some(old)
                if old.creator.is_none()
                    && new.creator.is_none()
                    && old.properties == new.properties
                    && self.shared.decrypt(old).is_ok_and(|it| it.properties == properties) =>
            {
                return Ok(false);
            }
            Some(_) => {}
        }
        self.write(format!("{CONNECTOR}{name}"), json!(new)).await?;
        Ok(old.is_none())
    }

    /// Makes the checks of [`Self::submit`], and stores nothing.
    pub(super) async fn check_new(&self, name: &str, properties: &mut Properties) -> Reply<()> {
        check_name(name, properties)?;
        self.validate(properties, None).await.map(drop)
    }

    /// Builds the record for the config topic, in which secrets are encrypted.
    async fn seal(&self, properties: &Properties, creator: Option<Creator>) -> Reply<Stored> {
        let Shared { host, storage, .. } = &*self.shared;
        let is_sink = Some(self.shared.plugin(properties)?.is_sink());
        let (masked, mut all) = (self.shared.masked(properties), properties.clone());
        let password = creator.as_ref().and_then(|it| it.password.clone());
        all.extend(password.map(|it| (CREATOR_PASSWORD.to_owned(), it)));
        let first_secret = all.iter().find(|&(key, value)| {
            masked.get(key) != Some(value)
                && (host.secret_key().is_some() || !secret::is_only_path_masked(key, value))
        });
        let stored = Stored { properties: masked, creator, is_sink, ..Stored::default() };
        let Some((setting, _)) = first_secret else {
            return Ok(Stored { properties: properties.clone(), ..stored });
        };
        if host.secret_key().is_none() {
            host.create_secret_key().await?;
        }
        let key = host.secret_key().ok_or_else(|| {
            let cure = "give all workers the same long random";
            if setting == CREATOR_PASSWORD {
                let advice = format!("a connector keeps its creator's password: {cure} value");
                return Problem::new(SECRET_KEY, advice);
            }
            let advice = format!(
                "every reader of topic {} would see this secret: {cure} {SECRET_KEY}, or write \
                 ${{file:PATH:KEY}} or ${{env:NAME}} here",
                storage.configs
            );
            Problem::new(setting, advice)
        })?;
        Ok(Stored { encrypted: Some(secret::encrypt(&key, &all)), ..stored })
    }

    /// Replaces masks by the stored secrets, and checks the result.
    async fn validate(
        &self,
        properties: &mut Properties,
        creator: Option<Creator>,
    ) -> Reply<Validated> {
        if self.shared.host.is_in_use() {
            drop(self.begin_change().await?);
        }
        let name = properties.get("name");
        let old = name.and_then(|it| self.shared.tables.borrow().connectors.get(it).cloned());
        // Another class could show what this one treats as a secret.
        let class = |it: &Properties| it.get("connector.class").cloned();
        let old = old.filter(|it| class(&it.properties) == class(properties)).unwrap_or_default();
        let stored = self.shared.decrypt(&old).unwrap_or_default().properties;
        secret::unmask(properties, &self.shared.masked(&old.properties), &stored)?;
        let properties = properties.clone();
        let validate = async move |shared: Arc<Shared>, stop| {
            let plugin = shared.plugin(&properties).map_err(|problem| vec![problem])?;
            let prepared = shared.prepare(&properties, creator.as_ref(), Monitor::default(), stop);
            // A misspelt key may be why another is missing, so both are reported.
            let unchecked = Config::new(&[], &properties);
            let config = prepared.as_ref().map_or(&unchecked, |(_, task)| &task.config);
            let mut refused = misspelt::find(&plugin, config, &properties, &stored);
            let task = match prepared {
                Ok((_, task)) if refused.is_empty() => task,
                other => {
                    refused.extend(other.err().into_iter().flatten());
                    return Err(refused);
                }
            };
            let mut problems = (plugin.validate)(&task.config).await;
            problems.iter_mut().for_each(|it| it.message = task.config.scrub(&it.message));
            if !problems.is_empty() {
                return Err(problems);
            }
            let planned = (plugin.planned_resources)(&task.config).await;
            let planned = planned
                .map_err(|it| vec![Problem::new("connector.class", task.config.scrub(&it))])?;
            Ok(Validated { planned, ignored: ignored::find(&plugin, &task, &properties) })
        };
        self.on_thread(validate).await?.map_err(WorkerError::Invalid)
    }

    /// Validates settings, and reports on each as Connect's REST API does.
    #[doc(hidden)]
    pub async fn report_on(&self, mut properties: Properties, creator: Creator) -> Reply<Json> {
        let settings = self.shared.plugin(&properties)?.all_settings();
        let shown = self.shared.masked(&properties);
        let (problems, Validated { planned, ignored }) =
            match self.validate(&mut properties, Some(creator.clone())).await {
                Err(WorkerError::Invalid(problems)) => (problems, Validated::default()),
                other => (Vec::new(), other?),
            };
        let mut all = Vec::from_iter(settings.iter().map(|it| (it.name, *it)));
        for Problem { key, .. } in &problems {
            if all.iter().all(|(name, _)| name != key) {
                all.push((key, crate::Setting::string("", "")));
            }
        }
        let configs = Vec::from_iter(all.into_iter().map(|(name, setting)| {
            let errors =
                Vec::from_iter(problems.iter().filter(|it| it.key == name).map(|it| &it.message));
            let mut definition = setting.describe();
            (definition["name"], definition["display_name"]) = (json!(name), json!(name));
            let value = json!({
                "name": name, "value": shown.get(name).map(String::as_str).or(setting.default),
                "recommended_values": setting.choices, "errors": errors, "visible": true,
            });
            json!({"definition": definition, "value": value})
        }));
        let class = shown.get("connector.class");
        let mut report =
            json!({"name": class, "error_count": problems.len(), "groups": [], "configs": configs});
        if !planned.is_empty() {
            report["creates"] = json!(planned);
        }
        if !ignored.is_empty() {
            report["ignored_settings"] = json!(ignored);
        }
        if problems.is_empty() {
            let review = self.review(properties, creator).await;
            if !review.is_null() {
                report["review"] = review;
            }
        }
        Ok(report)
    }

    /// Asks the connector what else to report about valid settings. A failure is only a warning.
    async fn review(&self, properties: Properties, creator: Creator) -> Json {
        let failure = |reason| json!({"warnings": [format!("not all checks could run: {reason}")]});
        let review = async move |shared: Arc<Shared>, stop| {
            let prepared = shared.prepare(&properties, Some(&creator), Monitor::default(), stop);
            let Ok((plugin, task)) = prepared else { return Json::Null };
            (plugin.review)(&task.config).await.unwrap_or_else(|it| failure(task.config.scrub(&it)))
        };
        self.on_thread(review).await.unwrap_or_else(|error| failure(error.to_string()))
    }
}
