//! The files of `deploy/` name settings that there are, with values that a start takes.

use std::path::PathBuf;

use crate::{queen, text};

fn file(name: &str) -> String {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../deploy").join(name);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// `NAME=value` or `NAME: value` of each line that sets something, also of those that wait behind a `#`.
fn set(text: &str, between: &str) -> Vec<(String, String)> {
    let of_line = |line: &str| {
        let line = line.trim().trim_start_matches('#');
        let (name, value) = line.split_once(between)?;
        let is_name = name.starts_with("QUEEN_") || name.starts_with("JWT_");
        is_name.then(|| (name.to_owned(), value.trim().trim_matches('"').to_owned()))
    };
    text.lines().filter_map(of_line).collect()
}

fn is_taken(settings: &[(String, String)]) {
    let variables: Vec<(&str, &str)> =
        settings.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let output = queen(&["config"], &variables);
    assert!(output.status.success(), "{settings:?}: {}", text(&output.stderr));
    let known = text(&queen(&["config", "--markdown"], &[]).stdout);
    for (name, _) in settings {
        assert!(known.contains(&format!("| `{name}` |")), "{name} is no setting");
    }
}

#[test]
fn the_settings_of_the_compose_file_are_taken() {
    let compose = file("compose.yaml");
    let all = set(&compose, ": ");
    let (own, mut shared): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|(name, _)| name == "QUEEN_RAFT_NODE_ID");
    assert_eq!((own.len(), shared.len()), (3, 7), "three nodes, seven shared settings");
    for (name, value) in &mut shared {
        if name == "QUEEN_RAFT_TOKEN" {
            "a-secret".clone_into(value);
        }
    }
    for id in own {
        is_taken(&[&shared[..], &[id]].concat());
    }
    // As many volumes and ports as nodes, and each its own.
    for node in 1..=3 {
        assert!(compose.contains(&format!("[\"queen-{node}:/var/lib/queen/raft\"]")));
        assert!(compose.contains(&format!("127.0.0.1:663{node}:6632")));
    }
}

#[test]
fn the_settings_of_the_unit_are_taken() {
    let settings = set(&file("queen.env"), "=");
    assert!(settings.len() >= 6, "{settings:?}");
    let given: Vec<_> = settings
        .into_iter()
        .map(|(name, value)| match name.as_str() {
            "QUEEN_RAFT_TOKEN" => (name, "a-secret".to_owned()),
            "JWT_SECRET" | "QUEEN_ENCRYPTION_KEY" => (name, "ab".repeat(32)),
            _ => (name, value),
        })
        .collect();
    is_taken(&given);
    let unit = file("queen.service");
    for line in ["RestartForceExitStatus=75", "EnvironmentFile=/etc/queen/queen.env"] {
        assert!(unit.lines().any(|found| found == line), "{line}");
    }
}

#[test]
fn every_supervisor_restarts_a_node_whose_storage_failed() {
    for (name, lines) in [
        (
            "queen.service",
            &["Environment=QUEEN_EXIT_ON_STORAGE_FAILURE=true", "Restart=on-failure"][..],
        ),
        ("queen.env", &["QUEEN_EXIT_ON_STORAGE_FAILURE=true"]),
        ("Dockerfile", &["ENV QUEEN_EXIT_ON_STORAGE_FAILURE=true"]),
        ("compose.yaml", &["QUEEN_EXIT_ON_STORAGE_FAILURE: \"true\"", "restart: unless-stopped"]),
        ("kubernetes/queen.yaml", &["- { name: QUEEN_EXIT_ON_STORAGE_FAILURE, value: \"true\" }"]),
    ] {
        for line in lines {
            assert_eq!(values(&file(name), line), [""], "{name}: {line}");
        }
    }
}

#[test]
fn every_shipped_file_starts_with_the_shared_log() {
    for (name, line) in [
        ("queen.env", "QUEEN_QLOG_SHARDS=1"),
        ("compose.yaml", "QUEEN_QLOG_SHARDS: \"1\""),
        ("kubernetes/queen.yaml", "- { name: QUEEN_QLOG_SHARDS, value: \"1\" }"),
        ("../crates/cli/setup/templates/queen.toml", "qlog_shards = 1"),
    ] {
        assert_eq!(values(&file(name), line), [""], "{name}");
    }
}

#[test]
fn the_operators_production_example_has_the_choices_of_init() {
    let example = file("operator/production.yaml");
    let pairs = values(&example, "- { name: ").into_iter().map(|rest| {
        let (name, value) = rest.split_once(", value: ").unwrap();
        (name.to_owned(), value.trim_matches(['"', ' ', '}']).to_owned())
    });
    let mut settings: Vec<_> = pairs.collect();
    let template = file("../crates/cli/setup/templates/queen.toml");
    // The operator provides the rest: files, addresses, the memory limit, restarts and the shared log.
    let choices =
        template.lines().filter_map(|line| line.split_once(" = ")).filter(|(key, value)| {
            !(key.ends_with("_file")
                || value.contains('{')
                || ["server_id", "exit_on_storage_failure", "qlog_shards"].contains(key))
        });
    let choices: Vec<_> =
        choices.map(|(key, value)| (key.to_owned(), value.trim_matches('"'))).collect();
    let key = |name: &str| name.trim_start_matches("QUEEN_").to_lowercase();
    let given: Vec<_> = settings.iter().map(|(name, value)| (key(name), &**value)).collect();
    assert_eq!(given, choices);
    settings.push(("JWT_SECRET".to_owned(), "ab".repeat(32)));
    is_taken(&settings);
}

#[test]
fn the_worker_unit_signals_only_the_worker_and_has_a_valid_command() {
    let unit = file("queen-worker@.service");
    assert_eq!(
        (values(&unit, "KillMode="), values(&unit, "Restart=")),
        (vec!["mixed"], vec!["always"])
    );
    let line = values(&unit, "ExecStart=/usr/local/bin/queen ")[0];
    let line = line.replace("${QUEUE}", "q").replace("${GROUP}", "g").replace("$OPTIONS ", "");
    let line = line.replace("$COMMAND", "./missing");
    crate::assert_fails(
        &queen(&line.split(' ').collect::<Vec<_>>(), &[]),
        "cannot start ./missing",
    );
}

#[test]
fn one_service_of_the_compose_file_builds_the_image() {
    let compose = file("compose.yaml");
    let (shared, services) = compose.split_once("\nservices:\n").unwrap();
    assert_eq!((values(shared, "build:").len(), values(services, "build:").len()), (0, 1));
    // The other services must not look for that name in a registry.
    assert_eq!(values(shared, "pull_policy: "), ["never"]);
}

/// The rest of each line that starts with `key`, ignoring indentation.
fn values<'a>(text: &'a str, key: &str) -> Vec<&'a str> {
    text.lines().filter_map(|line| line.trim().strip_prefix(key)).collect()
}

#[test]
fn the_manifest_runs_the_image_of_this_version() {
    let (manifest, image) =
        (file("kubernetes/queen.yaml"), concat!("queen:", env!("CARGO_PKG_VERSION")));
    assert_eq!(values(&manifest, "image: "), [image]);
    assert!(manifest.contains(&format!("-t {image} .")));
}

#[test]
fn the_pods_have_the_job_label_that_the_alert_rules_select() {
    let (manifest, rules) = (file("kubernetes/queen.yaml"), file("prometheus/queen.rules.yml"));
    let (_, pod) = manifest.split_once("\n  template:\n").unwrap();
    let labels: Vec<&str> =
        values(pod, "labels: ")[0].trim_matches(['{', '}', ' ']).split(", ").collect();
    let jobs: Vec<&str> =
        rules.split("job=\"").skip(1).map(|rest| rest.split('"').next().unwrap()).collect();
    assert!(!jobs.is_empty());
    for job in jobs {
        assert!(labels.contains(&&*format!("job: {job}")), "{job} is not in {labels:?}");
    }
    // A pod label of that name would give all nodes the same instance.
    assert!(!labels.iter().any(|label| label.starts_with("instance:")));
    let scrape = file("prometheus/prometheus.yml");
    assert_eq!(values(pod, "prometheus.io/path: "), values(&scrape, "metrics_path: "));
}

#[test]
fn the_backup_jobs_run_a_valid_command() {
    let (unit, job) = (file("queen-backup.service"), file("kubernetes/backup.yaml"));
    let of_job = values(&job, "args: ")[0].replace(['[', ']', ',', '"'], "");
    let (node, dir) = (crate::program::Program::fresh(&[]), tempfile::tempdir().unwrap());
    for line in [values(&unit, "ExecStart=/usr/local/bin/queen ")[0], &of_job] {
        let here =
            |word| if str::starts_with(word, '/') { crate::backup::to(dir.path()) } else { word };
        let done =
            queen(&line.split(' ').map(here).collect::<Vec<_>>(), &[("QUEEN_URL", &node.url())]);
        assert!(done.status.success(), "{}", text(&done.stderr));
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 2);
}

#[test]
fn the_scaler_starts_the_first_worker_of_a_queue_without_a_preset() {
    let (scaler, node) = (file("keda/worker.yaml"), crate::program::Program::fresh(&[]));
    node.ask("POST", "/api/v1/push", r#"{"items":[{"queue":"calls","payload":1}]}"#);
    let (_, path) = values(&scaler, "url: ")[0].trim_matches('"').split_once(":6632").unwrap();
    assert_eq!(node.get(path)[values(&scaler, "valueLocation: ")[0]], 1);
}
