//! `queen token`: signs a token that a node with the same settings accepts, or hashes one.
#![expect(clippy::doc_markdown, reason = "the comments are the help text")]

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, anyhow, bail, ensure};
use clap::builder::NonEmptyStringValueParser;
use queen_access::{ALL_TENANTS, GrantSpec, Grants, RoleGrants};
use queen_auth::SigningAlgorithm;
use queen_config::Settings;
use serde_json::{Map, Value, json};

const KEY_BYTES_MAX: u64 = 1 << 20;
/// The longest token that a node reads.
const TOKEN_BYTES_MAX: usize = 16 << 10;

const EXAMPLES: &str = "\
The command reads the broker's JWT_* settings from the environment or --config, and contacts no node.

Examples:
  queen token create --subject ops --role admin --expires-in 8h
  queen token create --subject billing --grant 'consume queue=orders group=billing' --grant 'produce queue=invoices'
  queen token create --subject sensor-17 --grant 'produce queue=telemetry partition={sub}' --expires-in 365d";

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Sign a token with JWT_SECRET or a private key, and print it.
    #[command(after_help = EXAMPLES)]
    Create(Create),
    /// Read a token from standard input, and print its line for the list of revocations.
    #[command(after_help = "Examples:\n  queen token hash < leaked.token >> jwt.secret.revoked")]
    Hash,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("access").required(true))]
pub(crate) struct Create {
    /// Who the token is for. It appears in audit lines and as the producer of messages.
    #[arg(long, visible_alias = "sub", value_parser = NonEmptyStringValueParser::new())]
    subject: String,
    /// admin, read-write, read-only, write-only, or a role from JWT_ROLE_GRANTS_FILE. Can be repeated.
    #[arg(long, group = "access")]
    role: Vec<String>,
    /// Instead of a role, allow only this, for example 'produce,read queue=orders partition={sub}'. Can be repeated.
    #[arg(long, group = "access")]
    grant: Vec<GrantSpec>,
    /// The tenant's name or UUID. Requires JWT_TENANT_CLAIM.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    tenant: Option<String>,
    /// How long the token is valid.
    #[arg(long, value_name = "DURATION", default_value = "30d", value_parser = queen_input::durations::positive_seconds)]
    expires_in: u64,
    /// Sign with this PEM private key, which belongs to JWT_PUBLIC_KEY.
    #[arg(long, value_name = "FILE")]
    private_key: Option<PathBuf>,
    /// The key's ID in the JWKS.
    #[arg(long, value_name = "ID", requires = "private_key")]
    key_id: Option<String>,
}

/// Returns the line to print.
pub(crate) fn create(command: &Command, settings: &Settings) -> anyhow::Result<String> {
    let Command::Create(args) = command else { return hash() };
    let claims = claims(args, settings)?;
    let configured = settings.jwt_algorithm.only();
    let token = if let Some(path) = &args.private_key {
        sign_with_key(path, configured, args.key_id.as_deref(), &claims)?
    } else {
        let algorithm = configured.unwrap_or(SigningAlgorithm::Hs256);
        ensure!(algorithm.uses_secret(), "JWT_ALGORITHM={algorithm} needs --private-key");
        let secret = settings.jwt_secret.text().context(
            "set JWT_SECRET or JWT_SECRET_FILE as on the broker, or use --config or --private-key",
        )?;
        ensure!(secret.len() >= queen_auth::SECRET_BYTES_MIN, queen_auth::ShortSecret);
        queen_auth::sign(algorithm, secret.as_bytes(), None, &claims)?
    };
    ensure!(
        token.len() <= TOKEN_BYTES_MAX,
        "the token would exceed 16 KiB: use patterns, or a role in JWT_ROLE_GRANTS_FILE"
    );
    Ok(token)
}

fn hash() -> anyhow::Result<String> {
    let mut text = String::new();
    std::io::stdin().take(KEY_BYTES_MAX).read_to_string(&mut text).context("standard input")?;
    queen_auth::token_revocation(text.trim_start_matches('\u{feff}').trim())
        // The list that it is appended to may lack its last line ending.
        .map(|line| format!("\n{line}"))
        .context("standard input must have one token, without a name or quotes")
}

fn sign_with_key(
    path: &Path,
    configured: Option<SigningAlgorithm>,
    key_id: Option<&str>,
    claims: &Value,
) -> anyhow::Result<String> {
    let mut key = Vec::new();
    let read = File::open(path).and_then(|file| file.take(KEY_BYTES_MAX).read_to_end(&mut key));
    let named = || format!("--private-key {}", path.display());
    read.with_context(named)?;
    let sign = |algorithm| queen_auth::sign(algorithm, &key, key_id, claims);
    match configured {
        Some(algorithm) if algorithm.uses_secret() => {
            bail!("--private-key needs the broker's JWT_ALGORITHM, such as ES256, RS256 or auto")
        }
        Some(algorithm) => sign(algorithm).with_context(named),
        None => {
            let (rsa, ed) = (SigningAlgorithm::Rs256, SigningAlgorithm::EdDsa);
            let kinds = [rsa, ed, SigningAlgorithm::Es256, SigningAlgorithm::Es384];
            kinds.into_iter().find_map(|algorithm| sign(algorithm).ok()).ok_or_else(|| {
                anyhow!("{}: not an RSA, P-256, P-384 or Ed25519 key in PKCS #8 PEM", named())
            })
        }
    }
}

fn claims(args: &Create, settings: &Settings) -> anyhow::Result<Value> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    let mut claims = json!({"sub": args.subject, "iat": now, "exp": now + args.expires_in});
    let audience = settings.audience().unwrap_or_default();
    for (name, value) in [("iss", &*settings.jwt_issuer), ("aud", audience)] {
        if !value.is_empty() {
            set(&mut claims, ("a registered claim", name), json!(value))?;
        }
    }
    let custom = crate::auth::role_grants(settings)?;
    let roles = args.role.iter().map(|role| role_name(role, settings, &custom));
    let roles = roles.collect::<anyhow::Result<Vec<_>>>()?;
    if !roles.is_empty() {
        let claim = if settings.jwt_roles_array_claim.is_empty() {
            ("JWT_ROLES_CLAIM", &*settings.jwt_roles_claim)
        } else {
            ("JWT_ROLES_ARRAY_CLAIM", &*settings.jwt_roles_array_claim)
        };
        set(&mut claims, claim, json!(roles))?;
    }
    if !args.grant.is_empty() {
        Grants::new(&args.grant, Some(&args.subject)).context("--grant")?;
        set(&mut claims, ("JWT_GRANTS_CLAIM", &settings.jwt_grants_claim), json!(args.grant))?;
    }
    let tenant_claim = ("JWT_TENANT_CLAIM", &*settings.jwt_tenant_claim);
    match &args.tenant {
        Some(tenant) => set(&mut claims, tenant_claim, json!(tenant))?,
        None if tenant_claim.1.is_empty() => {}
        None if roles.contains(&&*settings.jwt_role_admin)
            || args.grant == ["metrics".parse()?] =>
        {
            set(&mut claims, tenant_claim, json!(ALL_TENANTS))?;
        }
        None => bail!("JWT_TENANT_CLAIM is set, so every token except an admin's needs --tenant"),
    }
    Ok(claims)
}

/// Adds the claim that a setting names. A node looks for the literal name before it reads it as a path.
fn set(claims: &mut Value, (setting, name): (&str, &str), value: Value) -> anyhow::Result<()> {
    ensure!(!name.is_empty(), "{setting} is empty, so the broker would ignore this option");
    let claims: &mut Map<_, _> = claims.as_object_mut().context("the claims are not an object")?;
    let replaced = claims.insert(name.to_owned(), value);
    ensure!(replaced.is_none(), "{setting} names the claim {name:?}, which is already in use");
    Ok(())
}

/// The role as the broker's settings spell it.
fn role_name<'a>(
    role: &'a str,
    settings: &'a Settings,
    custom: &RoleGrants,
) -> anyhow::Result<&'a str> {
    let built_in = [
        ("admin", &settings.jwt_role_admin),
        ("read-write", &settings.jwt_role_read_write),
        ("read-only", &settings.jwt_role_read_only),
        ("write-only", &settings.jwt_role_write_only),
    ];
    if custom.has(role) || built_in.iter().any(|(_, name)| !name.is_empty() && *name == role) {
        return Ok(role);
    }
    match built_in.into_iter().find(|(standard, _)| *standard == role) {
        Some((_, name)) if name.is_empty() => bail!("the settings disable the role {role}"),
        Some((_, name)) => Ok(name),
        None => bail!(
            "unknown role {role:?}: use admin, read-write, read-only, write-only, or a role from JWT_ROLE_GRANTS_FILE"
        ),
    }
}
