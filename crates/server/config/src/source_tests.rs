//! Precedence, files, units and untidy values.

use std::fs;

use crate::{Environment, Flags, Settings};

fn load(pairs: &[(&str, &str)], flags: &Flags) -> Result<(Settings, Environment), String> {
    let variables = pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    let loaded = Environment::load(variables, flags)
        .and_then(|sources| Ok((Settings::read(&sources)?, sources)));
    loaded.map_err(|error| format!("{error:#}"))
}

fn one(name: &str, value: &str) -> Result<(Settings, String), String> {
    load(&[(name, value)], &Flags::default())
        .map(|(settings, sources)| (settings, sources.warnings().join("\n")))
}

fn with_file(content: impl AsRef<[u8]>) -> (tempfile::TempDir, Flags) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("queen.toml");
    fs::write(&path, content).unwrap();
    (dir, Flags { config: Some(path), ..Flags::default() })
}

#[test]
fn flags_override_the_environment_which_overrides_the_file() {
    let (dir, flags) = with_file(
        "port = 1\ndefault_timeout = '2s'\nserver_id = 'a'\nallowed_hosts = ['x', 'y']\n[storage]\ndata_dir = 'd'\n[raft]\nlog_keep = 7",
    );
    let variables = [("PORT", "2"), ("POP_DEFAULT_TIMEOUT_MS", "5"), ("HOSTNAME", "b")];
    let (settings, sources) = load(&variables, &Flags { port: Some(3), ..flags }).unwrap();
    assert_eq!((settings.port, settings.default_timeout_ms, settings.log_keep), (3, 5, 7));
    assert_eq!((&*settings.server_id.0, &*settings.allowed_hosts.to_string()), ("a", "x,y"));
    assert_eq!(settings.dir, dir.path().join("d").to_str().unwrap());
    assert_eq!(
        ["PORT", "DEFAULT_TIMEOUT", "JWT_ENABLED"].map(|name| sources.source(name)),
        ["--port", "POP_DEFAULT_TIMEOUT_MS", "default"]
    );
    assert!(sources.source("QUEEN_RAFT_DIR").ends_with("queen.toml"));
}

#[test]
fn a_variable_with_the_wrong_prefix_is_named() {
    for (name, meant) in [
        ("QUEEN_JWT_ENABLED", "JWT_ENABLED"),
        ("QUEEN_PORT", "PORT"),
        ("QUEEN_DATA_DIR", "QUEEN_RAFT_DIR"),
        ("BIND_ADDR", "QUEEN_BIND_ADDR"),
    ] {
        let (_, warnings) = one(name, "1").unwrap();
        assert!(warnings.contains(&format!("{name} (did you mean {meant}?)")), "{warnings}");
    }
}

#[test]
fn a_key_below_a_heading_needs_no_prefix() {
    let text = "[cluster]\nlog_keep = 7\n[storage]\ndisk_high_pct = 91\nlanes = 2";
    let (settings, sources) = load(&[], &with_file(text).1).unwrap();
    assert_eq!((settings.disk_high_pct, settings.lanes), (91, 2));
    assert!(sources.is_filled("QUEEN_RAFT_LOG_KEEP"));
}

#[test]
fn an_empty_variable_does_not_erase_a_value_of_the_file() {
    for name in ["JWT_ISSUER", "QUEEN_RAFT_TOKEN", "QUEEN_ENCRYPTION_KEY", "QUEEN_ALLOWED_HOSTS"] {
        let (_dir, flags) = with_file(format!("{name} = '{}'", "a".repeat(64)));
        for empty in ["", "\r", "''"] {
            let (_, sources) = load(&[(name, empty)], &flags).unwrap();
            assert!(sources.source(name).ends_with("queen.toml"), "{name}={empty:?}");
        }
    }
}

#[test]
fn files_from_windows_editors_are_read() {
    let text = "\u{feff}port = 9\r\n";
    for bytes in [
        text.into(),
        "#\rport = 9\r".into(),
        text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>(),
    ] {
        assert_eq!(load(&[], &with_file(bytes).1).unwrap().0.port, 9);
    }
}

#[test]
fn mistakes_in_a_file_are_named_without_its_secrets() {
    for (text, expected) in [
        ("jwt_enable = true", "did you mean jwt_enabled?"),
        ("\njwt_secret = s3cr3t", "line 2"),
        ("port = 1.5", "port must be"),
        ("port = 'x'", "PORT=\"x\""),
        ("[raft]\nport = 7400", "unknown setting \"raft.port\""),
        ("jwt_audience = ['a', 'b']", "not a list"),
        ("[server]\nnode_id = 2", "did you mean raft_node_id?"),
        ("[jwt]\nport = 2", "did you mean port?"),
        ("port =\u{a0}1", "no-break space"),
        ("data_dir = 'a'\nraft_dir = 'b'", "set twice"),
    ] {
        let error = load(&[], &with_file(text).1).err().unwrap();
        assert!(
            error.contains(expected) && error.contains("queen.toml") && !error.contains("s3cr3t"),
            "{error}"
        );
    }
}

#[test]
fn a_secret_is_read_from_its_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    for unusable in [path, "/no/such/file", "/dev/zero"] {
        assert!(
            one("QUEEN_RAFT_TOKEN_FILE", unusable).unwrap_err().contains("QUEEN_RAFT_TOKEN_FILE")
        );
    }
    fs::write(path, "token\r\n").unwrap();
    let (settings, warnings) = one("QUEEN_RAFT_TOKEN_FILE", path).unwrap();
    assert_eq!((settings.raft_token.text(), &*warnings), (Some("token"), ""));
    let (settings, sources) =
        load(&[("JWT_SECRET_FILE", path), ("JWT_SECRET", "x")], &Flags::default()).unwrap();
    assert_eq!((settings.jwt_secret.text(), sources.warnings().len()), (Some("x"), 1));
}

#[test]
fn units_are_converted_exactly_or_refused() {
    assert_eq!(one("QUEEN_MAX_BODY_BYTES", "\"64MiB\"\r").unwrap().0.max_body_bytes, 64 << 20);
    assert_eq!(one("QUEEN_RAFT_ADMIT_MAX_MB", "1.5 GiB").unwrap().0.admit_max_mb, 1536);
    assert_eq!(one("DEFAULT_TIMEOUT", "30s").unwrap().0.default_timeout_ms, 30_000);
    for (name, value) in [
        ("QUEEN_DLQ_MAX_AGE_S", "500ms"),
        ("QUEEN_DLQ_MAX_AGE_S", "5M"),
        ("QUEEN_MEMORY_LIMIT_BYTES", "0.5B"),
        ("PORT", "1s"),
    ] {
        assert!(one(name, value).unwrap_err().contains(name));
    }
}

#[test]
fn clamped_values_and_damaged_names_get_a_warning() {
    assert_eq!(
        one("DEFAULT_TIMEOUT", "5m").unwrap().1,
        "DEFAULT_TIMEOUT=\"5m\" is outside the range 1 to 60000: using 60000 ms"
    );
    assert_eq!(one("JWT_SECRET", &"9".repeat(32)).unwrap().1, "");
    for name in ["\u{feff}PORT", "PORT ", "export PORT"] {
        assert!(one(name, "1").unwrap().1.contains("PORT"));
    }
}

#[test]
fn a_carriage_return_creates_no_directory_and_hides_no_data() {
    let root = tempfile::tempdir().unwrap();
    let bare = format!("{}/data", root.path().display());
    let raw = format!("{bare}\r");
    for expected in [&bare, &raw] {
        fs::create_dir_all(format!("{expected}/qlog")).unwrap();
        let (settings, warnings) = one("QUEEN_RAFT_DIR", &raw).unwrap();
        assert_eq!(&settings.dir, expected);
        assert!(warnings.contains("QUEEN_RAFT_DIR"));
    }
}

#[test]
fn a_shared_secret_keeps_its_bytes() {
    let (settings, warnings) = one("JWT_SECRET", "\"s3cr3t\"\r").unwrap();
    assert_eq!(settings.jwt_secret.text(), Some("\"s3cr3t\"\r"));
    assert!(warnings.contains("JWT_SECRET") && !warnings.contains("s3cr3t"));
}

#[test]
fn the_file_takes_an_array_for_the_lists_and_no_other_setting() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("queen.toml");
    let takes_array = |name: &&str| {
        fs::write(&path, format!("{name} = ['a', 'b']")).unwrap();
        crate::file::settings(&path).is_ok_and(|found| found[*name] == "a,b")
    };
    let lists: Vec<_> = crate::TABLE.iter().map(crate::Setting::name).filter(takes_array).collect();
    let expected = "RUST_LOG JWT_SKIP_PATHS QUEEN_ALLOWED_HOSTS QUEEN_LINK_SOURCE QUEEN_DAMAGE_ACCEPTED QUEEN_RAFT_PEERS \
                    QUEEN_TENANT_GROUPS QUEEN_RAFT_APPLY_SKIP QUEEN_KAFKA_PEERS";
    assert_eq!(lists.join(" "), expected);
}

#[test]
fn a_list_with_another_separator_gets_a_warning() {
    for (text, is_warned) in
        [("a.test;b.test", true), ("a.test b.test", true), ("a.test, b.test", false)]
    {
        assert_eq!(
            one("QUEEN_ALLOWED_HOSTS", text).unwrap().1.contains("only commas"),
            is_warned,
            "{text}"
        );
    }
}

#[test]
fn the_log_filter_can_be_a_list() {
    let (settings, _) = load(&[], &with_file("log_level = ['warn', 'audit=info']").1).unwrap();
    assert_eq!(settings.log_filter.0, "warn,audit=info");
}
