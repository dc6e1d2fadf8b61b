//! The requests that this thread submits [together](queen_api::together): a write and its pop.

use std::cell::RefCell;
use std::sync::Arc;

use queen_api::together;
use queen_cycle::Command;

use super::Inbox;
use super::load::Load;

#[derive(Default)]
struct Staged {
    inbox: Option<Arc<Inbox>>,
    requests: Vec<(Command, Load)>,
}

thread_local! {
    static STAGED: RefCell<Staged> = RefCell::default();
}

/// Whether a request for this inbox is to be kept.
pub(super) fn is_open(inbox: &Arc<Inbox>) -> bool {
    together::defer(flush)
        && STAGED.with_borrow(|it| it.inbox.as_ref().is_none_or(|first| Arc::ptr_eq(first, inbox)))
}

pub(super) fn keep(inbox: &Arc<Inbox>, request: Command, load: Load) {
    STAGED.with_borrow_mut(|staged| {
        staged.inbox.get_or_insert_with(|| inbox.clone());
        staged.requests.push((request, load));
    });
}

/// Only the requests of one queue keep their order, so all count as those of the first queue that any names.
fn flush() {
    let Staged { inbox: Some(inbox), requests } = STAGED.take() else { return };
    let queue = requests.iter().find_map(|(_, load)| load.queue);
    inbox.send_admitted(requests.into_iter().map(|(it, load)| (it, Load { queue, ..load })));
}
