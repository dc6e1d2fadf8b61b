//! Copies one cluster's log into another, and switches their roles.
