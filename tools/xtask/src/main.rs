//! Development tasks: `cargo xtask check`, `codegen`, `fuzz`, `tidy` and `verify`.

mod check;
mod codegen;
mod fuzz;
mod nested;
mod tidy;
mod verify;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(about = "Development tasks of the Meridian workspace")]
struct Args {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Lint and test the named packages, or those with uncommitted changes.
    Check(check::Args),
    /// Generate Rust from the .proto files, or check that the committed code is up to date.
    Codegen {
        /// Change nothing; fail if anything would change.
        #[arg(long)]
        check: bool,
    },
    /// Check the repository rules that the compiler and clippy do not cover.
    Tidy,
    /// Fuzz every decoder with a fixed number of inputs, or one decoder for a given time.
    Fuzz(fuzz::Args),
    /// Run the suite, stage by stage, and print each stage's time and budget.
    Verify(verify::Args),
}

fn main() -> ExitCode {
    let done: Result<()> = match Args::parse().task {
        Task::Check(args) => check::run(&args),
        Task::Codegen { check } => codegen::run(check),
        Task::Tidy => tidy::run(),
        Task::Fuzz(args) => fuzz::run(&args),
        Task::Verify(args) => verify::run(&args),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}
