//! The partitions of an offset request that never reach the group coordinator, because they do not
//! exist or their topic is not authorized.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::TopicName;
use ottla_metadata::MetadataImage;
use ottla_wire::base::HashMap;

/// Removes those partitions of `topic`, and returns an `entry` for each: its index and error code.
pub(super) fn split<P, E>(
    image: &MetadataImage,
    topic: &str,
    denied: Option<ResponseError>,
    partitions: &mut Vec<P>,
    index: fn(&P) -> i32,
    entry: fn(i32, i16) -> E,
) -> Vec<E> {
    let code = denied.unwrap_or(ResponseError::UnknownTopicOrPartition).code();
    let is_unknown = |it: &mut P| denied.is_some() || image.partition(topic, index(it)).is_none();
    partitions.extract_if(.., is_unknown).map(|it| entry(index(&it), code)).collect()
}

/// Merges the coordinator's topics into `unknown`: one entry per topic, with the unknown partitions
/// first, as Kafka does. `parts` returns a topic's name and partitions.
pub(super) fn merge<T, E>(
    mut unknown: Vec<T>,
    answered: Vec<T>,
    parts: fn(&mut T) -> (&TopicName, &mut Vec<E>),
) -> Vec<T> {
    let mut positions: HashMap<TopicName, usize> = HashMap::default();
    for (position, topic) in unknown.iter_mut().enumerate() {
        // For a duplicated topic, use its first entry.
        positions.entry(parts(topic).0.clone()).or_insert(position);
    }
    for mut topic in answered {
        let (name, partitions) = parts(&mut topic);
        let position = *positions.entry(name.clone()).or_insert(unknown.len());
        match unknown.get_mut(position) {
            Some(first) => parts(first).1.append(partitions),
            None => unknown.push(topic),
        }
    }
    unknown
}
