//! Commands that use a cursor without a lease. A group that starts at a time has no cursor in a partition that it has not read,
//! and only the log knows the offset of that time. Such a command waits until the log has said it. The backlogs of capped queues need the same offsets.

use std::collections::BTreeSet;

use queen_api::Ack;
use queen_cycle_core::{Round, Table};
use queen_cycle_transactions::default_group_of_query;
use queen_lookup::{ClaimAnswer, ClaimLookup, ClaimRoom, Lookup, Weight};
use queen_planner_ingest::consume::{Claim, ClaimFrom};
use queen_record::ids::{PartitionId, Tenant};

use super::Command;

/// Sets the tickets of these lookups apart from the tokens of pops, which share the field.
const TICKET_BIT: u64 = 1 << 63;

/// A read for the start of the named group.
type Probe = (String, Claim);

/// The reads that are under way, by ticket.
#[derive(Default)]
pub(super) struct Starts {
    commands: Table<u64, (Command, Vec<Probe>)>,
    of_caps: Table<u64, Vec<Claim>>,
}

/// Returns the ticket.
fn read_starts(round: &mut Round<'_>, probes: impl Iterator<Item = Claim>) -> u64 {
    let lookup = |(at, claim)| ClaimLookup { at, claim, sealed: false, weight: Weight::Stored };
    let claims: Vec<_> = probes.enumerate().map(lookup).collect();
    let (ticket, room) =
        (round.lookups.ticket() | TICKET_BIT, ClaimRoom::new(u64::MAX, claims.len()));
    round.lookups.push(Lookup::Claims { pop: ticket, claims, room });
    ticket
}

fn without_lease<'a>(group: &'a str, ack: &Ack) -> Option<(PartitionId, &'a str)> {
    Some((ack.partition_id.filter(|_| ack.lease.is_none())?, group))
}

fn probes<'a>(
    round: &mut Round<'_>,
    tenant: Tenant,
    cursors: impl Iterator<Item = (PartitionId, &'a str)>,
) -> Vec<Probe> {
    let probe = |(id, name): (PartitionId, &str)| {
        let (queue, _) = round.queue_of_partition(tenant, id)?;
        round.state.queue(tenant, queue)?.group(name)?.start_time()?;
        let key = (id, round.engine.group(tenant, queue, name));
        Some((name.to_owned(), round.engine.probe_start(round.state, key)?))
    };
    cursors.collect::<BTreeSet<_>>().into_iter().filter_map(probe).collect()
}

fn probes_of(round: &mut Round<'_>, command: &Command) -> Option<Vec<Probe>> {
    let state = round.state;
    Some(match command {
        Command::Ack(acks, _) => probes(
            round,
            acks.tenant,
            acks.items.iter().filter_map(|it| without_lease(&acks.group, it)),
        ),
        Command::Transaction(transaction, _) => {
            let cursors =
                transaction.acks.iter().filter_map(|it| without_lease(&it.group, &it.item));
            probes(round, transaction.tenant, cursors)
        }
        Command::Unblock(request, _) => {
            let name = &request.cursor;
            let id =
                state.partition_named(state.queue(name.tenant, &name.queue)?, &name.partition)?;
            probes(round, name.tenant, std::iter::once((id, &*name.group)))
        }
        Command::Claim(request, _) => {
            let query = state.query(request.query)?;
            let group = request.group.clone().unwrap_or_else(|| default_group_of_query(query.name));
            probes(round, request.tenant, request.partitions.iter().map(|id| (*id, &*group)))
        }
        _ => return None,
    })
}

impl Starts {
    pub(super) fn is_empty(&self) -> bool {
        self.commands.is_empty() && self.of_caps.is_empty()
    }

    pub(super) fn contains(&self, ticket: u64) -> bool {
        self.commands.contains_key(&ticket)
    }

    pub(super) fn is_of_caps(&self, ticket: u64) -> bool {
        self.of_caps.contains_key(&ticket)
    }

    /// Brings the backlogs of capped queues up to date, and asks for the starts that they need.
    pub(super) fn count_backlogs(&mut self, round: &mut Round<'_>) {
        round.overlay.count_backlogs(round.state);
        let probes = round.overlay.caps_mut().take_probes();
        if !probes.is_empty() {
            self.of_caps.insert(read_starts(round, probes.iter().copied()), probes);
        }
    }

    /// Where the log could not be read, the whole partition counts.
    pub(super) fn found_for_caps(
        &mut self,
        round: &mut Round<'_>,
        ticket: u64,
        reads: Vec<(usize, ClaimAnswer)>,
    ) {
        let mut reads: Table<usize, ClaimAnswer> = reads.into_iter().collect();
        for (at, probe) in self.of_caps.remove(&ticket).into_iter().flatten().enumerate() {
            let ClaimFrom::Time(time) = probe.from else { continue };
            let read = reads.remove(&at).flatten();
            let read =
                read.and_then(|read| read.map_err(|error| round.lookups.failed(&error)).ok());
            let first = read.map_or(probe.start, |read| read.delivered.first);
            round.overlay.caps_mut().start_found(probe.partition, time, first);
        }
    }

    /// Returns the command if it need not wait.
    pub(super) fn admit(&mut self, round: &mut Round<'_>, command: Command) -> Option<Command> {
        let Some(probes) = probes_of(round, &command).filter(|it| !it.is_empty()) else {
            return Some(command);
        };
        let ticket = read_starts(round, probes.iter().map(|(_, claim)| *claim));
        self.commands.insert(ticket, (command, probes));
        None
    }

    /// Stores the starts that were found, and returns the command. It settles nothing where the log could not be read.
    pub(super) fn found(
        &mut self,
        round: &mut Round<'_>,
        ticket: u64,
        reads: Vec<(usize, ClaimAnswer)>,
    ) -> Option<Command> {
        let state = round.state;
        let (command, probes) = self.commands.remove(&ticket)?;
        for (at, read) in reads {
            let Some(((name, probe), read)) = probes.get(at).zip(read) else { continue };
            let queue =
                state.partition(probe.partition).and_then(|row| state.queue_by_number(row.queue));
            let Some(queue) =
                queue.filter(|it| round.queue_of_partition(it.tenant, probe.partition).is_some())
            else {
                continue;
            };
            match read {
                Ok(read) => {
                    let group = round.engine.group(queue.tenant, &queue.name, name);
                    round.engine.start_found(state, group, probe, read.delivered.first);
                }
                Err(error) => drop(round.lookups.failed(&error)),
            }
        }
        Some(command)
    }
}
