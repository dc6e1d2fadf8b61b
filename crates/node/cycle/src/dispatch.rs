//! Hands each command, and each result of a lookup, to its planner.

use queen_cycle_core::Round;
use queen_cycle_pops::{filters, groups};
use queen_cycle_transactions::{AckFact, Fact, PushReply, claim_quiet, request_digest, set_flags};
use queen_lookup::{Answer, FilterAnswer, Found};

use crate::planners::Planners;
use crate::upkeep::Cleanup;
use crate::{Command, admin, control, encryption, ephemeral, key_conflict, throttle};

impl Planners {
    pub(super) fn take_command(&mut self, round: &mut Round<'_>, command: Command) {
        let Some(mut command) = key_conflict::admit(round.reader.vault(), command) else { return };
        encryption::seal_errors(round, &mut command);
        let Self { writer, pops, upkeep, .. } = self;
        match command {
            Command::Push(parts, reply) => writer.push(round, parts, PushReply::Whole(reply)),
            Command::PushBatches(parts, action, reply) => {
                writer.push_batches(round, parts, action, reply);
            }
            Command::StoreEvents(push, reply) => push.plan(round, writer, reply),
            Command::Ack(acks, reply) => writer.ack(round, acks, reply),
            Command::Transaction(request, reply) => {
                writer.transaction(round, pops.scans_mut(), *request, reply);
            }
            Command::Import(step, reply) => writer.import(round, pops.scans_mut(), *step, reply),
            Command::Kv(command) => writer.kv(round, command),
            Command::Timers(request, reply) => writer.set_timers(round, request, reply),
            Command::Batches(command, reply) => writer.change_batches(round, command, reply),
            Command::Register(command) => writer.register_query(round, command),
            Command::Claim(request, reply) => claim_quiet(round, &request, reply),
            Command::Flags(command) => set_flags(round, command),
            Command::Digest => request_digest(round),

            Command::Pop(token, request, reply) => pops.pop(round, token, request, reply),
            Command::Abandon(token) => pops.abandon(round, token),
            Command::GiveBack(lease) => pops.give_back(lease),
            Command::Stop => pops.stop_pops(round),
            Command::DeclareGroup(declaration, reply) => {
                groups::declare(round, pops.scans_mut(), &declaration, reply);
            }
            Command::SetFilter(change, reply) => {
                filters::set_filter(round, pops.scans_mut(), &change, reply);
            }
            Command::IsScanning(names, reply) => {
                drop(reply.send(Ok(pops.scans().passes_ahead(&names) > 0)));
            }

            Command::RenewLease(request, reply) => admin::extend(round, &request, reply),
            Command::ReleaseLease(request, reply) => control::release_lease(round, &request, reply),
            Command::Cancel(tenant, (partition, offsets), reply) => {
                control::cancel(round, tenant, partition, offsets, reply);
            }
            Command::Pause(request, reply) => control::pause(round, request, reply),
            Command::Unblock(request, reply) => self.unblocks.unblock(round, request, reply, None),
            Command::Retry(command, reply) => control::retry(round, &command, reply),
            Command::ListLeases(tenant, reply) => control::list_leases(round, tenant, reply),

            Command::SetLimits(scope, limits, reply) => {
                throttle::set_limits(round, &scope, limits.as_deref(), reply);
            }
            Command::PatchLimits(scope, patch, reply) => {
                throttle::patch_limits(round, &scope, &patch, reply);
            }
            Command::ExplainLimits(names, reply) => throttle::explain_limits(round, &names, reply),
            Command::ScanLimits(mut scan, reply) => {
                round.engine.scan_limits(round.state, &mut scan);
                drop(reply.send(Ok(scan)));
            }
            Command::SchedulerBytes(reply) => drop(reply.send(Ok(round.engine.scheduler_bytes()))),

            Command::Declare(command) => ephemeral::declare(round, &mut self.ephemeral, command),
            Command::ConfigureQueue(request, reply) => admin::configure(round, request, reply),
            Command::DeleteQueue(command) => {
                writer.drop_queue(round, command.0.0, &command.0.1);
                admin::delete_queue(round, command);
            }
            Command::DeleteGroup(command) => {
                pops.retry_pinned(command.tenant, &command.group);
                admin::delete_group(round, pops.scans_mut(), writer.job_notes(), command);
            }
            Command::Resubscribe(command) => {
                pops.retry_pinned(command.tenant, &command.group);
                admin::resubscribe(round, pops.scans_mut(), command);
            }
            Command::Seek(command) => {
                admin::seek(round, pops.scans_mut(), writer.job_notes(), command);
            }
            Command::DeleteLetters(command) => admin::delete_letters(round, command),
            Command::MarkReadByOffset(ids, reply) => admin::mark_read_by_offset(round, &ids, reply),

            // These wait for the phase `reclaim`.
            Command::Retention(proposals) => upkeep.propose_retention(proposals),
            Command::Compact(step, reply) => upkeep.add_cleanup(Cleanup::Compact(step, reply)),
            Command::Trim(trims, reply) => upkeep.add_cleanup(Cleanup::Trim(trims, reply)),
            Command::Erase(ids, reply) => upkeep.add_cleanup(Cleanup::Erase(ids, reply)),

            Command::Answer(answer) => self.looked_up(round, answer),
            Command::FilterAnswer(FilterAnswer::Found(found)) => self.found(round, found),
            Command::FilterAnswer(FilterAnswer::Scanned(scan)) => {
                pops.scans_mut().scanned(round, scan);
            }
            Command::Progress => {}
        }
    }

    /// Continues the request that a lookup was made for.
    fn looked_up(&mut self, round: &mut Round<'_>, answer: Answer) {
        let Answer { found, metadata, .. } = answer;
        if let Found::Messages { ack: (ticket, _), of, .. } = &found {
            round.engine.note_metadata(*ticket, of.partition, metadata);
        }
        self.found(round, found);
        round.engine.retain_metadata(|ticket| self.writer.is_ack_waiting(ticket));
    }

    fn found(&mut self, round: &mut Round<'_>, found: Found) {
        let state = round.state;
        let ((ticket, at), fact) = match found {
            Found::Claims { pop, reads } if self.starts.contains(pop) => {
                if let Some(command) = self.starts.found(round, pop, reads) {
                    self.take_command(round, command);
                }
                return;
            }
            Found::Claims { pop, reads } if self.starts.is_of_caps(pop) => {
                return self.starts.found_for_caps(round, pop, reads);
            }
            Found::Claims { pop, reads } => return self.pops.claims_read(round, pop, reads),
            Found::Originals { push, of, facts } => {
                (push, Fact::Push(of.unless_forgotten(state, facts)))
            }
            Found::Offsets { ack, of, offsets } => {
                (ack, Fact::Ack(AckFact::Offsets(of.unless_overtaken(state, offsets))))
            }
            Found::Messages { ack, of, messages } => {
                let messages = of.unless_overtaken(state, messages);
                if let Some((request, reply)) = self.unblocks.take(ack.0) {
                    return self.unblocks.blocker_read(round, request, reply, messages);
                }
                let retries = self.pops.retries_mut();
                if let Some(of) = retries.take(ack.0) {
                    return retries.read(round, &of, messages);
                }
                (ack, Fact::Ack(AckFact::Messages(messages)))
            }
        };
        self.writer.found(round, self.pops.scans_mut(), ticket, at, fact);
    }
}
