//! `meridian bench floor`: measures this machine's disk, loopback and storage engine without a cluster.

mod disk;
mod loopback;
pub(crate) mod store;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use meridian_cli::GlobalArgs;
use meridian_cli::units::period;
use serde::Serialize;

use crate::failure::local;
use crate::table::Table;
use crate::{BenchError, OpenStore, table, units};
use disk::DiskFloor;
use loopback::LoopbackFloor;
use store::StoreFloor;

pub(crate) const EXAMPLES: &str = "\
Examples:
  meridian bench floor --data /var/lib/meridian            on the disk that nodes will use
  meridian bench floor --data . --paced 30MB               also measure synced writes at 30 MB/s

A temporary directory is created in --data and deleted afterwards. No cluster is needed.
Run this on an otherwise idle machine.";

/// Options of `bench floor`.
#[derive(Clone, Debug, Args)]
pub struct FloorArgs {
    /// A directory on the disk to measure
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Length of each measurement
    #[arg(long, default_value = "5s", value_name = "DURATION", value_parser = period)]
    duration: Duration,
    /// Size of one synced write of the storage engine; repeatable
    #[arg(long, default_values = ["128KiB", "512KiB", "1MiB"], value_name = "BYTES", value_parser = units::size)]
    batch: Vec<usize>,
    /// Also measure synced writes at this fixed rate, in bytes per second
    #[arg(long, value_name = "BYTES", value_parser = units::size)]
    paced: Option<usize>,
    /// Size of one write for --paced
    #[arg(long, default_value = "128KiB", value_name = "BYTES", value_parser = units::size)]
    paced_batch: usize,
    /// Length of the --paced measurement
    #[arg(long, default_value = "30s", value_name = "DURATION", value_parser = period)]
    paced_duration: Duration,
}

/// The report of `bench floor`.
#[derive(Debug, Serialize)]
struct FloorReport {
    disk: DiskFloor,
    loopback: LoopbackFloor,
    /// Results at the maximum rate, one per write size.
    store: Vec<StoreFloor>,
    paced: Option<StoreFloor>,
}

/// A temporary directory that is removed on drop.
struct Scratch(PathBuf);

impl Scratch {
    fn below(data: &Path) -> Result<Self, BenchError> {
        let directory = data.join(format!("bench-floor-{}", std::process::id()));
        std::fs::create_dir_all(&directory).map_err(local(&format!("create {}", directory.display())))?;
        Ok(Self(directory))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // If removal fails, the directory stays; its name contains the id of this process.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

pub(crate) async fn run(
    args: FloorArgs,
    global: &GlobalArgs,
    open_store: OpenStore,
) -> Result<(), BenchError> {
    let loopback = loopback::measure(args.duration).await?;
    let measured = tokio::task::spawn_blocking(move || -> Result<_, BenchError> {
        let scratch = Scratch::below(&args.data)?;
        let disk = disk::measure(&scratch.0, args.duration)?;
        let mut store = Vec::new();
        for (number, batch) in args.batch.iter().enumerate() {
            let directory = scratch.0.join(format!("store-{number}"));
            store.push(store::fastest(open_store, &directory, *batch, args.duration)?);
        }
        let directory = scratch.0.join("store-paced");
        let paced = args
            .paced
            .map(|rate| store::paced(open_store, &directory, args.paced_batch, rate, args.paced_duration));
        Ok((disk, store, paced.transpose()?))
    });
    let (disk, store, paced) = measured.await.map_err(|error| BenchError::Local(error.to_string()))??;
    let report = FloorReport { disk, loopback, store, paced };
    table::print(global.output, &report.table(), &report)
}

impl FloorReport {
    fn table(&self) -> Table {
        let mut table = Table::default();
        table.row("4 KiB appended, fdatasync", self.disk.append_sync.summary());
        table.row("4 KiB overwritten, fdatasync", self.disk.overwrite_sync.summary());
        table.row("sequential write, 1 MiB each", format!("{:.0} MB/s", self.disk.write_mb_per_s));
        table.row("loopback gRPC round trip", self.loopback.round_trip.summary());
        table.row("loopback gRPC stream", format!("{:.0} MB/s", self.loopback.stream_mb_per_s));
        for store in self.store.iter().chain(&self.paced) {
            let how = if store.asked_mb_per_s.is_some() { ", fixed rate" } else { "" };
            table.row(
                format!("storage engine, synced {} KiB{how}", store.batch_bytes / 1024),
                format!("{:.1} MB/s  {}", store.mb_per_s, store.latency.summary()),
            );
        }
        table
    }
}
