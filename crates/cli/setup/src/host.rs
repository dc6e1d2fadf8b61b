//! The files that install and run a node on its host. All are derived from those in `deploy/`.

use crate::plan::{Plan, Supervisor};

macro_rules! deploy {
    ($name:literal) => {
        // Git may have checked the file out with CRLF.
        include_str!(concat!("../../../../deploy/", $name)).replace('\r', "")
    };
}

/// The name and text of `install.sh`, and of the units or the Compose files.
pub(crate) fn files(plan: &Plan, host: &str) -> Vec<(&'static str, String)> {
    let (steps, mut files) = match plan.supervisor {
        Supervisor::Systemd => (deploy!("init/systemd.sh"), units()),
        Supervisor::Compose => (deploy!("init/compose.sh"), compose(plan)),
    };
    files.push(("install.sh", deploy!("init/install.sh").replace("# @SUPERVISOR@\n", &steps)));
    for (_, text) in &mut files {
        *text = text
            .replace("@HOST@", host)
            .replace("@PORT@", &plan.port.to_string())
            .replace("@DATA_DIR@", &plan.data_dir)
            .replace("@BACKUP_DIR@", &plan.backup_dir_of(host))
            .replace("@IMAGE@", plan.image.as_deref().unwrap_or_default());
    }
    files
}

/// One of the [`files`] of the host `from`, with its edits, for the host `to`.
pub(crate) fn renamed(text: &str, plan: &Plan, from: &str, to: &str) -> String {
    text.replace(&format!("host='{from}'"), &format!("host='{to}'"))
        .replace(&format!("The node of {from} "), &format!("The node of {to} "))
        .replace(&plan.backup_dir_of(from), &plan.backup_dir_of(to))
}

fn units() -> Vec<(&'static str, String)> {
    // The only source of settings is queen.toml, and only install.sh creates the data directory.
    let node = deploy!("queen.service")
        .split_inclusive("\n\n")
        .filter(|paragraph| !paragraph.contains("EnvironmentFile="))
        .collect::<String>()
        .replace("$FLAGS", "--config /etc/queen/queen.toml")
        .replace("ReadWritePaths=-/var/lib/queen", "ReadWritePaths=-@DATA_DIR@");
    let backup = deploy!("queen-backup.service").replace("/var/backups/queen", "@BACKUP_DIR@");
    let with_header = |unit: &str| {
        let body: String =
            unit.split_inclusive('\n').skip_while(|line| line.starts_with('#')).collect();
        format!(
            "# Written by `queen init`. To change it on one host, use `systemctl edit`.\n{body}"
        )
    };
    vec![
        ("queen.service", with_header(&node)),
        ("queen-backup.service", with_header(&backup)),
        ("queen-backup.timer", with_header(&deploy!("queen-backup.timer"))),
    ]
}

fn compose(plan: &Plan) -> Vec<(&'static str, String)> {
    let mut files = vec![
        ("compose.yaml", deploy!("init/compose.yaml")),
        ("backup.sh", deploy!("init/backup.sh")),
    ];
    if plan.image.is_none() {
        let runtime_stage = deploy!("Dockerfile")
            .split_inclusive("\n\n")
            .filter(|stage| !stage.contains(" AS build\n"))
            .collect::<String>()
            .replace("COPY --from=build /", "COPY ")
            .replace("COPY deploy/", "COPY ");
        files.push(("Dockerfile", runtime_stage));
        files.push(("healthcheck.sh", deploy!("healthcheck.sh")));
    }
    files
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::process::Command;

    use super::*;

    fn generated(supervisor: &str) -> BTreeMap<&'static str, String> {
        let plan = format!(
            "supervisor = '{supervisor}'\ndata_dir = '/srv/data'\nbackup_dir = '/mnt/copies'\n\
             port = 7000\nraft_port = 7400\nis_cluster = false\nlast_id = 0\nwritten_urls = ''\n\
             written_ca_file = ''\n\
             ca_expires_s = 0\nexpires_s = 0\nhosts = []"
        );
        files(&toml::from_str(&plan).unwrap(), "fd00::1").into_iter().collect()
    }

    #[test]
    fn the_units_read_only_the_generated_settings_and_use_the_chosen_directories() {
        let files = generated("systemd");
        let node = &files["queen.service"];
        for line in [
            "Type=notify",
            "User=queen",
            "ExecStart=/usr/local/bin/queen --config /etc/queen/queen.toml",
            "ReadWritePaths=-/srv/data",
        ] {
            assert!(node.lines().any(|found| found == line), "{line} is not in {node}");
        }
        assert!(node.contains("RequiresMountsFor="), "{node}");
        assert!(!node.contains("Environment") && !node.contains("FLAGS"), "{node}");
        assert_eq!(files["queen-backup.service"].matches("/mnt/copies/fd00__1").count(), 3);
    }

    #[test]
    fn the_image_is_built_from_the_files_of_the_folder() {
        let files = generated("compose");
        let lines = files["Dockerfile"].lines();
        let copied = lines.filter_map(|line| line.strip_prefix("COPY ")?.split(' ').next());
        assert_eq!(copied.collect::<Vec<_>>(), ["queen", "healthcheck.sh"]);
        assert!(!files["compose.yaml"].contains('@'));
    }

    #[test]
    fn the_script_runs_after_an_editor_on_windows_has_saved_it() {
        let dir = tempfile::tempdir().unwrap();
        let script = dir.path().join("install.sh");
        for supervisor in ["systemd", "compose"] {
            let text = generated(supervisor)["install.sh"].replace('\n', "\r\n");
            std::fs::write(&script, format!("\u{feff}{text}")).unwrap();
            let output = Command::new("sh").arg(&script).arg("--help").output().unwrap();
            let usage = format!("fd00::1: usage: sudo sh {} [--force]\n", script.display());
            assert_eq!(String::from_utf8_lossy(&output.stderr), usage);
        }
    }
}
