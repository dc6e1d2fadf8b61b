//! The `--header` option of the commands that create messages.

use std::collections::BTreeMap;

use crate::failure::Failure;

/// The node validates names and sizes.
#[derive(Debug, clap::Args)]
pub struct HeaderArgs {
    /// Add a message header; can be repeated.
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = header)]
    headers: Vec<(String, String)>,
}

fn header(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("use NAME=VALUE, for example type=refund")?;
    Ok((name.to_owned(), value.to_owned()))
}

impl HeaderArgs {
    /// Fails if a name is repeated.
    pub fn by_name(&self) -> Result<BTreeMap<&str, &str>, Failure> {
        let mut headers = BTreeMap::new();
        for (name, value) in &self.headers {
            if headers.insert(name.as_str(), value.as_str()).is_some() {
                return Err(Failure::said(format!("--header {name} is repeated: give it once")));
            }
        }
        Ok(headers)
    }
}
