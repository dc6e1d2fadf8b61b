//! Finds the links of a built site that lead to no file or no anchor. Other sites are not visited.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::Result;

use crate::{REFERENCES, files};

/// One line for each broken link.
pub fn broken(site: &Path) -> Result<Vec<String>> {
    let site = site.canonicalize()?;
    let mut pages = Vec::new();
    for path in files(&site, "html")? {
        let html = fs::read_to_string(&path)?;
        pages.push((path, html));
    }
    // The API references resolve some of their anchors in scripts.
    let manual = pages.iter().filter(|(path, _)| !path.starts_with(site.join(REFERENCES)));
    let anchors: BTreeMap<_, BTreeSet<_>> =
        manual.map(|(path, html)| (path, values(html, " id=\"").collect())).collect();
    let mut broken = Vec::new();
    for (own, html) in &pages {
        let links = values(html, " href=\"").chain(values(html, "<img src=\""));
        for link in links.filter(|link| is_local(link)).collect::<BTreeSet<_>>() {
            let (name, anchor) = link.split_once('#').unwrap_or((link, ""));
            let name = name.split_once('?').map_or(name, |(name, _)| name);
            let target = if name.is_empty() { own.clone() } else { own.with_file_name(name) };
            let is_found = target.canonicalize().is_ok_and(|target| {
                let has_anchor = anchors.get(&target).is_none_or(|all| all.contains(anchor));
                target.starts_with(&site) && (anchor.is_empty() || has_anchor)
            });
            if !is_found {
                broken.push(format!("{}: {link}", own.strip_prefix(&site)?.display()));
            }
        }
    }
    Ok(broken)
}

/// Rustdoc copies the text of other crates' blanket implementations, and leaves Rust paths as the
/// targets of its links. This turns those into plain text.
pub fn unlink_foreign_items(rustdoc_output: &Path) -> Result<()> {
    for path in files(rustdoc_output, "html")? {
        let html = fs::read_to_string(&path)?;
        let Some(start) = html.find("id=\"blanket-implementations-list\"") else { continue };
        let (own, foreign) = html.split_at(start);
        let mut repaired = foreign.to_owned();
        for link in values(foreign, " href=\"") {
            if is_local(link) && !link.starts_with('#') && !link.contains(".html") {
                repaired = repaired.replace(&format!(" href=\"{link}\""), "");
            }
        }
        fs::write(path, [own, &repaired].concat())?;
    }
    Ok(())
}

pub(crate) fn is_local(link: &str) -> bool {
    !["http:", "https:", "mailto:", "data:", "javascript:"].iter().any(|it| link.starts_with(it))
}

/// The values of an attribute, given up to its opening quote. Scripts are left out.
fn values<'a>(html: &'a str, opening: &'a str) -> impl Iterator<Item = &'a str> {
    let markup = html.split("</script>").filter_map(|text| text.split("<script").next());
    let starts = markup.flat_map(move |text| text.split(opening).skip(1));
    starts.filter_map(|rest| rest.split('"').next())
}

#[cfg(test)]
mod tests {
    use queen_testkit::scratch::Scratch;

    use super::*;
    use crate::write;

    #[test]
    fn a_link_needs_its_file_and_its_anchor() {
        let site = Scratch::new("links").unwrap();
        let links = ["../a.html#here", "../a.html#gone", "gone.html", "#gone", "https://x.invalid"];
        let page = links.map(|link| format!("<a href=\"{link}\">")).concat();
        write(&site.path().join("a.html"), r#"<h1 id="here"><img src="gone.png">"#).unwrap();
        write(&site.path().join("b/c.html"), page).unwrap();
        assert_eq!(
            broken(site.path()).unwrap(),
            [
                "a.html: gone.png",
                "b/c.html: #gone",
                "b/c.html: ../a.html#gone",
                "b/c.html: gone.html"
            ]
        );
    }
}
