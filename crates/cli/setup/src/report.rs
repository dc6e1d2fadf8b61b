//! What a run prints: its choices, and the commands to run next.

use std::time::{Duration, UNIX_EPOCH};

use queen_shell::quoted;

use crate::installation::Installation;
use crate::plan::{Host, Plan, Supervisor};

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

Keep the directory private, and keep a copy: a renewal needs it. Install the hosts:

  queen deploy {root}

Then continue with docs/deploy.md.
"
    )
}

pub(crate) fn renewed(installation: &Installation, before: &Plan) -> String {
    let plan = &installation.plan;
    let root = root(installation);
    let (expires, previous) = (date(plan.expires_s), date(before.expires_s));
    let ca = if plan.ca_expires_s == before.ca_expires_s {
        ""
    } else {
        "\n   The CA's certificate was extended, so every client also needs the new ca.crt."
    };
    let tenants = if installation.authority.edits.has_tenants() {
        "With tenants, app.env is for the default tenant, unless its token had another.\n"
    } else {
        ""
    };
    format!(
        "\
Issued certificates and tokens until {expires}. The previous ones expire on {previous}.
{tenants}
1. Install the folders again. The nodes keep running.
     queen deploy {root}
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

",
            plan.data_dir,
            first.id,
            addresses(first),
            name = first.name,
        ),
        _ => String::new(),
    };
    let even = if plan.hosts.len().is_multiple_of(2) {
        "An even number of hosts tolerates no more failures than one host fewer, so add another.\n"
    } else {
        ""
    };
    let (id, addresses) = (host.id, addresses(host));
    format!(
        "\
{conversion}Install the folders, and add the new host to the cluster:

  queen deploy {root}
  set -a; . {root}/operator.env; set +a
  queen cluster add {id} {addresses}

{root}/app.env and {root}/prometheus/targets.yml now list the host, unless you changed their lists.
{even}"
    )
}

pub(crate) fn upgraded(installation: &Installation) -> String {
    let root = root(installation);
    let program = concat!("Queen ", env!("CARGO_PKG_VERSION"));
    let program = installation.plan.image.as_deref().unwrap_or(program);
    format!(
        "\
Refreshed the folders for {program}.

1. Read the upgrade notes in CHANGELOG.md, and take a backup.
2. Install the folders. The nodes restart, one at a time.
     queen deploy {root}
3. Give Prometheus {root}/prometheus/queen.rules.yml, and reload it.
"
    )
}

pub(crate) fn revoked(installation: &Installation, tokens: &[String]) -> String {
    let Installation { authority, issued, .. } = installation;
    let line = |token: &String| {
        let subject = crate::token::claims(token).and_then(|mut claims| claims.remove("sub"));
        let whose = subject.map_or_else(|| "without a subject".to_owned(), |it| format!("of {it}"));
        let doubt = if authority.has_signed(token) {
            ""
        } else {
            " It is not of this directory's secret, so check that it is an exact copy."
        };
        format!("Listed a token {whose} as revoked.{doubt}\n")
    };
    let listed: String = tokens.iter().map(line).collect();
    let replaced = if issued.is_empty() {
        "No file of the directory needed a new token.".to_owned()
    } else {
        let when =
            authority.secrets.accepted().map_or("at once", |_| "once the rotation is deployed");
        format!("There is a new token in {}. It works {when}.", issued.join(", "))
    };
    let root = root(installation);
    let unless = authority
        .secrets
        .accepted()
        .map_or("", |_| ", but after step 2 if the rotation is not deployed yet");
    format!(
        "\
{listed}{replaced}

1. Give its rightful users a new token{unless}.
2. Install the list. Until then, the nodes accept the old token. They keep running.
     queen deploy {root}
3. Update your copy of {root}.
"
    )
}

pub(crate) fn rotated(installation: &Installation, is_new: bool) -> String {
    let root = root(installation);
    let result = if is_new {
        "Made a new secret, and issued tokens with it. Those of the old secret stay valid."
    } else {
        "A rotation has begun already, so this made no further secret. Finish that one first."
    };
    format!(
        "\
{result}

1. Install the secret. Until then, the nodes refuse the new tokens. They keep running.
     queen deploy {root}
2. Hand out app.env, operator.env and prometheus/token. Create your other tokens again.
3. End the old tokens.
     queen init --out {root} --retire-secret
"
    )
}

pub(crate) fn retired(installation: &Installation, is_new: bool) -> String {
    let root = root(installation);
    let result =
        if is_new { "Retired the old secret." } else { "The old secret is retired already." };
    let replaced = match &*installation.issued {
        [] => String::new(),
        files => format!(" Hand out the new token in {} first.", files.join(", ")),
    };
    format!(
        "\
{result}{replaced}

1. Install the list. Until then, the nodes accept the old tokens. They keep running.
     queen deploy {root}
2. Update your copy of {root}. An older one can no longer be installed.
"
    )
}

/// The notes come first, because the operator may have to act on them before the steps.
pub(crate) fn with_notes(installation: &Installation, steps: String) -> String {
    match &*installation.notes {
        [] => steps,
        notes => format!("{}\n\n{steps}", notes.join("\n")),
    }
}

/// The directory, in a form that no command takes for an option or a host.
pub(crate) fn root(installation: &Installation) -> String {
    let root = installation.directory.root.to_string_lossy();
    let prefix = if root.starts_with(['/', '.']) { "" } else { "./" };
    quoted(&format!("{prefix}{}", root.trim_end_matches('/'))).into_owned()
}

/// The day of a Unix time, in UTC.
pub(crate) fn date(unix_s: u64) -> String {
    let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(unix_s));
    time.to_string().chars().take_while(|letter| *letter != 'T').collect()
}
