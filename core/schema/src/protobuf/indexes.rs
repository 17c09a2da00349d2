//! The indexes by which a record names a nested message.
//!
//! A `map` field has a hidden nested message for its entries. `protoc` puts that at the position of
//! the field, and serializers that send a descriptor, or a text with the entry types written out,
//! count it there. Java counts only the messages that are written in a text, so here, as in
//! Confluent's registry, the hidden ones come last.

use prost_reflect::prost_types::DescriptorProto;
use prost_reflect::{FileDescriptor, MessageDescriptor};

/// For each message of a file, the indexes of its nested messages that are not map entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Indexes(Vec<Vec<usize>>);

impl Indexes {
    pub(super) fn of(file: &FileDescriptor) -> Self {
        let mut lists = Vec::new();
        let mut pending: Vec<_> = file.messages().collect();
        while let Some(message) = pending.pop() {
            let declared =
                message.child_messages().enumerate().filter(|(_, it)| !it.is_map_entry());
            let (indexes, children): (Vec<_>, Vec<_>) = declared.unzip();
            lists.extend((!indexes.is_empty()).then_some(indexes));
            pending.extend(children);
        }
        Self(lists)
    }

    /// Whether a map entry comes before another nested message.
    pub(super) fn counts_entries(&self) -> bool {
        self.0.iter().any(|indexes| indexes.last() != Some(&(indexes.len() - 1)))
    }

    /// Whether a reader with these indexes takes a message of `writer` for another type.
    #[must_use]
    pub fn misreads(&self, writer: &Self) -> bool {
        self.0.iter().zip(&writer.0).any(|(own, written)| {
            own.iter()
                .zip(written)
                .any(|(own_index, index)| index != own_index && Some(index) <= own.last())
        })
    }
}

/// Moves the hidden entry types of a parsed text to the end, and returns whether any has moved.
/// One that is written out stays, because its option has not been interpreted yet.
pub(super) fn move_hidden_entries(messages: &mut [DescriptorProto]) -> bool {
    let is_hidden = |it: &DescriptorProto| it.options.as_ref().is_some_and(|it| it.map_entry());
    let mut has_moved = !messages.is_sorted_by_key(is_hidden);
    messages.sort_by_key(is_hidden);
    for message in messages {
        has_moved |= move_hidden_entries(&mut message.nested_type);
    }
    has_moved
}

/// The nested message at `index`. No record is a map entry: its writer has counted in the other
/// way, which leaves no doubt only if there is one candidate.
pub(super) fn nested(outer: &MessageDescriptor, index: usize) -> Option<MessageDescriptor> {
    let found = outer.child_messages().nth(index)?;
    if !found.is_map_entry() {
        return Some(found);
    }
    let mut candidates = outer.child_messages().filter(|it| !it.is_map_entry());
    candidates.next().filter(|_| candidates.next().is_none())
}
