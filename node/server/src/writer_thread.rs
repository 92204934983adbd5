//! Starts the node's storage writer, which is on the path of every message.

use std::io;

use meridian_storage::Writer;

/// The requested scheduler time slice in nanoseconds; this is the minimum that Linux grants.
#[cfg(target_os = "linux")]
const SLICE_NS: u64 = 100_000;

/// Starts the writer. With `on_thread`, it runs on a dedicated thread, and a second thread waits for disk syncs.
/// Otherwise it runs as a task, which suits only an engine that never blocks.
pub(crate) fn start(writer: Writer, on_thread: bool) -> io::Result<()> {
    if !on_thread {
        tokio::spawn(writer.run());
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let (writer, syncer) = writer.with_syncer();
    spawn("syncer", move || syncer.run())?;
    spawn("writer", move || runtime.block_on(writer.run()))
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let work = move || {
        #[cfg(target_os = "linux")]
        if let Err(error) = request_short_time_slice() {
            tracing::debug!(%error, "cannot request a short scheduler time slice for a storage thread");
        }
        work();
    };
    std::thread::Builder::new().name(name.into()).spawn(work)?;
    Ok(())
}

/// Requests a short time slice for the calling thread. The writer sleeps during every disk operation and should resume
/// immediately, and on busy CPUs the scheduler prefers threads with short slices. Kernels before 6.12 ignore the
/// request.
///
/// This uses raw system calls because `rustix` has no wrapper for `sched_getattr` or `sched_setattr`.
#[cfg(target_os = "linux")]
#[allow(unsafe_code)]
fn request_short_time_slice() -> io::Result<()> {
    const BYTES: u32 = size_of::<libc::sched_attr>() as u32;
    let check = |code: libc::c_long| if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) };
    // SAFETY: both calls affect only this thread and get a valid `sched_attr` of the stated size. All zeros is a valid
    // value of that type.
    unsafe {
        let mut attributes: libc::sched_attr = std::mem::zeroed();
        check(libc::syscall(libc::SYS_sched_getattr, 0, &mut attributes, BYTES, 0))?;
        attributes.sched_runtime = SLICE_NS;
        check(libc::syscall(libc::SYS_sched_setattr, 0, &attributes, 0))
    }
}
