//! A tree of directories and files by number, as a file system keeps it: names point to nodes.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Component, Path, PathBuf};

use rustix::io::Errno;
use xxhash_rust::xxh3::Xxh3;

use super::content::Content;

/// Number of a file or directory; never used twice.
pub(super) type Node = u64;

/// The directory that every path starts in.
pub(super) const ROOT: Node = 0;

/// One change of names. A rename is one change: a crash keeps both halves or none.
#[derive(Clone, Debug)]
pub(super) enum NameChange {
    Link { dir: Node, name: String, node: Node, is_dir: bool },
    Unlink { dir: Node, name: String, node: Node },
    Rename { from: (Node, String), to: (Node, String), node: Node },
}

impl NameChange {
    /// The node whose name changes.
    pub(super) fn node(&self) -> Node {
        match self {
            Self::Link { node, .. } | Self::Unlink { node, .. } | Self::Rename { node, .. } => {
                *node
            }
        }
    }

    /// Every directory and name that changes.
    pub(super) fn places(&self) -> impl Iterator<Item = (Node, &str)> {
        let (first, second) = match self {
            Self::Link { dir, name, .. } | Self::Unlink { dir, name, .. } => ((*dir, name), None),
            Self::Rename { from, to, .. } => ((from.0, &from.1), Some((to.0, &to.1))),
        };
        std::iter::once(first).chain(second).map(|(dir, name)| (dir, name.as_str()))
    }
}

/// One state of a disk. Copies share the bytes.
#[derive(Clone)]
pub(super) struct Tree {
    dirs: BTreeMap<Node, BTreeMap<String, Node>>,
    files: BTreeMap<Node, Content>,
    /// The number of names of each node that has any.
    links: BTreeMap<Node, u32>,
    /// The total length of the files in `links`. A simulation reads it too often to add it up.
    named_bytes: u64,
}

impl Tree {
    pub(super) fn new() -> Self {
        Self {
            dirs: BTreeMap::from([(ROOT, BTreeMap::new())]),
            files: BTreeMap::new(),
            links: BTreeMap::new(),
            named_bytes: 0,
        }
    }

    pub(super) fn apply(&mut self, change: &NameChange) {
        match change {
            NameChange::Link { dir, name, node, is_dir } => {
                if *is_dir {
                    self.dirs.entry(*node).or_default();
                } else {
                    self.files.entry(*node).or_default();
                }
                self.link(*dir, name, *node);
            }
            NameChange::Unlink { dir, name, .. } => self.unlink(*dir, name),
            NameChange::Rename { from, to, node } => {
                self.unlink(from.0, &from.1);
                self.link(to.0, &to.1, *node);
            }
        }
    }

    pub(super) fn file(&self, node: Node) -> Option<&Content> {
        self.files.get(&node)
    }

    /// Creates the file if this state has not seen it, so that data can outlive its name.
    pub(super) fn change_file(&mut self, node: Node, change: impl FnOnce(&mut Content)) {
        let content = self.files.entry(node).or_default();
        let before = content.len();
        change(content);
        if self.links.contains_key(&node) {
            self.named_bytes = self.named_bytes - before + content.len();
        }
    }

    /// Forgets those of these files that no name leads to.
    pub(super) fn forget_unnamed(&mut self, files: BTreeSet<Node>) {
        for node in files {
            if !self.has_name(node) {
                self.files.remove(&node);
            }
        }
    }

    pub(super) fn named_bytes(&self) -> u64 {
        self.named_bytes
    }

    pub(super) fn has_name(&self, node: Node) -> bool {
        self.links.contains_key(&node)
    }

    pub(super) fn names(&self, dir: Node) -> Option<&BTreeMap<String, Node>> {
        self.dirs.get(&dir)
    }

    pub(super) fn is_dir(&self, node: Node) -> bool {
        self.dirs.contains_key(&node)
    }

    /// The node of a path.
    pub(super) fn find(&self, path: &Path) -> io::Result<Node> {
        let mut node = ROOT;
        for name in names_of(path) {
            let names = self.names(node).ok_or(Errno::NOTDIR)?;
            node = *names.get(&*name?).ok_or(Errno::NOENT)?;
        }
        Ok(node)
    }

    /// The directory and the name in it that a path stands for; the name need not exist.
    pub(super) fn place(&self, path: &Path) -> io::Result<(Node, String)> {
        let mut names = names_of(path);
        let mut name = names.next().ok_or(Errno::INVAL)??;
        let mut dir = ROOT;
        for next in names {
            dir = *self.names(dir).and_then(|dir| dir.get(&*name)).ok_or(Errno::NOENT)?;
            name = next?;
        }
        if self.is_dir(dir) { Ok((dir, name.into_owned())) } else { Err(Errno::NOTDIR.into()) }
    }

    /// Every file that has a name, with its path.
    pub(super) fn walk(&self) -> Vec<(PathBuf, Node)> {
        let mut files = Vec::new();
        self.visit(ROOT, Path::new("/"), &mut |path, node, is_dir| {
            if !is_dir {
                files.push((path, node));
            }
        });
        files
    }

    fn visit(&self, dir: Node, path: &Path, found: &mut dyn FnMut(PathBuf, Node, bool)) {
        for (name, node) in self.names(dir).into_iter().flatten() {
            let path = path.join(name);
            let is_dir = self.is_dir(*node);
            found(path.clone(), *node, is_dir);
            if is_dir {
                self.visit(*node, &path, found);
            }
        }
    }

    /// The same tree without the nodes that no name reaches.
    pub(super) fn pruned(&self) -> Self {
        let mut tree = Self::new();
        let mut dirs = vec![ROOT];
        while let Some(dir) = dirs.pop() {
            tree.dirs.entry(dir).or_default();
            for (name, node) in self.names(dir).into_iter().flatten() {
                if self.is_dir(*node) {
                    dirs.push(*node);
                } else {
                    tree.files.insert(*node, self.file(*node).cloned().unwrap_or_default());
                }
                tree.link(dir, name, *node);
            }
        }
        tree
    }

    /// A hash over all names and bytes, directory by directory; node numbers do not count.
    pub(super) fn fingerprint(&self) -> u128 {
        let mut hash = Xxh3::new();
        self.mix(ROOT, &mut hash);
        hash.digest128()
    }

    fn mix(&self, dir: Node, hash: &mut Xxh3) {
        let count = self.names(dir).map_or(0, BTreeMap::len);
        hash.update(&(count as u64).to_le_bytes());
        for (name, node) in self.names(dir).into_iter().flatten() {
            hash.update(&(name.len() as u64).to_le_bytes());
            hash.update(name.as_bytes());
            let is_dir = self.is_dir(*node);
            hash.update(&[u8::from(is_dir)]);
            if is_dir {
                self.mix(*node, hash);
            } else if let Some(content) = self.file(*node) {
                content.fingerprint(hash);
            }
        }
    }

    fn link(&mut self, dir: Node, name: &str, node: Node) {
        self.unlink(dir, name);
        self.names_mut(dir).insert(name.to_owned(), node);
        let links = self.links.entry(node).or_default();
        *links += 1;
        if *links == 1 {
            self.named_bytes += self.file(node).map_or(0, Content::len);
        }
    }

    fn unlink(&mut self, dir: Node, name: &str) {
        let Some(node) = self.names_mut(dir).remove(name) else { return };
        if let Some(links @ 2..) = self.links.get_mut(&node) {
            *links -= 1;
        } else {
            self.links.remove(&node);
            self.named_bytes -= self.file(node).map_or(0, Content::len);
        }
    }

    fn names_mut(&mut self, dir: Node) -> &mut BTreeMap<String, Node> {
        self.dirs.entry(dir).or_default()
    }
}

/// The names on the way from the root. Only absolute paths without `.` and `..` have a meaning here.
fn names_of(path: &Path) -> impl Iterator<Item = io::Result<Cow<'_, str>>> {
    let not_absolute = (!path.is_absolute()).then(|| Err(Errno::INVAL.into()));
    let parts = path.components().filter_map(|part| match part {
        Component::RootDir => None,
        Component::Normal(name) => Some(Ok(name.to_string_lossy())),
        _ => Some(Err(Errno::INVAL.into())),
    });
    not_absolute.into_iter().chain(parts)
}
