//! `push-100-tls`: the cost of TLS and a token, measured alternately with plain HTTP.

use std::sync::Arc;

use jsonwebtoken::{EncodingKey, Header};
use queen_tls::testing::{Authority, LOOPBACK};
use serde_json::json;

use crate::http::Credentials;
use crate::load::Shape;
use crate::measure::{Line, Window};
use crate::node::{Node, Program};
use crate::scenarios::{Bed, compare, report, warm_up};
use crate::table::{median, sorted};
use crate::wire;

const RATIO_MIN: f64 = 0.85;
const SECRET: &str = "a secret of the benchmark, long enough for HS256";
const TOKEN_LIFETIME_S: u64 = 86_400;

/// Runs the load of `push-100` `--pairs` times on each side, and returns the ratio of the medians.
pub(super) async fn against_plain(bed: &Bed<'_>) -> anyhow::Result<Line> {
    let files = bed.scratch()?;
    let paths = Authority::new("bench")?.issue(LOOPBACK)?.write(files.path(), "node")?;
    let expiry_s = wire::now_us() / 1_000_000 + TOKEN_LIFETIME_S;
    let claims = json!({"sub": "bench", "role": "admin", "exp": expiry_s});
    let key = EncodingKey::from_secret(SECRET.as_bytes())?;
    let token = jsonwebtoken::encode(&Header::default(), &claims, &key)?;
    let credentials = Arc::new(Credentials {
        connector: Arc::new(paths.client(None)?).into(),
        header: format!("authorization: Bearer {token}\r\n"),
    });
    let secured = bed.settings(&[
        ("QUEEN_TLS_CERT_FILE", &paths.certificate.to_string_lossy()),
        ("QUEEN_TLS_KEY_FILE", &paths.key.to_string_lossy()),
        ("JWT_ENABLED", "true"),
        ("JWT_SECRET", SECRET),
    ]);
    let sides = [(bed.settings(&[]), None), (secured, Some(credentials))];
    let mut runs = [Vec::new(), Vec::new()];
    for side in compare::alternating(bed.options.pairs) {
        runs[side].push(push(bed, &sides[side].0, sides[side].1.clone()).await?);
    }
    let [plain, secured] = runs.each_ref().map(|runs| runs.iter().collect::<Vec<_>>());
    let name = "push-100 with TLS and a token";
    let mut line =
        compare::summary((name, "plain HTTP"), ("push_msg_s", RATIO_MIN), &plain, &secured);
    for field in ["server_cpu_us_per_msg", "driver_cores", "other_cores"] {
        line.number(&format!("baseline_{field}"), median(&sorted(&plain, field)));
        line.number(field, median(&sorted(&secured, field)));
    }
    Ok(line)
}

async fn push(
    bed: &Bed<'_>,
    settings: &[(String, String)],
    credentials: Option<Arc<Credentials>>,
) -> anyhow::Result<Line> {
    let (scratch, load) = (bed.scratch()?, bed.load("push", 8, Shape::OneLane(100)));
    let program = Program::Broker { binary: &bed.options.binary, settings };
    let node = Node::start_with(&program, scratch.path(), credentials).await?;
    node.configure(&load.queue).await?;
    warm_up(&load, &node).await?;
    let (mut line, window) = (Line::default(), Window::open(&node).await?);
    let pushed = load.run(&node).await?;
    window.close(&node, pushed.messages, pushed.requests, &mut line).await?;
    report(&mut line, pushed);
    node.stop()?;
    Ok(line)
}
