//! Hands each command, and each result of a lookup, to the part of the cycle that plans it.

use queen_lookup::{Answer, FilterAnswer, Found, Reader};
use queen_planner_ingest::draft::Draft;
use queen_state::State;

use super::acks::AckFact;
use super::pushes::PushReply;
use super::transactions::Fact;
use super::upkeep::Cleanup;
use super::{
    Command, Cycle, admin, control, ephemeral, filters, flags, kv, outcome, retries, streams,
    throttle, timers,
};

impl Cycle {
    #[expect(clippy::too_many_lines, reason = "one arm for each command")]
    pub(super) fn take_command(
        &mut self,
        state: &State,
        reader: &Reader,
        draft: &mut Draft<'_>,
        command: Command,
    ) {
        let Some(mut command) = crate::key_conflict::admit(reader.vault(), command) else { return };
        let cx = &mut self.cx;
        crate::encryption::seal_errors(cx, state, reader.vault(), &mut command);
        match command {
            Command::Push(parts, reply) => {
                self.pushes.push(cx, state, draft, (parts, PushReply::Whole(reply)), Vec::new());
            }
            Command::PushBatches(parts, action, reply) => {
                self.pushes.push_batches(cx, state, draft, parts, action, reply);
            }
            Command::Pop(token, request, reply) => {
                self.pops.pop(cx, state, reader, draft, (token, request), reply);
            }
            Command::StoreEvents(push, reply) => {
                push.plan(cx, &mut self.pushes, state, draft, reply);
            }
            Command::Abandon(token) => self.pops.abandon(cx, state, token),
            Command::GiveBack(lease) => self.pops.give_back(lease),
            Command::Ack(acks, reply) => self.acks.ack(cx, state, draft, acks, reply),
            Command::RenewLease(request, reply) => {
                admin::extend(cx, state, draft, &request, reply);
            }
            Command::Cancel(tenant, messages, reply) => {
                control::cancel(cx, state, draft, (tenant, messages), reply);
            }
            Command::Erase(ids, reply) => self.upkeep.add_cleanup(Cleanup::Erase(ids, reply)),
            Command::ReleaseLease(request, reply) => {
                control::release_lease(cx, state, &request, reply);
            }
            Command::Pause(request, reply) => control::pause(cx, state, draft, request, reply),
            Command::PatchLimits(scope, patch, reply) => {
                throttle::patch_limits(cx, state, draft, &scope, &patch, reply);
            }
            Command::SchedulerBytes(reply) => drop(reply.send(Ok(cx.engine.scheduler_bytes()))),
            Command::SetLimits(scope, limits, reply) => {
                throttle::set_limits(cx, state, draft, (scope, limits), reply);
            }
            Command::DeclareGroup(declaration, reply) => {
                super::groups::declare(cx, state, draft, &declaration, reply);
            }
            Command::SetFilter(change, reply) => {
                filters::set_filter(cx, state, draft, &change, reply);
            }
            Command::IsScanning(names, reply) => {
                drop(reply.send(Ok(cx.scans.passes_ahead(&names) > 0)));
            }
            Command::FilterAnswer(FilterAnswer::Scanned(scan)) => {
                filters::scanned(cx, state, draft, scan);
            }
            Command::ScanLimits(mut scan, reply) => {
                cx.engine.scan_limits(state, &mut scan);
                drop(reply.send(Ok(scan)));
            }
            Command::ListLeases(tenant, reply) => {
                let leased = cx.engine.leased(tenant).into_iter();
                drop(reply.send(Ok(leased.map(|(it, ids)| (cx.engine.names(it), ids)).collect())));
            }
            Command::ExplainLimits(names, reply) => {
                throttle::explain_limits(cx, state, &names, reply);
            }
            Command::Unblock(request, reply) => {
                self.unblocks.unblock(cx, state, draft, (request, reply), None);
            }
            Command::Retry(command, reply) => control::retry(cx, state, draft, &command, reply),
            Command::Transaction(request, reply) => {
                self.transactions.transaction(cx, state, draft, *request, reply);
            }
            Command::Claim(request, reply) => {
                streams::claim_quiet(cx, state, draft, &request, reply);
            }
            Command::Import(step, reply) => crate::import::import(cx, state, draft, *step, reply),
            Command::Kv(command) => kv::kv(cx, state, draft, command),
            Command::Timers(request, reply) => timers::set_timers(cx, state, draft, request, reply),
            Command::Register(command) => streams::register_query(cx, state, draft, command),
            Command::Declare(command) => ephemeral::declare(cx, state, draft, command),
            Command::Flags(command) => flags::set_flags(cx, draft, command),
            Command::ConfigureQueue(request, reply) => {
                admin::configure(cx, state, draft, request, reply);
            }
            Command::DeleteQueue(command) => {
                admin::delete_queue(cx, state, draft, &command.0, command.1);
            }
            Command::DeleteGroup(command) => {
                self.pops.retry_pinned(command.tenant, &command.group);
                admin::delete_group(cx, state, draft, command);
            }
            Command::DeleteLetters(command) => admin::delete_letters(cx, state, draft, command),
            Command::Resubscribe(command) => {
                self.pops.retry_pinned(command.tenant, &command.group);
                admin::resubscribe(cx, state, draft, command);
            }
            Command::Seek(command) => admin::seek(cx, state, draft, command),
            Command::MarkReadByOffset(ids, reply) => {
                admin::mark_read_by_offset(cx, state, draft, &ids, reply);
            }
            Command::Retention(proposals) => self.upkeep.propose_retention(proposals),
            Command::Compact(step, reply) => self.upkeep.add_cleanup(Cleanup::Compact(step, reply)),
            Command::Trim(trims, reply) => self.upkeep.add_cleanup(Cleanup::Trim(trims, reply)),
            Command::FilterAnswer(FilterAnswer::Found(found)) => {
                self.found(state, reader, draft, found);
            }
            Command::Answer(answer) => self.looked_up(state, reader, draft, answer),
            Command::Digest => {
                let id = draft.mint();
                draft.remember(id, outcome::of_digest());
            }
            Command::Stop => self.pops.stop_pops(cx, state),
            Command::Progress => {}
        }
    }

    /// Continues the request that a lookup was made for.
    fn looked_up(&mut self, state: &State, reader: &Reader, draft: &mut Draft<'_>, answer: Answer) {
        let Answer { found, metadata, .. } = answer;
        if let Found::Messages { ack: (ticket, _), of, .. } = &found {
            self.cx.engine.note_metadata(*ticket, of.partition, metadata);
        }
        self.found(state, reader, draft, found);
        self.cx.engine.retain_metadata(|ticket| {
            self.acks.contains(ticket) || self.transactions.contains(ticket)
        });
    }

    fn found(&mut self, state: &State, reader: &Reader, draft: &mut Draft<'_>, found: Found) {
        let (at, fact) = match found {
            Found::Claims { pop, reads } if self.starts.contains(pop) => {
                if let Some(command) = self.starts.found(&mut self.cx, state, pop, reads) {
                    self.take_command(state, reader, draft, command);
                }
                return;
            }
            Found::Claims { pop, reads } if self.starts.is_of_caps(pop) => {
                return self.starts.found_for_caps(&mut self.cx, pop, reads);
            }
            Found::Claims { pop, reads } => {
                return self.pops.claims_read(&mut self.cx, state, reader, draft, pop, reads);
            }
            Found::Originals { push, of, facts } => {
                (push, Fact::Push(of.unless_forgotten(state, facts)))
            }
            Found::Offsets { ack, of, offsets } => {
                (ack, Fact::Ack(AckFact::Offsets(of.unless_overtaken(state, offsets))))
            }
            Found::Messages { ack, of, messages } => {
                let messages = of.unless_overtaken(state, messages);
                if let Some(pending) = self.unblocks.take(ack.0) {
                    return self.unblocks.blocker_read(
                        &mut self.cx,
                        state,
                        draft,
                        pending,
                        messages,
                    );
                }
                if let Some(exhausted) = self.retries.take(ack.0) {
                    return retries::exhausted_read(
                        &mut self.cx,
                        state,
                        draft,
                        &exhausted,
                        messages,
                    );
                }
                (ack, Fact::Ack(AckFact::Messages(messages)))
            }
        };
        match fact {
            fact if self.transactions.contains(at.0) => {
                self.transactions.transaction_fact(&mut self.cx, state, draft, at, fact);
            }
            Fact::Push(facts) => self.pushes.originals_found(&mut self.cx, state, draft, at, facts),
            Fact::Ack(fact) => self.acks.ack_fact(&mut self.cx, state, draft, at, fact),
        }
    }
}
