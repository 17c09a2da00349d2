//! JAAS text, as in `sasl.jaas.config` and in the file that Java's
//! `java.security.auth.login.config` names.
//!
//! ```text
//! file   = { NAME "{" { module } "}" ";" }
//! module = CLASS FLAG { KEY "=" VALUE } ";"
//! ```
//!
//! A syntax error names a line but never quotes it, because any word may be part of a password.

use std::collections::BTreeMap;

use crate::{ConfigError, Mechanism, ScramMechanism, Secret};

const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// One login module with its options.
#[derive(Clone, Debug)]
pub(crate) struct Module {
    class: String,
    pub(crate) options: BTreeMap<String, Secret>,
}

impl Module {
    /// Parses the value of the setting `key`, which must be exactly one of Kafka's modules.
    pub(crate) fn from_setting(key: &str, text: &str) -> Result<Self, ConfigError> {
        let mut parser = Parser { text, rest: text };
        let module = parser.module().and_then(|module| match parser.next()? {
            None => module.check_class().map(|()| module),
            Some(_) => Err(parser.expected("only one login module")),
        });
        module.map_err(|reason| ConfigError::new(key, reason))
    }

    pub(crate) fn is_for(&self, mechanism: Mechanism) -> bool {
        self.class == mechanism.login_module()
    }

    pub(crate) fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(Secret::expose)
    }

    /// The options whose names start with `prefix`, by the rest of the name.
    pub(crate) fn prefixed<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Secret)> {
        self.options.iter().filter_map(move |(key, value)| Some((key.strip_prefix(prefix)?, value)))
    }

    fn check_class(&self) -> Result<(), String> {
        if Mechanism::ALL.into_iter().any(|mechanism| self.is_for(mechanism)) {
            return Ok(());
        }
        let kerberos = if self.class.ends_with("Krb5LoginModule") { " (Kerberos)" } else { "" };
        Err(format!(
            "the login module {}{kerberos} is not supported: use Kafka's PlainLoginModule, \
             ScramLoginModule or OAuthBearerLoginModule, with its package name",
            self.class
        ))
    }
}

/// A JAAS file: login modules in named sections.
#[derive(Debug)]
pub struct JaasFile {
    /// The setting or variable that names the file.
    key: String,
    path: String,
    sections: BTreeMap<String, Vec<Module>>,
}

impl JaasFile {
    /// Parses `text`, the content of the file at `path`, which the setting `key` names.
    ///
    /// # Errors
    /// The text is not in JAAS syntax.
    pub fn parse(key: &str, path: &str, text: &str) -> Result<Self, ConfigError> {
        let sections = Parser { text, rest: text }.sections();
        let sections = sections.map_err(|why| ConfigError::new(key, format!("{path}: {why}")))?;
        Ok(Self { key: key.to_owned(), path: path.to_owned(), sections })
    }

    /// The modules of the first of these sections that exists. Other sections are meant for other
    /// programs, and are not checked.
    pub(crate) fn modules(&self, sections: &[&str]) -> Result<&[Module], ConfigError> {
        let found = sections.iter().find_map(|name| self.sections.get_key_value(*name));
        let Some((name, modules)) = found else { return Ok(&[]) };
        let error = |why| ConfigError::new(&self.key, format!("{}, {name}: {why}", self.path));
        for module in modules {
            module.check_class().map_err(error)?;
            // Java expands these. Taken literally, the text would become a guessable password.
            if module.options.values().any(|value| value.expose().contains("${")) {
                let why = "Java system properties (${…}) are not expanded: write the value, or \
                           use sasl.jaas.config with a config provider";
                return Err(error(why.to_owned()));
            }
        }
        Ok(modules)
    }
}

/// The value of `sasl.jaas.config` with which a client logs in by SCRAM.
#[must_use]
pub fn scram_jaas_config(user: &str, password: &str) -> String {
    let escape = |text: &str| {
        let text = text.replace('\\', "\\\\").replace('"', "\\\"");
        text.replace('\n', "\\n").replace('\r', "\\r")
    };
    let class = Mechanism::Scram(ScramMechanism::Sha512).login_module();
    format!("{class} required username=\"{}\" password=\"{}\";", escape(user), escape(password))
}

enum Token {
    Text(String),
    Symbol(char),
}

struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
}

impl Parser<'_> {
    fn sections(&mut self) -> Result<BTreeMap<String, Vec<Module>>, String> {
        let mut sections = BTreeMap::new();
        while let Some(token) = self.next()? {
            let Token::Text(name) = token else { return Err(self.expected("a section name")) };
            if !self.skip('{')? {
                return Err(self.expected("'{' after the section name"));
            }
            let mut modules = Vec::new();
            while !self.skip('}')? {
                modules.push(self.module()?);
            }
            self.skip(';')?;
            if sections.insert(name, modules).is_some() {
                return Err(self.expected("each section only once"));
            }
        }
        Ok(sections)
    }

    fn module(&mut self) -> Result<Module, String> {
        let class = self.word("the class of a login module")?;
        let wanted = "required, requisite, sufficient or optional after the class";
        if !FLAGS.contains(&self.word(wanted)?.to_ascii_lowercase().as_str()) {
            return Err(self.expected(wanted));
        }
        let mut options = BTreeMap::new();
        while !self.skip(';')? {
            let key = self.word("an option, or the ';' that ends the login module")?;
            if !self.skip('=')? {
                return Err(self.expected("'=' after the name of an option"));
            }
            options.insert(key, Secret::new(self.word("a value after '='")?));
        }
        Ok(Module { class, options })
    }

    fn word(&mut self, wanted: &str) -> Result<String, String> {
        match self.next()? {
            Some(Token::Text(text)) => Ok(text),
            _ => Err(self.expected(wanted)),
        }
    }

    /// Consumes the next token if it is `symbol`.
    fn skip(&mut self, symbol: char) -> Result<bool, String> {
        let before = self.rest;
        let is_next = matches!(self.next()?, Some(Token::Symbol(found)) if found == symbol);
        if !is_next {
            self.rest = before;
        }
        Ok(is_next)
    }

    fn next(&mut self) -> Result<Option<Token>, String> {
        self.skip_comments()?;
        let mut chars = self.rest.chars();
        let Some(first) = chars.next() else { return Ok(None) };
        if "{};=".contains(first) {
            self.rest = chars.as_str();
            return Ok(Some(Token::Symbol(first)));
        }
        if matches!(first, '"' | '\'') {
            self.rest = chars.as_str();
            return self.quoted(first).map(|text| Some(Token::Text(text)));
        }
        let ends = |(at, c): &(usize, char)| {
            let is_comment = |rest: &str| rest.starts_with("//") || rest.starts_with("/*");
            c.is_whitespace() || "{};=\"'".contains(*c) || is_comment(&self.rest[*at..])
        };
        let end = self.rest.char_indices().find(ends).map_or(self.rest.len(), |(at, _)| at);
        let (word, rest) = self.rest.split_at(end);
        self.rest = rest;
        Ok(Some(Token::Text(word.to_owned())))
    }

    fn skip_comments(&mut self) -> Result<(), String> {
        loop {
            self.rest = self.rest.trim_start();
            if let Some(comment) = self.rest.strip_prefix("//") {
                self.rest = comment.split_once('\n').map_or("", |(_, rest)| rest);
            } else if let Some(comment) = self.rest.strip_prefix("/*") {
                let closed = comment.split_once("*/");
                self.rest = closed.ok_or_else(|| self.expected("the end of the comment"))?.1;
            } else {
                return Ok(());
            }
        }
    }

    /// Reads up to the closing `quote`, with the escapes of Java's `StreamTokenizer`.
    fn quoted(&mut self, quote: char) -> Result<String, String> {
        let (mut text, mut chars) = (String::new(), self.rest.chars());
        while let Some(c) = chars.next().filter(|c| !matches!(c, '\n' | '\r')) {
            if c == quote {
                self.rest = chars.as_str();
                return Ok(text);
            }
            text.extend(if c == '\\' { unescape(&mut chars) } else { Some(c) });
        }
        Err(self.expected("a closing quote"))
    }

    fn expected(&self, what: &str) -> String {
        let line = 1 + self.text[..self.text.len() - self.rest.len()].matches('\n').count();
        format!("invalid JAAS syntax in line {line}: expected {what}")
    }
}

/// Reads the character that follows a backslash, or up to three octal digits.
fn unescape(chars: &mut std::str::Chars<'_>) -> Option<char> {
    let first = chars.next()?;
    let Some(mut code) = first.to_digit(8) else {
        let known = "abfnrtv".chars().zip("\x07\x08\x0c\n\r\t\x0b".chars());
        return Some(known.into_iter().find(|(name, _)| *name == first).map_or(first, |it| it.1));
    };
    for _ in 0..if code <= 3 { 2 } else { 1 } {
        let Some(digit) = chars.clone().next().and_then(|c| c.to_digit(8)) else { break };
        code = code * 8 + digit;
        chars.next();
    }
    char::from_u32(code)
}

#[cfg(test)]
#[path = "jaas_tests.rs"]
mod tests;
