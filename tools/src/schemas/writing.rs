//! Finds the schemas with which `ottla produce` and `ottla cat` write a topic.

use ottla_client::{
    Client, ClientError, ErrorCode, IsolationLevel, Offset, Properties, TopicPartition,
};
use ottla_inspect::records::{Encoder, WriterSchema};
use ottla_registry::{Part, Registry};

use super::connection::{Access, find_url, format_of, read, remote, versioned};
use crate::clients::producing::Target;
use crate::kit::{ParsedArgs, Stop};

const SCHEMAS_TOPIC: &str = "_schemas";

/// An encoder that knows the topic's schemas, if the user can read a registry: the one at `url`,
/// that of `properties`, or the cluster's own.
pub(crate) async fn encoder_for(
    target: &Target,
    url: Option<&str>,
    mut properties: Properties,
    ignored: &[&str],
) -> Result<Encoder, Stop> {
    let config = &target.config.client;
    let url = find_url(url, &mut properties, |_| Some(config.clone()), Access::Read).await;
    let registry = match &url {
        Some(url) => remote(url, &properties)?,
        None => Registry::from_client(&Client::from_config(config.clone())),
    };
    let mut encoder = Encoder::new(registry, &target.topic, None);
    encoder.review.heed(ignored);
    encoder.review.report = Some(|warning| eprintln!("WARN {warning}"));
    if url.is_some() || may_read_schemas(target).await {
        encoder.review.find_schemas(&target.placer(None)?).await?;
    }
    Ok(encoder)
}

async fn may_read_schemas(target: &Target) -> bool {
    // Asking for the topic by name would make the broker log a denial for most users.
    if !target.partition_counts.contains_key(SCHEMAS_TOPIC) {
        return false;
    }
    let at = TopicPartition::new(SCHEMAS_TOPIC, 0);
    let read = target.admin.fetch(&at, Offset::ZERO, 1, IsolationLevel::ReadUncommitted).await;
    !matches!(read, Err(ClientError::Refused(ErrorCode::TopicAuthorizationFailed)))
}

/// The schemas that `--key-schema` and `--schema` name. One in a file is registered.
pub(crate) async fn chosen_schemas(
    given: &ParsedArgs,
    topic: &str,
) -> Result<Vec<(Part, WriterSchema)>, Stop> {
    let mut all = Vec::new();
    for (part, option) in [(Part::Key, "key-schema"), (Part::Value, "schema")] {
        let Some(text) = given.value(option)? else { continue };
        let subject = part.subject(topic);
        let (source, message) =
            text.rsplit_once('#').map_or((text, None), |(it, name)| (it, Some(name.to_owned())));
        let access = if format_of(source).is_some() { Access::Write } else { Access::Read };
        let registry = given.registry(access).await?;
        let id = match (source.parse(), versioned(source)) {
            (Ok(id), _) => Ok(id),
            _ if format_of(source).is_some() => {
                registry.register(&subject, &read(source, None)?).await
            }
            (_, ("latest", None)) => registry.version(&subject, None).await.map(|it| it.id),
            (_, (subject, version)) => registry.version(subject, version).await.map(|it| it.id),
        };
        let failed = |error| Stop::error(format!("--{option}: {error}"));
        let id = id.map_err(failed)?;
        let schema = registry.schema(id).await.map_err(failed)?;
        all.push((part, WriterSchema { id, schema, message }));
    }
    Ok(all)
}
