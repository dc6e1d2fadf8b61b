//! The two rows of an import in [`IMPORTS_NAMESPACE`]: its position, and its terms.
//!
//! The terms are under the key of the position followed by `/terms`. Their value is the time at
//! which the import began, in microseconds, followed by ` keeps-groups` if it creates no groups,
//! and by the hash of each group that it must not create, as a UUID. Earlier releases neither write nor read that row.

use std::collections::BTreeSet;

use queen_cycle_core::Round;
use queen_model::INTERNAL_TENANT;
use queen_ops::kv::{Expiry, KvAction, KvOp, KvResult};
use queen_planner_ingest::kv;
use queen_record::ids::{Micros, TxHash, Uuid};
use queen_state::{IMPORTS_NAMESPACE, State, import_row};

/// How long the rows are kept after the last step.
const KEPT_S: i64 = 90 * 86_400;
const KEEPS_GROUPS: &str = "keeps-groups";

/// What was decided when an import began.
#[derive(Clone, Debug)]
pub(super) struct Terms {
    pub(super) began: Micros,
    pub(super) keeps_groups: bool,
    /// The hashes of the groups whose filters the export hides.
    pub(super) hidden: BTreeSet<TxHash>,
}

impl Terms {
    fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        Some(Self {
            began: Micros(words.next()?.parse().ok()?),
            keeps_groups: words.clone().any(|word| word == KEEPS_GROUPS),
            hidden: words.filter_map(Uuid::parse).map(|it| TxHash(it.0)).collect(),
        })
    }

    fn to_text(&self) -> String {
        let mut words = vec![self.began.0.to_string()];
        words.extend(self.keeps_groups.then(|| KEEPS_GROUPS.to_owned()));
        words.extend(self.hidden.iter().map(|hash| Uuid(hash.0).to_string()));
        words.join(" ")
    }
}

/// When an import into the queue with this ID began; `None` if an earlier release began it.
pub fn import_began(state: &State, queue: Uuid, export: Uuid) -> Option<Micros> {
    let row = state.kv(INTERNAL_TENANT, IMPORTS_NAMESPACE, &Rows { queue, export }.terms_key())?;
    Terms::parse(str::from_utf8(row.value()).ok()?).map(|terms| terms.began)
}

/// The rows of one import, as the plans in flight leave them.
#[derive(Clone, Copy)]
pub(super) struct Rows {
    pub(super) queue: Uuid,
    pub(super) export: Uuid,
}

impl Rows {
    fn terms_key(self) -> String {
        format!("{}/terms", import_row(self.queue, self.export))
    }

    pub(super) fn position(self, round: &Round<'_>) -> Option<String> {
        read(round, import_row(self.queue, self.export))
    }

    pub(super) fn terms(self, round: &Round<'_>) -> Option<Terms> {
        Terms::parse(&read(round, self.terms_key())?)
    }

    pub(super) fn write(self, round: &mut Round<'_>, position: &str, terms: Option<Terms>) {
        let put = |key, text: String| KvAction::Put {
            key,
            value: text.into(),
            expires: Expiry::After(KEPT_S),
            expect: None,
        };
        let mut puts = vec![put(import_row(self.queue, self.export), position.to_owned())];
        puts.extend(terms.map(|terms| put(self.terms_key(), terms.to_text())));
        round.change_internal_rows(IMPORTS_NAMESPACE, puts);
    }
}

fn read(round: &Round<'_>, key: String) -> Option<String> {
    let ops = [KvOp {
        namespace: IMPORTS_NAMESPACE.to_owned(),
        action: KvAction::Get { key },
        is_required: false,
    }];
    match kv::judge(round.state, round.kv, &round.draft, INTERNAL_TENANT, &ops)
        .ok()?
        .into_results()
        .pop()?
    {
        KvResult::Got(row) => Some(String::from_utf8_lossy(&row?.value?).into_owned()),
        _ => None,
    }
}
