//! The two rows of an import: its position, and its terms. Both expire.

use std::borrow::Cow;
use std::collections::BTreeSet;

use queen_record::ids::{Micros, TxHash, Uuid};

use super::InternalTable;

const NAMESPACE: &str = "imports";
const KEEPS_GROUPS: &str = "keeps-groups";

/// An import. A queue that is created again has another ID, so it can import an export again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImportKey {
    /// The ID of the queue.
    pub queue: Uuid,
    /// The ID of the export.
    pub export: Uuid,
}

/// The importer's own position, as text. A key is the two IDs, without a separator.
#[derive(Clone, Copy, Debug)]
pub struct ImportPositionTable;

impl InternalTable for ImportPositionTable {
    const NAMESPACE: &'static str = NAMESPACE;
    type Key<'a> = ImportKey;
    type Value<'a> = &'a str;

    fn encode_key(key: ImportKey) -> Cow<'static, str> {
        format!("{}{}", key.queue, key.export).into()
    }

    fn encode(position: &&'_ str) -> Vec<u8> {
        position.as_bytes().to_vec()
    }

    fn decode(bytes: &[u8]) -> Option<&'_ str> {
        str::from_utf8(bytes).ok()
    }
}

/// What was decided when an import began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportTerms {
    /// The time of its first entry.
    pub began: Micros,
    /// Whether it creates no groups.
    pub keeps_groups: bool,
    /// The hashes of the groups whose filters the export hides. It must not create those.
    pub hidden: BTreeSet<TxHash>,
}

/// The terms. An import that an early release began has none.
///
/// A key is that of the position, followed by `/terms`. A value is words with spaces between them:
/// the time in microseconds, `keeps-groups` if that is set, and each hash.
#[derive(Clone, Copy, Debug)]
pub struct ImportTermsTable;

impl InternalTable for ImportTermsTable {
    const NAMESPACE: &'static str = NAMESPACE;
    type Key<'a> = ImportKey;
    type Value<'a> = ImportTerms;

    fn encode_key(key: ImportKey) -> Cow<'static, str> {
        format!("{}/terms", ImportPositionTable::encode_key(key)).into()
    }

    fn encode(terms: &ImportTerms) -> Vec<u8> {
        let mut words = vec![terms.began.0.to_string()];
        words.extend(terms.keeps_groups.then(|| KEEPS_GROUPS.to_owned()));
        words.extend(terms.hidden.iter().map(|hash| Uuid(hash.0).to_string()));
        words.join(" ").into_bytes()
    }

    fn decode(bytes: &[u8]) -> Option<ImportTerms> {
        let mut words = str::from_utf8(bytes).ok()?.split(' ');
        Some(ImportTerms {
            began: Micros(words.next()?.parse().ok()?),
            keeps_groups: words.clone().any(|word| word == KEEPS_GROUPS),
            hidden: words.filter_map(Uuid::parse).map(|it| TxHash(it.0)).collect(),
        })
    }
}
