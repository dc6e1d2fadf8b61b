//! `cargo xtask age`: three months of steady traffic in minutes.
#![expect(clippy::print_stdout, reason = "this program talks to the person who called it")]

use std::process::ExitCode;

use clap::Parser;
use queen_sim_node::age::{AgeOptions, AgeReport, run_with_costs, scratch};

/// Simulate months of steady traffic, and check disk usage, memory and content
#[derive(Parser)]
#[command(bin_name = "cargo xtask age")]
struct Options {
    /// Simulated days
    #[arg(long, default_value_t = 180)]
    days: u32,
    /// Seed of the workload
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Run only the layouts whose name contains WORD
    #[arg(long, value_name = "WORD", default_value = "", hide_default_value = true)]
    only: String,
}

fn age(options: &Options) -> Result<bool, String> {
    println!("seed               {}", options.seed);
    let mut is_good = true;
    let layouts =
        [("a log per queue", None), ("one shared log", Some(1)), ("two shared logs", Some(2))];
    for (name, shards) in layouts.into_iter().filter(|(name, _)| name.contains(&options.only)) {
        let dir = scratch().map_err(|error| error.to_string())?;
        let dir_path = dir.path().to_owned();
        let one = AgeOptions { dir: dir_path, days: options.days, seed: options.seed, shards };
        let (report, periods) = run_with_costs(&one, &mut |day| {
            if day % 10 == 0 {
                println!("{name}: day {day}");
            }
        })?;
        print(name, options.days, &report);
        for (period, costs) in (1..).zip(periods) {
            let (read, written) = (costs.read_per_message, costs.written_per_message);
            println!(
                "  days to {:<3}      {read} bytes read and {written} written per message, {} files",
                period * 10,
                costs.files
            );
        }
        is_good &= report.violations.is_empty();
    }
    Ok(is_good)
}

fn main() -> ExitCode {
    queen_sim::exit_code("age", age(&Options::parse()))
}

fn print(name: &str, days: u32, report: &AgeReport) {
    let kib = |bytes: u64| bytes >> 10;
    let [files, rewrites, logs, sealed] = report.reclaimed;
    let share = |hundredths: u64| format!("{}.{:02}", hundredths / 100, hundredths % 100);
    println!("{name}, {days} days");
    println!("  pushed           {}", report.pushed);
    println!("  live             {} messages, {} KiB", report.live, kib(report.live_bytes));
    println!("  log files        {} KiB, {} at most", kib(report.log_bytes), report.files_max);
    println!(
        "  disk over live   {} at most, beside two files for each log",
        share(report.share_max)
    );
    println!(
        "  reclaimed        {files} files, {rewrites} rewritten, {logs} logs, {sealed} sealed early"
    );
    println!("  partitions       {}, then {} at most", report.partitions.0, report.partitions.1);
    let (before, most) = report.store_bytes;
    println!("  store            {} KiB, then {} at most", kib(before), kib(most));
    let (before, most) = report.anon_bytes;
    println!("  memory           {} KiB, then {} at most", kib(before), kib(most));
    println!("  restarts         {}, all to the same state", report.restarts);
    println!("  seconds          {:.1}", report.seconds);
    println!("  violations       {}", report.violations.len());
    for violation in &report.violations {
        println!("    {violation}");
    }
}
