//! Finds versions by something other than their subject.

use rpds::RedBlackTreeSetSync;

use super::Place;

/// The places of the versions that have each key. Its copies share what neither has changed.
#[derive(Clone)]
pub(super) struct Index<K: Ord>(RedBlackTreeSetSync<(K, Place)>);

impl<K: Ord> Default for Index<K> {
    fn default() -> Self {
        Self(RedBlackTreeSetSync::new_sync())
    }
}

impl<K: Ord + Clone> Index<K> {
    pub(super) fn update(&mut self, key: K, place: Place, is_added: bool) {
        match is_added {
            true => self.0.insert_mut((key, place)),
            false => _ = self.0.remove_mut(&(key, place)),
        }
    }

    /// In the order of subjects and numbers.
    pub(super) fn get(&self, key: K) -> impl Iterator<Item = &Place> {
        let from_key = self.0.range((key.clone(), (String::new(), i32::MIN))..);
        from_key.take_while(move |(it, _)| *it == key).map(|(_, place)| place)
    }
}
