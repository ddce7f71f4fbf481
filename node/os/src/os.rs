//! Safe wrappers for system calls that the standard library does not offer. This is the only module of the
//! workspace with `unsafe` code.

#![allow(unsafe_code)]

use std::ffi::CString;
use std::io::{self, IoSlice};
use std::net::TcpStream;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

/// The maximum number of buffers in one `pwritev` call (`IOV_MAX` on Linux).
const IO_SLICES_MAX: usize = 1024;

/// Writes `parts` at `position` without moving the file's cursor (`pwritev`). Returns the number of bytes
/// written, which may be fewer than `parts` contain. Buffers beyond the first `IO_SLICES_MAX` are not written.
pub fn write_vectored_at(fd: BorrowedFd<'_>, parts: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
    let position = checked_offset(position)?;
    let count = parts.len().min(IO_SLICES_MAX) as libc::c_int;
    // SAFETY: `IoSlice` is ABI-compatible with `iovec`; `parts` outlives the call and has at least `count`
    // elements.
    check_size(|| unsafe { libc::pwritev(fd.as_raw_fd(), parts.as_ptr().cast(), count, position) })
}

/// Whether `error` means that the kernel or the file system does not support the operation, as opposed to a
/// supported operation that failed.
pub fn is_unsupported(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EINVAL | libc::ENOSYS | libc::EOPNOTSUPP))
        || error.kind() == io::ErrorKind::Unsupported
}

/// Reads at `position` from the page cache only, without blocking (`RWF_NOWAIT`).
///
/// Returns `Ok(None)` if the read would wait for the device, and possibly at the end of the file. Fails with
/// [`io::ErrorKind::Unsupported`] if the file system does not support such reads.
#[cfg(target_os = "linux")]
pub fn read_cached_at(fd: BorrowedFd<'_>, buf: &mut [u8], position: u64) -> io::Result<Option<usize>> {
    let position = checked_offset(position)?;
    let part = libc::iovec { iov_base: buf.as_mut_ptr().cast(), iov_len: buf.len() };
    // SAFETY: the one `iovec` describes `buf`, which is exclusively borrowed for the call.
    let read = check_size(|| unsafe { libc::preadv2(fd.as_raw_fd(), &part, 1, position, libc::RWF_NOWAIT) });
    match read {
        // Linux 5.9 and 5.10 also return 0 for data that is not cached (preadv2(2), BUGS).
        Ok(0) if !buf.is_empty() => Ok(None),
        Ok(n) => Ok(Some(n)),
        Err(e) if e.kind() == io::ErrorKind::WouldBlock => Ok(None),
        Err(e) if is_unsupported(&e) => Err(io::ErrorKind::Unsupported.into()),
        Err(e) => Err(e),
    }
}

/// Fails with `Unsupported`, because only Linux can restrict a read to the page cache.
#[cfg(not(target_os = "linux"))]
pub fn read_cached_at(_fd: BorrowedFd<'_>, _buf: &mut [u8], _position: u64) -> io::Result<Option<usize>> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Disables the kernel's readahead for this file descriptor (`POSIX_FADV_RANDOM`).
#[cfg(target_os = "linux")]
pub fn disable_readahead(fd: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: takes integers only.
    check_fadvise(|| unsafe { libc::posix_fadvise(fd.as_raw_fd(), 0, 0, libc::POSIX_FADV_RANDOM) })
}

/// Starts reading a range of a file into the page cache, and returns without waiting (`POSIX_FADV_WILLNEED`).
#[cfg(target_os = "linux")]
pub fn start_readahead(fd: BorrowedFd<'_>, from: u64, len: u64) -> io::Result<()> {
    let from = checked_offset(from)?;
    let len = checked_offset(len)?;
    // SAFETY: takes integers only.
    check_fadvise(|| unsafe { libc::posix_fadvise(fd.as_raw_fd(), from, len, libc::POSIX_FADV_WILLNEED) })
}

/// Fails with `Unsupported`, because explicit readahead is implemented only on Linux.
#[cfg(not(target_os = "linux"))]
pub fn start_readahead(_fd: BorrowedFd<'_>, _from: u64, _len: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Evicts a range of a file from the page cache (`POSIX_FADV_DONTNEED`). Dirty pages stay cached.
#[cfg(target_os = "linux")]
pub fn evict_from_page_cache(fd: BorrowedFd<'_>, from: u64, len: u64) -> io::Result<()> {
    let (from, len) = (checked_offset(from)?, checked_offset(len)?);
    // SAFETY: takes integers only.
    check_fadvise(|| unsafe { libc::posix_fadvise(fd.as_raw_fd(), from, len, libc::POSIX_FADV_DONTNEED) })
}

/// Runs a `posix_fadvise` call and converts its result. That function returns the error number instead of
/// setting `errno`.
#[cfg(target_os = "linux")]
fn check_fadvise(call: impl FnOnce() -> libc::c_int) -> io::Result<()> {
    match call() {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(error)),
    }
}

/// Fails with `Unsupported`, because disabling readahead is implemented only on Linux.
#[cfg(not(target_os = "linux"))]
pub fn disable_readahead(_fd: BorrowedFd<'_>) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Fails with `Unsupported`, because eviction from the page cache is implemented only on Linux.
#[cfg(not(target_os = "linux"))]
pub fn evict_from_page_cache(_fd: BorrowedFd<'_>, _from: u64, _len: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Reserves disk blocks for `len` bytes of a file from position `from`, without changing the file's length
/// (`fallocate`).
#[cfg(target_os = "linux")]
pub fn preallocate(fd: BorrowedFd<'_>, from: u64, len: u64) -> io::Result<()> {
    let (from, len) = (checked_offset(from)?, checked_offset(len)?);
    // SAFETY: takes integers only.
    check(|| unsafe { libc::fallocate(fd.as_raw_fd(), libc::FALLOC_FL_KEEP_SIZE, from, len) })
}

/// Fails with `Unsupported`, because reserving blocks without changing the file's length is implemented only on
/// Linux.
#[cfg(not(target_os = "linux"))]
pub fn preallocate(_fd: BorrowedFd<'_>, _from: u64, _len: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns the size of a memory page in bytes.
pub fn page_bytes() -> u64 {
    // SAFETY: takes an integer only.
    u64::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(4096)
}

/// Starts writing a range of dirty pages to the device, and returns without waiting. This does not make the
/// data durable.
#[cfg(target_os = "linux")]
pub fn start_writeback(fd: BorrowedFd<'_>, from: u64, len: u64) -> io::Result<()> {
    let (from, len) = (checked_offset(from)?, checked_offset(len)?);
    // SAFETY: takes integers only.
    check(|| unsafe { libc::sync_file_range(fd.as_raw_fd(), from, len, libc::SYNC_FILE_RANGE_WRITE) })
}

/// Does nothing. Early writeback is only a hint, and is implemented only on Linux.
#[cfg(not(target_os = "linux"))]
pub fn start_writeback(_fd: BorrowedFd<'_>, _from: u64, _len: u64) -> io::Result<()> {
    Ok(())
}

/// Atomically swaps the names of two files (`RENAME_EXCHANGE`).
#[cfg(target_os = "linux")]
pub fn exchange_names(one: &Path, other: &Path) -> io::Result<()> {
    let (one, other) =
        (CString::new(one.as_os_str().as_bytes())?, CString::new(other.as_os_str().as_bytes())?);
    let cwd = libc::AT_FDCWD;
    // SAFETY: both names are NUL-terminated and live.
    check(|| unsafe { libc::renameat2(cwd, one.as_ptr(), cwd, other.as_ptr(), libc::RENAME_EXCHANGE) })
}

/// Fails with `Unsupported`, because the atomic swap is implemented only on Linux. The caller then renames one
/// file over the other.
#[cfg(not(target_os = "linux"))]
pub fn exchange_names(_one: &Path, _other: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Acquires an exclusive advisory lock on an open file, or fails immediately with `WouldBlock`. Closing the
/// descriptor releases the lock.
pub fn lock_exclusive(fd: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: takes integers only.
    check(|| unsafe { libc::flock(fd.as_raw_fd(), libc::LOCK_EX | libc::LOCK_NB) })
}

/// The capacity of a file system, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct FileSystemSpace {
    pub total: u64,
    pub free: u64,
    /// The part of `free` that an unprivileged process can use.
    pub available: u64,
}

/// Returns the capacity of the file system that contains `path`.
pub fn file_system_space(path: &Path) -> io::Result<FileSystemSpace> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let mut stat = std::mem::MaybeUninit::<libc::statvfs>::uninit();
    // SAFETY: `path` is NUL-terminated and `stat` is valid for writes.
    check(|| unsafe { libc::statvfs(path.as_ptr(), stat.as_mut_ptr()) })?;
    // SAFETY: the call succeeded, so it filled `stat`.
    let stat = unsafe { stat.assume_init() };
    #[allow(clippy::unnecessary_cast)] // the fields' widths differ between platforms
    Ok(FileSystemSpace {
        total: (stat.f_blocks as u64).saturating_mul(stat.f_frsize as u64),
        free: (stat.f_bfree as u64).saturating_mul(stat.f_frsize as u64),
        available: (stat.f_bavail as u64).saturating_mul(stat.f_frsize as u64),
    })
}

/// Whether `path` is on tmpfs, or would be created there. A sync succeeds on tmpfs, but makes nothing durable.
#[cfg(target_os = "linux")]
pub fn is_in_memory(path: &Path) -> bool {
    let file_system_type = |path: &Path| {
        let path = CString::new(path.as_os_str().as_bytes()).ok()?;
        let mut stat = std::mem::MaybeUninit::<libc::statfs>::uninit();
        // SAFETY: `path` is NUL-terminated and `stat` is valid for writes.
        check(|| unsafe { libc::statfs(path.as_ptr(), stat.as_mut_ptr()) }).ok()?;
        // SAFETY: the call succeeded, so it filled `stat`.
        Some(unsafe { stat.assume_init() }.f_type)
    };
    // The field's type differs between C libraries.
    Path::new(".").join(path).ancestors().find_map(file_system_type).map(i128::from)
        == Some(libc::TMPFS_MAGIC.into())
}

/// Returns `false`, because the file system's type is looked up only on Linux.
#[cfg(not(target_os = "linux"))]
pub const fn is_in_memory(_path: &Path) -> bool {
    false
}

/// Splits a device id into its major and minor numbers.
#[cfg(target_os = "linux")]
pub const fn device_numbers(device: u64) -> (u32, u32) {
    (libc::major(device), libc::minor(device))
}

/// Returns `(0, 0)`, because device numbers are looked up only on Linux.
#[cfg(not(target_os = "linux"))]
pub const fn device_numbers(_device: u64) -> (u32, u32) {
    (0, 0)
}

/// Returns an id of the mount that contains `path`. The kernel does not reuse the id until it reboots. Returns
/// `None` before Linux 6.8 (statx(2)), or if the call fails.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub fn unique_mount_id(path: &Path) -> Option<u64> {
    let path = CString::new(path.as_os_str().as_bytes()).ok()?;
    let requested_mask = libc::STATX_MNT_ID_UNIQUE;
    // SAFETY: `statx` consists of integers, so all zeros is a valid value.
    let mut status: libc::statx = unsafe { std::mem::zeroed() };
    // SAFETY: `path` is NUL-terminated and `status` is valid for writes.
    check(|| unsafe { libc::statx(libc::AT_FDCWD, path.as_ptr(), 0, requested_mask, &raw mut status) })
        .ok()?;
    // An older kernel returns a reusable mount id in the same field.
    (status.stx_mask & requested_mask != 0).then_some(status.stx_mnt_id)
}

/// Returns `None`, because unique mount ids are available only on Linux with glibc.
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub fn unique_mount_id(_path: &Path) -> Option<u64> {
    None
}

/// The maximum number of open files on macOS when the hard limit is unlimited: `OPEN_MAX`, see its
/// setrlimit(2).
const MACOS_OPEN_MAX: libc::rlim_t = 10_240;

/// Raises this process's soft limit on open files to the hard limit, or to at most `MACOS_OPEN_MAX` if the
/// system rejects that. Returns the resulting limit, which is unchanged if both attempts fail.
pub fn raise_open_files_limit() -> io::Result<u64> {
    let limit = open_files_limit()?;
    raise_soft_limit(&limit, |soft_limit| {
        let raised = libc::rlimit { rlim_cur: soft_limit, rlim_max: limit.rlim_max };
        // SAFETY: `raised` is a valid `rlimit`.
        check(|| unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raised) }).is_ok()
    });
    #[allow(clippy::unnecessary_cast)] // `rlim_t` is not u64 everywhere
    Ok(open_files_limit()?.rlim_cur as u64)
}

/// Raises the soft limit on open files by calling `set` with the hard limit. If `set` returns false, tries
/// again with at most `MACOS_OPEN_MAX`. Never lowers the soft limit.
///
/// The first attempt can fail because macOS rejects an unlimited value, and Linux rejects a hard limit above
/// `fs.nr_open` if that was lowered later.
fn raise_soft_limit(limit: &libc::rlimit, mut set: impl FnMut(libc::rlim_t) -> bool) {
    for soft_limit in [limit.rlim_max, MACOS_OPEN_MAX.min(limit.rlim_max)] {
        if limit.rlim_cur >= soft_limit || set(soft_limit) {
            return;
        }
    }
}

fn open_files_limit() -> io::Result<libc::rlimit> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: `limit` is valid for writes.
    check(|| unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) })?;
    Ok(limit)
}

/// Whether this process ignores `signal`: it was started with the signal ignored, as `nohup` does with SIGHUP,
/// and has not installed a handler since.
pub fn is_signal_ignored(signal: libc::c_int) -> bool {
    let mut action = std::mem::MaybeUninit::<libc::sigaction>::uninit();
    // SAFETY: the null pointer leaves the disposition unchanged, and `action` is valid for writes.
    let result = check(|| unsafe { libc::sigaction(signal, std::ptr::null(), action.as_mut_ptr()) });
    // SAFETY: the call succeeded, so it filled `action`.
    result.is_ok() && unsafe { action.assume_init() }.sa_sigaction == libc::SIG_IGN
}

/// Terminates this process as if it had installed no handler for `signal`.
pub fn terminate_by_signal(signal: libc::c_int) -> ! {
    // SAFETY: neither call takes a pointer, and `SIG_DFL` is a valid disposition.
    unsafe {
        libc::signal(signal, libc::SIG_DFL);
        libc::raise(signal);
    }
    // The first process of a container survives a signal without a handler. Shells report a signal with this code.
    std::process::exit(128 + signal)
}

/// Whether this process is the leader of its process group, as it is when an interactive shell, `setsid` or a
/// service manager starts it.
pub fn is_process_group_leader() -> bool {
    // SAFETY: takes no arguments and cannot fail.
    let group = unsafe { libc::getpgrp() };
    u32::try_from(group).is_ok_and(|group| group == std::process::id())
}

/// Reaps one exited child process without blocking, and returns whether there was one. A process that waits for
/// its own children elsewhere must not call this function.
pub fn reap_child() -> bool {
    // SAFETY: `waitpid` accepts a null pointer for the exit status.
    check_size(|| unsafe { libc::waitpid(-1, std::ptr::null_mut(), libc::WNOHANG) as isize })
        .is_ok_and(|pid| pid > 0)
}

/// Whether the reader has closed a pipe or socket that this process writes to.
pub fn has_lost_reader(fd: BorrowedFd<'_>) -> bool {
    // macOS reports nothing unless an event is requested. It then reports POLLHUP, as Linux does for a socket;
    // for a pipe, Linux reports POLLERR.
    let mut poll_fd = libc::pollfd { fd: fd.as_raw_fd(), events: libc::POLLOUT, revents: 0 };
    // SAFETY: `poll_fd` is one live `pollfd`.
    check_size(|| unsafe { libc::poll(&mut poll_fd, 1, 0) as isize }).is_ok()
        && poll_fd.revents & (libc::POLLERR | libc::POLLHUP) != 0
}

/// Whether a pipe contains bytes that its reader has not read yet. Returns false on systems that do not report
/// this to the writer.
pub fn has_unread_bytes(pipe: BorrowedFd<'_>) -> bool {
    let mut bytes: libc::c_int = 0;
    // SAFETY: FIONREAD writes one `c_int`.
    check(|| unsafe { libc::ioctl(pipe.as_raw_fd(), libc::FIONREAD, &mut bytes) }).is_ok() && bytes > 0
}

/// If standard output is closed, puts a read-only descriptor in its place, so that writes fail with `EBADF`.
///
/// This must run before `main`. Rust's runtime would otherwise open a writable `/dev/null`, and `consume` would
/// commit records that it has not printed.
pub extern "C" fn keep_closed_stdout_unwritable() {
    // SAFETY: the path is a C string, and no other code owns the descriptors that this opens.
    unsafe {
        if libc::fcntl(libc::STDOUT_FILENO, libc::F_GETFD) != -1 {
            return;
        }
        let null = libc::open(c"/dev/null".as_ptr(), libc::O_RDONLY);
        // `open` returns the lowest free descriptor, which is 0 if standard input is closed too.
        if null == libc::STDIN_FILENO {
            libc::dup2(null, libc::STDOUT_FILENO);
        }
    }
}

/// Returns the effective user id of this process.
pub fn user_id() -> u32 {
    // SAFETY: takes no arguments and cannot fail.
    unsafe { libc::geteuid() }
}

/// A Unix signal to send to another process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessSignal {
    /// SIGTERM: requests a graceful shutdown.
    Terminate,
    /// SIGKILL: ends the process immediately.
    Kill,
    /// SIGSTOP: suspends the process until it receives SIGCONT.
    Stop,
    /// SIGCONT: resumes a suspended process.
    Continue,
}

impl ProcessSignal {
    const fn number(self) -> libc::c_int {
        match self {
            Self::Terminate => libc::SIGTERM,
            Self::Kill => libc::SIGKILL,
            Self::Stop => libc::SIGSTOP,
            Self::Continue => libc::SIGCONT,
        }
    }
}

/// Sends a signal to a single process. Fails with `InvalidInput` for a `pid` of 0 or 1, or above `i32::MAX`, so
/// that the signal never reaches a process group, all processes or the init process.
pub fn signal(pid: u32, signal: ProcessSignal) -> io::Result<()> {
    let pid = checked_pid(pid)?;
    // SAFETY: takes integers only.
    check(|| unsafe { libc::kill(pid, signal.number()) })
}

/// Sends a signal to the process group whose leader has the pid `leader`.
pub fn signal_group(leader: u32, signal: ProcessSignal) -> io::Result<()> {
    let group = checked_pid(leader)?;
    // SAFETY: takes integers only.
    check(|| unsafe { libc::killpg(group, signal.number()) })
}

/// Converts `pid` to a `pid_t`, and fails with `InvalidInput` unless the result is above 1. To `kill` and
/// `killpg`, the values 0, 1 and negative numbers can mean the caller's own group, another group or all
/// processes.
fn checked_pid(pid: u32) -> io::Result<libc::pid_t> {
    let pid = libc::pid_t::try_from(pid).ok().filter(|pid| *pid > 1);
    pid.ok_or_else(|| io::ErrorKind::InvalidInput.into())
}

/// Creates an anonymous in-memory file (`memfd_create`), which needs no directory or disk space. The file is
/// freed when its last descriptor closes.
#[cfg(target_os = "linux")]
pub fn memory_file() -> io::Result<std::fs::File> {
    use std::os::fd::OwnedFd;
    // SAFETY: the name is NUL-terminated and live.
    let fd = unsafe { libc::memfd_create(c"highwater".as_ptr(), libc::MFD_CLOEXEC) };
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call succeeded, so the descriptor is open and has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) }.into())
}

/// Fails with `Unsupported`, because anonymous in-memory files are implemented only on Linux.
#[cfg(not(target_os = "linux"))]
pub fn memory_file() -> io::Result<std::fs::File> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns the CPU time that this process has used so far, in user and system mode together.
pub fn cpu_time() -> io::Result<Duration> {
    let mut usage = std::mem::MaybeUninit::<libc::rusage>::uninit();
    // SAFETY: `usage` is valid for writes.
    check(|| unsafe { libc::getrusage(libc::RUSAGE_SELF, usage.as_mut_ptr()) })?;
    // SAFETY: the call succeeded, so it filled `usage`.
    let usage = unsafe { usage.assume_init() };
    let to_duration = |time: libc::timeval| {
        let seconds = Duration::from_secs(u64::try_from(time.tv_sec).unwrap_or(0));
        seconds + Duration::from_micros(u64::try_from(time.tv_usec).unwrap_or(0))
    };
    Ok(to_duration(usage.ru_utime) + to_duration(usage.ru_stime))
}

/// Requests scheduler time slices of the given length for the calling thread. Since Linux 6.12, a thread with
/// shorter slices runs sooner after it wakes, without receiving more CPU time overall
/// (Documentation/scheduler/sched-eevdf.rst). Older kernels accept the call and ignore it. Does nothing if the
/// thread's scheduling policy is not the default, `SCHED_OTHER`.
#[cfg(target_os = "linux")]
pub fn request_time_slice(slice: Duration) -> io::Result<()> {
    let mut attributes = scheduling_attributes()?;
    // Respect a different scheduling policy that the operator chose for the process.
    if attributes.sched_policy != libc::SCHED_OTHER as u32 {
        return Ok(());
    }
    attributes.sched_runtime = u64::try_from(slice.as_nanos()).unwrap_or(u64::MAX);
    // SAFETY: `attributes` is live, and the kernel has written its size into it.
    check_size(|| unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) as isize })
        .map(drop)
}

/// Whether a seccomp filter would kill the process if it called [`request_time_slice`], as systemd's
/// `SystemCallFilter=~@resources` does. A filter cannot be queried, so if one is installed, a forked child
/// tries the call. Also returns true if that child cannot be forked or waited for.
#[cfg(target_os = "linux")]
pub fn is_time_slice_request_fatal() -> bool {
    let status = std::fs::read_to_string("/proc/thread-self/status").unwrap_or_default();
    if status.lines().any(|line| line.split_whitespace().eq(["Seccomp:", "0"])) {
        return false;
    }
    // SAFETY: the child makes only system calls, allocates nothing, and ends without running any handler.
    let child = unsafe { libc::fork() };
    if child == 0 {
        // SAFETY: takes integers only. The call prevents a core dump if the filter kills the child.
        unsafe { libc::prctl(libc::PR_SET_DUMPABLE, 0, 0, 0, 0) };
        let _ = request_time_slice(Duration::from_millis(1));
        // SAFETY: ends the child immediately.
        unsafe { libc::_exit(0) };
    }
    let mut status = 0;
    // SAFETY: `status` is a live variable.
    let has_ended = child > 0 && check(|| unsafe { libc::waitpid(child, &raw mut status, 0) }).is_ok();
    !(has_ended && libc::WIFEXITED(status))
}

/// Returns false, because time slices are requested only on Linux.
#[cfg(not(target_os = "linux"))]
pub fn is_time_slice_request_fatal() -> bool {
    false
}

/// Restricts the host lookups of a statically linked program to `/etc/hosts` and DNS, which are built into
/// glibc. Every other module in `nsswitch.conf` is a shared library, and one with thread-local data crashes a
/// static program. Call this function before any lookup.
pub fn disable_nss_modules_if_static() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        unsafe extern "C" {
            /// Overrides the services that `nsswitch.conf` lists for a database. Declared in glibc's `nss.h`.
            fn __nss_configure_lookup(
                database: *const libc::c_char,
                services: *const libc::c_char,
            ) -> libc::c_int;
        }
        // SAFETY: takes an integer only. `AT_BASE` is the address of the dynamic loader, or 0 in a static
        // program.
        let has_loader = unsafe { libc::getauxval(libc::AT_BASE) } != 0;
        if !has_loader {
            // SAFETY: both strings are NUL-terminated. If the call fails, `nsswitch.conf` still applies.
            unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
        }
    }
}

/// Returns the scheduling attributes of the calling thread.
#[cfg(target_os = "linux")]
fn scheduling_attributes() -> io::Result<libc::sched_attr> {
    // SAFETY: `sched_attr` consists of integers, so all zeros is a valid value.
    let mut attributes: libc::sched_attr = unsafe { std::mem::zeroed() };
    let size = size_of::<libc::sched_attr>();
    // SAFETY: `attributes` is valid for writes of `size` bytes.
    check_size(|| unsafe {
        libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, size, 0) as isize
    })?;
    Ok(attributes)
}

/// Does nothing, because a thread can choose the length of its time slices only on Linux.
#[cfg(not(target_os = "linux"))]
pub fn request_time_slice(_slice: Duration) -> io::Result<()> {
    Ok(())
}

/// Copies bytes from a file to a socket inside the kernel (`sendfile`), and returns the number of bytes sent.
/// Fails with `WouldBlock` if the socket's buffer is full.
#[cfg(target_os = "linux")]
pub fn send_file(socket: BorrowedFd<'_>, file: BorrowedFd<'_>, from: u64, len: usize) -> io::Result<usize> {
    let mut from = checked_offset(from)?;
    // SAFETY: `from` is a live variable that the call may advance.
    check_size(|| unsafe { libc::sendfile(socket.as_raw_fd(), file.as_raw_fd(), &mut from, len) })
}

/// Writes to a socket with `MSG_MORE`: the kernel waits for the next write before it sends a partial packet.
/// Fails with `WouldBlock` if the socket's buffer is full.
#[cfg(target_os = "linux")]
pub fn send_before_more(socket: BorrowedFd<'_>, bytes: &[u8]) -> io::Result<usize> {
    let flags = libc::MSG_MORE | libc::MSG_NOSIGNAL;
    // SAFETY: `bytes` is live and has the length given.
    check_size(|| unsafe { libc::send(socket.as_raw_fd(), bytes.as_ptr().cast(), bytes.len(), flags) })
}

/// Fails with `Unsupported`, because `sendfile` is used only on Linux. Callers read the file and write its
/// bytes instead.
#[cfg(not(target_os = "linux"))]
pub fn send_file(
    _socket: BorrowedFd<'_>,
    _file: BorrowedFd<'_>,
    _from: u64,
    _len: usize,
) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Fails with `Unsupported`, because `MSG_MORE` exists only on Linux.
#[cfg(not(target_os = "linux"))]
pub fn send_before_more(_socket: BorrowedFd<'_>, _bytes: &[u8]) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns a new handle to the socket with the number `descriptor`, which another thread owns. That thread may
/// have closed the socket and reused the number, so the caller must check which socket it has received.
pub(crate) fn duplicate_socket(descriptor: RawFd) -> io::Result<TcpStream> {
    // SAFETY: takes integers only, and fails if `descriptor` is closed.
    let duplicate = check_size(|| unsafe { libc::fcntl(descriptor, libc::F_DUPFD_CLOEXEC, 0) } as isize)?;
    // SAFETY: the descriptor is new, so nothing else owns it.
    Ok(unsafe { TcpStream::from_raw_fd(duplicate as RawFd) })
}

fn checked_offset(value: u64) -> io::Result<libc::off_t> {
    libc::off_t::try_from(value).map_err(|_| io::ErrorKind::InvalidInput.into())
}

fn check(mut call: impl FnMut() -> libc::c_int) -> io::Result<()> {
    check_size(|| call() as isize).map(|_| ())
}

/// Runs a system call, retries it if a signal interrupts it, and converts a negative result into the error in
/// `errno`.
fn check_size(mut call: impl FnMut() -> isize) -> io::Result<usize> {
    loop {
        match usize::try_from(call()) {
            Ok(n) => return Ok(n),
            Err(_) => {
                let error = io::Error::last_os_error();
                if error.kind() != io::ErrorKind::Interrupted {
                    return Err(error);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn requesting_a_time_slice_preserves_the_priority() {
        // SAFETY: takes an integer only. On Linux it affects only the calling thread.
        let nice = unsafe { libc::nice(1) };
        let before = scheduling_attributes().unwrap();
        request_time_slice(Duration::from_micros(200)).unwrap();
        let after = scheduling_attributes().unwrap();
        assert_eq!((after.sched_nice, after.sched_policy), (nice, before.sched_policy));
        // A kernel without custom time slices reports 0.
        let has_slices = before.sched_runtime > 0 && before.sched_policy == libc::SCHED_OTHER as u32;
        assert_eq!(after.sched_runtime, if has_slices { 200_000 } else { before.sched_runtime });
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn detects_a_fatal_seccomp_filter_without_being_killed() {
        // A filter applies to the thread that installs it, and to that thread's children.
        let is_fatal_with = |forbidden: libc::c_long| {
            let filtered = move || {
                let instruction = |code: u32, jf, k| libc::sock_filter { code: code as u16, jt: 0, jf, k };
                let mut instructions = [
                    instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
                    instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 1, forbidden as u32),
                    instruction(libc::BPF_RET | libc::BPF_K, 0, libc::SECCOMP_RET_KILL_PROCESS),
                    instruction(libc::BPF_RET | libc::BPF_K, 0, libc::SECCOMP_RET_ALLOW),
                ];
                let program = libc::sock_fprog { len: 4, filter: instructions.as_mut_ptr() };
                // SAFETY: takes integers only.
                assert_eq!(unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) }, 0);
                // SAFETY: `program` and its instructions are live, and the kernel copies them.
                assert_eq!(
                    unsafe {
                        libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const program)
                    },
                    0
                );
                is_time_slice_request_fatal()
            };
            std::thread::spawn(filtered).join().unwrap()
        };
        assert!(is_fatal_with(libc::SYS_sched_setattr));
        assert!(!is_fatal_with(libc::SYS_reboot));
    }

    #[test]
    fn open_files_limit_falls_back_if_the_hard_limit_is_rejected() {
        let attempts = |rlim_cur, rlim_max, accepted: libc::rlim_t| {
            let mut attempts = Vec::new();
            raise_soft_limit(&libc::rlimit { rlim_cur, rlim_max }, |soft_limit| {
                attempts.push(soft_limit);
                soft_limit <= accepted
            });
            attempts
        };
        assert_eq!(attempts(1024, 524_288, 1 << 20), [524_288]);
        assert_eq!(attempts(256, libc::RLIM_INFINITY, 1 << 20), [libc::RLIM_INFINITY, 10_240]);
        assert_eq!(
            attempts(65_536, libc::RLIM_INFINITY, 1 << 20),
            [libc::RLIM_INFINITY],
            "the soft limit is already above the fallback"
        );
        assert!(attempts(4096, 4096, 0).is_empty());
    }
}
