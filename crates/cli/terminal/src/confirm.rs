//! Confirmation of destructive commands.

use std::io::{self, IsTerminal, Write};

use crate::escape;
use crate::failure::Failure;

/// The `--yes` flag.
#[derive(Debug, clap::Args)]
pub struct Confirmation {
    /// Do not ask for confirmation; required without a terminal.
    #[arg(long, short)]
    pub yes: bool,
}

/// With any stream redirected, a script may be capturing the question and would wait forever.
pub fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stdout().is_terminal() && io::stderr().is_terminal()
}

impl Confirmation {
    /// Asks on a terminal, and otherwise warns. It is for commands that scripts run without `--yes`.
    pub fn ask_or_warn(&self, effect: &str) -> Result<(), Failure> {
        if is_interactive() && !self.yes {
            return self.ask(effect);
        }
        crate::output::note(&format!("warning: {effect}"));
        Ok(())
    }

    /// Shows `effect` and asks whether to continue, unless `--yes` was given. Without a terminal it refuses.
    pub fn ask(&self, effect: &str) -> Result<(), Failure> {
        if self.yes {
            return Ok(());
        }
        if !is_interactive() {
            return Err(Failure::said(format!("{effect}: confirm with --yes")));
        }
        let mut answer = String::new();
        write!(io::stderr(), "queen: {}. Continue? [y/N] ", escape::text(effect))
            .and_then(|()| io::stdin().read_line(&mut answer))
            .map_err(|error| Failure::said(format!("cannot ask for confirmation: {error}")))?;
        match &*answer.trim().to_ascii_lowercase() {
            "y" | "yes" => Ok(()),
            _ => Err(Failure::said("cancelled: nothing was changed")),
        }
    }
}
