//! Limits a caller to the queues and keys that it was granted.
