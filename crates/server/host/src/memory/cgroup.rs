//! Reads the memory limit of the process's control group, version 1 or 2.

use std::path::Path;

/// Version 1 shows "no limit" as a number close to `i64::MAX`.
const UNLIMITED_FROM: u64 = 1 << 60;

/// The lowest limit of the group and its visible ancestors.
pub(super) fn limit_bytes() -> Option<u64> {
    // A missing file means that there is no limit at that place.
    limit_in(|path| Some(String::from_utf8_lossy(&std::fs::read(path).ok()?).into_owned()))
}

fn limit_in(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let mounts = read(Path::new("/proc/self/mountinfo"))?;
    let lists = |list: &str, name: &str| list.split(',').any(|item| item == name);
    let limit_of = |mount: &str| {
        let (place, source) = mount.split_once(" - ")?;
        let (controller, file) = match *source.split(' ').collect::<Vec<_>>() {
            ["cgroup2", ..] => ("", "memory.max"),
            ["cgroup", _, options] if lists(options, "memory") => {
                ("memory", "memory.limit_in_bytes")
            }
            _ => return None,
        };
        let mut fields = place.split(' ').skip(3);
        let (root, mount_point) = (fields.next()?, Path::new(fields.next()?));
        let mut lines = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let (_, group) = lines.find(|(controllers, _)| lists(controllers, controller))?;
        // A container may have only its own group mounted.
        let group = Path::new(group).strip_prefix(root).unwrap_or(Path::new(""));
        let texts = group.ancestors().filter_map(|dir| read(&mount_point.join(dir).join(file)));
        texts.filter_map(|text| text.trim().parse::<u64>().ok()).min()
    };
    mounts.lines().filter_map(limit_of).filter(|bytes| (1..UNLIMITED_FROM).contains(bytes)).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let own = [("/proc/self/cgroup", groups), ("/proc/self/mountinfo", mounts)];
        limit_in(|path| {
            let found = own.iter().chain(files).find(|(name, _)| Path::new(name) == path);
            found.map(|(_, text)| format!("{text}\n"))
        })
    }

    #[test]
    fn version_2_takes_the_lowest_limit_of_all_ancestors() {
        let mounts = "30 20 0:26 / /cg rw shared:4 - cgroup2 cgroup2 rw";
        let files =
            [("/cg/a/b/memory.max", "max"), ("/cg/a/memory.max", "5"), ("/cg/memory.max", "9")];
        assert_eq!(limit("0::/a/b", mounts, &files), Some(5));
        assert_eq!(limit("0::/", mounts, &files), Some(9));
        assert_eq!(limit("0::/a/b", mounts, &files[..1]), None);
    }

    #[test]
    fn version_1_is_found_in_a_container() {
        let groups = "5:cpu:/\n4:memory:/docker/x\n0::/";
        let mounts = "40 36 0:36 /docker/x /cg/memory rw - cgroup cgroup rw,memory";
        let file = "/cg/memory/memory.limit_in_bytes";
        assert_eq!(limit(groups, mounts, &[(file, "7")]), Some(7));
        assert_eq!(limit(groups, mounts, &[(file, "9223372036854771712")]), None);
    }
}
