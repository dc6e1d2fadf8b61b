// Prints the figures of `cargo xtask bench isolation`, and exits.
// A job that has not started counts with its wait so far.
export function report(pushedAt, waits, more = {}) {
  const all = [...pushedAt].map(([n, at]) => waits.get(n) ?? performance.now() - at).sort((a, b) => a - b);
  const [median, p99, longest] = [all[all.length >> 1], all[Math.floor(all.length * 0.99)], all.at(-1)];
  const late = all.filter((ms) => ms > 1000).length / all.length;
  console.log(JSON.stringify({ median, p99, longest, late, unstarted: 1 - waits.size / all.length, ...more }));
  process.exit(0);
}
