//! System calls: preparing a child between fork and exec, signals, and forced shutdown of a filesystem.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use rustix::process::{
    Pid, Signal, geteuid, kill_process, kill_process_group, set_parent_process_death_signal,
};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// `_IOR('X', 125, u32)`: shut a filesystem down. ext4 and XFS know it.
const FS_IOC_SHUTDOWN: libc::c_ulong = 0x8004_587d;
/// Nothing that is still in memory is written, not even the journal: what a power loss does.
const SHUTDOWN_NO_LOG_FLUSH: u32 = 2;

/// Makes the child enter `netns` and, if `dies_with_us`, die with the thread that spawned it.
pub(crate) fn tie(command: &mut Command, netns: Option<File>, dies_with_us: bool) {
    let prepare = move || -> io::Result<()> {
        if dies_with_us {
            set_parent_process_death_signal(Some(Signal::KILL))?;
        }
        if let Some(netns) = &netns {
            move_into_link_name_space(netns.as_fd(), Some(LinkNameSpaceType::Network))?;
        }
        Ok(())
    };
    // SAFETY: the closure makes two async-signal-safe system calls and neither allocates nor locks.
    unsafe { command.pre_exec(prepare) };
}

/// Sends a signal to one process.
pub(crate) fn signal(pid: u32, signal: Signal) -> io::Result<()> {
    Ok(kill_process(child_pid(pid)?, signal)?)
}

/// Kills a process that leads a group, and the whole group.
pub(crate) fn kill_group(leader: u32) -> io::Result<()> {
    Ok(kill_process_group(child_pid(leader)?, Signal::KILL)?)
}

/// Rejects 0 and 1, with which `kill` would signal this process's group, init or every process.
fn child_pid(pid: u32) -> io::Result<Pid> {
    let pid = i32::try_from(pid).ok().filter(|pid| *pid > 1).and_then(Pid::from_raw);
    pid.ok_or_else(|| io::Error::from(io::ErrorKind::InvalidInput))
}

/// Cuts the power of the filesystem mounted here: from now on every write fails and nothing in memory is kept.
pub(crate) fn cut_power(mountpoint: &Path) -> io::Result<()> {
    let directory = File::open(mountpoint)?;
    let how = SHUTDOWN_NO_LOG_FLUSH;
    // SAFETY: the descriptor is open and the argument points to a u32 that outlives the call, as this ioctl wants.
    match unsafe { libc::ioctl(directory.as_raw_fd(), FS_IOC_SHUTDOWN, &raw const how) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Whether this process is root.
pub(crate) fn is_root() -> bool {
    geteuid().is_root()
}
