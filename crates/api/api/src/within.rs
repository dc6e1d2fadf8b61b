//! Requests that apply a query to some [`Partitions`]. A row must match both.

use queen_model::Partitions;
use queen_record::ids::Uuid;

use crate::{BulkReplay, DeadLetterQuery, MessageQuery, PartitionLagQuery, SearchQuery};

/// Declares requests. Each further field has an initial value.
macro_rules! requests {
    ($(#[$doc:meta] $name:ident($query:ident: $type:ty) {
        $($(#[$field_doc:meta])* $field:ident: $field_type:ty = $initial:expr,)*
    })*) => {$(
        #[$doc]
        #[derive(Clone, Debug, Default)]
        pub struct $name {
            /// The conditions and the limit.
            pub $query: $type,
            /// Only these partitions.
            pub scope: Partitions,
            $($(#[$field_doc])* pub $field: $field_type,)*
        }

        impl $name {
            /// A request for the partitions of a scope.
            pub fn new($query: $type, scope: Partitions) -> Self {
                Self { $($field: $initial,)* $query, scope }
            }
        }

        impl From<$type> for $name {
            fn from($query: $type) -> Self {
                Self::new($query, Partitions::All)
            }
        }
    )*};
}

requests! {
    /// A request for the partitions that have a backlog.
    LagRequest(query: PartitionLagQuery) {}
    /// A request for one step of a search.
    SearchRequest(query: SearchQuery) {}
    /// A request to list or delete dead letters.
    DeadLetterRequest(query: DeadLetterQuery) {
        /// For a deletion: this dead letter of the query's queue, instead of those that match.
        delete_only: Option<Uuid> = None,
    }
    /// A request to replay dead letters.
    BulkReplayRequest(replay: BulkReplay) {}
    /// A request for a page of messages.
    BrowseRequest(query: MessageQuery) {}
}
