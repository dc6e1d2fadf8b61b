//! Starts the settings of `queen init` as plain processes. `cargo xtask deploy` installs them.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use queen_testkit::node::{DISK_MARKS, Node, NodeOptions};
use queen_testkit::ports::Ports;
use queen_testkit::wait::until;

use crate::program::QUEEN;
use crate::{assert_fails, command, text};

struct Site {
    dir: tempfile::TempDir,
    ports: Ports,
}

impl Site {
    fn new(hosts: u8) -> Self {
        let site = Self { dir: tempfile::tempdir().unwrap(), ports: Ports::reserve().unwrap() };
        let hosts: Vec<_> = (1..=hosts).map(|host| site.host(host)).collect();
        // With an image, the folders need no copy of the program.
        let init = format!("queen init --hosts {} --out prod --compose --image q", hosts.join(","));
        let report = site.must(&init);
        assert!(report.contains("created later misses the removed messages"), "{report}");
        site
    }

    fn host(&self, host: u8) -> String {
        self.ports.host(host).to_string()
    }

    fn start(&self, host: u8) -> Node {
        let base = self.dir.path().join(host.to_string());
        fs::create_dir_all(&base).unwrap();
        let options = NodeOptions::at((self.ports.host(host), 6632).into(), &base, QUEEN.as_ref());
        let config = format!("../prod/hosts/{}/queen.toml", self.host(host));
        let mut queen = command(&["--config", &config, "--data-dir", "data"], &DISK_MARKS);
        let mut node = Node::launch_command(&options, queen.current_dir(base)).unwrap();
        node.wait_open().unwrap();
        node
    }

    /// Runs a script, in which `load FILE` reads an environment file as the guide does.
    fn shell(&self, script: &str) -> Output {
        let programs = Path::new(QUEEN).parent().unwrap().display();
        let path = format!("{programs}:{}", std::env::var("PATH").unwrap());
        let script = format!("load() {{ set -a; . \"./$1\"; set +a; }}\n{script}");
        let mut shell = Command::new("sh");
        shell.args(["-c", &script]).env_clear().env("PATH", path).current_dir(&self.dir);
        shell.output().unwrap()
    }

    #[track_caller]
    fn must(&self, script: &str) -> String {
        let output = self.shell(script);
        assert!(output.status.success(), "{script}: {output:?}");
        text(&output.stdout)
    }

    #[track_caller]
    fn operate(&self, script: &str) -> String {
        self.must(&format!("load prod/operator.env; {script}"))
    }

    fn passes_the_check_once_it_has_a_backup(&self) {
        self.must(
            "load prod/app.env; queen push orders 1 && queen pop orders && queen push orders 2",
        );
        let check = self.shell("load prod/operator.env; queen check");
        assert!(!check.status.success() && text(&check.stdout).contains("backup"), "{check:?}");
        let backup = "queen backup --ca-file prod/ca.crt --to backups --keep 7";
        self.must(&format!("load prod/hosts/{}/backup.env; {backup}", self.host(1)));
        self.operate("queen check");
    }

    /// Runs the `queen cluster add` of a report, and restarts the new node after a snapshot.
    fn join(&self, host: u8, report: &str) -> Node {
        let mut node = self.start(host);
        std::thread::scope(|scope| {
            let adding = scope.spawn(|| self.operate(line(report, "queen cluster add")));
            let added = until("the new member", || {
                if node.ended()?.is_some() {
                    node = self.start(host);
                }
                Ok(adding.is_finished())
            });
            added.unwrap();
        });
        node
    }
}

fn line<'a>(report: &'a str, start: &str) -> &'a str {
    report.lines().map(str::trim).find(|line| line.starts_with(start)).unwrap()
}

/// Gives every file a byte-order mark and CRLF line endings.
fn save_on_windows(dir: &Path) {
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            save_on_windows(&path);
        } else {
            let text = fs::read_to_string(&path).unwrap().replace('\n', "\r\n");
            fs::write(path, format!("\u{feff}{text}")).unwrap();
        }
    }
}

#[test]
fn a_cluster_is_secure_and_survives_a_renewal_after_its_files_were_saved_on_windows() {
    let site = Site::new(3);
    save_on_windows(&site.dir.path().join("prod"));
    let _nodes = [1, 2, 3].map(|host| site.start(host));
    site.operate("queen cluster wait");
    site.passes_the_check_once_it_has_a_backup();
    assert_fails(&site.shell("load prod/app.env; unset QUEEN_TOKEN; queen queues"), "token");
    assert_fails(&site.shell("load prod/app.env; queen queue delete orders --yes"), "role");

    site.must("cp prod/app.env old.env && queen init --out prod --renew");
    let report = site.must(&format!("queen init --out prod --add-host {}", site.host(4)));
    let _added = site.join(4, &report);
    let url = format!("https://{}:6632", site.host(4));
    site.must(&format!("load old.env; queen push orders 3 --url {url}"));
    site.must("load prod/app.env; queen push orders 4");

    site.must("openssl verify -x509_strict -CAfile prod/ca.crt prod/hosts/*/node.pem");
    let scrape = format!("curl -fsS --cacert prod/prometheus/ca.crt {url}/metrics/prometheus");
    assert!(text(&site.shell(&scrape).stderr).contains("401"));
    let metrics = site.must(&format!("{scrape} --oauth2-bearer $(cat prod/prometheus/token)"));
    assert!(metrics.contains("queen_memory_limit_bytes"), "{metrics}");

    let page = include_str!("../../../../docs/security.md");
    let example = page.split("```sh\n").nth(1).unwrap().split("```").next().unwrap();
    assert!(site.operate(&format!("set -e\n{example}")).ends_with("refused\n"));
}

#[test]
fn a_single_node_passes_the_check_and_grows_into_a_cluster() {
    let site = Site::new(1);
    let single = site.start(1);
    site.passes_the_check_once_it_has_a_backup();
    let report = site.must(&format!("queen init --out prod --add-host {}", site.host(2)));
    single.stop().unwrap();
    site.must(&line(&report, "queen promote-dir").replace("/var/lib/queen/raft", "1/data"));
    let _first = site.start(1);
    site.operate("queen cluster wait");
    let _second = site.join(2, &report);
    let popped = site.operate(&format!("queen pop orders --url https://{}:6632", site.host(2)));
    assert!(popped.trim_end().ends_with('2'), "{popped}");
}

#[test]
fn a_renewal_follows_edited_settings_and_a_moved_directory() {
    let site = Site::new(1);
    let file = site.dir.path().join(format!("prod/hosts/{}/queen.toml", site.host(1)));
    let edits = "port = 7000\njwt_tenant_claim = 'org'\njwt_audience = 'mq'\njwt_issuer = 'us'";
    fs::write(&file, fs::read_to_string(&file).unwrap().replace("port = 6632", edits)).unwrap();
    let moved =
        "mv prod moved && queen init --out moved --renew && grep moved/ca.crt moved/app.env";
    site.must(&format!("{moved} && mv moved prod && queen init --out prod --renew"));
    let _node = site.start(1);
    site.passes_the_check_once_it_has_a_backup();
    site.operate(
        "curl -fsS --cacert prod/ca.crt --oauth2-bearer $(cat prod/prometheus/token) \
         $QUEEN_URL/metrics/prometheus",
    );

    site.operate("queen queue create ledger --set consumedRetentionSeconds=0");
    site.operate("! queen check && queen check --ignore queue-retention");
    let both =
        "queen queue create q --completed-retention 2s --set consumedRetentionSeconds=9 2>&1";
    assert!(site.operate(both).contains("consumedRetentionSeconds has no effect"));
}
