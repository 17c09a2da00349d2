//! What all endpoints share: parameters, rights, and finding the versions that a call names.

use std::collections::{BTreeMap, BTreeSet};

use ottla_schema::{Format, SchemaId};
use serde_json::Value;
use uuid::Uuid;

use crate::error::{
    FORBIDDEN, INVALID_VERSION, NO_SCHEMA, NO_SUBJECT, NO_VERSION, Result, error, fail,
};
use crate::record::Record;
use crate::rights::resource;
use crate::state::{State, Version};
use crate::{Operation, Rights, subject};

/// The input of a call.
#[derive(Clone, Debug)]
pub struct Arguments {
    /// The parameters of the path and the query.
    pub parameters: BTreeMap<String, String>,
    /// The body, or null.
    pub body: Value,
}

/// The right that an endpoint needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// This operation on the cluster.
    Cluster(Operation),
    /// This operation on the subject's topic.
    Subject(Operation),
    /// The same; for a version that exists, also on the topic of a subject that references it.
    /// Serializers look up or register each file that their schema imports.
    Referrer(Operation),
    /// Read on the topic of a subject that has the schema or references it.
    Schema,
    /// None: the response has only what the caller may see.
    Filter,
}

/// One call in progress.
pub(crate) struct Context<'a> {
    pub(crate) state: &'a State,
    /// Empty if the call is about the whole registry.
    pub(super) subject: &'a str,
    pub(super) body: &'a Value,
    pub(super) records: Vec<Record>,
    parameters: &'a BTreeMap<String, String>,
    rights: Option<&'a dyn Rights>,
}

impl<'a> Context<'a> {
    /// Fails if the caller lacks a right that does not depend on the body.
    pub(super) fn new(
        state: &'a State,
        Arguments { parameters, body }: &'a Arguments,
        need: Need,
        rights: Option<&'a dyn Rights>,
    ) -> Result<Self> {
        let subject = parameters.get("subject").filter(|_| !matches!(need, Need::Cluster(_)));
        let subject = subject.map_or("", |it| subject::canonical(it));
        let context = Self { state, subject, body, records: Vec::new(), parameters, rights };
        match need {
            Need::Referrer(operation)
                if state.versions(subject).any(|it| context.may_use(operation, it)) => {}
            Need::Cluster(operation) | Need::Subject(operation) | Need::Referrer(operation) => {
                context.require(operation, subject)?;
            }
            Need::Schema | Need::Filter => {}
        }
        Ok(context)
    }

    pub(super) fn parameter(&self, name: &str) -> Option<&'a str> {
        self.parameters.get(name).map(String::as_str)
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        self.parameter(name).is_some_and(|it| it.eq_ignore_ascii_case("true"))
    }

    /// Serializers read schemas and levels, so the right to write includes those.
    pub(super) fn may(&self, operation: Operation, subject: &str) -> bool {
        let topic = subject::topic_of(subject);
        let has = |operation| self.rights.is_none_or(|it| it.allows(operation, resource(topic)));
        let is_implied = matches!(operation, Operation::Read | Operation::DescribeConfigs);
        has(operation) || is_implied && topic.is_some() && has(Operation::Write)
    }

    pub(super) fn require(&self, operation: Operation, subject: &str) -> Result<()> {
        let Some(rights) = self.rights.filter(|_| !self.may(operation, subject)) else {
            return Ok(());
        };
        let topic = subject::topic_of(subject);
        rights.denied(operation, resource(topic));
        let resource = topic.map_or("the cluster".to_owned(), |it| format!("the topic {it}"));
        fail(FORBIDDEN, format!("this needs the right {operation:?} on {resource}"))
    }

    /// Whether the caller has the right on this version, or on one that references it.
    pub(super) fn may_use(&self, operation: Operation, version: &'a Version) -> bool {
        let (mut pending, mut seen) = (vec![version], BTreeSet::new());
        while let Some(next) = pending.pop() {
            if self.may(operation, &next.subject) {
                return true;
            }
            pending.extend(
                self.state.referrers(next).filter(|it| seen.insert((&it.subject, it.version))),
            );
        }
        false
    }

    /// Returns `found`, a version of `subject`. Without the right, an error tells nothing either.
    pub(super) fn readable(
        &self,
        subject: &str,
        found: Result<&'a Version>,
    ) -> Result<&'a Version> {
        if !found.as_ref().is_ok_and(|it| self.may_use(Operation::Read, it)) {
            self.require(Operation::Read, subject)?;
        }
        found
    }

    /// A readable version with the call's id or GUID.
    pub(crate) fn by_id(&self) -> Result<&'a Version> {
        let text = self.parameter("id").or(self.parameter("guid")).unwrap_or_default();
        let guid = || Uuid::parse_str(text).ok().map(|it| SchemaId::Guid(it.into_bytes()));
        let id = text.parse().ok().map(SchemaId::Id).or_else(guid);
        let found = id.and_then(|id| {
            // As in Confluent's registry, a subject without a context is sought in each of them.
            let name = self.subject;
            let in_subject = self.state.in_any_context(id).take_while(|_| !name.is_empty());
            let in_subject = in_subject.filter(|it| subject::split(&it.subject).1 == name);
            let closest = in_subject.min_by_key(|it| it.subject != name);
            let mut all = closest.into_iter().chain(self.state.with_id(name, id));
            all.find(|it| self.may_use(Operation::Read, it))
        });
        let hint = self.rights.map_or("", |_| ", or you may not read it");
        found.ok_or_else(|| error(NO_SCHEMA, format!("schema {text} does not exist{hint}")))
    }

    /// The versions of the call's subject, of which there is at least one.
    pub(super) fn versions(&self, with_deleted: bool) -> Result<Vec<&'a Version>> {
        let all: Vec<_> =
            self.state.versions(self.subject).filter(|it| with_deleted || !it.deleted).collect();
        if all.is_empty() {
            return fail(NO_SUBJECT, format!("subject {} does not exist", self.subject));
        }
        Ok(all)
    }

    /// The call's version number; `None` for the latest.
    pub(super) fn number(&self) -> Result<Option<i32>> {
        let text = self.parameter("version").unwrap_or("latest");
        match text.parse() {
            Ok(number @ 1..) => Ok(Some(number)),
            _ if text == "-1" || text.eq_ignore_ascii_case("latest") => Ok(None),
            _ => fail(INVALID_VERSION, format!("a version is 1 or more, or latest, not {text}")),
        }
    }

    pub(super) fn version(&self, with_deleted: bool) -> Result<&'a Version> {
        let number = self.number()?;
        let mut all = self.versions(with_deleted)?.into_iter();
        all.rfind(|it| number.is_none_or(|number| it.version == number)).ok_or_else(|| {
            error(NO_VERSION, format!("{} has no version {}", self.subject, number.unwrap_or(-1)))
        })
    }

    /// A version as the API returns it.
    pub(super) fn show(&self, version: &Version) -> Result<Value> {
        let mut json = version.to_json(version.contract());
        json["guid"] = version.guid().to_string().into();
        if version.deleted {
            json["deleted"] = true.into();
        }
        match (self.parameter("format"), version.definition.format) {
            (Some("serialized"), Format::Protobuf) => {
                json["schema"] = self.state.parsed(version)?.serialized().into();
            }
            // Go's parser refuses a map's entry type in a text, and KafkaJS reads it as a list.
            (_, Format::Protobuf)
                if (self.flag(super::FROM_GO) || self.flag(super::FROM_KAFKAJS))
                    && version.definition.text.contains("option map_entry") =>
            {
                if let Ok(schema) = self.state.parsed(version)
                    && (self.flag(super::FROM_GO) || schema.is_from_descriptor())
                {
                    json["schema"] = schema.protoc_text().into();
                }
            }
            (Some("resolved"), Format::Avro) => {
                json["schema"] =
                    self.state.parsed(version)?.avro_json().map(|it| it.to_string()).into();
            }
            _ => {}
        }
        Ok(json)
    }
}
