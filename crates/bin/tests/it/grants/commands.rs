//! A command needs no other grant than the request that it makes.

use super::{AUTH, Caller, push, start};
use crate::{queen, text};

#[test]
fn each_command_works_with_the_documented_grant() {
    let node = start(&[]);
    Caller::admin(node.address()).ok(&push(&[("q", "d1"), ("q", "d1"), ("q", "d2")]));
    let url = node.url();
    let (group, device) = ("consume queue=q group=g", "consume queue=q partition={sub}");
    let (producer, manager) = ("produce queue=q partition={sub}", "manage queue=q");
    for (grant, command) in [
        (group, "pop q --group g --from start"),
        (group, "work q --group g --drain -- true"),
        (group, "group seek g q --to start --yes"),
        (group, "group info g --queue q"),
        (group, "lag q --group g"),
        (device, "pop q --partition d1"),
        (device, "work q --group h --partition d1 --from start --drain -- true"),
        (device, "group seek h q --partition d1 --to start --yes"),
        (producer, "push q --partition d1 1"),
        (producer, "timer set q d1/t 1 --in 1h --partition d1"),
        (producer, "timer set q d1/t 1 --cron @yearly --partition d1"),
        (producer, "timer cancel q d1/t --yes"),
        ("read queue=q partition={sub}", "dlq q --partition d1"),
        (manager, "queue configure q --lease-time 40s"),
        (manager, "dlq redrive q --group g --failed-group-only --yes"),
        (manager, "group delete g --queue q --yes"),
        (manager, "queue delete q --yes"),
    ] {
        let token =
            text(&queen(&["token", "create", "--sub", "d1", "--grant", grant], &AUTH).stdout);
        let variables =
            [("QUEEN_URL", &*url), ("QUEEN_TOKEN", token.trim()), ("PATH", "/usr/bin:/bin")];
        let output = queen(&command.split(' ').collect::<Vec<_>>(), &variables);
        let errors = text(&output.stderr);
        assert!(output.status.success() && !errors.contains("403"), "{command}: {errors}");
    }
}
