//! Diagnoses why a command cannot start, and suggests a fix.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The most of a file's first line that the kernel looks at (`BINPRM_BUF_SIZE`).
const FIRST_LINE_MAX: usize = 256;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Inspects the program's file, and describes any visible problem that prevents it from running.
pub(super) fn diagnose_program(program: &str) -> Option<String> {
    let Some(path) = find(program) else {
        let is_here = !program.contains('/') && Path::new(program).is_file();
        let advice =
            if is_here { format!("\n  ./{program} is the file in this directory") } else { String::new() };
        return Some(format!("there is no command {program}{advice}"));
    };
    if path.is_dir() {
        return Some(format!("{program} is a directory"));
    }
    if !is_executable(&path) {
        let path = path.display();
        return Some(format!("{path} is not executable\n  `chmod +x {path}` makes it so"));
    }
    let head = head(&path).ok()?;
    if head.strip_prefix(BYTE_ORDER_MARK).is_some_and(|rest| rest.starts_with(b"#!")) {
        return Some(format!("{program} begins with a byte order mark\n  save it as UTF-8 without one"));
    }
    let interpreter = interpreter(&head)?;
    if interpreter.ends_with('\r') {
        return Some(format!(
            "{program} has the line ends of Windows, so the system looks for '{}'\n  `sed -i 's/\\r$//' {program}` mends it",
            interpreter.escape_default()
        ));
    }
    let is_there = Path::new(&interpreter).is_file();
    (!is_there).then(|| format!("{program} is to be run by {interpreter}, which is not there"))
}

/// Explains why the system failed to spawn `program`.
pub(super) fn describe_spawn_error(program: &str, error: &io::Error) -> String {
    if let Some(problem) = diagnose_program(program) {
        return problem;
    }
    let reason = match error.raw_os_error() {
        Some(libc::ENOEXEC) => {
            return format!(
                "{program} does not say what runs it\n  a script begins with a line such as #!/bin/sh"
            );
        }
        Some(libc::EAGAIN) => {
            "no more processes are allowed (`ulimit -u`, or a limit of the service or container)"
        }
        Some(libc::ETXTBSY) => "another process is writing to it",
        Some(libc::ENOMEM) => "there is no memory for another process",
        Some(libc::EMFILE | libc::ENFILE) => "too many files are open",
        Some(libc::EACCES | libc::EPERM) => {
            "this user may not run it, or its file system is mounted with noexec"
        }
        _ => return format!("{program} cannot be started: {error}"),
    };
    format!("{program} cannot be started: {reason}")
}

/// Finds a program by its path or in `PATH`. Falls back to a file that is not executable.
fn find(program: &str) -> Option<PathBuf> {
    if program.contains('/') {
        return Some(PathBuf::from(program)).filter(|path| path.exists());
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found: Vec<PathBuf> =
        std::env::split_paths(&path).map(|dir| dir.join(program)).filter(|path| path.is_file()).collect();
    found.iter().find(|path| is_executable(path)).or(found.first()).cloned()
}

fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| metadata.permissions().mode() & 0o111 != 0)
}

fn head(path: &Path) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    File::open(path)?.take(FIRST_LINE_MAX as u64).read_to_end(&mut head)?;
    Ok(head)
}

/// Returns a script's interpreter: the first word after `#!`.
fn interpreter(head: &[u8]) -> Option<String> {
    let line = head.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    let words = line.split(|byte| matches!(byte, b' ' | b'\t'));
    let word = words.into_iter().find(|word| !word.is_empty())?;
    Some(String::from_utf8_lossy(word).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_script_that_cannot_start_is_diagnosed() {
        let dir = tempfile::tempdir().expect("a directory");
        let script = dir.path().join("bill.sh");
        let path = script.display().to_string();
        assert!(diagnose_program(&path).expect("nothing is there").contains("there is no command"));
        assert!(diagnose_program("no-such-command").expect("nothing is there").contains("no-such-command"));
        fs::write(&script, "exit 0\n").expect("it is written");
        assert!(diagnose_program(&path).expect("it lacks a bit").contains("chmod +x"));
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).expect("it is ours");
        for (text, part) in [
            ("#!/bin/sh\r\nexit 0\r\n", "line ends of Windows"),
            ("\u{feff}#!/bin/sh\n", "byte order mark"),
            ("#! /no/such/shell -e\n", "/no/such/shell, which"),
        ] {
            fs::write(&script, text).expect("it is written");
            assert!(
                diagnose_program(&path).expect("it cannot run").contains(part),
                "{text:?}: {:?}",
                diagnose_program(&path)
            );
        }
        fs::write(&script, "#!/bin/sh\nexit 0\n").expect("it is written");
        assert_eq!(diagnose_program(&path), None);
        assert_eq!(diagnose_program("sh"), None);
        assert!(
            diagnose_program(&dir.path().display().to_string()).expect("it is no file").contains("directory")
        );
    }
}
