//! The results of acks for unordered jobs that have been settled meanwhile.

use queen_broker::api::{Ack, AckStatus, Acks};
use queen_broker::cycle::Command;
use queen_model::OptionValue::{Boolean, Number};

use super::client::{TENANT, configure};
use super::model::SECOND;
use super::workers::{GROUP, Workers};

fn send(workers: &mut Workers, ack: &Ack, status: AckStatus) -> Result<(), String> {
    let mut ack = ack.clone();
    ack.status = status;
    let acks = Acks::new(TENANT, GROUP.into(), vec![ack]);
    workers.node.ask(|reply| Command::Ack(acks, reply)).unwrap().remove(0).map(drop)
}

/// The acks of the only lease. No further pop follows.
fn leased(workers: &mut Workers) -> Vec<Ack> {
    workers.slots = 0;
    workers.running.pop().unwrap().1
}

#[test]
fn a_late_completion_of_a_job_that_the_broker_has_given_up_is_rejected() {
    for has_letters in [true, false] {
        let mut workers = Workers::idle(1);
        let options = [
            ("maxDeliveries", Number(1)),
            ("deadLetterQueue", Boolean(has_letters)),
            ("dlqAfterMaxRetries", Boolean(has_letters)),
        ];
        configure(&mut workers.node, &options).unwrap();
        workers.push("key", 1, 0..1);
        workers.take_jobs();
        let ack = &leased(&mut workers)[0];
        workers.node.begin_step(workers.node.now().0 + 301 * SECOND);
        workers.node.settle().unwrap();
        assert!(!workers.node.state().progress().has_spans());
        let result = send(&mut workers, ack, AckStatus::Completed);
        assert_eq!(result, Err("invalid or expired lease".to_owned()));
    }
}

#[test]
fn it_is_rejected_also_before_the_dead_letter_is_applied() {
    let mut workers = Workers::new(1, 1, 1);
    let ack = &leased(&mut workers)[0];
    workers.node.hold_commits(true);
    let [mut dead, mut completed] = [AckStatus::DeadLetter, AckStatus::Completed].map(|status| {
        let mut ack = ack.clone();
        ack.status = status;
        let acks = Acks::new(TENANT, GROUP.into(), vec![ack]);
        workers.node.start(|reply| Command::Ack(acks, reply)).unwrap()
    });
    workers.node.hold_commits(false);
    workers.node.settle().unwrap();
    assert!(dead.try_recv().unwrap().unwrap()[0].is_ok());
    assert!(completed.try_recv().unwrap().unwrap()[0].is_err());
}

#[test]
fn an_ack_that_settled_its_job_can_be_repeated() {
    for status in [AckStatus::Completed, AckStatus::DeadLetter] {
        let mut workers = Workers::new(1, 1, 1);
        let ack = &leased(&mut workers)[0];
        for _ in 0..2 {
            assert_eq!(send(&mut workers, ack, status), Ok(()), "{status:?}");
        }
    }
}

#[test]
fn the_failure_of_a_job_that_a_later_ack_has_completed_says_so() {
    // The first leaves the lease live, and the second ends it.
    for later in [1, 2] {
        let mut workers = Workers::with_batches(3, 1, 1, 3);
        let acks = leased(&mut workers);
        send(&mut workers, &acks[later], AckStatus::Completed).unwrap();
        let error = send(&mut workers, &acks[0], AckStatus::Failed).unwrap_err();
        assert!(
            error.contains("has been completed") && error.contains("perPartition=1"),
            "{error}"
        );
    }
}
