//! What a run prints: its choices, and the commands to run next.

use std::time::{Duration, UNIX_EPOCH};

use crate::installation::Installation;
use crate::plan::{Host, Plan, Supervisor, consists_of};

pub(crate) fn created(installation: &Installation, memory: &str) -> String {
    let plan = &installation.plan;
    let subject = match plan.hosts.len() {
        1 => "a single node".to_owned(),
        hosts => format!("a cluster of {hosts} hosts"),
    };
    let supervisor = match plan.supervisor {
        Supervisor::Systemd => "systemd",
        Supervisor::Compose => "Compose",
    };
    let Plan { port, data_dir, backup_dir, .. } = plan;
    let (root, expires) = (root(installation), date(plan.expires_s));
    let install = install(installation, &plan.hosts);
    format!(
        "\
Wrote {root} for {subject}, under {supervisor}. Each host's queen.toml has these choices:

  TLS        HTTPS on port {port}, with a new CA. The certificates expire on {expires}.
  Tokens     Required. Those of operators, applications, backups and Prometheus expire then too.
  Retries    New queues get the recommended preset: backoff and a delivery limit.
  Retention  New queues remove a week-old message once every group has consumed it.
             A group that is created later misses the removed messages.
  Timers     Up to ten years ahead.
  Storage    One log for all queues, in {data_dir}. Daily backups go to {backup_dir}.
  Memory     A node refuses new data before it uses {memory}.

Keep the directory private, and keep a copy: a renewal needs it. Copy only its own folder to a host:

{install}
Then continue with docs/deploy.md.
"
    )
}

pub(crate) fn renewed(installation: &Installation, before: &Plan) -> String {
    let plan = &installation.plan;
    let (root, install) = (root(installation), install(installation, &plan.hosts));
    let (expires, previous) = (date(plan.expires_s), date(before.expires_s));
    let ca = if plan.ca_expires_s == before.ca_expires_s {
        ""
    } else {
        "\n   The CA's certificate was extended, so every client also needs the new ca.crt."
    };
    let tenants = if installation.authority.edits.has_tenants() {
        "With tenants, app.env is for the default tenant, and Prometheus has an admin's token.\n"
    } else {
        ""
    };
    format!(
        "\
Issued certificates and tokens until {expires}. The previous ones expire on {previous}.
{tenants}
1. Install the folders again. The nodes keep running.
{install}\
2. Give your applications the token in {root}/app.env.{ca}
3. Give Prometheus the files in {root}/prometheus, and reload it. That ends the expiry alerts.
"
    )
}

pub(crate) fn added(installation: &Installation, before: &Plan, host: &Host) -> String {
    let (plan, root) = (&installation.plan, root(installation));
    let addresses = |Host { name, .. }: &Host| {
        let (raft, http) = (name.address(plan.raft_port), name.address(plan.port));
        format!("--raft {} --http {}", quoted(&raft), quoted(&http))
    };
    let conversion = match &*before.hosts {
        [first] if !before.is_cluster => format!(
            "\
{name} is a single node. Back it up and stop it. Then convert its data directory, as the owner of
its files. This cannot be undone:

  queen promote-dir {} --node {} {}

Install its changed folder:

{}
",
            plan.data_dir,
            first.id,
            addresses(first),
            install(installation, &before.hosts),
            name = first.name,
        ),
        _ => String::new(),
    };
    let even = if plan.hosts.len().is_multiple_of(2) {
        "An even number of hosts tolerates no more failures than one host fewer, so add another.\n"
    } else {
        ""
    };
    let install = install(installation, std::slice::from_ref(host));
    let (id, addresses) = (host.id, addresses(host));
    format!(
        "\
{conversion}Install the new host, and add it to the cluster:

{install}  set -a; . {root}/operator.env; set +a
  queen cluster add {id} {addresses}

{root}/app.env and {root}/prometheus/targets.yml now list the host.
{even}"
    )
}

fn install(installation: &Installation, hosts: &[Host]) -> String {
    let root = root(installation);
    let line = |Host { name, .. }: &Host| {
        let (folder, target) = (name.folder(), quoted(&name.bracketed()));
        format!("  scp -r {root}/{folder} {target}: && ssh {name} sudo sh {name}/install.sh\n")
    };
    hosts.iter().map(line).collect()
}

/// The directory, in a form that no command takes for an option or a host.
fn root(installation: &Installation) -> String {
    let root = installation.directory.root.to_string_lossy();
    let prefix = if root.starts_with(['/', '.']) { "" } else { "./" };
    quoted(&format!("{prefix}{}", root.trim_end_matches('/')))
}

/// Quotes a word for a shell, if it needs that.
pub(crate) fn quoted(word: &str) -> String {
    if consists_of(word, "._/-:") {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// The day of a Unix time, in UTC.
pub(crate) fn date(unix_s: u64) -> String {
    let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(unix_s));
    time.to_string().chars().take_while(|letter| *letter != 'T').collect()
}
