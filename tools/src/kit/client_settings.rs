//! Collects a command's client settings and builds its client configuration.
//!
//! Every connection takes its settings from all the options that carry client settings, so that no
//! connection can overlook `security.protocol`. In rising precedence: the properties file of the
//! context (a saved cluster connection), files on the command line, `key=value` arguments.

use ottla_client::{Admin, ClientConfig, ClientError};

use super::spec::{ClientSettings, Opt};
use super::{ParsedArgs, Properties, Stop, reach};

impl ParsedArgs {
    fn options_with(&self, form: ClientSettings) -> impl Iterator<Item = &Opt> {
        self.spec.options.iter().filter(move |option| option.client_settings == Some(form))
    }

    /// Returns the settings in the files on the command line. The files are read only once, because
    /// a pipe would be empty the second time.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub(crate) fn file_properties(&self) -> Result<Properties, Stop> {
        if let Some(read) = self.files.get() {
            return Ok(read.clone());
        }
        let mut properties = Properties::default();
        for option in self.options_with(ClientSettings::File) {
            let is_omitted = |path: &&str| option.optional && path.is_empty();
            if let Some(path) = self.value(option.name())?.filter(|path| !is_omitted(path)) {
                properties.extend(Properties::file(path)?);
            }
        }
        Ok(self.files.get_or_init(|| properties).clone())
    }

    /// Returns the settings given as `key=value` arguments.
    pub(crate) fn inline_properties(&self) -> Properties {
        let mut properties = Properties::default();
        for option in self.options_with(ClientSettings::Inline) {
            properties.pairs(self.values(option.name()));
        }
        properties
    }

    /// Returns the client settings from all sources.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub(crate) fn properties(&self) -> Result<Properties, Stop> {
        let mut properties = self.context.clone();
        properties.extend(self.file_properties()?);
        properties.extend(self.inline_properties());
        // One file serves all commands, so those without a registry do not warn of its settings.
        let prefixes = ["schema.registry.", "basic.auth.", "bearer.auth."];
        let own =
            properties.iter().filter(|(key, _)| prefixes.iter().any(|it| key.starts_with(it)));
        own.for_each(|(key, _)| _ = properties.get(key));
        Ok(properties)
    }

    /// Whether the command may be logged in with the password of `user`.
    pub(crate) fn may_log_in_as(&self, user: &str) -> Result<bool, Stop> {
        let own = self.properties()?;
        let protocol = own.get("security.protocol").unwrap_or_default().to_ascii_uppercase();
        let get = |key: &str| own.get(key).map(str::to_owned);
        // An error means that the login is in a JAAS file, which only the client reads.
        let login = ottla_sasl::Credentials::from_properties(&get, || Ok(None)).ok();
        Ok(protocol.contains("SASL") && login.is_none_or(|it| it.user() == Some(user)))
    }

    /// Builds a client configuration from the address and the client settings. Warns about unused
    /// settings.
    ///
    /// # Errors
    /// Fails if a file or a value is invalid.
    pub(crate) fn client(&self) -> Result<ClientConfig, Stop> {
        let properties = self.properties()?;
        let config = self.client_with(&properties)?;
        properties.warn_of_unused();
        Ok(config)
    }

    /// Like [`client`](Self::client), but takes the [`properties`](Self::properties) from the
    /// caller, which may have added to them, and does not warn about unused settings.
    ///
    /// # Errors
    /// Fails as `client` does.
    pub(crate) fn client_with(&self, properties: &Properties) -> Result<ClientConfig, Stop> {
        let from_settings = properties.get("bootstrap.servers");
        let bootstrap = self.value(self.address_option())?.or(from_settings).unwrap_or_default();
        let mut config = ClientConfig::new(bootstrap);
        properties.client(&mut config)?;
        reach::remember_cluster(&mut config);
        let protocol = properties.get("security.protocol").unwrap_or("PLAINTEXT");
        reach::IS_PLAINTEXT.set(protocol.to_ascii_uppercase().ends_with("PLAINTEXT"));
        for address in &config.bootstrap {
            reach::check_address(address)
                .map_err(|why| Stop::error(format!("bootstrap.servers: {why}")))?;
        }
        Ok(config)
    }

    /// Starts an admin client configured by [`client`](Self::client). Must be called inside
    /// [`block_on`](super::block_on).
    ///
    /// # Errors
    /// Fails as `client` does.
    pub(crate) fn admin(&self) -> Result<Admin, Stop> {
        Ok(self.start_admin(self.client()?)?)
    }

    /// Starts an admin client for the brokers or, with `--bootstrap-controller`, the controllers.
    ///
    /// # Errors
    /// Fails if no address is valid.
    pub(crate) fn start_admin(&self, config: ClientConfig) -> Result<Admin, ClientError> {
        match self.uses_controllers() {
            true => Admin::start_with_controllers(config),
            false => Admin::start(config),
        }
    }
}
