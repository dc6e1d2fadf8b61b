//! Generates clients from the OpenAPI document, and runs the programs in `tests/generated` with them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::node::{Node, NodeOptions};
use crate::shell::{self, Scratch, must};
use crate::test::Tally;
use crate::{kafka, npm};

const LIMIT: Duration = Duration::from_mins(15);
const GENERATOR_VERSION: &str = "7.27.0";
const DEPENDENCY_PLUGIN: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.6.1";
/// The output of the Go and the Java program. The retry limit is the preset's, so the client has sent no default of its own.
const EXPECTED: &str =
    "retry limit: 10\npush: queued\npop: order 7\nack: true\nempty: true\ntransaction: true\n";

struct Workbench<'a> {
    directory: &'a Path,
    document: PathBuf,
    url: String,
}

/// Each language counts as one test.
pub(crate) fn run(binary: &Path) -> Result<Tally> {
    shell::need(&[("javac", "default-jdk-headless"), ("mvn", "maven")])?;
    let scratch = Scratch::new("generated")?;
    let directory = scratch.path();
    let mut fetch = maven(directory);
    fetch.arg(format!("{DEPENDENCY_PLUGIN}:copy"));
    fetch.arg(format!("-Dartifact=org.openapitools:openapi-generator-cli:{GENERATOR_VERSION}"));
    must(fetch.args(["-DoutputDirectory=.", "-Dmdep.stripVersion=true"]), LIMIT)?;
    let document = directory.join("openapi.json");
    fs::write(&document, must(Command::new(binary).arg("api"), LIMIT)?)?;
    let options = NodeOptions::below(directory, binary)?;
    let node = Node::start(&options)?;
    let bench = Workbench { directory, document, url: options.url() };
    let results = [("Go", bench.go()), ("Java", bench.java()), ("TypeScript", bench.typescript())];
    node.stop()?;
    let mut tally = Tally::default();
    for (language, result) in results {
        let result = result.inspect_err(|error| println!("generated {language}: {error:#}"));
        tally.add(Tally::one(result.is_ok()));
    }
    Ok(tally)
}

fn maven(directory: &Path) -> Command {
    let mut maven = Command::new("mvn");
    maven.args(["-B", "-q"]).current_dir(directory);
    maven
}

fn program(name: &str) -> PathBuf {
    shell::root().join("tests/generated").join(name)
}

impl Workbench<'_> {
    /// Returns the directory of the client.
    fn generate(&self, language: &str, options: &str) -> Result<PathBuf> {
        let mut java = Command::new("java");
        java.args(["-jar", "openapi-generator-cli.jar", "generate", "-i"]).arg(&self.document);
        java.args(["-g", language, "-o", language]).args(options.split(' '));
        must(java.current_dir(self.directory), LIMIT)?;
        Ok(self.directory.join(language))
    }

    fn check(&self, program: &mut Command) -> Result<()> {
        let output = must(program.env("QUEEN_URL", &self.url), LIMIT)?;
        ensure!(output.contains(EXPECTED), "unexpected output:\n{output}");
        Ok(())
    }

    fn go(&self) -> Result<()> {
        let options = "--package-name queen --git-user-id example --git-repo-id queen";
        let client = self.generate("go", options)?;
        fs::create_dir(client.join("main"))?;
        fs::copy(program("go/main.go"), client.join("main/main.go"))?;
        self.check(Command::new(kafka::go()?).args(["run", "./main"]).current_dir(client))
    }

    fn java(&self) -> Result<()> {
        let client = self.generate("java", "-p useSingleRequestParameter=true")?;
        fs::copy(program("java/Main.java"), client.join("src/main/java/Main.java"))?;
        let mut build = maven(&client);
        build.arg("compile").arg(format!("{DEPENDENCY_PLUGIN}:build-classpath"));
        must(build.arg("-Dmdep.outputFile=classpath"), LIMIT)?;
        let path = format!("target/classes:{}", fs::read_to_string(client.join("classpath"))?);
        self.check(Command::new("java").args(["-cp", &path, "Main"]).current_dir(client))
    }

    fn typescript(&self) -> Result<()> {
        let place = npm::install("generated/typescript")?;
        let tool = |name: &str| {
            let mut command = Command::new(place.join("node_modules/.bin").join(name));
            command.current_dir(&place);
            command
        };
        must(tool("openapi-typescript").arg(&self.document).args(["-o", "api.d.ts"]), LIMIT)?;
        let options = "--noEmit --strict --module nodenext --target es2023 types.ts";
        must(tool("tsc").args(options.split(' ')), LIMIT)?;
        Ok(())
    }
}
