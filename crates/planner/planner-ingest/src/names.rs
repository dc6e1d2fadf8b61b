//! Keys by which a table with shared names is searched without copying a name. Each hashes like the tuple that it stands for.

use std::sync::Arc;

use hashbrown::Equivalent;

/// Stands for a key and one name.
#[derive(Hash)]
pub struct Name<'a, K>(pub K, pub &'a str);

/// Stands for a key and two names.
#[derive(Hash)]
pub struct Names<'a, K>(pub K, pub &'a str, pub &'a str);

impl<K: PartialEq> Equivalent<(K, Arc<str>)> for Name<'_, K> {
    fn equivalent(&self, key: &(K, Arc<str>)) -> bool {
        self.0 == key.0 && self.1 == &*key.1
    }
}

impl<K: PartialEq> Equivalent<(K, Arc<str>, Arc<str>)> for Names<'_, K> {
    fn equivalent(&self, key: &(K, Arc<str>, Arc<str>)) -> bool {
        self.0 == key.0 && self.1 == &*key.1 && self.2 == &*key.2
    }
}
