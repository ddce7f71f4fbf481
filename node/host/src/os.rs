//! System calls that the standard library does not offer. The only `unsafe` of the workspace.

#![allow(unsafe_code)]

use std::ffi::CString;
use std::io::{self, IoSlice};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

/// Most buffers that one `pwritev` may take (`IOV_MAX` on Linux).
const IO_SLICES_MAX: usize = 1024;

/// Writes some of `parts` at `position` without moving the file's cursor; answers how many bytes were taken.
pub fn write_vectored_at(fd: BorrowedFd<'_>, parts: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
    let position = offset(position)?;
    let count = parts.len().min(IO_SLICES_MAX) as libc::c_int;
    // SAFETY: `IoSlice` is ABI-compatible with `iovec`; `parts` outlives the call and has at least `count` of them.
    check_size(|| unsafe { libc::pwritev(fd.as_raw_fd(), parts.as_ptr().cast(), count, position) })
}

/// Whether an error says that the kernel or the file system does not do such a thing at all, as opposed to having failed.
pub fn is_refusal(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EINVAL | libc::ENOSYS | libc::EOPNOTSUPP))
        || error.kind() == io::ErrorKind::Unsupported
}

/// Reads at `position` only what the page cache holds: `Ok(None)` means that the read would wait for the device, or
/// perhaps that the file ends there; an error of the kind [`io::ErrorKind::Unsupported`] that the file system cannot tell.
#[cfg(target_os = "linux")]
pub fn read_cached_at(fd: BorrowedFd<'_>, buf: &mut [u8], position: u64) -> io::Result<Option<usize>> {
    let position = offset(position)?;
    let part = libc::iovec { iov_base: buf.as_mut_ptr().cast(), iov_len: buf.len() };
    // SAFETY: the one `iovec` describes `buf`, which is exclusively borrowed for the call.
    let read = check_size(|| unsafe { libc::preadv2(fd.as_raw_fd(), &part, 1, position, libc::RWF_NOWAIT) });
    match read {
        // Linux 5.9 and 5.10 answer 0 for what is not in memory, too (preadv2(2), BUGS).
        Ok(0) if !buf.is_empty() => Ok(None),
        Ok(n) => Ok(Some(n)),
        Err(e) if e.kind() == io::ErrorKind::WouldBlock => Ok(None),
        Err(e) if is_refusal(&e) => Err(io::ErrorKind::Unsupported.into()),
        Err(e) => Err(e),
    }
}

/// Reads at `position` only what the page cache holds. Elsewhere than on Linux nobody can tell.
#[cfg(not(target_os = "linux"))]
pub fn read_cached_at(_fd: BorrowedFd<'_>, _buf: &mut [u8], _position: u64) -> io::Result<Option<usize>> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Tells the kernel to read no more of a file by this descriptor than it is asked for.
#[cfg(target_os = "linux")]
pub fn read_no_further(fd: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: takes integers only.
    advise(|| unsafe { libc::posix_fadvise(fd.as_raw_fd(), 0, 0, libc::POSIX_FADV_RANDOM) })
}

/// Takes a range of a file out of the page cache, as far as it is on the device.
#[cfg(target_os = "linux")]
pub fn forget_cached(fd: BorrowedFd<'_>, from: u64, len: u64) -> io::Result<()> {
    let (from, len) = (offset(from)?, offset(len)?);
    // SAFETY: takes integers only.
    advise(|| unsafe { libc::posix_fadvise(fd.as_raw_fd(), from, len, libc::POSIX_FADV_DONTNEED) })
}

/// `posix_fadvise` answers the error itself, not by `errno`.
#[cfg(target_os = "linux")]
fn advise(call: impl FnOnce() -> libc::c_int) -> io::Result<()> {
    match call() {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(error)),
    }
}

/// Such advice exists on Linux only.
#[cfg(not(target_os = "linux"))]
pub fn read_no_further(_fd: BorrowedFd<'_>) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Such advice exists on Linux only.
#[cfg(not(target_os = "linux"))]
pub fn forget_cached(_fd: BorrowedFd<'_>, _from: u64, _len: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Reserves blocks for a range without changing the file's length.
#[cfg(target_os = "linux")]
pub fn preallocate(fd: BorrowedFd<'_>, from: u64, len: u64) -> io::Result<()> {
    let (from, len) = (offset(from)?, offset(len)?);
    // SAFETY: takes integers only.
    check(|| unsafe { libc::fallocate(fd.as_raw_fd(), libc::FALLOC_FL_KEEP_SIZE, from, len) })
}

/// Reserving without changing the length exists on Linux only.
#[cfg(not(target_os = "linux"))]
pub fn preallocate(_fd: BorrowedFd<'_>, _from: u64, _len: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// The size of a page of memory.
pub fn page_bytes() -> u64 {
    // SAFETY: takes an integer only.
    u64::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(4096)
}

/// Starts writing a range of dirty pages to the device, without waiting until it is written. No durability follows.
#[cfg(target_os = "linux")]
pub fn start_writeback(fd: BorrowedFd<'_>, from: u64, len: u64) -> io::Result<()> {
    let (from, len) = (offset(from)?, offset(len)?);
    // SAFETY: takes integers only.
    check(|| unsafe { libc::sync_file_range(fd.as_raw_fd(), from, len, libc::SYNC_FILE_RANGE_WRITE) })
}

/// Early writeback is a hint: elsewhere than on Linux it is nothing.
#[cfg(not(target_os = "linux"))]
pub fn start_writeback(_fd: BorrowedFd<'_>, _from: u64, _len: u64) -> io::Result<()> {
    Ok(())
}

/// Lets two files have each other's name, atomically.
#[cfg(target_os = "linux")]
pub fn exchange_names(one: &Path, other: &Path) -> io::Result<()> {
    let (one, other) =
        (CString::new(one.as_os_str().as_bytes())?, CString::new(other.as_os_str().as_bytes())?);
    let here = libc::AT_FDCWD;
    // SAFETY: both names are NUL-terminated and live.
    check(|| unsafe { libc::renameat2(here, one.as_ptr(), here, other.as_ptr(), libc::RENAME_EXCHANGE) })
}

/// Elsewhere than on Linux one file is renamed over the other.
#[cfg(not(target_os = "linux"))]
pub fn exchange_names(_one: &Path, _other: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Takes an exclusive advisory lock on an open file, or fails at once with `WouldBlock`. It ends with the descriptor.
pub fn lock_exclusive(fd: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: takes integers only.
    check(|| unsafe { libc::flock(fd.as_raw_fd(), libc::LOCK_EX | libc::LOCK_NB) })
}

/// Total and available bytes of the file system that holds `path`.
pub fn space(path: &Path) -> io::Result<(u64, u64)> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let mut stat = std::mem::MaybeUninit::<libc::statvfs>::uninit();
    // SAFETY: `path` is NUL-terminated and `stat` has room for the answer.
    check(|| unsafe { libc::statvfs(path.as_ptr(), stat.as_mut_ptr()) })?;
    // SAFETY: the call succeeded, so it filled `stat`.
    let stat = unsafe { stat.assume_init() };
    #[allow(clippy::unnecessary_cast)] // the fields' widths differ between platforms
    Ok((
        (stat.f_blocks as u64).saturating_mul(stat.f_frsize as u64),
        (stat.f_bavail as u64).saturating_mul(stat.f_frsize as u64),
    ))
}

/// The major and the minor number of a device.
#[cfg(target_os = "linux")]
pub const fn device_numbers(device: u64) -> (u32, u32) {
    (libc::major(device), libc::minor(device))
}

/// Only Linux is asked about devices by their numbers.
#[cfg(not(target_os = "linux"))]
pub const fn device_numbers(_device: u64) -> (u32, u32) {
    (0, 0)
}

/// An id of the mount that holds `path`, which no other mount of this boot gets. Linux has one since 6.8 (statx(2)).
#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub fn unique_mount_id(path: &Path) -> Option<u64> {
    let path = CString::new(path.as_os_str().as_bytes()).ok()?;
    let wanted = libc::STATX_MNT_ID_UNIQUE;
    // SAFETY: it consists of integers.
    let mut status: libc::statx = unsafe { std::mem::zeroed() };
    // SAFETY: `path` is NUL-terminated and `status` has room for the answer.
    check(|| unsafe { libc::statx(libc::AT_FDCWD, path.as_ptr(), 0, wanted, &raw mut status) }).ok()?;
    // An older kernel puts an id there that it reuses.
    (status.stx_mask & wanted != 0).then_some(status.stx_mnt_id)
}

/// Elsewhere no such id is known.
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub fn unique_mount_id(_path: &Path) -> Option<u64> {
    None
}

/// The most files that macOS lets a process open where its limit says "any number": `OPEN_MAX`, see its setrlimit(2).
const OPEN_FILES_OF_ANY_NUMBER: libc::rlim_t = 10_240;

/// Raises the limit of open files to the most that this process may have, and answers what it is then.
pub fn raise_open_files_limit() -> io::Result<u64> {
    let limit = open_files_limit()?;
    raise(&limit, |wanted| {
        let raised = libc::rlimit { rlim_cur: wanted, rlim_max: limit.rlim_max };
        // SAFETY: `raised` is a valid `rlimit`.
        check(|| unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raised) }).is_ok()
    });
    #[allow(clippy::unnecessary_cast)] // `rlim_t` is not u64 everywhere
    Ok(open_files_limit()?.rlim_cur as u64)
}

/// A system may refuse its own upper limit: macOS where that is "any number", Linux where it is above a later `fs.nr_open`.
fn raise(limit: &libc::rlimit, mut set: impl FnMut(libc::rlim_t) -> bool) {
    for wanted in [limit.rlim_max, OPEN_FILES_OF_ANY_NUMBER.min(limit.rlim_max)] {
        if limit.rlim_cur >= wanted || set(wanted) {
            return;
        }
    }
}

fn open_files_limit() -> io::Result<libc::rlimit> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: `limit` has room for the answer.
    check(|| unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) })?;
    Ok(limit)
}

/// Whether this process was started with a signal ignored, as `nohup` does with SIGHUP, and no handler took its place.
pub fn is_signal_ignored(signal: libc::c_int) -> bool {
    let mut action = std::mem::MaybeUninit::<libc::sigaction>::uninit();
    // SAFETY: nothing is changed, and `action` has room for the answer.
    let asked = check(|| unsafe { libc::sigaction(signal, std::ptr::null(), action.as_mut_ptr()) });
    // SAFETY: the call succeeded, so it filled `action`.
    asked.is_ok() && unsafe { action.assume_init() }.sa_sigaction == libc::SIG_IGN
}

/// Whether this process leads its group, as whatever a shell's prompt, `setsid` or a service manager starts.
pub fn leads_process_group() -> bool {
    // SAFETY: takes nothing and cannot fail.
    let group = unsafe { libc::getpgrp() };
    u32::try_from(group).is_ok_and(|group| group == std::process::id())
}

/// Buries dead children; true if there was one. Whoever waits for children of its own must not call this.
pub fn bury_child() -> bool {
    // SAFETY: nothing is asked of the child's end.
    check_size(|| unsafe { libc::waitpid(-1, std::ptr::null_mut(), libc::WNOHANG) as isize })
        .is_ok_and(|pid| pid > 0)
}

/// Whether a pipe or socket that this process writes to has lost its reader.
pub fn has_lost_reader(fd: BorrowedFd<'_>) -> bool {
    // macOS reports nothing unless an event is asked for. It says POLLHUP, as Linux does of a socket; of a pipe Linux says POLLERR.
    let mut asked = libc::pollfd { fd: fd.as_raw_fd(), events: libc::POLLOUT, revents: 0 };
    // SAFETY: `asked` is one live `pollfd`.
    check_size(|| unsafe { libc::poll(&mut asked, 1, 0) as isize }).is_ok()
        && asked.revents & (libc::POLLERR | libc::POLLHUP) != 0
}

/// Whether a pipe holds bytes that its reader has not taken. False where the system does not tell that to the writer.
pub fn has_unread_bytes(pipe: BorrowedFd<'_>) -> bool {
    let mut bytes: libc::c_int = 0;
    // SAFETY: FIONREAD writes one `c_int`.
    check(|| unsafe { libc::ioctl(pipe.as_raw_fd(), libc::FIONREAD, &mut bytes) }).is_ok() && bytes > 0
}

/// The user as whom this process acts.
pub fn user_id() -> u32 {
    // SAFETY: takes nothing and cannot fail.
    unsafe { libc::geteuid() }
}

/// What another process is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessSignal {
    /// SIGTERM: end in good order.
    Terminate,
    /// SIGKILL: end at once.
    Kill,
    /// SIGSTOP: do nothing until told to continue.
    Stop,
    /// SIGCONT: go on.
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

/// Tells another process something. Never a group of processes, nor all.
pub fn signal(pid: u32, signal: ProcessSignal) -> io::Result<()> {
    let pid = one_process(pid)?;
    // SAFETY: takes integers only.
    check(|| unsafe { libc::kill(pid, signal.number()) })
}

/// Tells something to the group of processes that `leader` leads.
pub fn signal_group(leader: u32, signal: ProcessSignal) -> io::Result<()> {
    let group = one_process(leader)?;
    // SAFETY: takes integers only.
    check(|| unsafe { libc::killpg(group, signal.number()) })
}

/// Zero, one and negative numbers mean others than one process.
fn one_process(pid: u32) -> io::Result<libc::pid_t> {
    let pid = libc::pid_t::try_from(pid).ok().filter(|pid| *pid > 1);
    pid.ok_or_else(|| io::ErrorKind::InvalidInput.into())
}

/// A file in memory, which has no name and needs no directory with room. It ends with its last descriptor.
#[cfg(target_os = "linux")]
pub fn memory_file() -> io::Result<std::fs::File> {
    use std::os::fd::{FromRawFd, OwnedFd};
    // SAFETY: the name is NUL-terminated and live.
    let fd = unsafe { libc::memfd_create(c"highwater".as_ptr(), libc::MFD_CLOEXEC) };
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call succeeded, so the descriptor is open, and nobody else has it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) }.into())
}

/// Files without a place exist on Linux only.
#[cfg(not(target_os = "linux"))]
pub fn memory_file() -> io::Result<std::fs::File> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Processor time of this process so far, user and system.
pub fn cpu_time() -> io::Result<Duration> {
    let mut usage = std::mem::MaybeUninit::<libc::rusage>::uninit();
    // SAFETY: `usage` has room for the answer.
    check(|| unsafe { libc::getrusage(libc::RUSAGE_SELF, usage.as_mut_ptr()) })?;
    // SAFETY: the call succeeded, so it filled `usage`.
    let usage = unsafe { usage.assume_init() };
    let part = |time: libc::timeval| {
        let seconds = Duration::from_secs(u64::try_from(time.tv_sec).unwrap_or(0));
        seconds + Duration::from_micros(u64::try_from(time.tv_usec).unwrap_or(0))
    };
    Ok(part(usage.ru_utime) + part(usage.ru_stime))
}

/// Asks for time slices of this length for the calling thread. Since Linux 6.12 a thread with shorter slices runs sooner after it
/// wakes, and gets no more time in all (Documentation/scheduler/sched-eevdf.rst). Older kernels take the call and ignore it.
#[cfg(target_os = "linux")]
pub fn ask_for_time_slice(slice: Duration) -> io::Result<()> {
    let mut attributes = scheduling()?;
    // Whoever chose another policy for the process has a reason.
    if attributes.sched_policy != libc::SCHED_OTHER as u32 {
        return Ok(());
    }
    attributes.sched_runtime = u64::try_from(slice.as_nanos()).unwrap_or(u64::MAX);
    // SAFETY: `attributes` is live, and the kernel has written its size into it.
    check_size(|| unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) as isize })
        .map(drop)
}

/// Whether a filter of system calls ends the process at [`ask_for_time_slice`], as systemd's `SystemCallFilter=~@resources`
/// does. No call tells what a filter would do, so where there is one, a child process tries it.
#[cfg(target_os = "linux")]
pub fn time_slice_is_fatal() -> bool {
    let status = std::fs::read_to_string("/proc/thread-self/status").unwrap_or_default();
    if status.lines().any(|line| line.split_whitespace().eq(["Seccomp:", "0"])) {
        return false;
    }
    // SAFETY: the child makes only system calls, allocates nothing, and ends without running any handler.
    let child = unsafe { libc::fork() };
    if child == 0 {
        // SAFETY: takes integers only. A child that is killed shall leave no core dump.
        unsafe { libc::prctl(libc::PR_SET_DUMPABLE, 0, 0, 0, 0) };
        let _ = ask_for_time_slice(Duration::from_millis(1));
        // SAFETY: ends the child at once.
        unsafe { libc::_exit(0) };
    }
    let mut status = 0;
    // SAFETY: `status` is a live variable.
    let has_ended = child > 0 && check(|| unsafe { libc::waitpid(child, &raw mut status, 0) }).is_ok();
    !(has_ended && libc::WIFEXITED(status))
}

/// Elsewhere no such call is made.
#[cfg(not(target_os = "linux"))]
pub fn time_slice_is_fatal() -> bool {
    false
}

/// Lets a static program look up hosts in `/etc/hosts` and DNS alone, which glibc has built in. Any other module of
/// `nsswitch.conf` is a shared library, and one with thread-local data crashes a static program. Call it before any look-up.
pub fn avoid_name_modules_if_static() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        unsafe extern "C" {
            /// Declared in glibc's `nss.h`.
            fn __nss_configure_lookup(
                database: *const libc::c_char,
                services: *const libc::c_char,
            ) -> libc::c_int;
        }
        // SAFETY: takes an integer only. The entry is the address of the dynamic loader, if one has loaded the program.
        let has_loader = unsafe { libc::getauxval(libc::AT_BASE) } != 0;
        if !has_loader {
            // SAFETY: both texts end with a zero byte. If it fails, the file decides as before.
            unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
        }
    }
}

/// How the calling thread is scheduled.
#[cfg(target_os = "linux")]
fn scheduling() -> io::Result<libc::sched_attr> {
    // SAFETY: it consists of integers.
    let mut attributes: libc::sched_attr = unsafe { std::mem::zeroed() };
    let size = size_of::<libc::sched_attr>();
    // SAFETY: `attributes` has room for `size` bytes.
    check_size(|| unsafe {
        libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, size, 0) as isize
    })?;
    Ok(attributes)
}

/// Threads choose their time slices on Linux only.
#[cfg(not(target_os = "linux"))]
pub fn ask_for_time_slice(_slice: Duration) -> io::Result<()> {
    Ok(())
}

/// Copies from a file to a socket inside the kernel; answers how many bytes went. `WouldBlock` if the socket is full.
#[cfg(target_os = "linux")]
pub fn send_file(socket: BorrowedFd<'_>, file: BorrowedFd<'_>, from: u64, len: usize) -> io::Result<usize> {
    let mut from = offset(from)?;
    // SAFETY: `from` is a live variable that the call may advance.
    check_size(|| unsafe { libc::sendfile(socket.as_raw_fd(), file.as_raw_fd(), &mut from, len) })
}

/// Writes to a socket whose next bytes follow at once: the kernel waits for them before it sends a packet that is not
/// full. `WouldBlock` if the socket is full.
#[cfg(target_os = "linux")]
pub fn send_before_more(socket: BorrowedFd<'_>, bytes: &[u8]) -> io::Result<usize> {
    let flags = libc::MSG_MORE | libc::MSG_NOSIGNAL;
    // SAFETY: `bytes` is live and has the length given.
    check_size(|| unsafe { libc::send(socket.as_raw_fd(), bytes.as_ptr().cast(), bytes.len(), flags) })
}

/// Elsewhere than on Linux files are read and written.
#[cfg(not(target_os = "linux"))]
pub fn send_file(
    _socket: BorrowedFd<'_>,
    _file: BorrowedFd<'_>,
    _from: u64,
    _len: usize,
) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Elsewhere than on Linux nothing is told of what follows.
#[cfg(not(target_os = "linux"))]
pub fn send_before_more(_socket: BorrowedFd<'_>, _bytes: &[u8]) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

fn offset(value: u64) -> io::Result<libc::off_t> {
    libc::off_t::try_from(value).map_err(|_| io::ErrorKind::InvalidInput.into())
}

fn check(mut call: impl FnMut() -> libc::c_int) -> io::Result<()> {
    check_size(|| call() as isize).map(|_| ())
}

/// Repeats a call that a signal interrupted; turns −1 into the thread's error.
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
    fn a_time_slice_leaves_the_priority_as_it_was() {
        // SAFETY: takes an integer only. On Linux it concerns the calling thread alone.
        let nice = unsafe { libc::nice(1) };
        let before = scheduling().unwrap();
        ask_for_time_slice(Duration::from_micros(200)).unwrap();
        let after = scheduling().unwrap();
        assert_eq!((after.sched_nice, after.sched_policy), (nice, before.sched_policy));
        // A kernel that knows no such slices tells 0.
        let has_slices = before.sched_runtime > 0 && before.sched_policy == libc::SCHED_OTHER as u32;
        assert_eq!(after.sched_runtime, if has_slices { 200_000 } else { before.sched_runtime });
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_filter_that_kills_at_a_time_slice_is_found_without_harm() {
        // A filter holds for the thread that installs it, and for its children.
        let is_fatal_with = |forbidden: libc::c_long| {
            let filtered = move || {
                let step = |code: u32, jf, k| libc::sock_filter { code: code as u16, jt: 0, jf, k };
                let mut steps = [
                    step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
                    step(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 1, forbidden as u32),
                    step(libc::BPF_RET | libc::BPF_K, 0, libc::SECCOMP_RET_KILL_PROCESS),
                    step(libc::BPF_RET | libc::BPF_K, 0, libc::SECCOMP_RET_ALLOW),
                ];
                let program = libc::sock_fprog { len: 4, filter: steps.as_mut_ptr() };
                // SAFETY: takes integers only.
                assert_eq!(unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) }, 0);
                // SAFETY: `program` and its steps are live, and the kernel copies them.
                assert_eq!(
                    unsafe {
                        libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const program)
                    },
                    0
                );
                time_slice_is_fatal()
            };
            std::thread::spawn(filtered).join().unwrap()
        };
        assert!(is_fatal_with(libc::SYS_sched_setattr));
        assert!(!is_fatal_with(libc::SYS_reboot));
    }

    #[test]
    fn the_limit_of_open_files_rises_where_the_upper_limit_is_refused() {
        let asked = |rlim_cur, rlim_max, accepted: libc::rlim_t| {
            let mut asked = Vec::new();
            raise(&libc::rlimit { rlim_cur, rlim_max }, |wanted| {
                asked.push(wanted);
                wanted <= accepted
            });
            asked
        };
        assert_eq!(asked(1024, 524_288, 1 << 20), [524_288]);
        assert_eq!(asked(256, libc::RLIM_INFINITY, 1 << 20), [libc::RLIM_INFINITY, 10_240]);
        assert_eq!(
            asked(65_536, libc::RLIM_INFINITY, 1 << 20),
            [libc::RLIM_INFINITY],
            "it is higher already"
        );
        assert!(asked(4096, 4096, 0).is_empty());
    }
}
