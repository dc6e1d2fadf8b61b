//! Hands each command, and each result of a lookup, to the part of the cycle that plans it.

use queen_lookup::{FilterAnswer, Found, Reader};
use queen_planner::draft::Draft;
use queen_state::State;

use super::cleanup::Cleanup;
use super::{Command, Cycle, command, outcome};

impl Cycle {
    pub(super) fn take_command(
        &mut self,
        state: &State,
        reader: &Reader,
        draft: &mut Draft<'_>,
        command: Command,
    ) {
        match command {
            Command::Push(command) => self.push(state, draft, command),
            Command::Consume(token, request, reply) => {
                self.pop(state, reader, draft, (token, request), reply);
            }
            Command::Abandon(token) => self.abandon(state, token),
            Command::GiveBack(lease) => self.revoke.push(lease),
            Command::Acknowledge(acks, reply) => self.ack(state, draft, acks, reply),
            Command::ExtendLease(request, reply) => self.extend(state, draft, request, reply),
            Command::ReleaseLease(request, reply) => self.release_lease(state, &request, reply),
            Command::Pause(request, reply) => self.pause(state, draft, request, reply),
            Command::SetLimits(scope, limits, reply) => {
                self.set_limits(state, draft, (scope, limits), reply);
            }
            Command::SetFilter(change, reply) => self.set_filter(state, draft, &change, reply),
            Command::IsScanning(names, reply) => {
                drop(reply.send(Ok(self.scans.passes_ahead(&names) > 0)));
            }
            Command::FilterAnswer(FilterAnswer::Scanned(scan)) => self.scanned(state, draft, scan),
            Command::ExplainLimits(names, reply) => self.explain_limits(state, &names, reply),
            Command::Unblock(request, reply) => self.unblock(state, draft, (request, reply), None),
            Command::Commit(request, reply) => self.transaction(state, draft, *request, reply),
            Command::Claim(request, reply) => self.claim_quiet(state, draft, &request, reply),
            Command::Kv(command) => self.kv(state, draft, command),
            Command::Timers(request, reply) => self.set_timers(state, draft, request, reply),
            Command::Register(command) => self.register_query(state, draft, command),
            Command::Declare(command) => self.declare(state, draft, command),
            Command::Flags(command) => self.set_flags(draft, command),
            Command::ConfigureQueue(request, reply) => self.configure(state, draft, request, reply),
            Command::DeleteQueue(command) => self.delete_queue(state, draft, &command.0, command.1),
            Command::DeleteGroup(command) => self.delete_group(state, draft, command),
            Command::DeleteLetters(command) => self.delete_letters(state, draft, command),
            Command::Resubscribe(command) => self.resubscribe(state, draft, command),
            Command::Seek(command) => self.seek(state, draft, command),
            Command::Retention(proposals) => self.propose_retention(proposals),
            Command::Compact(step, reply) => self.cleanups.push(Cleanup::Compact(step, reply)),
            Command::Trim(trims, reply) => self.cleanups.push(Cleanup::Trim(trims, reply)),
            Command::Found(found) | Command::FilterAnswer(FilterAnswer::Found(found)) => {
                self.found(state, reader, draft, found);
            }
            Command::Answer(answer) => self.looked_up(state, reader, draft, answer),
            Command::Digest => {
                let id = draft.mint();
                draft.remember(id, outcome::of_digest());
            }
            Command::Stop => self.stop_pops(state),
            Command::Progress => {}
            #[expect(deprecated, reason = "released variants")]
            command::superseded!() => unreachable!("`plan_commands` has replaced it"),
        }
    }

    pub(super) fn found(
        &mut self,
        state: &State,
        reader: &Reader,
        draft: &mut Draft<'_>,
        found: Found,
    ) {
        match found {
            Found::Originals { push, of, facts } => {
                let facts = of.unless_overtaken(state, facts);
                self.originals_found(state, draft, push, facts);
            }
            Found::Claims { pop, reads } => self.claims_read(state, reader, draft, pop, reads),
            Found::Offsets { ack, of, offsets } => {
                let offsets = of.unless_overtaken(state, offsets);
                self.offsets_found(state, draft, ack, offsets);
            }
            Found::Messages { ack, of, messages } => {
                let messages = of.unless_overtaken(state, messages);
                if let Some(pending) = self.unblocks.remove(&ack.0) {
                    return self.blocker_read(state, draft, pending, messages);
                }
                match self.retries.reading.remove(&ack.0) {
                    Some(exhausted) => self.exhausted_read(state, draft, &exhausted, messages),
                    None => self.messages_found(state, draft, ack, messages),
                }
            }
        }
    }
}
