//! Layouts that `kafka-protocol` does not provide: the macro that declares the coordinators'
//! records and the consumer protocol, and Ottla's tagged fields of share group offsets.

pub mod consumer_protocol;
mod define;
pub mod field;
pub mod prefixed;
pub mod schema;
pub mod share_offset_tags;

#[cfg(test)]
mod tests;
