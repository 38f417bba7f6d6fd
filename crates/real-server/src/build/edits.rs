//! The changes that put Go's standard library in lockstep with the simulator.

/// The files that the overlay adds, by their path below `GOROOT/src`.
pub(super) const ADDED: [(&str, &str); 4] = [
    (
        "net/lockstep.go",
        include_str!("../../overlay/net/lockstep.go"),
    ),
    (
        "net/lockstep_socket.go",
        include_str!("../../overlay/net/lockstep_socket.go"),
    ),
    (
        "runtime/lockstep.go",
        include_str!("../../overlay/runtime/lockstep.go"),
    ),
    (
        "syscall/lockstep.go",
        include_str!("../../overlay/syscall/lockstep.go"),
    ),
];

/// A change to one place in a file, which its first text must identify uniquely.
#[derive(Clone, Copy, Debug)]
pub(super) enum Edit {
    /// Replaces the first text with the second.
    Replace(&'static str, &'static str),
    /// Inserts the second text at the start of the block that the first opens.
    Prepend(&'static str, &'static str),
    /// Runs the second text in place of the function that the first opens.
    Stub(&'static str, &'static str),
    /// In the method of `netFD` that the first text opens, returns the second for a simulated socket.
    Divert(&'static str, &'static str),
}
use Edit::{Divert, Prepend, Replace, Stub};

/// The edits of each file below `GOROOT/src`.
pub(super) const EDITS: &[(&str, &[Edit])] = &[
    // There is one thread and no preemption, and the seed chooses among runnable goroutines.
    (
        "runtime/proc.go",
        &[
            Replace(
                "const haveSysmon = GOARCH != \"wasm\"",
                "const haveSysmon = false",
            ),
            // A woken goroutine still runs next, as it does with the system monitor.
            Replace("if !haveSysmon && next {", "if false {"),
            Replace(
                "const randomizeScheduler = raceenabled",
                "const randomizeScheduler = true",
            ),
            Replace("\tdefaultGOMAXPROCSInit()\n", "\tlockstepSetUp()\n"),
            Replace(
                "if procresize(procs) != nil {",
                "if procs = 1; procresize(procs) != nil {",
            ),
            Stub("func dolockOSThread() {", "return"),
            Stub("func dounlockOSThread() {", "return"),
            Stub("func startTemplateThread() {", "return"),
            Stub(
                "func newm(fn func(), pp *p, id int64) {",
                "throw(\"a process in simulated time cannot start a thread\")",
            ),
        ],
    ),
    (
        "runtime/debug.go",
        &[Stub("func GOMAXPROCS(n int) int {", "return 1")],
    ),
    (
        "runtime/os_linux.go",
        &[Stub("func getCPUCount() int32 {", "return 1")],
    ),
    // A turn ends when no goroutine can run.
    (
        "runtime/lock_futex.go",
        &[Stub(
            "func beforeIdle(int64, int64) (*g, bool) {",
            "return lockstepWake(), false",
        )],
    ),
    // The `faketime` clock would otherwise put a binary header before all output.
    (
        "runtime/time_fake.go",
        &[Stub(
            "func write(fd uintptr, p unsafe.Pointer, n int32) int32 {",
            "return write1(fd, p, n)",
        )],
    ),
    // Signals arrive as frames.
    (
        "runtime/sigqueue.go",
        &[
            Stub("func signal_enable(s uint32) {", "return"),
            Stub("func signal_disable(s uint32) {", "return"),
            Stub("func signalWaitUntilIdle() {", "return"),
            Stub(
                "func signal_recv() uint32 {",
                "return <-lockstepSignalQueue()",
            ),
        ],
    ),
    // The global generator decides the heap's address and the hash key of maps. Everything else uses the thread's.
    (
        "runtime/rand.go",
        &[Replace(
            "\tglobalRand.state.Init(*seed)",
            "\tglobalRand.state.Init([32]byte{})",
        )],
    ),
    (
        "crypto/internal/sysrand/rand.go",
        &[
            Stub(
                "func Read(b []byte) {",
                "for index := range b { b[index] = byte(seededRandom()) }; return",
            ),
            Replace(
                "func urandomRead(",
                "//go:linkname seededRandom runtime.rand\nfunc seededRandom() uint64\n\nfunc urandomRead(",
            ),
        ],
    ),
    // Sockets are frames, and real sockets and subprocesses are refused.
    (
        "syscall/syscall_unix.go",
        &[Stub(
            "func Socket(domain, typ, proto int) (fd int, err error) {",
            "return -1, EPROTONOSUPPORT",
        )],
    ),
    (
        "syscall/exec_unix.go",
        &[Stub(
            "func forkExec(argv0 string, argv []string, attr *ProcAttr) (pid int, err error) {",
            "return 0, EPERM",
        )],
    ),
    (
        "net/sock_posix.go",
        &[Stub(
            "syscall.RawConn) error) (fd *netFD, err error) {",
            "return lockstepOpen(ctx, net, laddr, raddr)",
        )],
    ),
    (
        "net/fd_posix.go",
        &[
            Prepend("type netFD struct {", "lockstep *lockstepSocket"),
            Divert("Read(p []byte) (n int, err error) {", "read(p)"),
            Divert("Write(p []byte) (nn int, err error) {", "write(p)"),
            Divert("Close() error {", "close()"),
            Divert("closeWrite() error {", "closeWrite()"),
            Divert("SetDeadline(t time.Time) error {", "setDeadline(t)"),
            Divert("SetReadDeadline(t time.Time) error {", "setReadDeadline(t)"),
            Divert(
                "SetWriteDeadline(t time.Time) error {",
                "setWriteDeadline(t)",
            ),
        ],
    ),
    (
        "net/fd_unix.go",
        &[Divert("accept() (netfd *netFD, err error) {", "accept()")],
    ),
    (
        "net/writev_unix.go",
        &[Divert(
            "writeBuffers(v *Buffers) (n int64, err error) {",
            "writeBuffers(v)",
        )],
    ),
    (
        "internal/poll/sockopt.go",
        &[Prepend(
            "func (fd *FD) SetsockoptInt(level, name, arg int) error {",
            "if fd.Sysfd < 0 { return nil }",
        )],
    ),
    // A server sees the same machine everywhere. Its process ID is one that Linux never assigns.
    (
        "os/exec.go",
        &[Prepend(
            "func Getpid() int {",
            "if syscall.LockstepIsServer() { return 5000000 }",
        )],
    ),
    (
        "os/getwd.go",
        &[Prepend(
            "func Getwd() (dir string, err error) {",
            "if syscall.LockstepIsServer() { return syscall.LockstepDirectory, nil }",
        )],
    ),
    (
        "os/file_unix.go",
        &[Prepend(
            "func openFileNolog(name string, flag int, perm FileMode) (*File, error) {",
            "if syscall.LockstepHides(name) { return nil, &PathError{Op: \"open\", Path: name, Err: syscall.ENOENT} }",
        )],
    ),
    (
        "os/stat_linux.go",
        &[Replace("time.Unix(fs.sys.Mtim.Unix())", "time.Unix(0, 0)")],
    ),
    // The entries are sorted per read, so one read must hold a whole directory.
    (
        "os/dir_unix.go",
        &[Replace("blockSize = 8192", "blockSize = 256 << 10")],
    ),
    (
        "syscall/syscall_linux.go",
        &[Replace(
            "return Getdents(fd, buf)",
            "return lockstepReadDirectory(fd, buf)",
        )],
    ),
    // The machine has 64 GiB of memory and 4 TiB of free disk space. A killed process needs no fsync.
    (
        "syscall/zsyscall_linux_amd64.go",
        &[
            Stub(
                "func Sysinfo(info *Sysinfo_t) (err error) {",
                "*info = Sysinfo_t{Totalram: 64 << 30, Unit: 1}; return nil",
            ),
            Stub(
                "func Statfs(path string, buf *Statfs_t) (err error) {",
                "*buf = Statfs_t{Bsize: 4096, Bavail: 1 << 30}; return nil",
            ),
            Prepend(
                "func Fsync(fd int) (err error) {",
                "if LockstepIsServer() { return nil }",
            ),
        ],
    ),
];

impl Edit {
    /// The edited source, or `None` unless it has exactly one place for the edit.
    pub(super) fn apply(self, source: &str) -> Option<String> {
        let (place, edited) = match self {
            Replace(old, new) => (old.to_owned(), new.to_owned()),
            Prepend(opening, code) => (opening.to_owned(), format!("{opening}\n{code}\n")),
            // The old body stays, so that its imports are still used.
            Stub(opening, code) => (
                opening.to_owned(),
                format!("{opening}\nif true {{ {code} }}\n"),
            ),
            Divert(method, call) => {
                let opening = format!("func (fd *netFD) {method}");
                let edited =
                    format!("{opening}\nif fd.lockstep != nil {{ return fd.lockstep.{call} }}\n");
                (opening, edited)
            }
        };
        (source.matches(&place).count() == 1).then(|| source.replace(&place, &edited))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edit_needs_exactly_one_place() {
        let edit = Stub("func f() {", "return");
        assert_eq!(
            edit.apply("func f() {}").unwrap(),
            "func f() {\nif true { return }\n}"
        );
        assert_eq!(edit.apply("func g() {}"), None);
        assert_eq!(edit.apply("func f() {} func f() {}"), None);
    }
}
