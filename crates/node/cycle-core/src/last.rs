//! A cache of one result. The partitions of a request mostly share their queue and their group.

/// The last key and its value.
pub struct LastOf<K, V>(Option<(K, V)>);

impl<K, V> Default for LastOf<K, V> {
    fn default() -> Self {
        Self(None)
    }
}

impl<K: PartialEq, V: Copy> LastOf<K, V> {
    /// The value of the last call if that had the same key, and otherwise the result of `find`.
    pub fn get(&mut self, key: K, find: impl FnOnce() -> V) -> V {
        self.get_with(key, |_| find())
    }

    /// The same for a `find` that needs the key.
    pub fn get_with(&mut self, key: K, find: impl FnOnce(&K) -> V) -> V {
        match &self.0 {
            Some((known, value)) if *known == key => *value,
            _ => {
                let value = find(&key);
                self.0 = Some((key, value));
                value
            }
        }
    }
}
