//! The build script of every package whose binaries or tests link RocksDB.
//!
//! RocksDB is compiled from source unless `ROCKSDB_LIB_DIR` names a directory with an installed library. In that case
//! this checks the library's version, and lets the binaries find it at run time without `LD_LIBRARY_PATH`.

use std::path::Path;
use std::{env, fs};

/// The RocksDB release that the `rocksdb` crate's bindings are generated from.
const VERSION: &str = "11.8.1";

fn main() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo::rerun-if-env-changed=ROCKSDB_STATIC");
    let Some(directory) = env::var_os("ROCKSDB_LIB_DIR") else { return };
    if env::var_os("ROCKSDB_STATIC").is_some() {
        return;
    }
    let directory = Path::new(&directory);
    let names = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let mut names = names.map(|name| name.to_string_lossy().into_owned());
    if directory.is_absolute() && names.any(|name| name.starts_with("librocksdb") && name.contains(VERSION)) {
        println!("cargo::rustc-link-arg=-Wl,-rpath,{}", directory.display());
    } else {
        println!(
            "cargo::error=ROCKSDB_LIB_DIR must be the absolute path of a directory with the shared library of \
             RocksDB {VERSION}, and {} is not; unset it to build RocksDB from source",
            directory.display()
        );
    }
}
