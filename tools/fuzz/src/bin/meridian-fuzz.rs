//! Runs the target that `MERIDIAN_FUZZ_TARGET` names under libFuzzer.
//!
//! `cargo xtask fuzz` starts it. If `MERIDIAN_FUZZ_SEEDS` names a directory, it writes every target's seeds there
//! instead, and prints each target's fixed number of inputs.
#![no_main]

use std::fs;
use std::path::Path;
use std::process::exit;
use std::sync::OnceLock;

use libfuzzer_sys::fuzz_target;
use meridian_fuzz::{TARGETS, Target, targets};

static TARGET: OnceLock<&Target> = OnceLock::new();

fuzz_target!(init: choose(), |input: &[u8]| {
    if let Some(target) = TARGET.get() {
        (target.check)(input);
    }
});

fn choose() {
    if let Some(directory) = std::env::var_os("MERIDIAN_FUZZ_SEEDS") {
        let written = TARGETS.iter().try_for_each(|target| write_seeds(Path::new(&directory), target));
        exit(written.map_or_else(|error| complain(&error.to_string()), |()| 0));
    }
    let name = std::env::var("MERIDIAN_FUZZ_TARGET").unwrap_or_default();
    match targets::find(&name) {
        Some(target) => {
            let _ = TARGET.set(target);
        }
        None => exit(complain(&format!("there is no target {name:?}"))),
    }
}

fn complain(why: &str) -> i32 {
    eprintln!("{why}");
    2
}

fn write_seeds(directory: &Path, target: &Target) -> std::io::Result<()> {
    let directory = directory.join(target.name);
    fs::create_dir_all(&directory)?;
    for (seed, number) in (target.seeds)().into_iter().zip(0..) {
        fs::write(directory.join(format!("seed-{number:03}")), seed)?;
    }
    println!("{} {}", target.name, target.inputs);
    Ok(())
}
