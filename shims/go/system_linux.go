package tidegate

import (
	"os"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// write keeps the processor, whereas an ordinary system call lets the kernel's timing reorder goroutines.
func write(file *os.File, text string) error {
	for text != "" {
		count, _, err := unix.RawSyscall(unix.SYS_WRITE, file.Fd(), uintptr(unsafe.Pointer(unsafe.StringData(text))), uintptr(len(text)))
		if err == 0 {
			text = text[count:]
		} else if err != unix.EINTR {
			return err
		}
	}
	return nil
}

// confine makes the kernel send SIGSYS if the process opens a socket or starts a subprocess. For a socket, the runtime
// prints the stack before it exits.
func confine() {
	const (
		load   = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
		equals = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
		hasBit = unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K
		result = unix.BPF_RET | unix.BPF_K
		// Offsets in struct seccomp_data.
		number, firstArgument = 0, 16
	)
	filter := []unix.SockFilter{
		{Code: load, K: number},
		{Code: equals, K: unix.SYS_SOCKET, Jt: 3},
		{Code: equals, K: unix.SYS_CLONE, Jf: 3},
		{Code: load, K: firstArgument},
		{Code: hasBit, K: unix.CLONE_THREAD, Jt: 1},
		{Code: result, K: unix.SECCOMP_RET_TRAP},
		{Code: result, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	// A kernel without seccomp refuses these. A real socket then shows as a wait outside the simulation.
	_ = unix.Setrlimit(unix.RLIMIT_CORE, &unix.Rlimit{})
	_ = unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
	_, _, _ = unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_TSYNC, uintptr(unsafe.Pointer(&program)))
}
