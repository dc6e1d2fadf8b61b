//! The settings that a start refuses, each with the steps of its upgrade.

use anyhow::Result;
use queen_testkit::node::Node;
use queen_testkit::server;

use super::{Application, Settings, Site, must_refuse};

const SECRET: &str = "a secret that is long enough to sign";
const OPEN: (&str, &str) = ("JWT_ENABLED", "false");
const TOKENS: (&str, &str) = ("JWT_ENABLED", "true");
/// Stands for the URL of an identity provider that the scenario runs.
const PROVIDER: &str = "<provider>";

pub(super) struct Refusal {
    pub(super) name: &'static str,
    pub(super) is_of_single_node: bool,
    /// What the previous release runs with.
    settings: Settings<'static>,
    /// A part of the error message.
    cause: &'static str,
    /// The changes of each rolling restart. The first one also replaces the program.
    steps: &'static [Settings<'static>],
}

pub(super) const REFUSALS: &[Refusal] = &[
    Refusal {
        name: "members on other machines",
        is_of_single_node: false,
        settings: &[],
        cause: "is on another",
        steps: &[&[OPEN]],
    },
    Refusal {
        name: "a Raft port without a token",
        is_of_single_node: false,
        settings: &[TOKENS, ("JWT_SECRET", SECRET), ("QUEEN_RAFT_TOKEN", "")],
        cause: "QUEEN_RAFT_TOKEN",
        steps: &[
            &[("QUEEN_RAFT_TOKEN", SECRET), ("QUEEN_RAFT_TOKEN_OPTIONAL", "true")],
            &[("QUEEN_RAFT_TOKEN_OPTIONAL", "")],
        ],
    },
    Refusal {
        name: "the image without a choice",
        is_of_single_node: true,
        settings: &[("QUEEN_REQUIRE_ACCESS_CHOICE", "true")],
        cause: "whom this node serves",
        steps: &[&[OPEN]],
    },
    Refusal {
        name: "a secret without JWT_ENABLED",
        is_of_single_node: true,
        settings: &[("JWT_SECRET", SECRET)],
        cause: "JWT_ENABLED is not set",
        steps: &[&[OPEN]],
    },
    Refusal {
        name: "a misspelt protection",
        is_of_single_node: true,
        settings: &[OPEN, ("QUEEN_ENCRIPTION_KEY", "00")],
        cause: "QUEEN_ENCRYPTION_KEY",
        steps: &[&[("QUEEN_ENCRIPTION_KEY", "")]],
    },
    Refusal {
        name: "a provider without an audience",
        is_of_single_node: true,
        settings: &[
            TOKENS,
            ("JWT_SECRET", SECRET),
            ("JWT_ALGORITHM", "auto"),
            ("JWT_JWKS_URL", PROVIDER),
        ],
        cause: "JWT_AUDIENCE",
        steps: &[&[("JWT_AUDIENCE", "*")]],
    },
    Refusal {
        name: "a short secret",
        is_of_single_node: true,
        settings: &[TOKENS, ("JWT_SECRET", "secret")],
        cause: "32 bytes",
        steps: &[&[("JWT_SECRET", SECRET), ("JWT_SECRET_ACCEPT", "secret")]],
    },
    Refusal {
        name: "a retention below its range",
        is_of_single_node: true,
        settings: &[OPEN, ("QUEEN_RAFT_TRACE_RETENTION_S", "0")],
        cause: "would delete data",
        steps: &[&[("QUEEN_RAFT_TRACE_RETENTION_S", "")]],
    },
];

impl Refusal {
    pub(super) fn upgrade_node(&self, site: &Site<'_>) -> Result<()> {
        let provider = provider()?;
        let old = site.single(&self.settings_with(&provider))?;
        let (node, mut application) = (Node::start(&old)?, Application::of(&old)?);
        application.push(&old)?;
        let mut options = site.upgraded(&old);
        must_refuse(&options, &["config", "--verify"], self.cause)?;
        node.stop()?;
        must_refuse(&options, &[], self.cause)?;
        options = self.steps.iter().fold(options, |options, step| options.with(step));
        let _node = Node::start(&options)?;
        application.push(&options)?;
        application.check(&options)
    }

    pub(super) fn upgrade_cluster(&self, site: &Site<'_>) -> Result<()> {
        let provider = provider()?;
        let mut cluster = site.cluster(&self.settings_with(&provider))?;
        cluster.start_all()?;
        let mut application = Application::of(cluster.options(0)?)?;
        application.push(cluster.options(0)?)?;
        let first = site.upgraded(cluster.options(0)?);
        must_refuse(&first, &["config", "--verify"], self.cause)?;
        cluster.stop(0)?;
        must_refuse(&first, &[], self.cause)?;
        application.push(cluster.options(1)?)?;
        for step in self.steps {
            cluster.set_all(step);
            for member in cluster.members() {
                member.binary = site.new.into();
            }
            for at in cluster.all() {
                cluster.stop(at)?;
                cluster.start_all()?;
                cluster
                    .all()
                    .try_for_each(|through| application.push(cluster.options(through)?))?;
            }
        }
        application.check(cluster.options(0)?)
    }

    fn settings_with<'a>(&self, provider: &'a str) -> Vec<(&'a str, &'a str)> {
        let value = |given| if given == PROVIDER { provider } else { given };
        self.settings.iter().map(|&(name, given)| (name, value(given))).collect()
    }
}

/// The URL of a provider. The nodes cannot reach it, because it is on another machine's loopback
/// interface, so they accept only the tokens of their own secret.
fn provider() -> Result<String> {
    Ok(server::stub(|_| String::new())?)
}
