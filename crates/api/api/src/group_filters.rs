//! Requests about the filters of consumer groups.

use std::sync::Arc;

use queen_filter::Filter;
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
