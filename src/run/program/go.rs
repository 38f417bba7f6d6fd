//! What a Go program reveals without a shim: the modules in its build information, and the caller in a traceback.

use std::fs;

use tidegate_sim::program::Package;

/// The module of orbit.go's fast publisher.
pub(crate) const ORBIT: &str = "github.com/synadia-io/orbit.go/jetstreamext";

/// orbit.go, if a process in this process group has it linked in.
pub(super) fn linked_client(group: u32) -> Option<Package> {
    let group = group.to_string();
    fs::read_dir("/proc").ok()?.flatten().find_map(|process| {
        let status = fs::read_to_string(process.path().join("stat")).ok()?;
        // The name is in parentheses, and is followed by the state, the parent and the group.
        let (_, fields) = status.rsplit_once(") ")?;
        if fields.split(' ').nth(2)? != group {
            return None;
        }
        client_in(&fs::read(process.path().join("exe")).ok()?)
    })
}

/// If the shim's system call filter ended the program, the innermost call outside the standard library, as
/// ` in FUNCTION at FILE:LINE`. It is empty if that goroutine has none.
pub(super) fn trapped_caller(output: &str) -> Option<String> {
    let (_, traceback) = output.split_once("SIGSYS: bad system call")?;
    let stack = traceback.split("\n\n").nth(1).unwrap_or_default();
    let lines: Vec<_> = stack.lines().collect();
    let place = lines.windows(2).find_map(|frame| {
        let place = frame[1].strip_prefix('\t')?.split(" +0x").next()?;
        let (function, _) = frame[0].rsplit_once('(')?;
        let function = function.replace("%2e", ".");
        // The paths of modules start with a domain.
        let is_module = function
            .split_once('/')
            .is_some_and(|(root, _)| root.contains('.'));
        (is_module || function.starts_with("main.")).then(|| format!(" in {function} at {place}"))
    });
    Some(place.unwrap_or_default())
}

/// A module that `go.mod` replaces has unknown code, so it is not reported.
fn client_in(binary: &[u8]) -> Option<Package> {
    let entry = format!("\ndep\t{ORBIT}\t");
    let start = memchr::memmem::find(binary, entry.as_bytes())? + entry.len();
    let mut lines = binary[start..].split(|byte| *byte == b'\n');
    let version = std::str::from_utf8(lines.next()?)
        .ok()?
        .split('\t')
        .next()?;
    if lines.next()?.starts_with(b"=>") {
        return None;
    }
    Some(Package {
        name: ORBIT.to_owned(),
        version: version.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_caller_outside_the_standard_library() {
        let output = "SIGSYS: bad system call\nPC=0x1\n\ngoroutine 1 [running]:\n\
                      net.socket({0x1})\n\t/go/src/net/sock.go:19 +0x58\n\
                      example.com/a%2ego.(*C).dial(0x1)\n\t/a/a.go:7 +0x1\n\ngoroutine 2";
        let caller = " in example.com/a.go.(*C).dial at /a/a.go:7";
        assert_eq!(trapped_caller(output).as_deref(), Some(caller));
        assert_eq!(trapped_caller("panic: no"), None);
    }

    #[test]
    fn reads_the_version_unless_replaced() {
        let binary = |rest: &str| format!("\0mod\tapp\ndep\t{ORBIT}\tv0.4.0{rest}").into_bytes();
        let released = client_in(&binary("\th1:x=\ndep\tother\tv1.0.0\n"));
        assert_eq!(released.unwrap().version, "v0.4.0");
        assert_eq!(client_in(&binary("\n=>\t../fork\t(devel)\t\n")), None);
        assert_eq!(client_in(&binary("")), None);
        assert_eq!(client_in(b"\ndep\tother\tv1.0.0\n"), None);
    }
}
