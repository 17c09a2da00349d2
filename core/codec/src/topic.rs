//! The name of a topic together with the types of its keys and values.

use std::fmt;
use std::marker::PhantomData;

/// Names a topic with keys `K` and values `V`. A string fits any types.
pub trait TypedTopic<K, V> {
    /// The topic's name.
    fn topic_name(&self) -> &str;
}

impl<K, V> TypedTopic<K, V> for str {
    fn topic_name(&self) -> &str {
        self
    }
}

impl<K, V> TypedTopic<K, V> for String {
    fn topic_name(&self) -> &str {
        self
    }
}

/// A typed topic that needs no client, so that it can be a constant.
pub struct TopicSpec<K, V>(&'static str, PhantomData<fn() -> (K, V)>);

impl<K, V> TopicSpec<K, V> {
    /// The topic with this name.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self(name, PhantomData)
    }
}

impl<K, V> TypedTopic<K, V> for TopicSpec<K, V> {
    fn topic_name(&self) -> &str {
        self.0
    }
}

impl<K, V> fmt::Debug for TopicSpec<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
