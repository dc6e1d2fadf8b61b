//! Implements the subjects of [`queen_api::Api`]. Reads run off the serving threads.

mod backups;
mod browse;
mod cluster;
mod dead_letters;
mod delivery;
mod groups;
mod jobs;
mod lookup;
mod messages;
mod monitoring;
mod queues;
mod standby;
mod state;
mod switches;
mod tenants;
mod topics;
