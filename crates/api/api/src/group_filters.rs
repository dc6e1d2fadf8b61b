//! Requests about the filters of consumer groups, and their refusals.

use std::sync::Arc;

use queen_filter::Filter;
use queen_model::{Refusal, RefusalKind};
use queen_record::ids::Tenant;

/// The filter that a request asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WantedFilter {
    /// The conditions.
    pub filter: Arc<Filter>,
    /// No group is created if the queue has this many filtered groups.
    pub groups_max: usize,
}

impl WantedFilter {
    /// The default of [`WantedFilter::groups_max`].
    pub const GROUPS_MAX: usize = 64;

    /// With the default limit.
    pub fn new(filter: Filter) -> Self {
        Self { filter: Arc::new(filter), groups_max: Self::GROUPS_MAX }
    }
}

/// Changes the filter of a group for later pushes. A group that does not exist is created, and starts now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilterChange {
    /// The tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// Group name.
    pub group: String,
    /// The new filter.
    pub wanted: WantedFilter,
}

impl FilterChange {
    /// The arguments are the fields of the same names.
    pub fn new(tenant: Tenant, queue: String, group: String, wanted: WantedFilter) -> Self {
        Self { tenant, queue, group, wanted }
    }
}

/// Why a valid filter is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterConflict {
    /// The group has another filter, or exists without one.
    Mismatch,
    /// The queue does not exist.
    NoQueue,
    /// The queue has as many filtered groups as it may.
    TooManyGroups,
}

impl FilterConflict {
    /// The code in an error response.
    pub fn code(self) -> &'static str {
        self.kind().code()
    }

    fn kind(self) -> RefusalKind {
        match self {
            Self::Mismatch => RefusalKind::FilterMismatch,
            Self::NoQueue => RefusalKind::QueueNotFound,
            Self::TooManyGroups => RefusalKind::TooManyFilteredGroups,
        }
    }

    /// The refusal with this reason.
    pub fn refusal(self, text: &str) -> Refusal {
        Refusal::BadRequest(format!("{}: {text}", self.code()))
    }

    /// The conflict and the text that [`FilterConflict::refusal`] was given.
    pub fn of(refusal: &Refusal) -> Option<(Self, &str)> {
        let Refusal::BadRequest(text) = refusal else { return None };
        let mut all = [Self::Mismatch, Self::NoQueue, Self::TooManyGroups].into_iter();
        let conflict = all.find(|conflict| conflict.kind() == refusal.kind())?;
        Some((conflict, text.get(conflict.code().len() + ": ".len()..)?))
    }
}
